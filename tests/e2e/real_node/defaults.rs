//! Installs Reprieve with only an image, a bucket and keys, and adds Sites by manifest.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use reprieve::store::generate;
use serde_json::{Value, json};

use super::stage::{Stage, eventually};
use super::tenant::{create_files, create_static_volume, in_files};
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::{condition, expect_condition};
use crate::tools::run_checked;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const STORE: &str = "s3://backups/reprieve";
const PASSWORD: &str = "only-the-tenant-knows-this-password";
/// The node has too few cores for the requests.
const WITHOUT_RESOURCES: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: small-node}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  mutations:
    - patchType: JSONPatch
      jsonPatch: {expression: '[JSONPatch{op: "remove", path: "/spec/containers/0/resources"}]'}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: small-node}
spec: {policyName: small-node}
"#;

fn set_secret(stage: &Stage, name: &str, data: &Value) {
    let metadata = json!({"name": name, "namespace": "reprieve-system"});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    stage.admin.apply(&secret.to_string()).expect_ok();
}

fn set_bucket_key(stage: &Stage, id: &str) {
    let data = json!({
        "AWS_ENDPOINT": "http://10.99.0.1:8333", "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": id, "AWS_SECRET_ACCESS_KEY": "not-a-secret",
    });
    set_secret(stage, "reprieve-store", &data);
}

/// Starts a cluster that has the two Secrets. A second one on this storage gets the same keys.
async fn prepared(storage: &Path) -> Option<Stage> {
    let stage = Stage::bare(Some(storage)).await?;
    stage.admin.apply(WITHOUT_RESOURCES).expect_ok();
    stage.admin.kubectl("create namespace reprieve-system").expect_ok();
    set_bucket_key(&stage, "sandbox");

    let keys = storage.join("keys");
    if !keys.join("identity.txt").exists() {
        fs::create_dir_all(&keys).unwrap();
        fs::write(keys.join("identity.txt"), generate::identity()).unwrap();
        fs::write(keys.join("signing.pem"), generate::signing_key().unwrap()).unwrap();
    }
    let create = "create secret generic reprieve-keys -n reprieve-system --from-file";
    stage.admin.kubectl(&format!("{create} {}", keys.display())).expect_ok();
    Some(stage)
}

fn with_helm(stage: &Stage) {
    let mut helm = stage.sandbox.helm().expect("Helm");
    helm.args(["install", "reprieve", &format!("{ROOT}/charts/reprieve"), "-n", "reprieve-system"]);
    let values = format!("--set=image.repository=reprieve,image.tag=sandbox,store.url={STORE}");
    run_checked(helm.args([&values, "--wait"]));
}

fn with_kubectl(stage: &Stage) {
    let directory = stage.sandbox.dir().join("overlay");
    fs::create_dir(&directory).unwrap();
    std::os::unix::fs::symlink(ROOT, directory.join("checkout")).unwrap();
    let overlay = json!({
        "resources": ["checkout/deploy"], "images": [{"name": "reprieve", "newTag": "sandbox"}],
        "configMapGenerator": [
            {"name": "reprieve", "namespace": "reprieve-system", "literals": [format!("REPRIEVE_STORE_URL={STORE}")]},
        ],
        "generatorOptions": {"disableNameSuffixHash": true},
    });
    fs::write(directory.join("kustomization.yaml"), overlay.to_string()).unwrap();

    stage.admin.kubectl(&format!("apply --server-side -k {}", directory.display())).expect_ok();
    for name in ["reprieve", "reprieve-gateway"] {
        let wait = format!("rollout status deployment/{name} -n reprieve-system --timeout=120s");
        stage.admin.kubectl(&wait).expect_ok();
    }
}

fn add_site(stage: &Stage, name: &str, policy: Option<&str>) {
    let policy = policy.map(|name| json!({"name": name}));
    stage.create_site(name, &json!({"data": null, "backup": null, "policyRef": policy}));
    let secret = format!("create secret generic db -n {name} --from-literal=password={PASSWORD}");
    stage.admin.kubectl(&secret).expect_ok();
}

/// Fails if a file has the password, also if it is only compressed.
fn expect_unreadable(path: &Path) -> usize {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|it| expect_unreadable(&it.unwrap().path())).sum();
    }
    let Ok(bytes) = fs::read(path) else { return 0 };
    let bytes = zstd::decode_all(&bytes[..]).unwrap_or(bytes);
    let content = String::from_utf8_lossy(&bytes);
    let encoded = base64::engine::general_purpose::STANDARD.encode(PASSWORD);
    assert!(!content.contains(PASSWORD) && !content.contains(&encoded), "{}", path.display());
    1
}

