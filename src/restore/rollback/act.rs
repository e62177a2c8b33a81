//! Performs the writes of a rollback.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::facts::{Effect, Facts};
use super::state;
use crate::cluster::client::impersonate::delete_as_site;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::{
    During, Error, EventRecord, ObjectVersion, Result, create_if_absent, patch_if_unchanged,
    patch_site_status, set_finalizer,
};
use crate::hold::fence;
use crate::hold::write::apply_edit;
use crate::kinds::{Backup, Reason, Restore, Site, SnapshotState, names};
use crate::restore::backups::{self, default_location};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::status::{clear_progress, unmark};
use crate::restore::volume::decide::left_behind;
use crate::snapshots::cleanup;

/// The backup after a rollback is kept this long if the Site has no schedule.
const KEEP_SECONDS: i64 = 7 * 86_400;

async fn stop_backups(context: &RestoreContext, facts: &Facts) -> Result<()> {
    let api = Api::<Backup>::all(context.cluster.client.clone());
    let open = context.cluster.backups.lock().open_of(facts.plan().map_or("", |it| &it.site));
    for name in open {
        let Some(backup) = api.get_opt(&name).await.during(format!("read Backup {name}"))? else {
            continue;
        };
        let mut snapshots =
            backup.status.iter().flat_map(|it| &it.snapshots).filter(|it| it.start_time.is_some());
        let is_in_the_way = snapshots
            .any(|it| it.state != SnapshotState::Ready && facts.claims.contains_key(&it.claim));

        if is_in_the_way && !backup.annotations().contains_key(names::ANNOTATION_STOPPED_FOR) {
            let annotations = json!({ (names::ANNOTATION_STOPPED_FOR): context.restore });
            let patch = json!({ "metadata": { "annotations": annotations } });
            patch_if_unchanged(&api, &ObjectVersion::of(&backup), patch).await?;
        }
    }
    Ok(())
}

