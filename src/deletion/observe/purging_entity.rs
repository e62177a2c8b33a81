//! Reads only the entity whose first DELETE was sent. Its purge finishes regardless of the gates
//! and takes many short reconciles, so reading the request's other entities each time would
//! dominate the purge.

use std::slice;
use std::time::Duration;

use kube::ResourceExt;

use super::apps::read_app;
use super::memory::Memory;
use super::scope::{ScopeFacts, observe_planned};
use crate::cluster::{Context, Result, chain};
use crate::deletion::facts::request::purging_entity;
use crate::deletion::facts::{Facts, app_key};
use crate::kinds::DeletionRequest;
use crate::store::Store;

/// The interval between full reads, which detect changes to alerts, policies and held entities.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the facts for the entity that is being purged, or `None` if a full read is needed.
pub(super) async fn read(
    ctx: &Context,
    store: &Store,
    memory: &Memory,
    request: &DeletionRequest,
) -> Result<Option<Facts>> {
    let Some(entity) = purging_entity(request) else { return Ok(None) };
    let uid = request.uid().unwrap_or_default();
    if memory.full_reads.get(&uid, FULL_READ_INTERVAL).is_none() {
        memory.full_reads.put(&uid, ());
        return Ok(None);
    }
    let scope = observe_planned(ctx, memory, request, slice::from_ref(entity)).await?;
    let ScopeFacts { sites, apps, .. } = scope;
    let only_purging_entity = true;
    let mut facts =
        Facts { sites, apps, only_purging_entity, ..Facts::of(request.clone(), ctx.now()) };
    if let Some((key, mut app)) =
        app_key(entity).and_then(|key| Some((key.clone(), facts.apps.remove(&key)?)))
    {
        let Some(site) = facts.sites.get(&app.site) else { return Ok(None) };
        if let Err(error) = read_app(ctx, store, &mut app, site, false).await {
            app.read_error = Some(chain(&error));
        }
        facts.apps.insert(key, app);
    }
    let started = facts.live(entity).is_some_and(|live| live.has_started(entity));
    Ok(started.then_some(facts))
}
