//! On-call undoes entries of the timeline.

use reprieve::sandbox::Program;
use serde_json::{Value, json};

use super::{Office, undo_from_now};
use crate::support::checks::{elements, text};

pub(super) const SHOP: &str = include_str!("shop.yaml");
pub(super) const STAGING: &str = include_str!("staging.yaml");

/// Returns the command of an entry, without `kubectl reprieve`.
pub(super) fn command(entry: &Value) -> &str {
    text(&entry["command"]).strip_prefix("kubectl reprieve ").expect("a command")
}

/// Returns the undo that a failure advises.
#[track_caller]
pub(super) fn advised_undo(output: &str) -> String {
    let mut parts = output.split('`').chain(output.lines().map(str::trim_start));
    let ids = parts.find_map(|it| it.strip_prefix("kubectl reprieve undo "));
    format!("undo {} --yes", ids.expect(output))
}

/// A busy machine can delay the writes of one command so much that they make several entries.
pub(super) fn undo_all(entries: &[Value]) -> String {
    assert!(!entries.is_empty(), "the timeline lacks the entry");
    format!("undo {}", Vec::from_iter(entries.iter().map(|it| text(&it["id"]))).join(" "))
}

impl Office {
    pub(super) fn deploy(&self, site: &str, manager: &str, manifests: &str) {
        let apply = format!(
            "apply --server-side --force-conflicts --field-manager={manager} -n {site} -f -"
        );
        self.admin.with_input(&apply, manifests).expect_ok();
    }

    pub(super) fn entries(&self, is_wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        elements(&self.json("oncall", "timeline")["entries"])
            .iter()
            .filter(|it| is_wanted(it))
            .cloned()
            .collect()
    }

    /// Returns the ID of the entry that an action makes.
    pub(super) fn entry_for(&self, action: impl FnOnce()) -> String {
        // A shorter pause would continue the previous entry.
        std::thread::sleep(std::time::Duration::from_secs(4));
        action();
        text(&self.entries(|_| true).last().expect("an entry")["id"]).to_owned()
    }

    pub(super) fn entry(&self, id: &str) -> Value {
        self.entries(|it| it["id"] == id).pop().expect("the entry")
    }

    /// Runs the command that the timeline prints now.
    #[track_caller]
    pub(super) fn undo(&self, id: &str, code: i32, fragments: &[&str]) -> String {
        self.run("oncall", &format!("{} --yes", command(&self.entry(id))), code, fragments)
    }

    pub(super) fn entries_of(&self, manager: &str) -> Vec<Value> {
        self.entries(|it| it["manager"] == manager)
    }

    pub(super) async fn with_shops(sites: &[&str]) -> Option<Self> {
        let office = Self::with_databases(sites).await?;
        for site in sites {
            office.deploy(site, "helm", &SHOP.replace("SHOP", "shop"));
            office.kubectl(&format!("rollout status deployment/shop -n {site}"));
        }
        office.wait_until_recorded();
        Some(office)
    }

    pub(super) fn setting(&self, site: &str, name: &str) -> Value {
        self.admin.get(&format!("configmap shop -n {site}"))["data"][name].take()
    }

    pub(super) fn configure(&self, site: &str, manager: &str, name: &str, value: &str) {
        self.kubectl(&format!(
            "patch configmap shop -n {site} --field-manager={manager} -p {}",
            json!({"data": {name: value}})
        ));
    }

