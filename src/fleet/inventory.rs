//! Counts the objects of each Site for `status.inventory`, and detects Sites that shrink suddenly.
//!
//! Counting a Site lists every API in its namespaces, so Sites are counted in batches. Each API is
//! listed once for all waiting Sites. An idle fleet costs one such round every ten minutes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::facts::{Count, Scan};
use crate::cluster::objects::digest::ShortDigest;
use crate::cluster::objects::pages::Freshness;
use crate::cluster::objects::site_objects;
use crate::cluster::runtime::failures::WHOLE;
use crate::cluster::runtime::metrics::ShrunkSites;
use crate::cluster::{Context, Error, Result, Shutdown};
use crate::fleet::Fleet;
use crate::fleet::index::Rows;
use crate::kinds::{DeletionPhase, Inventory, RESTORE_STOPPED, Site, Time, check, names};

/// How long to wait for more Sites to join a batch.
const QUIET_SECONDS: i64 = 1;
/// How long to wait for a Site's Apps to become ready before counting it.
const SETTLE_SECONDS: i64 = 10;
/// Minimum interval between two counts of a Site.
const MIN_INTERVAL_SECONDS: i64 = 15;
/// With this many Sites being restored or purged, the API server is considered busy.
const BUSY_THRESHOLD: usize = 20;
/// Maximum delay of a count while the API server is busy.
const BUSY_DELAY_SECONDS: i64 = 600;
/// Interval at which all Sites are counted, even without changes.
const FULL_ROUND_INTERVAL: Duration = Duration::from_secs(600);
/// Interval at which waiting Sites are checked.
const TICK: Duration = Duration::from_millis(500);
/// After a round, pause for this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// Upper limit of that pause, for a busy machine on which rounds are slow.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// Upper limit of the pause if a Site is waiting for its first count.
const FIRST_COUNT_PAUSE: Duration = Duration::from_secs(5);
/// Losses within this period are added up, regardless of the number of counts.
const LOSS_WINDOW_SECONDS: i64 = 600;
/// How long a Site is reported as shrunk. This is longer than the interval between full rounds, so
/// that Sites that were emptied together are reported together.
const SHRUNK_REPORT_SECONDS: i64 = 900;
/// Maximum age of the discovery cache.
const KINDS_MAX_AGE: Duration = Duration::from_secs(60);

/// The Sites that are waiting to be counted, and the results. Cheap to clone.
#[derive(Clone, Default)]
pub struct Inventories(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// When each waiting Site is due.
    due: HashMap<String, Time>,
    /// When a Site was last queued.
    last_queued: Option<Time>,
    counted: HashMap<String, Counted>,
    /// The recent counts of each Site that differ from their predecessor, oldest first. The first
    /// may be older than [`LOSS_WINDOW_SECONDS`], and is the size at the start of that window.
    recent: HashMap<String, Vec<Counted>>,
    shrunk: Arc<ShrunkSites>,
    /// The kinds that the counts have found, as `Kind.group`.
    kinds: BTreeSet<String>,
    /// When a watch has last seen a new object of each kind. A full round that began earlier may lack it.
    watched_kinds: HashMap<String, Time>,
    /// The digests of the last full round, until `on_change` takes them.
    scans: Vec<(String, Scan)>,
    wants_full_round: bool,
    /// When `kinds` last became complete.
    last_full_round: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The namespaces that the Site has created or adopted.
    namespaces: usize,
    apps: i64,
    apps_ready: i64,
    objects: i64,
    bytes: i64,
    has_workloads: bool,
}

impl Size {
    /// Returns what the watches know about a Site, without object counts.
    pub fn watched(site: &Site, rows: &Rows) -> Self {
        let mut size = Self::default();
        for namespace in site.namespace_names() {
            let is_owned =
                rows.namespaces.get(&namespace).is_some_and(|it| it.site == site.metadata.name);
            size.namespaces += usize::from(is_owned);
            for app in rows.apps_in(&namespace) {
                size.apps += 1;
                size.apps_ready += i64::from(app.ready);
            }
        }
        size
    }
}

#[derive(Clone, Copy)]
struct Counted {
    size: Size,
    at: Time,
}

