//! Saves and writes the recorded state of a rollback.

use std::collections::BTreeMap;

use kube::Api;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::decide;
use super::history::{self, Moment};
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Context, During, Error, Result, create_if_absent, is_not_found};
use crate::kinds::{Backup, RollbackStage, RollbackStateObject, RollbackStatus, Site};
use crate::restore::backups;
use crate::restore::site::context::RestoreContext;

/// A part of the name of the Backup that saves the state before it is overwritten.
pub const BACKUP_INFIX: &str = "state";

pub fn backup(context: &RestoreContext, site: &Site) -> Backup {
    backups::of_objects(site, BACKUP_INFIX, &context.uid, context.cluster.now())
}

pub async fn save(context: &RestoreContext, site: &Site) -> Result<()> {
    create_if_absent(&Api::all(context.cluster.client.clone()), &backup(context, site))
        .await
        .map(drop)
}

/// Writes the state that fits the planned volumes. A revert writes the saved state instead.
pub async fn write(context: &RestoreContext, site: &Site, plan: &RollbackStatus) -> Result<()> {
    let Some(state) = &plan.state else { return Ok(()) };
    let saved = state.location.clone().filter(|_| plan.stage == RollbackStage::Reverting);
    write_objects(context, site, &state.objects, saved).await
}

/// `saved` is the location of an archive that takes the place of the planned moments.
pub async fn write_objects(
    context: &RestoreContext,
    site: &Site,
    objects: &[RollbackStateObject],
    saved: Option<String>,
) -> Result<()> {
    let ctx = &context.cluster;
    let saved = saved.map(Moment::Backup);

    let mut plans = BTreeMap::new();
    let mut by_moment: BTreeMap<Moment, BTreeMap<ObjectKey, Value>> = BTreeMap::new();
    for planned in objects {
        let key: ObjectKey =
            planned.object.parse().map_err(|why: String| Error::other("read the plan", why))?;
        if let Some((moment, (_, live))) =
            saved.clone().or(Moment::of(planned)).zip(ctx.read_object(&key).await?)
        {
            by_moment.entry(moment).or_default().insert(key.clone(), live);
            plans.insert(key, planned);
        }
    }

    for (moment, objects) in &by_moment {
        for (key, earlier) in history::read(context, site, moment, objects).await? {
            // Reading the history takes seconds, in which an operator may have written a status.
            let Some((_, live)) = ctx.read_object(&key).await? else { continue };
            let planned = plans[&key];
            if let Some(patch) = decide::patch(planned, &earlier, &live) {
                let write = Box::pin(send(ctx, &key, planned, patch, Some(&live)));
                ctx.journal.repair(&live, write, Result::is_ok).await?;
            }

            let Some((_, live)) = ctx.read_object(&key).await? else { continue };
            if let Some(patch) = decide::return_fields(planned, &earlier, &live) {
                send(ctx, &key, planned, patch, Some(&live)).await?;
            }
        }
    }
    Ok(())
}

/// Patches an object if it is still `live`, or makes a dry run without that. The fields keep their
/// field manager, by which the next recovery recognizes them.
pub async fn send(
    ctx: &Context,
    key: &ObjectKey,
    planned: &RollbackStateObject,
    mut patch: Value,
    live: Option<&Value>,
) -> Result<()> {
    let Some(kind) = ctx.kind_of(key).await? else { return Ok(()) };
    let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);
    let manager = decide::manager(planned);
    let dry_run = if live.is_some() { "" } else { "&dryRun=All" };
    let query =
        format!("?fieldManager={}{dry_run}", utf8_percent_encode(manager, NON_ALPHANUMERIC));
    let operation = format!("write the recorded state of {key}");

    let write = |subresource: &str, mut patch: Value, version: Option<&Value>| {
        if let Some(version) = version {
            patch["metadata"]["uid"] = version["metadata"]["uid"].clone();
            patch["metadata"]["resourceVersion"] = version["metadata"]["resourceVersion"].clone();
        }
        let to = http::Request::patch(format!("{path}{subresource}{query}"));
        request::send::<Value>(&ctx.client, to, "application/merge-patch+json", patch.to_string())
    };

    let written = write("", patch.clone(), live).await.during(&operation)?;
    let Some(status) = patch.get_mut("status").map(Value::take) else { return Ok(()) };
    match write("/status", json!({ "status": status }), live.and(Some(&written))).await {
        // Without that subresource, the first patch has written the status.
        Err(error) if is_not_found(&error) => Ok(()),
        result => result.map(drop).during(operation),
    }
}
