//! Defines the outcome of an attempt at one site, and the state that it passes to the next attempt.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::CollectError;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::{Error, describe};
use crate::kinds::{ClaimResult, Reason, RestoreFailure, Time, VerifiedSite};
use crate::restore::action::facts::Reverted;
use crate::restore::archive::{Index, Plan};
use crate::restore::estimate::Sample;
use crate::restore::job::{Job, failure};
use crate::restore::objects::LiveObject;
use crate::restore::volume::facts::Stop;
use crate::restore::volume::fills::Fills;
use crate::restore::waves::watch::Watch;
use crate::store::StoreError;

/// How long to wait for workloads to become ready, for a create to succeed, or for a deletion to
/// finish.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// The outcome of one attempt. A verified site matches its backup, and its workloads are ready.
pub type Attempt = Result<VerifiedSite, Interrupted>;

/// Why an attempt ended without a verified site.
pub enum Interrupted {
    /// This Restore gives up on the site.
    Failed(Vec<RestoreFailure>),
    /// The scheduler retries the site later.
    Waiting(Reason, String),
}

impl Interrupted {
    /// Returns a failure that concerns the whole site.
    pub fn failed(job: &Job, reason: Reason, why: impl Into<String>) -> Self {
        Self::Failed(vec![failure(&job.name, None, reason, why)])
    }

    pub fn waiting(reason: Reason, why: impl ToString) -> Self {
        Self::Waiting(reason, why.to_string())
    }

    pub fn unreadable(job: &Job, error: &StoreError) -> Self {
        match error.is_transient() {
            true => Self::waiting(Reason::StoreUnavailable, error),
            false => Self::failed(job, Reason::ArchiveInvalid, error.to_string()),
        }
    }
}

// Unexpected API errors are retried.

impl From<kube::Error> for Interrupted {
    fn from(error: kube::Error) -> Self {
        Self::Waiting(Reason::Progressing, describe(&error))
    }
}

impl From<Error> for Interrupted {
    fn from(error: Error) -> Self {
        Self::waiting(Reason::Progressing, error)
    }
}

impl From<Stop> for Interrupted {
    fn from(stop: Stop) -> Self {
        // Reading the facts never fails for good.
        let (Stop::Wait(reason, why) | Stop::Failed(reason, why)) = stop;
        Self::Waiting(reason, why)
    }
}

impl From<CollectError> for Interrupted {
    fn from(error: CollectError) -> Self {
        Self::waiting(Reason::Progressing, error)
    }
}

/// The state of a site between attempts. It is only a cache, and can be rebuilt. Every site of a
/// Restore has one, so the large parts that only a running site needs are boxed.
#[derive(Clone, Debug, Default)]
pub struct AttemptProgress {
    /// The index of the verified archive.
    pub index: Option<Arc<Index>>,
    pub stage: Stage,
    pub overwritten: Overwritten,
    pub has_stored_reversal: bool,
    /// The notices that name the Backups from before missing PVCs returned.
    pub precautions: Vec<RestoreFailure>,
    pub watch: Watch,
    /// Whether a Secret now fits only the volumes that a swap brings back.
    pub has_restored_password: bool,
    pub started: Option<Instant>,
    /// The stage durations, once the site is verified.
    pub durations: Option<Sample>,
    /// Whether the wait has timed out. The site then continues without missing or unready objects.
    pub wait_expired: bool,
    /// Since when only the workloads that the backup saw starting are left to wait for.
    pub awaits_starting_since: Option<Instant>,
    /// Whether a slow start has led to a look at the members of its databases.
    pub has_checked_members: bool,

    pub fills: Fills,
    /// How often the creation has begun again.
    pub repeats: u8,
    /// The ended rollbacks that have replaced its PVCs.
    pub swaps: Vec<crate::kinds::Restore>,
    /// The data of the PVCs, once the site has ended.
    pub volumes: Vec<ClaimResult>,
}

/// The objects that this Restore has overwritten.
pub type Overwritten = BTreeMap<ObjectKey, Reverted>;

/// The contents in the safety backup, or why there is none.
pub type Saved = Result<HashMap<ObjectKey, Content>, (Reason, String)>;

#[derive(Clone, Debug, Default)]
pub enum Stage {
    #[default]
    Writing,
    Verifying(Box<Created>),
    /// The objects have been read back, and the tenant does not serve yet.
    Starting(Box<Created>, Box<ReadBack>),
    /// Only the hooks remain.
    Verified(Box<Created>, Box<Verified>),
}

#[derive(Clone, Debug)]
pub struct Verified {
    pub site: VerifiedSite,
    pub notices: Vec<RestoreFailure>,
    pub hooks_started: Option<Instant>,
}

impl Stage {
    pub fn created(&self) -> Option<&Created> {
        match self {
            Self::Writing => None,
            Self::Verifying(it) | Self::Starting(it, _) | Self::Verified(it, _) => Some(it),
        }
    }

    /// Ends the writing stage, if the operator has restarted after it.
    pub fn created_mut(&mut self) -> &mut Created {
        match self {
            Self::Writing => {
                *self = Self::Verifying(Box::default());
                self.created_mut()
            }
            Self::Verifying(it) | Self::Starting(it, _) | Self::Verified(it, _) => it,
        }
    }

    /// Passes the result of the writes on to the next stage.
    pub fn advance(&mut self, next: impl FnOnce(Box<Created>) -> Self) {
        *self = next(Box::new(std::mem::take(self.created_mut())));
    }

    pub fn set_verified(&mut self, site: &VerifiedSite, plan: &Plan) {
        let verified =
            Verified { site: site.clone(), notices: plan.notices.clone(), hooks_started: None };
        self.advance(|created| Self::Verified(created, Box::new(verified)));
    }

