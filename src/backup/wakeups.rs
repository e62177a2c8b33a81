//! Reconciles a Backup as soon as one of its snapshots, clones or movers makes progress.
//!
//! The watches start with the first Backup that needs them, and list nothing, because a fleet can have
//! hundreds of thousands of snapshots. A missed event only delays a Backup until its next timed check.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt;
use futures::channel::mpsc::UnboundedSender;
use futures::future::join_all;
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshot_lists::{content_kind, snapshot_kind};
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Shutdown};
use crate::data::Movers;
use crate::hooks::job::read;
use crate::kinds::{Backup, BackupStatus, CopyState, names};
use crate::snapshots::objects::Owner;

/// How often the cache is checked for a Backup that needs a watch.
const TICK: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);

type Watched = DeserializeGuard<Backup>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Snapshot,
    Content,
    Clone,
    Mover,
}

impl Source {
    fn kind(self) -> Kind {
        match self {
            Self::Snapshot => snapshot_kind(),
            Self::Content => content_kind(),
            Self::Clone => api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true),
            Self::Mover => api_kind("batch/v1", "Job", "jobs", true),
        }
    }

    fn belongs_to_mover(self) -> bool {
        matches!(self, Self::Clone | Self::Mover)
    }

    fn label(self) -> &'static str {
        if self.belongs_to_mover() { names::LABEL_MOVER } else { names::LABEL_SNAPSHOT_FOR }
    }

    fn is_needed_by(self, status: &BackupStatus) -> bool {
        if self.belongs_to_mover() { status.data.is_some() } else { !status.snapshots.is_empty() }
    }

    /// Returns the part of an object that a Backup waits for. It is null until something has happened.
    fn progress(self, object: &Value) -> Value {
        match self {
            Self::Snapshot | Self::Content => {
                let status = &object["status"];
                let fields =
                    [&status["readyToUse"], &status["creationTime"], &status["error"]["message"]];
                json!(status.is_object().then_some(fields))
            }
            Self::Clone => object["spec"]["volumeName"].clone(),
            Self::Mover => json!(read(object).end.map(|end| end.message)),
        }
    }
}

pub struct Wakeups {
    pub ctx: Context,
    pub movers: Option<Movers>,
    /// The Backups that have not finished.
    pub open: Store<Watched>,
    pub queue: UnboundedSender<ObjectRef<Watched>>,
}

impl Wakeups {
    pub async fn run(self, down: Shutdown) {
        let sources = [Source::Snapshot, Source::Content, Source::Clone, Source::Mover];
        let watches = join_all(sources.map(|source| self.follow(source)));
        tokio::select! { _ = watches => {}, () = down.wait() => {} }
    }

    async fn follow(&self, source: Source) {
        loop {
            tokio::time::sleep(TICK).await;
            if self
                .open
                .find(|backup| status_of(backup).is_some_and(|it| source.is_needed_by(it)))
                .is_some()
                && let Err(error) = self.watch(source).await
            {
                tracing::debug!(%error, "cannot watch {}", source.kind().resource.plural);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Passes on the events from now until the API server ends the watch.
    async fn watch(&self, source: Source) -> kube::Result<()> {
        let client = self.ctx.client.clone();
        let resource = source.kind().resource;
        let api: Api<DynamicObject> = match source.belongs_to_mover() {
            true => Api::namespaced_with(client, names::DATA_NAMESPACE, &resource),
            false => Api::all_with(client, &resource),
        };
        let now =
            api.list_metadata(&ListParams::default().limit(1)).await?.metadata.resource_version;
        let params = WatchParams::default().labels(source.label());
        let mut events = pin!(api.watch(&params, &now.unwrap_or_default()).await?);
        self.wake_where(|status| source.is_needed_by(status));

        let mut seen = HashMap::new();
        while let Some(event) = events.try_next().await? {
            let object = match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => json!(object),
                WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
                WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => continue,
            };

            let progress = source.progress(&object);
            let before = seen.insert(object["metadata"]["uid"].to_string(), progress.clone());
            if progress != before.unwrap_or_default() {
                self.on_progress(source, &object).await;
            }
        }
        Ok(())
    }

    async fn on_progress(&self, source: Source, object: &Value) {
        if let Some(movers) = self.movers.as_ref().filter(|_| source == Source::Mover) {
            movers.forget_list().await;
            self.wake_where(waits_for_a_mover);
        }

        let owner = Owner::in_label(object, source.label()).filter(|it| it.kind == Owner::BACKUP);
        if let Some(backup) = owner.and_then(|owner| self.open.get(&ObjectRef::new(&owner.name))) {
            self.wake(&backup);
        }
    }

    fn wake_where(&self, waits: impl Fn(&BackupStatus) -> bool) {
        for backup in self.open.state().iter().filter(|it| status_of(it).is_some_and(&waits)) {
            self.wake(backup);
        }
    }

    fn wake(&self, backup: &Watched) {
        // This fails only after the controller has stopped.
        _ = self.queue.unbounded_send(ObjectRef::new(&backup.name_any()));
    }
}

fn status_of(backup: &Watched) -> Option<&BackupStatus> {
    backup.0.as_ref().ok()?.status.as_ref()
}

/// A copy gets its time when it starts.
fn waits_for_a_mover(status: &BackupStatus) -> bool {
    let mut copies = status.data.iter().flat_map(|data| &data.copies);
    copies.any(|copy| copy.state == CopyState::Pending && copy.time.is_none())
}
