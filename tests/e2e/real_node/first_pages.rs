//! Follows the README and the trial page on a cluster that has no Reprieve yet.

use std::fs;
use std::os::unix::fs::symlink;

use super::check::expect_no_leftovers;
use super::isolation::first_process;
use super::stage::Stage;
use super::tenant::in_files;
use crate::plugin::PluginUser;
use crate::support::doc_commands::{Block, Shell, commands};
use crate::support::user::REPRIEVE;
use crate::tools::run_checked;

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");
/// The node has the image under this name, and cannot enforce memory limits.
const NODE_VALUES: &str = "--set image.repository=reprieve,image.tag=sandbox,resources.limits=null";

const TENANT: &str = r#"
{{- $old := lookup "v1" "Secret" .Release.Namespace "password" }}
{apiVersion: v1, kind: Secret, metadata: {name: password}, data: {value: {{ dig "data" "value" (randAlphaNum 16 | b64enc) $old | quote }} }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files, revision: "{{ .Release.Revision }}"}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {fsGroup: 999}
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
      containers:
        - name: app
          image: postgres:sandbox
          command: [sleep, "1000000"]
          envFrom: [{secretRef: {name: password}}]
          volumeMounts: [{name: files, mountPath: /files}]
"#;

/// An administrator's terminal. The plugin runs in the node's network, which has the S3 server.
fn terminal(stage: &Stage) -> Shell {
    let directory = stage.sandbox.dir().join("terminal");
    let helm = stage.sandbox.helm().expect("Helm");
    let programs = [
        // The binaries are already built.
        ("cargo", "test \"$1\" = install".to_owned()),
        ("reprieve", format!("exec {REPRIEVE} \"$@\"")),
        ("kubectl", format!("exec {} \"$@\"", stage.sandbox.kubectl().display())),
        ("helm", format!("exec {} \"$@\" {NODE_VALUES}", helm.get_program().display())),
        (
            "kubectl-reprieve",
            format!("exec nsenter -t {} -n {PLUGIN} \"$@\"", first_process(stage.sandbox.dir())),
        ),
    ];

    let mut environment = Vec::from(
        [
            ("REGISTRY", "registry.example"),
            ("AWS_ENDPOINT", "http://10.99.0.1:8333"),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "sandbox"),
            ("AWS_SECRET_ACCESS_KEY", "not-a-secret"),
            ("NO_PROXY", "10.99.0.1,127.0.0.1"),
        ]
        .map(|(name, value)| (name, value.to_owned())),
    );
    // These name the kubeconfig, and make the sandbox stop a process that a page starts.
    let inherited = helm
        .get_envs()
        .filter_map(|(name, value)| Some((name.to_str()?, value?.to_str()?.to_owned())));
    environment.splice(..0, inherited);
    Shell::new(&directory, &programs, &environment)
}

fn block(page: &str, start: &str) -> Block {
    commands(page).into_iter().find(|it| it.text.starts_with(start)).expect(start)
}

fn deploy(stage: &Stage, tenant: &str) {
    let chart = stage.sandbox.dir().join("shop");
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: shop, version: 1.0.0}").unwrap();
    fs::write(chart.join("templates/tenant.yaml"), TENANT).unwrap();

    let mut helm = stage.sandbox.helm().expect("Helm");
    run_checked(helm.args(["upgrade", "--install", "--wait", "-n", tenant, "shop"]).arg(chart));
}

/// Installs a tenant, which writes its generated password to its volume. Returns that password.
fn add_tenant(stage: &Stage, name: &str) -> String {
    stage.admin.kubectl(&format!("create namespace {name}")).expect_ok();
    stage.admin.kubectl(&format!("label namespace {name} tenant={name}")).expect_ok();
    deploy(stage, name);
    in_files(stage, name, "echo $value > /files/text; echo $value")
}

