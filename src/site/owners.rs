//! Checks the owner references of a Site's namespace.
//!
//! After the last owner is deleted, the garbage collector keeps trying to delete the namespace.
//! Only the guard prevents that.

use std::time::Duration;

use kube::Api;
use kube::api::DynamicObject;

use crate::cluster::{Context, During, Result};
use crate::fleet::rows::Owner;

/// Maximum age of the discovery cache.
const KINDS_MAX_AGE: Duration = Duration::from_secs(300);

/// Describes the owners if all of them are deleted or terminating. Returns `None` if there are no
/// owners, one remains, or a read fails.
pub async fn describe_deleted(ctx: &Context, owners: &[Owner]) -> Option<String> {
    let mut descriptions = vec![];
    for owner in owners {
        match is_gone(ctx, owner).await {
            Ok(true) => descriptions.push(format!("{} {}", owner.kind, owner.name)),
            Ok(false) => return None,
            Err(error) => {
                tracing::warn!(%error, "cannot check whether a namespace's owner exists");
                return None;
            }
        }
    }
    (!descriptions.is_empty()).then(|| descriptions.join(" and "))
}

async fn is_gone(ctx: &Context, owner: &Owner) -> Result<bool> {
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
    // The garbage collector ignores owners that it cannot resolve. A namespace cannot have a
    // namespaced owner.
    let Some(kind) = kinds.find(&owner.api_version, &owner.kind).filter(|kind| !kind.namespaced)
    else {
        return Ok(false);
    };
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &kind.resource);
    let operation = format!("read {} {}", owner.kind, owner.name);
    let live = api.get_metadata_opt(&owner.name).await.during(operation)?;
    Ok(live.is_none_or(|live| {
        live.metadata.uid.as_ref() != Some(&owner.uid) || live.metadata.deletion_timestamp.is_some()
    }))
}
