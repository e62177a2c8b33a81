//! Removes a scratch Site with its namespace, its volumes and everything that the store has of it.
//!
//! Each step follows from live state, and the Site goes last, so a crash only causes a delay.

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::cluster::objects::disks::index::visit_all;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, delete_if_unchanged, patch_if_unchanged,
    patch_status_if_unchanged, set_finalizer,
};
use crate::data::disposal::discard_scratch;
use crate::kinds::check::Report;
use crate::kinds::{Backup, DeletionPhase, Restore, Site, TargetKind, Time, names};
use crate::store::erasure::{EraseOrder, ORDER_FORMAT};
use crate::store::ledger::{self, PurgeDetails};
use crate::store::{Purge, Store, StoreError};

const OPERATION: &str = "remove the scratch Site";
const OVERDUE_SECONDS: i64 = 300;

/// Takes the next step. A removal that takes too long fails, so that `doctor` and an alert report it.
pub async fn advance(ctx: &Context, store: &Store, site: &Site) -> Result<()> {
    let ended = Report::of(site).and_then(|it| it.completion_time);
    let since = ended.or(site.metadata.creation_timestamp.as_ref().map(Time::from));
    let is_overdue = since.is_some_and(|time| ctx.now().seconds_since(time) > OVERDUE_SECONDS);

    match next_step(ctx, store, site).await? {
        Some(obstacle) if is_overdue => Err(Error::other(OPERATION, obstacle)),
        _ => Ok(()),
    }
}

/// Returns what the removal is waiting for.
async fn next_step(ctx: &Context, store: &Store, site: &Site) -> Result<Option<&'static str>> {
    let sites = Api::<Site>::all(ctx.client.clone());
    let namespaces = Api::<Namespace>::all(ctx.client.clone());
    let name = site.name_any();
    let uid = site.uid().unwrap_or_default();

    let namespace = namespaces.get_opt(&name).await.during(OPERATION)?;
    let namespace = namespace.filter(|it| it.labels().get(names::LABEL_SITE) == Some(&name));
    if let Some(why) = why_kept(site, namespace.as_ref()) {
        return Err(Error::other(OPERATION, why));
    }
    if !end_restore(ctx, &name).await? {
        return Ok(Some("its Restore has not ended"));
    }

    // This phase pauses the Site controller and the journal, and the guard requires it.
    if site.status.as_ref().is_none_or(|status| status.deletion.is_none()) {
        let deletion = json!({ "requestRef": { "name": name }, "requestUid": uid, "phase": DeletionPhase::Purging });
        let status = json!({ "deletion": deletion });
        return patch_status_if_unchanged(&sites, &ObjectVersion::of(site), status, OPERATION)
            .await
            .map(|_| None);
    }

    if let Some(namespace) = namespace {
        if namespace.metadata.deletion_timestamp.is_none() {
            let patch =
                json!({ "metadata": { "annotations": { (names::ANNOTATION_PURGE): uid } } });
            let marked =
                patch_if_unchanged(&namespaces, &ObjectVersion::of(&namespace), patch).await?;
            delete_if_unchanged(&namespaces, &ObjectVersion::of(&marked)).await?;
        }
        return Ok(Some(
            "its namespace is still terminating; see the conditions of that namespace",
        ));
    }
    if !end_backup(ctx, &name).await? {
        return Ok(Some("its Backup has not ended"));
    }
    if !discard_volumes(ctx, site).await? {
        return Ok(Some("one of its PersistentVolumes is still bound"));
    }

    order_erasure(store, site, ctx.now()).await.map_err(|error| Error::other(OPERATION, error))?;
    let unblocked = set_finalizer(&sites, site, false).await?;
    delete_if_unchanged(&sites, &ObjectVersion::of(unblocked.as_ref().unwrap_or(site))).await?;
    ctx.erase_ordered.notify_one();
    Ok(None)
}

