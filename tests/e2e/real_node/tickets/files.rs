//! "Which backup has this file?"

use std::fs;
use std::time::Duration;

use serde_json::json;

use super::{expect_all, guide, shell};
use crate::real_node::data::WITH_DATA;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files, mount};
use crate::support::checks::text;
use crate::support::files::{flip_bit, paths_below};
use crate::support::user::User;

/// Runs a printed `restore-volume`, and returns what a script prints in its new PVC.
fn restored(stage: &Stage, command: &str, script: &str) -> String {
    shell(stage, &stage.restorer.0, command, 0);
    let claim = command.split(" --into ").nth(1).unwrap().split(' ').next().unwrap();
    mount(stage, "acme", claim);

    let deployment = format!("deployment/{claim}");
    let output =
        stage.admin.run(&["exec", "-n", "acme", &deployment, "--", "sh", "-c", script], "");
    output.expect_ok().trim().to_owned()
}

fn commands(output: &str) -> Vec<&str> {
    Vec::from_iter(output.lines().filter_map(|it| it.get(it.find("kubectl reprieve restore-")?..)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn each_version_of_a_file_is_found_and_restored_by_its_command() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let run = |script: &str, code| shell(&stage, &stage.restorer.0, script, code);
    let files = |args: &str, code| run(&format!("kubectl reprieve backup files acme {args}"), code);
    stage.create_site("acme", &json!({"data": {"snapshots": false, "store": true}}));
    create_files(&stage, "acme", "standard", "acme");

    let mut backups = vec![];
    for (number, change) in [
        r#"mkdir uploads many odd; echo first > uploads/invoice-17.pdf; (cd many; touch $(seq 1100))
           echo odd > "odd/$(printf 'clear\033[2J')"; echo quoted > "uploads/[x] it's \$HOME?""#,
        "echo second version > uploads/invoice-17.pdf",
        "touch other",
        "rm uploads/invoice-17.pdf",
    ]
    .into_iter()
    .enumerate()
    {
        in_files(&stage, "acme", &format!("cd /files; {change}"));
        backups.push(stage.back_up("acme", &format!("acme-{number}")));
        std::thread::sleep(Duration::from_secs(1));
    }

    // The advice of a refused restore leads to the file.
    let lost =
        "restore-volume site-acme --claim acme/files --into lost --path uploads/invoice-17.pdf";
    let refusal = stage.restorer.expect_line(lost, 3, &["has no file or directory"]);
    assert!(!refusal.contains("--at"), "{refusal}");
    let advice = refusal.split('`').find(|it| it.contains("backup files")).expect(&refusal);
    expect_all(&run(advice, 0), &["Found 2 versions in 4 backups"]);

    let found = run(&guide("kubectl reprieve backup files site-4711 --find"), 0);
    expect_all(&found, &["6 B", "of 1 backup, last in acme-0", "of 2 backups, last in acme-2"]);
    let read = |command| restored(&stage, command, "cat /files/uploads/*");
    assert_eq!(Vec::from_iter(commands(&found).into_iter().map(read)), ["first", "second version"]);

    let listed = run(&guide("kubectl reprieve backup files site-4711 uploads"), 0);
    assert!(listed.contains("[x] it's") && !listed.contains("invoice"), "{listed}");
    expect_all(&files("", 0), &["uploads/", "text", "backup acme-3"]);

    let quoted = files(r#"--find "[x] it's \$HOME?""#, 0);
    assert_eq!(restored(&stage, commands(&quoted)[0], "cat /files/uploads/*"), "quoted");
    let odd = files("--find 'clear*'", 0);
    assert!(odd.contains(r"clear\u{1b}[2J") && !odd.contains('\u{1b}'), "{odd:?}");
    assert_eq!(restored(&stage, commands(&odd)[0], "cat /files/odd/*"), "odd");

    expect_all(&files("--find many", 0), &["many/", "Found 1 version"]);
    expect_all(&files("--find data", 3), &["Found 0 versions"]);
    expect_all(&files("--find '*'", 3), &["Too many files match"]);
    expect_all(&files("many", 3), &["Only the first"]);
    expect_all(&files("nowhere", 3), &["does not have that path"]);
    expect_all(&files("--claim acme/other", 1), &["no copy of the PVC acme/other", "acme/files"]);

    // A viewer reads the Restore of a search, but no name in its result.
    let query = json!({"recipient": age::pq::Identity::generate().to_public().to_string()});
    let spec = json!({"dryRun": true, "source": {"sites": {"ids": ["site-acme"]}}, "report": {"type": "Files", "files": query}});
    let search = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "search"}, "spec": spec});
    stage.admin.create(&search).expect_ok();
    let viewer = User::with_role(&stage.sandbox, "vera", "reprieve-viewer");
    let seen = viewer.wait_until("restore search", "its result", |it| {
        it["status"]["report"]["files"].is_string()
    });
    assert!(!seen.to_string().contains("uploads"), "{seen}");
    let log =
        stage.admin.kubectl("logs -n reprieve-system -l app.kubernetes.io/name=reprieve --tail=-1");
    assert!(!log.expect_ok().contains("[x] it"));
    stage.admin.wait_until("jobs,secrets -n reprieve-data", "none", |it| it["items"] == json!([]));

    let generation = text(&backups[0]["status"]["data"]["generation"]);
    let packs = paths_below(&stage.bucket().join("data/site-acme").join(generation).join("data"));
    let packs = Vec::from_iter(packs.into_iter().filter(|it| it.is_file()));
    let intact = Vec::from_iter(packs.iter().map(|it| fs::read(it).unwrap()));
    packs.iter().for_each(|it| flip_bit(it));
    expect_all(&files("--find 'invoice-*'", 3), &["may be incomplete", "acme-0", "damaged"]);
    packs.iter().zip(intact).for_each(|(pack, bytes)| fs::write(pack, bytes).unwrap());
}
