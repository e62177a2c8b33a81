//! Tests the health checks, syncs and actions of Argo CD and Flux on live objects. It uses the
//! files in `deploy/argocd` and `examples/gitops`, Argo CD's Lua scripts and Flux's libraries.

mod argocd;
mod flux;
mod states;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use crate::support::user::{self, User, condition, request};
use crate::tools;
use argocd::ArgoCd;
use flux::Flux;
use states::{Health, States};

/// Builds a tool in `tools/`. Returns `None` and logs the reason if that fails.
fn build_tool(dir: &str) -> Option<PathBuf> {
    tools::prerequisites::require(&format!("tools/{dir}"), tools::own_go_program(dir))
}

/// Pipes objects to a tool and returns its result for each.
fn run_tool(command: &mut Command, objects: &[Value]) -> Vec<Value> {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the command starts");
    let text = serde_json::to_vec(objects).expect("JSON");
    child.stdin.take().expect("stdin is piped").write_all(&text).expect("the tool reads its input");
    let output = child.wait_with_output().expect("the command exits");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let results: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(results.len(), objects.len());
    results
}

/// Creates a GitOps tool's ServiceAccount with this ClusterRole, and returns its kubeconfig.
async fn account(sandbox: &Sandbox, namespace: &str, name: &str, role: &str) -> PathBuf {
    let admin = User::admin(sandbox);
    admin.kubectl(&format!("create namespace {namespace}")).expect_ok();
    admin.kubectl(&format!("create serviceaccount {name} -n {namespace}")).expect_ok();
    user::grant(sandbox, &format!("system:serviceaccount:{namespace}:{name}"), role);
    sandbox.service_account_kubeconfig(namespace, name).await.expect("a token")
}

fn site(name: &str) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
        "spec": {"id": format!("id-{name}"), "tenant": {"name": name}, "policyRef": {"name": "gitops"}},
    })
}

fn app(namespace: &str, kind: &str) -> Value {
    let manifest = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "settings"}});
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": kind.to_lowercase(), "namespace": namespace},
        "spec": {"id": format!("{kind}-{namespace}"), "product": "shop", "manifests": [manifest]},
    })
}

fn policy(name: &str, overrides: &Value) -> Value {
    let mut policy = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy", "metadata": {"name": name},
        "spec": {
            "environment": "Development", "retention": {"minimumSeconds": 10, "defaultSeconds": 10},
            "blastRadius": {"rolling": {"maxEntities": 1000, "maxPercent": 100}},
            // A request from a ServiceAccount needs one additional approval.
            "quorum": {"approvals": 1},
        },
    });
    let fields = overrides.as_object().expect("an object").clone();
    policy["spec"].as_object_mut().expect("a spec").extend(fields);
    policy
}

struct Fixture {
    admin: User,
    bob: User,
    carol: User,
    argocd: ArgoCd,
    flux: Flux,
    states: States,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all integrations"]
async fn works_with_argo_cd_and_flux() {
    let (Some(argocd), Some(flux)) = (build_tool("argocd"), build_tool("flux")) else { return };
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let mut fixture = Fixture {
        admin: User::admin(&sandbox),
        bob: User::with_role(&sandbox, "bob", "reprieve-approver"),
        carol: User::with_role(&sandbox, "carol", "reprieve-approver"),
        argocd: ArgoCd::new(&sandbox, argocd).await,
        flux: Flux::new(&sandbox, flux).await,
        states: States::default(),
    };
    fixture.before_the_first_reconcile();
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    fixture.ready_objects();
    fixture.degraded_objects();
    fixture.argo_cd_runs_a_drill();
    fixture.recorded_approvals_survive_syncs();
    fixture.approved_while_flux_syncs();
    fixture.argo_cd_cancels();
    fixture.flux_recreates_a_purged_site();
    fixture.states.add_synthetic();
    fixture.states.expect(&fixture.argocd, &fixture.flux);
    drop(operator);
    sandbox.stop().expect("the sandbox stops");
}

impl Fixture {
    fn record(&mut self, what: &str, health: Health) {
        self.states.add(health, self.admin.get(what));
    }

