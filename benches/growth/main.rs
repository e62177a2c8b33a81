//! Measures how each operation scales with the fleet: duration, CPU time of the API server and the
//! operator, and the operator's requests and memory.
//!
//! `cargo bench --bench growth -- --sites 100,1000,10000 --json growth.json`

mod commands;
#[path = "../common/mod.rs"]
mod common;
mod meter;
mod serving;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chrono::{Timelike as _, Utc};
use clap::Parser;
use kube::{Client, ResourceExt as _};
use reprieve::api::{Backup, names};
use reprieve::sandbox::{Operator, Options, Sandbox};
use serde_json::{Value, json};

use common::fleet::{
    back_up, create_backups, create_fleet, name, restore_all, until_ready, until_settled,
};
use common::unrelated_client::UnrelatedClient;
use common::{Count, REPRIEVE, STOP_TIMEOUT, in_parallel, patch, post, status_when};
use meter::{Cost, Meter};

/// Number of Sites in the DeletionRequest, regardless of the fleet size.
const DELETED: usize = 2;
/// Number of groups in which the backups of one schedule start.
const GROUPS: usize = 5;
const IDLE: Duration = Duration::from_secs(20);
/// Uses a realistic lease duration. The sandbox default suits tests that kill the operator.
const LEASE: [&str; 1] = ["--leader-elect-lease-duration=15s"];

/// Measure how each operation scales with the fleet.
#[derive(Debug, Parser)]
struct Args {
    /// Fleet sizes. Each runs in a separate cluster.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,10000")]
    sites: Vec<usize>,
    /// Objects per Site, in addition to those that Kubernetes creates.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(4..=20))]
    objects: u8,
    /// Give each Site a ClusterRole and a ClusterRoleBinding, which its backups save.
    #[arg(long)]
    shared: bool,
    /// Stop after measuring `kubectl reprieve status`.
    #[arg(long)]
    status_only: bool,
    /// Instead, give each Site a Pod and a Service, and measure the verdicts on tenants.
    #[arg(long)]
    serving: bool,
    /// After the first backup, time the commands of the plugin, and stop.
    #[arg(long)]
    commands: bool,
    /// Stop after measuring the backups.
    #[arg(long)]
    backups_only: bool,
    /// Stop before the restore.
    #[arg(long)]
    no_restore: bool,
    /// Also measure the writes of a scheduled round alone, as dry runs without the operator.
    #[arg(long)]
    writes: bool,
    /// After the nightly backup, change every Site and back it up again.
    #[arg(long)]
    all_changed: bool,
    /// Write the results to this JSON file, including requests by verb and kind.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Operator binary, to measure another build.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: PathBuf,
    /// The plugin whose commands are timed.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_kubectl-reprieve"))]
    plugin: PathBuf,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut bench = Bench { args: Args::parse(), costs: vec![] };
    ensure!(
        bench.args.sites.iter().all(|sites| *sites >= GROUPS),
        "--sites must be at least {GROUPS}"
    );
    println!("{}", Cost::HEADER);
    for sites in bench.args.sites.clone() {
        let result = match bench.args.serving {
            true => bench.serving(sites).await,
            false => bench.fleet(sites).await,
        };
        result.with_context(|| format!("{sites} Sites"))?;
    }
    Ok(())
}

async fn change(client: &Client, sites: impl Iterator<Item = usize>, text: &str) -> Result<()> {
    in_parallel(sites.map(|site| {
        let path = format!("/api/v1/namespaces/{}/configmaps/config-0", name(site));
        patch(client, path, json!({"data": {"changed": text}}))
    }))
    .await
}