    pub(super) fn generation(&self, site: &str) -> i64 {
        self.admin.get(&format!("deployment shop -n {site}"))["metadata"]["generation"]
            .as_i64()
            .expect("a number")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_is_undone_without_later_work_and_the_undo_can_be_undone() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.set_breaker(r#"{"mode":"Freeze","sites":1}"#);
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: uploads}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    office.deploy("acme", "pipeline", &format!("{}---\n{claim}", STAGING.replace("SHOP", "shop")));
    office.configure("acme", "helm", "LIMIT", "20");
    office.kubectl("delete pods -l track=stable -n acme");
    let state = || {
        json!([
            office.setting("acme", "DB_HOST"),
            office.setting("acme", "LIMIT"),
            office.has("deployment shop-preview -n acme")
        ])
    };

    let list =
        office.run("oncall", "timeline", 0, &["data.DB_HOST", "by pipeline", "--remove-added"]);
    let undo = undo_all(&office.entries_of("pipeline")) + " --remove-added";
    let plan = office.run(
        "oncall",
        &format!("{undo} --dry-run"),
        0,
        &["Remove: 2", "Restart", "(data.LIMIT)", "destroy data"],
    );
    eprintln!("{list}{plan}");
    assert!(!list.contains("staging") && !plan.contains("staging"));
    assert_eq!(state(), json!(["db.staging", "20", true]));

    for name in ["first", "second"] {
        eprintln!("{}", office.run("oncall", &format!("{undo} --yes --name={name}"), 0, &[]));
        assert_eq!(state(), json!(["db.production", "20", false]));
    }
    assert!(office.generation("acme") > 1 && office.has("pvc uploads -n acme"));
    office.wait_for_breaker("Tripped", "False");

    office.follow("oncall", "docs/recover.md", "kubectl reprieve timeline");
    let own = office.entries(|it| it["restore"] == "first");
    office.run("oncall", &format!("{} --yes", command(&own[0])), 0, &[]);
    assert_eq!(state(), json!(["db.staging", "20", true]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn nothing_is_removed_under_a_hold_in_a_freeze_or_with_its_data() {
    let Some(office) = Office::with_shops(&["acme", "bolt"]).await else { return };
    let period = undo_from_now();
    office.deploy("acme", "pipeline", &STAGING.replace("SHOP", "shop"));
    let undo = undo_all(&office.entries_of("pipeline")) + " --yes";
    let removing = format!("{undo} --remove-added");
    let added = || {
        ["deployment shop-preview", "networkpolicy shop"]
            .map(|it| office.has(&format!("{it} -n acme")))
    };

    office.run("oncall", &undo, 0, &["--remove-added", "shop-preview"]);
    office.run("lawyer", "legal-hold acme --reason=case", 0, &[]);
    office.run("oncall", &removing, 3, &["legal hold"]);
    office.run("lawyer", "legal-hold acme --lift", 0, &[]);

    office.set_breaker(r#"{"mode":"Freeze","sites":1}"#);
    office.kubectl("delete sts db -n bolt");
    office.wait_for_breaker("Tripped", "Frozen");
    office.run("oncall", &removing, 3, &["frozen"]);
    assert_eq!(added(), [true, true]);
    office.run("owner", "unfreeze --reason=stopped", 0, &[]);

    let uid = &office.admin.get("networkpolicy shop -n acme")["metadata"]["uid"];
    let owner = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "name": "shop", "uid": uid});
    office.kubectl(&format!(
        "patch pvc data-db-0 -n acme -p {}",
        json!({"metadata": {"ownerReferences": [owner]}})
    ));
    office.run("oncall", &removing, 0, &["would also delete PersistentVolumeClaim"]);
    assert_eq!(added(), [false, true]);

    // An undo of the period does not take the removal for an accident.
    office.run("oncall", &format!("{period} --yes"), 0, &[]);
    assert_eq!(added(), [false, true]);

    // Undoing a scale-out would delete the new replica's PVC.
    office.kubectl(r#"patch sts db -n acme -p {"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"}}}"#);
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    super::routine::scale_out(&super::churn::Tenant(&office, "acme".to_owned()), "second");
    let scaled = office.entries(|it| it["objects"][0]["fields"] == json!(["spec.replicas"]));
    let undo = undo_all(&scaled) + " --yes";
    let refusal = office.run("oncall", &undo, 3, &["would delete PVCs"]);
    assert_eq!(office.admin.get("sts db -n acme")["spec"]["replicas"], 2);

    let advice = refusal.split('`').find_map(|it| it.strip_prefix("kubectl ")).expect(&refusal);
    office.kubectl(&advice.replace('\'', ""));
    office.run("oncall", &undo, 0, &[]);
    office.kubectl("wait --for=delete pod/db-1 -n acme");
    assert!(office.admin.get("pvc data-db-1 -n acme")["metadata"]["deletionTimestamp"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_replacement_is_reverted_and_a_repeated_addition_is_removed() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let pause = || tokio::time::sleep(std::time::Duration::from_secs(4));
    pause().await;
    office.kubectl("delete configmap shop -n acme");
    pause().await;
    office
        .kubectl("create configmap shop -n acme --from-literal=DB_HOST=bad --field-manager=script");

    let both = office.entries(|it| it["manager"].is_null() || it["manager"] == "script");
    assert_eq!(both[0]["undone"], "None");
    office.run(
        "oncall",
        &format!("{} --remove-added --yes", undo_all(&both[1..])),
        3,
        &["undo both entries", text(&both[0]["id"])],
    );
    for _ in 0..2 {
        office.run("oncall", &format!("{} --yes", command(&both[1])), 0, &[]);
        assert_eq!(
            [office.setting("acme", "DB_HOST"), office.setting("acme", "PLAN")],
            ["db.production", "basic"]
        );
    }

    let add = "create configmap extra -n acme --from-literal=a=b --field-manager=sync";
    [add, "delete configmap extra -n acme"].iter().for_each(|line| office.kubectl(line));
    pause().await;
    office.kubectl(add);
    office.run("oncall", &(undo_all(&office.entries_of("sync")) + " --remove-added --yes"), 0, &[]);
    assert!(!office.has("configmap extra -n acme"));

    // Without its only workload, the tenant would not serve.
    let removal = undo_all(&office.entries_of("helm")) + " --remove-added --yes";
    office.kubectl("label service shop -n acme kept=true");
    office.run("oncall", &removal, 3, &["the tenant stopped serving", "it serves again"]);
    assert!(office.has("deployment shop -n acme"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_confirmed_plan_does_not_grow_and_a_later_gap_hides_nothing() {
    let sites = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_shops(&sites).await else { return };
    office.configure("acme", "pipeline", "DB_HOST", "bad");
    let entry = office.entries_of("pipeline").remove(0);
    let plan = office.json("oncall", &format!("{} --dry-run", command(&entry)));
    sites[1..].iter().for_each(|site| office.configure(site, "pipeline", "DB_HOST", "bad"));

    let source = json!({"recycleBin": {"entries": [entry["id"]], "confirm": text(&plan["undo"]["confirm"])}});
    office.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "reviewed"}, "spec": {"source": source}})).expect_ok();
    office.kubectl("wait --for=condition=Succeeded restore/reviewed");
    assert_eq!(sites.map(|it| office.setting(it, "DB_HOST")), ["db.production", "bad", "bad"]);

    // A Pod reads the bad value, and keeps it after a repair by hand.
    office.kubectl("rollout restart deployment/shop -n cork");
    office.kubectl("rollout status deployment/shop -n cork");
    undo_from_now();
    office.configure("cork", "kubectl-edit", "DB_HOST", "db.production");
    let undo = undo_all(&office.entries_of("pipeline"));
    let generation = office.generation("cork");

    office
        .0
        .sandbox
        .process(Program::ApiServer)
        .expect("an API server")
        .restart()
        .expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert_eq!(sites.map(|it| office.setting(it, "DB_HOST")), ["db.production"; 3]);
        assert_eq!(office.generation("cork"), generation + 1);
    }
    assert_eq!(office.entries_of("pipeline")[0]["undone"], "Fully");
    office.run("oncall", "timeline bolt", 0, &["\ngap ", "\nbackup "]);
    office.run("oncall", "undo 7f3a", 2, &["8 characters"]);
    office.run("oncall", "undo 7f3a7f3a --yes", 3, &["no entry 7f3a7f3a"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_replayed_revocation_stays_and_status_leads_to_the_accident() {
    let Some(mut office) = Office::with_shops(&["acme"]).await else { return };
    office.kubectl("create rolebinding contractor -n acme --clusterrole=admin --user=contractor");
    office.entries(|_| true);
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl("delete rolebinding contractor -n acme");
    let period = undo_from_now();
    office.kubectl("delete deployment shop -n acme");
    let until = undo_from_now().replace("undo --since", "--until");
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    office.restart_operator().await;

    office.run(
        "oncall",
        &format!("{period} {until} --dry-run"),
        3,
        &["saw them late", "acme/shop"],
    );
    office.run("oncall", &format!("{period} --dry-run"), 3, &["Create: 1", "acme/contractor"]);
    office
        .admin
        .wait_until("site acme", "its suspect", |it| it["status"]["serving"]["entries"].is_array());
    let explained = office.run("oncall", "explain site/acme", 0, &["The tenant is down"]);
    assert!(!explained.contains("No problems"), "{explained}");

    let status = office.run("oncall", "status", 0, &["acme  down", "1 ready"]);
    let undo = super::changes::last_command(&status);
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert!(
            office.has("deployment shop -n acme") && !office.has("rolebinding contractor -n acme")
        );
    }
    assert_eq!(office.json("oncall", "status")["health"]["tenants"], json!([]));
}
