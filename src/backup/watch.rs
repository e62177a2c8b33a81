//! Watches Backups.
//!
//! Most Backups have finished, typically three for each Site. They are reconciled only after a user
//! changes them, so only a small summary of each is cached.

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use futures::TryStreamExt;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::Event;
use kube::runtime::{Controller, WatchStreamExt, reflector};
use kube::{Api, ResourceExt};

use super::retention::is_pending;
use super::runner::Runner;
use super::turn;
use crate::cluster::{Context, events};
use crate::kinds::Backup;

type Watched = DeserializeGuard<Backup>;

/// Returns the controller for unfinished Backups. Its watch also fills [`Context::backups`].
pub fn start(ctx: &Context, runner: Arc<Runner>) -> Controller<Watched> {
    let (open, mut writer) = reflector::store();
    let index = ctx.backups.clone();
    let cache = open.clone();

    let changed = events(Api::all(ctx.client.clone()), None).try_filter_map(move |event| {
        index.lock().apply(&event);
        let Some(event) = without_finished(event) else { return ready(Ok(None)) };
        update_queue(&runner, &event);

        let is_own_write = is_own_write(&cache, &event);
        writer.apply_watcher_event(&event);
        ready(Ok((!is_own_write).then_some(event)))
    });
    Controller::for_stream(changed.applied_objects(), open)
}

/// Counts the snapshots from before a restart, before any other Backup can ask for its turn.
fn update_queue(runner: &Runner, event: &Event<Watched>) {
    match event {
        Event::InitApply(DeserializeGuard(Ok(backup))) => {
            if let Some(request) = turn::occupied(backup, None) {
                runner.queue.lock().hold(request, Instant::now());
            }
        }
        Event::Delete(backup) => runner.forget(&backup.uid().unwrap_or_default()),
        _ => {}
    }
}

/// Whether only the status of a running Backup has changed. The reconcile that wrote it has set the time of the next.
fn is_own_write(cache: &Store<Watched>, event: &Event<Watched>) -> bool {
    let Event::Apply(DeserializeGuard(Ok(new))) = event else { return false };
    let Some(old) = cache.get(&ObjectRef::new(&new.name_any())) else { return false };

    old.0.as_ref().is_ok_and(|old| {
        !new.has_ended()
            && !old.has_ended()
            && old.metadata.uid == new.metadata.uid
            && old.metadata.generation == new.metadata.generation
            && old.labels() == new.labels()
            && old.annotations() == new.annotations()
    })
}

/// Keeps the Backups that need no reconcile out of the controller's cache.
fn without_finished(event: Event<Watched>) -> Option<Event<Watched>> {
    let is_done =
        |backup: &Watched| backup.0.as_ref().is_ok_and(|it| it.has_ended() && !is_pending(it));
    match event {
        Event::InitApply(backup) if is_done(&backup) => None,
        Event::Apply(backup) if is_done(&backup) => Some(Event::Delete(backup)),
        other => Some(other),
    }
}
