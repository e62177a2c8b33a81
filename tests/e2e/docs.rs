//! Runs the commands in README.md and docs/ exactly as they are written, and checks the links.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use reprieve::sandbox::{binaries, process};
use serde_json::json;

use crate::support::cluster::TestCluster;
use crate::support::doc_commands::{Block, Shell, commands, pages};
use crate::support::user::{REPRIEVE, request};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");

/// The pages that start their own cluster.
const STANDALONE: [&str; 2] = ["docs/trial.md", "docs/internals/sandbox.md"];

/// The pages that create their own request. They run before the shared request exists.
const EARLY: [&str; 1] = ["docs/deletion.md"];

/// The pages that share a cluster, in order. The last ones end open requests and remove the guard.
const SHARED: &[&str] = &[
    "docs/reference/install-manually.md",
    "docs/adopt.md",
    "docs/backups.md",
    "docs/disaster-recovery.md",
    "docs/databases.md",
    "docs/reference/hooks.md",
    "docs/reference/compared-with-velero.md",
    "docs/reference/threat-model.md",
    "docs/troubleshooting.md",
    "docs/reference/deletion.md",
    "docs/reference/digest.md",
    "docs/reference/guard.md",
    "docs/operating.md",
    "docs/reference/alertmanager.md",
    "docs/reference/store.md",
    "docs/internals/file-formats.md",
    "docs/security.md",
    "docs/compliance.md",
    "docs/reference/notifications.md",
    "docs/runbooks/messages-failing.md",
    "docs/runbooks/alert-source-down.md",
    "docs/runbooks/backups-failing.md",
    "docs/runbooks/backups-overdue.md",
    "docs/runbooks/changes-unsaved.md",
    "docs/runbooks/data-missing.md",
    "docs/runbooks/loss-detected.md",
    "docs/runbooks/disks-to-be-released.md",
    "docs/runbooks/drills.md",
    "docs/runbooks/guard-denials.md",
    "docs/runbooks/inventories-shrinking.md",
    "docs/runbooks/objects-failing.md",
    "docs/runbooks/operator-down.md",
    "docs/runbooks/purged-yet-alive.md",
    "docs/runbooks/store-ownership.md",
    "docs/runbooks/bulk-request.md",
    "docs/break-glass.md",
    "docs/runbooks/guard-missing.md",
    "docs/runbooks/unexpected-delete.md",
];

const ON_A_NODE: &str = "tests/e2e/real_node/first_pages.rs runs it";
const BY_ROLE: &str = "tests/e2e/everyday runs it as a user who has only the documented role";

/// The blocks that do not run here: the page, the start of the block, and the reason.
const SKIPPED: &[(&str, &str, &str)] = &[
    ("README.md", "cp ", "tests/acceptance/run.sh and tests/image/built.rs run it"),
    ("README.md", "cargo demo", "tests/e2e/demo.rs runs the demo"),
    ("docs/install.md", "cargo install ", "needs a registry; tests/image checks the image"),
    ("docs/install.md", "helm ", "tests/e2e/install runs it"),
    ("docs/install.md", "kubectl reprieve ", ON_A_NODE),
    ("docs/reference/install-manually.md", "age-keygen ", "needs age; the tests have an identity"),
    (
        "docs/reference/install-manually.md",
        "kubectl apply --server-side -f deploy/samples/policy.yaml",
        "the sandbox has its own default policy, whose environment is immutable",
    ),
    ("docs/reference/plugin.md", "cargo install ", "needs a registry; the plugin is on the PATH"),
    ("docs/internals/kubectl.md", "reprieve krew ", "tests/image/krew.rs runs it"),
    ("docs/disaster-recovery.md", "kubectl reprieve init ", ON_A_NODE),
    ("docs/reference/store.md", "ARCHIVE=", "needs age; tests/golden.rs reads archives"),
    ("docs/reference/volumes.md", "ID=", "tests/e2e/real_node/data/deletion.rs runs it"),
    ("docs/runbooks/store-emptied.md", "", "needs the AWS CLI"),
    ("docs/trial.md", "cargo install ", "needs a registry; the programs are on the PATH"),
    ("docs/trial.md", "kubectl reprieve init ", ON_A_NODE),
    ("docs/trial.md", "docker build ", "needs Docker; first_pages.rs runs the script"),
    ("docs/trial.md", "mkdir ", ON_A_NODE),
    ("docs/trial.md", "kubectl create namespace ", ON_A_NODE),
    ("docs/recover.md", "kubectl reprieve bin ", ON_A_NODE),
    ("docs/recover.md", "kubectl reprieve rollback ", ON_A_NODE),
    ("docs/recover.md", "kubectl reprieve restore-volume ", ON_A_NODE),
    ("docs/recover.md", "kubectl reprieve ", BY_ROLE),
    ("docs/reference/recovery.md", "kubectl create -f ", BY_ROLE),
    ("docs/break-glass.md", "kubectl get namespaces ", BY_ROLE),
    ("docs/adopt.md", "kubectl reprieve ", BY_ROLE),
    ("docs/operating.md", "kubectl reprieve unfreeze ", BY_ROLE),
    ("docs/compliance.md", "kubectl reprieve ", BY_ROLE),
    ("docs/compliance.md", "reprieve ", BY_ROLE),
    ("docs/tickets.md", "", "the tests named `tickets` run it with the shipped roles"),
    ("docs/gitops.md", "", "tests/e2e/real_node/controllers/from_git runs it with Flux"),
    ("docs/internals/model.md", "cargo test ", "takes hours; `cargo test` runs the small scopes"),
    ("docs/uninstall.md", "", "tests/e2e/guard/uninstall.rs runs it"),
    ("docs/operating.md", "kubectl apply -f notifier", "needs receivers; see tests/e2e/notify"),
    ("docs/runbooks/operator-down.md", "for pod ", "simulated Pods do not respond"),
    ("docs/runbooks/unexpected-delete.md", "kubectl wait --for=delete", "see guard_bypass.rs"),
];

