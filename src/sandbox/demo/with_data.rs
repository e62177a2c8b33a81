//! The `--with-data` scenario. PostgreSQL tenants lose their cluster and every disk, and come back from
//! the backup store alone. The evidence is the rows in their databases.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use super::keep_logs;
use super::show::{FailedCheck, Narrator, Polled, number, seconds};
use crate::kinds::names;
use crate::sandbox::process::output;
use crate::sandbox::wait::WAIT_TIMEOUT;
use crate::sandbox::{Options, Progress, RealNode, Sandbox};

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
    let old = Cluster::start(&storage.0).await?;
    let before = match back_up(show, &old).await {
        Ok(rows) => rows,
        Err(error) => return old.report(show, error),
    };
    show.step(3, "Destroy the cluster, its volumes and its snapshots");
    old.0.stop()?;
    let disks = storage.0.join("disks");
    let volumes = fs::read_dir(disks.join("volumes"))?.count();
    fs::remove_dir_all(&disks).context("cannot delete the disks")?;
    show.remark(&format!("{volumes} volumes were deleted. Only the bucket and the keys remain."));
    let new = Cluster::start(&storage.0).await?;
    let took = match restore(show, &new, &before).await {
        Ok(took) => took,
        Err(error) => return new.report(show, error),
    };
    new.0.stop()?;
    show.summary(&format!("All {} checks passed in {}.", show.claims(), seconds(show.elapsed())));
    let rows = number(before.iter().map(Rows::len).sum());
    show.line(format!("{rows} rows came back from the backup store in {}.", seconds(took)));
    Ok(true)
}

/// Creates the tenants and backs them up. Returns the rows that each had before its backup.
async fn back_up(show: &mut Narrator, cluster: &Cluster) -> Result<Vec<Rows>> {
    show.step(1, "Start three tenants, each with PostgreSQL and a client that keeps writing");
    for (tenant, _) in TENANTS {
        let spec = json!({ "id": format!("site-{tenant}"), "tenant": { "name": tenant }, "data": { "store": true } });
        let site = json!({ "apiVersion": names::API_VERSION, "kind": "Site", "metadata": { "name": tenant }, "spec": spec });
        cluster.create(&site.to_string()).await?;
        let (app, what) = (APP.replace("acme", tenant), format!("the App of {tenant} is created"));
        retry(show, &what, async || cluster.create(&app).await).await?;
    }
    let mut all = vec![];
    for (tenant, rows) in TENANTS {
        let create = format!(
            "create table orders (id text primary key); \
             insert into orders select gen_random_uuid() from generate_series(1, {rows})"
        );
        let what = format!("the database of {tenant} is running");
        retry(show, &what, async || cluster.sql(tenant, &create).await).await?;
        let found = cluster.rows(tenant).await?;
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
    let binding = [
        "create",
        "clusterrolebinding",
        "carol",
        "--clusterrole=reprieve-restorer",
        "--user=carol",
    ];
    cluster.kubectl(&binding).await?;
    let volumes = cluster.kubectl(&["get", "pv", "-o=name"]).await?;
    show.check(volumes.trim().is_empty(), "the new cluster has no volume", "none", &volumes)?;
    let started = Instant::now();
    cluster.plugin(show, "carol", &["restore", "all"]).await?;
    let took = started.elapsed();
    show.step(5, "Look for every row from before the backup");
    for ((tenant, _), before) in TENANTS.into_iter().zip(before) {
        let after = before.intersection(&cluster.rows(tenant).await?).count();
        let claim =
            format!("{tenant}: {} rows before, {} after", number(before.len()), number(after));
        show.check(after == before.len(), claim, before.len(), after)?;
    }
    Ok(took)
}

async fn retry(
    show: &Narrator,
    what: &str,
    attempt: impl AsyncFn() -> Result<String>,
) -> Result<()> {
    let poll = async || {
        let Err(error) = attempt().await else { return Ok(Polled::Done(())) };
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(Polled::Pending(0, 1, format!("{error:#}")))
    };
    show.wait(what, poll).await
}

/// The directory with the disks, the bucket and the keys. It outlives the first cluster.
struct Storage(PathBuf);

impl Storage {
    fn create() -> Result<Self> {
        let path =
            std::env::temp_dir().join(format!("reprieve-demo-storage-{}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

struct Cluster(Sandbox);

impl Cluster {
    async fn start(storage: &Path) -> Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this binary")?;
        let options = Options { progress: Progress::Visible, ..Options::new(program) };
        let node = RealNode { storage: Some(storage.to_owned()), ..RealNode::default() };
        let sandbox = Sandbox::start_with_real_node(options, node).await?;
        // The tenants' clients write a file there.
        let ledger = sandbox.dir().join("ledger");
        fs::create_dir(&ledger)?;
        fs::set_permissions(&ledger, fs::Permissions::from_mode(0o777))?;
        sandbox.install_chart(&[]).await?;
        sandbox.keep_backups_for_a_year().await?;
        Ok(Self(sandbox))
    }

    /// Prints a failed check and returns false. Any other error is passed on.
    fn report(&self, show: &Narrator, error: anyhow::Error) -> Result<bool> {
        let logs = keep_logs(&self.0, false)?;
        let Some(broken) = error.downcast_ref::<FailedCheck>() else {
            return Err(error.context(format!("the demo failed; the logs are in {logs}")));
        };
        show.print_failure(broken);
        eprintln!("error: a check failed; the logs are in {logs}");
        Ok(false)
    }

    async fn kubectl(&self, args: &[&str]) -> Result<String> {
        finish(self.0.command(self.0.kubectl(), &self.0.admin_kubeconfig()), args).await
    }

    async fn create(&self, manifest: &str) -> Result<String> {
        let file = self.0.dir().join("manifest.yaml");
        fs::write(&file, manifest)?;
        self.kubectl(&["create", "-f", &file.to_string_lossy()]).await
    }

    async fn sql(&self, tenant: &str, statement: &str) -> Result<String> {
        self.kubectl(&["exec", "-n", tenant, "db-0", "--", "psql", "-Atc", statement]).await
    }

    async fn rows(&self, tenant: &str) -> Result<Rows> {
        Ok(self.sql(tenant, "select id from orders").await?.lines().map(str::to_owned).collect())
    }

    /// Prints and runs `kubectl reprieve …` as this user.
    async fn plugin(&self, show: &Narrator, user: &str, args: &[&str]) -> Result<()> {
        show.command(user, &format!("kubectl reprieve {}", args.join(" ")));
        let kubeconfig =
            if user == "admin" { self.0.admin_kubeconfig() } else { self.0.user(user, &[])? };
        let mut plugin = self.0.command(&self.0.reprieve, &kubeconfig);
        // The binary acts as the plugin when it is invoked under the plugin's name.
        plugin.arg0("kubectl-reprieve");
        let _waiting = Progress::Visible.wait("waiting for the command");
        let result = tokio::time::timeout(WAIT_TIMEOUT, finish(plugin, args)).await;
        result.context("the command did not finish")?.map(drop)
    }
}

async fn finish(mut command: Command, args: &[&str]) -> Result<String> {
    command.args(args);
    tokio::task::spawn_blocking(move || output(&mut command)).await?
}
