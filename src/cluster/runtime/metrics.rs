//! The Prometheus registry and the metrics that controllers share.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::cluster::runtime::failures::Failures;
use crate::cluster::runtime::metric_set::{ControllerMetrics, Count, MetricSet, metrics};
use crate::kinds::Time;

metrics! {
    pub struct Metrics {
        /// Reconciles, by controller (the room label) and result
        pub reconciliations: Family<Reconciled, Counter> = "reconciliations",
        /// Duration of reconciles, by controller (the room label)
        pub reconcile_seconds: Family<ControllerLabel, Histogram> = "reconcile" [Seconds]
            (Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.005, 2.5, 10)))),
        /// 1 if every admission policy was enforced at the last check, otherwise 0
        pub guard_in_place: Gauge = "guard_in_place",
        /// 1 if the guard is in the mode Warn, otherwise 0
        pub guard_warns: Gauge = "guard_warn_mode",
        /// Warning events emitted, by object kind and reason
        pub warnings: Family<WarningLabels, Counter> = "warnings",
        /// Dry-run requests from the operator that the guard denied as expected, by policy. The API
        /// server includes them in its denial counts
        pub guard_probes: Family<Policy, Counter> = "guard_probes",
        /// IDs listed in DeletionRequests, by declared kind, regardless of the outcome
        pub requested_entities: Family<Kind, Counter> = "requested_entities",
        /// Sites that lost more than a quarter of their objects in the last 15 minutes and are not
        /// being purged or restored
        pub sites_shrunk: Gauge = "sites_shrunk",
        /// Sites and Apps that existed at operator startup although the ledger records their UID as
        /// purged, which indicates that the cluster was rolled back
        pub purged_yet_alive: Gauge = "purged_yet_alive",
        /// Sites and Apps purged, by kind
        pub purged: Family<Kind, Counter> = "purged",
        /// DeletionRequests, by state
        requests: Family<InState, Gauge> = "requests",
        /// Closed gates of open DeletionRequests, by condition and reason
        gates: Family<Gate, Gauge> = "closed_gates",
        /// PersistentVolumes and VolumeSnapshotContents retained for Sites at the last check, by
        /// state: kept, or announced to expire
        pub kept_disks: Family<KeptDisk, Gauge> = "kept_disks",
        /// 1 if files have vanished from the backup store and that is not resolved, otherwise 0
        pub store_emptied: Gauge = "store_emptied",
        /// Expired archives deleted from the backup store
        pub expired_archives: Counter = "expired_archives",
        /// Failures to read or delete the backups of a site during an expiry scan. The log gives
        /// the cause
        pub expiry_failures: Counter = "expiry_failures",
        /// Backups that refer to an earlier archive because the site had not changed
        pub unchanged_backups: Counter = "unchanged_backups",
        /// CSI snapshots that backups have taken and that became ready
        pub snapshots: Counter = "snapshots",
        /// CSI snapshots that count towards the limit of snapshots in progress
        pub snapshots_in_progress: Gauge = "snapshots_in_progress",
        /// Deletions of Sites, Apps and CustomResourceDefinitions that had no DeletionRequest and
        /// bypassed the guard
        pub unexpected_deletes: Family<Kind, Counter> = "unexpected_deletes",
        /// Sites and Apps whose deletion bypassed the guard and that are not yet recreated or
        /// purged
        pub unexpected_deletes_open: Family<Kind, Gauge> = "unexpected_deletes_open",
        /// 1 if this Alertmanager returned a valid response to the last query, otherwise 0
        pub alert_source_up: Family<Source, Gauge> = "alert_source_up",
        /// Unix time of the last successful reconcile
        pub last_contact: Gauge<f64, AtomicU64> = "last_contact_timestamp_seconds",
        /// 1 if this process holds the leader lease, 0 if it is on standby
        pub lease_held: Gauge = "lease_held",
        /// Objects that are waiting for a retry after a failed reconcile, by controller or
        /// background loop (the room label)
        backing_off: Family<ControllerLabel, Gauge> = "backing_off_objects",
        /// Objects that the operator skips because it cannot parse them, by controller (the room
        /// label). An event on each object gives the cause
        unparsable: Family<ControllerLabel, Gauge> = "unparsable_objects",
    }
    {
        failures: Arc<Failures>,
        shrunk: Arc<ShrunkSites>,
        registry: Mutex<Registry>,
        open: Mutex<Option<Count<RequestCounts>>>,
        counters: Mutex<BTreeMap<&'static str, Count<Counts>>>,
        controllers: Mutex<HashMap<TypeId, Arc<dyn ControllerMetrics>>>,
    }
}

/// The per-controller counts that are computed at each scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub backing_off: usize,
    pub unparsable: usize,
}

