//! Continues the deletions that releases have started, without building those releases.
//!
//! The fixtures are in `tests/golden/cluster-VERSION-COMMIT`. Never regenerate one. Each has the
//! store and the objects that the release's operator left after [`Deletions::set_up`]. The objects
//! are replayed into etcd, because the API server would replace their UIDs and drop their status.

use std::fs;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use reprieve::kinds;
use reprieve::sandbox::{Program, Sandbox};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::released_store::golden;
use super::upgrade::install_release;
use super::upgraded_deletions::{Deletions, SITES};
use crate::support::checks::{elements, text};
use crate::support::cluster::new_sandbox;
use crate::support::user::{User, copy_dir};

const OBJECTS: &str = "objects.jsonl";

/// The recorded kinds, each with its prefix in etcd.
const KINDS: [(&str, &str); 16] = [
    ("Namespace", "namespaces"),
    ("PersistentVolume", "persistentvolumes"),
    ("PersistentVolumeClaim", "persistentvolumeclaims"),
    ("ConfigMap", "configmaps"),
    ("Secret", "secrets"),
    ("ServiceAccount", "serviceaccounts"),
    ("Role", "roles"),
    ("RoleBinding", "rolebindings"),
    ("NetworkPolicy", "networkpolicies"),
    ("ResourceQuota", "resourcequotas"),
    ("Deployment", "deployments"),
    ("ReplicaSet", "replicasets"),
    ("DeletionPolicy", "reprieve.dev/deletionpolicies"),
    ("Site", "reprieve.dev/sites"),
    ("Backup", "reprieve.dev/backups"),
    ("DeletionRequest", "reprieve.dev/deletionrequests"),
];

macro_rules! releases {
    ($($test:ident: $release:literal,)*) => {
        const RELEASES: &[&str] = &[$($release),*];
        $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "cargo test-all upgrades"]
            async fn $test() {
                continue_deletions($release).await;
            }
        )*
    };
}

releases! {
    the_deletions_of_the_first_release_0_1_0_continue: "0.1.0-f2dcbdd",
    the_deletions_of_the_second_release_0_1_0_continue: "0.1.0-d43bc6b",
    the_deletions_of_release_0_2_0_continue: "0.2.0-66691e3",
    the_deletions_of_release_0_3_0_continue: "0.3.0-288179e",
    the_deletions_of_release_0_4_0_continue: "0.4.0-4259df1",
    the_deletions_of_release_0_5_0_continue: "0.5.0-726ae27",
    the_deletions_of_release_0_6_0_continue: "0.6.0-bcb1c04",
    the_deletions_of_release_0_7_0_continue: "0.7.0-b3a60db9",
}

fn fixture(release: &str) -> PathBuf {
    golden(&format!("cluster-{release}"))
}

fn read_objects(release: &str) -> Vec<Value> {
    let lines = fs::read_to_string(fixture(release).join(OBJECTS)).expect(release);
    lines.lines().map(|line| line.parse().expect("JSON")).collect()
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = objects.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("the fixture has no {kind} {name}"))
}

async fn continue_deletions(release: &str) {
    let Some(mut sandbox) = new_sandbox().await else { return };
    sandbox.install().await.expect("install Reprieve");
    let mut objects = read_objects(release);
    renew_requests(&mut objects);
    replay(&mut sandbox, &objects).await;
    copy_dir(&fixture(release).join("store"), &sandbox.store_dir());

    let admin = User::admin(&sandbox);
    let deletions = Deletions::new(&sandbox);
    let _operator = sandbox.start_operator(&[]).await.expect("the operator");

    // The admission policies are new, so the recorded approval is for an outdated plan.
    let old_plan = &find(&objects, "DeletionRequest", "open")["status"]["plan"];
    admin.wait_until("dreq open", "a plan with the new guard", |live| {
        live["status"]["plan"]["head"]["guard"] != old_plan["head"]["guard"]
    });
    deletions.expect_first_approval_outdated();
    deletions.complete_open_request();

    // The hold is checked only now, so that the operator has had time to reconcile it.
    deletions.cancel_hold(find(&objects, "Site", "held"));
    deletions.restore("purge", "purged");
    deletions.restore("open", "asked");
}

