//! Adds owner references and `managedFields` after the object pass, when every owner has its new UID.

use std::collections::HashMap;

use serde_json::Value;

use super::inputs::Inputs;
use super::pool::Pool;
use super::results::Results;
use crate::cluster::objects::key::ObjectKey;
use crate::restore::archive::transform::managed_fields;
use crate::restore::objects::{LiveObject, OwnerPatch};
use crate::restore::site::attempt::Interrupted;

struct OwnerPass<'a, 'r> {
    inputs: Inputs<'a>,
    pool: Pool<'a>,
    results: &'r mut Results<'a>,
}

pub async fn run<'a>(inputs: Inputs<'a>, results: &mut Results<'a>) -> Result<(), Interrupted> {
    let Inputs { context, job, plan, .. } = inputs;
    let incomplete = results.start_owner_pass();
    if incomplete.is_empty() {
        return Ok(());
    }
    // The Site was created before the object pass, so its UID was not recorded.
    let site = &plan.index.site_key;
    if results.owners.is_referenced(site)
        && let Ok(Some(live)) = context.live(job).await
    {
        results.owners.set_uid(site, live.metadata.uid.unwrap_or_default());
    }
    let mut pass = OwnerPass { inputs, pool: Pool::default(), results };
    // `managedFields` are large, so they are read from the archive again instead of being kept.
    let mut need_fields = HashMap::new();
    for (key, live) in incomplete {
        if live.lacks_fields && plan.item(&key).is_some_and(|item| item.fields.is_some()) {
            need_fields.insert(key, live);
        } else {
            pass.start_patch(key, live, None).await;
        }
    }
    for (_, entry) in plan.late() {
        if let Some(live) = need_fields.remove(&entry.key) {
            pass.start_patch(entry.key.clone(), live, managed_fields(entry)).await;
        }
    }
    if !need_fields.is_empty() {
        let mut reader = context.open(job, plan).await?;
        while let Some(entry) = pass.pool.drive(pass.results, reader.next()).await? {
            if let Some(live) = need_fields.remove(&entry.key) {
                pass.start_patch(entry.key.clone(), live, managed_fields(&entry)).await;
            }
        }
    }
    pass.pool.drain(pass.results).await
}

impl OwnerPass<'_, '_> {
    /// Adds the patch for one object to the pool, if there is anything to add.
    async fn start_patch(&mut self, key: ObjectKey, live: LiveObject, fields: Option<Vec<Value>>) {
        let Inputs { writer, plan, .. } = self.inputs;
        let Some(item) = plan.item(&key) else { return };
        let owners = self.results.owners.references(&key, item).filter(|_| live.lacks_owners);
        if owners.is_none() && fields.is_none() {
            return;
        }
        let added = OwnerPatch { owners, fields };
        self.pool.wait_for_slot(self.results).await;
        self.pool.push(async move {
            let written = match writer.kind(&item.api_version, &key) {
                Ok(kind) => writer.patch_owners(kind, &key, &live, &added).await,
                Err(error) => Err(error),
            };
            (key, written)
        });
    }
}
