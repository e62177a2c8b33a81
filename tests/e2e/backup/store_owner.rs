//! Tests two clusters that share a store. The second cluster can restore, but writes only after it
//! takes over the store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

use crate::restore::new_cluster::{back_up, ended, ready, restore};
use crate::support::user::{REPRIEVE, User, condition, expect_condition, http};

const LEASE: &str = "lease reprieve-store -n reprieve-system";
const TAKEOVER: Duration = Duration::from_secs(12);

async fn start(sandbox: &Sandbox, extra_args: &[&str]) -> Operator {
    let takeover = format!("--store-takeover-seconds={}", TAKEOVER.as_secs());
    let mut flags = vec![takeover.as_str()];
    flags.extend(extra_args);
    sandbox.start_operator(&flags).await.expect("start the operator")
}

fn stop(mut operator: Operator) {
    operator.process_mut().stop(Duration::from_secs(10)).expect("stop the operator");
}

/// Starts a second cluster that uses the store of `first`.
async fn start_sharing_store(first: &Sandbox) -> Sandbox {
    let second = new_sandbox().await.expect("start a second cluster");
    fs::remove_dir(second.store_dir()).expect("remove its empty store");
    std::os::unix::fs::symlink(first.store_dir(), second.store_dir()).expect("link the store");
    install(&second).await;
    second
}

fn annotation<'a>(lease: &'a Value, key: &str) -> &'a str {
    lease["metadata"]["annotations"][key].as_str().unwrap_or_default()
}

fn until_role(admin: &User, role: &str) -> Value {
    admin.wait_until(LEASE, role, |lease| annotation(lease, names::ANNOTATION_STORE_ROLE) == role)
}

/// Every file below this directory, except the owner's heartbeat.
fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths =
        fs::read_dir(directory).expect("read the directory").map(|entry| entry.unwrap().path());
    paths
        .filter(|path| !path.ends_with("owner"))
        .flat_map(|path| if path.is_dir() { files(&path) } else { BTreeSet::from([path]) })
        .collect()
}

fn restore_all(admin: &User) {
    admin.create(&restore("all", &json!({"store": "All"}))).expect_ok();
    expect_condition(&ended(admin, "all"), "Succeeded", &["True Verified"]);
}

fn expect_backup_refused(admin: &User, name: &str) {
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": "acme"}},
    });
    admin.create(&backup).expect_ok();
    admin.wait_until(&format!("bkp {name}"), "StoreUnavailable", |live| {
        condition(live, "Succeeded").starts_with("False StoreUnavailable")
    });
}

async fn set_up_with_backup(sandbox: &Sandbox) -> (User, Operator) {
    install(sandbox).await;
    let (admin, operator) = (User::admin(sandbox), start(sandbox, &[]).await);
    // The Site has no schedule, so only the test creates backups.
    let site = json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": "acme"},
        "spec": {"id": "site-1", "tenant": {"name": "Acme"}},
    });
    admin.create(&site).expect_ok();
    ready(&admin, "site acme");
    back_up(&admin, "first", "acme");
    (admin, operator)
}

#[tokio::test(flavor = "multi_thread")]
async fn rehearsal_cluster_writes_only_after_a_takeover() {
    let Some(first) = new_sandbox().await else { return };
    let (production, owner) = set_up_with_backup(&first).await;
    let second = start_sharing_store(&first).await;
    let rehearsal = User::admin(&second);

    let before = files(&first.store_dir());
    let operator = start(&second, &["--store-read-only"]).await;
    restore_all(&rehearsal);
    expect_backup_refused(&rehearsal, "read-only");
    let uid = production.get("namespace kube-system")["metadata"]["uid"].clone();
    rehearsal.wait_until(LEASE, "the running owner to be recorded", |lease| {
        uid == annotation(lease, names::ANNOTATION_STORE_SEEN_OWNER)
    });
    assert_eq!(files(&first.store_dir()), before);

    // The owner's heartbeat stops, but this cluster saw it running and must not take over.
    stop(operator);
    stop(owner);
    let operator = start(&second, &[]).await;
    until_role(&rehearsal, "Standby");
    expect_backup_refused(&rehearsal, "standby");
    tokio::time::sleep(TAKEOVER + Duration::from_secs(3)).await;
    let lease = rehearsal.get(LEASE);
    assert_eq!(annotation(&lease, names::ANNOTATION_STORE_ROLE), "Standby");
    // The history of its Restore waits in the directory of this cluster.
    let (store, standby) = (first.store_dir(), first.store_dir().join("standby"));
    let (records, shared): (BTreeSet<_>, BTreeSet<_>) =
        files(&store).into_iter().partition(|path| path.starts_with(&standby));
    assert_eq!((records.len(), &shared), (1, &before), "{records:?}");
    let (_, metrics) = http(operator.listen(), "/metrics").expect("metrics");
    assert!(metrics.contains("reprieve_store_writable 0"), "{metrics}");

    let message = annotation(&lease, names::ANNOTATION_STORE_MESSAGE);
    rehearsal
        .kubectl(message.split_once("kubectl ").expect("the message contains a command").1)
        .expect_ok();
    let lease = until_role(&rehearsal, "Owner");
    assert_eq!(
        annotation(&lease, names::ANNOTATION_TAKE_OVER_STORE),
        "",
        "the takeover annotation must be cleared"
    );
    back_up(&rehearsal, "taken-over", "acme");

    let _former = start(&first, &[]).await;
    until_role(&production, "Standby");
    expect_backup_refused(&production, "replaced");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn new_cluster_signs_archives_restores_and_takes_over_automatically() {
    let Some(first) = new_sandbox().await else { return };
    stop(set_up_with_backup(&first).await.1);
    let second = start_sharing_store(&first).await;
    let key = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys/test-signing-key.pem");
    let key = format!("--signing-key-file={key}");
    let sign = |extra_args: &[&str]| {
        let mut command = Command::new(REPRIEVE);
        command.args(["sign", "--store-url", &second.store_url(), &key]).args(extra_args);
        let output = command.output().expect("run reprieve sign");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        files(&first.store_dir())
    };
    let before = files(&first.store_dir());
    assert_eq!(sign(&[]), before, "a dry run must not write");
    assert!(sign(&["--yes"]).len() > before.len());

    let admin = User::admin(&second);
    let secret = "secret vault-keys -n reprieve-system";
    admin.kubectl("create secret generic vault-keys -n reprieve-system").expect_ok();
    let _operator = start(&second, &[&key, "--keys-secret=vault-keys"]).await;
    restore_all(&admin);
    until_role(&admin, "Owner");
    fs::remove_file(first.store_dir().join("probe")).expect("remove the probe file");
    back_up(&admin, "second", "acme");

    admin.wait_until(secret, "the keys label", |live| {
        live["metadata"]["labels"][names::LABEL_KEYS] == "true"
    });
    admin.kubectl(&format!("delete {secret}")).expect_denied(&["reprieve-delete-keys"]);
}