/// Moves the times of the unfinished requests forward, as if the release had stopped just now. No
/// policy allows a retention window or an open request that lasts for years. All other times stay,
/// because they must match the store.
fn renew_requests(objects: &mut [Value]) {
    let newest = &find(objects, "DeletionRequest", "open")["status"]["approvals"][0]["time"];
    let age = Utc::now() - text(newest).parse::<DateTime<Utc>>().expect("a time");

    for object in objects {
        if object["kind"] == "DeletionRequest" && object["status"]["state"] != "Completed" {
            shift_times(object, age);
        }
    }
}

fn shift_times(value: &mut Value, by: TimeDelta) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|it| shift_times(it, by)),
        Value::Array(items) => items.iter_mut().for_each(|it| shift_times(it, by)),
        Value::String(string) => {
            if let Ok(time) = string.parse::<DateTime<Utc>>() {
                *string = (time + by).to_rfc3339_opts(SecondsFormat::Secs, true);
            }
        }
        _ => {}
    }
}

async fn replay(sandbox: &mut Sandbox, objects: &[Value]) {
    let etcd = Etcd::of(sandbox);
    // The controllers must not act on a part of the objects.
    let controllers = sandbox.process(Program::ControllerManager).expect("a process");
    controllers.kill().expect("the controllers stop");

    // The journal resumes its watches at recorded resource versions, which must not be in the future.
    let version = |it: &Value| text(&it["metadata"]["resourceVersion"]).parse::<u64>();
    let newest = objects.iter().map(|it| version(it).expect("a number")).max().expect("objects");
    while etcd.put("/padding", "").await < newest {}

    for object in objects {
        let mut stored = object.clone();
        stored["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");
        etcd.put(&etcd_key(object), &stored.to_string()).await;
    }
    controllers.start().expect("the controllers start");
}

fn etcd_key(object: &Value) -> String {
    let (_, prefix) = KINDS.iter().find(|(kind, _)| object["kind"] == *kind).expect("a known kind");
    let name = text(&object["metadata"]["name"]);
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/registry/{prefix}/{namespace}/{name}"),
        None => format!("/registry/{prefix}/{name}"),
    }
}

/// A client for the HTTP gateway of a sandbox's etcd.
struct Etcd {
    client: reqwest::Client,
    url: String,
}

impl Etcd {
    fn of(sandbox: &mut Sandbox) -> Self {
        let pki = sandbox.dir().join("pki");
        let read = |name: &str| fs::read(pki.join(name)).expect(name);
        let authority = reqwest::Certificate::from_pem(&read("etcd-ca.crt")).expect("a CA");
        let identity = [read("etcd-client.crt"), read("etcd-client.key")].concat();
        let identity = reqwest::Identity::from_pem(&identity).expect("a client certificate");
        let client =
            reqwest::Client::builder().no_proxy().tls_certs_only([authority]).identity(identity);

        let args = &sandbox.process(Program::Etcd).expect("a process").spec().args;
        let url =
            args.iter().find_map(|it| it.to_str()?.strip_prefix("--listen-client-http-urls="));
        Self { client: client.build().expect("a client"), url: url.expect("a URL").to_owned() }
    }

