//! Backs up new Sites and those whose objects differ from their last backup, and reports how long changes have
//! been unsaved. It reads only caches and the inventory's digests, so an unchanged Site causes no request.

pub(super) mod decide;

use std::collections::HashMap;
use std::time::Duration;

use kube::{Api, ResourceExt};
use prometheus_client::metrics::gauge::Gauge;

use self::decide::{Decision, Facts, decide};
use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::cluster::{
    Context, Error, EventRecord, Loop, Result, Shutdown, clock_skew, create_if_absent, repeat,
};
use crate::fleet::Fleet;
use crate::fleet::facts::Scan;
use crate::fleet::inventory::Inventories;
use crate::kinds::{Reason, Time};
use crate::store::pins::Pins;
use crate::store::{Store, layout};

const TICK: Duration = Duration::from_secs(5);
/// Each pass starts at most this many backups, which spreads those after a rollout to the whole fleet.
const MAX_STARTS: usize = 100;
/// How often the overdue Sites get an event, and how many of them.
const WARNING_SECONDS: i64 = 900;
const MAX_WARNINGS: usize = 20;

metrics! {
    pub struct OnChangeMetrics {
        /// The longest time since the objects of an active Site with backupOnChange were known to be in a backup
        longest: Gauge = "longest_unsaved_seconds",
        /// Sites with backupOnChange whose objects were last known to be in a backup more than two intervals ago
        overdue: Gauge = "sites_unsaved",
    } {}
}

impl ControllerMetrics for OnChangeMetrics {
    fn clear(&self) {
        self.longest.set(0);
        self.overdue.set(0);
    }
}

#[derive(Default)]
struct Scans {
    last: Option<Scan>,
    matched: Option<Scan>,
}

struct OnChange {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    inventories: Inventories,
    scans: HashMap<String, Scans>,
    /// When each Site last got a workload or a PVC.
    deployed: HashMap<String, Time>,
    has_asked_for_scan: bool,
    last_warning: Time,
}

pub async fn run(
    ctx: Context,
    store: Store,
    fleet: Fleet,
    inventories: Inventories,
    down: Shutdown,
) {
    let state = OnChange {
        ctx: ctx.clone(),
        store,
        fleet,
        inventories,
        scans: HashMap::new(),
        deployed: HashMap::new(),
        has_asked_for_scan: false,
        last_warning: ctx.now(),
    };
    repeat(ctx, state, down).await;
}

impl Loop for OnChange {
    const NAME: &str = "backup-on-change";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        self.take_scans();
        let now = self.ctx.now();
        let Some(mut sites) = self.decide_all(now) else { return Ok(TICK) };
        sites.sort_by_key(|(_, decision)| decision.saved_time);

        self.report(&sites, now).await;
        self.start_backups(&sites).await?;
        Ok(TICK)
    }
}

impl OnChange {
    fn take_scans(&mut self) {
        self.deployed.extend(self.ctx.journal.take_deployments());
        self.deployed.retain(|site, _| self.fleet.shared_site(site).is_some());

        let new = self.inventories.take_scans();
        if !new.is_empty() {
            self.scans.retain(|site, _| self.fleet.shared_site(site).is_some());
        }
        for (site, scan) in new {
            self.scans.entry(site).or_default().last = Some(scan);
        }
    }

    /// Returns `None` while the Backups are being listed.
    fn decide_all(&mut self, now: Time) -> Option<Vec<(String, Decision)>> {
        let policies: HashMap<_, _> = (self.fleet.rows().policies_in_force())
            .map(|(name, spec)| (name.to_owned(), spec.backup_on_change.interval()))
            .collect();
        let backups = Some(self.ctx.backups.lock()).filter(|it| it.is_complete())?;
        let busy = backups.busy_sites();

        let mut decisions = vec![];
        for site in self.fleet.sites().iter().flat_map(|site| &site.0) {
            let Some(&interval_seconds) = policies.get(&site.spec.policy_ref.name) else {
                continue;
            };
            let name = site.name_any();
            let scans = self.scans.get_mut(&name);
            let facts = Facts {
                site,
                interval_seconds,
                backups: backups.ended(&name),
                has_open_backup: busy.contains(name.as_str()),
                scan: scans.as_ref().and_then(|it| it.last),
                matched: scans.as_ref().and_then(|it| it.matched),
                deployed: self.deployed.get(&name).copied(),
                has_workloads: self.inventories.has_workloads(&name),
            };

            let Some(decision) = decide(facts, now) else { continue };
            if let Some(scans) = scans {
                scans.matched = decision.matched;
            }
            decisions.push((name, decision));
        }
        Some(decisions)
    }

    /// `sites` starts with the one that has been unsaved for longest.
    async fn report(&mut self, sites: &[(String, Decision)], now: Time) {
        let overdue: Vec<_> = sites.iter().filter(|(_, decision)| decision.is_overdue).collect();
        let first = sites.iter().find(|(_, decision)| decision.saves_changes);
        let longest = first.map_or(0, |(_, it)| now.seconds_since(it.saved_time));
        let metrics = self.ctx.metrics.of::<OnChangeMetrics>();
        metrics.longest.set(longest.max(0));
        metrics.overdue.set(overdue.len() as i64);

        // After a start, only a scan can show that a Site with an old backup is unchanged.
        if !overdue.is_empty() && self.scans.is_empty() && !self.has_asked_for_scan {
            self.has_asked_for_scan = true;
            self.inventories.count_all();
        }

        if overdue.is_empty() || now.seconds_since(self.last_warning) < WARNING_SECONDS {
            return;
        }
        self.last_warning = now;
        for (name, decision) in overdue.into_iter().take(MAX_WARNINGS) {
            let Some(site) = self.fleet.site(name) else { continue };
            let note = format!(
                "the Site's objects were last known to be in a backup at {}; see \
                 docs/runbooks/changes-unsaved.md",
                decision.saved_time
            );
            self.ctx.record_event(&site, &EventRecord::warning(Reason::BackupOverdue, note)).await;
        }
    }

    async fn start_backups(&self, sites: &[(String, Decision)]) -> Result<()> {
        let ctx = &self.ctx;
        let due =
            sites.iter().filter_map(|(name, decision)| Some((name.as_str(), decision.due_since?)));
        let mut due: Vec<_> = due.collect();

        // Sites whose Backups are refused go last, so that they cannot use up every pass.
        ctx.failures().retain(Self::NAME, |name, _| due.iter().any(|(site, _)| *site == name));
        let refused = ctx.failures().attempts(Self::NAME);
        due.sort_by_key(|(name, _)| refused.get(*name));
        if due.is_empty() {
            return Ok(());
        }

        // A wrong clock would give the Backups a wrong `keepUntilTime`.
        if clock_skew(ctx.now(), ctx.recent_api_time().await?).is_some() {
            let cause = "the clocks of the operator and the API server differ; synchronize them";
            return Err(Error::other("back up changed Sites", cause));
        }

        // An undo or a repair does not mark its Sites, and a backup would save them half restored.
        let pins = Pins::read(ctx, &self.store).await?;
        let mut started = 0;
        for (name, since) in due {
            let Some(site) = self.fleet.site(name) else { continue };
            if pins.on(&layout::site_directory(&site.spec.id)).is_some() {
                continue;
            }

            let backup = decide::backup(&site, since, ctx.now());
            let created = create_if_absent(&Api::all(ctx.client.clone()), &backup).await;
            ctx.failures().record(Self::NAME, name, created.as_ref().err());
            started += 1;
            if started == MAX_STARTS {
                break;
            }
        }
        Ok(())
    }
}
