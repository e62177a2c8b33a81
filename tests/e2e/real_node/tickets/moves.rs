//! "Move this tenant to our other cluster."

use std::fs;
use std::path::Path;
use std::time::Instant;

use serde_json::json;

use super::{expect_all, guide, shell};
use crate::real_node::data::WITH_DATA;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files};
use crate::support::checks::text;
use crate::support::files::paths_below;
use crate::support::user::{User, condition, copy_dir};

/// Starts a cluster with its own keys and store, which can reach the old store.
async fn start_target(storage: &Path) -> Stage {
    let (keys, old_keys) = (storage.join("keys"), storage.join("old-keys"));
    fs::rename(&keys, &old_keys).unwrap();
    let values = [&WITH_DATA[..], &["--set=store.url=s3://backups/target"]].concat();
    let new = Stage::start(Some(storage), &values).await.unwrap();

    copy_dir(&old_keys, &new.sandbox.dir().join("old-keys"));
    fs::rename(&keys, storage.join("new-keys")).unwrap();
    fs::rename(old_keys, keys).unwrap();
    new
}

fn runs(stage: &Stage) -> bool {
    stage.admin.get("pods -n acme")["items"] != json!([])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_tenant_moves_with_its_files_and_runs_only_once() {
    let storage = tempfile::tempdir().unwrap();
    let Some(old) = Stage::start(Some(storage.path()), &WITH_DATA).await else { return };
    old.patch("dpol/default", r#"{"spec":{"retention":{"defaultSeconds":3600}}}"#);
    old.admin.apply(include_str!("../../everyday/tickets/shared.yaml")).expect_ok();
    old.admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();
    old.create_site("acme", &json!({"data": {"snapshots": false, "store": true}}));
    let metadata = json!({"name": "one", "namespace": "acme"});
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": {"y": "On"}});
    old.admin.create(&widget).expect_ok();
    create_files(&old, "acme", "standard", "early");
    old.back_up("acme", "acme-1");

    let new = start_target(storage.path()).await;
    let in_new = |start: &str, code| shell(&new, &new.restorer.0, &guide(start), code);
    let try_it = "kubectl reprieve restore site site-4711 --move --dry-run";
    expect_all(&in_new(try_it, 3), &["store.sourceUrl"]);
    let connect = guide("openssl pkey -in old-keys")
        .replace("old-bucket", "backups")
        .replace("charts/", concat!(env!("CARGO_MANIFEST_DIR"), "/charts/"));
    shell(&new, &new.sandbox.admin_kubeconfig(), &connect, 0);

    let plan = in_new(try_it, 3);
    expect_all(&plan, &["kind: CustomResourceDefinition", "waits until the other cluster"]);
    let spec = json!({"move": true, "dryRun": true, "source": {"sites": {"ids": ["site-acme"]}}});
    new.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "plan"}, "spec": spec})).expect_ok();
    let plan =
        new.admin.wait_until("restore plan", "manifests", |it| it["status"]["missing"].is_object());
    new.admin.with_input("create -f -", text(&plan["status"]["missing"]["manifests"])).expect_ok();
    new.admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();

    in_new("kubectl reprieve restore site site-4711 --move --name", 0);
    new.admin.wait_until("restore acme-arrives", "the wait", |it| {
        it["status"].to_string().contains("AwaitingHandover")
    });
    in_files(&old, "acme", "echo last > /files/text");
    let alice = User::with_role(&old.sandbox, "alice", "reprieve-requester");
    let requester = old.sandbox.user("alice", &[]).unwrap();
    shell(&old, &requester, &guide("kubectl reprieve request site site-4711 --move"), 0);
    alice.wait_for_state("acme-leaves", "AwaitingApproval");
    assert!(runs(&old) && new.admin.try_get("site acme").is_err());

    old.approve("acme-leaves");
    old.admin.wait_until("deployment files -n acme", "the hold", |it| it["spec"]["replicas"] == 0);
    let stopped = Instant::now();
    let restore = new.admin.wait_until("restore acme-arrives", "its end", |it| {
        assert!(!(runs(&new) && runs(&old)), "the tenant runs twice");
        it["status"]["completionTime"].is_string()
    });
    let copied = paths_below(&old.bucket().join("data"));
    assert!(condition(&restore, "Succeeded").starts_with("True"), "{restore}");
    new.admin
        .wait_until("deployment files -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);
    eprintln!("the outage took {:?}", stopped.elapsed());

    assert_eq!(in_files(&new, "acme", "cat /files/text"), "last");
    assert_eq!(new.admin.get("widget one -n acme")["spec"], widget["spec"]);
    new.admin.kubectl("auth can-i get nodes --as=system:serviceaccount:acme:agent").expect_ok();
    new.admin
        .wait_until("site acme", "its own backup", |it| it["status"]["lastBackup"].is_object());
    assert_eq!(
        paths_below(&old.bucket().join("data")),
        copied,
        "the new cluster copies into its own store"
    );
    assert!(storage.path().join("s3/backups/target/data/site-acme").exists());

    old.restorer.expect_line("cancel acme-leaves", 1, &["--not-moved"]);
    for command in [
        r#"patch dreq acme-leaves --type=merge -p {"spec":{"cancel":true}}"#,
        "delete dreq acme-leaves",
    ] {
        old.admin.kubectl(command).expect_error(&["--not-moved"]);
    }
    assert!(!runs(&old));

    new.admin.kubectl("scale deployment files -n acme --replicas=0").expect_ok();
    shell(&old, &old.restorer.0, &guide("kubectl reprieve cancel acme-leaves --not-moved"), 0);
    old.admin
        .wait_until("deployment files -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);
    assert_eq!(in_files(&old, "acme", "cat /files/text"), "last");
}
