//! Compares a mover behind the gateway with restic that uses the same S3 server directly.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::common::median;
use crate::files;
use crate::gateway::Gateway;
use crate::tools::run_checked;

/// Returns the seconds that a step takes, without the writes that earlier steps have left behind.
pub fn timed<T>(step: impl FnOnce() -> T) -> (f64, T) {
    rustix::fs::sync();
    let started = Instant::now();
    let result = step();
    (started.elapsed().as_secs_f64(), result)
}

fn gateway_mebibytes(gateway: &Gateway) -> Result<u64> {
    peak_mebibytes(&Path::new("/proc").join(gateway.process.id().to_string()))
}

/// Reads the peak memory of a process from its directory in `/proc`.
pub fn peak_mebibytes(process: &Path) -> Result<u64> {
    let status = fs::read_to_string(process.join("status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? >> 10)
}

/// Returns the seconds for the backup and for the restore.
fn restic_alone(gateway: &Gateway, site: &str, source: &Path) -> Result<[f64; 2]> {
    gateway.create_repository(site);
    let restic = |args: &[&str], root: &Path| {
        timed(|| run_checked(gateway.direct(site).arg("--quiet").args(args).current_dir(root))).0
    };
    let target = gateway.new_directory();
    let backup = restic(&["backup", "data"], source);
    let restore = restic(&["restore", "latest", "--verify", "--target=."], &target);
    fs::remove_dir_all(target)?;
    fs::remove_dir_all(gateway.files(site))?;
    Ok([backup, restore])
}

/// Returns the seconds for the backup and for the restore. Also returns the percentages of the volume's
/// size that two more backups add: of the same files, and of the restored ones.
fn with_movers(gateway: &Gateway, site: &str, source: &Path) -> Result<[f64; 4]> {
    gateway.create_repository(site);
    let (backup, content) =
        timed(|| gateway.mover(site, source, &[], &["backup", "--part=1"]).copied());
    let target = gateway.new_directory();
    let inventory = format!("--inventory={}", content.inventory.as_ref().context("no inventory")?);
    let (restore, ()) = timed(|| {
        gateway.mover(site, &target, &[], &["restore", &content.id, &inventory]).restored()
    });
    ensure!(
        files::digest(&target.join("data"))? == files::digest(&source.join("data"))?,
        "the files differ"
    );
    let added_by = |volume: &Path| -> Result<f64> {
        let (before, parent) =
            (files::size(&gateway.files(site))?, format!("--parent={}", content.id));
        gateway.mover(site, volume, &[], &["backup", &parent, "--part=2"]).copied();
        Ok(100.0 * (files::size(&gateway.files(site))? - before) as f64 / content.bytes as f64)
    };
    // The clone of a block device keeps its inodes and change times. One that is copied file by file does not.
    let (same, copied) = (added_by(source)?, added_by(&target)?);
    fs::remove_dir_all(target)?;
    fs::remove_dir_all(gateway.files(site))?;
    Ok([backup, restore, same, copied])
}

pub fn compare(
    name: &str,
    rounds: usize,
    fill: impl Fn(&Path) -> std::io::Result<()>,
) -> Result<()> {
    let gateway = Gateway::start().context("the S3 server is unavailable")?;
    let source = gateway.new_directory();
    fill(&source.join("data"))?;
    let mut all = vec![];
    for round in 0..rounds {
        let alone = restic_alone(&gateway, &format!("alone-{round}"), &source)?;
        all.push((alone, with_movers(&gateway, &format!("mover-{round}"), &source)?));
    }
    println!("{name}:");
    for (step, what, aim) in [(0, "verified backup", 1.3), (1, "restore", 1.2)] {
        println!(
            "  {what}: {:.1} s; restic alone {:.1} s; ratio {:.2} (aim: at most {aim})",
            median(all.iter().map(|(_, own)| own[step])),
            median(all.iter().map(|(alone, _)| alone[step])),
            median(all.iter().map(|(alone, own)| own[step] / alone[step])),
        );
    }
    let [same, copied] = [2, 3].map(|step| median(all.iter().map(|(_, own)| own[step])));
    println!(
        "  an unchanged volume uploads {same:.4}%, or {copied:.3}% with new inodes (aim: under 1%)"
    );
    println!("  gateway memory: {} MiB", gateway_mebibytes(&gateway)?);
    Ok(())
}

/// Backs up and restores 16 volumes at the same time.
pub fn gateway_memory() -> Result<()> {
    let gateway = Gateway::start().context("the S3 server is unavailable")?;
    let mut sites = vec![];
    for number in 0..16 {
        let (site, root) = (format!("site-{number}"), gateway.new_directory());
        files::mixed(&root.join("data"), 128, number)?;
        gateway.create_repository(&site);
        sites.push((site, root));
    }
    std::thread::scope(|threads| {
        for (site, root) in &sites {
            threads.spawn(|| {
                let content = gateway.mover(site, root, &[], &["backup"]).copied();
                gateway
                    .mover(site, &gateway.new_directory(), &[], &["restore", &content.id])
                    .restored();
            });
        }
    });
    println!(
        "16 movers of 128 MiB: gateway memory {} MiB (aim: below 512)",
        gateway_mebibytes(&gateway)?
    );
    Ok(())
}