async fn bind_roles(client: &Client, sites: usize) -> Result<()> {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

    in_parallel((0..sites).map(name).map(async |name| {
        let rules = json!([{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]);
        let binding = json!({
            "metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "namespace": name, "name": "default"}],
        });
        post(
            client,
            format!("{RBAC}/clusterroles"),
            json!({"metadata": {"name": name}, "rules": rules}),
        )
        .await?;
        post(client, format!("{RBAC}/clusterrolebindings"), binding).await
    }))
    .await
}

/// Makes each Site due, creates its Backup, and writes both statuses. No round that has a Backup for each Site can be faster.
async fn only_writes(client: &Client, sites: usize) -> Result<()> {
    in_parallel((0..sites).map(name).map(async |name| {
        let status = |kind: &str, field: &str| {
            patch(client, format!("{REPRIEVE}/{kind}/{name}/status?dryRun=All"), json!({"status": {field: "2000-01-01T00:00:00Z"}}))
        };
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": format!("{name}-next")},
            "spec": {"siteRef": {"name": name}},
        });
        status("sites", "lastScheduleTime").await?;
        post(client, format!("{REPRIEVE}/backups?dryRun=All"), backup).await?;
        status("backups", "completionTime").await?;
        status("sites", "nextBackupTime").await
    }))
    .await
}

struct Bench {
    args: Args,
    costs: Vec<Cost>,
}

impl Bench {
    /// Prints and saves each result immediately, because a full run takes a long time.
    fn record(&mut self, mut cost: Cost) -> Result<()> {
        if let Some(previous) =
            self.costs.iter().rfind(|it| it.job == cost.job && it.sites != cost.sites)
        {
            cost.compare(previous);
        }
        println!("{}", cost.row());
        self.costs.push(cost);
        let Some(file) = &self.args.json else { return Ok(()) };
        fs::write(file, format!("{:#}\n", json!(self.costs)))
            .with_context(|| format!("cannot write {}", file.display()))
    }

    async fn cluster(&self) -> Result<Sandbox> {
        let sandbox = Sandbox::start(Options::new(&self.args.operator)).await?;
        sandbox.install().await?;
        sandbox.keep_backups_for_a_year().await?;
        Ok(sandbox)
    }

    async fn fleet(&mut self, sites: usize) -> Result<()> {
        let sandbox = self.cluster().await?;
        let client = sandbox.admin();
        // A daily schedule that does not fire during the run.
        let schedule = format!("0 {} * * *", (Utc::now().hour() + 12) % 24);
        create_fleet(&client, sites, self.args.objects.into(), Some(&schedule)).await?;
        if self.args.shared {
            bind_roles(&client, sites).await?;
        }
        until_settled(&client, sites).await?;
        let meter = Meter::start(&sandbox, None)?;
        let mut operator = sandbox.start_operator(&LEASE).await?;
        until_ready(&client, sites).await?;
        self.record(meter.stop("ready", sites, &operator)?)?;
        self.status(&sandbox, &operator, sites).await?;
        if self.args.status_only {
            return Ok(());
        }

        let meter = Meter::start(&sandbox, Some(&operator))?;
        back_up(&client, sites).await?;
        self.record(meter.stop("backup", sites, &operator)?)?;
        if self.args.commands {
            return commands::time_all(&sandbox, &self.args.plugin, sites).await;
        }
        self.nightly_backup(&sandbox, &operator, sites).await?;
        if self.args.writes {
            let meter = Meter::start(&sandbox, Some(&operator))?;
            only_writes(&sandbox.client_for(&sandbox.operator_kubeconfig()).await?, sites).await?;
            self.record(meter.stop("writes", sites, &operator)?)?;
        }
        if self.args.all_changed {
            self.all_changed(&sandbox, &operator, sites).await?;
        }
        self.backup_on_change(&sandbox, &operator, sites).await?;
        if self.args.backups_only {
            return Ok(());
        }

        operator.process_mut().stop(STOP_TIMEOUT)?;
        let operator = self.start(&sandbox, sites).await?;
        let meter = Meter::start(&sandbox, Some(&operator))?;
        tokio::time::sleep(IDLE).await;
        self.record(meter.stop("idle", sites, &operator)?)?;
        self.refusal(&sandbox, &operator, sites).await?;
        self.deletion(&sandbox, &operator, sites).await?;
        drop(operator);
        if self.args.no_restore {
            return Ok(());
        }

        // Simulate a lost cluster by moving its store to an empty one.
        let empty = self.cluster().await?;
        fs::rename(sandbox.store_dir(), empty.store_dir())?;
        // Remove the owner, so that the takeover does not distort the results of large fleets only.
        let _ = fs::remove_dir_all(empty.store_dir().join("owner"));
        sandbox.stop()?;
        let operator = empty.start_operator(&LEASE).await?;
        let unrelated = UnrelatedClient::start(&empty, "bystander").await?;
        let meter = Meter::start(&empty, Some(&operator))?;
        restore_all(&empty.admin(), sites - DELETED).await?;
        self.record(meter.stop_with_latency(unrelated, "restore", sites, &operator).await?)
    }

