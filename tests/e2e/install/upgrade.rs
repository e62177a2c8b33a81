//! Upgrades from the latest release to this version as described in docs/install.md. The cluster has
//! an open request, a held Site and the retained volume of a purged Site.
//!
//! Earlier releases are not built. [`super::released_cluster`] replays what they have stored.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use reprieve::sandbox::binaries::cache_folder;
use reprieve::sandbox::{Sandbox, free_address};
use serde_json::{Value, json};

use super::upgraded_accident::Accident;
use super::upgraded_deletions::Deletions;
use super::{Pod, REPRIEVE};
use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ended, restore};
use crate::support::cluster::new_sandbox;
use crate::support::user::{SITE, User, expect_condition, grant, sample};
use crate::tools::{cargo, prerequisites, run_checked};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The commit of 0.7.0.
pub(super) const RELEASE: &str = "b3a60db9";
/// The kubeconfig of the released operator, in the sandbox's directory.
const RELEASE_ACCOUNT: &str = "kubeconfigs/released.kubeconfig";

/// Returns a checkout of the release and its binary, which is built once and cached. Returns `None`
/// if the repository lacks the commit.
pub(super) fn released(commit: &str) -> Option<(PathBuf, PathBuf)> {
    let mut git = Command::new("git");
    git.args(["cat-file", "-e", commit]).current_dir(ROOT);
    prerequisites::command(&format!("the commit {commit}"), &mut git)?;

    let cache = cache_folder().expect("a cache directory").join("released");
    fs::create_dir_all(&cache).expect("a directory");
    // Tests run in separate processes, and only one of them may build.
    let turn = fs::File::create(cache.join("lock")).expect("a lock file");
    turn.lock().expect("the lock");

    let (dir, target) = (cache.join(commit), cache.join("target"));
    let (source, binary) = (dir.join("source"), dir.join("bin/reprieve"));
    if !binary.is_file() {
        let _ = fs::remove_dir_all(&source);
        fs::create_dir_all(&dir).expect("a directory");
        run_checked(Command::new("git").args(["clone", "--quiet", ROOT]).arg(&source));
        run_checked(Command::new("git").args(["checkout", "--quiet", commit]).current_dir(&source));
        let mut install = cargo(&source);
        install.args(["install", "--debug", "--locked", "--no-default-features", "--path", "."]);
        run_checked(install.arg("--root").arg(&dir).env("CARGO_TARGET_DIR", &target));
        fs::remove_dir_all(target).expect("the target directory is removed");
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn upgrades_from_the_latest_release() {
    let Some((sandbox, operator)) = install_release(RELEASE, &[]).await else { return };
    let admin = User::admin(&sandbox);
    let deletions = Deletions::new(&sandbox);
    deletions.set_up();
    let held = admin.get("site held");
    let old_fingerprint = admin.get("dreq open")["status"]["plan"]["head"]["guard"].clone();
    let old_guard = guard_generations(&admin);
    let accident = Accident::cause(&sandbox);
    drop(operator);

    let _operator = upgrade(&sandbox).await;
    accident.recover(&sandbox);
    deletions.cancel_hold(&held);

    // A new guard changes the digest, so the approvers wait for the plan that has it.
    let has_new_guard = guard_generations(&admin) != old_guard;
    admin.wait_until("dreq open", "a plan with the new guard and all protections", |live| {
        let head = &live["status"]["plan"]["head"];
        let policy = &head["policy"];
        let protections = ["protectCrds", "breaker", "backupOnChange", "keepBackups"];
        (head["guard"] != old_fingerprint) == has_new_guard
            && policy["recycleBin"]["changes"] == true
            && protections.iter().all(|name| !policy[name].is_null())
    });
    deletions.complete_open_request();

    // Restore from the archives and retained volumes of both versions.
    deletions.restore("purge", "purged");
    deletions.restore("open", "asked");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn a_hold_and_the_bin_outlast_the_way_back_and_a_second_upgrade() {
    let Some((sandbox, operator)) = install_release(RELEASE, &[]).await else { return };
    let admin = User::admin(&sandbox);
    let deletions = Deletions::new(&sandbox);
    deletions.set_up();
    let held = admin.get("site held");
    let accident = Accident::cause(&sandbox);
    drop(operator);

    let operator = upgrade(&sandbox).await;
    back_up(&admin, "newer", "asked");
    drop(operator);

    let operator = go_back(&sandbox).await;
    back_up(&admin, "older", "asked");
    admin.kubectl("delete deployment web -n asked --dry-run=server").expect_denied(&["frozen"]);
    assert_eq!(admin.get("dreq hold")["status"]["state"], "Held");
    drop(operator);

    let _operator = upgrade(&sandbox).await;
    accident.recover(&sandbox);
    deletions.cancel_hold(&held);
    deletions.restore("purge", "purged");
}

/// Follows the changelog's steps for an installation without Helm.
async fn go_back(sandbox: &Sandbox) -> Pod {
    let (source, binary) = released(RELEASE).expect("the release is built");
    let admin = User::admin(sandbox);
    for dir in ["crds", "deploy/rbac", "deploy/flow"] {
        let apply = format!("apply --server-side -f {}", source.join(dir).display());
        admin.kubectl(&apply).expect_ok();
    }
    admin.apply(&admission_policies(sandbox, &source)).expect_ok();
    let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
    admin.kubectl(&format!("delete {kinds} reprieve-hold")).expect_ok();
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    start(sandbox, &binary, &sandbox.dir().join(RELEASE_ACCOUNT), &[])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn an_undo_that_the_latest_release_has_started_finishes() {
    let Some((sandbox, operator)) = install_release(RELEASE, &[]).await else { return };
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
async fn an_id_that_the_latest_release_has_printed_undoes_its_entry() {
    let Some((sandbox, operator)) = install_release(RELEASE, &[]).await else { return };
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

    let (_, binary) = released(RELEASE).expect("the release is built");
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
    let mut print = Command::new(REPRIEVE);
    print.args(["manifests", &store]);
    if !serves_mutating_policies(sandbox) {
        print.arg("--before-1-36");
    }
    let manifests = run_checked(&mut print);
    let admin = User::admin(sandbox);
    admin.apply(&manifests).expect_ok();
    let unencrypted = r#"{"data":{"REPRIEVE_ALLOW_UNENCRYPTED":"true"}}"#;
    admin
        .kubectl(&format!("patch configmap reprieve -n reprieve-system -p {unencrypted}"))
        .expect_ok();
    let operator = Pod::start(sandbox);
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    operator
}

fn serves_mutating_policies(sandbox: &Sandbox) -> bool {
    let served = User::admin(sandbox).kubectl("get --raw /apis/admissionregistration.k8s.io/v1");
    served.expect_ok().contains("MutatingAdmissionPolicy")
}

/// Returns the admission policies of a release that this cluster supports, as a YAML stream.
fn admission_policies(sandbox: &Sandbox, source: &Path) -> String {
    let entries = fs::read_dir(source.join("deploy/admission")).expect("the policies");
    let mut files: Vec<String> = entries
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| path.extension().is_some_and(|it| it == "yaml"))
        .map(|path| fs::read_to_string(path).expect("a policy"))
        .collect();
    if !serves_mutating_policies(sandbox) {
        files.retain(|yaml| !yaml.contains("kind: MutatingAdmissionPolicy"));
    }
    files.join("\n---\n")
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
    admin.apply(&admission_policies(&sandbox, &source)).expect_ok();
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    install("deploy/sandbox");
    // Releases up to 0.7.0 turn on no protection by default. Their CRDs drop what they do not know.
    let protections = json!({ "spec": {
        "recycleBin": { "changes": true }, "protectCrds": true, "breaker": {}, "backupOnChange": {},
        "keepBackups": { "days": 7, "weeks": 4, "months": 12 },
    } });
    admin.kubectl(&format!("patch dpol default --type=merge -p {protections}")).expect_ok();
    let kept = sandbox.dir().join(RELEASE_ACCOUNT);
    fs::copy(account.expect("a token"), &kept).expect("a copy of the kubeconfig");
    let operator = start(&sandbox, &binary, &kept, flags);
    Some((sandbox, operator))
}

/// Lists the validating admission policies and their bindings, each with its generation.
fn guard_generations(admin: &User) -> String {
    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
    let columns = "custom-columns=NAME:.metadata.name,GENERATION:.metadata.generation";
    admin.kubectl(&format!("get {kinds} -o {columns}")).expect_ok().to_owned()
}