fn is_skipped(block: &Block) -> bool {
    let is = |(page, prefix, _): &(&str, &str, &str)| {
        block.page == *page && block.text.starts_with(prefix)
    };
    SKIPPED.iter().any(is)
}

fn to_run(page: &str) -> Vec<Block> {
    commands(page).into_iter().filter(|block| !is_skipped(block)).map(keep_policy).collect()
}

/// Turns a patch of the policy into a dry run, because later pages need the short retention window,
/// and the operator must not contact the example's Alertmanager.
fn keep_policy(block: Block) -> Block {
    let patch = "kubectl patch deletionpolicy default";
    let text = block.text.replace(patch, &format!("{patch} --dry-run=server"));
    Block { text, ..block }
}

#[test]
fn every_command_is_run_or_skipped_with_a_reason() {
    let run: BTreeSet<&str> = SHARED.iter().copied().chain(STANDALONE).chain(EARLY).collect();
    let all: Vec<Block> = pages().iter().flat_map(|page| commands(page)).collect();
    assert!(all.len() > 50, "{}", all.len());
    for block in &all {
        let known = run.contains(&*block.page) || is_skipped(block);
        assert!(known, "nothing runs this of {}:\n{}", block.page, block.text);
    }
    for page in run {
        assert!(!to_run(page).is_empty(), "{page} has no commands");
    }
    for (page, prefix, _) in SKIPPED.iter().copied() {
        let found = all.iter().any(|b| b.page == page && b.text.starts_with(prefix));
        assert!(found, "{page} has no block that starts with {prefix:?}");
    }
}