/// The next deployment starts a new Pod, which must find the password in its Secret and its volume.
#[track_caller]
fn expect_intact(stage: &Stage, name: &str, password: &str) {
    deploy(stage, name);
    assert_eq!(password.len(), 16);
    assert_eq!(
        in_files(stage, name, "read text < /files/text; echo $text $value"),
        format!("{password} {password}")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_five_commands_of_the_readme_protect_current_and_future_tenants() {
    let Some(stage) = Stage::bare(None).await else { return };
    let passwords = ["acme", "bolt"].map(|name| add_tenant(&stage, name));
    let volumes = stage.stored("volumes");
    let shell = terminal(&stage);

    // The reader names a bucket, and answers the question.
    let mut five = block("README.md", "cargo install");
    assert_eq!(five.text.lines().count(), 5);
    five.text = five.text.replace("my-bucket", "backups").replace("--auto", "--auto --yes");
    five.text = format!("set -o pipefail\n{} | tee check.txt", five.text.trim_end());
    shell.run(&[five]);
    let checked = fs::read_to_string(shell.work_dir().join("check.txt")).unwrap();
    eprintln!("{checked}");
    assert!(checked.contains("standard Undo: Passed") && checked.contains("Drill"));
    expect_no_leftovers(&stage, &volumes);

    // From here on, each command also verifies the archives with the user's copy of the keys.
    for name in ["identity.txt", "signing.pem"] {
        let copy = shell.work_dir().join("reprieve-keys").join(name);
        symlink(copy, stage.sandbox.storage_dir().unwrap().join("keys").join(name)).unwrap();
    }
    let findings =
        ["are encrypted", "are signed", "protectCrds is on", "bin is on", "?   DeletionPolicy"];
    eprintln!("{}", stage.restorer.expect_line("doctor", 0, &findings));

    let password = add_tenant(&stage, "cork");
    stage.admin.kubectl("delete pvc,secret --all -n cork --wait=false").expect_ok();
    stage.admin.kubectl("delete pods --all -n cork").expect_ok();
    stage.admin.kubectl("wait --for=delete pvc/files -n cork --timeout=60s").expect_ok();
    eprintln!("{}", stage.restorer.expect_line("undo --since 30m --yes", 0, &[]));
    expect_intact(&stage, "cork", &password);
    expect_intact(&stage, "acme", &passwords[0]);

    stage.admin.kubectl("create namespace stray").expect_ok();
    deploy(&stage, "stray");
    stage.restorer.expect_line("doctor", 0, &["no Site protects the PVCs of 1 namespace: stray"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_trial_needs_no_image() {
    let Some(stage) = Stage::bare(None).await else { return };
    let steps = ["mkdir", "kubectl create namespace"].map(|start| block("docs/trial.md", start));
    terminal(&stage).run(&steps);
    assert_eq!(stage.admin.get("secret payment -n shop")["data"]["key"], "b25seS1jb3B5");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_trial_on_a_pvc_restores_a_namespace_and_moves_to_a_bucket() {
    let Some(stage) = Stage::bare(None).await else { return };
    let shell = terminal(&stage);
    let steps = ["kubectl reprieve init", "kubectl create namespace"];
    shell.run(&steps.map(|start| block("docs/trial.md", start)));
    let run = |text: &str| shell.run(&[Block { text: text.to_owned(), ..block("README.md", "") }]);
    let doctor = || {
        let output = PluginUser(stage.sandbox.admin_kubeconfig()).output(&["doctor"]);
        String::from_utf8(output.stdout).unwrap()
    };

    let password = add_tenant(&stage, "acme");
    run("kubectl delete namespace acme\nkubectl reprieve undo --since 5m --site acme --yes");
    expect_intact(&stage, "acme", &password);
    run("kubectl reprieve check\nkubectl reprieve doctor");
    assert!(doctor().contains("fit only for a trial"));

    run("kubectl reprieve init --store s3://backups/reprieve > values.yaml
         helm upgrade reprieve charts/reprieve -n reprieve-system --reset-values -f values.yaml --wait
         sleep 15
         kubectl reprieve backup --all");
    let findings = doctor();
    eprintln!("{findings}");
    assert!(findings.contains("mode Enforce") && !findings.contains("trial"));
    assert!(stage.sandbox.storage_dir().unwrap().join("s3/backups/reprieve/sites/acme").exists());
    stage.admin.kubectl("delete namespace acme").expect_denied(&["DeletionRequest"]);
}
