//! Reconciles a Backup as soon as it has its turn, or one of its snapshots or movers makes progress.
//!
//! The watches start with the first Backup that needs them, and list nothing, because a fleet can have
//! hundreds of thousands of snapshots. A missed event only delays a Backup until its next timed check.

use std::collections::HashMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use futures::channel::mpsc::UnboundedSender;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::snapshots::decide::is_open;
use super::snapshots::retake::DISCARDED;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshot_lists::{content_kind, snapshot_kind};
use crate::cluster::{Context, Shutdown};
use crate::data::Queue;
use crate::data::metrics::DataMetrics;
use crate::data::queue::Need;
use crate::data::watch::{Change, RETRY_DELAY, changes};
use crate::kinds::{Backup, names};
use crate::snapshots::objects::Owner;

/// How often the queue and the cache are checked, which costs no request.
const TICK: Duration = Duration::from_millis(250);

type Watched = DeserializeGuard<Backup>;

pub struct Wakeups {
    pub ctx: Context,
    pub queue: Queue,
    /// The Backups that have not finished.
    pub open: Store<Watched>,
    pub reconciles: UnboundedSender<ObjectRef<Watched>>,
}

impl Wakeups {
    pub async fn run(self, down: Shutdown) {
        tokio::select! {
            () = self.follow_queue() => {}
            () = self.follow(snapshot_kind()) => {}
            () = self.follow(content_kind()) => {}
            () = down.wait() => {}
        }
    }

    async fn follow_queue(&self) {
        loop {
            self.advance_queue();
            tokio::time::sleep(TICK).await;
        }
    }

    fn advance_queue(&self) {
        let metrics = self.ctx.metrics.of::<DataMetrics>();
        let now = self.ctx.now();
        let open = self.open.state();
        let waits = open.iter().flat_map(|it| &it.0).filter_map(|it| it.queued_seconds(now));
        metrics.longest_wait.set(waits.max().unwrap_or_default());

        let mut queue = self.queue.lock();
        queue.advance(Instant::now());
        queue.woken.drain(..).for_each(|owner| self.wake(&owner.name));

        let volumes = queue.waiting().map(|it| match it.need {
            Need::Start { copies, .. } => copies as i64,
            Need::Mover => 1,
        });
        metrics.limit.set(queue.movers.count as i64);
        metrics.waiting.set(volumes.sum());
        self.ctx
            .metrics
            .snapshots_in_progress
            .set(queue.load(Instant::now()).snapshots.total() as i64);
    }

    async fn follow(&self, kind: Kind) {
        let has_snapshots = |backup: &Watched| {
            backup.0.iter().flat_map(|it| &it.status).any(|it| !it.snapshots.is_empty())
        };
        loop {
            tokio::time::sleep(TICK).await;
            if self.open.find(has_snapshots).is_some()
                && let Err(error) = self.watch(&kind).await
            {
                tracing::debug!(%error, "cannot watch {}", kind.resource.plural);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn watch(&self, kind: &Kind) -> kube::Result<()> {
        let api = Api::all_with(self.ctx.client.clone(), &kind.resource);
        let mut events = pin!(changes(&api, names::LABEL_SNAPSHOT_FOR).await?);
        for backup in self.open.state().iter().filter(|it| awaits_snapshot(it)) {
            self.wake(&backup.name_any());
        }

        let mut seen = HashMap::new();
        while let Some((change, object)) = events.try_next().await? {
            let Some(owner) = Owner::of(&object).filter(|it| it.kind == Owner::BACKUP) else {
                continue;
            };
            let progress = progress(&object);
            let before = seen.insert(object["metadata"]["uid"].to_string(), progress.clone());

            // A retake waits for the name of a deleted VolumeSnapshot.
            let is_awaited = || {
                self.open
                    .get(&ObjectRef::new(&owner.name))
                    .is_some_and(|it| it.annotations().contains_key(DISCARDED))
            };
            if progress != before.unwrap_or_default() || change == Change::Deleted && is_awaited() {
                self.wake(&owner.name);
            }
        }
        Ok(())
    }

    fn wake(&self, name: &str) {
        let backup = ObjectRef::new(name);
        if self.open.get(&backup).is_some() {
            // This fails only after the controller has stopped.
            _ = self.reconciles.unbounded_send(backup);
        }
    }
}

fn awaits_snapshot(backup: &Watched) -> bool {
    let mut all = backup.0.iter().flat_map(|it| &it.status).flat_map(|it| &it.snapshots);
    all.any(|it| it.start_time.is_some() && is_open(it))
}

/// Returns the part of a snapshot that a Backup waits for. It is null until something has happened.
fn progress(object: &Value) -> Value {
    let status = &object["status"];
    let fields = [&status["readyToUse"], &status["creationTime"], &status["error"]["message"]];
    json!(fields.iter().any(|it| !it.is_null() && **it != false).then_some(fields))
}