    pub fn hooks_started(&self) -> Option<Instant> {
        if let Self::Verified(_, it) = self { it.hooks_started } else { None }
    }
}

impl AttemptProgress {
    /// Lets the next attempt look at the existing objects again. Returns false after several times.
    pub fn begin_again(&mut self) -> bool {
        if self.repeats == 3 {
            return false;
        }
        self.repeats += 1;
        self.awaits_starting_since = None;
        self.stage = Stage::Writing;
        true
    }

    /// Records the stage durations of a site that was just verified. `verify` is the read-back
    /// time.
    pub fn measure(&mut self, objects: i64, verify: Duration, waited: bool) {
        let created = self.stage.created().and_then(|created| created.at);
        // A site that was created before an operator restart has no start time.
        let Some((started, created)) = self.started.zip(created) else { return };
        self.durations = Some(Sample {
            objects: u64::try_from(objects).unwrap_or(0),
            create: created.saturating_duration_since(started),
            ready: waited.then(|| created.elapsed().saturating_sub(verify)),
            verify,
            hooks: None,
        });
    }

    /// Caches the result of a verified, ready site, so that a short wait does not cause another
    /// read-back.
    pub fn cache_read_back(&mut self, verified: VerifiedSite, notices: Vec<RestoreFailure>) {
        let took = self.durations.map(|took| took.verify).unwrap_or_default();
        let (refused, starting, at) = (vec![], BTreeMap::new(), Instant::now());
        let read_back = ReadBack { verified, notices, refused, starting, at, duration: took };
        self.stage.advance(|created| Stage::Starting(created, Box::new(read_back)));
    }

    pub fn measure_hooks(&mut self) {
        if let (Some(took), Some(started)) = (&mut self.durations, self.stage.hooks_started()) {
            took.hooks = Some(started.elapsed());
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Created {
    /// Existing objects that differ from the backup and were kept.
    pub kept: HashSet<ObjectKey>,
    /// Objects that were not created, and that verification skips.
    pub left_out: HashSet<ObjectKey>,
    /// Objects that are taken out of the plan, because a PVC did not get its volume back, or because
    /// they are the history of something that has started anew.
    pub unswapped: Vec<ObjectKey>,
    /// The workloads that were restarted for a restored value.
    pub restarted: Vec<ObjectKey>,
    /// The added objects that an undo has deleted.
    pub removed: Vec<ObjectKey>,
    /// Objects that already existed in a namespace that was not lost.
    pub existed: HashSet<ObjectKey>,
    /// Objects that are waiting for their second phase.
    pub unfinished: HashSet<ObjectKey>,
    /// The instance that each created database starts with as its primary.
    pub primaries: BTreeMap<ObjectKey, String>,
    pub notices: Vec<RestoreFailure>,
    /// The failures of objects that should have been restored.
    pub refused: Vec<RestoreFailure>,
    pub at: Option<Instant>,
    pub read_back_at: Option<Instant>,
}

impl Created {
    /// Whether this Restore has created an object of its plan.
    pub fn is_new(&self, key: &ObjectKey) -> bool {
        [&self.existed, &self.kept, &self.left_out].iter().all(|keys| !keys.contains(key))
    }
}

/// An object that existed before the attempt created anything.
#[derive(Debug)]
pub struct Seen {
    pub live: LiveObject,
    /// Whether it matches the backup. Owner references are compared only in running parts of the
    /// site.
    pub same: bool,
    /// Whether this restore created it.
    pub is_ours: bool,
    /// Whether this or an earlier one has written it, and nobody has edited it since.
    pub is_restored: bool,
    pub has_owners: bool,
    pub is_deleting: bool,
}

/// The result of reading back all objects of a site and comparing them with the backup.
#[derive(Clone, Debug)]
pub struct ReadBack {
    /// The result to report once the site is ready.
    pub verified: VerifiedSite,
    pub notices: Vec<RestoreFailure>,
    /// The failures of single objects that differ or are missing.
    pub refused: Vec<RestoreFailure>,
    /// The objects that are not ready, with the reason. While there are any, it also lists custom
    /// resources that may yet report that they are not ready.
    pub starting: BTreeMap<ObjectKey, String>,
    pub at: Instant,
    pub duration: Duration,
}

impl ReadBack {
    pub fn ready(self) -> Result<VerifiedSite, Interrupted> {
        if !self.refused.is_empty() {
            return Err(Interrupted::Failed(self.refused));
        }
        match self.starting.first_key_value() {
            None => Ok(self.verified),
            Some((key, why)) => {
                Err(Interrupted::Waiting(Reason::WaitingForReady, format!("{key}: {why}")))
            }
        }
    }
}

/// A Site that exists and has the restore annotation.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub priority: i32,
    pub since: Time,
    /// The number of objects to restore, including the Site.
    pub total: i64,
    /// Whether the Site was just created. Otherwise some of its objects may exist.
    pub fresh: bool,
    pub hooks: bool,
    /// The work for each volume that may have to be filled from the backup store, largest first.
    pub volumes: Vec<u64>,
    /// The index of the archive, if preparation read it. The first attempt reuses it.
    pub index: Option<Arc<Index>>,
    /// The queue position and the length of the queue.
    pub place: Option<(i64, i64)>,
}

impl Prepared {
    /// Returns the state for an existing Site without hooks.
    pub fn new(priority: i32, since: Time, plan: &Plan) -> Self {
        let (total, index) = (plan.total(), Some(plan.index.clone()));
        Self {
            priority,
            since,
            total,
            fresh: false,
            hooks: false,
            volumes: vec![],
            index,
            place: None,
        }
    }
}

pub enum Preparation {
    Ready(Prepared),
    Verified(VerifiedSite),
}
