//! What an estimate knows about finished and unfinished sites. Pure.

use std::time::Duration;

/// restic restores this many small files in the time that it needs for one MiB.
const FILES_PER_UNIT: i64 = 38;

/// Converts bytes and files to one measure, in which a MiB is one unit.
pub fn work_of(bytes: i64, files: i64) -> u64 {
    (1 + (bytes >> 20) + files / FILES_PER_UNIT).unsigned_abs()
}

/// The time from a volume's turn until it was filled, including provisioning and the Pod's start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FillSample {
    pub work: u64,
    pub duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PendingFill {
    pub work: u64,
    /// How long its mover has been running. `None` if it has not started.
    pub elapsed: Option<Duration>,
}

/// The stage durations of a finished site.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub objects: u64,
    /// From the first created object to the last. See [`Sample::with_slot_time`].
    pub create: Duration,
    /// From then until everything that was ready in the backup was ready again. `None` if the
    /// restore did not wait.
    pub ready: Option<Duration>,
    pub verify: Duration,
    /// From verification until the hooks had finished. `None` if the site has no hooks that apply
    /// here.
    pub hooks: Option<Duration>,
}

impl Sample {
    /// Counts everything else that occupied a slot as creation: reading the archive, polling, repeated
    /// read-backs and status writes. The queue is limited by that time, not by the stages alone.
    pub fn with_slot_time(self, slot_time: Duration) -> Self {
        Self { create: self.create.max(slot_time.saturating_sub(self.verify)), ..self }
    }

    /// The time from the first object to the end.
    pub fn total(&self) -> Duration {
        self.create + self.ready.unwrap_or_default() + self.verify + self.hooks.unwrap_or_default()
    }
}

/// The measurements that an estimate is based on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurements {
    pub this_run: Vec<Sample>,
    pub earlier: Vec<Sample>,
    pub fills_of_this_run: Vec<FillSample>,
    pub earlier_fills: Vec<FillSample>,
    /// The number of volumes that are filled in parallel.
    pub movers: usize,
    /// The timeout for workloads to become ready. `None` if the restore does not wait for them.
    pub ready_timeout: Option<Duration>,
}

/// An unfinished site. Lists of these are in queue order.
#[derive(Clone, Debug, PartialEq)]
pub struct Pending {
    pub objects: u64,
    pub stage: Stage,
    /// How long a transient problem has blocked the site. The problem is expected to last as long
    /// again.
    pub stuck: Duration,
    /// Whether hooks run after verification.
    pub hooks: bool,
    /// The volumes that must be filled before its workloads are created.
    pub volumes: Vec<PendingFill>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stage {
    Queued,
    /// Holds the number of objects that exist.
    Creating(u64),
    /// All objects exist. Holds the time spent waiting for workloads.
    WaitingForReady(Duration),
    Verifying,
    /// The objects are verified. Holds the time spent in hooks.
    RunningHooks(Duration),
}

impl Stage {
    /// Returns the number of milestones that the site has passed.
    pub(super) fn passed(self) -> usize {
        match self {
            Self::Queued => 0,
            Self::Creating(_) => 1,
            Self::WaitingForReady(_) => 2,
            Self::Verifying | Self::RunningHooks(_) => 3,
        }
    }
}
