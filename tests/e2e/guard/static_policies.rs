//! Tests the guard when the API server loads it from disk, where `system:masters` cannot remove it.

use std::fs;
use std::path::Path;

use crate::support::install::install;
use crate::support::user::REPRIEVE;
use kube::api::{Api, DeleteParams};
use reprieve::guard::{self, policy};
use reprieve::kinds::Site;
use reprieve::sandbox::{Options, Sandbox};

use super::{Cluster, denied, guard_api};

/// Runs the denial table and the restart test after deleting all of the guard's API objects.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn enforces_every_rule_with_static_policies() {
    let dir = tempfile::tempdir().expect("a directory");
    for part in ["validating", "mutating"] {
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/admission/static").join(part);
        for file in fs::read_dir(from).expect("a directory") {
            let file = file.expect("a file");
            fs::copy(file.path(), dir.path().join(file.file_name())).expect("a copy");
        }
    }
    let mut options = Options::new(REPRIEVE);
    options.static_manifests = Some(dir.path().to_owned());
    let Some(sandbox) = Sandbox::for_test_with(options).await else { return };
    for crd in [super::fixtures::CONTENTS_CRD, super::fixtures::SNAPSHOTS_CRD] {
        crate::support::user::User::admin(&sandbox).apply(crd).expect_ok();
    }
    install(&sandbox).await;
    let mut c = Cluster::new(sandbox).await.expect("the identities are created");

    // Both copies are enforced, and the API server names the static one.
    super::entities::site(&c, "both").await;
    let sites: Api<Site> = Api::all(c.admin.clone());
    let message =
        denied(policy::DELETE_ENTITIES, sites.delete("both", &DeleteParams::default()).await);
    assert!(message.contains("'reprieve-delete-entities.static.k8s.io'"), "{message}");
    super::live_objects_match_without_warnings(&c).await;

    // The static policies are not API objects, so they cannot be deleted through the API.
    for object in guard::objects() {
        let api = guard_api(&c, object.kind);
        let on_disk = format!("{}{}", object.name, guard::STATIC_SUFFIX);
        let response = api.delete(&on_disk, &DeleteParams::default()).await;
        assert!(matches!(response, Err(kube::Error::Api(s)) if s.code == 404), "{on_disk}");
        api.delete(&object.name, &DeleteParams::default())
            .await
            .expect("an administrator is allowed");
    }
    // Wait until the API server has dropped the deleted policies from its cache.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let table = super::rows::all(&c).await;
    println!("With only the static policies:\n\n{table}");
    super::restart::delete_across_a_restart(&mut c).await;
    c.sandbox.stop().expect("the sandbox stops");
}