    async fn status(&mut self, sandbox: &Sandbox, operator: &Operator, sites: usize) -> Result<()> {
        let plugin = env!("CARGO_BIN_EXE_kubectl-reprieve");
        let mut command = sandbox.command(plugin, &sandbox.admin_kubeconfig());
        command.arg("status");

        let meter = Meter::start(sandbox, Some(operator))?;
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let shown = String::from_utf8_lossy(&output.stdout);
        ensure!(shown.contains(&format!("{sites} tenants: ")), "status has no verdicts: {shown}");
        self.record(meter.stop("status", sites, operator)?)
    }

    /// Measures scheduled backups of all Sites, group by group, after 1% of them changed. Making a
    /// Site due costs one extra write. A real night would delete an old Backup instead.
    async fn nightly_backup(
        &mut self,
        sandbox: &Sandbox,
        operator: &Operator,
        sites: usize,
    ) -> Result<()> {
        let client = sandbox.client_for(&sandbox.operator_kubeconfig()).await?;
        let admin = sandbox.admin();
        change(&admin, (0..sites).step_by(100), "today").await?;
        let verified = Count::start(&admin, Backup::is_verified);
        verified.reaches(sites).await?;
        let unrelated = UnrelatedClient::start(sandbox, "bystander").await?;
        let meter = Meter::start(sandbox, Some(operator))?;
        for group in 0..GROUPS {
            let end = (group + 1) * sites / GROUPS;
            in_parallel((group * sites / GROUPS..end).map(|site| {
                let long_ago = json!({"status": {"lastScheduleTime": "2000-01-01T00:00:00Z"}});
                patch(&client, format!("{REPRIEVE}/sites/{}/status", name(site)), long_ago)
            }))
            .await?;
            verified.reaches(sites + end).await?;
        }
        self.record(meter.stop_with_latency(unrelated, "night", sites, operator).await?)
    }

    /// Measures one scan, and the backups of the 1% of the Sites that it finds changed.
    async fn backup_on_change(
        &mut self,
        sandbox: &Sandbox,
        operator: &Operator,
        sites: usize,
    ) -> Result<()> {
        let client = sandbox.admin();
        let set_interval = |seconds: u64| {
            let spec = json!({"spec": {"backupOnChange": {"intervalSeconds": seconds}}});
            patch(&client, format!("{REPRIEVE}/deletionpolicies/default"), spec)
        };
        let verified = Count::start(&client, |backup: &Backup| {
            backup.is_verified() && backup.labels().contains_key(names::LABEL_ON_CHANGE)
        });

        // After this pause, the shorter interval makes the scan and the backups due at once.
        tokio::time::sleep(Duration::from_secs(60)).await;
        change(&client, (0..sites).step_by(100), "this hour").await?;
        let meter = Meter::start(sandbox, Some(operator))?;
        set_interval(60).await?;
        verified.reaches(sites.div_ceil(100)).await?;
        let cost = meter.stop("on change", sites, operator)?;
        set_interval(3600).await?;

        let first = self.costs.iter().rfind(|it| it.job == "backup").context("no first backup")?;
        let share = cost.share_of(first);
        self.record(cost)?;
        println!("          {share} of the first backup (aims: 0.1 and 0.02)");
        Ok(())
    }