pub async fn perform(context: &RestoreContext, facts: &Facts, effect: &Effect) -> Result<()> {
    let (ctx, client) = (&context.cluster, &context.cluster.client);
    let sites: Api<Site> = Api::all(client.clone());
    match (effect, &facts.site) {
        (Effect::AddFinalizer, _) => {
            set_finalizer(&Api::<Restore>::all(client.clone()), &facts.restore, true)
                .await
                .map(drop)
        }
        (Effect::MarkSite, Some(site)) => {
            let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_RESTORE): facts.restore.name_any() } } });
            patch_if_unchanged(&sites, &ObjectVersion::of(site), patch).await.map(drop)
        }
        (Effect::UnmarkSite, Some(site)) => {
            // Its owner may be deleted too, and would then leave its progress on the Site.
            let owner = facts.restore.owner_references().first();
            let is_orphaned =
                facts.restore.metadata.deletion_timestamp.is_some() && !facts.is_part_of_undo();
            if let Some(owner) = owner.filter(|_| is_orphaned) {
                clear_progress(&sites, &site.name_any(), &owner.name)
                    .await
                    .during("update the Site")?;
            }
            unmark(&sites, site).await.during("return the Site to service")
        }
        (Effect::ClearMissing(claims), Some(site)) => {
            let missing = site.status.iter().flat_map(|status| &status.missing_volumes);
            let (cleared, others): (Vec<_>, Vec<_>) =
                missing.partition(|it| claims.contains(&it.claim));
            if cleared.is_empty() {
                return Ok(());
            }
            let status = json!({ "missingVolumes": others });
            patch_site_status(client, &site.name_any(), &site.uid().unwrap_or_default(), status)
                .await
        }
        (Effect::ReportMissing(new), Some(site)) => {
            let all: Vec<_> =
                site.status.iter().flat_map(|it| &it.missing_volumes).chain(new).collect();
            patch_site_status(
                client,
                &site.name_any(),
                &site.uid().unwrap_or_default(),
                json!({ "missingVolumes": all }),
            )
            .await
        }
        (Effect::RecordReplaced(volumes), Some(site)) => {
            let (all, mut volumes) =
                (context.volumes.get(client, &context.uid).await?, volumes.clone());

            let mut in_use = vec![];
            for (claim, live) in &facts.claims {
                let used = live["spec"]["volumeName"].as_str().map(str::to_owned);
                let left = left_behind(all.of(Some(claim)), &site.spec.id, used.as_ref());
                let left: Vec<_> = left
                    .filter(|it| it.claim_uid.as_deref() != live["metadata"]["uid"].as_str())
                    .cloned()
                    .collect();
                context.provider_of(&site.spec.id, vec![]).mark_replaced(&left).await?;
                volumes.extend(left.into_iter().map(|it| it.name));
                in_use.extend(used);
            }
            let recorded = async {
                if !volumes.is_empty()
                    && let Some(default) = default_location(&context.store, &site.spec.id).await?
                {
                    context.store.record_replaced(&default, &volumes, ctx.now()).await?;
                }
                context.store.withdraw_replaced(&site.spec.id, &in_use).await
            };
            // The workloads must start even while the store is unavailable.
            if let Err(error) = recorded.await {
                let note = format!(
                    "cannot record the replaced volumes, so a new cluster might choose older data: {error}"
                );
                ctx.record_event(
                    &facts.restore,
                    &EventRecord::warning(Reason::StoreUnavailable, note),
                )
                .await;
            }
            Ok(())
        }
        // The undo takes the backup when its other objects are back too.
        (Effect::BackUp, _) if facts.is_part_of_undo() => Ok(()),
        (Effect::BackUp, Some(site)) => {
            let default = default_location(&context.store, &site.spec.id).await.ok().flatten();
            let is_from_default =
                facts.restore.spec.source.sites.as_ref().is_some_and(|it| it.at_time.is_none())
                    || default.as_ref() == facts.plan().map(|plan| &plan.location);
            // If the default backup does not know a volume from the recycle bin, it has saved the damage.
            let mut volumes = facts.plan().into_iter().flat_map(|plan| &plan.volumes);
            let named = facts.restore.spec.rollback.iter().flat_map(|it| &it.claims);
            let is_unknown = volumes.any(|it| {
                it.volume != it.backup_volume
                    && named.clone().any(|of| of.volume.is_some() && of.volume == it.volume)
            });
            let is_safety = is_from_default && !is_unknown;
            let keep = site.spec.backup.as_ref().map_or(KEEP_SECONDS, |backup| backup.keep_seconds);
            let backup =
                backups::new(site, "after", &context.uid, ctx.now().plus_seconds(keep), is_safety);
            create_if_absent(&Api::all(client.clone()), &backup).await.map(drop)
        }
        (
            Effect::MarkSite
            | Effect::UnmarkSite
            | Effect::ClearMissing(_)
            | Effect::ReportMissing(_)
            | Effect::RecordReplaced(_)
            | Effect::BackUp,
            None,
        ) => Ok(()),
        (Effect::PatchClaim { namespace, claim, metadata }, _) => {
            let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            patch_if_unchanged(&api, claim, json!({ "metadata": metadata })).await.map(drop)
        }
        (Effect::KeepUnreachable, site) => {
            let provider = context.provider_of(site.as_ref().map_or("", |it| &it.spec.id), vec![]);
            for name in facts.claims.values().filter_map(|it| it["spec"]["volumeName"].as_str()) {
                provider.keep_if_unreachable(name).await?;
            }
            Ok(())
        }
        (Effect::Fence(order), _) => Box::pin(fence::raise(ctx, order)).await,
        (Effect::LiftFence(namespace), _) => {
            Box::pin(fence::lift(ctx, namespace, &context.uid)).await
        }
        (Effect::SaveState, Some(site)) => state::save(context, site).await,
        (Effect::WriteState, Some(site)) if let Some(plan) = facts.plan() => {
            Box::pin(state::write(context, site, plan)).await
        }
        (Effect::SaveState | Effect::WriteState, _) => Ok(()),
        (Effect::StopBackups, _) => stop_backups(context, facts).await,
        (Effect::Edit(edit), _) => apply_edit(ctx, edit).await,
        (Effect::CheckDeletion { namespace, claim }, _) => {
            delete_as_site(client, namespace, "persistentvolumeclaims", claim, true).await
        }
        (Effect::DeleteClaim { namespace, token }, _) => {
            delete_as_site(client, namespace, "persistentvolumeclaims", token.target(), false).await
        }
        (Effect::DeletePod { namespace, pod }, _) => {
            delete_as_site(client, namespace, "pods", pod, false).await
        }
        (Effect::DeleteJob { namespace, job }, _) => {
            delete_as_site(client, namespace, "jobs", job, false).await
        }
        (Effect::SetStatus { collection, database, status }, _) => {
            let path = object_path(collection, &database.name);
            let to = http::Request::patch(format!(
                "{path}/status?fieldManager={}",
                names::FIELD_MANAGER
            ));
            let patch = json!({ "metadata": database.metadata(), "status": status });
            let sent = request::send::<Value>(
                client,
                to,
                "application/merge-patch+json",
                patch.to_string(),
            );
            sent.await.map(drop).during(format!("set the primary of {}", database.name))
        }
        (Effect::CreateClaim(claim), _) => {
            let mut claim = claim.clone();
            claim["metadata"]["ownerReferences"] =
                json!(super::admission::current_owners(ctx, &claim).await?);
            let mut claim: PersistentVolumeClaim = serde_json::from_value(claim)
                .map_err(|error| Error::other("read the planned PVC", error))?;
            claim.metadata.managed_fields = None;
            let api = Api::namespaced(client.clone(), &claim.namespace().unwrap_or_default());
            create_if_absent(&api, &claim).await.map(drop)
        }
        (Effect::Bind { volume, claim_uid }, _) => {
            let patch =
                json!({ "spec": { "claimRef": { "uid": claim_uid, "resourceVersion": null } } });
            patch_if_unchanged(&Api::<PersistentVolume>::all(client.clone()), volume, patch)
                .await
                .map(drop)
        }
        (Effect::CleanUp, _) => {
            if context.movers.is_some() {
                crate::data::cleanup::after(ctx, &facts.owner()).await;
            }
            cleanup::after(ctx, &facts.owner()).await
        }
    }
}
