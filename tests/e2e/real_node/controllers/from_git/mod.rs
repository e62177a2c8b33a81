//! Plays `examples/gitops` with the real kustomize-controller. After the installation, only the check for pull
//! requests uses the plugin.

mod chart;
mod platform;
mod seeded;

use self::platform::{Platform, example, manifest_in_guide};
use crate::real_node::tenant::in_files;
use crate::support::user::{condition, expect_condition};

const REQUEST: &str = "requests/contract-ended.yaml";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_tenant_is_added_pruned_deleted_and_restored_by_commits() {
    let Some(mut platform) = Platform::install().await else { return };
    let admin = platform.stage.admin.clone();
    platform.onboard(&["acme", "globex"]);

    eprintln!("a commit prunes a tenant");
    let since = chrono::Utc::now().format("%FT%TZ").to_string();
    platform.remove_tenant("acme");
    platform.sync();
    admin.wait_until("pvc -n acme", "none", |list| list["items"][0].is_null());
    admin.wait_until("site acme", "an outage", |it| condition(it, "Serving").starts_with("False"));
    let undo = manifest_in_guide("undo.yaml").replace("2027-01-06T09:00:00Z", &since);
    std::fs::write(platform.shell.work_dir().join("undo.yaml"), undo).unwrap();
    platform.follow("olga", "on-call", "kubectl create -f undo.yaml");
    assert_eq!(
        admin.get("restore undo-acme")["metadata"]["annotations"]["reprieve.dev/requested-by"],
        "olga"
    );
    platform.add_tenant("acme");
    platform.sync();
    platform.expect_own_files("acme");

    eprintln!("a request has a wrong ID, is corrected, approved and cancelled");
    let request = manifest_in_guide(REQUEST);
    let first = request.replace("name: contract-ended", "name: first");
    platform.files.insert("requests/first.yaml".into(), first.replace("site-4711", "acme"));
    platform.check(3, "the name of the Site");
    platform.sync();
    admin.wait_for_state("first", "Refused");
    platform.wait_for_flux("requests", "False");
    platform.files.insert("requests/first.yaml".into(), first.clone());
    platform.check(0, "Acme Corp");
    platform.sync();
    admin.wait_until("dreq first", "a plan", |it| it["status"]["state"] == "AwaitingApproval");
    platform.set_retention(600);
    platform.approve_by_all("first");
    admin.wait_until("dreq first", "its window", |it| it["status"]["retention"].is_object());

    platform.remove_tenant("acme");
    platform.sync();
    platform.wait_for_flux("tenants", "DeletionRequest/first holds");
    platform.files.insert("requests/first.yaml".into(), first + "  cancel: true\n");
    platform.add_tenant("acme");
    platform.check(0, "would be cancelled");
    platform.sync();
    admin.wait_for_state("first", "Cancelled");
    platform.expect_own_files("acme");

    eprintln!("both tenants are purged while their directories stay");
    in_files(&platform.stage, "acme", "echo late > /files/late");
    platform.files.insert(REQUEST.into(), request.replace("site-4711", "site-4711, site-4712"));
    platform.sync();
    platform.set_retention(10);
    platform.approve_by_all("contract-ended");
    admin.wait_for_state("contract-ended", "Completed");
    for name in ["acme", "globex"] {
        admin.wait_until(&format!("site {name}"), "a copy", |it| {
            it["status"]["state"] == "AwaitingRestore"
        });
    }
    platform.remove_tenant("globex");
    platform.sync();
    for what in ["site globex", "namespace globex"] {
        admin.wait_until(what, "its deletion", |it| it.is_null());
    }

    eprintln!("both return");
    platform.files.insert(
        "requests/acme-returns.yaml".into(),
        manifest_in_guide("requests/acme-returns.yaml"),
    );
    platform.sync();
    let restore = admin.wait_until("restore acme-returns", "its end", |it| {
        it["status"]["completionTime"].is_string()
    });
    expect_condition(&restore, "Succeeded", &["True"]);
    platform.add_tenant("globex");
    platform.sync();
    for name in ["acme", "globex"] {
        platform.expect_own_files(name);
    }
    assert_eq!(in_files(&platform.stage, "acme", "read text < /files/late; echo $text"), "late");
    for name in ["reprieve", "platform", "tenants", "requests"] {
        platform.wait_for_flux(name, "True");
    }
}

#[test]
fn both_tools_sync_every_directory_of_the_example() {
    let files = example();
    let paths = |file: &str, pointer: &str| {
        let mut all: Vec<serde_json::Value> = serde_saphyr::from_multiple(&files[file]).unwrap();
        all = all[0]["items"].as_array().cloned().unwrap_or(all);
        let path = |it: &serde_json::Value| {
            it.pointer(pointer).unwrap().as_str().unwrap().replace("./", "")
        };
        all.iter().map(path).collect::<std::collections::BTreeSet<_>>()
    };

    let expected = ["deploy", "platform", "requests", "tenants"].map(str::to_owned).into();
    assert_eq!(paths("flux/sync.yaml", "/spec/path"), expected);
    assert_eq!(paths("argocd/applications.yaml", "/spec/source/path"), expected);
    let version = env!("CARGO_PKG_VERSION");
    for file in ["flux/sync.yaml", "flux/source.yaml", "argocd/applications.yaml"] {
        assert!(files[file].contains(version), "{file} must name version {version}");
    }
}
