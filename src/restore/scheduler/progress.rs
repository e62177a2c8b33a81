//! Tracks the progress of a Restore's sites between reconciles. If this state is lost, it is
//! rebuilt from the cluster.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use crate::kinds::{Reason, RestoreFailure, VerifiedSite};
use crate::restore::estimate::Sample;
use crate::restore::job::{Job, SitePhase, SiteReport};
use crate::restore::site::attempt::{
    Attempt, AttemptProgress, Interrupted, Prepared, Stage, WAIT_TIMEOUT,
};
use crate::restore::site::stage::SiteStage;

/// The initial and the maximum delay between attempts at a waiting site.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(15));

const HOOK_PAUSE: Duration = Duration::from_secs(3);

const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// Most polls of a site that waits for its volumes or its wave make no request.
const FILL_PAUSE: Duration = Duration::from_millis(500);

const RECENTLY_CREATED: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct SiteProgress {
    /// Set once the Site exists and is annotated.
    pub prepared: Option<Prepared>,
    /// How often reading the archive has timed out.
    pub prepare_timeouts: u32,
    /// State that the next attempt can reuse.
    pub attempt: AttemptProgress,
    pub done: Arc<AtomicI64>,
    pub waiting: Option<(Reason, String)>,
    /// The reason and start of the current wait, if it has a timeout.
    pub waiting_since: Option<(Reason, Instant)>,
    /// The time of the next attempt, and the delay after that.
    pub next_attempt: Option<(Instant, Duration)>,
    pub notices: Vec<RestoreFailure>,
    /// The failures of a site that is in service without some objects.
    pub refused: Vec<RestoreFailure>,
    pub ended: Option<Result<VerifiedSite, Vec<RestoreFailure>>>,
    pub started: Option<Instant>,
    /// How long all of its attempts have occupied a slot.
    pub slot_time: Duration,
    /// The stage durations, once the site is verified.
    pub durations: Option<Sample>,
    pub reported_stage: Option<SiteStage>,
}

impl SiteProgress {
    fn report(&self, name: &str) -> SiteReport {
        let phase = match &self.ended {
            Some(Ok(verified)) if verified.left_out > 0 => {
                SitePhase::Incomplete(verified.clone(), self.refused.clone())
            }
            Some(Ok(verified)) => SitePhase::Verified(verified.clone()),
            Some(Err(failures)) => SitePhase::Failed(failures.clone()),
            None if self.awaits_first_wave() => SitePhase::Queued,
            None if self.started.is_some() || self.waiting.is_some() => {
                SitePhase::Restoring(self.waiting.clone())
            }
            None => SitePhase::Queued,
        };
        let (done, total) = self.objects();
        SiteReport {
            name: name.to_owned(),
            phase,
            total,
            done,
            notices: self.notices.clone(),
            volumes: self.attempt.volumes.clone(),
        }
    }

    /// Whether the waves have let it do nothing yet.
    pub fn awaits_first_wave(&self) -> bool {
        self.attempt.started.is_none() && matches!(self.waiting, Some((Reason::AwaitingWave, _)))
    }

    pub fn objects(&self) -> (i64, i64) {
        // For a site that was verified before a restart, only the result is known.
        if let Some(Ok(verified)) = &self.ended {
            return (verified.objects, verified.objects);
        }
        let total = self.prepared.as_ref().map_or(0, |prepared| prepared.total);
        (self.done.load(Ordering::Relaxed), total)
    }

    /// Whether the objects were just created and have not been read back yet. Reading them back is
    /// quick, and frees the large state that is kept until then.
    pub fn awaits_first_read_back(&self, now: Instant) -> bool {
        let starts = matches!(self.waiting, Some((Reason::WaitingForReady, _)));
        let created = self.attempt.stage.created().and_then(|created| created.at);
        let fresh = created.is_some_and(|at| now.saturating_duration_since(at) < RECENTLY_CREATED);
        starts && fresh && matches!(self.attempt.stage, Stage::Verifying(_))
    }

