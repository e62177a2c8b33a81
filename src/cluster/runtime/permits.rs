//! The permits that limit a controller's concurrent reconciles. A reconcile that only waits holds none, because what
//! it waits for may need one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kube::Resource;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::kinds::{App, Backup, DeletionPolicy, DeletionRequest, Restore, RestoreDrill, Site};

/// Each lane has its own permits, so that short work never queues behind reconciles that take hours.
#[derive(Clone, Copy)]
pub enum Lane {
    Work,
    DryRun,
    Rollback,
}

pub trait HasLane: Resource {
    fn lane(&self) -> Lane {
        Lane::Work
    }
}

impl HasLane for App {}
impl HasLane for Backup {}
impl HasLane for DeletionPolicy {}
impl HasLane for DeletionRequest {}
impl HasLane for RestoreDrill {}
impl HasLane for Site {}

impl HasLane for Restore {
    fn lane(&self) -> Lane {
        if self.spec.dry_run {
            Lane::DryRun
        } else if self.spec.rollback.is_some() && !self.leads_rollbacks()
            || self.spec.volume.is_some()
        {
            Lane::Rollback
        } else {
            Lane::Work
        }
    }
}

pub(super) struct Permits {
    /// A semaphore is first come, first served. kube-runtime's own limit picks any waiting object, which can starve
    /// one for minutes in a busy controller.
    lanes: [Arc<Semaphore>; 3],
    /// The number of reconciles that have paused and not ended.
    pausing: AtomicUsize,
    max_pausing: usize,
}

struct Ticket {
    permits: Arc<Permits>,
    lane: Lane,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    has_paused: Mutex<bool>,
}

tokio::task_local! {
    static TICKET: Arc<Ticket>;
}

impl Permits {
    pub fn new(per_lane: usize, max_pausing: usize) -> Arc<Self> {
        let lanes = std::array::from_fn(|_| Arc::new(Semaphore::new(per_lane)));
        Arc::new(Self { lanes, pausing: AtomicUsize::new(0), max_pausing })
    }

    /// Starts no further reconcile.
    pub fn close(&self) {
        self.lanes.iter().for_each(|it| it.close());
    }

    async fn acquire(&self, lane: Lane) -> Option<OwnedSemaphorePermit> {
        self.lanes[lane as usize].clone().acquire_owned().await.ok()
    }

    /// Returns `None` after [`Self::close`].
    pub async fn run<F: Future>(
        self: Arc<Self>,
        lane: Lane,
        work: impl FnOnce() -> F,
    ) -> Option<F::Output> {
        let permit = Mutex::new(Some(self.acquire(lane).await?));
        let ticket = Ticket { permits: self, lane, permit, has_paused: Mutex::new(false) };
        // Box the future, so that only running reconciles use its memory.
        Some(Box::pin(TICKET.scope(Arc::new(ticket), work())).await)
    }
}

impl Ticket {
    fn may_pause(&self) -> bool {
        let Permits { pausing, max_pausing, .. } = &*self.permits;
        let join = |count| (count < *max_pausing).then_some(count + 1);

        let mut has_paused = self.has_paused.lock();
        *has_paused =
            *has_paused || pausing.try_update(Ordering::Relaxed, Ordering::Relaxed, join).is_ok();
        *has_paused
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.permits.pausing.fetch_sub(usize::from(*self.has_paused.get_mut()), Ordering::Relaxed);
    }
}

/// Sleeps without the permit of the current reconcile. Returns false at once if the reconciles that pause could
/// fill the controller's queue. The caller must then end its reconcile, and requeue the object.
#[must_use]
pub async fn pause(duration: Duration) -> bool {
    let Ok(ticket) = TICKET.try_with(Arc::clone) else {
        tokio::time::sleep(duration).await;
        return true;
    };
    if !ticket.may_pause() {
        return false;
    }

    ticket.permit.lock().take();
    tokio::time::sleep(duration).await;
    let permit = ticket.permits.acquire(ticket.lane).await;
    *ticket.permit.lock() = permit;
    true
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;

    use super::*;

    const TICK: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_reconcile_can_wait_for_another_that_needs_its_permit() {
        let (permits, is_done) = (Permits::new(1, 1), Cell::new(false));
        let parent = permits.clone().run(Lane::Work, || async {
            while !is_done.get() {
                assert!(pause(TICK).await);
            }
            permits.clone().run(Lane::Work, || async {}).now_or_never().is_none()
        });
        let child = permits.clone().run(Lane::Work, || async {
            is_done.set(true);
            pause(TICK).await
        });

        let both = tokio::time::timeout(Duration::from_secs(60), async {
            tokio::join!(biased; parent, child)
        });
        let (has_permit_again, may_pause_too) = both.await.expect("no deadlock");
        assert_eq!((has_permit_again, may_pause_too), (Some(true), Some(false)));
        assert_eq!(permits.run(Lane::Work, || pause(TICK)).await, Some(true));
    }

    #[tokio::test]
    async fn long_work_blocks_no_other_lane() {
        let permits = Permits::new(1, 1);
        let _long = permits.acquire(Lane::Work).await;

        let starts = |lane| permits.clone().run(lane, || async {}).now_or_never().is_some();
        assert_eq!([Lane::Work, Lane::DryRun, Lane::Rollback].map(starts), [false, true, true]);
    }
}
