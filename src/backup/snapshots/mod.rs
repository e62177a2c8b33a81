//! Takes the CSI snapshots of a Backup.
//!
//! Every snapshot is in the Backup's status before it is requested, and its name derives from the
//! Backup's UID. A restarted operator therefore finds each one again.

pub mod base;
pub mod decide;
mod ledger;
pub mod lifetime;
pub mod observe;
pub mod plan;
pub mod retake;

use kube::ResourceExt;
use serde_json::{Value, json};

use self::decide::{Act, Observed, are_temporary, is_planned};
use self::plan::LiveClaim;
use self::retake::Archive;
use super::decision::Decision;
use super::facts::Facts;
use super::status::save;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, EventRecord, Result};
use crate::kinds::{Backup, BackupStatus, Reason, SnapshotState, SnapshotStatus, names};
use crate::snapshots::objects::{BEING_DELETED, Owner, catalogued};
use crate::store::{CataloguedSnapshot, Store};

pub fn owner(backup: &Backup) -> Owner {
    Owner::backup(&backup.name_any(), &backup.uid().unwrap_or_default())
}

fn status_of(facts: &Facts) -> BackupStatus {
    facts.backup.status.clone().unwrap_or_default()
}

/// Returns the UID of the Site if the Backup's snapshots stay as the bases of the next ones.
pub fn base_for(facts: &Facts) -> Option<String> {
    facts.site.as_ref()?.uid().filter(|_| facts.keeps_base && are_temporary(facts))
}

pub fn are_wanted(facts: &Facts) -> bool {
    facts.takes_snapshots
        || is_planned(facts)
        || status_of(facts).data.is_some_and(|data| data.volumes)
}

/// Whether one of these PVCs can have a snapshot, but has none in the plan.
pub fn are_missing(facts: &Facts, claims: &[LiveClaim], classes: Option<&[Value]>) -> bool {
    let planned = status_of(facts).snapshots;
    claims
        .iter()
        .any(|live| is_clonable(live, classes) && planned.iter().all(|it| it.claim != live.name))
}

fn is_clonable(live: &LiveClaim, classes: Option<&[Value]>) -> bool {
    live.has_volume()
        && !live.is_block()
        && live.shared.is_none()
        && plan::snapshot_of(live, classes).is_ok()
}

/// Adds a snapshot for every PVC that has none yet. Returns a decision if the Backup cannot continue.
pub async fn plan(ctx: &Context, facts: &mut Facts) -> Result<Option<Decision>> {
    let (claims, classes) = observe::claims(ctx, facts).await?;
    Ok(plan_for(ctx, facts, &claims, classes.as_deref()))
}

/// Like [`plan`], with PVCs that have just been read.
pub fn plan_for(
    ctx: &Context,
    facts: &mut Facts,
    claims: &[LiveClaim],
    classes: Option<&[Value]>,
) -> Option<Decision> {
    // The plan of the copies decides what happens to the others.
    let wanted = claims.iter().filter(|live| !are_temporary(facts) || is_clonable(live, classes));
    let planned =
        plan::plan(&status_of(facts).snapshots, &Vec::from_iter(wanted.cloned()), classes);

    record(ctx, facts, planned);
    decide::failure(facts, ctx.now()).filter(|_| !facts.may_be_partial())
}

fn record(ctx: &Context, facts: &mut Facts, snapshots: Vec<SnapshotStatus>) {
    if !is_planned(facts) || status_of(facts).snapshots != snapshots {
        facts.backup.status = Some(decide::with_snapshots(facts, snapshots, ctx.now()));
    }
}

/// The snapshots of a Backup, none of which is pending.
pub struct Taken {
    /// Their catalogue records, once all are ready or have failed.
    pub ready: Option<Vec<CataloguedSnapshot>>,
    /// The VolumeSnapshots of the ready ones, for [`delete_finished`].
    pub finished: Vec<Value>,
}

/// Deletes VolumeSnapshots, after the status has the names of their contents.
pub async fn delete_finished(ctx: &Context, facts: &mut Facts, finished: &[Value]) -> Result<()> {
    for live in finished.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
        save(ctx, facts).await?;
        untyped::delete(&ctx.client, &untyped::in_any_version(live)).await?;
    }
    Ok(())
}

