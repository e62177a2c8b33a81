//! Upgrades from each release to this version as described in docs/install.md. The cluster has
//! an open request, a held Site and the retained volume of a purged Site.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use reprieve::sandbox::binaries::cache_folder;
use reprieve::sandbox::{Sandbox, free_address};
use serde_json::{Value, json};

use super::upgraded_accident::Accident;
use super::{Pod, REPRIEVE};
use crate::plugin::PluginUser;
use crate::restore::new_cluster::{ended, restore};
use crate::support::cluster::new_sandbox;
use crate::support::user::{
    SITE, USERS, User, condition, expect_condition, grant, request, sample,
};
use crate::tools::{cargo, prerequisites, run_checked};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const RELEASES: [&str; 7] =
    ["f2dcbdd", "d43bc6b", "66691e3", "288179e", "4259df1", "726ae27", "bcb1c04"];

const FIRST_WITH_RECYCLE_BIN: usize = 4;
const FIRST_WITH_CHANGES: usize = 5;

/// Returns a checkout of the release and its binary, which is built once and cached. Returns `None`
/// if the repository lacks the commit.
fn released(commit: &str) -> Option<(PathBuf, PathBuf)> {
    let mut git = Command::new("git");
    git.args(["cat-file", "-e", commit]).current_dir(ROOT);
    prerequisites::command(&format!("the commit {commit}"), &mut git)?;

    let cache = cache_folder().expect("a cache directory").join("released");
    fs::create_dir_all(&cache).expect("a directory");
    // The releases share most dependencies, so they take turns in one target directory.
    let turn = fs::File::create(cache.join("lock")).expect("a lock file");
    turn.lock().expect("the lock");

    let binary_of = |commit: &str| cache.join(commit).join("bin/reprieve");
    let (dir, target) = (cache.join(commit), cache.join("target"));
    let (source, binary) = (dir.join("source"), binary_of(commit));
    if !binary.is_file() {
        let _ = fs::remove_dir_all(&source);
        fs::create_dir_all(&dir).expect("a directory");
        run_checked(Command::new("git").args(["clone", "--quiet", ROOT]).arg(&source));
        run_checked(Command::new("git").args(["checkout", "--quiet", commit]).current_dir(&source));
        let mut install = cargo(&source);
        install.args(["install", "--debug", "--locked", "--no-default-features", "--path", "."]);
        run_checked(install.arg("--root").arg(&dir).env("CARGO_TARGET_DIR", &target));
        if RELEASES.iter().all(|it| binary_of(it).is_file()) {
            fs::remove_dir_all(target).expect("the target directory is removed");
        }
    }
    Some((source, binary))
}

/// Starts the released operator as a local process.
fn start(sandbox: &Sandbox, binary: &Path, account: &Path, flags: &[String]) -> Pod {
    let listen = free_address().expect("a port").to_string();
    let mut command = sandbox.command(binary, account);
    command.args(["run", "--store-url", &sandbox.store_url(), "--listen", &listen]).args(flags);
    let log = fs::File::create(sandbox.dir().join("pod.log")).expect("a log");
    let process = command.stdin(Stdio::null()).stderr(log).spawn().expect("the operator starts");
    let mut pod = Pod { process, listen };
    pod.wait_until_leader(sandbox);
    pod
}

