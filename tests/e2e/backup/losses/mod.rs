//! Tests recovery from accidental data loss inside a Site, using the plugin and the
//! `reprieve-restorer` role. The tests check the cluster's objects, the files in the store, and the
//! data in the fake storage.

mod backups;
mod volumes;

use std::time::Instant;

use reprieve::kinds::names;
use serde_json::{Value, json};

use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::cluster::TestCluster;
use crate::support::user::{WAIT_TIMEOUT, condition, grant, http};

struct Fixture {
    cluster: TestCluster,
    restorer: PluginUser,
}

impl Fixture {
    async fn start() -> Option<Self> {
        let cluster = TestCluster::start().await?;
        let restorer = PluginUser(cluster.sandbox.user("rosa", &[]).expect("create a kubeconfig"));
        grant(&cluster.sandbox, "rosa", "reprieve-restorer");
        Some(Self { cluster, restorer })
    }

    fn kubectl(&self, args: &str) -> String {
        self.cluster.admin.kubectl(args).expect_ok().to_owned()
    }

    fn get(&self, what: &str) -> Value {
        self.cluster.admin.get(what)
    }

    fn exists(&self, what: &str) -> bool {
        self.cluster.admin.try_get(what).is_ok()
    }

    fn create(&self, object: &Value) {
        self.cluster.admin.create(object).expect_ok();
    }

    fn patch(&self, kind: &str, name: &str, patch: &Value) {
        self.cluster
            .admin
            .run(&["patch", kind, name, "--type=merge", "-p", &patch.to_string()], "")
            .expect_ok();
    }

    /// Creates the Site `name` with the ID `site-<name>` and this number of Secrets: `s0`, `s1`, …
    fn site(&self, name: &str, secrets: usize) {
        let spec = json!({"id": format!("site-{name}"), "tenant": {"name": name}});
        self.create(&reprieve_object("Site", name, &spec));
        self.until(&format!("site {name}"), "Ready", "True");
        for n in 0..secrets {
            let metadata = json!({"name": format!("s{n}"), "namespace": name});
            self.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"n": n.to_string()}}));
        }
    }

    /// Waits until a condition starts with this status and reason, or is `absent`.
    #[track_caller]
    fn until(&self, what: &str, type_: &str, expected: &str) -> Value {
        let description = format!("{type_} {expected}");
        self.cluster.admin.wait_until(what, &description, |live| {
            live.is_object() && condition(live, type_).starts_with(expected)
        })
    }

    /// Takes a backup that may expire in a day.
    #[track_caller]
    fn back_up(&self, site: &str, name: &str) -> Value {
        let until = chrono::Utc::now() + chrono::TimeDelta::days(1);
        self.create(&reprieve_object(
            "Backup",
            name,
            &json!({"siteRef": {"name": site}, "keepUntilTime": until}),
        ));
        self.until(&format!("bkp {name}"), "Verified", "True")
    }

    /// Runs `kubectl reprieve restore`, expects this exit code, and returns the Restore.
    #[track_caller]
    fn restore(&self, name: &str, args: &str, code: i32) -> Value {
        let args = format!("restore {args} --name {name}");
        self.restorer.expect_run(&args.split(' ').collect::<Vec<_>>(), code, &[]);
        self.get(&format!("rst {name}"))
    }

    fn delete_namespace(&self, namespace: &str) {
        crate::restore::restore_fidelity::delete_namespaces(&self.cluster, &[namespace]);
        self.cluster.admin.wait_until(
            &format!("ns {namespace}"),
            "the namespace to be deleted",
            Value::is_null,
        );
    }

    #[track_caller]
    fn wait_for_metric(&self, line: &str) {
        let started = Instant::now();
        loop {
            let (_, all) = http(self.cluster.operator.listen(), "/metrics").expect("metrics");
            if all.lines().any(|it| it == line) {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "expected {line}; seen: {all}");
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
    }

    fn has_archive(&self, backup: &Value) -> bool {
        self.cluster.sandbox.store_dir().join(text(&backup["status"]["location"])).exists()
    }
}

fn reprieve_object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": names::API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Expects a notice or failure with this reason that contains all the fragments. Returns its
/// message.
#[track_caller]
fn expect_entry(restore: &Value, list: &str, reason: &str, fragments: &[&str]) -> String {
    let has_fragments =
        |entry: &Value| fragments.iter().all(|fragment| entry.to_string().contains(fragment));
    let found = elements(&restore["status"][list])
        .iter()
        .find(|it| it["reason"] == reason && has_fragments(it));
    let found = found
        .unwrap_or_else(|| panic!("expected {reason} with {fragments:?}: {}", restore["status"]));
    text(&found["message"]).to_owned()
}
