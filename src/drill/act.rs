//! Applies the effects of a drill decision.
//!
//! Only scratch namespaces are deleted. A live read must show this drill's label and the UID that
//! the drill's status records.

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::decision::Effect;
use super::evidence::SiteResult;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, create_if_absent, delete_if_unchanged,
    patch_if_unchanged, patch_site_status, patch_status_if_unchanged, set_finalizer,
};
use crate::kinds::{
    Backup, ConditionStatus, ConditionType, Conditions, DrillOutcome, LastDrill, NamespaceRef,
    Restore, RestoreDrill, Site, names,
};
use crate::store::{DrillEvidence, DrilledBackup, Store, drills, layout};

const MAX_CONCURRENT_DELETES: usize = 8;

/// Applies the effects in order, and returns the updated drill. Every effect is idempotent.
pub async fn act(
    ctx: &Context,
    store: &Store,
    drill: &RestoreDrill,
    effects: &[Effect],
) -> Result<RestoreDrill> {
    let drills: Api<RestoreDrill> = Api::all(ctx.client.clone());
    let restores: Api<Restore> = Api::all(ctx.client.clone());
    let mut live = drill.clone();
    for effect in effects {
        match effect {
            Effect::SetFinalizer(present) => {
                if let Some(updated) = set_finalizer(&drills, &live, *present).await? {
                    live = updated;
                }
            }
            Effect::CreateRestore(restore) => {
                create_if_absent(&restores, &**restore).await?;
            }
            Effect::CancelRestore(restore) => {
                let cancel = json!({ "spec": { "cancel": true } });
                patch_if_unchanged(&restores, &ObjectVersion::of(&**restore), cancel).await?;
            }
            Effect::DeleteNamespaces(namespaces) => {
                let deletes = namespaces.iter().map(|namespace| delete(ctx, drill, namespace));
                let deletes: Vec<_> = deletes.collect();
                stream::iter(deletes)
                    .buffer_unordered(MAX_CONCURRENT_DELETES)
                    .try_for_each(|()| async { Ok(()) })
                    .await?;
            }
            Effect::RecordEvidence(evidence) => write_evidence(store, evidence).await?,
            Effect::RecordResult(result) => {
                set_drilled_condition(ctx, result).await?;
                set_last_drill(ctx, store, result).await?;
            }
            Effect::DeleteRestore(restore) => {
                delete_if_unchanged(&restores, &ObjectVersion::of(&**restore)).await?;
            }
        }
    }
    Ok(live)
}

/// Deletes a scratch namespace if it has the recorded UID and belongs to this drill.
async fn delete(ctx: &Context, drill: &RestoreDrill, target: &NamespaceRef) -> Result<()> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let live = api.get_opt(&target.name).await.during(format!("read namespace {}", target.name))?;
    let Some(live) = live else { return Ok(()) };
    let is_ours =
        live.labels().get(names::LABEL_DRILL).is_some_and(|uid| Some(uid) == drill.uid().as_ref());
    let has_site_label = live.labels().contains_key(names::LABEL_SITE);
    if !is_ours
        || has_site_label
        || live.uid().as_ref() != Some(&target.uid)
        || target.uid.is_empty()
    {
        return Ok(());
    }
    if live.meta().deletion_timestamp.is_some() {
        return Ok(());
    }
    crate::data::disposal::prepare_namespace(ctx, &target.name).await?;
    delete_if_unchanged(&api, &ObjectVersion::of(&live)).await.map(|_| ())
}

/// Writes the evidence for auditors. If the run already has evidence, the existing document is
/// kept.
async fn write_evidence(store: &Store, evidence: &DrillEvidence) -> Result<()> {
    let write_error = |error| Error::other("write the drill evidence", error);
    let written = store.record_drill(evidence).await.map_err(write_error)?;
    // Record failures too. Otherwise the `Oldest` strategy would select a failing Site forever.
    for site in written.sites.iter().filter(|site| site.verified || !site.failures.is_empty()) {
        let drilled = DrilledBackup {
            format: drills::DRILLED_FORMAT.to_owned(),
            site: site.site.clone(),
            backup: site.backup.clone(),
            location: site.location.clone(),
            digest: site.digest.clone(),
            time: written.time,
            verified: site.verified,
            evidence: layout::drill_run(&written.drill, &written.drill_uid, &written.run.name),
        };
        store.record_drilled(&drilled).await.map_err(write_error)?;
    }
    Ok(())
}

/// Sets the `Drilled` condition of a Backup. If the Backup was deleted, only the store has the
/// result.
async fn set_drilled_condition(ctx: &Context, result: &SiteResult) -> Result<()> {
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let operation = || format!("record the drill result on Backup {}", result.backup);
    let Some(backup) = api.get_opt(&result.backup).await.during(operation())? else {
        return Ok(());
    };
    let status = backup.status.clone().unwrap_or_default();
    if status.location.as_ref() != Some(&result.location) {
        return Ok(());
    }
    let mut conditions = status.conditions;
    let value = if result.verified { ConditionStatus::True } else { ConditionStatus::False };
    let generation = backup.metadata.generation;
    let (reason, message) = (result.reason, result.message.clone());
    conditions.set(ConditionType::Drilled, value, reason, message, generation, result.time);
    let mut status = json!({ "conditions": conditions });
    if result.verified {
        status["drilledTime"] = json!(result.time);
    }
    let precondition = ObjectVersion::of(&backup);
    match patch_status_if_unchanged(&api, &precondition, status, operation()).await {
        Ok(_) => Ok(()),
        Err(error) => match error.status().map(|status| status.code) {
            Some(404) => Ok(()),
            Some(409) => Err(Error::other(operation(), "the Backup was modified concurrently")),
            _ => Err(error),
        },
    }
}

/// Sets `status.lastDrill` of the Site, if a Site with the same name and ID exists.
async fn set_last_drill(ctx: &Context, store: &Store, result: &SiteResult) -> Result<()> {
    let api: Api<Site> = Api::all(ctx.client.clone());
    let name = &result.site.name;
    let site = api.get_opt(name).await.during(format!("read Site {name}"))?;
    let Some(site) = site.filter(|site| site.spec.id == result.site.id) else { return Ok(()) };
    // An earlier tenant may have had the same name and ID.
    if site.history().own_since().is_some() {
        let entry = store
            .entry_of(&result.location)
            .await
            .map_err(|error| Error::other("read the drilled backup's entry", error))?;
        if !entry.is_some_and(|it| site.history().owns(it.time)) {
            return Ok(());
        }
    }

    let last = LastDrill {
        name: result.drill.clone(),
        backup: result.backup.clone(),
        time: result.time,
        outcome: match result.verified {
            true => DrillOutcome::Succeeded,
            false => DrillOutcome::Failed,
        },
    };
    let uid = site.uid().unwrap_or_default();
    patch_site_status(&ctx.client, name, &uid, json!({ "lastDrill": last })).await
}
