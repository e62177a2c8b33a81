//! What Prometheus reads.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::cluster::runtime::metric_set::{Count, MetricSet, RoomMetrics, metrics};

metrics! {
    pub struct Metrics {
        /// Reconciliations
        pub reconciliations: Family<Reconciled, Counter> = "reconciliations",
        /// Duration of reconciliations
        pub reconcile_seconds: Family<Room, Histogram> = "reconcile" [Seconds]
            (Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.005, 2.5, 10)))),
        /// 1 if every admission policy was in force when last looked at, else 0
        pub guard_in_place: Gauge = "guard_in_place",
        /// Warning events told, by kind of object and reason
        pub warnings: Family<Warned, Counter> = "warnings",
        /// Dry runs that the guard refused to the operator, which is how it is probed: the API server
        /// counts them as denials
        pub guard_probes: Family<Policy, Counter> = "guard_probes",
        /// Ids that DeletionRequests asked for, whatever became of them, by declared kind
        pub requested_entities: Family<Kind, Counter> = "requested_entities",
        /// Sites that lost more than a quarter of their objects within the last 15 minutes and are
        /// neither purged nor restored
        pub sites_shrunk: Gauge = "sites_shrunk",
        /// Sites and Apps that live although the store's ledger has them as purged, under the same UID,
        /// when the operator began: the cluster was set back
        pub purged_yet_alive: Gauge = "purged_yet_alive",
        /// Entities that were purged
        pub purged: Family<Kind, Counter> = "purged",
        /// DeletionRequests that there are, by state
        requests: Family<InState, Gauge> = "requests",
        /// Gates of open DeletionRequests that are not open, by condition and reason
        gates: Family<Gate, Gauge> = "closed_gates",
        /// PersistentVolumes and VolumeSnapshotContents that are kept for Sites, by state: kept, or
        /// announced to get their former policy back; as last looked at
        pub kept_disks: Family<KeptDisk, Gauge> = "kept_disks",
        /// Archives that were taken out of the store because they had expired
        pub expired_archives: Counter = "expired_archives",
        /// Times that the backups of a site could not be read or taken away when the store was looked
        /// through; the log says why
        pub expiry_failures: Counter = "expiry_failures",
        /// Backups that refer to the archive of an earlier one, because their site had not changed
        pub unchanged_backups: Counter = "unchanged_backups",
        /// Deletes of Sites, Apps and CustomResourceDefinitions that nobody asked for and that the guard
        /// did not stop
        pub unexpected_deletes: Family<Kind, Counter> = "unexpected_deletes",
        /// Sites and Apps that were deleted past the guard and are neither created anew nor purged yet
        pub unexpected_deletes_open: Family<Kind, Gauge> = "unexpected_deletes_open",
        /// 1 if this source of alerts gave an answer that can be read when an open request last asked
        /// it, else 0
        pub alert_source_up: Family<Source, Gauge> = "alert_source_up",
        /// Time of the last successful reconciliation
        pub last_contact: Gauge<f64, AtomicU64> = "last_contact_timestamp_seconds",
        /// 1 if this process holds the lease and works, 0 if it stands by
        pub lease_held: Gauge = "lease_held",
        /// Objects that wait for their next try because the last one failed
        backing_off: Family<Room, Gauge> = "backing_off_objects",
        /// Objects that the operator cannot read, and skips; an event on each says why
        unparsable: Family<Room, Gauge> = "unparsable_objects",
    }
    {
        registry: Mutex<Registry>,
        open: Mutex<Option<Count<RequestCounts>>>,
        counters: Mutex<BTreeMap<&'static str, Count<Counts>>>,
        rooms: Mutex<HashMap<TypeId, Arc<dyn RoomMetrics>>>,
    }
}

/// What is counted of a room when Prometheus asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub backing_off: usize,
    pub unparsable: usize,
}

/// What is counted of DeletionRequests when Prometheus asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    pub states: BTreeMap<String, usize>,
    /// Gates of open requests that are not open, by condition and reason.
    pub gates: BTreeMap<(String, String), usize>,
    pub open: usize,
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
pub struct Room {
    pub room: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Warned {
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
    /// `kept`, or `announced`: it is to get its former reclaim policy back.
    pub state: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Source {
    pub url: String,
}

impl Metrics {
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("reprieve");
        let new = Self::register(&mut registry);
        let version = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The version of this operator", version);
        // There from the start: an alert on an increase must see the first one.
        let touch = |family: &Family<Kind, Counter>, kinds: &[&str]| {
            for kind in kinds {
                drop(family.get_or_create(&Kind { kind: (*kind).to_owned() }));
            }
        };
        touch(&new.requested_entities, &["Site", "App"]);
        touch(&new.unexpected_deletes, &["Site", "App", "CustomResourceDefinition"]);
        Self { registry: Mutex::new(registry), ..new }
    }

    /// The metrics of a room above this one, which it alone knows. They are made by the first call.
    pub fn of<M: RoomMetrics>(&self) -> Arc<M> {
        let new = || -> Arc<dyn RoomMetrics> {
            let room = M::register(&mut lock(&self.registry));
            room.begin();
            Arc::new(room)
        };
        let room = lock(&self.rooms).entry(TypeId::of::<M>()).or_insert_with(new).clone();
        let room: Arc<dyn Any + Send + Sync> = room;
        room.downcast().expect("they are kept by their type")
    }

    /// Gives each metric a value, those of the rooms too, so that the documentation shows them.
    pub fn example_of_all(&self) {
        self.example();
        lock(&self.rooms).values().for_each(|room| room.example());
    }

    /// Says how to count a room's objects. Asked at each scrape; the last one counts.
    pub fn count(&self, room: &'static str, count: impl Fn() -> Counts + Send + Sync + 'static) {
        lock(&self.counters).insert(room, Count(Box::new(count)));
    }

    /// Says how to count DeletionRequests. Asked at each scrape; the last one counts.
    pub fn count_requests(&self, count: impl Fn() -> RequestCounts + Send + Sync + 'static) {
        *lock(&self.open) = Some(Count(Box::new(count)));
    }

    /// Forgets what was true of the rooms while they ran.
    pub fn rooms_ended(&self) {
        lock(&self.counters).clear();
        self.sites_shrunk.set(0);
        self.purged_yet_alive.set(0);
        self.kept_disks.clear();
        self.unparsable.clear();
        self.backing_off.clear();
        self.alert_source_up.clear();
        *lock(&self.open) = None;
        self.requests.clear();
        self.gates.clear();
        lock(&self.rooms).values().for_each(|room| room.clear());
    }

    /// All of it in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        for (&room, count) in lock(&self.counters).iter() {
            let counts = (count.0)();
            self.unparsable.get_or_create(&Room { room }).set(number(counts.unparsable));
            self.backing_off.get_or_create(&Room { room }).set(number(counts.backing_off));
        }
        if let Some(count) = lock(&self.open).as_ref() {
            let counts = (count.0)();
            self.requests.clear();
            for (state, n) in counts.states {
                self.requests.get_or_create(&InState { state }).set(number(n));
            }
            if counts.open == 0 {
                // What was so when the last one asked may have changed long ago.
                self.alert_source_up.clear();
            }
            self.gates.clear();
            for ((gate, reason), n) in counts.gates {
                self.gates.get_or_create(&Gate { gate, reason }).set(number(n));
            }
        }
        lock(&self.rooms).values().for_each(|room| room.refresh());
        let mut text = String::new();
        if encode(&mut text, &lock(&self.registry)).is_err() {
            text.clear();
        }
        text
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}
