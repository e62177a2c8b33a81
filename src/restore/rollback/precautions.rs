//! Reads what the gate needs for a rollback. Before the workloads stop, it tests their disks and saves their other volumes.

use std::collections::BTreeSet;

use super::facts::{Facts, OTHERS_INFIX, Staged};
use super::plan::plan;
use super::proposal::admit;
use crate::cluster::Result;
use crate::data::volumes::claim_and_volume;
use crate::kinds::{Backup, ClaimSource, Reason, RollbackStage, RollbackStatus, Site};
use crate::restore::backups;
use crate::restore::gate::observe::{stuck_pods, tenant};
use crate::restore::site::context::RestoreContext;
use crate::restore::volume::dead_disks::Probe;
use crate::restore::volume::facts::{Safety, Stop};
use crate::snapshots::api;
use crate::snapshots::objects::class_of;

pub async fn observe(
    context: &RestoreContext,
    facts: &mut Facts,
    namespaces: &BTreeSet<String>,
) -> Result<()> {
    let ctx = &context.cluster;
    let is_due = facts.plan().is_some_and(|it| it.stage == RollbackStage::Preparing)
        && !facts.only_prepares()
        && facts.staged.values().all(|it| matches!(it, Staged::Ready(_)));
    let Some(site) =
        facts.site.clone().filter(|_| facts.source.is_some() || is_due || facts.is_cancelled())
    else {
        return Ok(());
    };

    facts.precautions.stuck_pods = stuck_pods(ctx, namespaces).await?;
    if facts.is_cancelled() {
        return Ok(());
    }
    facts.precautions.tenant = tenant(ctx, &site, &[]).await?;

    let planned = match &facts.source {
        Some(Ok(source)) => plan(facts, source, ctx.now()).ok().map(|it| it.0),
        _ => facts.plan().filter(|_| is_due).cloned(),
    };
    if let Some(planned) = planned {
        facts.precautions.pending = take(context, facts, &site, &planned).await.err();
    }
    Ok(())
}

/// It writes only for a confirmed plan.
async fn take(
    context: &RestoreContext,
    facts: &mut Facts,
    site: &Site,
    plan: &RollbackStatus,
) -> Result<(), Stop> {
    let is_confirmed = plan.stage == RollbackStage::Preparing;
    // A Restore tests the disks for its rollback before its own first write.
    if !facts.is_part_of_undo() {
        let retained = plan
            .volumes
            .iter()
            .filter(|it| it.data.iter().all(|data| data.source != ClaimSource::Store));
        let swaps =
            Vec::from_iter(retained.filter_map(|it| Some((it.claim.clone(), it.volume.clone()?))));
        let probe = if is_confirmed { Probe::Mount } else { Probe::Events };
        facts.precautions.dead_disks =
            context.provider_of(&plan.site_id, vec![]).dead_disks(&swaps, probe).await?;
    }
    if plan.saved_claims.is_empty() || admit(facts, &plan.volumes).is_err() {
        return Ok(());
    }

    let method = method_for(context, &plan.saved_claims).await?;
    if is_confirmed {
        save_others(context, site, &plan.saved_claims, method).await?;
    }
    Ok(())
}

/// Returns once a Backup has these PVCs, which keep newer data than another member gets.
pub async fn save_others(
    context: &RestoreContext,
    site: &Site,
    claims: &[String],
    method: Safety,
) -> Result<Backup, Stop> {
    let until = context.created.plus_seconds(backups::SAFETY_SECONDS);
    let backup = backups::new(site, OTHERS_INFIX, &context.uid, until, true);
    backups::save_volumes(&context.cluster.client, backup, claims, method).await
}

pub async fn method_for(context: &RestoreContext, claims: &[String]) -> Result<Safety, Stop> {
    let classes = api::classes(&context.cluster.client).await?.unwrap_or_default();
    for claim in claims {
        let (live, volume) = claim_and_volume(&context.cluster, claim).await?;
        let volume = volume.unwrap_or_default();
        // Kubernetes takes no snapshot of a terminating PVC.
        let has_snapshots = live.is_some_and(|it| it["metadata"]["deletionTimestamp"].is_null())
            && volume["spec"]["csi"]["driver"]
                .as_str()
                .is_some_and(|it| class_of(it, &classes).is_ok());
        if !has_snapshots {
            let why = format!(
                "PVC {claim} of the same workload keeps newer data, and neither a snapshot nor a mover can save it first. If you have saved it yourself, add --skip-safety-backup"
            );
            return context
                .movers
                .as_ref()
                .map(|_| Safety::Copy)
                .ok_or(Stop::Failed(Reason::NoSafetyBackup, why));
        }
    }
    Ok(Safety::Snapshot)
}
