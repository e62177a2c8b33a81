//! Follows the README and the guides on a cluster that has no Reprieve yet.

use std::fs;

use super::check::expect_no_leftovers;
use super::isolation::first_process;
use super::stage::Stage;
use super::tenant::{in_files, mount};
use crate::plugin::PluginUser;
use crate::support::doc_commands::{Block, Shell, commands};
use crate::support::user::{REPRIEVE, expect_condition};
use crate::tools::run_checked;

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");
/// The node has the image under this name.
const IMAGE: &str = "--set image.repository=reprieve,image.tag=sandbox";

const SERVED: &str = "read text < /files/text; echo $text $value";
const ACCEPTANCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/acceptance");

/// An administrator's terminal. The plugin runs in the node's network, which has the S3 server.
pub fn terminal(stage: &Stage, helm_flags: &str) -> Shell {
    let directory = stage.sandbox.dir().join("terminal");
    let helm = stage.sandbox.helm().expect("Helm");
    let programs = [
        // The binaries are already built.
        ("cargo", "test \"$1\" = install".to_owned()),
        ("reprieve", format!("exec {REPRIEVE} \"$@\"")),
        ("kubectl", format!("exec {} \"$@\"", stage.sandbox.kubectl().display())),
        ("helm", format!("exec {} \"$@\" {helm_flags}", helm.get_program().display())),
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

pub fn block(page: &str, start: &str) -> Block {
    commands(page).into_iter().find(|it| it.text.starts_with(start)).expect(start)
}

fn deploy(stage: &Stage, tenant: &str) {
    let mut helm = stage.sandbox.helm().expect("Helm");
    helm.args(["upgrade", "--install", "--wait", "-n", tenant, "--set=image=postgres:sandbox"]);
    run_checked(helm.arg("shop").arg(format!("{ACCEPTANCE}/tenant")));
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
    assert_eq!(in_files(stage, name, SERVED), format!("{password} {password}"));
}

/// Runs the acceptance script twice.
fn expect_accepted(stage: &Stage, flags: &str) -> Shell {
    let shell = terminal(stage, "");
    let script = format!(
        "{ACCEPTANCE}/run.sh --kubeconfig {} --image reprieve:sandbox --tenant-image postgres:sandbox {flags}",
        stage.sandbox.admin_kubeconfig().display()
    );
    let run = |text: String| shell.run(&[Block { text, ..block("README.md", "") }]);
    run(format!("{script} --work-dir acceptance"));
    // A cluster with Reprieve is not disposable.
    run(format!("{script} # refused"));
    shell
}

const TENANTS: [&str; 3] = ["acme", "bolt", "cork"];
const KEYS: [&str; 2] = ["identity.txt", "signing.pem"];

/// Follows the README, and loses files and a disk. Returns the passwords of the tenants.
fn first_cluster(stage: &Stage) -> [String; 3] {
    let work =
        expect_accepted(stage, "--store s3://backups/reprieve").work_dir().join("acceptance");
    let read = |name: &str| fs::read_to_string(work.join(name)).unwrap().trim().to_owned();
    assert!(read("check.txt").ends_with("yes (copy)"), "{}", read("check.txt"));
    assert_eq!(stage.admin.get("site acme")["spec"]["backup"]["keepSeconds"], 86_400);
    let passwords = TENANTS.map(|name| read(&format!("{name}.password")));

    // From here on, each command also verifies the archives with the user's copy of the keys.
    for name in KEYS {
        fs::copy(
            work.join("reprieve-keys").join(name),
            stage.sandbox.storage_dir().unwrap().join("keys").join(name),
        )
        .unwrap();
    }
    stage.restorer.expect_line("backup --all", 0, &[]);
    stage.restorer.expect_line("doctor", 0, &["are encrypted", "?   DeletionPolicy"]);
    stage.expect_only_tenant_volumes(&Default::default());
    expect_no_leftovers(stage, &stage.stored("volumes"));

    stage.lose_disk("bolt");
    stage.start_backup("bolt", "of-a-lost-disk");
    stage.admin.wait_until("bkp of-a-lost-disk", "its error", |it| {
        it["status"]["snapshots"][0]["message"].is_string()
    });
    stage.restorer.expect_line("rollback bolt --yes", 0, &[]);
    expect_condition(&stage.ended_backup("of-a-lost-disk"), "Succeeded", &["False", "stopped"]);
    expect_intact(stage, "bolt", &passwords[1]);
    passwords
}

/// Loses that cluster with all its disks, and follows the recovery guide after these tenants are deployed.
async fn lose_everything(deployed: &[&str]) {
    let storage = tempfile::tempdir().unwrap();
    let Some(old) = Stage::bare(Some(storage.path())).await else { return };
    let passwords = first_cluster(&old);
    let disks = old.disks();
    drop(old);
    fs::remove_dir_all(disks).unwrap();

    let new = Stage::bare(Some(storage.path())).await.unwrap();
    let placeholders: Vec<_> = deployed
        .iter()
        .map(|name| (add_tenant(&new, name), new.volume_of(name, "files").1))
        .collect();
    let shell = terminal(&new, IMAGE);
    let keys = shell.work_dir().join("reprieve-keys");
    fs::create_dir(&keys).unwrap();
    for name in KEYS {
        fs::copy(storage.path().join("keys").join(name), keys.join(name)).unwrap();
    }

    let mut guide = block("docs/disaster-recovery.md", "kubectl reprieve init");
    assert_eq!(guide.text.lines().count(), 3);
    guide.text = guide.text.replace("my-bucket", "backups");
    if !deployed.is_empty() {
        guide.text = guide.text.replace("restore all", "restore all --yes");
    }
    shell.run(&[guide]);
    crate::support::checks::after_command(new.sandbox.dir());
    new.restorer.expect_line("restore all --yes", 0, &["verified"]);

    for (name, password) in TENANTS.iter().zip(&passwords) {
        assert_eq!(in_files(&new, name, SERVED), format!("{password} {password}"));
        expect_intact(&new, name, password);
    }
    for (text, handle) in placeholders {
        assert_eq!(new.read(&handle, "text"), Some(text + "\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_readme_protects_files_disks_and_a_cluster_that_is_deployed_again() {
    lose_everything(&TENANTS[..2]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn the_readme_protects_files_disks_and_a_cluster_that_starts_empty() {
    lose_everything(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_guides_install_reprieve_and_recover_a_disk_and_its_files() {
    let Some(stage) = Stage::bare(None).await else { return };
    let shell = terminal(&stage, &format!("{IMAGE} --wait"));
    // The guide's values are an example, and its user confirms each plan on a terminal.
    let follow = |page: &str, start: &str, flags: &str, time: &str| {
        let mut step = block(page, start);
        let text = step.text.replace("my-bucket", "backups").replace("site-4711", "acme");
        step.text = format!("{} {flags}", text.replace("2026-11-20 07:00", time).trim_end());
        shell.run(&[step]);
    };
    let password = add_tenant(&stage, "acme");

    for (start, flags) in [
        ("kubectl reprieve init", ""),
        ("helm install", ""),
        ("kubectl reprieve adopt", "--yes"),
        ("kubectl reprieve check", ""),
        ("kubectl reprieve doctor", ""),
    ] {
        follow("docs/install.md", start, flags, "");
    }
    follow("docs/backups.md", "kubectl reprieve backup", "", "");

    stage.admin.kubectl("delete pvc/files deployment/files -n acme").expect_ok();
    deploy(&stage, "acme");
    follow("docs/recover.md", "kubectl reprieve bin ls", "--yes", "");
    expect_intact(&stage, "acme", &password);

    let before = chrono::Utc::now().format("%FT%TZ").to_string();
    in_files(&stage, "acme", ": > /files/text");
    follow("docs/recover.md", "kubectl reprieve restore-volume", "", &before);
    mount(&stage, "acme", "files-monday");
    let copied = stage.admin.kubectl("exec -n acme deployment/files-monday -- cat /files/text");
    assert_eq!(copied.expect_ok().trim(), password);

    follow("docs/recover.md", "kubectl reprieve rollback", "--yes", &before);
    expect_intact(&stage, "acme", &password);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn the_acceptance_script_needs_no_bucket() {
    let Some(stage) = Stage::bare(None).await else { return };
    expect_accepted(&stage, "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_acceptance_script_restores_a_copy_on_the_storage_of_kind() {
    let Some(stage) = Stage::bare(None).await else { return };
    stage.use_local_path();
    let crds = ["volumesnapshots", "volumesnapshotcontents", "volumesnapshotclasses"];
    for crd in crds {
        stage.admin.kubectl(&format!("delete crd {crd}.snapshot.storage.k8s.io")).expect_ok();
    }

    let work =
        expect_accepted(&stage, "--store s3://backups/reprieve").work_dir().join("acceptance");
    let rollbacks = stage.admin.get("restores")["items"].to_string();
    assert!(
        rollbacks.contains("RolledBack"),
        "{}",
        fs::read_to_string(work.join("check.txt")).unwrap()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_trial_needs_no_image() {
    let Some(stage) = Stage::bare(None).await else { return };
    let steps = ["mkdir", "kubectl create namespace"].map(|start| block("docs/trial.md", start));
    terminal(&stage, IMAGE).run(&steps);
    assert_eq!(stage.admin.get("secret payment -n shop")["data"]["key"], "b25seS1jb3B5");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_trial_on_a_pvc_restores_a_namespace_and_moves_to_a_bucket() {
    let Some(stage) = Stage::bare(None).await else { return };
    let shell = terminal(&stage, IMAGE);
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
