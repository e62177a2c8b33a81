//! Keeps the verdicts in a ConfigMap, because viewers may not ask the operator for a dry run.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use kube::core::DeserializeGuard;
use serde_json::{Value, json};

use super::observe::{judge, suspicious};
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Loop, Result, Shutdown, repeat};
use crate::fleet::Fleet;
use crate::kinds::check::is_scratch;
use crate::kinds::{FleetHealth, Site, TenantHealth, names};
use crate::restore::serving::survey;
use crate::restore::timeline::read::{Purpose, read};
use crate::restore::undo::fleet::Undo;
use crate::restore::undo::request::Request;
use crate::store::Store;

const TICK: Duration = Duration::from_secs(15);
/// The pause after a pass is this multiple of its duration, so that a large fleet is not listed all the time.
const PAUSE_FACTOR: u32 = 20;
/// Only a full pass notices a workload without a Service that fails or recovers by itself.
const FULL_PASS: Duration = Duration::from_secs(600);
/// The journal has stored an event after this time.
const FLUSH_DELAY: Duration = Duration::from_secs(10);

struct Publisher {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    hasher: RandomState,
    /// The last verdict on each Site, with a hash of the status that it was given for.
    known: BTreeMap<String, (u64, TenantHealth)>,
    /// Unset until the previous leader's verdicts are read.
    published: Option<Option<FleetHealth>>,
    last_pass: Option<Instant>,
    last_full_pass: Option<Instant>,
}

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let publisher = Publisher {
        ctx: ctx.clone(),
        store,
        fleet,
        hasher: RandomState::new(),
        known: BTreeMap::new(),
        published: None,
        last_pass: None,
        last_full_pass: None,
    };
    repeat(ctx, publisher, down).await;
}

fn config_map(health: &FleetHealth) -> Value {
    let (name, key) = FleetHealth::PUBLISHED;
    let metadata = json!({ "name": name, "namespace": names::OPERATOR_NAMESPACE });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { (key): json!(health).to_string() } })
}

impl Loop for Publisher {
    const NAME: &str = "health";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let started = Instant::now();
        let is_full = self.last_full_pass.is_none_or(|it| it.elapsed() >= FULL_PASS);
        if self.published.is_none() || is_full {
            let is_first = self.published.is_none();
            self.load().await?;
            // The watches of the endpoints and of the journal are still catching up.
            if is_first {
                return Ok(TICK);
            }
        }

        let sites = self.fleet.sites();
        let due = self.due(&sites, is_full);
        if !due.is_empty()
            && let Err(error) = Box::pin(self.check(&due, started)).await
        {
            self.last_full_pass = None;
            return Err(error);
        }
        self.last_pass = Some(started);
        self.last_full_pass = is_full.then_some(started).or(self.last_full_pass);

        let health = FleetHealth::of(self.known.values().map(|it| &it.1));
        if self.published.iter().flatten().next() != Some(&health) {
            untyped::put(&self.ctx.client, &config_map(&health)).await?;
            self.published = Some(Some(health));
        }
        Ok((started.elapsed() * PAUSE_FACTOR).clamp(TICK, FULL_PASS))
    }
}

impl Publisher {
    /// Only the journal shows some damage, so the Sites that had any are read again.
    async fn load(&mut self) -> Result<()> {
        let live = untyped::read(&self.ctx.client, &config_map(&FleetHealth::default())).await?;
        let text = live.as_ref().and_then(|it| it["data"][FleetHealth::PUBLISHED.1].as_str());
        let health: Option<FleetHealth> = text.and_then(|it| serde_json::from_str(it).ok());

        let listed = health.iter().flat_map(|it| &it.tenants);
        listed.for_each(|it| self.ctx.journal.keep_flag(&it.site));
        self.published = Some(health);
        Ok(())
    }

    /// Covers the parts of a status that a verdict reads.
    fn hash_of(&self, site: &Site) -> u64 {
        let status = site.status.as_ref().map(|it| {
            let reasons = Vec::from_iter(it.conditions.iter().map(|of| &of.reason));
            let last_backup = it.last_backup.as_ref().map(|of| &of.name);
            let phase = it.deletion.as_ref().map(|of| of.phase as u8);
            let restored = it.last_restore.as_ref().map(|of| &of.restore_uid);
            (reasons, it.held_backups.first().and(last_backup), phase, restored)
        });
        let restore = site.annotations().get(names::ANNOTATION_RESTORE);
        self.hasher.hash_one((&site.metadata.uid, restore, status))
    }

    /// Also forgets the Sites that are gone.
    fn due<'a>(&mut self, all: &'a [Arc<DeserializeGuard<Site>>], is_full: bool) -> Vec<&'a Site> {
        let sites: HashMap<_, _> = (all.iter().flat_map(|it| &it.0))
            .filter(|it| !is_scratch(it))
            .map(|it| (it.name_any(), it))
            .collect();
        self.known.retain(|name, _| sites.contains_key(name));
        self.ctx.journal.retain_flags(|name, _| sites.contains_key(name));

        let flagged = self.ctx.journal.flagged_sites();
        let disturbed: HashSet<_> = self.ctx.endpoints.lock().take_disturbed();
        let is_due = |(name, site): &(String, &Site)| {
            is_full
                || self.known.get(name).is_none_or(|it| it.0 != self.hash_of(site))
                || flagged.get(name).is_some_and(|it| Some(*it + FLUSH_DELAY) > self.last_pass)
                || site.namespace_names().iter().any(|it| disturbed.contains(it))
        };
        sites.into_iter().filter(is_due).map(|(_, site)| site).collect()
    }

    async fn check(&mut self, sites: &[&Site], started: Instant) -> Result<()> {
        let ctx = &self.ctx;
        let surveys = survey(ctx, sites).await?;
        let suspects = suspicious(ctx, sites, &surveys);

        // Waiting for the journal would make all its watches check whether they lag.
        let request = Request::for_timeline(None);
        let undo = Undo::as_stored(ctx, &self.store, &request).await?;
        let found = match &undo {
            Some(undo) => {
                read(undo, &suspects, None, Purpose::List { until: ctx.now() }).await.ok()
            }
            None => None,
        };
        let undo = undo.as_ref().filter(|_| found.is_some());
        let entries = found.map(|it| it.entries).unwrap_or_default();
        let mut judged = judge(ctx, undo, (sites, &surveys), &entries, false).await;

        let cleared = judged.verdicts.values().filter(|it| it.is_cleared && undo.is_some());
        let cleared: HashSet<_> = cleared.map(|it| &it.health.site).collect();
        ctx.journal
            .retain_flags(|name, time| !cleared.contains(name) || time + FLUSH_DELAY > started);

        for site in sites {
            if let Some((name, verdict)) = judged.verdicts.remove_entry(&site.name_any()) {
                let hash = self.hash_of(site);
                self.known.insert(name, (hash, verdict.health));
            }
        }
        Ok(())
    }
}