/// Whether a file exists, with the heading that the fragment names.
fn resolves(file: &Path, fragment: &str) -> bool {
    let anchor = |heading: &str| -> String {
        let kept = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        kept.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    let text = read(file);
    let is_named = text.contains(&format!("id=\"{fragment}\""))
        || text.lines().any(|line| line.starts_with('#') && anchor(line) == fragment);
    file.exists() && (fragment.is_empty() || is_named)
}

fn read(file: impl AsRef<Path>) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

/// Checks relative links and their anchors.
#[test]
fn every_link_resolves() {
    let mut broken = vec![];
    let others = ["CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "charts/reprieve/README.md"];
    for page in &[pages(), others.map(str::to_owned).to_vec()].concat() {
        let directory = Path::new(page).parent().expect("a page has a directory");
        // Ignore code spans.
        let text: String = read(page).split('`').step_by(2).collect();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { Path::new(page).into() } else { directory.join(file) };
            if !link.starts_with("http") && !resolves(&target, fragment) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert_eq!(broken, Vec::<String>::new());
}

/// Messages, alerts and examples name a page by its path in the repository.
#[test]
fn every_page_that_the_product_names_exists() {
    let mut grep = Command::new("grep");
    grep.args(["-rhoE", r"docs/[a-zA-Z/-]+\.md(#[a-z0-9-]+)?"]);
    let found = grep.args(["src", "charts", "crds", "deploy", "examples"]).output().expect("grep");
    let found = String::from_utf8(found.stdout).expect("text");

    let mut links = BTreeSet::from_iter(found.lines());
    assert!(links.len() > 40, "{links:?}");
    links.retain(|link| {
        let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
        !resolves(Path::new(file), fragment)
    });
    assert_eq!(links, BTreeSet::new());
}

/// Wraps a program so that its failure is recorded, even on the left side of a pipe.
fn recording_failures(program: &Path) -> String {
    let program = program.display();
    format!("{program} \"$@\" || {{ code=$?; echo \"$0 $*\" >> \"$FAILED\"; exit $code; }}")
}

#[test]
#[ignore = "cargo test-all operations"]
fn standalone_pages_run() {
    let Some(binaries) = binaries::for_test() else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let cache = directory.path().canonicalize().expect("the directory exists").join("cache");
    // Acts like the aliases in .cargo/config.toml, without compiling.
    let programs = [
        ("cargo", format!("exec {REPRIEVE} \"$@\"")),
        ("kubectl", recording_failures(&binaries.folder().join("kubectl"))),
        ("kubectl-reprieve", recording_failures(Path::new(PLUGIN))),
    ];
    // Every Cargo installation has this directory.
    std::fs::create_dir_all(cache.join(".cargo/bin")).expect("the directory can be created");
    let environment = [
        ("XDG_CACHE_HOME", cache.display().to_string()),
        ("HOME", cache.display().to_string()),
        ("REPRIEVE_ASSETS", binaries.folder().display().to_string()),
    ];
    let shell = Shell::new(directory.path(), &programs, &environment);
    // Cleans up after a failure too.
    let _cluster = Cluster(&cache);
    for page in STANDALONE {
        shell.run(&to_run(page));
        assert!(!cache.join("reprieve/sandboxes/default").exists(), "{page} removes its sandbox");
    }
}

struct Cluster<'a>(&'a Path);

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        process::kill_marked(&self.0.join("reprieve/sandboxes/default"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn commands_run_in_a_shared_cluster() {
    let Some(cluster) = TestCluster::start().await else { return };
    let TestCluster { sandbox, operator, admin, alice, .. } = &cluster;
    // The pages assume this Site, App and drill. The later ones also assume a Backup and a request.
    admin.apply(include_str!("../../deploy/samples/site.yaml")).expect_ok();
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    admin.apply(include_str!("../../deploy/samples/app.yaml")).expect_ok();
    admin.kubectl("wait --for=condition=Ready app/shop -n acme").expect_ok();
    admin.apply(include_str!("../../deploy/drills/monthly.yaml")).expect_ok();

    let directory = tempfile::tempdir().expect("a temporary directory");
    // Simulated Pods have no logs, so return the log of the operator's process.
    let log = operator.process().log().display().to_string();
    let kubectl = recording_failures(&sandbox.kubectl());
    let kubectl =
        format!("case \"$*\" in *\"logs deploy/reprieve\"*) exec cat {log};; esac\n{kubectl}");
    let programs = [
        ("kubectl", kubectl),
        ("reprieve", recording_failures(Path::new(REPRIEVE))),
        ("kubectl-reprieve", recording_failures(Path::new(PLUGIN))),
    ];
    let environment = [
        ("KUBECONFIG", sandbox.admin_kubeconfig().display().to_string()),
        ("HOME", sandbox.dir().display().to_string()),
        ("USER", "admin".to_owned()),
        ("REGISTRY", "registry.example".to_owned()),
        ("TOKEN", "of-the-alertmanager".to_owned()),
    ];
    let shell = Shell::new(directory.path(), &programs, &environment);
    let work = shell.work_dir();
    symlink(sandbox.audit_log(), work.join("audit.log")).expect("a link");
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/keys");
    symlink(golden.join("test-age-identity.txt"), work.join("identity.txt")).expect("a link");
    symlink(golden.join("test-signing-public.pem"), work.join("ca.crt")).expect("a link");
    for page in EARLY {
        shell.write_files(page);
        shell.run(&to_run(page));
    }
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "acme-nightly"},
        "spec": {"siteRef": {"name": "acme"}},
    });
    admin.create(&backup).expect_ok();
    admin.kubectl("wait --for=condition=Verified bkp/acme-nightly").expect_ok();
    alice.create(&request("contract-ended", "Site", &["site-4711".to_owned()])).expect_ok();
    alice.wait_for_state("contract-ended", "AwaitingApproval");
    for page in SHARED {
        let start = std::time::Instant::now();
        shell.write_files(page);
        let mut blocks = to_run(page);
        for block in &mut blocks {
            block.text = block.text.replace("dreq NAME", "dreq contract-ended");
        }
        shell.run(&blocks);
        crate::support::checks::after_command(sandbox.dir());
        eprintln!("{:6.1} s {page}", start.elapsed().as_secs_f64());
    }
}
