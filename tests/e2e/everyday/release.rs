//! The platform team adopts too much, and releases it again.

use serde_json::{Value, json};

use super::Office;
use crate::support::audit::expect_invariants;
use crate::support::user::{expect_condition, grant};

const PAGE: &str = "docs/adopt.md";

/// The UIDs of everything that a release must keep.
fn uids(office: &Office, namespace: &str) -> Vec<Value> {
    let list = office.admin.kubectl(&format!("get deploy,svc,cm,secret -n {namespace} -o json"));
    let list: Value = serde_json::from_str(list.expect_ok()).expect("JSON");
    let all = list["items"].as_array().into_iter().flatten().cloned();
    let all = all.chain([office.admin.get(&format!("namespace {namespace}"))]);
    let living = all.filter(|it| it["metadata"]["deletionTimestamp"].is_null());
    living.map(|mut it| it["metadata"]["uid"].take()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_release_deletes_nothing_of_the_tenant() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    for name in ["acme-web", "acme-jobs", "monitoring"] {
        let annotations =
            json!({"example.com/site-id": "4711", "example.com/customer": "Acme Corp"});
        let metadata =
            json!({"name": name, "labels": {"tenant": "acme"}, "annotations": annotations});
        admin
            .create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
            .expect_ok();
        admin.kubectl(&format!("create secret generic data -n {name}")).expect_ok();
    }
    office.run("alice", "adopt -l tenant --yes", 1, &["reprieve-site-admin"]);
    office.follow("platform", PAGE, "kubectl reprieve adopt");
    let adopt = "adopt -l tenant --site-label tenant --id-from example.com/site-id --yes";
    office.run("platform", adopt, 0, &["Skipped: namespace monitoring", "site/acme created"]);
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    admin.wait_until("site acme", "its first backup", |live| {
        live["status"]["lastBackup"].is_object()
    });
    let kept = uids(&office, "acme-jobs");

    for (flags, why) in [
        ("--namespace monitoring", "has no namespace"),
        ("--namespace acme-web --namespace acme-jobs", "whole Site"),
    ] {
        office.run("alice", &format!("release site 4711 --reason=x --dry-run {flags}"), 3, &[why]);
    }
    office.follow("alice", PAGE, "kubectl reprieve release");
    office.run("auditor", "approve not-acme", 1, &["reprieve-approver"]);
    grant(&office.sandbox, "alice", "reprieve-approver");
    let digest = admin.get("dreq not-acme")["status"]["plan"]["digest"].take();
    let digest = digest.as_str().expect("a digest").trim_start_matches("sha256:");
    office.run("bob", &format!("approve dreq/not-acme --digest {digest}"), 0, &["1 of 2"]);
    office.run("alice", "approve not-acme", 1, &["alice is the requester"]);
    assert_eq!(admin.get("namespace acme-jobs")["metadata"]["labels"]["reprieve.dev/site"], "acme");
    office.carol.approve("not-acme", "carol").expect_ok();
    expect_condition(
        &admin.wait_for_state("not-acme", "Completed"),
        "Succeeded",
        &["ReleasedFromReprieve"],
    );
    let site = admin.wait_until("site acme", "Active", |live| live["status"]["state"] == "Active");
    assert_eq!(site["spec"]["namespaces"], json!(["acme-web"]));
    assert_eq!(uids(&office, "acme-jobs"), kept);
    admin.kubectl("delete namespace acme-jobs --dry-run=server").expect_ok();
    admin.kubectl("delete namespace acme-web --dry-run=server").expect_error(&["DeletionRequest"]);

    // The backup from before the release stays usable, and nothing counts as lost.
    let diff = office.run("oncall", "diff 4711", 0, &[]);
    assert!(!diff.contains("acme-jobs") && !diff.contains("spec.namespaces"), "{diff}");
    for namespace in ["acme-web", "acme-jobs"] {
        admin.kubectl(&format!("delete secret data -n {namespace}")).expect_ok();
    }
    office.run("oncall", "restore site 4711", 0, &[]);
    assert_eq!(
        ["acme-web", "acme-jobs"].map(|it| admin.try_get(&format!("secret data -n {it}")).is_ok()),
        [true, false]
    );
    office.run("oncall", "backup 4711", 0, &[]);
    assert!(office.stored("retention").iter().all(|it| !it.ends_with(".hold.json")));
    office.run("auditor", "history acme", 0, &["Restore", "partial"]);

    // A whole Site with an App. A Site that a deletion holds cannot be released.
    office.site("globex", 2, true);
    office.hold("leaving", "Site", &["site-2"], 3600);
    office.run("alice", "release site/globex --reason=x --yes", 3, &["leaving"]);
    office.cancel("leaving");
    let kept = uids(&office, "globex");
    office.run(
        "alice",
        "release site/globex --reason=moved --name=moved --yes",
        0,
        &["NAMESPACES TO RELEASE"],
    );
    office.approve("moved");
    admin.wait_for_state("moved", "Completed");
    assert!(admin.try_get("site globex").is_err() && admin.try_get("app shop -n globex").is_err());
    assert_eq!(admin.get("deploy web -n globex")["spec"]["replicas"], 2);
    office.run("auditor", "explain site-2", 0, &["released by dreq/moved"]);
    office.run("alice", "erase site site-2 --reason=x --dry-run", 0, &["BACKUPS TO ERASE"]);
    office.run("platform", "adopt -l kubernetes.io/metadata.name=globex --yes", 0, &["created"]);
    admin.kubectl("wait --for=condition=Ready site/globex").expect_ok();
    assert_eq!(uids(&office, "globex"), kept);
    assert_eq!(expect_invariants(&office.sandbox), 0);
    office.0.sandbox.stop().expect("the sandbox stops");
}