/// Returns the PVC `data` for this Site and a static volume with the reclaim policy `Delete`.
pub(super) fn volume_and_claim(site: &str) -> Value {
    let name = format!("disk-{site}");
    let shared_spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": "manual" });
    let (mut volume, mut claim) = (shared_spec.clone(), shared_spec);
    volume["capacity"] = json!({ "storage": "1Gi" });
    volume["persistentVolumeReclaimPolicy"] = json!("Delete");
    volume["hostPath"] = json!({ "path": format!("/tmp/reprieve-no-such-{name}") });
    claim["resources"] = json!({ "requests": { "storage": "1Gi" } });
    claim["volumeName"] = json!(name);
    json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": volume },
        { "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "data", "namespace": site }, "spec": claim },
    ]})
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_first_release() {
    upgrade_from(RELEASES[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_second_release() {
    upgrade_from(RELEASES[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_third_release() {
    upgrade_from(RELEASES[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_fourth_release() {
    upgrade_from(RELEASES[3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_fifth_release() {
    upgrade_from(RELEASES[4]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_sixth_release() {
    upgrade_from(RELEASES[5]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_seventh_release() {
    upgrade_from(RELEASES[6]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn an_undo_that_the_seventh_release_has_started_finishes() {
    let Some((sandbox, operator)) = install_release(RELEASES[6], &[]).await else { return };
    let admin = User::admin(&sandbox);
    let run = |line: &str| _ = admin.kubectl(&format!("{line} -n acme")).expect_ok();
    sandbox.wait_for_journal().await.expect("the journal starts");
    admin.set_up(&sample(SITE, "acme", 1));
    run("wait --for=condition=Ready site/acme");
    run("create configmap settings --from-literal=host=production");
    run("create deployment web --image=web");
    run("rollout status deployment/web");
    // The quota keeps the undo waiting for its Pod.
    run("create quota pods --hard=pods=0");

    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let since = chrono::Utc::now().format("%FT%TZ").to_string();
    run(r#"patch configmap settings -p {"data":{"host":"staging"}}"#);
    run("create configmap extra");
    run("delete deployment web");
    let source = json!({"recycleBin": {"sinceTime": since, "changes": true, "removeAdded": true}});
    admin.create(&restore("open", &source)).expect_ok();
    admin.wait_until("restore open", "its plan", |it| it["status"]["sites"].is_object());
    drop(operator);

    let _operator = upgrade(&sandbox).await;
    run("delete quota pods");
    expect_condition(&ended(&admin, "open"), "Succeeded", &["True"]);
    assert_eq!(admin.get("configmap settings -n acme")["data"]["host"], "production");
    assert_eq!(admin.get("deployment web -n acme")["status"]["readyReplicas"], 1);
    assert!(admin.try_get("configmap extra -n acme").is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn an_id_that_the_seventh_release_has_printed_undoes_its_entry() {
    let Some((sandbox, operator)) = install_release(RELEASES[6], &[]).await else { return };
    let admin = User::admin(&sandbox);
    let run = |line: &str| _ = admin.kubectl(&format!("{line} -n acme")).expect_ok();
    grant(&sandbox, "rita", "reprieve-restorer");
    let restorer = PluginUser(sandbox.user("rita", &[]).expect("a kubeconfig"));
    sandbox.wait_for_journal().await.expect("the journal starts");
    admin.set_up(&sample(SITE, "acme", 1));
    run("wait --for=condition=Ready site/acme");
    run("create secret generic payment --from-literal=key=only-copy");
    run("create configmap settings --from-literal=host=production");
    let secret = admin.get("secret payment -n acme")["data"].take();
    run("delete secret payment");

    let (_, binary) = released(RELEASES[6]).expect("the release is built");
    let mut plugin = sandbox.command(binary.with_file_name("kubectl-reprieve"), &restorer.0);
    let timeline = run_checked(plugin.args(["timeline", "-o", "json"]));
    let timeline: Value = serde_json::from_str(&timeline).expect("JSON");
    let newest = timeline["entries"].as_array().and_then(|all| all.last());
    let id = newest.and_then(|entry| entry["id"].as_str()).expect("an entry");
    drop(operator);

    let _operator = upgrade(&sandbox).await;
    run(r#"patch configmap settings -p {"data":{"host":"later"}}"#);
    restorer.expect_line(&format!("undo {id} --yes"), 0, &[]);
    assert_eq!(admin.get("secret payment -n acme")["data"], secret);
    assert_eq!(admin.get("configmap settings -n acme")["data"]["host"], "later");
}

async fn upgrade(sandbox: &Sandbox) -> Pod {
    let store = format!("--store-url={}", sandbox.store_url());
    let manifests = run_checked(Command::new(REPRIEVE).args(["manifests", &store]));
    User::admin(sandbox).apply(&manifests).expect_ok();
    let operator = Pod::start(sandbox);
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    operator
}

/// Starts a cluster with the manifests and the operator of a release.
pub(super) async fn install_release(commit: &str, flags: &[String]) -> Option<(Sandbox, Pod)> {
    let (source, binary) = released(commit)?;
    let sandbox = new_sandbox().await?;
    let admin = User::admin(&sandbox);
    let install = |dir: &str| {
        let apply = format!("apply --server-side -f {}", source.join(dir).display());
        admin.kubectl(&apply).expect_ok();
    };
    ["crds", "deploy/rbac", "deploy/flow"].into_iter().for_each(install);
    // Get the token first, because the guard denies token requests for the operator.
    let account = sandbox.service_account_kubeconfig("reprieve-system", "reprieve").await;
    install("deploy/admission");
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    install("deploy/sandbox");
    // The CRDs of a release without these settings drop them.
    sandbox.keep_backups_for_a_year().await.expect("set the retention");
    let operator = start(&sandbox, &binary, &account.expect("a token"), flags);
    Some((sandbox, operator))
}

/// Lists the validating admission policies and their bindings, each with its generation.
fn guard_generations(admin: &User) -> String {
    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
    let columns = "custom-columns=NAME:.metadata.name,GENERATION:.metadata.generation";
    admin.kubectl(&format!("get {kinds} -o {columns}")).expect_ok().to_owned()
}

async fn upgrade_from(commit: &str) {
    let Some((sandbox, operator)) = install_release(commit, &[]).await else { return };
    let admin = User::admin(&sandbox);

    let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
    for (site, number) in [("purged", 1), ("held", 2), ("asked", 3)] {
        admin.apply(&sample(SITE, site, number)).expect_ok();
        admin.kubectl(&format!("wait --for=condition=Ready site {site}")).expect_ok();
        admin.with_input("create -f -", &volume_and_claim(site).to_string()).expect_ok();
        let bound = |claim: &Value| claim["status"]["phase"] == "Bound";
        admin.wait_until(&format!("pvc data -n {site}"), "bound", bound);
    }
    let request_deletion = |name: &str, number: u32, seconds: u32| {
        let mut request = request(name, "Site", &[format!("site-{number}")]);
        request["spec"]["retentionSeconds"] = json!(seconds);
        alice.create(&request).expect_ok();
        alice.wait_for_state(name, "AwaitingApproval");
        bob.approve(name, "bob").expect_ok();
    };
    request_deletion("purge", 1, 10);
    carol.approve("purge", "carol").expect_ok();
    alice.wait_for_state("purge", "Completed");
    request_deletion("hold", 2, 3600);
    carol.approve("hold", "carol").expect_ok();
    alice.wait_until("dreq hold", "a retention window", |live| {
        !live["status"]["retention"].is_null()
    });
    request_deletion("open", 3, 10);
    let held = admin.get("site held");
    let old_fingerprint = admin.get("dreq open")["status"]["plan"]["head"]["guard"].clone();
    let old_guard = guard_generations(&admin);
    let accident = RELEASES[FIRST_WITH_RECYCLE_BIN..]
        .contains(&commit)
        .then(|| Accident::cause(&sandbox, RELEASES[FIRST_WITH_CHANGES..].contains(&commit)));
    drop(operator);

    // Upgrade. This version must read the state that the release stored.
    let _operator = upgrade(&sandbox).await;
    sandbox.keep_backups_for_a_year().await.expect("set the retention");
    if let Some(accident) = accident {
        accident.recover(&sandbox);
    }

    let upgraded = admin.get("site held");
    assert_eq!(upgraded["metadata"]["uid"], held["metadata"]["uid"]);
    assert_eq!(upgraded["status"]["state"], "PendingDeletion", "{upgraded}");
    let cancel = ["patch", "dreq", "hold", "--type=merge", "-p", r#"{"spec":{"cancel":true}}"#];
    alice.run(&cancel, "").expect_ok();
    alice.wait_for_state("hold", "Cancelled");
    admin.wait_until("site held", "Ready", |site| condition(site, "Ready").starts_with("True"));

    // A new guard or policy changes the digest, so the approvers wait for the plan that has both.
    let has_new_guard = guard_generations(&admin) != old_guard;
    alice.wait_until("dreq open", "a plan with the new guard and all protections", |live| {
        let head = &live["status"]["plan"]["head"];
        let policy = &head["policy"];
        let protections = ["protectCrds", "breaker", "backupOnChange", "keepBackups"];
        (head["guard"] != old_fingerprint) == has_new_guard
            && policy["recycleBin"]["changes"] == true
            && protections.iter().all(|name| !policy[name].is_null())
    });
    bob.approve("open", "bob").expect_ok();
    carol.approve("open", "carol").expect_ok();
    alice.wait_for_state("open", "Completed");

    // Restore from the archives and retained volumes of both versions.
    let expect_restore = |from: &str, site: &str| {
        let restore = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": { "name": from },
            "spec": { "source": { "deletionRequestRef": { "name": from } }, "includePurged": true },
        });
        admin.create(&restore).expect_ok();
        let ended = |live: &Value| condition(live, "Succeeded").starts_with("True");
        let live = admin.wait_until(&format!("restore {from}"), "Succeeded", ended);
        expect_condition(&live, "Verified", &["True"]);
        let claim = admin.get(&format!("pvc data -n {site}"));
        assert_eq!(claim["spec"]["volumeName"], format!("disk-{site}"));
        assert_eq!(claim["status"]["phase"], "Bound", "{claim}");
    };
    expect_restore("purge", "purged");
    expect_restore("open", "asked");
}
