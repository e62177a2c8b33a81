//! Writes the earlier state of one changed object, for an undo and for its dry run.

use serde_json::Value;
use serde_json::value::to_raw_value;

use super::attempt::Interrupted;
use super::context::RollbackPreview;
use crate::cluster::describe;
use crate::cluster::is_conflict;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::changes::{Content, fingerprint, with_routine_fields};
use crate::kinds::{Reason, VolumeSource};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::job::Overwrite;
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::outcome::is_transient;
use crate::store::RawEntry;

pub const CHANGED_AGAIN: &str =
    "has changed again during the undo; stop whatever changes it, then undo again";

pub enum Mode {
    DryRun,
    /// It has the object's content in the safety backup. No other content is overwritten.
    Write(Option<Content>),
}

pub enum Outcome {
    Equal,
    Overwritten,
    Refused(String),
}

/// Whether an object has the archived state, apart from routine changes.
pub fn is_undone(planned: &Overwrite, entry: &RawEntry, live: &Value) -> bool {
    !Content::of(live).differs_from(&Content::of(&entry.object()), planned.is_autoscaled)
}

/// Returns why an object must not go back, because it would start on an empty PVC.
pub fn unrestorable_need(planned: &Overwrite, plan: &Plan) -> Option<String> {
    let is_lost = |need: &&ObjectKey| {
        need.is_pvc()
            && plan.item(need).is_none()
            && plan.claims.lacks_data(&need.claim_name(), VolumeSource::Empty)
    };
    planned.needs.iter().find(is_lost).map(|claim| {
        format!(
            "not changed back, because it needs {claim}, which this undo does not restore. Restore \
             that PVC first, or set acceptDataLoss"
        )
    })
}

/// Returns why recorded state must not go back, because its volumes would not.
pub fn unswappable_volume(
    planned: &Overwrite,
    plan: &Plan,
    swap: &RollbackPreview,
) -> Option<String> {
    planned.volumes.iter().find_map(|claim| {
        let why = match plan.item(claim) {
            Some(_) => swap.get(&claim.claim_name())?.as_ref().err()?,
            None => "this undo leaves it out",
        };
        Some(format!(
            "not changed back, because it describes the data of {claim}, which cannot get its \
             earlier volume: {why}"
        ))
    })
}

/// Returns an object of the plan that must exist before this one goes back, and does not yet.
pub async fn missing_need<'a>(
    writer: &ObjectWriter<'_>,
    planned: &'a Overwrite,
    plan: &Plan,
) -> Result<Option<&'a ObjectKey>, Interrupted> {
    for need in planned.needs.iter().filter(|it| plan.item(it).is_some()) {
        let Ok(kind) = writer.kind("v1", need) else { continue };
        if writer
            .read(kind, need)
            .await?
            .is_none_or(|it| it["metadata"]["deletionTimestamp"].is_string())
        {
            return Ok(Some(need));
        }
    }
    Ok(None)
}

pub async fn undo_change(
    writer: &ObjectWriter<'_>,
    planned: &Overwrite,
    kind: &Kind,
    desired: &DesiredObject<'_>,
    live: &Value,
    mode: Mode,
) -> Result<Outcome, Interrupted> {
    let is_dry_run = matches!(mode, Mode::DryRun);
    if is_undone(planned, &desired.entry, live) {
        if is_dry_run || !created_by_us(live, "") {
            return Ok(Outcome::Equal);
        }
        // An earlier attempt has overwritten it, and may have stopped right after that.
        writer.return_fields(kind, &desired.entry, live).await?;
        return Ok(Outcome::Overwritten);
    }
    let is_saved = match mode {
        Mode::DryRun => true,
        Mode::Write(saved) => {
            saved.is_some_and(|it| !Content::of(live).differs_from(&it, planned.is_autoscaled))
        }
    };
    if !is_saved || fingerprint(live, planned.is_autoscaled) != planned.fingerprint {
        return Ok(Outcome::Refused(CHANGED_AGAIN.to_owned()));
    }

    let object =
        to_raw_value(&with_routine_fields(&desired.entry.object(), live, planned.is_autoscaled));
    let entry =
        RawEntry { object: object.map_err(kube::Error::SerdeError)?, ..desired.entry.clone() };
    let wanted = DesiredObject::new(desired.item, entry, desired.site);
    match writer.overwrite(kind, &wanted, live, is_dry_run).await {
        Ok(_) if is_dry_run => Ok(Outcome::Overwritten),
        Ok(_) => {
            writer.return_fields(kind, &desired.entry, live).await?;
            Ok(Outcome::Overwritten)
        }
        // The real write reads the object again.
        Err(error) if is_dry_run && is_conflict(&error) => Ok(Outcome::Overwritten),
        // The webhook may be among the deleted objects, which come back only after this step.
        Err(kube::Error::Api(status)) if status.message.contains("failed calling webhook") => {
            let why = "cannot be changed back while an admission webhook is down; undo again later";
            Ok(Outcome::Refused(why.to_owned()))
        }
        Err(error) if is_transient(&error) => {
            Err(Interrupted::Waiting(Reason::Progressing, describe(&error)))
        }
        Err(error) => Ok(Outcome::Refused(format!("cannot be changed back: {}", describe(&error)))),
    }
}
