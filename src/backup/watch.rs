//! Watches Backups.
//!
//! Most Backups have finished, typically three for each Site. They are reconciled only after a user
//! changes them, so only a small summary of each is cached.

use std::future::ready;

use futures::TryStreamExt;
use kube::Api;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::Event;
use kube::runtime::{Controller, WatchStreamExt, reflector};

use super::retention::is_pending;
use crate::cluster::{Context, events};
use crate::kinds::Backup;

type Watched = DeserializeGuard<Backup>;

/// Returns the controller for unfinished Backups. Its watch also fills [`Context::backups`].
pub fn start(ctx: &Context) -> Controller<Watched> {
    let (open, writer) = reflector::store();
    let index = ctx.backups.clone();
    let changed = events(Api::all(ctx.client.clone()), None).try_filter_map(move |event| {
        index.lock().apply(&event);
        ready(Ok(without_finished(event)))
    });
    Controller::for_stream(changed.reflect(writer).applied_objects(), open)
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
