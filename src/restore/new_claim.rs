//! Restores the data of one PVC into a new PVC beside it. It changes nothing that exists.

use std::time::Duration;

use kube::Api;
use kube::runtime::controller::Action;
use serde_json::{Value, json};

use super::archive::storage_classes;
use super::decide::set_final_conditions;
use super::job::failure;
use super::objects::outcome::is_transient;
use super::site::context::RestoreContext;
use super::source::Facts;
use super::source::selection::SourceError;
use super::source::single::Source;
use super::verdict::{Asked, Claim, Got, Outcome, Verdict, verdict};
use super::volume::decide::predict;
use super::volume::facts::{self as volume, Operation, Stop, Wanted};
use crate::cluster::client::request;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::cluster::{EventRecord, Result, describe, write_status};
use crate::data::cleanup;
use crate::data::volumes::claim_and_volume;
use crate::kinds::format::listed;
use crate::kinds::{
    ClaimResult, ConditionStatus, ConditionType, Conditions, Reason, Restore, RestoreStatus,
    SiteCounts, Time, VolumeRestore,
};
use crate::snapshots;
use crate::snapshots::objects::Owner;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the key of the new PVC.
pub fn key(spec: &VolumeRestore) -> ObjectKey {
    ObjectKey::new("", "PersistentVolumeClaim", Some(split_claim(&spec.claim).0), &spec.into)
}

fn refuse(why: impl Into<String>) -> Stop {
    Stop::Failed(Reason::NothingToRestore, why.into())
}

pub async fn reconcile(context: &RestoreContext, facts: Facts) -> Result<Action> {
    let (ctx, restore) = (&context.cluster, &facts.restore);
    if restore.has_ended() {
        return Ok(Action::await_change());
    }
    let outcome = advance(context, &facts).await;
    let (mut status, event) = status(restore, &outcome, ctx.now());
    status.notices = super::source::notices(&facts);
    write_status(
        &Api::<Restore>::all(ctx.client.clone()),
        restore,
        restore.status.as_ref(),
        &status,
        false,
    )
    .await?;
    let Some(event) = event else { return Ok(Action::requeue(POLL_INTERVAL)) };
    ctx.record_event(restore, &event).await;
    let owner = Owner::restore(&context.restore, &context.uid);
    if context.movers.is_some() {
        cleanup::after(ctx, &owner).await;
    }
    snapshots::cleanup::after(ctx, &owner).await?;
    Ok(Action::requeue(Duration::ZERO))
}

/// Says where the data would come from.
pub async fn preview(
    context: &RestoreContext,
    facts: &Facts,
) -> Result<ClaimResult, (Reason, String)> {
    let read = async { observe(context, &facts.restore, &source(context, facts).await?).await };
    let (volume, _) = read
        .await
        .map_err(|(Stop::Wait(reason, why) | Stop::Failed(reason, why))| (reason, why))?;
    predict(&volume).map(|chosen| chosen.result)
}

async fn source(context: &RestoreContext, facts: &Facts) -> Result<Source, Stop> {
    context.own_backup(facts).await.map_err(|error| match error {
        SourceError::Waiting(_, why) => Stop::Wait(Reason::StoreUnavailable, why),
        SourceError::Refused(_, why) => refuse(why),
    })
}

async fn advance(context: &RestoreContext, facts: &Facts) -> Result<ClaimResult, Stop> {
    let spec = facts.restore.spec.volume.clone().unwrap_or_default();
    let (live, _) = claim_and_volume(&context.cluster, &key(&spec).claim_name()).await?;
    let claim =
        Claim::of(&key(&spec).claim_name(), Asked::Replacement, live.as_ref(), &context.uid);
    if let Got::Restored(result) = claim.got.clone() {
        return match verdict(&Outcome {
            claims: vec![claim],
            accepts_loss: context.accept_data_loss,
            ..Outcome::default()
        }) {
            Verdict::Verified => Ok(result),
            Verdict::Waiting(why) if facts.restore.spec.cancel => {
                Err(Stop::Failed(Reason::CancelledByUser, why))
            }
            Verdict::Waiting(why) => Err(Stop::Wait(Reason::Progressing, why)),
            Verdict::Failed(all) => Err(Stop::Failed(
                Reason::DiskMissing,
                all.into_iter().map(|it| it.message).collect(),
            )),
        };
    }
    if facts.restore.spec.cancel {
        return Err(Stop::Failed(
            Reason::CancelledByUser,
            "the Restore was cancelled; no PVC was created".to_owned(),
        ));
    }
    let source = source(context, facts).await?;
    let (volume, mut manifest) = observe(context, &facts.restore, &source).await?;
    let provider = context.provider_of(&source.entry.site.id, vec![&source.entry.location]);
    let mut provided = provider.provide(volume, &manifest).await?;
    provided.apply(&mut manifest, None, &context.uid);
    untyped::create(&context.cluster.client, &manifest).await?;
    // The next reconcile reads the PVC back, because another one may have taken its name.
    Err(Stop::Wait(Reason::Progressing, format!("created PVC {}", provided.result.claim)))
}

