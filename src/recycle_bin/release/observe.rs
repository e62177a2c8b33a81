//! Reads the live state that decides whether retained volumes may be released.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{ApiResource, DynamicObject};
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::blockers::{by_metadata, own_blocker};
use super::facts::{Facts, RetainedVolume, Used};
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::snapshot_lists;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::runtime::own_lists::{PAGE, backups_for, requests};
use crate::cluster::{
    Context, During, Error, ObjectVersion, Pages, ProbeTargets, Result, find_by_id, is_not_found,
    observe_guard,
};
use crate::kinds::DeletionPolicy;
use crate::kinds::{App, DeletionRequest, Site, TargetKind, names};
use crate::store::expiry;
use crate::store::expiry::archives::kept_only_by_tiers;
use crate::store::pins::Pins;
use crate::store::{Documents, Purge, Store, emptied, layout};

fn release_error(error: impl ToString) -> Error {
    Error::other("check whether retained volumes are still needed", error)
}

/// Returns the API resource of this volume's kind.
pub fn kind(volume: &RetainedVolume) -> ApiResource {
    if volume.is_content() { snapshot_lists::content_kind().resource } else { volume_kind() }
}

/// Reads those of these PersistentVolumes that are retained.
pub async fn named(ctx: &Context, volumes: &BTreeSet<String>) -> Result<Vec<RetainedVolume>> {
    let (api, mut all) = (Api::all_with(ctx.client.clone(), &volume_kind()), vec![]);
    for name in volumes {
        let live = api.get_opt(name).await.during(format!("read PersistentVolume {name}"))?;
        all.extend(
            live.map(|live| from_live(&volume_kind(), &live)).filter(|it| !it.kept_for.is_empty()),
        );
    }
    Ok(all)
}

/// Returns the annotations of a DeletionPolicy that order an early release.
pub fn orders_of(policy: &impl ResourceExt) -> BTreeSet<(String, String)> {
    policy
        .annotations()
        .clone()
        .into_iter()
        .filter(|(key, _)| key.starts_with(names::EMPTY_PREFIX))
        .collect()
}

pub fn volume_kind() -> ApiResource {
    ApiResource::erase::<PersistentVolume>(&())
}

pub async fn volumes(ctx: &Context) -> Result<Vec<RetainedVolume>> {
    list_retained(ctx, &volume_kind()).await.during("list retained PersistentVolumes")
}

/// Lists the retained VolumeSnapshotContents. Returns none if the cluster has no snapshot API.
pub async fn contents(ctx: &Context) -> Result<Vec<RetainedVolume>> {
    let mut kept = match list_retained(ctx, &snapshot_lists::content_kind().resource).await {
        Err(error) if is_not_found(&error) => vec![],
        kept => kept.during("list retained VolumeSnapshotContents")?,
    };
    if kept.is_empty() {
        return Ok(kept);
    }
    let all =
        snapshot_lists::contents(&ctx.client).await.map_err(release_error)?.unwrap_or_default();
    let mut by_snapshot: BTreeMap<_, Vec<ObjectVersion>> = BTreeMap::new();
    for content in all.iter().map(Content::of).filter(|it| it.handle.is_some()) {
        by_snapshot.entry((content.driver, content.handle)).or_default().push(content.precondition);
    }
    for volume in &mut kept {
        let own = Content::of(&volume.value);
        let mut same = by_snapshot.get(&(own.driver, own.handle)).into_iter().flatten();
        let found = same.find(|other| other.uid != own.precondition.uid);
        volume.shared_with = found.map(|other| other.name.clone());
    }
    Ok(kept)
}

/// Notes which of the PersistentVolumes share their disk with another one.
pub fn find_shared(volumes: &mut [RetainedVolume], disks: &Disks) {
    for volume in volumes.iter_mut().filter(|it| !it.is_content()) {
        volume.shared_with = disks.shared_with(&volume.value);
    }
}

