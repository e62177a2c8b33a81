//! Writes the erasure record of a purged Site once every copy that Reprieve made of its data is gone, or can be named.

mod decide;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use self::decide::Remains;
use crate::cluster::objects::disks::snapshot_lists::content_kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::runtime::own_lists::{PAGE, requests};
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Pages, Result, find_by_id, is_not_found,
    patch_status_if_unchanged,
};
use crate::kinds::format::{counted, site_argument};
use crate::kinds::{DeletionRequest, Erased, Reason, TargetKind, Time, names};
use crate::store::erasure::{Erasure, FORMAT, PurgedSite};
use crate::store::expiry;
use crate::store::{Purge, Store, StoreError, emptied, layout};

const KINDS_MAX_AGE: Duration = Duration::from_secs(60);
/// The annotations of a disk that the decision reads.
const ANNOTATIONS: [&str; 3] =
    [names::ANNOTATION_FORMER, names::ANNOTATION_EXPIRED_FOR, names::ANNOTATION_TAKEN_OVER];

fn failed(error: impl ToString) -> Error {
    Error::other("check for erased Sites", error)
}

/// Writes the records that are due, and notes all records in the requests that purged their Sites.
pub async fn record_all(ctx: &Context, store: &Store) -> Result<()> {
    let mut erasures = store.erasures().await.map_err(failed)?.good;
    let purges = store.purges().await.map_err(failed)?.good;
    let due = without_files(ctx, store, &purges, &erasures).await?;
    // Files that were lost and not erased may come back.
    if !due.is_empty() && emptied::observe(ctx, store).await?.is_none() {
        let time = expiry::time(ctx, "record erasures").await?;
        // This creates objects for the disks of a lost cluster, so it comes before the objects are read.
        let mut stored = vec![];
        for site in &due {
            stored
                .push(in_store(ctx, store, site, &purges).await.map_err(|error| error.to_string()));
        }
        // Read the namespaces first, because their volumes outlast them.
        let remains = Remains {
            copies: copies(ctx).await?,
            disks: disks(ctx).await?,
            labelled: labelled(ctx).await?,
        };
        for (site, stored) in due.into_iter().zip(stored) {
            let PurgedSite { purge, order, .. } = site;
            let not_erased = match stored
                .and_then(|it| Ok([it, decide::not_erased(&purge, &remains)?].concat()))
            {
                Ok(all) => all,
                Err(what) => {
                    tracing::info!(id = purge.id, "the erasure record is delayed: {what}");
                    continue;
                }
            };
            super::disks::forget_erased(ctx, store, &purge.id).await?;

            let erasure = Erasure {
                format: FORMAT.to_owned(),
                time,
                purge,
                erased_early_by: order.map(|order| order.request),
                not_erased,
                signed_by: store.signed_by(),
            };
            store.record_erasure(&erasure).await.map_err(failed)?;
            erasures.push(erasure);
        }
    }
    note_in_requests(ctx, &erasures).await
}

/// Lists what remains of a Site according to the store.
async fn in_store(
    ctx: &Context,
    store: &Store,
    site: &PurgedSite,
    purges: &[Purge],
) -> Result<Vec<String>> {
    let disks = super::disks::account_for(ctx, store, &site.purge.id).await?;
    Ok([disks, other_files(store, site, purges).await.map_err(failed)?].concat())
}

async fn other_files(
    store: &Store,
    site: &PurgedSite,
    purges: &[Purge],
) -> Result<Vec<String>, StoreError> {
    let mut all = Vec::from_iter(site.earlier.describe());
    let earlier: Vec<_> =
        purges.iter().filter(|it| decide::is_earlier_id(it, &site.purge)).collect();
    let mut directories =
        BTreeSet::from_iter(store.directories_that_released(&site.purge.details.namespaces).await?);
    directories.extend(earlier.iter().map(|it| layout::site_directory(&it.id)));
    directories.remove(&layout::site_directory(&site.purge.id));

    for directory in directories {
        let backups = store.listing(&directory).await?.entries;
        let journal = store.bin_files(&directory).await?.len();
        if backups.is_empty() && journal == 0 {
            continue;
        }

        let ended = earlier.iter().find(|it| layout::site_directory(&it.id) == directory);
        let id = ended.map(|it| &it.id).or(backups.first().map(|it| &it.site.id));
        let mut line = format!(
            "{} under the earlier ID {}, and {} of its journal",
            counted(backups.len(), "backup"),
            id.unwrap_or(&directory),
            counted(journal, "file")
        );
        if let Some(released) = ended.filter(|it| it.details.released) {
            line +=
                &format!("; to erase: kubectl reprieve erase site {}", site_argument(&released.id));
        }
        all.push(line);
    }

    for it in store.left_snapshots(&site.purge.id).await? {
        all.push(format!(
            "the snapshot {} of the driver {}, if it still exists",
            it.handle, it.driver
        ));
    }
    all.extend(store.old_versions(&site.purge).await?);
    Ok(all)
}