    fn before_the_first_reconcile(&mut self) {
        self.admin.create(&policy("gitops", &json!({}))).expect_ok();
        for name in ["acme", "gone"] {
            self.admin.create(&site(name)).expect_ok();
        }
        for what in ["site acme", "drill monthly", "dpol gitops"] {
            self.record(what, Health::Progressing);
        }
    }

    fn ready_objects(&mut self) {
        let ready = |live: &Value| condition(live, "Ready").starts_with("True");
        for name in ["acme", "gone"] {
            self.admin.wait_until(&format!("site {name}"), "Ready", ready);
            self.admin.create(&app(name, "ConfigMap")).expect_ok();
        }
        for what in
            ["app configmap -n acme", "app configmap -n gone", "drill monthly", "dpol gitops"]
        {
            self.admin.wait_until(what, "Ready", ready);
        }
        for what in ["site acme", "app configmap -n acme", "drill monthly", "dpol gitops"] {
            self.record(what, Health::Healthy);
        }
        // Simulate a spec change that the operator has not observed yet.
        let mut changed = self.admin.get("site acme");
        changed["metadata"]["generation"] = json!(2);
        self.states.add(Health::Progressing, changed);
    }

    /// Refused and failed objects are degraded.
    fn degraded_objects(&mut self) {
        let matchers = json!({"alerts": {"matchers": ["a=~\"(\""], "alertmanager": {"url": "http://127.0.0.1:9"}}});
        let unknown = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "nothing"},
            "spec": {"source": {"sites": {"ids": ["id-of-nothing"]}}},
        });
        for (object, what) in [
            (policy("unclear", &matchers), "dpol unclear"),
            (app("acme", "Nonsense"), "app nonsense -n acme"),
            (request("wrong", "App", &["id-acme".to_owned()]), "dreq wrong"),
            (unknown, "rst nothing"),
        ] {
            self.admin.create(&object).expect_ok();
            self.admin.wait_until(what, "refused", |live| {
                condition(live, "Stalled").starts_with("True")
                    || condition(live, "Ready").starts_with("False")
            });
            self.record(what, Health::Degraded);
        }
    }

    /// Creates a Backup, starts a drill of it with an Argo CD action, and reruns the drill with
    /// another.
    fn argo_cd_runs_a_drill(&mut self) {
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "by-hand"},
            "spec": {"siteRef": {"name": "acme"}},
        });
        self.admin.create(&backup).expect_ok();
        let is = |type_| move |live: &Value| condition(live, type_).starts_with("True");
        self.admin.wait_until("bkp by-hand", "Verified", is("Verified"));
        self.record("bkp by-hand", Health::Healthy);
        self.argocd.run("bkp by-hand", "drill");
        self.admin.wait_until("drill of-by-hand", "Drilled", is("Drilled"));
        self.record("drill of-by-hand", Health::Healthy);
        self.argocd.run("drill of-by-hand", "run-now");
        self.admin.wait_until("drill of-by-hand", "a second run", |live| {
            live["status"]["runs"].as_array().is_some_and(|runs| runs.len() == 2)
        });
    }

    /// Without the `ssa: Merge` annotation, Flux removes approval annotations and Argo CD does not.
    /// Approvals that the operator has recorded stay valid.
    fn recorded_approvals_survive_syncs(&mut self) {
        let manifest = request("gone-ends", "Site", &["id-gone".to_owned()]);
        let sync_loop = self.flux.sync(&manifest);
        self.admin.wait_for_state("gone-ends", "AwaitingApproval");
        sync_loop.stop();
        self.record("dreq gone-ends", Health::Suspended);
        self.bob.approve("gone-ends", "bob").expect_ok();
        let recorded = |live: &Value| live["status"]["approvals"][0]["user"] == "bob";
        self.admin.wait_until("dreq gone-ends", "recorded", recorded);
        let bobs_approval =
            |live: &Value| live["metadata"]["annotations"]["approval.reprieve.dev/bob"].clone();
        self.argocd.sync(&manifest);
        assert!(
            bobs_approval(&self.admin.get("dreq gone-ends")).is_string(),
            "Argo CD must keep the approval"
        );
        let sync_loop = self.flux.sync(&manifest);
        self.admin.wait_until("dreq gone-ends", "the approval removed by Flux", |live| {
            bobs_approval(live).is_null()
        });
        sync_loop.stop();
        self.carol.approve("gone-ends", "carol").expect_ok();
        self.admin.wait_for_state("gone-ends", "Held");
    }

    /// With the annotation from docs/gitops.md, approvals can be added while Flux syncs.
    fn approved_while_flux_syncs(&mut self) {
        let mut manifest = request("acme-ends", "Site", &["id-acme".to_owned()]);
        manifest["spec"]["retentionSeconds"] = json!(600);
        manifest["metadata"]["annotations"] = json!({"kustomize.toolkit.fluxcd.io/ssa": "Merge"});
        let sync_loop = self.flux.sync(&manifest);
        self.admin.wait_for_state("acme-ends", "AwaitingApproval");
        self.bob.approve("acme-ends", "bob").expect_ok();
        self.carol.approve("acme-ends", "carol").expect_ok();
        self.admin.wait_for_state("acme-ends", "Held");
        let settled = |live: &Value| {
            !live["status"]["retention"].is_null() && condition(live, "Reconciling") == "absent"
        };
        self.admin.wait_until("dreq acme-ends", "a started retention window", settled);
        let held = |live: &Value| {
            let ready = condition(live, "Ready");
            ready.starts_with("False PendingDeletion") && ready.contains("acme-ends")
        };
        for what in ["site acme", "app configmap -n acme"] {
            self.admin.wait_until(what, "held", held);
            self.record(what, Health::Healthy);
        }
        self.record("dreq acme-ends", Health::Healthy);
        let done = sync_loop.stop();
        assert_eq!(done["created"], 1, "{done}");
        assert!(done["unchanged"].as_i64() > Some(10), "Flux must find no drift: {done}");
    }

    fn argo_cd_cancels(&mut self) {
        self.argocd.run("dreq acme-ends", "cancel");
        self.admin.wait_for_state("acme-ends", "Cancelled");
        self.record("dreq acme-ends", Health::Healthy);
        let offered = self.argocd.actions(&self.admin.get("dreq acme-ends"));
        assert_eq!(offered, json!({"cancel": {"disabled": true}}), "the request has ended");
        let active = |live: &Value| live["status"]["state"] == "Active";
        self.admin.wait_until("site acme", "Active", active);
    }

    /// Flux recreates a purged Site that is still in Git. The Site then waits in `AwaitingRestore`.
    fn flux_recreates_a_purged_site(&mut self) {
        self.admin.wait_for_state("gone-ends", "Completed");
        self.record("dreq gone-ends", Health::Healthy);
        let sync_loop = self.flux.sync(&site("gone"));
        let awaits_restore = |live: &Value| live["status"]["state"] == "AwaitingRestore";
        self.admin.wait_until("site gone", "AwaitingRestore", awaits_restore);
        self.record("site gone", Health::Suspended);
        let restore = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"},
            "spec": {"source": {"deletionRequestRef": {"name": "gone-ends"}}},
        });
        self.admin.create(&restore).expect_ok();
        let is = |type_| move |live: &Value| condition(live, type_).starts_with("True");
        self.admin.wait_until("rst back", "Succeeded", is("Succeeded"));
        self.record("rst back", Health::Healthy);
        self.admin.wait_until("site gone", "Ready", is("Ready"));
        self.admin.get("configmap settings -n gone");
        sync_loop.stop();
    }
}

/// Returns the absolute path of a file in the repository.
fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}
