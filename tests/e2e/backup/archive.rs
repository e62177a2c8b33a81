//! Tests the contents and order of an archive, that Secret values do not leak, and how a backup
//! reports objects that it cannot read. The tests read the archive back from the store.

use std::path::Path;

use crate::support::cluster::new_sandbox;
use crate::support::install::{delete_crd, install};
use reprieve::cluster::objects::apply_order::rank;
use reprieve::cluster::objects::discovery::discover;
use reprieve::cluster::objects::pages::{CollectError, Freshness};
use reprieve::cluster::objects::site_objects::Walk;
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use reprieve::store::{Archive, Expected, Identity, Options, Store};
use serde_json::{Value, json};

use crate::support::user::{
    SITE, User, create_canary, expect_canary_not_leaked, expect_condition, sample,
};

const IDENTITY: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys/test-age-identity.txt");

struct Fixture {
    sandbox: Sandbox,
    operator: Operator,
    admin: User,
}

impl Fixture {
    fn backup(&self, name: &str) {
        let backup = json!({
            "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
            "spec": {"siteRef": {"name": "acme"}},
        });
        self.admin.create(&backup).expect_ok();
    }

    fn wait_until_verified(&self, name: &str) -> Value {
        self.admin.kubectl(&format!("wait --for=condition=Verified bkp/{name}")).expect_ok();
        self.admin.get(&format!("bkp {name}"))
    }

    async fn store(&self) -> Store {
        let mut options = Options::new(&self.sandbox.store_url());
        options.encryption.load_identities(Path::new(IDENTITY)).unwrap();
        Store::open_with(options).await.unwrap()
    }

    async fn archive(&self, backup: &Value) -> Archive {
        let store = self.store().await;
        let string = |value: &Value| value.as_str().unwrap().to_owned();
        let status = &backup["status"];
        let site = Identity {
            name: string(&status["site"]["name"]),
            uid: string(&status["site"]["uid"]),
            id: string(&status["site"]["id"]),
        };
        let expected = Expected { site, digest: Some(string(&status["digest"])) };
        store.load(&string(&status["location"]), expected).await.unwrap()
    }

    async fn begin_walk(&self) -> Walk {
        self.begin_walk_in(&["acme"]).await
    }

    async fn begin_walk_in(&self, namespaces: &[&str]) -> Walk {
        let client = self.sandbox.admin();
        let kinds = discover(&client).await.unwrap();
        let namespaces: Vec<String> = namespaces.iter().map(|name| (*name).to_owned()).collect();
        Walk::begin(&client, &kinds, "acme", &namespaces, Freshness::Live).await.unwrap()
    }

    fn wait_until_served(&self, kind: &str) {
        self.admin.kubectl(&format!("wait --for=condition=Established crd/{kind}")).expect_ok();
        let started = std::time::Instant::now();
        while !self.admin.kubectl(&format!("get {kind}")).ok {
            assert!(
                started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "timed out waiting for the API server to serve {kind}"
            );
        }
    }
}

fn crd(kind: &str, scope: &str) -> Value {
    let singular = kind.to_lowercase();
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{singular}s.example.com")},
        "spec": {
            "group": "example.com", "scope": scope,
            "names": {"kind": kind, "plural": format!("{singular}s"), "singular": singular},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": true,
            }}}],
        },
    })
}

/// Creates the Site's objects, including cluster-scoped ones, and similar objects that do not
/// belong in its archive.
fn create_objects(fixture: &Fixture) {
    fixture.admin.create(&crd("Planet", "Cluster")).expect_ok();
    fixture.admin.create(&crd("Moon", "Namespaced")).expect_ok();
    fixture.wait_until_served("planets.example.com");
    fixture.wait_until_served("moons.example.com");
    let labelled = |kind: &str, api_version: &str, name: &str, site: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": {"reprieve.dev/site": site}}});
    let rbac = "rbac.authorization.k8s.io/v1";
    let mut role = labelled("ClusterRole", rbac, "acme-reads-nodes", "acme");
    role["rules"] = json!([{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]);
    let mut binding = labelled("ClusterRoleBinding", rbac, "acme-reads-nodes", "acme");
    binding["roleRef"] = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "acme-reads-nodes"});
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "a-disk", "labels": {"reprieve.dev/site": "acme"}},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Retain", "storageClassName": "manual", "hostPath": {"path": "/tmp/none"}},
    });
    for object in [
        role,
        binding,
        labelled("Planet", "example.com/v1", "mars", "acme"),
        labelled("Planet", "example.com/v1", "venus", "another"),
        volume,
    ] {
        fixture.admin.create(&object).expect_ok();
    }
    let mut many = String::new();
    for i in 0..65 {
        many += &format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: many-{i:02}, namespace: acme}}\ndata: {{k: \"{i}\"}}\n---\n"
        );
    }
    many +=
        "apiVersion: example.com/v1\nkind: Moon\nmetadata: {name: phobos, namespace: acme}\n---\n";
    many += "apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: quota, namespace: acme}\nspec: {hard: {pods: \"50\"}}\n";
    fixture.admin.with_input("create -f -", &many).expect_ok();
    create_canary(&fixture.admin, "acme");
    let applied = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: applied, namespace: acme}\ndata: {a: \"1\"}\n";
    fixture.admin.with_input("apply --server-side --field-manager=flux -f -", applied).expect_ok();
}