async fn list_retained(ctx: &Context, kind: &ApiResource) -> kube::Result<Vec<RetainedVolume>> {
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), kind);
    // The operator's own snapshots expire with their backups instead.
    let labels = format!("{},{}", names::LABEL_KEPT, snapshot_lists::not_ours());
    // With the recycle bin, every volume of the fleet has the label.
    let is_in_use =
        |it: &RetainedVolume| it.value["status"]["phase"] == "Bound" && it.only_bin().is_some();
    let unused = |live| Some(from_live(kind, &live)).filter(|it| !is_in_use(it));
    Pages::of(PAGE).labels(&labels).filter_map(&api, unused).await
}

pub fn from_live(kind: &ApiResource, live: &DynamicObject) -> RetainedVolume {
    let mut value = json!(live);
    // List items do not include their kind.
    value["kind"] = json!(kind.kind);
    RetainedVolume {
        precondition: ObjectVersion::of(live),
        value,
        kept_for: live.labels().get(names::LABEL_KEPT).cloned().unwrap_or_default(),
        used: Used::No,
        shared_with: None,
    }
}

/// Groups the volumes that are retained for the same Site and requests.
pub fn groups(volumes: Vec<RetainedVolume>) -> Vec<Vec<RetainedVolume>> {
    let mut groups: BTreeMap<_, Vec<RetainedVolume>> = BTreeMap::new();
    for volume in volumes {
        let requests = OriginalState::of(&volume.value).map(|it| (it.holders, it.site_id));
        groups.entry((volume.kept_for.clone(), requests)).or_default().push(volume);
    }
    groups.into_values().collect()
}

/// Reads the ledger if one of these volumes may depend on it. One read is enough, because the
/// ledger only grows and any pending purge belongs to an open request.
pub async fn ledger(store: &Store, groups: &[Vec<RetainedVolume>]) -> Result<Documents<Purge>> {
    if groups.iter().flatten().all(|volume| own_blocker(volume).is_some()) {
        return Ok(Documents { good: vec![], refused: vec![] });
    }
    store.check_available().await.map_err(release_error)?;
    store.purges().await.map_err(release_error)
}

/// Returns the UIDs of the requests that these volumes are retained for.
fn kept_by<'a>(volumes: impl IntoIterator<Item = &'a RetainedVolume>) -> BTreeSet<String> {
    let originals = volumes.into_iter().filter_map(|volume| OriginalState::of(&volume.value));
    let holders = originals.flat_map(|original| original.holders);
    holders.filter_map(|it| it.request_uid().map(str::to_owned)).collect()
}

/// The finished requests of these volumes, by UID. `None` means that the request was deleted.
pub type Ended = BTreeMap<String, Option<DeletionRequest>>;

/// Call this after listing the volumes. A request that has retained one of them and is missing then
/// was deleted.
pub async fn ended(ctx: &Context, volumes: &[RetainedVolume]) -> Result<Ended> {
    let mut all = by_uid(ctx, kept_by(volumes)).await?;
    all.retain(|_, request| request.as_ref().is_none_or(DeletionRequest::has_ended));
    Ok(all)
}

/// Finds requests by UID, which requires listing all of them.
async fn by_uid(
    ctx: &Context,
    uids: BTreeSet<String>,
) -> Result<BTreeMap<String, Option<DeletionRequest>>> {
    let mut found: BTreeMap<_, _> = uids.into_iter().map(|uid| (uid, None)).collect();
    if found.is_empty() {
        return Ok(found);
    }
    for request in requests(ctx).await? {
        if let Some(slot) = request.uid().and_then(|uid| found.get_mut(&uid)) {
            *slot = Some(request);
        }
    }
    Ok(found)
}

