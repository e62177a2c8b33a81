//! What is read, live, before it is decided on kept disks.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{ApiResource, DynamicObject};
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::blockers::{by_its_marks, own_blocker};
use super::facts::{Disk, Facts, Used};
use crate::api::{App, DeletionRequest, Site, TargetKind, names};
use crate::backup::expiry;
use crate::backup::lists::{PAGE, backups_for, requests, running};
use crate::cluster::objects::disks::snapshot_lists;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Pages, ProbeTargets, Result, find_by_id, is_not_found,
    observe_guard,
};
use crate::store::{Documents, Purge, Store, layout};

fn cannot(error: impl ToString) -> Error {
    Error::answer("look for kept disks that nothing needs any more", error)
}

/// What a request for this disk needs to know of its kind.
pub fn kind(disk: &Disk) -> ApiResource {
    if disk.is_content() { snapshot_lists::content_kind().resource } else { volume_kind() }
}

fn volume_kind() -> ApiResource {
    ApiResource::erase::<PersistentVolume>(&())
}

pub async fn volumes(ctx: &Context) -> Result<Vec<Disk>> {
    kept(ctx, &volume_kind()).await.during("list the kept PersistentVolumes")
}

/// The content of every kept snapshot. Where the cluster does not have snapshots, there are none.
pub async fn contents(ctx: &Context) -> Result<Vec<Disk>> {
    let mut kept = match kept(ctx, &snapshot_lists::content_kind().resource).await {
        Err(error) if is_not_found(&error) => vec![],
        kept => kept.during("list the kept VolumeSnapshotContents")?,
    };
    if kept.is_empty() {
        return Ok(kept);
    }
    let all = snapshot_lists::contents(&ctx.client).await.map_err(cannot)?.unwrap_or_default();
    let all: Vec<Content> = all.iter().map(Content::of).collect();
    for disk in &mut kept {
        let own = Content::of(&disk.value);
        let same = |other: &Content| (&other.driver, &other.handle) == (&own.driver, &own.handle);
        let other = |other: &Content| other.exact.uid != own.exact.uid && other.handle.is_some();
        disk.shared = all.iter().any(|content| other(content) && same(content));
    }
    Ok(kept)
}

async fn kept(ctx: &Context, kind: &ApiResource) -> kube::Result<Vec<Disk>> {
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), kind);
    let mut kept = vec![];
    let mut pages = Pages::of(PAGE);
    while let Some(params) = pages.next() {
        let page = api.list(&params.clone().labels(names::LABEL_KEPT)).await?;
        pages.turn(&page.metadata);
        kept.extend(page.iter().map(|live| disk(kind, live)));
    }
    Ok(kept)
}

fn disk(kind: &ApiResource, live: &DynamicObject) -> Disk {
    let mut value = json!(live);
    // A list does not say it of each.
    value["kind"] = json!(kind.kind);
    Disk {
        exact: ObjectVersion::of(live),
        value,
        kept_for: live.labels().get(names::LABEL_KEPT).cloned().unwrap_or_default(),
        used: Used::No,
        shared: false,
    }
}

/// Those together that are kept for the same Site and requests.
pub fn groups(disks: Vec<Disk>) -> Vec<Vec<Disk>> {
    let mut groups: BTreeMap<_, Vec<Disk>> = BTreeMap::new();
    for disk in disks {
        let requests = OriginalState::of(&disk.value).map(|former| former.requests);
        groups.entry((disk.kept_for.clone(), requests)).or_default().push(disk);
    }
    groups.into_values().collect()
}

/// The ledger, if one of these disks may depend on it. It only grows, and what is still to be
/// purged is in an open request.
pub async fn ledger(store: &Store, groups: &[Vec<Disk>]) -> Result<Documents<Purge>> {
    if groups.iter().flatten().all(|disk| own_blocker(disk).is_some()) {
        return Ok(Documents { good: vec![], refused: vec![] });
    }
    store.is_there().await.map_err(cannot)?;
    store.purges().await.map_err(cannot)
}

/// The UIDs of the requests that these disks are kept for.
fn kept_by<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> BTreeSet<String> {
    let formers = disks.into_iter().filter_map(|disk| OriginalState::of(&disk.value));
    formers.flat_map(|former| former.requests).collect()
}

/// The requests of these disks, by UID, of which nothing changes any more. None: it was deleted.
pub type Ended = BTreeMap<String, Option<DeletionRequest>>;

