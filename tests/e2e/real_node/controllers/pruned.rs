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
    tenant.reprieve(&format!("{undo} --yes --revert"), 0, &expected);
    tenant.expect_recovered();

    stage.request("leave", &["acme"]);
    stage.admin.wait_for_state("leave", "AwaitingApproval");
    let warning = ["A sync will start", "Deployment/acme/files (kustomize-controller)"];
    tenant.reprieve("explain dreq/leave", 0, &warning);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn an_undo_is_not_verified_while_a_finalizer_keeps_pruning() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let Stage { admin, restorer, .. } = &stage;
    let flux = Flux::start(&stage).await;
    stage.create_site("acme", &serde_json::json!({}));
    flux.commit(
        &(NO_TENANT.replace("default", "acme")
            + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: acme}"),
    );
    let wait_for_deletion = |what| _ = admin.wait_until(what, "its deletion", |it| it.is_null());

    // The guard refuses the namespace, so the finalizer fails and starts over.
    let undo = format!("undo --site=acme --yes --since={}", chrono::Utc::now().format("%FT%TZ"));
    admin.kubectl("delete crd kustomizations.kustomize.toolkit.fluxcd.io --wait=false").expect_ok();
    wait_for_deletion("configmap other -n acme");
    let output = restorer.expect_line(
        &undo,
        3,
        &["1 of 1 object restored", "default/tenants is being deleted"],
    );
    wait_for_deletion("configmap other -n acme");

    let advice = output.split('`').find_map(|it| it.strip_prefix("kubectl patch")).expect("advice");
    admin.kubectl(&format!("patch{}", advice.replace('\'', ""))).expect_ok();
    wait_for_deletion("crd kustomizations.kustomize.toolkit.fluxcd.io");
    for _ in 0..2 {
        restorer.expect_line(&undo, 0, &[]);
        admin.get("configmap other -n acme");
    }
}
