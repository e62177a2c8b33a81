//! Handles Sites and Apps whose deletion bypassed the guard. It keeps them terminating, creates a
//! DeletionRequest, and recreates them unless the request ends in a purge.
//!
//! Unlike the other controllers, this one tracks objects that may not exist. It keeps the keys of
//! deleted objects and open records, and reconciles each on a change or after a delay. It is idle
//! when there are none.

mod act;
pub(super) mod decide;
mod facts;
mod observe;
mod queue;

use std::fmt::Debug;

use futures::StreamExt;
use kube::api::{Api, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use self::facts::Key;
use self::queue::{Queue, Signal};
use crate::cluster::{Context, Shutdown, repeat};
use crate::kinds::{App, DeletionRequest, Site, TargetKind, names};
use crate::store::Store;

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let (sender, signals) = unbounded_channel();
    let client = &ctx.client;
    let all = watcher::Config::default();
    let labelled = all.clone().labels(&format!("{}=true", names::LABEL_UNEXPECTED_DELETE));
    let (sites, apps) = (Api::all(client.clone()), Api::all(client.clone()));
    let (requests, crds) = (Api::all(client.clone()), Api::all(client.clone()));
    let is_ours = |crd: &PartialObjectMeta<_>| crd.name_any().ends_with(".reprieve.dev");
    let watches = async {
        tokio::join!(
            watch::<Site>(sites, all.clone(), &sender, |s| signal_for(TargetKind::Site, s)),
            watch::<App>(apps, all.clone(), &sender, |app| signal_for(TargetKind::App, app)),
            watch::<DeletionRequest>(requests, labelled, &sender, |r| {
                Some(Signal::Request(r.name_any()))
            }),
            watch(crds, all.clone(), &sender, |crd| {
                is_ours(crd).then(|| Signal::Crd(Box::new(crd.clone())))
            }),
        )
    };
    let queue = Queue::new(ctx.clone(), store, signals);
    tokio::select! {
        _ = watches => {}
        () = repeat(ctx.clone(), queue, down) => {}
    }
}

/// Sends the signal for each watch event that has one. The watch keeps retrying while its CRD is
/// missing, because recovering from that is part of this controller's job.
async fn watch<K>(
    api: Api<PartialObjectMeta<K>>,
    config: watcher::Config,
    sender: &UnboundedSender<Signal>,
    signal: impl Fn(&PartialObjectMeta<K>) -> Option<Signal>,
) where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let mut events = std::pin::pin!(watcher(api, config).default_backoff());
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Apply(object) | Event::InitApply(object) | Event::Delete(object)) => {
                if let Some(signal) = signal(&object) {
                    let _ = sender.send(signal);
                }
            }
            Ok(Event::Init | Event::InitDone) => {}
            Err(error) => tracing::debug!(%error, "a watch failed; restarting it"),
        }
    }
}

fn signal_for<K: Resource>(kind: TargetKind, object: &PartialObjectMeta<K>) -> Option<Signal> {
    let marked = object.annotations().contains_key(names::ANNOTATION_RECREATE);
    (marked || object.metadata.deletion_timestamp.is_some()).then(|| {
        let metadata = object.metadata.clone();
        let (namespace, name) = (metadata.namespace, metadata.name.unwrap_or_default());
        Signal::Entity(Key { kind, namespace, name }, metadata.uid.unwrap_or_default())
    })
}
