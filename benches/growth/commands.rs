//! Times each command of the plugin that needs no real node, in a fleet that has its backups.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams};
use reprieve::sandbox::Sandbox;

use crate::common::fleet::name;

/// `SITE` and `ID` stand for one Site. Its first Backup has its name.
const READING: [&str; 17] = [
    "status",
    "doctor",
    "timeline",
    "timeline SITE",
    "explain site/SITE",
    "history",
    "legal-hold",
    "bin ls",
    "backup ls",
    "backup ls --store",
    "backup ls SITE",
    "backup show SITE",
    "diff SITE",
    "plan site/SITE",
    "restore site ID --dry-run",
    "undo --since TIME --site SITE --dry-run",
    "restore all --dry-run",
];

const WRITING: [&str; 10] = [
    "restore site ID --yes",
    "backup SITE",
    "request site/SITE --reason=timing --name=first --yes",
    "cancel first",
    "release site/SITE --reason=timing --name=second --yes",
    "cancel second",
    "legal-hold ID --reason=timing",
    "legal-hold ID --lift",
    "inspect ID --keep=1m",
    "unfreeze --reason=timing",
];

pub async fn time_all(sandbox: &Sandbox, plugin: &Path, sites: usize) -> Result<()> {
    let site = name(sites / 2);
    let maps = Api::<ConfigMap>::namespaced(sandbox.admin(), &site);
    let time = reprieve::api::Time::from(chrono::Utc::now()).to_string();
    maps.delete("config-0", &DeleteParams::default()).await?;

    for line in READING.into_iter().chain(WRITING) {
        let mut command = sandbox.command(plugin, &sandbox.admin_kubeconfig());
        command.args(
            line.replace("SITE", &site)
                .replace("TIME", &time)
                .replace("ID", &format!("site-{}", sites / 2))
                .split(' '),
        );

        let started = Instant::now();
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let seconds = started.elapsed().as_secs_f64();

        // `doctor` exits with 3 in a sandbox, and `restore all` if no Site is lost.
        let may_object = ["doctor", "restore all --dry-run"].contains(&line);
        ensure!(
            output.status.success() || may_object && output.status.code() == Some(3),
            "{line}: {output:?}"
        );
        let miss = if seconds > 2.0 && READING.contains(&line) { " (aim: 2 s)" } else { "" };
        println!("{sites:>6} Sites {seconds:>6.1} s  {line}{miss}");
    }
    Ok(())
}