/// Finds the purged Sites that have no record yet, and no files in the store. A released Site counts only with an erase order.
async fn without_files(
    ctx: &Context,
    store: &Store,
    purges: &[Purge],
    done: &[Erasure],
) -> Result<Vec<PurgedSite>> {
    let done: HashSet<&str> = done.iter().map(|erasure| erasure.purge.uid.as_str()).collect();
    let open =
        purges.iter().filter(|it| it.kind == TargetKind::Site && !done.contains(it.uid.as_str()));
    let mut due = vec![];
    for id in open.map(|purge| purge.id.clone()).collect::<BTreeSet<_>>() {
        let site = match store.purged_site(&id).await {
            Ok(site) => site,
            Err(error) if error.is_transient() => return Err(failed(error)),
            Err(error) => {
                tracing::warn!(
                    folder = layout::purges_of(&id),
                    "cannot record an erasure: {error}"
                );
                None
            }
        };
        if let Some(site) = site
            && site.files == 0
            && site.doubt.is_none()
            && site.erasure.is_none()
            && (!site.purge.details.released || site.order.is_some())
            && store.data_files(&site).await.map_err(failed)? == 0
            && find_by_id(&ctx.client, &id).await?.is_empty()
        {
            due.push(site);
        }
    }
    Ok(due)
}

/// Visits the objects of a cluster-scoped kind. A kind that the cluster does not serve has none.
async fn visit(
    ctx: &Context,
    kind: &ApiResource,
    labels: &str,
    take: impl FnMut(DynamicObject),
) -> Result<()> {
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), kind);
    match Pages::of(PAGE).labels(labels).visit(&api, take).await {
        Err(error) if is_not_found(&error) => Ok(()),
        listed => listed.during(format!("list the {}", kind.plural)),
    }
}

async fn copies(ctx: &Context) -> Result<Vec<(String, String)>> {
    let mut all = vec![];
    let take = |namespace: DynamicObject| {
        let original = namespace
            .annotations()
            .get(names::ANNOTATION_DRILL_OF)
            .and_then(|it| it.split_once('/'));
        all.extend(original.map(|(site, _)| (namespace.name_any(), site.to_owned())));
    };
    visit(ctx, &ApiResource::erase::<Namespace>(&()), names::LABEL_DRILL, take).await?;
    Ok(all)
}

/// Reads the PersistentVolumes and VolumeSnapshotContents. Only the fields that the decision needs are
/// kept, because a fleet has tens of thousands.
async fn disks(ctx: &Context) -> Result<Vec<Value>> {
    let mut all = vec![];
    for kind in [ApiResource::erase::<PersistentVolume>(&()), content_kind().resource] {
        let take = |disk: DynamicObject| {
            let (metadata, spec) = (&disk.metadata, &disk.data["spec"]);
            let label = |key: &str| disk.labels().get(key);
            let annotations =
                Value::from_iter(ANNOTATIONS.map(|key| (key, json!(disk.annotations().get(key)))));
            let namespace = |reference: &str| json!({ "namespace": spec[reference]["namespace"] });
            all.push(json!({
                "kind": kind.kind,
                "metadata": {
                    "name": metadata.name, "uid": metadata.uid,
                    "creationTimestamp": metadata.creation_timestamp,
                    "labels": {
                        (names::LABEL_KEPT): label(names::LABEL_KEPT),
                        (names::LABEL_EXPIRED): label(names::LABEL_EXPIRED),
                    },
                    "annotations": annotations,
                },
                "spec": {
                    "claimRef": namespace("claimRef"),
                    "volumeSnapshotRef": namespace("volumeSnapshotRef"),
                    "persistentVolumeReclaimPolicy": spec["persistentVolumeReclaimPolicy"],
                },
                "status": { "phase": disk.data["status"]["phase"] },
            }));
        };
        visit(ctx, &kind, "", take).await?;
    }
    Ok(all)
}

/// Finds the cluster-scoped objects with a Site label, by the name of the Site.
async fn labelled(ctx: &Context) -> Result<HashMap<String, Vec<ObjectKey>>> {
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await.map_err(failed)?;
    let mut all: HashMap<String, Vec<ObjectKey>> = HashMap::new();
    for kind in kinds.cluster_scoped_data() {
        let ApiResource { group, kind: name, .. } = &kind.resource;
        let take = |object: DynamicObject| {
            let site = object.labels().get(names::LABEL_SITE).cloned().unwrap_or_default();
            all.entry(site).or_default().push(ObjectKey::new(
                group,
                name,
                None,
                &object.name_any(),
            ));
        };
        visit(ctx, &kind.resource, names::LABEL_SITE, take).await?;
    }
    Ok(all)
}

async fn note_in_requests(ctx: &Context, erasures: &[Erasure]) -> Result<()> {
    if erasures.is_empty() {
        return Ok(());
    }
    let mut by_request: HashMap<&str, Vec<(&String, Time)>> = HashMap::new();
    for Erasure { purge, time, .. } in erasures {
        by_request.entry(&purge.request_uid).or_default().push((&purge.id, *time));
    }
    let api: Api<DeletionRequest> = Api::all(ctx.client.clone());
    for request in requests(ctx).await?.iter().filter(|request| request.has_ended()) {
        let Some(all) = by_request.get(request.uid().unwrap_or_default().as_str()) else {
            continue;
        };
        let known = request.status.as_ref().map_or(&[][..], |status| &status.erased);
        let new = all.iter().filter(|(id, _)| known.iter().all(|it| it.id != **id));
        let new: Vec<Erased> =
            new.map(|(id, time)| Erased { id: (*id).clone(), time: *time }).collect();
        if new.is_empty() {
            continue;
        }
        let (status, version) =
            (json!({ "erased": ([known, &new].concat()) }), ObjectVersion::of(request));
        patch_status_if_unchanged(&api, &version, status, "record an erasure").await?;
        for Erased { id, .. } in new {
            let text = format!(
                "the data of ID {id} is erased; to verify: reprieve verify-erasure {}",
                crate::kinds::format::shell_word(&id)
            );
            ctx.record_event(request, &EventRecord::normal(Reason::Erased, text)).await;
        }
    }
    Ok(())
}
