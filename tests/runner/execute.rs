//! Runs the jobs of a queue, and reports them. A job that has started either passes or fails.

use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reprieve::sandbox::{RealNode, ids};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use tempfile::NamedTempFile;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::history::{History, LastResult};
use crate::parts;
use crate::queue::{Job, Queue};

#[derive(Clone, Copy)]
pub struct Options {
    /// Whether the tests write to the runner's own output.
    pub is_live: bool,
    pub limit: Option<u64>,
}

struct Ended {
    job: Job,
    result: Result<()>,
    duration: Duration,
    log: NamedTempFile,
}

pub async fn all(mut queue: Queue, history: &History, options: Options) -> Result<ExitCode> {
    let stopped = on_signal()?;
    let started = Instant::now();
    let mut running = FuturesUnordered::new();
    let mut failed = vec![];
    let mut passed = 0;

    loop {
        while !*stopped.borrow()
            && let Some(job) = queue.take(started.elapsed().as_secs())
        {
            println!("start {}", job.name);
            running.push(run(job, NamedTempFile::new()?, options, stopped.clone()));
        }
        let Some(ended) = running.next().await else { break };

        queue.release(&ended.job);
        let output = String::from_utf8_lossy(&std::fs::read(&ended.log)?).into_owned();
        report(&ended, &output);
        if !*stopped.borrow() {
            history.write(&ended.job.name, last_result(&ended, &output))?;
        }

        if ended.result.is_ok() {
            passed += ended.job.tests.len();
        } else {
            failed.push(ended.job.name);
        }
    }

    failed.iter().for_each(|name| println!("failed: {name}"));
    println!("not started: {}", queue.waiting().count());
    println!("{passed} passed, {} failed", failed.len());
    let is_success = failed.is_empty() && !*stopped.borrow();
    Ok(if is_success { ExitCode::SUCCESS } else { ExitCode::from(101) })
}

/// The jobs have their own process groups, so the terminal's signals do not reach them.
fn on_signal() -> Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let mut signals = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            signals.recv().await;
            sender.send_replace(true);
        });
    }
    Ok(receiver)
}

async fn run(
    job: Job,
    log: NamedTempFile,
    options: Options,
    mut stopped: watch::Receiver<bool>,
) -> Ended {
    let started = Instant::now();
    let limit = Duration::from_secs(options.limit.unwrap_or(job.part.limit()));

    let result = tokio::select! {
        result = run_process(&job, (!options.is_live).then_some(&log)) => result,
        () = tokio::time::sleep(limit) => Err(anyhow::anyhow!("it has not ended within {limit:?}")),
        _ = stopped.changed() => Err(anyhow::anyhow!("the run was stopped before its end")),
    };
    Ended { job, result, duration: started.elapsed(), log }
}

/// Kills a test and its children when it is dropped. Each sandbox's watchdog then removes its cluster.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

async fn run_process(job: &Job, log: Option<&NamedTempFile>) -> Result<()> {
    let becomes_root = parts::needs_root(&job.name)
        && !geteuid().is_root()
        && RealNode::default().unavailable().is_none();
    let mut command =
        if becomes_root { ids::command(&job.binary).into() } else { Command::new(&job.binary) };
    // The harness would lose the captured output of a test that is killed.
    command.args(["--include-ignored", "--exact", "--nocapture"]).args(&job.tests);
    command.current_dir(env!("CARGO_MANIFEST_DIR")).stdin(Stdio::null()).process_group(0);
    command.env("REPRIEVE_TEST_CONTROL_PLANE", "pinned");
    command.env("REPRIEVE_TEST_REAL_NODES", job.real_nodes.to_string());
    if std::env::var_os("REPRIEVE_TEST_ALL").is_none_or(|it| it == "1") {
        command.env("REPRIEVE_TEST_ALL", "1").env("PROPTEST_CASES", "2000");
    }
    if let Some(log) = log.map(NamedTempFile::as_file) {
        command.stdout(log.try_clone()?).stderr(log.try_clone()?);
    }

    let mut child = command.spawn().context("cannot start it")?;
    let _group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).map(ProcessGroup);

    if becomes_root {
        ids::release(child.id().context("it has no PID")?)?;
    }

    let status = child.wait().await?;
    ensure!(status.success(), "it has ended with {status}");
    Ok(())
}

/// A test that lacks a prerequisite has not passed, and its time says nothing.
fn last_result(ended: &Ended, output: &str) -> LastResult {
    if ended.result.is_err() || output.contains("SKIPPED: needs") {
        return LastResult::Failed;
    }
    let unix_time = chrono::Utc::now().timestamp();
    LastResult::Passed { unix_time, seconds: ended.duration.as_secs() + 1 }
}

/// Uses the harness's format, so that `.ci/run` reads both alike.
fn report(Ended { job, result, duration, .. }: &Ended, output: &str) {
    let seconds = duration.as_secs_f64();

    if let Err(error) = result {
        println!("---- {} stdout ----\n{output}", job.name);
        println!("test {} ... FAILED <{seconds:.1}s> {error:#}", job.name);
    } else {
        output.lines().filter(|it| it.contains("SKIPPED: ")).for_each(|it| println!("{it}"));
        println!("test {} ... ok <{seconds:.1}s>", job.name);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::queue::tests::job;

    #[tokio::test]
    async fn a_hang_fails_like_an_error_and_nothing_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let history = History(dir.path().to_owned());
        let binary = dir.path().join("binary");
        let script =
            "#!/bin/sh\necho $4 >>\"$0.runs\"\ncase $4 in fails) exit 1;; hangs) sleep 60;; esac";
        fs::write(&binary, script).unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();

        for (name, limit, code) in
            [("fails", None, 101), ("passes", None, 0), ("hangs", Some(1), 101)]
        {
            let queue = Queue::whole(vec![Job { binary: binary.clone(), ..job(name, 1, 0) }], 1);
            let exit = all(queue, &history, Options { is_live: false, limit }).await.unwrap();

            assert_eq!(exit, ExitCode::from(code), "{name}");
            assert_eq!(history.read(name) == LastResult::Failed, code != 0, "{name}");
        }
        let runs = fs::read_to_string(binary.with_extension("runs")).unwrap();
        assert!(runs.starts_with("fails\npasses\n"), "{runs}");
    }
}
