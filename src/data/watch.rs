//! Follows the Jobs and PVCs of movers, so that nothing has to poll them.

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use kube::Api;
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::job::LiveMover;
use super::movers::{Movers, list};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{During, Result, Shutdown};
use crate::kinds::names::{DATA_NAMESPACE, LABEL_MOVER};
use crate::snapshots::objects::Owner;

pub const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Added,
    Modified,
    Deleted,
}

/// Reports the changes of the objects with this label, from now until the API server ends the watch.
pub async fn changes(
    api: &Api<DynamicObject>,
    label: &str,
) -> kube::Result<impl Stream<Item = kube::Result<(Change, Value)>> + use<>> {
    let now = api.list_metadata(&ListParams::default().limit(1)).await?.metadata.resource_version;
    let events = api.watch(&WatchParams::default().labels(label), &now.unwrap_or_default()).await?;

    Ok(events.try_filter_map(|event| {
        std::future::ready(match event {
            WatchEvent::Added(object) => Ok(Some((Change::Added, json!(object)))),
            WatchEvent::Modified(object) => Ok(Some((Change::Modified, json!(object)))),
            WatchEvent::Deleted(object) => Ok(Some((Change::Deleted, json!(object)))),
            WatchEvent::Bookmark(_) => Ok(None),
            WatchEvent::Error(status) => Err(kube::Error::Api(status)),
        })
    }))
}

pub async fn run(movers: Option<Movers>, down: Shutdown) {
    let Some(movers) = movers else { return };
    tokio::select! {
        () = movers.follow(api_kind("batch/v1", "Job", "jobs", true)) => {}
        () = movers.follow(api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true)) => {}
        () = down.wait() => {}
    }
}

impl Movers {
    /// A missed event only delays a transfer until its owner's next timed check.
    async fn follow(&self, kind: Kind) {
        loop {
            if let Err(error) = self.watch(&kind).await {
                tracing::debug!("{error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn watch(&self, kind: &Kind) -> Result<()> {
        let api = Api::namespaced_with(self.ctx.client.clone(), DATA_NAMESPACE, &kind.resource);
        let operation = format!("watch the {} of movers", kind.resource.plural);
        let mut events = pin!(changes(&api, LABEL_MOVER).await.during(&operation)?);

        while let Some((change, object)) = events.try_next().await.during(&operation)? {
            let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let Some(owner) = Owner::in_label(&object, LABEL_MOVER) else { continue };

            // A PVC can be bound before its Job exists.
            let may_start = match object["kind"] == "Job" {
                true => {
                    self.on_job(change, &name, object, &owner).await?;
                    change == Change::Added
                }
                false => object["spec"]["volumeName"].is_string(),
            };
            // A Restore admits its own movers, because that writes to a tenant's volume.
            if may_start
                && owner.kind == Owner::BACKUP
                && !matches!(self.admit_once(&name).await, Ok(None))
            {
                self.queue.lock().wake(&owner);
            }
        }
        Ok(())
    }

    async fn on_job(&self, change: Change, name: &str, job: Value, owner: &Owner) -> Result<()> {
        let mut new = LiveMover { job, pods: vec![] };
        let uid = new.job["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let mut roster = self.roster.lock().await;
        let Some(known) = roster.jobs.get_mut(name).map(|it| &mut it.mover) else { return Ok(()) };

        let had_ended = known.has_ended();
        match change {
            Change::Added if known.job["metadata"]["uid"].is_null() => known.job = new.job.clone(),
            // The event can be about an earlier Job with this name.
            _ if known.job["metadata"]["uid"] != *uid => roster.listed = None,
            Change::Deleted => drop(roster.jobs.remove(name)),
            _ if new.has_ended() && !had_ended => {
                let own = format!("batch.kubernetes.io/controller-uid={uid}");
                new.pods = list(&self.ctx, "v1", "Pod", &own).await?;
                new.pods.sort_by_cached_key(|pod| pod["metadata"]["creationTimestamp"].to_string());
                *known = new.clone();
            }
            _ => {}
        }

        if new.has_ended() || change == Change::Deleted {
            self.count(&roster);
            self.queue.lock().wake(owner);
        }
        Ok(())
    }
}
