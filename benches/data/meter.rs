//! Measures the duration of a job and, with `perf`, the CPU time of each program on the machine.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::tools::run_checked;

const SAMPLES_PER_SECOND: f64 = 100.0;

/// Each group, and how the names of its programs begin. The first match wins.
const GROUPS: [(&str, &[&str]); 13] = [
    ("idle", &["swapper"]),
    ("operator", &["reprieve run"]),
    ("gateway", &["reprieve gateway"]),
    ("movers", &["reprieve"]),
    ("restic", &["restic"]),
    ("Velero", &["velero", "aws"]),
    ("S3 server", &["versitygw"]),
    ("control plane", &["kube-", "etcd", "kwok", "csi-", "snapshot-", "local-path"]),
    ("test driver", &["csi", "cp"]),
    ("Pod starts", &["kubelet", "containerd", "runc", "crun", "pause", "mount", "umount"]),
    ("Pod starts", &["policies", "nft", "loopback", "host-local", "ptp", "portmap"]),
    ("kernel threads", &["kworker", "ksoftirqd", "jbd2", "rcu_", "kswapd", "kcompactd"]),
    ("benchmark", &["data-", "perf"]),
];

/// Runs a job, prints its cost and returns its seconds. `profiles` is a directory for perf's samples.
pub async fn measure(
    name: &str,
    profiles: Option<&Path>,
    job: impl Future<Output = Result<()>>,
) -> Result<f64> {
    rustix::fs::sync();
    let file = profiles.map(|it| it.join(name.replace(' ', "-")));
    let record = |file: &Path| {
        let mut perf = Command::new("perf");
        perf.args(["record", "--quiet", "--all-cpus", "--no-buildid", "--event=cpu-clock"]);
        // The recording ends when the input of `cat` is closed.
        perf.arg(format!("--freq={SAMPLES_PER_SECOND}")).arg("--output").arg(file).arg("cat");
        perf.stdin(Stdio::piped()).spawn().context("--cpu needs the program perf")
    };
    let perf = file.as_deref().map(record).transpose()?;

    let started = Instant::now();
    job.await?;
    let seconds = started.elapsed().as_secs_f64();
    println!("  {name}: {seconds:.1} s");

    if let Some((mut perf, file)) = perf.zip(file) {
        ensure!(perf.wait()?.success(), "perf cannot write {}", file.display());
        println!("    CPU seconds: {}", cpu_seconds(&file));
    }
    Ok(seconds)
}

fn cpu_seconds(file: &Path) -> String {
    let samples = run_checked(Command::new("perf").args(["script", "-Fcomm,pid", "-i"]).arg(file));
    let mut threads = BTreeMap::<_, f64>::new();
    for thread in samples.lines().filter_map(|line| line.trim().rsplit_once(' ')) {
        *threads.entry(thread).or_default() += 1.0 / SAMPLES_PER_SECOND;
    }

    let mut groups = BTreeMap::<_, f64>::new();
    for ((thread, process), seconds) in threads {
        let program = program_of(process).unwrap_or(thread.to_owned());
        let group = GROUPS.iter().find(|(_, all)| all.iter().any(|it| program.starts_with(it)));
        *groups.entry(group.map_or("other", |it| it.0)).or_default() += seconds;
    }

    let mut groups = Vec::from_iter(groups);
    groups.sort_by(|a, b| b.1.total_cmp(&a.1));
    Vec::from_iter(groups.iter().map(|(name, seconds)| format!("{name} {seconds:.1}"))).join(", ")
}

/// Returns the program and the first argument of a running process, whose threads have other names.
fn program_of(process: &str) -> Option<String> {
    let command = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
    let mut words = command.split('\0');
    Some(format!("{} {}", words.next()?.rsplit('/').next()?, words.next()?))
}