    async fn all_changed(
        &mut self,
        sandbox: &Sandbox,
        operator: &Operator,
        sites: usize,
    ) -> Result<()> {
        let client = sandbox.admin();
        change(&client, 0..sites, "again").await?;
        let verified = Count::start(&client, Backup::is_verified);
        verified.reaches(2 * sites).await?;
        let meter = Meter::start(sandbox, Some(operator))?;
        create_backups(&client, sites, "-changed", None).await?;
        verified.reaches(3 * sites).await?;
        self.record(meter.stop("changed", sites, operator)?)
    }

    /// Measures the time from process start until the operator has reconciled a Site that changed
    /// while it was down.
    async fn start(&mut self, sandbox: &Sandbox, sites: usize) -> Result<Operator> {
        let (client, last) = (sandbox.admin(), format!("{REPRIEVE}/sites/{}", name(sites - 1)));
        patch(&client, last.clone(), json!({"spec": {"tenant": {"name": "Renamed"}}})).await?;
        let meter = Meter::start(sandbox, None)?;
        let operator = sandbox.start_operator(&LEASE).await?;
        status_when(&client, &last, |status| status["observedGeneration"] == 2).await?;
        self.record(meter.stop("start", sites, &operator)?)?;
        Ok(operator)
    }

    /// Measures the refusal of a request that passes up to 1,000 Site IDs as App IDs.
    async fn refusal(
        &mut self,
        sandbox: &Sandbox,
        operator: &Operator,
        sites: usize,
    ) -> Result<()> {
        let (client, path) = (sandbox.admin(), format!("{REPRIEVE}/deletionrequests"));
        let ids: Vec<String> = (0..sites.min(1000)).map(|site| format!("site-{site}")).collect();
        let request = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "wrong"},
            "spec": {"target": {"kind": "App", "ids": ids}, "reason": "a benchmark"},
        });
        let meter = Meter::start(sandbox, Some(operator))?;
        post(&client, path.clone(), request).await?;
        status_when(&client, &format!("{path}/wrong"), |status| status["state"] == "Refused")
            .await?;
        self.record(meter.stop("refusal", sites, operator)?)
    }

    async fn deletion(
        &mut self,
        sandbox: &Sandbox,
        operator: &Operator,
        sites: usize,
    ) -> Result<()> {
        let (client, path) = (sandbox.admin(), format!("{REPRIEVE}/deletionrequests/some"));
        let reaches = async |state: &str| {
            let ends = [state, "Refused", "Cancelled"];
            let has_state = |status: &Value| ends.iter().any(|end| status["state"] == *end);
            let status = status_when(&client, &path, has_state).await?;
            ensure!(status["state"] == state, "the request ended early: {}", status["message"]);
            Ok(status)
        };
        let ids: Vec<String> = (0..DELETED).map(|site| format!("site-{site}")).collect();
        let request = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "some"},
            "spec": {"target": {"kind": "Site", "ids": ids}, "reason": "a benchmark", "retentionSeconds": 10},
        });
        let meter = Meter::start(sandbox, Some(operator))?;
        post(&client, format!("{REPRIEVE}/deletionrequests"), request).await?;
        let planned = reaches("AwaitingApproval").await?;
        self.record(meter.stop("dry run", sites, operator)?)?;

        let digest = planned["plan"]["digest"].as_str().context("the plan has no digest")?;
        let meter = Meter::start(sandbox, Some(operator))?;
        for name in ["bob", "carol"] {
            let approver = sandbox.client_for(&sandbox.user(name, &["system:masters"])?).await?;
            let approval =
                json!({format!("approval.reprieve.dev/{name}"): format!("{digest} {name}")});
            patch(&approver, path.clone(), json!({"metadata": {"annotations": approval}})).await?;
        }
        // The retention window starts when every Site is backed up and scaled down.
        status_when(&client, &path, |status| status["retention"].is_object()).await?;
        self.record(meter.stop("hold", sites, operator)?)?;

        reaches("Purging").await?;
        let meter = Meter::start(sandbox, Some(operator))?;
        reaches("Completed").await?;
        self.record(meter.stop("purge", sites, operator)?)
    }
}
