//! Runs `reprieve demo` as a user would. The demo's checks must pass, its deletions must satisfy
//! the invariants, and it must clean up.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, thread};

use reprieve::sandbox::{Progress, binaries};

/// The check mark that precedes each passed check.
const PASSED: &str = "\u{2713}";

/// Panics unless a single line contains all the facts.
#[track_caller]
fn expect_line(transcript: &str, facts: &[&str]) {
    let found = transcript.lines().any(|line| facts.iter().all(|fact| line.contains(fact)));
    assert!(found, "no line with {facts:?} in:\n{transcript}");
}

#[test]
#[ignore = "cargo test-all operations"]
fn demo_passes_its_checks_and_cleans_up() {
    // Without the pinned control plane, the demo would download another version.
    binaries::locate(Progress::Quiet).expect("a control plane");
    crate::tools::run_checked(
        Command::new(crate::support::user::REPRIEVE).args(["sandbox", "prepare"]),
    );
    let tmp = tempfile::tempdir().expect("a temporary directory");
    // Put the sandbox in this directory, so that leftovers can be detected.
    let mut demo = Command::new(crate::support::user::REPRIEVE)
        .args(["demo", "--sites", "6"])
        .env("TMPDIR", tmp.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the demo runs");
    let mut stderr = demo.stderr.take().expect("stderr is piped");
    let progress = thread::spawn(move || {
        let mut bytes = vec![];
        stderr.read_to_end(&mut bytes).expect("stderr is readable");
        String::from_utf8_lossy(&bytes).into_owned()
    });
    let kept = tempfile::tempdir().expect("a temporary directory");
    let mut transcript = String::new();
    for line in BufReader::new(demo.stdout.take().expect("stdout is piped")).lines() {
        let line = line.expect("a line of output");
        // Copy the audit log and the store after the purge. The demo deletes the sandbox seconds
        // later, after the restore.
        if line.contains("purged") && line.contains("namespaces") {
            let mut inside = fs::read_dir(tmp.path()).expect("the temporary directory").flatten();
            let sandbox =
                inside.find(|entry| entry.path().join("audit").is_dir()).expect("a sandbox");
            let evidence = ["audit", "store"].map(|dir| sandbox.path().join(dir));
            // Preserve modification times, which show when each backup was verified.
            let copied = Command::new("cp").arg("-a").args(evidence).arg(kept.path()).status();
            assert!(copied.expect("cp runs").success());
        }
        transcript += &(line + "\n");
    }
    let (status, progress) =
        (demo.wait().expect("the demo exits"), progress.join().expect("the progress output"));
    assert_eq!(status.code(), Some(0), "{transcript}\n{progress}");
    assert_eq!(crate::support::audit::expect_invariants_in(kept.path()), 5, "purged");
    expect_line(&transcript, &[PASSED, "EntityTypeMismatch", " 6 "]);
    expect_line(&transcript, &[PASSED, "forged", "403"]);
    expect_line(&transcript, &[PASSED, "alice", "bob", "held"]);
    expect_line(&transcript, &[PASSED, "released", "Active"]);
    expect_line(&transcript, &[PASSED, "purged", "namespaces"]);
    expect_line(&transcript, &[PASSED, "5 of 5"]);
    expect_line(&transcript, &[PASSED, "new UID"]);
    expect_line(&transcript, &[PASSED, "circuit breaker"]);
    expect_line(&transcript, &[PASSED, "same disks"]);
    match reprieve::sandbox::RealNode::default().unavailable() {
        Some(reason) => assert!(transcript.trim_end().ends_with(&reason), "{transcript}"),
        None => expect_line(&transcript, &[PASSED, "same checksum"]),
    }
    expect_line(&transcript, &["checks", "passed"]);
    assert!(!transcript.contains('\u{1b}'), "colour codes without a terminal:\n{transcript}");
    let left: Vec<_> = fs::read_dir(tmp.path()).expect("the temporary directory").collect();
    assert!(left.is_empty(), "{left:?}");
    assert_eq!(running_with(tmp.path()), Vec::<String>::new());
}

#[test]
#[ignore = "cargo test-all restore"]
fn worst_day_demo_restores_the_whole_fleet() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let record = dir.path().join("worst-day.md");
    let mut demo = Command::new(crate::support::user::REPRIEVE);
    demo.args(["demo", "--worst-day", "--quick", "--record"]).arg(&record);
    let output = demo.env("TMPDIR", dir.path()).output().expect("the demo runs");
    let transcript = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{transcript}\n{}", String::from_utf8_lossy(&output.stderr));
    expect_line(&transcript, &[PASSED, "Deleted", " 8 "]);
    expect_line(&transcript, &[PASSED, "8 of 8"]);
    expect_line(&transcript, &[PASSED, "new UID"]);
    let record = fs::read_to_string(record).expect("the record exists");
    assert!(record.contains("| 8 | 0 | 0 | done |"), "{record}");
}

/// Lists the processes whose environment mentions this directory, as that of every sandbox process
/// does.
fn running_with(dir: &Path) -> Vec<String> {
    let name = dir.to_string_lossy().into_owned();
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    let environments = processes.map(|process| process.path().join("environ"));
    let found = environments.filter(|path| {
        let environment = std::fs::read(path).unwrap_or_default();
        String::from_utf8_lossy(&environment).contains(&name)
    });
    found.map(|path| path.display().to_string()).collect()
}

#[test]
#[ignore = "cargo test-all node"]
fn demo_with_data_recovers_every_row_from_the_store() {
    if crate::tools::prerequisites::real_node(&reprieve::sandbox::RealNode::default()).is_none() {
        return;
    }
    let tmp = tempfile::tempdir().expect("a temporary directory");
    let mut demo = Command::new(crate::support::user::REPRIEVE);
    let transcript =
        crate::tools::run_checked(demo.args(["demo", "--with-data"]).env("TMPDIR", tmp.path()));
    for (tenant, rows) in [("acme", " 50,"), ("bolt", " 20,"), ("cork", " 1,")] {
        expect_line(&transcript, &[PASSED, tenant, "stored and checked"]);
        expect_line(&transcript, &[PASSED, tenant, &format!("rows before,{rows}")]);
    }
    expect_line(&transcript, &[PASSED, "same checksum"]);
    assert_eq!(fs::read_dir(tmp.path()).expect("the temporary directory").count(), 0);
}