/// Reads these volumes again, together with their users and the state of their Site.
pub async fn in_cluster(
    ctx: &Context,
    listed: Vec<RetainedVolume>,
    ended: &Ended,
) -> Result<Facts> {
    let mut volumes = vec![];
    for mut volume in listed {
        if by_metadata(&volume).is_none() {
            let (name, kind) = (&volume.precondition.name, kind(&volume));
            let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &kind);
            let live = api.get_opt(name).await.during(format!("read {} {name}", kind.kind))?;
            let Some(live) = live else { continue };
            volume =
                RetainedVolume { shared_with: volume.shared_with, ..self::from_live(&kind, &live) };
            // Read this after the volume. A later binding changes the volume, so the patch
            // conflicts.
            volume.used = used(ctx, &volume).await?;
        }
        volumes.push(volume);
    }
    // Read the requests after the volumes too. A request that retained a volume earlier is listed,
    // and one that does so later causes a conflict.
    let uids = kept_by(&volumes);
    let known: Option<Vec<_>> = uids.iter().map(|uid| ended.get(uid).cloned()).collect();
    let requests = match known {
        Some(known) => known,
        None => by_uid(ctx, uids).await?.into_values().collect(),
    };
    let kept_for = volumes.first().map(|volume| volume.kept_for.clone()).unwrap_or_default();
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = sites.get_opt(&kept_for).await.during(format!("read Site {kept_for}"))?;
    let half_restored = match &site {
        Some(site) => partly_restored(ctx, site).await?,
        None => None,
    };
    Ok(Facts {
        volumes,
        now: ctx.now(),
        purges: vec![],
        ledger_refused: None,
        requests: requests.into_iter().flatten().collect(),
        backups: vec![],
        archives: BTreeMap::new(),
        existing: BTreeSet::new(),
        site,
        partly_restored: half_restored,
        restore: None,
        guard: vec![],
        is_frozen: false,
        is_store_emptied: false,
        has_legal_hold: false,
        is_erased: false,
        kept_only_by_tiers: Default::default(),
        orders: BTreeSet::new(),
    })
}

/// Returns an App of this Site whose restore is in progress or incomplete.
async fn partly_restored(ctx: &Context, site: &Site) -> Result<Option<String>> {
    for namespace in site.namespace_names() {
        let apps: Api<App> = Api::namespaced(ctx.client.clone(), &namespace);
        let mut pages = Pages::of(PAGE);
        let operation = format!("list Apps in namespace {namespace}");
        while let Some(page) = pages.read_metadata(&apps).await.during(&operation)? {
            let marked =
                page.iter().find(|app| app.annotations().contains_key(names::ANNOTATION_RESTORE));
            if let Some(app) = marked {
                return Ok(Some(format!("{namespace}/{}", app.name_any())));
            }
        }
    }
    Ok(None)
}

/// Reads the backups that may need these volumes, and which of the purged entities exist again.
pub async fn in_store(
    ctx: &Context,
    store: &Store,
    ledger: &Documents<Purge>,
    facts: &mut Facts,
) -> Result<()> {
    facts.now = expiry::time(ctx, "check retained volumes").await?;
    let kept_for = facts.volumes.first().map(|volume| volume.kept_for.clone()).unwrap_or_default();
    let requests = kept_by(&facts.volumes);
    // A request may have purged many Sites. The others belong to other groups.
    let ours = |purge: &&Purge| {
        purge.site_of().is_some_and(|(name, _)| name == kept_for)
            && (purge.kind == TargetKind::Site || requests.contains(&purge.request_uid))
    };
    facts.purges = ledger.good.iter().filter(ours).cloned().collect();
    facts.ledger_refused = ledger.refused.first().map(ToString::to_string);
    for request in &requests {
        for DeserializeGuard(backup) in backups_for(ctx, request).await? {
            facts.backups.push(backup.map_err(|error| release_error(error.error))?);
        }
    }
    let guard = observe_guard(ctx, &ProbeTargets::default()).await?;
    (facts.guard, facts.is_frozen) = (guard.problems, guard.frozen);
    store.check_available().await.map_err(release_error)?;
    let mut own = facts.site.as_ref();
    let pins = Pins::read(ctx, store).await?;
    // An older record has no ID, so any Restore may want its volume.
    facts.restore = pins.any().cloned();
    if let Some(id) = facts
        .volumes
        .first()
        .and_then(|it| it.summary().site_id)
        .or_else(|| Some(own?.spec.id.clone()))
    {
        own = own.filter(|site| site.spec.id == id);
        facts.restore = pins.on(&layout::site_directory(&id)).cloned();
        facts.has_legal_hold = store
            .is_preserved(&layout::site_directory(&id), own, facts.now)
            .await
            .map_err(release_error)?;
        let purged =
            if own.is_none() { store.purged_site(&id).await.map_err(release_error)? } else { None };
        facts.is_erased =
            purged.is_some_and(|it| it.is_to_be_erased() && it.purge.name == kept_for);
    }
    let policy = own.map_or(names::DEFAULT_POLICY, |site| &site.spec.policy_ref.name);
    let policy = Api::<DeletionPolicy>::all(ctx.client.clone())
        .get_metadata_opt(policy)
        .await
        .during("read the DeletionPolicy")?;
    facts.orders = policy.as_ref().map(orders_of).unwrap_or_default();
    let mut sites: BTreeSet<String> = facts.site.iter().map(|site| site.spec.id.clone()).collect();
    for purge in &facts.purges {
        let found = find_by_id(&ctx.client, &purge.id).await?;
        facts.existing.extend(found.into_iter().map(|holder| (holder.kind, purge.id.clone())));
        sites.extend(purge.site_of().map(|(_, id)| id.to_owned()));
    }
    for id in sites {
        let archives =
            store.site_archives(&layout::site_directory(&id)).await.map_err(release_error)?;
        let entries = &archives.listing.entries;
        if entries.iter().any(|entry| !entry.tiers.keep_until.is_empty()) {
            let site = facts.site.as_ref().filter(|site| site.spec.id == id);
            let (owner, needed) = expiry::observe(&ctx.client, store, &id, site, entries).await?;
            facts
                .kept_only_by_tiers
                .extend(kept_only_by_tiers(&archives, &owner, &needed, facts.now));
        }
        facts.archives.insert(id, archives);
    }
    // Read this last, because it says whether the reads above were complete.
    facts.is_store_emptied = emptied::observe(ctx, store).await?.is_some();
    Ok(())
}

