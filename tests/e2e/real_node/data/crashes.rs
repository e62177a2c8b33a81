//! Kills the operator after its writes while it copies data, and then expires that data.

use std::fs;

use crate::support::install::install;
use serde_json::{Value, json};

use super::{generation, store_only};
use crate::real_node::crashes::with_crashes;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files};
use crate::support::expiry::Housekeeper;
use crate::support::user::{expect_condition, steps};
use crate::tools::run_checked;

/// Installs only the gateway and the movers' namespace from the chart. The gateway mounts the
/// directory that an operator outside the node uses as its store.
fn install_gateway(stage: &Stage) {
    let (root, admin) = (env!("CARGO_MANIFEST_DIR"), &stage.admin);
    let values = json!({
        "data": {"enabled": true}, "podSecurityContext": {"runAsNonRoot": false, "runAsUser": 0, "fsGroup": null},
        "extraVolumes": [{"name": "store", "hostPath": {"path": "/run/node/sandbox/store"}}],
        "extraVolumeMounts": [{"name": "store", "mountPath": "/store"}],
    });
    let mut helm = stage.sandbox.helm().expect("Helm");
    helm.args(["template", "reprieve", &format!("{root}/charts/reprieve"), "-n=reprieve-system"]);
    helm.args([format!("--values={root}/tools/node/values.yaml"), format!("--set-json={values}")]);
    helm.args(["-s=templates/gateway.yaml", "-s=templates/movers.yaml", "--kube-version=1.37.0"]);
    for command in [
        "label namespace reprieve-system pod-security.kubernetes.io/enforce=privileged --overwrite",
        "create configmap reprieve -n reprieve-system --from-literal=REPRIEVE_STORE_URL=file:///store",
    ] {
        admin.kubectl(command).expect_ok();
    }
    admin.apply(&run_checked(&mut helm)).expect_ok();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn no_crash_loses_data_or_leaks_a_mover() {
    let step = steps();
    let Some(stage) = Stage::bare(None).await else { return };
    install(&stage.sandbox).await;
    // The restore must need a mover.
    stage.set_bin(0);
    install_gateway(&stage);
    let args = [r#"--mover-settings={"image":"reprieve:sandbox"}"#];
    let start = async || stage.sandbox.start_operator(&args).await.expect("start the operator");
    let operator = start().await;
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "first");
    drop(operator);
    let proxy = stage.sandbox.start_proxy().expect("start a proxy");
    let has_ended = |live: &Value| live["status"]["completionTime"].is_string();

    step("a backup");
    stage.start_backup("acme", "first");
    let first = with_crashes(&stage, (&proxy, &args), "bkp first", has_ended).await;
    expect_condition(&first, "DataStored", &["True"]);
    let operator = start().await;
    stage.expect_no_leak();
    drop(operator);

    step("a restore of a lost namespace");
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_run(&["restore", "backup", "first", "--name=again", "--no-wait"], 0, &[]);
    let restore = with_crashes(&stage, (&proxy, &args), "restore again", has_ended).await;
    expect_condition(&restore, "Succeeded", &["True"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "first");
    let _operator = start().await;
    stage.expect_no_leak();
    assert_eq!(stage.stored("volumes").len(), 1);

    step("a repository is deleted with its last backup, and not before");
    let store = stage.sandbox.store_dir();
    let exists = |backup: &Value| {
        let name = generation(backup);
        [format!("data/site-acme/{name}/config"), format!("keys/site-acme/{name}.json")]
            .map(|file| store.join(file).exists())
    };
    let second = stage.back_up("acme", "second");
    assert_eq!(generation(&second), generation(&first));
    let housekeeper = Housekeeper::new(&stage.sandbox).await;
    housekeeper.run_after_days(400).await;
    assert!(stage.admin.try_get("bkp first").is_err(), "the backup has not expired");
    assert_eq!(exists(&second), [true, true]);
    let mark = format!("keys/site-acme/{}.retired", generation(&second));
    fs::write(store.join(mark), "{}").expect("end the generation");
    let third = stage.back_up("acme", "third");
    housekeeper.run_after_days(0).await;
    assert_eq!(exists(&second), [true, true]);
    housekeeper.run_after_days(400).await;
    assert_eq!([exists(&second), exists(&third)], [[false, false], [true, true]]);
}