async fn archives_all_objects_in_restore_order(fixture: &Fixture) {
    fixture.backup("whole");
    let backup = fixture.wait_until_verified("whole");
    let archive = fixture.archive(&backup).await;
    let keys: Vec<String> = archive.entries.iter().map(|e| e.key.to_string()).collect();
    let ranks: Vec<u8> = archive.entries.iter().map(|e| rank(&e.key)).collect();
    assert!(ranks.is_sorted(), "entries must be in restore order: {keys:?}");
    assert_eq!(keys[0], "Site.reprieve.dev/acme");
    // The custom resource comes last, after the ResourceQuota: a quota applies only to objects that
    // are created after it.
    assert_eq!(*keys.last().unwrap(), "Moon.example.com/acme/phobos");
    for i in 0..65 {
        let key = format!("ConfigMap/acme/many-{i:02}");
        assert_eq!(keys.iter().filter(|k| **k == key).count(), 1, "{key} in {keys:?}");
    }
    for key in [
        "ClusterRole.rbac.authorization.k8s.io/acme-reads-nodes",
        "ClusterRoleBinding.rbac.authorization.k8s.io/acme-reads-nodes",
        "Planet.example.com/mars",
        "Moon.example.com/acme/phobos",
    ] {
        assert!(keys.iter().any(|k| k == key), "expected {key} in {keys:?}");
    }
    for absent in ["Planet.example.com/venus", "PersistentVolume/a-disk"] {
        assert!(keys.iter().all(|k| k != absent), "expected no {absent}");
    }
    // Objects that controllers derive are archived, but not counted.
    let not_derived = archive.entries.iter().filter(|entry| !entry.derived).count();
    assert_eq!(backup["status"]["objects"], json!(not_derived));

    let find_entry = |key: &str| archive.entries.iter().find(|e| e.key.to_string() == key).unwrap();
    let owners = json!(find_entry("ConfigMap/acme/applied").owners);
    let live = fixture.admin.get("configmap applied -n acme --show-managed-fields");
    let mut expected = live["metadata"]["managedFields"].clone();
    expected[0].as_object_mut().unwrap().remove("time");
    assert_eq!(owners, expected, "the archive must keep the managedFields of an applied object");
    assert_eq!(owners[0]["manager"], "flux");
    assert_eq!(
        find_entry("ConfigMap/acme/many-00").owners,
        None,
        "not created by server-side apply"
    );

    // No object changed during the backup, and the status records the resourceVersion range.
    assert_eq!(backup["status"]["changedObjects"], Value::Null);
    let version = |value: &Value| value.as_str().unwrap().parse::<u64>().unwrap();
    let versions = &backup["status"]["resourceVersions"];
    assert!(version(&versions["first"]) <= version(&versions["last"]), "{versions}");
    let site = fixture.admin.get("site acme");
    let start_version = archive.header.resource_version.unwrap().parse::<u64>().unwrap();
    assert!(start_version <= version(&site["metadata"]["resourceVersion"]), "{start_version}");
    let listed = fixture.store().await.all_backups().await.unwrap();
    let entry = listed.iter().find(|e| e.backup == "whole").unwrap();
    assert_eq!(json!(entry.resource_versions), *versions);
    assert_eq!(json!(entry.location), backup["status"]["location"]);
}

/// Searches the store's files, the operator's log, events, metrics and every status for the value
/// of a Secret.
fn does_not_leak_secret_values(fixture: &Fixture) {
    let backup = fixture.admin.get("bkp whole");
    expect_condition(&backup, "Encrypted", &["True Encrypted", "1 recipient"]);
    let store = Some(fixture.sandbox.store_dir());
    let files = expect_canary_not_leaked(&fixture.operator, &fixture.admin, "acme", store);
    assert!(files.iter().any(|name| name.ends_with(".jsonl.zst")), "no archive: {files:?}");
}