    pub fn record(&mut self, settled: Attempt) {
        self.waiting = None;
        match settled {
            Ok(verified) => self.ended = Some(Ok(verified)),
            Err(Interrupted::Failed(failures)) => self.ended = Some(Err(failures)),
            Err(Interrupted::Waiting(reason, why)) => {
                let pause = self.next_attempt.map_or(PAUSE.0, |(_, pause)| pause);
                // Poll hooks more often, because a poll is one small read and the site is out of
                // service meanwhile.
                let max_pause = match reason {
                    Reason::RollingBack if self.attempt.watch.is_stored => FILL_PAUSE,
                    Reason::HookRunning | Reason::RollingBack => HOOK_PAUSE,
                    Reason::FillingVolumes => FILL_PAUSE,
                    // The next wave waits for this tenant.
                    _ if self.attempt.watch.is_stored => WATCH_PAUSE,
                    Reason::AwaitingWave => FILL_PAUSE,
                    _ => PAUSE.1,
                };
                let pause = pause.min(max_pause);
                self.next_attempt = Some((Instant::now() + pause, (pause * 3 / 2).min(max_pause)));
                self.waiting = Some((reason, why));
            }
        }
    }
}

/// Turns a wait that has timed out into a failure. A site that waits only for single objects gets
/// `wait_expired` set instead, and continues without them. `since` holds the reason and start of
/// the wait.
pub fn limit_wait(
    since: &mut Option<(Reason, Instant)>,
    job: &Job,
    interrupted: Interrupted,
    wait_expired: &mut bool,
) -> Interrupted {
    let Interrupted::Waiting(reason, why) = interrupted else { return interrupted };
    let Some(problem) = timeout_message(reason) else { return Interrupted::Waiting(reason, why) };
    let before = since.filter(|(of, _)| *of == reason);
    let (_, started) = *since.insert(before.unwrap_or((reason, Instant::now())));
    if started.elapsed() <= WAIT_TIMEOUT {
        return Interrupted::Waiting(reason, why);
    }
    let single = matches!(reason, Reason::WaitingForReady | Reason::CreateFailed);
    if single && job.is_site() && !*wait_expired {
        *wait_expired = true;
        *since = None;
        return Interrupted::Waiting(reason, why);
    }
    let seconds = WAIT_TIMEOUT.as_secs();
    let why = format!("{problem} after {seconds} s: {why}; create a new Restore to continue");
    Interrupted::failed(job, reason, why)
}

/// Returns the timeout message for waits that have a timeout. Other waits, such as for an
/// unavailable backup store or API server, are unlimited.
fn timeout_message(reason: Reason) -> Option<&'static str> {
    match reason {
        Reason::WaitingForReady => Some("all objects were restored, but the site is not ready"),
        Reason::CreateFailed => Some("an object could not be created"),
        Reason::StillTerminating => Some("a deletion has not finished"),
        Reason::WaitingForSnapshots => Some("a snapshot is still not available"),
        _ => None,
    }
}

/// The progress of a Restore's sites, by name.
pub type SitesProgress = HashMap<String, SiteProgress>;

pub fn reports(jobs: &[Job], sites: &SitesProgress) -> Vec<SiteReport> {
    let fresh = SiteProgress::default();
    jobs.iter().map(|job| sites.get(&job.name).unwrap_or(&fresh).report(&job.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::fixtures::job;

    #[test]
    fn waits_time_out_except_for_an_unavailable_store() {
        let waits = |reason, seconds| {
            let since = Instant::now().checked_sub(Duration::from_secs(seconds)).unwrap();
            let attempt = Interrupted::waiting(reason, "the namespace is terminating");
            let mut wait_expired = false;
            match limit_wait(&mut Some((reason, since)), &job("acme"), attempt, &mut wait_expired) {
                Interrupted::Failed(failures) => Some(failures[0].message.clone()),
                _ if wait_expired => Some("wait expired".to_owned()),
                _ => None,
            }
        };
        assert_eq!(waits(Reason::WaitingForReady, 590), None);
        assert_eq!(waits(Reason::WaitingForReady, 601).as_deref(), Some("wait expired"));
        assert_eq!(waits(Reason::StillTerminating, 590), None);
        let why = waits(Reason::StillTerminating, 601).expect("the wait must fail");
        assert!(why.contains("600 s"), "{why}");
        assert_eq!(waits(Reason::StoreUnavailable, 9_999), None);
    }
}
