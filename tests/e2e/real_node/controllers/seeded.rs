//! Mixes the ordinary work of a database with accidents. Each undo also covers the work before its accident.
//!
//! `REPRIEVE_TEST_SEED=7 cargo test-all controllers::seeded --nocapture` runs another sequence.

use std::time::Duration;

use serde_json::Value;

use super::tenant::Tenant;
use crate::mistakes::Seed;
use crate::real_node::stage::Stage;

/// What is deleted, and how.
#[derive(Clone, Copy, Debug)]
enum Accident {
    Cluster,
    ClusterInForeground,
    ClusterAndSync,
    Claims,
    ClaimsAndPods,
}

fn replica(tenant: &Tenant<'_>) -> &'static str {
    if tenant.get("cluster db")["status"]["currentPrimary"] == "db-1" { "db-2" } else { "db-1" }
}

fn cause(tenant: &Tenant<'_>, accident: Accident) {
    match accident {
        Accident::Cluster => tenant.kubectl("delete cluster db"),
        Accident::ClusterInForeground => {
            tenant.kubectl("delete cluster db --cascade=foreground --wait=false")
        }
        Accident::ClusterAndSync => {
            tenant.kubectl("delete cluster db");
            tenant.wait_until("secret db-app", "gone", Value::is_null);
            tenant.deploy();
            tenant.wait_until("secret db-app", "a new one", Value::is_object);
        }
        Accident::Claims => tenant.kubectl("delete pvc --all --wait=false"),
        Accident::ClaimsAndPods => {
            tenant.kubectl("delete pvc,pods -l cnpg.io/cluster=db --wait=false")
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn random_work_and_accidents_lose_no_row() {
    use Accident::*;
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let seed = Seed::from_environment();
    let mut random = fastrand::Rng::with_seed(seed.0);
    let tenant = Tenant::applied(&stage, "acme");

    let mut accidents = [Cluster, ClusterInForeground, ClusterAndSync, Claims, ClaimsAndPods];
    random.shuffle(&mut accidents);
    for accident in accidents {
        let undo = tenant.undo_from_now();
        if random.bool() {
            tenant.kubectl(&format!("delete pvc,pod {}", replica(&tenant)));
            tenant.wait_until_healthy();
        }
        if random.bool() {
            tenant.switch_to(replica(&tenant));
        }

        let delay = Duration::from_secs(random.u64(..25));
        eprintln!("{accident:?}, undone after {delay:?}");
        cause(&tenant, accident);
        std::thread::sleep(delay);
        tenant.reprieve(&format!("{undo} --yes --revert"), 0, &[]);
        tenant.expect_recovered();
    }
}