/// Returns why the operator must not treat the Site's content as its own.
pub fn why_kept(site: &Site, namespace: Option<&Namespace>) -> Option<&'static str> {
    let deletion = site.status.as_ref().and_then(|status| status.deletion.as_ref());
    if shows_hold(site) {
        Some("it is under a legal hold")
    } else if deletion.is_some_and(|it| Some(&it.request_uid) != site.metadata.uid.as_ref()) {
        Some("a DeletionRequest holds it")
    } else if namespace.is_some_and(|it| it.creation_timestamp() < site.creation_timestamp()) {
        Some("its namespace existed before it, so it needs a DeletionRequest")
    } else {
        None
    }
}

/// Returns whether the test's Backup has ended. In the phase `Purging`, a running one fails and
/// discards its snapshots. The erasure removes a verified one.
async fn end_backup(ctx: &Context, name: &str) -> Result<bool> {
    let backups = Api::<Backup>::all(ctx.client.clone());
    let backup = backups.get_opt(name).await.during(OPERATION)?;
    let Some(backup) = backup.filter(|it| it.spec.site_ref.name == name) else { return Ok(true) };

    if backup.has_ended() && !backup.is_verified() {
        delete_if_unchanged(&backups, &ObjectVersion::of(&backup)).await?;
    }
    Ok(backup.has_ended())
}

/// Cancels the test's Restore, and returns whether it has ended.
async fn end_restore(ctx: &Context, name: &str) -> Result<bool> {
    let restores = Api::<Restore>::all(ctx.client.clone());
    let is_own = |restore: &Restore| restore.owner_references().iter().any(|it| it.name == name);
    let restore = restores.get_opt(name).await.during(OPERATION)?;
    let Some(running) = restore.filter(|it| is_own(it) && !it.has_ended()) else { return Ok(true) };
    let cancel = json!({ "spec": { "cancel": true } });
    patch_if_unchanged(&restores, &ObjectVersion::of(&running), cancel).await.map(|_| false)
}

/// Returns false while Kubernetes still shows a volume as bound.
async fn discard_volumes(ctx: &Context, site: &Site) -> Result<bool> {
    let name = site.name_any();
    let created = site.metadata.creation_timestamp.as_ref().map(Time::from);
    let is_own = |volume: &Volume| {
        volume.claim.as_ref().is_some_and(|claim| split_claim(claim).0 == name)
            && volume.is_provisioned
            && volume.created >= created
            && volume.site_id.as_ref().is_none_or(|id| *id == site.spec.id)
    };

    let mut own = vec![];
    visit_all(&ctx.client, |live| own.extend(is_own(&Volume::of(live)).then(|| live.clone())))
        .await?;
    if own.iter().any(|live| Volume::of(live).is_bound) {
        return Ok(false);
    }

    for live in own.iter().filter(|live| Volume::of(live).is_retained) {
        discard_scratch(ctx, live, &name).await?;
    }
    Ok(true)
}

/// The ordinary erasure then removes the journal, the backup, its snapshot and its copy.
async fn order_erasure(store: &Store, site: &Site, time: Time) -> Result<(), StoreError> {
    let id = &site.spec.id;
    // A cluster that does not own the store has written nothing, and could record nothing.
    if store.check_writable().is_err() && !store.knows_id(id).await? {
        return Ok(());
    }

    let name = site.name_any();
    let uid = site.uid().unwrap_or_default();
    let purge = Purge {
        format: ledger::FORMAT.to_owned(),
        kind: TargetKind::Site,
        id: id.clone(),
        name: name.clone(),
        uid: uid.clone(),
        time,
        request: name.clone(),
        request_uid: uid.clone(),
        digest: String::new(),
        requested_by: names::OPERATOR_USER.to_owned(),
        approved_by: vec![],
        backup: None,
        site: None,
        external: vec![],
        external_count: None,
        details: PurgeDetails {
            tenant: Some(site.spec.tenant.name.clone()),
            reason: Some("the scratch Site of kubectl reprieve check".to_owned()),
            ..PurgeDetails::default()
        },
    };
    store.record_purge(&purge).await?;

    let format = ORDER_FORMAT.to_owned();
    let order =
        EraseOrder { format, id: purge.id, uid: purge.uid, time, request: name, request_uid: uid };
    store.order_erasure(&order).await
}