    /// Writes a key, and returns the new revision.
    async fn put(&self, key: &str, value: &str) -> u64 {
        let body =
            json!({ "key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value) });
        let request = self.client.post(format!("{}/v3/kv/put", self.url)).body(body.to_string());
        let response = request.send().await.expect("etcd responds").text().await.expect("a body");

        let parsed: Value = response.parse().unwrap_or_default();
        let revision = text(&parsed["header"]["revision"]).parse();
        revision.unwrap_or_else(|_| panic!("cannot write {key}: {response}"))
    }
}

#[test]
fn every_recorded_object_parses_with_all_its_fields() {
    fn reserialize<T: DeserializeOwned + Serialize>(object: &Value) -> Value {
        json!(T::deserialize(object).unwrap_or_else(|error| panic!("{error}: {object:#}")))
    }

    for release in RELEASES {
        let mut objects = read_objects(release);
        objects.retain(|it| it["apiVersion"] == kinds::names::API_VERSION);
        // There is a policy, two Sites, two Backups and three requests at least.
        assert!(objects.len() >= 8, "{release} has only {} objects", objects.len());

        for old in &objects {
            let kind = text(&old["kind"]);
            let parsed = match kind {
                "DeletionPolicy" => reserialize::<kinds::DeletionPolicy>(old),
                "Site" => reserialize::<kinds::Site>(old),
                "Backup" => reserialize::<kinds::Backup>(old),
                "DeletionRequest" => reserialize::<kinds::DeletionRequest>(old),
                _ => panic!("add {kind} to this test"),
            };
            for part in ["spec", "status"] {
                let path = format!("{release}: {kind} {}: {part}", old["metadata"]["name"]);
                expect_fields(&old[part], &parsed[part], &path);
            }
        }
    }
}

/// Asserts that `new` has every value of `old`. It may have further fields, and omit empty lists.
fn expect_fields(old: &Value, new: &Value, path: &str) {
    match old {
        Value::Object(fields) => {
            for (name, value) in fields {
                expect_fields(value, &new[name], &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                expect_fields(item, &new[index], &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(old, new, "{path}"),
    }
}

#[test]
fn every_fixture_has_a_test() {
    for entry in fs::read_dir(golden("")).expect("the fixtures") {
        let name = entry.expect("a directory entry").file_name();
        if let Some(release) = name.to_string_lossy().strip_prefix("cluster-") {
            assert!(RELEASES.contains(&release), "add {release} to `releases!`");
        }
    }
}

/// Whether an object belongs in a fixture. The rest comes from Kubernetes or from the installation.
fn is_recorded(object: &Value) -> bool {
    let kind = text(&object["kind"]);
    let name = text(&object["metadata"]["name"]);
    match object["metadata"]["namespace"].as_str() {
        // The UID of kube-system identifies the cluster that owns the store.
        None => kind != "Namespace" || name == "kube-system" || SITES.contains(&name),
        Some(_) if name == "kube-root-ca.crt" => false,
        Some("reprieve-system") => ["ConfigMap", "Secret"].contains(&kind),
        Some(namespace) => SITES.contains(&namespace),
    }
}

/// Adds the fixture of a release:
/// `REPRIEVE_TEST_RELEASE=VERSION@COMMIT cargo test --test e2e released_cluster::write_fixture -- --ignored`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes the fixture"]
async fn write_fixture() {
    let wanted = std::env::var("REPRIEVE_TEST_RELEASE").expect("REPRIEVE_TEST_RELEASE is set");
    let (version, commit) = wanted.split_once('@').expect("VERSION@COMMIT");
    let dir = fixture(&format!("{version}-{commit}"));
    assert!(!dir.exists(), "never regenerate a fixture");
    let (sandbox, operator) = install_release(commit, &[]).await.expect("the release");
    let admin = User::admin(&sandbox);

    // The purged Site's archive and volume must outlast the fixture, so they are kept for 100 years.
    let keep =
        r#"patch dpol default --type=merge -p {"spec":{"backup":{"keepSeconds":3155760000}}}"#;
    admin.kubectl(keep).expect_ok();
    Deletions::new(&sandbox).set_up();
    drop(operator);

    let kinds = KINDS.map(|(kind, _)| kind).join(",");
    let list = admin.kubectl(&format!("get {kinds} -A --show-managed-fields -o json"));
    let list: Value = list.expect_ok().parse().expect("JSON");
    let recorded = elements(&list["items"]).iter().filter(|it| is_recorded(it));
    let lines: String = recorded.map(|object| format!("{object}\n")).collect();

    copy_dir(&sandbox.store_dir(), &dir.join("store"));
    fs::write(dir.join(OBJECTS), lines).expect("the file is written");
}
