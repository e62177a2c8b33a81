//! Takes the CSI snapshots of a Backup.
//!
//! Every snapshot is in the Backup's status before it is requested, and its name derives from the
//! Backup's UID. A restarted operator therefore finds each one again.

pub mod decide;
pub mod lifetime;
pub mod observe;
pub mod plan;
pub mod retake;
mod slots;

use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use self::decide::{Act, Observed, are_temporary, is_planned};
use self::plan::LiveClaim;
pub use self::slots::Slots;
use super::decision::Decision;
use super::facts::Facts;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, EventRecord, Result, write_status};
use crate::kinds::{Backup, BackupStatus, Reason, SnapshotState, SnapshotStatus, names};
use crate::snapshots::objects::{Owner, catalogued};
use crate::store::CataloguedSnapshot;

pub fn owner(backup: &Backup) -> Owner {
    Owner::backup(&backup.name_any(), &backup.uid().unwrap_or_default())
}

fn status_of(facts: &Facts) -> BackupStatus {
    facts.backup.status.clone().unwrap_or_default()
}

pub fn need_plan(facts: &Facts) -> bool {
    let copies_volumes = status_of(facts).data.is_some_and(|data| data.volumes);
    (facts.takes_snapshots || copies_volumes) && !is_planned(facts)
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

/// Plans the snapshots and waits for their turn. Returns `None` when the hooks may start.
pub async fn prepare(ctx: &Context, slots: &Slots, facts: &mut Facts) -> Result<Option<Decision>> {
    if need_plan(facts)
        && let Some(refusal) = plan(ctx, facts).await?
    {
        return Ok(Some(refusal));
    }
    let status = status_of(facts);
    let open = status.snapshots.iter().filter(|it| decide::is_open(it)).count();
    let wait = slots.acquire(&owner(&facts.backup).uid, open, status.has_started());
    Ok(wait.map(|wait| decide::queued(facts, slots.limit(), wait, ctx.now())))
}

/// Records a snapshot for every PVC that has none yet. Returns a decision if the Backup cannot continue.
pub async fn plan(ctx: &Context, facts: &mut Facts) -> Result<Option<Decision>> {
    let (mut claims, classes) = observe::claims(ctx, facts).await?;
    // The plan of the copies decides what happens to the others.
    if are_temporary(facts) {
        claims.retain(|live| is_clonable(live, classes.as_deref()));
    }
    record(ctx, facts, plan::plan(&status_of(facts).snapshots, &claims, classes.as_deref()))
        .await?;
    Ok(decide::failure(facts, ctx.now()).filter(|_| !facts.may_be_partial()))
}

async fn record(ctx: &Context, facts: &mut Facts, snapshots: Vec<SnapshotStatus>) -> Result<()> {
    if is_planned(facts) && status_of(facts).snapshots == snapshots {
        return Ok(());
    }
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let status = decide::with_snapshots(facts, snapshots, ctx.now());
    if let Some(written) =
        write_status(&api, &facts.backup, facts.backup.status.as_ref(), &status, true).await?
    {
        facts.backup = written;
    }
    Ok(())
}

/// Advances the snapshots. Returns a decision until all of them are taken, and their catalogue
/// records once all are ready or have failed.
pub async fn take(
    ctx: &Context,
    facts: &mut Facts,
) -> Result<Result<Option<Vec<CataloguedSnapshot>>, Box<Decision>>> {
    if !is_planned(facts) {
        return Ok(Ok(Some(vec![])));
    }
    if retake::has_discarded(facts) {
        let snapshots = retake::reset(ctx, facts, status_of(facts).snapshots).await?;
        record(ctx, facts, snapshots).await?;
    }
    // The PVCs may have changed while the Backup was waiting for its turn and its hooks.
    if status_of(facts).snapshots.iter().any(|it| it.start_time.is_none()) {
        if let Some(refusal) = plan(ctx, facts).await? {
            return Ok(Err(Box::new(refusal)));
        }
        let users = observe::users(ctx, &status_of(facts).snapshots).await?;
        record(ctx, facts, decide::started(status_of(facts).snapshots, &users, ctx.now())).await?;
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
        if let Some(refusal) = perform(ctx, facts, &snapshot, observed, act).await? {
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
    record(ctx, facts, new.clone()).await?;
    // The status names the contents now, so their VolumeSnapshots are not needed to find them.
    let finished = new.iter().zip(&observed).filter(|(it, _)| it.state == SnapshotState::Ready);
    for live in finished.filter_map(|(_, observed)| observed.snapshot.as_ref()) {
        if live["metadata"]["deletionTimestamp"].is_null() {
            untyped::delete(&ctx.client, &untyped::in_any_version(live)).await?;
        }
    }
    Ok(match decide::until_taken(facts, ctx.now()) {
        Some(decision) => Err(Box::new(decision)),
        None if retake::begin(ctx, facts, &new, &observed).await? => {
            Err(Box::new(decide::waiting(facts, ctx.now())))
        }
        None => {
            let unfailed = new.iter().filter(|it| it.state != SnapshotState::Failed);
            Ok((ready.len() == unfailed.count()).then_some(ready))
        }
    })
}

/// Returns the API server's refusal of a VolumeSnapshot, such as an exceeded ResourceQuota.
async fn perform(
    ctx: &Context,
    facts: &Facts,
    snapshot: &SnapshotStatus,
    observed: &Observed,
    act: Act,
) -> Result<Option<String>> {
    let (owner, claim) = (owner(&facts.backup), &snapshot.claim);
    match (act, &observed.content) {
        (Act::Create, _) => {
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
            let patch = json!({ "metadata": metadata, "spec": { "deletionPolicy": RETAIN } });
            untyped::patch(&ctx.client, &untyped::in_any_version(content), patch)
                .await
                .map(|_| None)
        }
        _ => Ok(None),
    }
}
