//! Two synchronous PostgreSQL instances under Patroni, in a plain StatefulSet.

use reprieve::sandbox::RealNode;
use serde_json::{Value, json};

use super::cases::{install_chart, survives_crashes};
use super::tenant::{Program, Tenant, patiently};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::Rows;
use crate::support::checks::text;
use crate::tools::image_root;

/// Where Patroni keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Patroni {
    ConfigMaps,
    Endpoints,
}

async fn start() -> Option<Stage> {
    let mut node = RealNode::default();
    crate::tools::prerequisites::real_node(&node)?;
    node.add_root_image(
        "patroni",
        image_root("patroni", &["requirements.txt"]).expect("unpack Patroni"),
    );
    let stage = Stage::on(node).await?;
    stage.admin.apply(include_str!("patroni_client.yaml")).expect_ok();
    Some(stage)
}

fn declare_replicas(stage: &Stage) {
    let declared = json!([{"group": "apps", "kind": "StatefulSet", "matchLabels": {"app": "db"}, "replicated": true}]);
    stage
        .patch("deletionpolicy/default", &json!({"spec": {"statefulKinds": declared}}).to_string());
}

/// Returns the rows of a statement, if the server has acknowledged it.
fn sql(stage: &Stage, statement: &str) -> Option<Rows> {
    let result =
        stage.admin.run(&["exec", "deployment/client", "--", "psql", "-qAt", "-c", statement], "");
    result.ok.then(|| result.out.lines().map(str::to_owned).collect())
}

impl Patroni {
    /// Returns the annotations `leader` and `sync_standby`.
    fn roles(self, stage: &Stage) -> Value {
        stage.admin.try_get(&format!("{self:?} db-sync -n acme")).unwrap_or_default()["metadata"]["annotations"].take()
    }
}

impl Program for Patroni {
    const KINDS: &str = "statefulsets,services,configmaps,endpoints";
    const STATEFUL_SET: &str = "db";
    const REPLICAS: usize = 2;

    fn manifests(&self) -> String {
        let manifests = include_str!("patroni.yaml");
        match self {
            Self::ConfigMaps => manifests.to_owned(),
            Self::Endpoints => manifests
                .replace("selector: {app: db, role: primary}, ", "")
                .replace("use_endpoints: false", "use_endpoints: true"),
        }
    }

    fn stored(&self, stage: &Stage) -> Option<Rows> {
        sql(stage, "select id from orders")
    }

    fn primary(&self, stage: &Stage) -> Option<String> {
        Some(text(&self.roles(stage)["leader"]).to_owned())
    }

    fn is_settled(&self, stage: &Stage) -> bool {
        let standbys = sql(
            stage,
            "select application_name from pg_stat_replication where sync_state = 'sync'",
        );
        standbys.is_some_and(|it| it.contains(text(&self.roles(stage)["sync_standby"])))
    }

    /// Patroni promotes no instance that is over 1 MB behind the recorded position.
    fn advance(&self, stage: &Stage) {
        sql(stage, "create table later as select md5(n::text) from generate_series(1, 30000) n")
            .expect("a write");
        std::thread::sleep(std::time::Duration::from_secs(12));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn patroni_keeps_every_row_through_undos() {
    let Some(stage) = &start().await else { return };
    install_chart(stage).await;
    let tenant = Tenant::create(stage, Patroni::ConfigMaps);

    // This comes first, because the journal stops recording the lock of a busy database.
    tenant.gets_a_wrong_image(|| {
        patiently("the failover", || tenant.program.roles(stage)["leader"] == "db-0");
        tenant.wait_for_writes();
    });
    let log = stage.admin.kubectl("logs db-0 -n acme").expect_ok().to_lowercase();
    assert!(!log.contains("demot"), "{log}");

    tenant.is_deleted();
    tenant.is_recreated_by_a_sync(&["ConfigMap/acme/db-config"]);
    let standby = text(&tenant.program.roles(stage)["sync_standby"]).to_owned();
    tenant.is_rolled_back_with_a_replica_ahead(&standby, &["ConfigMap/acme/db-leader"], false);
    tenant.is_hit_by_a_script(false);
    tenant.is_scaled_to_zero();
    tenant.gets_a_wrong_image(|| tenant.wait_for_writes());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn patroni_with_endpoints_is_inspected_held_and_rebuilt() {
    let Some(stage) = &start().await else { return };
    install_chart(stage).await;
    let tenant = Tenant::create(stage, Patroni::Endpoints);
    let instance = |role: &str| text(&tenant.program.roles(stage)[role]).to_owned();

    tenant.is_rolled_back(&["Endpoints/acme/db-sync"]);
    tenant.is_recreated_by_a_sync(&["Endpoints/acme/db-config"]);
    tenant.is_held();
    tenant.is_scaled_and_restarted();
    tenant.raises_no_alarm("failover", || {
        tenant.kubectl(&format!("delete pod {}", instance("leader")))
    });

    declare_replicas(stage);
    tenant.raises_no_alarm("rebuild", || {
        tenant.kubectl(&format!("delete pvc/data-{0} pod/{0}", instance("sync_standby")))
    });
    tenant.is_hit_by_a_script(false);
    tenant.is_inspected();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn patroni_gets_its_state_despite_crashes() {
    let Some(stage) = &start().await else { return };
    survives_crashes(stage, Patroni::ConfigMaps).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_described_standby_is_filled_by_its_primary() {
    let Some(stage) = &start().await else { return };
    install_chart(stage).await;
    declare_replicas(stage);
    let tenant = Tenant::create(stage, Patroni::ConfigMaps);
    let standby = text(&tenant.program.roles(stage)["sync_standby"]).to_owned();
    let saved = tenant.acknowledged();

    tenant.is_rolled_back_with_a_replica_ahead(&standby, &[], true);

    // Patroni's records outlast the PVCs, and describe later data.
    tenant.kubectl("delete sts db");
    patiently("the end of the Pods", || tenant.list("pods").is_empty());
    tenant.kubectl("delete pvc --all");
    let restore = "restore backup/good --from=snapshot";
    tenant.reprieve(&format!("{restore} --dry-run"), 0, &["its state is saved"]);
    tenant.reprieve(&format!("{restore} --yes"), 0, &["its state went back"]);
    tenant.expect_serving("missing PVCs", &saved);

    stage.lose_namespaces(&["acme"]);
    tenant.reprieve("restore backup/good --from=snapshot --yes", 0, &["fills from the primary"]);
    tenant.expect_serving("a restore", &saved);
}
