//! A commit makes Flux prune a tenant.

use super::flux::Flux;
use super::tenant::Tenant;
use crate::real_node::stage::Stage;

const NO_TENANT: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: other, namespace: default}
";

/// Returns the command that undoes the prune.
fn prune(flux: &Flux, tenant: &Tenant<'_>) -> String {
    let undo = tenant.undo_from_now();
    flux.commit(NO_TENANT);
    tenant.wait_until("pvc", "none", |list| list["items"][0].is_null());
    undo
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_prune_is_undone_before_or_after_the_commit_is_reverted() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let flux = Flux::start(&stage).await;
    let tenant = Tenant::create(&stage, "acme", |manifests| flux.commit(manifests));

    let undo = prune(&flux, &tenant);
    tenant.reprieve(&format!("{undo} --yes"), 0, &[]);
    tenant.deploy();
    tenant.expect_recovered();

    // Flux scales the Deployment up again while its Pod is still stopping.
    let undo = prune(&flux, &tenant);
    tenant.deploy();
    tenant.wait_until_healthy();
    let expected = ["kustomize-controller has reversed", "flux suspend", "not merged"];
    tenant.reprieve(&format!("{undo} --yes --revert --restart"), 0, &expected);
    tenant.expect_recovered();

    stage.request("leave", &["acme"]);
    stage.admin.wait_for_state("leave", "AwaitingApproval");
    let warning = ["A sync will start", "Deployment/acme/files (kustomize-controller)"];
    tenant.reprieve("explain dreq/leave", 0, &warning);
}