impl Inventories {
    pub fn new(shrunk: Arc<ShrunkSites>) -> Self {
        Self(Arc::new(Mutex::new(State { shrunk, ..State::default() })))
    }

    /// Returns a new count if one is available. Otherwise queues the Site if its numbers of Apps
    /// have changed or it has gained a namespace. The Site is requeued after it is counted.
    pub fn poll(&self, site: &Site, watched: Size, now: Time) -> Count {
        let Size { namespaces, apps, apps_ready, .. } = watched;
        if is_purging_or_restoring(site) {
            return Count::Unchanged;
        }
        let name = site.name_any();
        let last = site.status.as_ref().and_then(|s| s.inventory.as_ref());
        let mut state = self.state();
        let has_grown = state.counted.get(&name).is_some_and(|it| it.size.namespaces < namespaces);
        if let Some(counted) = state.counted.get(&name)
            && !has_grown
            && last.is_none_or(|last| last.counted_time < counted.at)
        {
            let Size { apps, apps_ready, objects, bytes, .. } = counted.size;
            let new = Inventory { apps, apps_ready, objects, bytes, counted_time: counted.at };
            let same = last.is_some_and(|last| {
                Inventory { counted_time: last.counted_time, ..new.clone() } == *last
            });
            if !same {
                return Count::New(new);
            }
        }
        if !has_grown && last.is_some_and(|last| (last.apps, last.apps_ready) == (apps, apps_ready))
        {
            return Count::Unchanged;
        }
        let settled = apps > 0 && apps == apps_ready;
        let mut due = now.plus_seconds(if settled { 0 } else { SETTLE_SECONDS });
        if let Some(counted) = state.counted.get(&name) {
            due = due.max(counted.at.plus_seconds(MIN_INTERVAL_SECONDS));
        }
        // A queued Site can move forward, but is never postponed.
        if state.due.get(&name).is_none_or(|before| due < *before) {
            state.due.insert(name, due);
            state.last_queued = Some(now);
        }
        Count::Unchanged
    }

    /// Whether the last count of a Site has found an App, a workload or a PVC.
    pub fn has_workloads(&self, site: &str) -> bool {
        self.state().counted.get(site).is_some_and(|it| it.size.has_workloads || it.size.apps > 0)
    }

    pub fn kinds(&self) -> BTreeSet<String> {
        let state = self.state();
        state.kinds.iter().chain(state.watched_kinds.keys()).cloned().collect()
    }

    /// Records that a Site has an object of this kind, without waiting for a count.
    pub fn add_kind(&self, kind: &str, now: Time) {
        self.state().watched_kinds.insert(kind.to_owned(), now);
    }

    pub fn last_full_round(&self) -> Option<Time> {
        self.state().last_full_round
    }

    fn record_kinds(&self, kinds: BTreeSet<String>, full_round: Option<Time>) {
        let mut state = self.state();
        if full_round.is_some() {
            state.kinds.clear();
            state.watched_kinds.retain(|_, seen| Some(*seen) >= full_round);
            state.last_full_round = full_round;
        }
        state.kinds.extend(kinds);
    }

    pub fn take_scans(&self) -> Vec<(String, Scan)> {
        std::mem::take(&mut self.state().scans)
    }

