//! Restores from the stores that releases have written, without building those releases.
//!
//! The fixtures are in `tests/golden/release-VERSION`. Never regenerate one. `objects.json` has Reprieve's
//! objects from the old cluster, and `tenants.json` has what its tenants had at their last backup.

use std::fs;
use std::path::{Path, PathBuf};

use reprieve::kinds;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::upgrade::install_release;
use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ended, ready, restore};
use crate::support::checks::{elements, text};
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{APP, SITE, USERS, User, copy_dir, grant, request, sample};

const SITES: [(&str, u32); 3] = [("acme", 1), ("bolt", 2), ("gone", 3)];
const TENANT_KINDS: &str = "secrets,configmaps,services,deployments,rolebindings";
const OWN_KINDS: &str =
    "sites,apps,backups,deletionpolicies,deletionrequests,restores,restoredrills";

pub fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn fixture(release: &str, name: &str) -> PathBuf {
    golden(&format!("release-{release}")).join(name)
}

fn read(release: &str, name: &str) -> Value {
    serde_json::from_slice(&fs::read(fixture(release, name)).expect(name)).expect("JSON")
}

fn key_flags() -> [String; 3] {
    let identity = golden("keys/test-age-identity.txt");
    let file = fs::read_to_string(&identity).expect("the identity");
    let recipient = file.lines().find_map(|line| line.strip_prefix("# public key: "));
    [
        format!("--signing-key-file={}", golden("keys/test-signing-key.pem").display()),
        format!("--age-identity-file={}", identity.display()),
        format!("--age-recipient={}", recipient.expect("its public key")),
    ]
}