/// Read after the disks: a request that has marked one and is not there is gone for good.
pub async fn ended(ctx: &Context, disks: &[Disk]) -> Result<Ended> {
    let mut all = by_uid(ctx, kept_by(disks)).await?;
    all.retain(|_, request| request.as_ref().is_none_or(DeletionRequest::has_ended));
    Ok(all)
}

/// No request is found by its UID but in a list of all.
async fn by_uid(
    ctx: &Context,
    uids: BTreeSet<String>,
) -> Result<BTreeMap<String, Option<DeletionRequest>>> {
    let mut found: BTreeMap<_, _> = uids.into_iter().map(|uid| (uid, None)).collect();
    if found.is_empty() {
        return Ok(found);
    }
    for request in requests(ctx).await? {
        if let Some(place) = request.uid().and_then(|uid| found.get_mut(&uid)) {
            *place = Some(request);
        }
    }
    Ok(found)
}

/// Reads these disks again, who has them, and what the cluster says of their Site.
pub async fn in_cluster(ctx: &Context, listed: Vec<Disk>, ended: &Ended) -> Result<Facts> {
    let mut disks = vec![];
    for mut disk in listed {
        if by_its_marks(&disk).is_none() {
            let (name, kind) = (&disk.exact.name, kind(&disk));
            let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &kind);
            let live = api.get_opt(name).await.during(format!("read the {} {name}", kind.kind))?;
            let Some(live) = live else { continue };
            disk = Disk { shared: disk.shared, ..self::disk(&kind, &live) };
            // After the disk: who comes later changes it, and then the write conflicts.
            disk.used = used(ctx, &disk).await?;
        }
        disks.push(disk);
    }
    // After the disks as well: a request that marks one later changes it, and one that marked it before is here.
    let uids = kept_by(&disks);
    let known: Option<Vec<_>> = uids.iter().map(|uid| ended.get(uid).cloned()).collect();
    let requests = match known {
        Some(known) => known,
        None => by_uid(ctx, uids).await?.into_values().collect(),
    };
    let restore = running(ctx).await?;
    let kept_for = disks.first().map(|disk| disk.kept_for.clone()).unwrap_or_default();
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = sites.get_opt(&kept_for).await.during(format!("look for the Site {kept_for}"))?;
    let half_restored = match &site {
        Some(site) => half_restored(ctx, site).await?,
        None => None,
    };
    Ok(Facts {
        disks,
        now: ctx.now(),
        purges: vec![],
        ledger_refused: None,
        requests: requests.into_iter().flatten().collect(),
        backups: vec![],
        archives: BTreeMap::new(),
        living: BTreeSet::new(),
        site,
        half_restored,
        restore,
        guard: vec![],
    })
}

/// An App of this Site that a Restore works on, or has left half done.
async fn half_restored(ctx: &Context, site: &Site) -> Result<Option<String>> {
    for namespace in site.namespace_names() {
        let apps: Api<App> = Api::namespaced(ctx.client.clone(), &namespace);
        let mut pages = Pages::of(PAGE);
        while let Some(params) = pages.next() {
            let page = apps.list_metadata(params).await;
            let page = page.during(format!("list the Apps in namespace {namespace}"))?;
            pages.turn(&page.metadata);
            let marked =
                page.iter().find(|app| app.annotations().contains_key(names::ANNOTATION_RESTORE));
            if let Some(app) = marked {
                return Ok(Some(format!("{namespace}/{}", app.name_any())));
            }
        }
    }
    Ok(None)
}

/// Reads what in the store may need these disks, and what lives of what was purged.
pub async fn in_store(
    ctx: &Context,
    store: &Store,
    ledger: &Documents<Purge>,
    facts: &mut Facts,
) -> Result<()> {
    facts.now = expiry::time(ctx, "look at kept disks").await?;
    let kept_for = facts.disks.first().map(|disk| disk.kept_for.clone()).unwrap_or_default();
    let requests = kept_by(&facts.disks);
    // A request may have purged a hundred; the others are other groups' business.
    let ours = |purge: &&Purge| {
        purge.site_of().is_some_and(|(name, _)| name == kept_for)
            && (purge.kind == TargetKind::Site || requests.contains(&purge.request_uid))
    };
    facts.purges = ledger.good.iter().filter(ours).cloned().collect();
    facts.ledger_refused = ledger.refused.first().map(ToString::to_string);
    for request in &requests {
        for DeserializeGuard(backup) in backups_for(ctx, request).await? {
            facts.backups.push(backup.map_err(|error| cannot(error.error))?);
        }
    }
    facts.guard = observe_guard(ctx, &ProbeTargets::default()).await?.problems;
    store.is_there().await.map_err(cannot)?;
    let mut sites: BTreeSet<String> = facts.site.iter().map(|site| site.spec.id.clone()).collect();
    for purge in &facts.purges {
        let found = find_by_id(&ctx.client, &purge.id).await?;
        facts.living.extend(found.into_iter().map(|holder| (holder.kind, purge.id.clone())));
        sites.extend(purge.site_of().map(|(_, id)| id.to_owned()));
    }
    for id in sites {
        let archives = store.site_archives(&layout::site_folder(&id)).await.map_err(cannot)?;
        facts.archives.insert(id, archives);
    }
    Ok(())
}