/// Advances the snapshots. Returns a decision until all of them are taken.
pub async fn take(
    ctx: &Context,
    store: &Store,
    facts: &mut Facts,
    archive: Archive,
) -> Result<Result<Taken, Box<Decision>>> {
    if status_of(facts).snapshots.is_empty() {
        return Ok(Ok(Taken { ready: Some(vec![]), finished: vec![] }));
    }
    let has_waited = status_of(facts).has_started();
    if retake::has_discarded(facts) {
        let Some(snapshots) = retake::reset(ctx, facts, &owner(&facts.backup)).await? else {
            return Ok(Err(Box::new(decide::waiting(facts, ctx.now()))));
        };
        record(ctx, facts, snapshots);
    }
    if status_of(facts).snapshots.iter().any(|it| it.start_time.is_none()) {
        // The PVCs may have changed while the hooks ran.
        if has_waited && let Some(refusal) = plan(ctx, facts).await? {
            return Ok(Err(Box::new(refusal)));
        }
        let users = observe::users(ctx, &status_of(facts).snapshots).await?;
        record(ctx, facts, decide::started(status_of(facts).snapshots, &users, ctx.now()));
        save(ctx, facts).await?;
    }
    let (old, owner) = (status_of(facts).snapshots, owner(&facts.backup));
    let mut observed = vec![];
    for snapshot in &old {
        observed.push(observe::snapshot(ctx, &owner, snapshot).await?);
    }
    let users = observe::users(ctx, &old).await?;
    let (mut new, mut ready) = (vec![], vec![]);
    for (old, observed) in old.iter().zip(&observed) {
        let (mut snapshot, act) =
            decide::next(facts, old, observed, users.is_unused(&old.claim), ctx.now());
        if let Some(refusal) = perform(ctx, store, facts, &snapshot, observed, act).await? {
            snapshot.message = Some(refusal);
        }
        if let Some(message) = snapshot.message.as_ref().filter(|_| snapshot.message != old.message)
            && snapshot.state != SnapshotState::Failed
        {
            let text = format!("retrying the snapshot of PVC {}: {message}", snapshot.claim);
            ctx.record_event(
                &facts.backup,
                &EventRecord::warning(Reason::WaitingForSnapshots, text),
            )
            .await;
        }
        if let Some(content) = &observed.content
            && snapshot.handle != old.handle
        {
            ledger::record_taken(ctx, store, &facts.backup, &snapshot.claim, content).await?;
        }
        if snapshot.state == SnapshotState::Ready {
            ctx.metrics.snapshots.inc_by((old.state != SnapshotState::Ready).into());
            let record =
                observed.content.as_ref().and_then(|content| catalogued(&snapshot.claim, content));
            let (backup_uid, consistency) = (Some(owner.uid.clone()), snapshot.consistency);
            ready.extend(record.map(|record| CataloguedSnapshot {
                backup_uid,
                consistency,
                ..record
            }));
        }
        new.push(snapshot);
    }
    record(ctx, facts, new.clone());
    let finished = new.iter().zip(&observed).filter(|(it, _)| it.state == SnapshotState::Ready);
    let finished = Vec::from_iter(finished.filter_map(|(_, observed)| observed.snapshot.clone()));

    if decide::until_taken(facts, ctx.now()).is_none() {
        if retake::begin(ctx, facts, &new, &observed, archive).await? {
            return Ok(Err(Box::new(decide::waiting(facts, ctx.now()))));
        }
        retake::fail_outdated(facts, &mut new, &observed, archive);
        record(ctx, facts, new.clone());
    }
    if let Some(decision) = decide::until_taken(facts, ctx.now()) {
        delete_finished(ctx, facts, &finished).await?;
        return Ok(Err(Box::new(decision)));
    }

    new.retain(|it| it.state != SnapshotState::Failed);
    ready.retain(|record| new.iter().any(|it| it.claim == record.claim));
    Ok(Ok(Taken { ready: (ready.len() == new.len()).then_some(ready), finished }))
}

/// Returns why a VolumeSnapshot cannot be created now, such as an exceeded ResourceQuota.
async fn perform(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    snapshot: &SnapshotStatus,
    observed: &Observed,
    act: Act,
) -> Result<Option<String>> {
    let (owner, claim) = (owner(&facts.backup), &snapshot.claim);
    match (act, &observed.content) {
        (Act::Create, _) => {
            if let Some(why) = ledger::announce(ctx, store, &facts.backup, snapshot).await? {
                return Ok(Some(why));
            }
            let source = json!({ "persistentVolumeClaimName": split_claim(claim).1 });
            let spec = json!({ "source": source, "volumeSnapshotClassName": snapshot.class_name });
            match untyped::create(&ctx.client, &owner.snapshot(claim, &spec)).await {
                Err(error) => {
                    match error.status().filter(|status| matches!(status.code, 400..=404 | 422)) {
                        Some(status) => Ok(Some(status.message.chars().take(400).collect())),
                        None => Err(error),
                    }
                }
                Ok(()) => Ok(None),
            }
        }
        (Act::Keep, Some(content)) => {
            let mut metadata = owner.metadata(claim);
            metadata["labels"][names::LABEL_KEPT] = json!(facts.backup.spec.site_ref.name);
            if are_temporary(facts) {
                metadata["labels"][names::LABEL_MOVER] = json!(owner.uid);
            }
            // Its VolumeSnapshot is deleted next, and the snapshot controller need not note that.
            if snapshot.state == SnapshotState::Ready {
                metadata["annotations"][BEING_DELETED] = json!("yes");
            }
            if let Some(site_uid) = base_for(facts) {
                metadata["labels"][names::LABEL_BASE_FOR] = json!(site_uid);
            }
            let patch = json!({ "metadata": metadata, "spec": { "deletionPolicy": RETAIN } });
            untyped::patch(&ctx.client, &untyped::in_any_version(content), patch)
                .await
                .map(|_| None)
        }
        _ => Ok(None),
    }
}