/// Returns what the objects of a namespace contain, as kubectl shows it.
fn content(admin: &User, namespace: &str) -> Value {
    let list = admin.get(&format!("{TENANT_KINDS} -n {namespace}"));
    let own =
        elements(&list["items"]).iter().filter(|it| it["metadata"]["name"] != "kube-root-ca.crt");
    let entry = |object: &Value| {
        let name = format!("{}/{}", text(&object["kind"]), text(&object["metadata"]["name"]));
        let spec = &object["spec"];
        let fields = json!({
            "labels": object["metadata"]["labels"], "data": object["data"], "subjects": object["subjects"],
            "ports": spec["ports"], "replicas": spec["replicas"],
            "containers": spec["template"]["spec"]["containers"],
        });
        (name, fields)
    };
    Value::Object(own.map(entry).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_of_release_0_5_0_restores_in_a_new_cluster() {
    restore_in_a_new_cluster("0.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_objects_of_release_0_5_0_keep_every_field() {
    expect_every_field("0.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn the_store_and_the_objects_of_release_0_6_0_open_whole() {
    restore_in_a_new_cluster("0.6.0").await;
    expect_every_field("0.6.0").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn the_store_and_the_objects_of_release_0_7_0_open_whole() {
    restore_in_a_new_cluster("0.7.0").await;
    expect_every_field("0.7.0").await;
}

async fn restore_in_a_new_cluster(release: &str) {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let admin = User::admin(&sandbox);
    copy_dir(&fixture(release, "store"), &sandbox.store_dir());
    let flags = key_flags();
    let _operator =
        sandbox.start_operator(&flags.each_ref().map(String::as_str)).await.expect("the operator");
    grant(&sandbox, "oncall", "reprieve-restorer");
    let oncall = PluginUser(sandbox.user("oncall", &[]).expect("a kubeconfig"));
    let tenants = read(release, "tenants.json");

    // The ledger keeps the purged Site out, and the catalogue leads to the newest backups.
    oncall.expect_line("restore all --yes", 0, &["2 of 2 sites"]);
    ready(&admin, "app --all -A");
    for site in ["acme", "bolt"] {
        assert_eq!(content(&admin, site), tenants[site], "{site}");
    }
    admin.kubectl("get site gone").expect_error(&["NotFound"]);

    oncall.expect_line("restore site site-3 --include-purged --yes", 0, &["1 of 1 sites"]);
    assert_eq!(content(&admin, "gone"), tenants["gone"]);

    let objects = read(release, "objects.json");
    let older = elements(&objects["items"]).iter().find(|it| it["metadata"]["name"] == "acme-1");
    let time = text(&older.expect("the Backup")["status"]["completionTime"]);
    let revert = format!("restore site site-1 --object secret/rotated --revert --at {time} --yes");
    oncall.expect_line(&revert, 0, &[]);
    assert_eq!(admin.get("secret rotated -n acme")["data"]["value"], "Zmlyc3Q=");
}

async fn expect_every_field(release: &str) {
    fn parse<T: DeserializeOwned>(object: &Value) {
        T::deserialize(object).unwrap_or_else(|error| panic!("{error}: {object:#}"));
    }

    let Some(sandbox) = new_sandbox().await else { return };
    let admin = User::admin(&sandbox);
    let crds = concat!(env!("CARGO_MANIFEST_DIR"), "/crds");
    admin.kubectl(&format!("apply --server-side -f {crds}")).expect_ok();
    admin.kubectl("wait --for=condition=Established crds --all").expect_ok();
    for (site, _) in SITES {
        admin.kubectl(&format!("create namespace {site}")).expect_ok();
    }

    // The API server drops or refuses what today's CRDs do not know.
    for old in elements(&read(release, "objects.json")["items"]) {
        let mut object = old.clone();
        let (name, namespace) = (&old["metadata"]["name"], &old["metadata"]["namespace"]);
        object["metadata"] = json!({"name": name, "namespace": namespace});
        admin.create(&object).expect_ok();

        let kind = text(&old["kind"]);
        let (name, namespace) = (text(name), namespace.as_str().unwrap_or("default"));
        let status = json!({"status": old["status"]}).to_string();
        let patch = ["patch", kind, name, "-n", namespace, "--subresource=status", "--type=merge"];
        admin.run(&[&patch[..], &["-p", &status]].concat(), "").expect_ok();

        let mut get = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
        let live =
            crate::tools::run_checked(get.args(["get", kind, name, "-n", namespace, "-o", "json"]));
        let live: Value = live.parse().expect("JSON");
        for part in ["spec", "status"] {
            let mut merged = live[part].clone();
            json_patch::merge(&mut merged, &old[part]);
            assert_eq!(merged, live[part], "{kind} {name} has lost a part of its {part}");
        }

        match kind {
            "Site" => parse::<kinds::Site>(old),
            "App" => parse::<kinds::App>(old),
            "Backup" => parse::<kinds::Backup>(old),
            "DeletionPolicy" => parse::<kinds::DeletionPolicy>(old),
            "DeletionRequest" => parse::<kinds::DeletionRequest>(old),
            "Restore" => parse::<kinds::Restore>(old),
            _ => parse::<kinds::RestoreDrill>(old),
        }
    }
}

/// Adds the fixture of a release:
/// `REPRIEVE_TEST_RELEASE=VERSION@COMMIT cargo test --test e2e released_store::write_fixture -- --ignored`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes the fixture"]
async fn write_fixture() {
    let wanted = std::env::var("REPRIEVE_TEST_RELEASE").expect("REPRIEVE_TEST_RELEASE is set");
    let (release, commit) = wanted.split_once('@').expect("VERSION@COMMIT");
    assert!(!fixture(release, "store").exists(), "never regenerate a fixture");
    let (sandbox, operator) = install_release(commit, &key_flags()).await.expect("the release");
    let admin = User::admin(&sandbox);
    let run = |line: &str| _ = admin.kubectl(line).expect_ok();
    let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));

    for (site, number) in SITES {
        admin.set_up(&sample(SITE, site, number));
        ready(&admin, &format!("site {site}"));
        admin.set_up(&sample(APP, site, number));
        run(&format!("create secret generic password -n {site} --from-literal=value=of-{site}"));
        run(&format!("create rolebinding owner -n {site} --clusterrole=view --user={site}"));
    }
    run("create secret generic rotated -n acme --from-literal=value=first");
    ready(&admin, "app --all -A");
    back_up(&admin, "acme-1", "acme");
    back_up(&admin, "bolt-1", "bolt");
    // This one only refers to the archive before it.
    back_up(&admin, "bolt-2", "bolt");

    let since = chrono::Utc::now().format("%FT%TZ").to_string();
    run(r#"patch secret rotated -n acme -p {"stringData":{"value":"second"}}"#);
    run("delete secret password -n acme");
    admin
        .create(&restore("undo", &json!({"recycleBin": {"sinceTime": since, "ids": ["site-1"]}})))
        .expect_ok();
    ended(&admin, "undo");
    back_up(&admin, "acme-2", "acme");

    let drill = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill",
        "metadata": {"name": "once"}, "spec": {"sample": {"backupRefs": [{"name": "bolt-1"}]}}});
    admin.create(&drill).expect_ok();
    run("wait --for=condition=Drilled drill/once");

    let tenants = json!(std::collections::BTreeMap::from(
        SITES.map(|(site, _)| (site, content(&admin, site)))
    ));
    alice.create(&request("leaving", "Site", &["site-3".to_owned()])).expect_ok();
    alice.wait_for_state("leaving", "AwaitingApproval");
    bob.approve("leaving", "bob").expect_ok();
    carol.approve("leaving", "carol").expect_ok();
    alice.wait_for_state("leaving", "Completed");

    let objects = admin.get(&format!("{OWN_KINDS} -A"));
    drop(operator);
    copy_dir(&sandbox.store_dir(), &fixture(release, "store"));
    for (name, value) in [("tenants.json", tenants), ("objects.json", objects)] {
        fs::write(fixture(release, name), format!("{value:#}\n")).expect(name);
    }
}