/// The DeletionRequest counts that are computed at each scrape.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    pub states: BTreeMap<String, usize>,
    /// Closed gates of open requests, by condition and reason.
    pub gates: BTreeMap<(String, String), usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct InState {
    state: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Gate {
    gate: String,
    reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Reconciled {
    pub room: &'static str,
    /// `ok`, `error` or `timeout`.
    pub result: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ControllerLabel {
    pub room: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct WarningLabels {
    pub kind: String,
    pub reason: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Policy {
    pub policy: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Kind {
    pub kind: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct KeptDisk {
    /// `kept`, or `announced` if the release of the volume has been scheduled.
    pub state: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Source {
    pub url: String,
}

/// When each Site was found to have shrunk.
pub type ShrunkSites = Mutex<HashMap<String, Time>>;

impl Metrics {
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("reprieve");
        let new = Self::register(&mut registry);
        let version = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The version of the operator", version);
        // Create these series at startup, so that an alert on an increase sees the first one.
        let touch = |family: &Family<Kind, Counter>, kinds: &[&str]| {
            for kind in kinds {
                drop(family.get_or_create(&Kind { kind: (*kind).to_owned() }));
            }
        };
        touch(&new.requested_entities, &["Site", "App"]);
        touch(&new.unexpected_deletes, &["Site", "App", "CustomResourceDefinition"]);
        Self { registry: Mutex::new(registry), ..new }
    }

    /// What keeps failing. It outlives a term, because the elector publishes it.
    pub fn failures(&self) -> &Arc<Failures> {
        &self.failures
    }

    /// Returns the metrics that a controller declares in its own module. The first call registers
    /// them.
    pub fn of<M: ControllerMetrics>(&self) -> Arc<M> {
        let new = || -> Arc<dyn ControllerMetrics> {
            let set = M::register(&mut self.registry.lock());
            set.begin();
            Arc::new(set)
        };
        let set = self.controllers.lock().entry(TypeId::of::<M>()).or_insert_with(new).clone();
        let set: Arc<dyn Any + Send + Sync> = set;
        set.downcast().expect("the map is keyed by type")
    }

    /// Gives every metric a sample, including the controllers' metrics, so that the generated docs
    /// list it.
    pub fn add_example_samples(&self) {
        self.example();
        self.controllers.lock().values().for_each(|set| set.example());
    }

    /// Sets the callback that counts a controller's objects at each scrape. Replaces any earlier
    /// one.
    pub fn count(&self, room: &'static str, count: impl Fn() -> Counts + Send + Sync + 'static) {
        self.counters.lock().insert(room, Count(Box::new(count)));
    }

    /// Sets the callback that counts DeletionRequests at each scrape. Replaces any earlier one.
    pub fn count_requests(&self, count: impl Fn() -> RequestCounts + Send + Sync + 'static) {
        *self.open.lock() = Some(Count(Box::new(count)));
    }

    /// This outlasts a loss of the Lease, because the next count would find no difference.
    pub(crate) fn shrunk_sites(&self) -> Arc<ShrunkSites> {
        self.shrunk.clone()
    }

    /// Clears the values that are valid only while the controllers run.
    pub fn clear_controller_metrics(&self) {
        self.counters.lock().clear();
        self.failures.clear();
        self.sites_shrunk.set(0);
        self.store_emptied.set(0);
        self.purged_yet_alive.set(0);
        self.kept_disks.clear();
        self.unparsable.clear();
        self.backing_off.clear();
        self.alert_source_up.clear();
        *self.open.lock() = None;
        self.requests.clear();
        self.gates.clear();
        self.controllers.lock().values().for_each(|set| set.clear());
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        for room in self.failures.controllers() {
            let failing = number(self.failures.count(room));
            self.backing_off.get_or_create(&ControllerLabel { room }).set(failing);
        }
        for (&room, count) in self.counters.lock().iter() {
            let counts = (count.0)();
            self.unparsable.get_or_create(&ControllerLabel { room }).set(number(counts.unparsable));
            self.backing_off
                .get_or_create(&ControllerLabel { room })
                .set(number(counts.backing_off));
        }
        if let Some(count) = self.open.lock().as_ref() {
            let counts = (count.0)();
            self.requests.clear();
            for (state, n) in counts.states {
                self.requests.get_or_create(&InState { state }).set(number(n));
            }
            self.gates.clear();
            for ((gate, reason), n) in counts.gates {
                self.gates.get_or_create(&Gate { gate, reason }).set(number(n));
            }
        }
        self.controllers.lock().values().for_each(|set| set.refresh());
        let mut text = String::new();
        if encode(&mut text, &self.registry.lock()).is_err() {
            text.clear();
        }
        text
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}