    /// Starts the next full round early.
    pub fn count_all(&self) {
        self.state().wants_full_round = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Removes and returns the Sites that are due, unless it is worth waiting for more.
    fn take_due(&self, now: Time, busy: bool) -> Vec<String> {
        let mut state = self.state();
        let due = |(name, due): (&String, &Time)| (*due <= now).then(|| (name.clone(), *due));
        let all: Vec<(String, Time)> = state.due.iter().filter_map(due).collect();
        let longest = all.iter().map(|(_, due)| now.seconds_since(*due)).max().unwrap_or(0);
        let more_expected =
            state.last_queued.is_some_and(|asked| now.seconds_since(asked) < QUIET_SECONDS);
        let max_delay = if busy { BUSY_DELAY_SECONDS } else { SETTLE_SECONDS };
        if all.is_empty() || ((more_expected || busy) && longest < max_delay) {
            return vec![];
        }
        all.into_iter()
            .map(|(name, _)| {
                state.due.remove(&name);
                name
            })
            .collect()
    }

    /// Returns whether a Site is due for its first count.
    fn is_first(&self, now: Time) -> bool {
        let state = self.state();
        state.due.iter().any(|(site, due)| {
            *due <= now && state.counted.get(site).is_none_or(|it| it.size.namespaces == 0)
        })
    }

    fn retry_later(&self, sites: Vec<String>, now: Time) {
        let mut state = self.state();
        for site in sites {
            state.due.insert(site, now.plus_seconds(MIN_INTERVAL_SECONDS));
        }
    }

    /// Compares the sizes with recent counts, including those of the previous process. Ignores
    /// Sites that are being purged or restored.
    fn compare(&self, sizes: &BTreeMap<String, Size>, fleet: &Fleet, at: Time) {
        let live = sizes.iter().filter_map(|(name, size)| Some((fleet.site(name)?, *size)));
        self.record_shrunk(
            live.filter(|(site, _)| !is_purging_or_restoring(site) && !check::is_scratch(site)),
            at,
        );
    }

    fn record_shrunk(&self, sites: impl Iterator<Item = (Site, Size)>, at: Time) {
        let mut state = self.state();
        for (site, size) in sites.filter(|(site, _)| !was_restored_since(site, at)) {
            let name = site.name_any();
            let recent = state.recent.entry(name.clone()).or_default();
            let reported = site.status.as_ref().and_then(|s| s.inventory.as_ref());
            if let Some(reported) = reported.filter(|_| recent.is_empty()) {
                let size =
                    Size { objects: reported.objects, apps: reported.apps, ..Size::default() };
                recent.push(Counted { size, at: reported.counted_time });
            }
            while recent.get(1).is_some_and(|next| at.seconds_since(next.at) >= LOSS_WINDOW_SECONDS)
            {
                recent.remove(0);
            }
            let before = recent.iter().map(|counted| counted.size).find(|b| shrank(*b, size));
            if before.is_some() {
                recent.clear();
            }
            if recent.last().is_none_or(|last| last.size != size) {
                recent.push(Counted { size, at });
            }
            if before.is_some() {
                tracing::warn!(site = name, ?before, now = ?size, "the Site lost more than a quarter of its objects");
                state.shrunk.lock().insert(name, at);
            }
        }
    }

    /// Returns the number of Sites that shrank recently.
    fn shrunk(&self, now: Time) -> i64 {
        let state = self.state();
        let mut shrunk = state.shrunk.lock();
        shrunk.retain(|_, at| now.seconds_since(*at) < SHRUNK_REPORT_SECONDS);
        shrunk.len().try_into().unwrap_or(i64::MAX)
    }

    fn record(&self, sizes: BTreeMap<String, Size>, at: Time, everything: bool) {
        let mut state = self.state();
        if everything {
            state.counted.clear();
            state.recent.retain(|name, _| sizes.contains_key(name));
        }
        state.counted.extend(sizes.into_iter().map(|(site, size)| (site, Counted { size, at })));
    }
}

/// Returns whether more than a quarter of the objects disappeared while no App was deleted. An App
/// is deleted through a request, so that loss is expected.
fn shrank(before: Size, now: Size) -> bool {
    now.apps >= before.apps && now.objects < before.objects - before.objects / 4
}

/// Returns whether a Site is being purged or restored, which changes its objects many times a
/// second.
fn is_purging_or_restoring(site: &Site) -> bool {
    let deletion = site.status.as_ref().and_then(|s| s.deletion.as_ref());
    deletion.is_some_and(|d| d.phase != DeletionPhase::Held)
        || site.annotations().contains_key(names::ANNOTATION_RESTORE)
}

/// A count that began before the end of a restore may have seen only a part of the objects.
fn was_restored_since(site: &Site, start: Time) -> bool {
    let restore = site.status.as_ref().and_then(|it| it.last_restore.as_ref());
    restore.is_some_and(|it| it.verified_time >= start)
}

/// Returns whether many Sites are being purged or restored.
fn is_busy(fleet: &Fleet) -> bool {
    let stopped = |site: &Site| {
        let restore = site.status.as_ref().and_then(|s| s.restore.as_ref());
        restore.is_some_and(|restore| restore.stage == RESTORE_STOPPED)
    };
    let is_active = |site: &Site| is_purging_or_restoring(site) && !stopped(site);
    let sites = fleet.sites();
    sites
        .iter()
        .filter(|site| site.0.as_ref().is_ok_and(is_active))
        .nth(BUSY_THRESHOLD - 1)
        .is_some()
}

pub async fn run(ctx: Context, fleet: Fleet, inventories: Inventories, down: Shutdown) {
    tokio::select! { () = count_loop(&ctx, &fleet, &inventories) => {}, () = down.wait() => {} }
}

async fn count_loop(ctx: &Context, fleet: &Fleet, inventories: &Inventories) {
    fleet.wait_for_sync().await;
    let mut last_round = Instant::now();
    let (mut last, mut not_before) = (Instant::now(), Instant::now());
    loop {
        tokio::time::sleep(TICK).await;
        ctx.metrics.sites_shrunk.set(inventories.shrunk(ctx.now()));
        let first = inventories.is_first(ctx.now()) && last.elapsed() > FIRST_COUNT_PAUSE;
        if Instant::now() < not_before && !first {
            continue;
        }
        let started = Instant::now();
        let everything = std::mem::take(&mut inventories.state().wants_full_round)
            || started >= last_round + round_interval(fleet);
        let sites = if everything {
            fleet.sites().iter().map(|site| site.name_any()).collect()
        } else {
            inventories.take_due(ctx.now(), is_busy(fleet))
        };
        if everything {
            last_round = started;
        }
        if sites.is_empty() {
            continue;
        }
        let at = ctx.now();
        // Count the Apps before the objects. A change during the count then triggers another one.
        let watched =
            |name: &String| Some((name.clone(), Size::watched(&fleet.site(name)?, &fleet.rows())));
        let mut sizes = sites.iter().filter_map(watched).collect();
        let freshness = if everything { Freshness::Live } else { Freshness::Cached };
        let counted = count(ctx, fleet, &mut sizes, freshness).await;
        ctx.failures().record("inventory", WHOLE, counted.as_ref().err());
        match counted {
            Ok(Found { kinds, digests }) => {
                if everything {
                    let scan = |(site, digest, content)| (site, Scan { time: at, digest, content });
                    inventories.state().scans = digests.into_iter().map(scan).collect();
                }
                inventories
                    .record_kinds(kinds, (everything && sizes.len() == sites.len()).then_some(at));
                let counted: Vec<String> = sizes.keys().cloned().collect();
                inventories.compare(&sizes, fleet, at);
                inventories.record(sizes, at, everything);
                counted.iter().for_each(|site| fleet.requeue_site(site));
            }
            Err(_) => inventories.retry_later(sites, ctx.now()),
        }
        last = Instant::now();
        not_before = last + (started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
    }
}

/// Returns the time between full rounds, which a short `backupOnChange.intervalSeconds` reduces.
fn round_interval(fleet: &Fleet) -> Duration {
    let rows = fleet.rows();
    let wanted = rows.policies_in_force().filter_map(|(_, spec)| spec.backup_on_change.interval());
    let intervals = wanted.map(|it| Duration::from_secs(it.unsigned_abs()));
    intervals.fold(FULL_ROUND_INTERVAL, Duration::min)
}

struct Found {
    kinds: BTreeSet<String>,
    digests: Vec<(String, ShortDigest, ShortDigest)>,
}

/// Fills in the object counts.
async fn count(
    ctx: &Context,
    fleet: &Fleet,
    sizes: &mut BTreeMap<String, Size>,
    freshness: Freshness,
) -> Result<Found> {
    let max_age = if freshness == Freshness::Live { Duration::ZERO } else { KINDS_MAX_AGE };
    let mut used = BTreeSet::new();
    let kinds = ctx.kinds(max_age).await?;
    let mut sites: BTreeMap<String, Vec<String>> =
        sizes.keys().map(|site| (site.clone(), vec![])).collect();
    for (namespace, row) in fleet.rows().namespaces.iter() {
        if let Some(namespaces) = row.site.as_ref().and_then(|site| sites.get_mut(site)) {
            namespaces.push(namespace.clone());
        }
    }
    let counts = site_objects::count(&ctx.client, &kinds, &sites, freshness, &mut used).await;
    let counts = counts.map_err(|error| Error::other("count the objects of Sites", error))?;
    // Drop Sites that have no count. Their conditions report a namespace that is being deleted.
    sizes.retain(|site, _| counts.contains_key(site));
    for (site, size) in sizes {
        let count = counts[site];
        (size.objects, size.bytes) = (count.objects, count.bytes);
        size.has_workloads = count.has_workloads;
    }
    let digests =
        counts.into_iter().filter_map(|(site, count)| Some((site, count.digest?, count.content)));
    Ok(Found { kinds: used, digests: digests.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn at(seconds: i64) -> Time {
        chrono::DateTime::from_timestamp(seconds, 0).unwrap().into()
    }

    fn site(inventory: Option<Inventory>) -> Site {
        let mut site: Site = serde_json::from_value(json!({
            "metadata": { "name": "a" }, "spec": { "id": "1", "tenant": { "name": "A" } },
        }))
        .unwrap();
        site.status =
            Some(crate::kinds::SiteStatus { inventory, ..crate::kinds::SiteStatus::default() });
        site
    }

    #[test]
    fn counts_a_site_after_it_settles_and_not_on_every_change() {
        let all = Inventories::default();
        assert_eq!(all.poll(&site(None), apps(3, 1), at(100)), Count::Unchanged);
        assert_eq!(all.take_due(at(105), false), [""; 0], "the Apps have time to become ready");
        all.poll(&site(None), apps(3, 3), at(106));
        assert_eq!(all.take_due(at(106), false), [""; 0], "more Sites may join the batch");
        assert_eq!(all.take_due(at(107), true), [""; 0], "the API server is busy");
        assert_eq!(all.take_due(at(107), false), ["a"]);
        assert_eq!(all.take_due(at(200), false), [""; 0], "a Site is returned only once");
        let size = Size { objects: 9, bytes: 99, ..apps(3, 3) };
        all.record([("a".to_owned(), size)].into(), at(107), false);
        let Count::New(new) = all.poll(&site(None), apps(3, 3), at(108)) else {
            panic!("expected a new count")
        };
        assert_eq!((new.apps, new.apps_ready, new.objects, new.bytes), (3, 3, 9, 99));
        assert_eq!(all.poll(&site(Some(new.clone())), apps(3, 3), at(109)), Count::Unchanged);
        // A Site that keeps changing is not counted on every change.
        all.poll(&site(Some(new)), apps(4, 4), at(109));
        assert_eq!(all.take_due(at(115), false), [""; 0]);
        assert_eq!(all.take_due(at(122), false), ["a"]);
    }

    #[test]
    fn only_a_round_that_began_later_can_forget_a_watched_kind() {
        let all = Inventories::default();
        all.add_kind("Database.example.com", at(100));
        all.record_kinds(BTreeSet::new(), Some(at(100)));
        assert_eq!(all.kinds().len(), 1);
        all.record_kinds(BTreeSet::new(), Some(at(101)));
        assert_eq!(all.kinds().len(), 0);
    }

    fn apps(apps: i64, apps_ready: i64) -> Size {
        Size { namespaces: 1, apps, apps_ready, ..Size::default() }
    }

    #[test]
    fn counts_a_site_again_when_it_has_gained_a_namespace() {
        let size = |namespaces, objects| Size { namespaces, objects, ..Size::default() };
        let (all, mut last) = (Inventories::default(), None);
        for (namespaces, objects, time) in [(0, 1, 0), (1, 7, 100), (2, 13, 200)] {
            let poll = |time| all.poll(&site(last.clone()), size(namespaces, 0), at(time));
            assert_eq!(poll(time), Count::Unchanged);
            assert_eq!(all.take_due(at(time + 20), false), ["a"]);
            all.record([("a".to_owned(), size(namespaces, objects))].into(), at(time + 20), false);
            let Count::New(new) = poll(time + 21) else { panic!("expected a new count") };
            assert_eq!(new.objects, objects);
            last = Some(new);
        }
    }

    #[test]
    fn counts_a_site_that_never_settles() {
        let all = Inventories::default();
        all.poll(&site(None), apps(0, 0), at(100));
        for t in 101..110 {
            all.poll(&site(None), apps(1, 0), at(t));
            assert_eq!(all.take_due(at(t), false), [""; 0]);
        }
        assert_eq!(all.take_due(at(112), false), ["a"]);
    }

    #[test]
    fn reports_only_large_losses_and_for_a_limited_time() {
        let size = |objects, apps| Size { objects, apps, ..Size::default() };
        for (before, now, expected) in [
            (size(20, 3), size(15, 3), false),
            (size(20, 3), size(14, 3), true),
            (size(20, 3), size(2, 4), true),
            (size(20, 3), size(2, 2), false),
            (size(2, 0), size(2, 0), false),
            (size(2, 0), size(1, 0), true),
            (size(0, 0), size(9, 1), false),
        ] {
            assert_eq!(shrank(before, now), expected, "{before:?} to {now:?}");
        }
        let all = Inventories::default();
        let reported =
            Inventory { objects: 20, apps: 3, apps_ready: 3, bytes: 99, counted_time: at(1) };
        // The first comparison uses the status from the previous process, and the second uses this
        // process's count.
        all.record_shrunk([(site(Some(reported.clone())), size(19, 3))].into_iter(), at(100));
        assert_eq!(all.shrunk(at(100)), 0);
        all.record([("a".to_owned(), size(19, 3))].into(), at(100), true);
        all.record_shrunk([(site(Some(reported)), size(3, 3))].into_iter(), at(200));
        assert_eq!(all.shrunk(at(1099)), 1);
        assert_eq!(all.shrunk(at(1100)), 0, "the report has expired");
    }

    #[test]
    fn a_count_that_overlaps_a_restore_shows_no_loss() {
        let inventory =
            Inventory { objects: 20, apps: 0, apps_ready: 0, bytes: 99, counted_time: at(50) };
        let mut restored = site(Some(inventory));
        restored.status.as_mut().unwrap().last_restore = serde_json::from_value(json!({
            "restoreRef": {"name": "back"}, "restoreUid": "u", "objects": 20, "verifiedTime": at(50),
        }))
        .unwrap();

        for (start, expected) in [(40, 0), (60, 1)] {
            let all = Inventories::default();
            let size = Size { objects: 1, ..Size::default() };
            all.record_shrunk([(restored.clone(), size)].into_iter(), at(start));
            assert_eq!(all.shrunk(at(70)), expected, "a count from second {start}");
        }
    }

    /// The size of each step and the frequency of counts do not matter.
    #[test]
    fn adds_up_gradual_losses() {
        let last_seen = |every: i64| {
            let all = Inventories::default();
            for step in 0..10 {
                let size = Size { objects: 100 - 4 * step, apps: 3, ..Size::default() };
                all.record_shrunk([(site(None), size)].into_iter(), at(step * every));
                if all.shrunk(at(step * every)) == 1 {
                    return Some(step);
                }
            }
            None
        };
        // The threshold is 26 of 100 objects, and each step loses 4.
        assert_eq!(last_seen(15), Some(7));
        // Ten minutes cover 15 steps of 40 s, but only three or four of 200 s, which is not a
        // sudden loss.
        assert_eq!(last_seen(40), Some(7));
        assert_eq!(last_seen(200), None);
    }

    #[test]
    fn recognizes_purging_and_restoring_sites() {
        assert!(!is_purging_or_restoring(&site(None)));
        let mut restored = site(None);
        restored.annotations_mut().insert(names::ANNOTATION_RESTORE.to_owned(), "r".to_owned());
        assert!(is_purging_or_restoring(&restored));
        let mut purged = site(None);
        let status = serde_json::json!({"deletion": {
            "requestRef": {"name": "r"}, "requestUid": "u", "phase": "Purging",
        }});
        purged.status = Some(serde_json::from_value(status).unwrap());
        assert!(is_purging_or_restoring(&purged));
    }
}