async fn used(ctx: &Context, volume: &RetainedVolume) -> Result<Used> {
    let reference = volume.reference();
    let (Some(namespace), Some(name)) =
        (reference["namespace"].as_str(), reference["name"].as_str())
    else {
        return Ok(if volume.is_content() { Used::Awaited } else { Used::No });
    };
    let kind = match volume.is_content() {
        true => snapshot_lists::snapshot_kind().resource,
        false => ApiResource::erase::<PersistentVolumeClaim>(&()),
    };
    let api: Api<DynamicObject> = Api::namespaced_with(ctx.client.clone(), namespace, &kind);
    let operation = format!("read {} {namespace}/{name}", kind.kind);
    let Some(live) = api.get_opt(name).await.during(operation)? else { return Ok(Used::No) };
    Ok(used_by(volume, &json!(live)))
}

/// Determines whether the object that the volume refers to by name is bound to this volume.
fn used_by(volume: &RetainedVolume, live: &Value) -> Used {
    let (uid, own) = (&volume.reference()["uid"], volume.precondition.name.as_str());
    let same = live["metadata"]["uid"] == *uid;
    let (spec, status) = (&live["spec"], &live["status"]);
    // A rollback gives the PVC another volume on purpose, so the PVC is not waiting for this one.
    let is_replaced = !same
        && uid.is_string()
        && (status["phase"] == "Bound" || volume.only_bin().is_some())
        && spec["volumeName"] != own;
    let bound = match volume.is_content() {
        // A recreated VolumeSnapshot has a different content.
        true if !same && uid.is_string() => return Used::No,
        true => status["boundVolumeSnapshotContentName"] == own,
        false if is_replaced && kept_by([volume]).is_empty() => return Used::No,
        false => {
            let phases = [&status["phase"], &volume.value["status"]["phase"]];
            spec["volumeName"] == own && phases.iter().all(|phase| **phase == "Bound")
        }
    };
    let terminating = !live["metadata"]["deletionTimestamp"].is_null();
    if same && bound && !terminating { Used::Bound } else { Used::Awaited }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use tower::BoxError;

    use super::*;

    /// A request is created during the sweep, and its hold retains one of the volumes.
    #[tokio::test]
    async fn reads_a_request_that_retained_a_volume_during_the_sweep() {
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
        let server = move |incoming: Request<Body>| {
            let mut read = read.lock().unwrap();
            let path = incoming.uri().path();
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
            in_cluster(&ctx, vec![from_live(&volume_kind(), &live)], &Ended::new()).await.unwrap();
        assert_eq!(facts.requests.len(), 1, "{facts:?}");
    }
}
