//! Ordinary work in 100 Sites is no hit for the circuit breaker. `REPRIEVE_TEST_SEED` chooses another sequence.

use serde_json::{Value, json};

use super::Office;
use crate::support::checks::elements;
use crate::support::user::http;

const SITES: usize = 100;

fn claim() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "none", "resources": {"requests": {"storage": "1Mi"}}})
}

fn pod() -> Value {
    json!({"containers": [{"name": "a", "image": "shop:1"}]})
}

fn workload(name: &str) -> Value {
    json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": pod()}})
}

pub(super) struct Tenant<'a>(pub &'a Office, pub String);

impl Tenant<'_> {
    fn create(&self, version: &str, kind: &str, name: &str, spec: Value) {
        self.0.admin.create(&json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": self.1}, "spec": spec})).expect_ok();
    }

    pub fn kubectl(&self, line: &str) {
        self.0.kubectl(&format!("{line} -n {}", self.1));
    }

    pub fn wait_for(&self, object: &str, exists: bool) {
        self.0.admin.wait_until(&format!("{object} -n {}", self.1), "its controller", |it| {
            it.is_object() == exists
        });
    }

    pub fn roll_out(&self) {
        let mut spec = workload("web");
        spec["revisionHistoryLimit"] = json!(0);
        self.create("apps/v1", "Deployment", "web", spec);
        self.kubectl("set image deployment/web a=shop:2");
        self.kubectl("rollout status deployment/web");
    }

    pub fn run_job(&self) {
        let mut pod = pod();
        pod["restartPolicy"] = json!("Never");
        self.create("batch/v1", "Job", "once", json!({"template": {"spec": pod}}));
        let uid = &self.0.admin.get(&format!("job once -n {}", self.1))["metadata"]["uid"];
        let metadata = json!({"name": "once", "namespace": self.1, "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": "once", "uid": uid}]});
        self.0
            .admin
            .create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}))
            .expect_ok();
        self.kubectl("delete job once");
        self.wait_for("secret once", false);
    }

    pub fn use_ephemeral_volume(&self) {
        let mut pod = pod();
        pod["volumes"] =
            json!([{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": claim()}}}]);
        self.create("v1", "Pod", "build", pod);
        self.wait_for("pvc build-tmp", true);
        self.kubectl("delete pod build");
        self.wait_for("pvc build-tmp", false);
    }

    fn scale_down(&self) {
        let mut spec = workload("cache");
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim()}]);
        spec["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
        self.create("apps/v1", "StatefulSet", "cache", spec);
        self.wait_for("pod cache-0", true);
        self.kubectl("scale sts cache --replicas=0");
        self.wait_for("pvc data-cache-0", false);
    }

    /// Each release runs a hook, renames a Deployment and a Secret, and prunes the history.
    pub fn upgrade_release(&self) {
        self.install_three_revisions("shop-{{ .Release.Revision }}");
    }

    pub fn install_three_revisions(&self, name_template: &str) {
        let helm = crate::tools::helm().expect("Helm");
        let chart = tempfile::tempdir().expect("a directory");
        let named = json!({"name": name_template});
        let hook = json!({"name": "migrate", "annotations": {"helm.sh/hook": "pre-install,pre-upgrade", "helm.sh/hook-delete-policy": "hook-succeeded"}});
        std::fs::create_dir(chart.path().join("templates")).expect("a directory");
        for (file, content) in [
            ("Chart.yaml", json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0"})),
            (
                "templates/a.yaml",
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": named, "spec": workload("shop")}),
            ),
            ("templates/b.yaml", json!({"apiVersion": "v1", "kind": "Secret", "metadata": named})),
            ("templates/c.yaml", json!({"apiVersion": "v1", "kind": "Secret", "metadata": hook})),
        ] {
            std::fs::write(
                chart.path().join(file),
                serde_saphyr::to_string(&content).expect("YAML"),
            )
            .expect("a file");
        }
        for _ in 0..3 {
            let mut command = self.0.sandbox.command(&helm, &self.0.sandbox.admin_kubeconfig());
            crate::tools::run_checked(
                command
                    .args(["upgrade", "--install", "--history-max=1", "-n", &self.1, "shop"])
                    .arg(chart.path()),
            );
            // Creation times have whole seconds.
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
    }

    pub fn refresh_pull_secret(&self) {
        let create =
            "create secret docker-registry pull --docker-server=example.com --docker-username=a";
        self.kubectl(&format!("{create} --docker-password=old"));
        std::thread::sleep(std::time::Duration::from_secs(1));
        self.kubectl("delete secret pull");
        self.kubectl(&format!("{create} --docker-password=new"));
    }

    /// Changes an immutable field of a StatefulSet while its Pods keep running.
    pub fn recreate_stateful_set(&self) {
        let mut spec = workload("queue");
        self.create("apps/v1", "StatefulSet", "queue", spec.clone());
        std::thread::sleep(std::time::Duration::from_secs(1));
        self.kubectl("delete sts queue --cascade=orphan");
        spec["podManagementPolicy"] = json!("Parallel");
        self.create("apps/v1", "StatefulSet", "queue", spec);
    }

    /// Sends the requests of a database operator.
    pub fn replace_replica(&self) {
        self.create("v1", "PersistentVolumeClaim", "db-1", claim());
        self.create("v1", "PersistentVolumeClaim", "db-2", claim());
        self.kubectl("delete pvc db-1");
        self.create("v1", "PersistentVolumeClaim", "db-3", claim());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn ordinary_work_hits_no_site() {
    let Some(office) = &Office::start().await else { return };
    office.set_breaker(r#"{"mode":"Alert","sites":1}"#);
    let tenants = Vec::from_iter((0..SITES).map(|it| Tenant(office, format!("t{it}"))));
    for Tenant(_, name) in &tenants {
        office.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": {"id": name, "tenant": {"name": name}}})).expect_ok();
    }
    office.admin.wait_until("sites", "active", |all| {
        elements(&all["items"]).iter().all(|it| it["status"]["state"] == "Active")
    });
    let mut random = fastrand::Rng::with_seed(
        std::env::var("REPRIEVE_TEST_SEED").ok().and_then(|it| it.parse().ok()).unwrap_or(66),
    );
    let runtime = &tokio::runtime::Handle::current();
    std::thread::scope(|scope| {
        for part in tenants.chunks(SITES / 5) {
            let mut random = random.fork();
            scope.spawn(move || {
                let _runtime = runtime.enter();
                let mut actions = [
                    Tenant::roll_out,
                    Tenant::run_job,
                    Tenant::use_ephemeral_volume,
                    Tenant::scale_down,
                    Tenant::upgrade_release,
                    Tenant::replace_replica,
                    Tenant::refresh_pull_secret,
                    Tenant::recreate_stateful_set,
                ];
                for tenant in part {
                    tenant.wait_for("serviceaccount default", true);
                    random.shuffle(&mut actions);
                    actions[..2].iter().for_each(|action| action(tenant));
                }
            });
        }
    });
    let metrics = http(office.operator.listen(), "/metrics").expect("the metrics").1;
    for quiet in ["breaker_sites_hit", "breaker_undo_since_timestamp_seconds"] {
        assert!(
            metrics.contains(&format!("\nreprieve_{quiet} 0\n")),
            "{}",
            office.admin.get("dpol default")["status"]
        );
    }
    tenants[7].create("apps/v1", "StatefulSet", "db", workload("db"));
    tenants[7].kubectl("delete sts db");
    office.wait_for_breaker("Tripped", "starting with t7.");
}