async fn used(ctx: &Context, disk: &Disk) -> Result<Used> {
    let of = disk.reference();
    let (Some(namespace), Some(name)) = (of["namespace"].as_str(), of["name"].as_str()) else {
        return Ok(Used::Awaited);
    };
    let kind = match disk.is_content() {
        true => snapshot_lists::snapshot_kind().resource,
        false => ApiResource::erase::<PersistentVolumeClaim>(&()),
    };
    let api: Api<DynamicObject> = Api::namespaced_with(ctx.client.clone(), namespace, &kind);
    let doing = format!("read the {} {namespace}/{name}", kind.kind);
    let Some(live) = api.get_opt(name).await.during(doing)? else { return Ok(Used::No) };
    Ok(used_by(disk, &json!(live)))
}

/// Whether what is there by the name that the disk refers to has this very disk.
fn used_by(disk: &Disk, live: &Value) -> Used {
    let (uid, own) = (&disk.reference()["uid"], disk.exact.name.as_str());
    let same = live["metadata"]["uid"] == *uid;
    let (spec, status) = (&live["spec"], &live["status"]);
    let bound = match disk.is_content() {
        // Another one of that name has its own content.
        true if !same && uid.is_string() => return Used::No,
        true => status["boundVolumeSnapshotContentName"] == own,
        false => {
            let phases = [&status["phase"], &disk.value["status"]["phase"]];
            spec["volumeName"] == own && phases.iter().all(|phase| **phase == "Bound")
        }
    };
    let goes = !live["metadata"]["deletionTimestamp"].is_null();
    if same && bound && !goes { Used::Bound } else { Used::Awaited }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use tower::BoxError;

    use super::*;

    /// Somebody asks for the deletion while the disks are looked at, and the hold marks one of them.
    #[tokio::test]
    async fn a_request_that_has_marked_a_disk_is_among_those_that_are_read() {
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": "disk", "uid": "v", "labels": {(names::LABEL_KEPT): "acme"}, "annotations": {
                (names::ANNOTATION_FORMER): r#"{"uid":"v","requests":["r"],"reclaimPolicy":"Delete"}"#,
            }},
            "spec": {"claimRef": {"namespace": "acme", "name": "data"}},
        });
        let request = json!({
            "apiVersion": names::API_VERSION, "kind": "DeletionRequest",
            "metadata": {"name": "leaving", "uid": "r"},
            "spec": {"target": {"kind": "Site", "ids": ["s-1"]}, "reason": "a test"},
        });
        let (read, live) = (Arc::new(Mutex::new(false)), volume.clone());
        let server = move |asked: Request<Body>| {
            let mut read = read.lock().unwrap();
            let path = asked.uri().path();
            *read |= path.contains("persistentvolumes/");
            let (code, body) = match path.rsplit('/').next() {
                Some("disk") => (200, live.clone()),
                Some("deletionrequests") if *read => {
                    (200, json!({"metadata": {}, "items": [request]}))
                }
                Some("deletionrequests" | "restores") => {
                    (200, json!({"metadata": {}, "items": []}))
                }
                _ => (404, json!({"status": "Failure", "reason": "NotFound", "code": 404})),
            };
            let body = Body::from(body.to_string().into_bytes());
            async move { Ok::<_, BoxError>(Response::builder().status(code).body(body)?) }
        };
        let ctx = Context::new(Client::new(tower::service_fn(server), "default"));
        let live: DynamicObject = serde_json::from_value(volume).unwrap();
        let facts =
            in_cluster(&ctx, vec![disk(&volume_kind(), &live)], &Ended::new()).await.unwrap();
        assert_eq!(facts.requests.len(), 1, "{facts:?}");
    }
}
