//! Tracks the volumes of one site that are being filled from the backup store. This is only a cache:
//! the movers' Jobs and PVCs have the real state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::cluster::Result;
use crate::data::{Movers, Progress, Rank, Transfer};
use crate::restore::estimate::{FillSample, PendingFill};

/// How often a site with a running mover makes a full attempt, which updates its message.
const REPORT_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub struct Fills(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    rank: Rank,
    volumes: BTreeMap<String, Fill>,
    /// What the last full attempt was waiting for, and when.
    message: Option<(String, Instant)>,
    /// The volumes that were unfinished when an attempt last ended with such a wait.
    unfinished: Option<BTreeSet<String>>,
}

#[derive(Debug)]
struct Fill {
    transfer: Transfer,
    work: u64,
    /// When its turn came. `None` while it is queued, and if it started before a restart.
    started: Option<Instant>,
    is_running: bool,
    is_done: bool,
    duration: Option<Duration>,
}

impl Fills {
    /// Returns the state for an operation that restores no other PVC for this one to follow.
    pub fn alone() -> Self {
        Self(Arc::new(Mutex::new(State { unfinished: Some(BTreeSet::new()), ..State::default() })))
    }

    pub fn set_rank(&self, priority: i32, place: i64) {
        self.0.lock().rank = Rank { priority: Reverse(priority), place, ..Rank::default() };
    }

    pub fn rank(&self, bytes: i64) -> Rank {
        Rank { bytes: Reverse(bytes), ..self.0.lock().rank }
    }

    pub fn contains(&self, claim: &str) -> bool {
        self.0.lock().volumes.contains_key(claim)
    }

    pub fn is_open(&self, claim: &str) -> bool {
        self.0.lock().volumes.get(claim).is_some_and(|fill| !fill.is_done)
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().volumes.is_empty()
    }

    pub fn record(&self, transfer: &Transfer, work: u64, progress: &Progress) {
        let (mut state, transfer) = (self.0.lock(), transfer.clone());
        let new = Fill {
            transfer,
            work,
            started: None,
            is_running: false,
            is_done: false,
            duration: None,
        };
        let fill = state.volumes.entry(new.transfer.subject.clone()).or_insert(new);
        match progress {
            Progress::Queued => {}
            Progress::Turn => (fill.started, fill.is_running) = (Some(Instant::now()), true),
            Progress::Running(_) => fill.is_running = true,
            Progress::Ended(_) if fill.is_done => {}
            Progress::Ended(_) => {
                (fill.is_done, fill.duration) = (true, fill.started.map(|it| it.elapsed()))
            }
        }
    }

    pub fn set_message(&self, message: Option<String>) {
        let mut state = self.0.lock();
        if message.is_some() {
            let open = state.volumes.iter().filter(|(_, fill)| !fill.is_done);
            state.unfinished = Some(open.map(|(claim, _)| claim.clone()).collect());
        }
        state.message = message.map(|message| (message, Instant::now()));
    }

    /// Whether a PVC may still get a volume from the store. That is known only after one attempt, because
    /// an attempt handles all PVCs at once.
    pub fn may_follow(&self, claim: &str) -> bool {
        self.0.lock().unfinished.as_ref().is_none_or(|all| all.contains(claim))
    }

    /// Keeps the site's places in the queue. Returns its last message if another attempt could do
    /// nothing new. That spares each waiting site a read of its archive and its objects.
    pub async fn unchanged(&self, movers: &Movers) -> Result<Option<String>> {
        let open = |fill: &Fill| (!fill.is_done).then(|| (fill.transfer.clone(), fill.is_running));
        let (open, message): (Vec<_>, _) = {
            let state = self.0.lock();
            (state.volumes.values().filter_map(open).collect(), state.message.clone())
        };
        let Some((message, at)) = message.filter(|_| !open.is_empty()) else { return Ok(None) };
        for (transfer, was_running) in open {
            match movers.poll(&transfer).await? {
                Progress::Queued => {}
                Progress::Running(_) if was_running && at.elapsed() < REPORT_INTERVAL => {}
                _ => return Ok(None),
            }
        }
        Ok(Some(message))
    }

    pub fn pending(&self) -> Vec<PendingFill> {
        let pending = |fill: &Fill| {
            let elapsed =
                fill.is_running.then(|| fill.started.map(|it| it.elapsed()).unwrap_or_default());
            PendingFill { work: fill.work, elapsed }
        };
        self.0.lock().volumes.values().filter(|fill| !fill.is_done).map(pending).collect()
    }

    pub fn samples(&self) -> Vec<FillSample> {
        let sample = |fill: &Fill| Some(FillSample { work: fill.work, duration: fill.duration? });
        self.0.lock().volumes.values().filter_map(sample).collect()
    }
}