/// Creates, deletes and changes objects while the Site is being read.
async fn detects_changes_during_the_read(fixture: &Fixture) {
    let mut walk = fixture.begin_walk().await;
    while walk.next().await.unwrap().is_some() {}
    let patch = |what: &str, patch: &str| {
        fixture
            .admin
            .run(&["patch", what, "-n", "acme", "--type=merge", "-p", patch], "")
            .expect_ok();
    };
    patch("configmap/many-07", r#"{"data":{"k":"other"}}"#);
    fixture.admin.kubectl("delete configmap many-08 -n acme").expect_ok();
    fixture.admin.kubectl("create configmap newcomer -n acme").expect_ok();
    fixture.admin.kubectl("annotate namespace acme note=new").expect_ok();
    // None of these counts as a change: a reverted edit, a status update, and an edit to another
    // Site's object.
    patch("configmap/many-09", r#"{"data":{"k":"other"}}"#);
    patch("configmap/many-09", r#"{"data":{"k":"9"}}"#);
    fixture.admin.run(
        &[
            "patch",
            "site/acme",
            "--subresource=status",
            "--type=merge",
            "-p",
            r#"{"status":{"state":"Active"}}"#,
        ],
        "",
    );
    fixture.admin.kubectl("annotate planet venus note=new").expect_ok();
    let (versions, changed) = walk.changes(None).await.unwrap();
    assert_eq!(
        changed.first,
        [
            "ConfigMap/acme/many-07",
            "ConfigMap/acme/many-08",
            "ConfigMap/acme/newcomer",
            "Namespace/acme",
        ]
    );
    assert_eq!(changed.count, 4);
    let number = |text: &str| text.parse::<u64>().unwrap();
    assert!(number(&versions.first) < number(&versions.last), "{versions:?}");
}

/// An API that cannot be listed fails the backup with an error that names it. The backup succeeds
/// after the cause is removed.
async fn fails_when_objects_cannot_be_listed(fixture: &Fixture) {
    let down = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": "v1.down.example.org"},
        "spec": {"group": "down.example.org", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
            "insecureSkipTLSVerify": true, "service": {"name": "nobody", "namespace": "default", "port": 443}},
    });
    fixture.admin.create(&down).expect_ok();
    // Discovery takes a moment to include the new APIService.
    let client = fixture.sandbox.admin();
    let started = std::time::Instant::now();
    while discover(&client).await.unwrap().require_complete().is_ok() {
        assert!(
            started.elapsed() < crate::support::user::WAIT_TIMEOUT,
            "expected discovery to fail"
        );
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    fixture.backup("blind");
    let backup = fixture.admin.wait_until("bkp blind", "a condition", |live| {
        live["status"]["conditions"].as_array().is_some_and(|all| !all.is_empty())
    });
    expect_condition(&backup, "Succeeded", &["False DiscoveryFailed", "down.example.org/v1"]);
    fixture.admin.kubectl("delete apiservice v1.down.example.org").expect_ok();
    fixture.wait_until_verified("blind");

    // Deleting a kind during the read must fail it, because the backup would be incomplete.
    let mut walk = fixture.begin_walk().await;
    delete_crd(&fixture.admin, "planets.example.com");
    while walk.next().await.is_ok_and(|next| next.is_some()) {}
    let error = walk.changes(None).await.unwrap_err();
    assert!(
        matches!(&error, CollectError::List { kind, .. } if kind == "example.com/v1 Planet"),
        "{error}"
    );
    // Deleting a namespace must fail the read too. Later lists in it are empty and return no error.
    fixture.admin.kubectl("create namespace going").expect_ok();
    let held = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "held", "namespace": "going", "finalizers": ["example.com/hold"]}});
    fixture.admin.create(&held).expect_ok();
    let mut walk = fixture.begin_walk_in(&["acme", "going"]).await;
    fixture.admin.kubectl("delete namespace going --wait=false").expect_ok();
    while walk.next().await.unwrap().is_some() {}
    let error = walk.changes(None).await.unwrap_err();
    assert!(
        matches!(&error, CollectError::NamespaceDeletedDuringRead(name) if name == "going"),
        "{error}"
    );
    let remove_finalizers = r#"{"metadata":{"finalizers":null}}"#;
    fixture.admin.run(
        &["patch", "configmap/held", "-n", "going", "--type=merge", "-p", remove_finalizers],
        "",
    );

    // The next backup succeeds without the deleted kind.
    fixture.backup("without");
    let archive = fixture.archive(&fixture.wait_until_verified("without")).await;
    assert!(archive.entries.iter().all(|e| e.key.kind != "Planet"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn archive_contains_the_whole_site_in_restore_order() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let identity = std::fs::read_to_string(IDENTITY).unwrap();
    let recipient = identity.lines().find_map(|l| l.strip_prefix("# public key: ")).unwrap();
    let flags = [format!("--age-recipient={recipient}"), format!("--age-identity-file={IDENTITY}")];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let operator = sandbox.start_operator(&flags).await.expect("start the operator");
    let fixture = Fixture { admin: User::admin(&sandbox), sandbox, operator };
    fixture.admin.set_up(&sample(SITE, "acme", 4711));
    fixture.admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    create_objects(&fixture);
    archives_all_objects_in_restore_order(&fixture).await;
    does_not_leak_secret_values(&fixture);
    detects_changes_during_the_read(&fixture).await;
    crate::backup::lists::all_list_strategies_agree(&fixture.sandbox).await;
    fails_when_objects_cannot_be_listed(&fixture).await;
    drop(fixture.operator);
    fixture.sandbox.stop().unwrap();
}
