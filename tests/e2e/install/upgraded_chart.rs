//! Upgrades the chart of the latest release with the steps of the changelog.

use std::fs;
use std::path::Path;

use reprieve::sandbox::Sandbox;
use serde_json::Value;

use super::upgrade::{self, released};
use super::upgraded_deletions::volume_and_claim;
use super::{CHART, HELM, Pod, RELEASE, helm};
use crate::restore::new_cluster::{back_up, ready};
use crate::support::cluster::new_sandbox;
use crate::support::user::{SITE, User, condition, sample};
use crate::tools::run_checked;

/// Its Site must stay without a recycle bin.
const LEAN: &str = "{apiVersion: reprieve.dev/v1alpha1, kind: DeletionPolicy, metadata: {name: lean}, \
                    spec: {environment: Production, recycleBin: {keepSeconds: 0}, copyVolumes: false}}";

/// Runs the release's `init`, and returns Helm's arguments for its values. The operator is a local process, so it
/// gets a directory as its store, and reads the user's copy of the keys.
fn from_init(sandbox: &Sandbox, plugin: &Path) -> String {
    let (keys, values) = (sandbox.dir().join("keys"), sandbox.dir().join("values.yaml"));
    let mut init = sandbox.command(plugin, &sandbox.admin_kubeconfig());
    init.args(["init", "--store=s3://backups", "--skip-store-check", "--keys-dir"]).arg(&keys);
    init.envs([
        ("AWS_ENDPOINT", "http://127.0.0.1:9"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "sandbox"),
        ("AWS_SECRET_ACCESS_KEY", "not-a-secret"),
    ]);
    let printed = run_checked(&mut init).replace("/etc/reprieve/keys", &keys.to_string_lossy());
    fs::write(&values, printed).expect("the values are written");
    format!(
        "-f {} --set data.enabled=false,data.keepLastSnapshot=false,drill.data=false",
        values.display()
    )
}

/// Returns the policy `default` after the upgrade.
async fn upgrades(has_run_init: bool, refusal: &str, step: &str) -> Option<Value> {
    HELM.as_ref()?;
    let (source, binary) = released(upgrade::RELEASE)?;
    let sandbox = new_sandbox().await?;
    let admin = User::admin(&sandbox);
    let values = match has_run_init {
        true => from_init(&sandbox, &binary.with_file_name("kubectl-reprieve")),
        false => "--create-namespace".to_owned(),
    };
    let (chart, store) = (source.join("charts/reprieve"), sandbox.store_url());
    let install = format!("install {RELEASE} {} {values} --set store.url={store}", chart.display());
    helm(&sandbox, &install).expect("the release installs");
    let operator = Pod::start_program(&sandbox, &binary);
    sandbox.wait_for_admission().await.expect("the guard is enforced");

    admin.set_up(LEAN);
    for (number, site) in [(1, "acme"), (2, "lean")] {
        admin.set_up(&sample(SITE, site, number));
        ready(&admin, &format!("site {site}"));
    }
    admin
        .kubectl(r#"patch site lean --type=merge -p {"spec":{"policyRef":{"name":"lean"}}}"#)
        .expect_ok();
    for site in ["lean", "acme"] {
        admin.with_input("create -f -", &volume_and_claim(site).to_string()).expect_ok();
    }
    back_up(&admin, "old", "acme");
    let backup = admin.get("bkp old");

    let upgrade = format!("upgrade {RELEASE} {CHART} --reset-then-reuse-values");
    let refused = helm(&sandbox, &upgrade).expect_err("the upgrade needs its step");
    assert!(refused.contains(refusal), "{refused}");
    let _operator = operator.replace_during(&sandbox, &format!("{upgrade} {step}"));

    let reclaims = |volume: &Value| volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain";
    admin.wait_until("pv disk-acme", "the recycle bin", reclaims);
    admin.wait_until("site acme", "a schedule", |it| it["status"]["nextBackupTime"].is_string());
    back_up(&admin, "new", "acme");
    assert!(!reclaims(&admin.get("pv disk-lean")));
    let lean = admin.get("dpol lean")["spec"].take();
    assert!(lean["copyVolumes"] == false && lean["recycleBin"]["keepSeconds"] == 0, "{lean}");
    let kept = admin.get("bkp old");
    assert_eq!(kept["spec"], backup["spec"]);
    assert_eq!(kept["status"]["location"], backup["status"]["location"]);

    Some(admin.wait_until("dpol default", "the breaker", |it| {
        condition(it, "Tripped").contains("Armed")
            && (has_run_init || condition(it, "FreezeWorks").starts_with("True"))
    }))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn a_plain_chart_gains_the_protections() {
    let upgraded = upgrades(false, "kubectl reprieve init", "--set keys.unencrypted=true");
    let Some(policy) = upgraded.await else { return };
    assert!(policy["spec"]["keepBackups"].is_null(), "{policy}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all upgrades"]
async fn a_chart_from_init_keeps_its_policy() {
    let upgraded = upgrades(true, "'create' not allowed", "--set policy.create=null");
    let Some(policy) = upgraded.await else { return };
    assert_eq!(policy["spec"]["breaker"]["mode"], "Alert");
    assert_eq!(policy["spec"]["keepBackups"]["months"], 12);
    assert_eq!(condition(&policy, "FreezeWorks"), "absent", "{policy}");
}
