//! The `--with-data` scenario. PostgreSQL tenants lose their cluster and every disk, and come back from
//! the backup store alone. The evidence is the rows in their databases.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use super::files;
use super::real_cluster::{Cluster, retry};
use super::show::{Narrator, number, seconds};
use crate::sandbox::process::watchdog::{self, Watchdog};
use crate::sandbox::{RealNode, ids};

/// Each tenant, and the number of rows that it starts with.
const TENANTS: [(&str, usize); 3] = [("acme", 50_000), ("bolt", 20_000), ("cork", 1000)];
const APP: &str = include_str!("postgres.yaml");

type Rows = BTreeSet<String>;

/// Runs the scenario and returns whether all checks passed.
pub(super) async fn run(show: &mut Narrator) -> Result<bool> {
    if let Some(reason) = RealNode::default().unavailable() {
        bail!("{reason}");
    }
    show.title("Data recovery demo: PostgreSQL tenants on a real Kubernetes node");
    let storage = Storage::create()?;
    let old = Cluster::start(Some(&storage.path)).await?;
    let before = match back_up(show, &old).await {
        Ok(rows) => rows,
        Err(error) => return old.report(show, error),
    };
    show.step(3, "Destroy the cluster, its volumes and its snapshots");
    old.stop()?;
    let disks = storage.path.join("disks");
    let volumes = fs::read_dir(disks.join("volumes"))?.count();
    ids::remove_dir(&disks).context("cannot delete the disks")?;
    show.remark(&format!("{volumes} volumes were deleted. Only the bucket and the keys remain."));
    let new = Cluster::start(Some(&storage.path)).await?;
    let took = match restore(show, &new, &before).await {
        Ok(took) => took,
        Err(error) => return new.report(show, error),
    };
    if let Err(error) = files::recover(show, &new, 6).await {
        return new.report(show, error);
    }
    new.stop()?;
    show.summary(&format!("All {} checks passed in {}.", show.claims(), seconds(show.elapsed())));
    let rows = number(before.iter().map(Rows::len).sum());
    show.line(format!("{rows} rows came back from the backup store in {}.", seconds(took)));
    Ok(true)
}

/// Creates the tenants and backs them up. Returns the rows that each had before its backup.
async fn back_up(show: &mut Narrator, cluster: &Cluster) -> Result<Vec<Rows>> {
    show.step(1, "Start three tenants, each with PostgreSQL and a client that keeps writing");
    for (tenant, _) in TENANTS {
        cluster.create_site(tenant).await?;
        let (app, what) = (APP.replace("acme", tenant), format!("the App of {tenant} is created"));
        retry(show, &what, async || cluster.apply(&app).await).await?;
    }
    let mut all = vec![];
    for (tenant, rows) in TENANTS {
        let create = format!(
            "create table orders (id text primary key); \
             insert into orders select gen_random_uuid() from generate_series(1, {rows})"
        );
        let what = format!("the database of {tenant} is running");
        retry(show, &what, async || sql(cluster, tenant, &create).await).await?;
        let found = rows_of(cluster, tenant).await?;
        let claim = format!("{tenant} has {} rows", number(found.len()));
        show.check(found.len() >= rows, claim, rows, found.len())?;
        all.push(found);
    }
    show.step(2, "Back up every Site with its data, while the clients write");
    cluster.plugin(show, "admin", &["backup", "site-acme", "site-bolt", "site-cork"]).await?;
    let backups: Value = serde_json::from_str(&cluster.kubectl(&["get", "bkp", "-o=json"]).await?)?;
    for backup in backups["items"].as_array().into_iter().flatten() {
        let tenant = backup["spec"]["siteRef"]["name"].as_str().unwrap_or_default();
        let mut conditions = backup["status"]["conditions"].as_array().into_iter().flatten();
        let stored = conditions.find(|it| it["type"] == "DataStored").unwrap_or(&Value::Null);
        let claim = format!("{tenant}: {}", stored["message"].as_str().unwrap_or_default());
        show.check(stored["status"] == "True", claim, "DataStored", stored)?;
    }
    Ok(all)
}

/// Restores every Site, compares the rows, and returns the duration of the restore.
async fn restore(show: &mut Narrator, cluster: &Cluster, before: &[Rows]) -> Result<Duration> {
    show.step(4, "Restore all Sites into a new cluster");
    let volumes = cluster.kubectl(&["get", "pv", "-o=name"]).await?;
    show.check(volumes.trim().is_empty(), "the new cluster has no volume", "none", &volumes)?;
    let started = Instant::now();
    cluster.plugin(show, "carol", &["restore", "all", "--from=store"]).await?;
    let took = started.elapsed();
    show.step(5, "Look for every row from before the backup");
    for ((tenant, _), before) in TENANTS.into_iter().zip(before) {
        let after = before.intersection(&rows_of(cluster, tenant).await?).count();
        let claim =
            format!("{tenant}: {} rows before, {} after", number(before.len()), number(after));
        show.check(after == before.len(), claim, before.len(), after)?;
    }
    Ok(took)
}

/// The directory with the disks, the bucket and the keys. It outlives the first cluster.
struct Storage {
    path: PathBuf,
    _removes_it: Watchdog,
}

impl Storage {
    fn create() -> Result<Self> {
        let path =
            std::env::temp_dir().join(format!("reprieve-demo-storage-{}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        watchdog::mark(&path)?;
        let program = std::env::current_exe().context("cannot find the path of this binary")?;
        Ok(Self { _removes_it: Watchdog::start(&program, &path)?, path })
    }
}

async fn sql(cluster: &Cluster, tenant: &str, statement: &str) -> Result<String> {
    cluster.kubectl(&["exec", "-n", tenant, "db-0", "--", "psql", "-Atc", statement]).await
}

async fn rows_of(cluster: &Cluster, tenant: &str) -> Result<Rows> {
    Ok(sql(cluster, tenant, "select id from orders").await?.lines().map(str::to_owned).collect())
}