fn a_deleted_pvc_gets_its_disk_back(stage: &Stage, site: &str) {
    let disk = stage.volume_of(site, "files");
    in_files(stage, site, "echo unsaved > /files/late");
    let undo = crate::everyday::undo::undo_from_now();
    stage.admin.kubectl(&format!("delete deployment/files pvc/files -n {site}")).expect_ok();

    stage.restorer.expect_line(&format!("{undo} --yes"), 0, &[]);
    assert_eq!(stage.volume_of(site, "files"), disk);
    assert_eq!(in_files(stage, site, "cat /files/late"), "unsaved");
}

fn a_script_stops_at_five_sites(stage: &Stage) {
    let sites = Vec::from_iter((0..7).map(|it| format!("shop-{it}")));
    sites.iter().for_each(|site| add_site(stage, site, None));
    PluginUser(stage.sandbox.admin_kubeconfig()).expect_line("unfreeze --reason=recount", 0, &[]);

    let delete = |site: &String| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        stage.admin.kubectl(&format!("delete secret --all -n {site}")).ok
    };
    assert_eq!(
        Vec::from_iter(sites.iter().map(delete)),
        [true, true, true, true, true, false, false]
    );
}

async fn protects_tenants(install: fn(&Stage)) {
    let storage = tempfile::tempdir().unwrap();
    let Some(old) = prepared(storage.path()).await else { return };
    install(&old);
    old.admin.kubectl(&format!("apply -f {ROOT}/examples/deletionpolicy.yaml")).expect_ok();
    let sites = [("acme", None), ("bolt", Some("customers"))];
    for (site, policy) in sites {
        add_site(&old, site, policy);
        let live = old.admin.get(&format!("site {site}"));
        expect_condition(&live, "BackupCurrent", &["False", "AwaitingFirstBackup"]);
        create_files(&old, site, "standard", PASSWORD);
    }

    for (site, _) in sites {
        let wait = format!("wait --for=condition=BackupCurrent site/{site} --timeout=180s");
        old.admin.kubectl(&wait).expect_ok();
        a_deleted_pvc_gets_its_disk_back(&old, site);
    }
    a_script_stops_at_five_sites(&old);
    assert!(expect_unreadable(&old.bucket()) > 10);

    let disks = old.disks();
    drop(old);
    fs::remove_dir_all(disks).unwrap();
    let new = prepared(storage.path()).await.unwrap();
    install(&new);
    new.restorer.expect_line("restore site site-acme site-bolt --from=store", 0, &[]);
    for (site, _) in sites {
        assert_eq!(in_files(&new, site, "cat /files/text"), PASSWORD);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_plain_chart_protects_disks_files_secrets_and_the_fleet() {
    protects_tenants(with_helm).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_manifests_protect_disks_files_secrets_and_the_fleet() {
    protects_tenants(with_kubectl).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn an_invalid_bucket_key_is_named_and_a_new_one_needs_no_restart() {
    let storage = tempfile::tempdir().unwrap();
    let Some(stage) = prepared(storage.path()).await else { return };
    with_helm(&stage);
    add_site(&stage, "acme", None);
    create_static_volume(&stage, "acme", "disk");
    create_files(&stage, "acme", "", "text");
    // A change of a Pod makes the kubelet update its files at once.
    let rotate = |id: &str| {
        set_bucket_key(&stage, id);
        let touch = format!("annotate pods --all -n reprieve-system --overwrite key={id}");
        stage.admin.kubectl(&touch).expect_ok();
    };
    let containers = || {
        let pods = stage.admin.get("pods -n reprieve-system");
        let id =
            |pod: &Value| text(&pod["status"]["containerStatuses"][0]["containerID"]).to_owned();
        Vec::from_iter(elements(&pods["items"]).iter().map(id))
    };

    // The new gateways have never had a valid key.
    rotate("revoked");
    for command in ["rollout restart", "rollout status"] {
        stage
            .admin
            .kubectl(&format!("{command} deployment/reprieve-gateway -n reprieve-system"))
            .expect_ok();
    }
    eventually("the old gateways to end", || containers().len() == 4);
    let before = containers();
    stage.start_backup("acme", "rotated");
    stage.admin.wait_until("bkp rotated", "its cause", |it| {
        condition(it, "Reconciling").contains("credentials are invalid")
    });

    rotate("sandbox");
    let backup = stage.ended_backup("rotated");
    expect_condition(&backup, "Verified", &["True"]);
    assert_eq!(backup["status"]["data"]["copies"][0]["consistency"], "Live");
    assert_eq!(containers(), before);
}