/// Checks that the new PVC may be created, and returns the facts for its data and its manifest.
async fn observe(
    context: &RestoreContext,
    restore: &Restore,
    source: &Source,
) -> Result<(volume::Facts, Value), Stop> {
    let (spec, ctx, site) =
        (restore.spec.volume.clone().unwrap_or_default(), &context.cluster, &source.entry.site);
    let (claim, target, namespace) =
        (&spec.claim, key(&spec).claim_name(), split_claim(&spec.claim).0);
    let Some(volume) = source.volumes.get(claim) else {
        let all: Vec<String> = source.volumes.keys().cloned().collect();
        let known = if all.is_empty() { "none".to_owned() } else { listed(&all, 10) };
        return Err(refuse(format!(
            "backup {} has no PVC {claim} with data; it has: {known}",
            source.entry.backup
        )));
    };
    // The namespace may belong to another tenant by now.
    let live = context.sites().get_opt(&site.name).await?.filter(|it| it.spec.id == site.id);
    let status = live
        .and_then(|it| it.status)
        .filter(|it| it.namespaces.iter().any(|it| it.name == namespace));
    if status.is_none_or(|status| status.deletion.is_some()) {
        return Err(refuse(format!(
            "no Site with the ID {} is in service with the namespace {namespace}; restore the Site, or use \
             `kubectl reprieve inspect`",
            site.id
        )));
    }
    let provider = context.provider_of(&site.id, vec![&source.entry.location]);
    let like = match provider.manifest(claim, Some(volume)).await? {
        Some((recorded, _)) => recorded["spec"].clone(),
        None => claim_and_volume(ctx, claim).await?.0.unwrap_or_default()["spec"].take(),
    };
    let size = like["capacity"].as_object().or(like["resources"]["requests"].as_object());
    let mut manifest = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "namespace": namespace, "name": spec.into },
        "spec": {
            "storageClassName": like["storageClassName"].as_str().unwrap_or_default(),
            "accessModes": like["accessModes"], "volumeMode": like["volumeMode"], "resources": { "requests": size },
        },
    });
    storage_classes::map(&mut manifest, &context.data.storage_classes);
    let post = http::Request::post(format!(
        "/api/v1/namespaces/{namespace}/persistentvolumeclaims?dryRun=All"
    ));
    match request::send::<Value>(&ctx.client, post, "application/json", manifest.to_string()).await
    {
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => {
            return Err(refuse(format!(
                "PVC {target} already exists; choose another name with --into"
            )));
        }
        Err(error) if !is_transient(&error) => {
            return Err(refuse(format!("PVC {target} cannot be created: {}", describe(&error))));
        }
        result => drop(result?),
    }
    let wanted = Wanted {
        operation: Operation::NewClaim,
        claim: claim.clone(),
        target,
        seed: Some(volume.clone()),
        ..Wanted::default()
    };
    Ok((provider.observe(wanted, None, &manifest).await?, manifest))
}

/// Returns the new status, and an event if the Restore has ended.
fn status(
    restore: &Restore,
    outcome: &Result<ClaimResult, Stop>,
    now: Time,
) -> (RestoreStatus, Option<EventRecord>) {
    let (mut status, generation) =
        (restore.status.clone().unwrap_or_default(), restore.metadata.generation);
    (status.observed_generation, status.start_time) = (generation, status.start_time.or(Some(now)));
    let sites = status.sites.insert(SiteCounts { total: 1, ..SiteCounts::default() });
    let (reason, message) = match outcome {
        Err(Stop::Wait(reason, why)) => {
            sites.restoring = 1;
            let unknown = ConditionStatus::Unknown;
            for (type_, value) in [
                (ConditionType::Reconciling, ConditionStatus::True),
                (ConditionType::Succeeded, unknown),
                (ConditionType::Verified, unknown),
            ] {
                status.conditions.set(type_, value, *reason, why, generation, now);
            }
            return (status, None);
        }
        Err(Stop::Failed(reason, why)) => {
            sites.failed = 1;
            status.failures = vec![failure("", None, *reason, why)];
            (
                if *reason == Reason::CancelledByUser { *reason } else { Reason::PartiallyFailed },
                why.clone(),
            )
        }
        Ok(result) => {
            sites.verified = 1;
            status.volumes = vec![result.clone()];
            (Reason::VolumeRestored, format!("created PVC {}: {}", result.claim, result.message))
        }
    };
    set_final_conditions(
        &mut status.conditions,
        outcome.is_ok(),
        reason,
        &message,
        generation,
        now,
    );
    status.completion_time = Some(now);
    (status, Some(EventRecord { warning: outcome.is_err(), reason, note: message }))
}
