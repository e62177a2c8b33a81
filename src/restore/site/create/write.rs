//! Chooses the requests for one object, based on whether it existed before the restore.

use crate::restore::archive::{DesiredObject, Plan, transform};
use crate::restore::objects::{
    ObjectWriter, OwnerPatch, WriteError, WriteOutcome, Written, awaited_volume, check_unchanged,
};
use crate::restore::site::attempt::Seen;
use crate::restore::site::volumes;

/// Creates an object, or compares the existing one with the backup. For a PVC, also checks
/// that it has its data.
pub async fn write_object(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    desired: &DesiredObject<'_>,
    seen: Option<&Seen>,
) -> Written {
    let outcome = match seen {
        None => create_missing(writer, plan, desired).await?,
        Some(seen) => compare_seen(writer, plan, desired, seen).await?,
    };
    // An equal PVC may still have another disk behind the name of its volume.
    let is_ours =
        seen.is_none() && matches!(outcome, WriteOutcome::Differs(..) | WriteOutcome::LeftOut(..));
    if desired.key().is_pvc() && !is_ours && writer.provider().drill.is_none() {
        return Box::pin(volumes::check_existing(writer, plan, desired.key(), outcome)).await;
    }
    Ok(outcome)
}

async fn create_missing(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    desired: &DesiredObject<'_>,
) -> Written {
    let key = desired.key();
    let kind = writer.kind(&desired.item.api_version, key)?;
    let outcome = writer.create(desired, plan).await?;
    let WriteOutcome::Matches(live) = outcome else { return Ok(outcome) };
    // If owner references are still to come, the owner pass adds `managedFields` in the same patch.
    let awaits_owners = live.lacks_owners && !desired.item.owners.is_empty();
    let add_now = live.lacks_fields && !live.unfinished && !awaits_owners;
    match add_now.then(|| transform::managed_fields(&desired.entry)).flatten() {
        None => Ok(WriteOutcome::Matches(live)),
        fields => writer.patch_owners(kind, key, &live, &OwnerPatch { owners: None, fields }).await,
    }
}

async fn compare_seen(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    desired: &DesiredObject<'_>,
    seen: &Seen,
) -> Written {
    let key = desired.key();
    let kind = writer.kind(&desired.item.api_version, key)?;
    if seen.same || seen.live.unfinished && plan.is_in_running_part(key) {
        return Ok(WriteOutcome::Matches(seen.live.clone()));
    }
    if !plan.is_in_running_part(key) {
        return writer.compare_existing(kind, desired).await;
    }
    // This part of the site kept running, so a difference is reported but is not a conflict.
    let live = writer.read(kind, key).await?.ok_or_else(WriteError::just_deleted)?;
    if awaited_volume(&live)
        .is_some_and(|volume| desired.item.volume_name.as_deref() == Some(volume))
    {
        return writer.compare_existing(kind, desired).await;
    }
    // The verification compares the owners, after the owner pass has added them.
    let owners = if seen.has_owners { &desired.item.owners[..] } else { &[] };
    let expected = transform::expected(&desired.entry, desired.site, owners);
    Ok(match check_unchanged(&expected, &live) {
        Ok(()) => WriteOutcome::Matches(seen.live.clone()),
        Err((reason, why)) => WriteOutcome::Differs(seen.live.clone(), reason, why),
    })
}
