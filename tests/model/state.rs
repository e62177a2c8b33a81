//! Defines the state of the model and the parameters of a scope.

use reprieve::deletion::decide::decision::{Decision, Effect};
use reprieve::deletion::facts::SiteFacts;
use serde_json::Value;

use crate::actions::Fault;
use crate::mutants::Mutant;
use crate::objects::{AlertState, Policy, TICK};
use crate::pool::Id;

/// A tick value that means "never".
pub const NEVER: u8 = u8::MAX;

/// The parameters of one exploration.
#[derive(Clone)]
pub struct Scope {
    pub name: &'static str,
    /// The indexes of the Sites that each request targets.
    pub requests: Vec<Vec<usize>>,
    /// Whether the requests target the App in each of these Sites instead.
    pub apps: bool,
    /// Number of operators. Each believes that it is the leader.
    pub operators: usize,
    /// Whether an operator reads the objects, the gates' inputs and the clocks at three different
    /// times.
    pub torn: bool,
    /// Indexes into `PEOPLE` of the users who vote. Eve also votes if the policy becomes stricter.
    pub voters: &'static [usize],
    /// Whether to start when all requests are held and their retention windows have just elapsed.
    pub late: bool,
    pub ticks: u8,
    /// Maximum number of faults on a path.
    pub faults: u8,
    /// The faults that can occur.
    pub kinds: &'static [Fault],
    pub policy: Value,
    /// The initial availability of the store and state of Alertmanager.
    pub initial: (bool, AlertState),
    /// Whether to run every state to its end (I7, I8).
    pub ends: bool,
    pub mutant: Option<Mutant>,
}

/// The cluster and the operators at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The requests. `None` means deleted.
    pub requests: [Option<Id>; 2],
    pub sites: [Option<Id>; 2],
    pub env: Env,
    /// The operators, sorted because they are interchangeable.
    pub operators: [Operator; 2],
    /// Number of faults that may still occur.
    pub faults: u8,
    pub ghost: Ghost,
}

/// The environment: time, Alertmanager, the guard, the policy and the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Env {
    /// True time, in ticks since the start.
    pub time: u8,
    /// Error of the API server's clock, in seconds.
    pub skew: i32,
    pub source: AlertState,
    pub guard: bool,
    /// Number of changes to the guard.
    pub generation: u8,
    pub policy: Policy,
    pub store: bool,
    /// A version number for each Site's content.
    pub content: [u8; 2],
    /// The purge ledger. `None` means that it does not exist.
    pub ledger: Option<Id>,
}

impl Env {
    pub fn seconds(&self) -> i64 {
        i64::from(self.time) * TICK
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Operator {
    pub at: Phase,
    pub skew: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Phase {
    /// The state at the start, after a crash and between reconciles.
    Idle,
    /// The operator has read the objects, but not the gates' other inputs.
    Objects { of: u8, request: Id, sites: [Option<Id>; 2], written: u32 },
    /// The operator has read everything except the clock and the ledger.
    Gates { of: u8, request: Id, sites: [Option<Id>; 2], written: u32, env: Id, asked: i32 },
    /// The operator is performing the writes that it decided on.
    Work {
        of: u8,
        work: Id,
        next: u8,
        /// Bit mask of the objects that were written since the operator read them.
        written: u32,
        /// Bit mask of the invariants that this decision violates if it sends a first DELETE.
        bad: u16,
        /// Ticks since the decision.
        age: u8,
    },
}

/// Ground truth: what really happened, regardless of what the objects record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ghost {
    /// The votes that users really cast.
    pub votes: Id,
    /// For each request, the tick at which all its entities were first held and backed up.
    pub held: [u8; 2],
    /// For each Site, the tick of its first DELETE.
    pub first_delete: [u8; 2],
    /// For each Site, how often it was recreated.
    pub age: [u8; 2],
    /// For each Site, the state that it would have if only its users had changed it.
    pub wanted: [Id; 2],
    /// Bit mask of the invariants violated so far.
    pub broken: u16,
}

/// One write to the API server or the store.
#[derive(Clone, Debug)]
pub enum Write {
    /// An effect that needs exactly one write.
    Effect(Effect),
    /// One part of a release. The number selects the object: 0 clears an App's `status.deletion`, 1
    /// removes a namespace's purge annotation, and 2 clears a Site's `status.deletion`.
    Unmark(u8, reprieve::cluster::ObjectVersion),
    /// Records the entity's purge in the store's ledger.
    RecordPurge,
    Status,
}

/// The result of a reconcile.
#[derive(Debug)]
pub struct Work {
    pub writes: Vec<Write>,
    /// The decision, with its status reduced by `normalize_status`.
    pub decision: Decision,
    /// Whether the decision deletes part of an entity.
    pub deletes: bool,
}

/// A request's bit in the `written` mask.
pub fn request_bit(request: usize) -> u32 {
    1 << request
}

/// The ledger's bit in the `written` mask.
pub const LEDGER_BIT: u32 = 4;

/// The parts of a Site that have a separate resourceVersion.
#[derive(Clone, Copy, Debug)]
pub enum Part {
    Site,
    Namespace,
    App,
    Backup,
    Volume,
    Workload,
}

/// The bit of a Site's part in the `written` mask.
pub fn bit(site: usize, part: Part) -> u32 {
    1 << (4 + 8 * site + part as usize)
}

pub fn bits(site: usize) -> u32 {
    0xff << (4 + 8 * site)
}

pub fn deletes(effect: &Effect) -> bool {
    matches!(effect, Effect::Purge(_, step) if step.is_delete())
}

/// Returns a Site without Backups and without the empty fields that the operator leaves behind, for
/// comparison with the users' expected state.
pub fn without_operator_state(site: &SiteFacts) -> SiteFacts {
    let mut site = site.clone();
    site.backups.clear();
    site.site.status = site.site.status.take().filter(|s| s.deletion.is_some());
    for app in &mut site.apps {
        app.status = app.status.take().filter(|s| s.deletion.is_some());
    }
    for namespace in &mut site.namespaces {
        let all = &mut namespace.metadata.annotations;
        *all = all.take().filter(|all| !all.is_empty());
    }
    for value in values(&mut site) {
        let metadata = value["metadata"].as_object_mut().expect("metadata");
        metadata.retain(|_, v| v.as_object().is_none_or(|v| !v.is_empty()));
    }
    site
}

pub fn values(site: &mut SiteFacts) -> impl Iterator<Item = &mut Value> {
    use reprieve::hold::workload::Disk;
    let volumes = site.claims.iter_mut().filter_map(|c| match &mut c.disk {
        Disk::Volume(volume) => Some(&mut volume.value),
        Disk::Unbound | Disk::Awaited | Disk::Lost => None,
    });
    site.held.iter_mut().map(|h| &mut h.value).chain(volumes)
}
