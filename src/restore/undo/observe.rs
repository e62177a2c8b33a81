//! Reads what the cluster itself knows about deletions.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use kube::api::{DynamicObject, ListParams, ObjectMeta};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::databases::LiveMember;
use super::requested::covers;
use crate::cluster::objects::disks::claim_record::former_claim;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::gaps::Coverage;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::pages::{Freshness, for_each, in_namespaces};
use crate::cluster::objects::routine::Lifetime;
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::objects::untyped::{self, api_kind};
use crate::cluster::{Context, During, Error, Pages, Result, list_where};
use crate::journal::facts::{Body, Instance, Origin, Version};
use crate::kinds::{App, DeletionRequest, Time};
use crate::store::journal;

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PAGE: u32 = 500;

#[derive(Default)]
pub struct Disks {
    pub volumes: HashMap<String, Volume>,
    /// The PVCs that are terminating or have left a volume behind, by namespace.
    pub claims: HashMap<String, Vec<Version>>,
    /// The existing PVCs of replicated databases, by namespace.
    pub members: HashMap<String, Vec<LiveMember>>,
    /// The volumes whose PVCs a DeletionRequest holds or has purged.
    pub requested: HashSet<String>,
}

impl Disks {
    pub async fn read(ctx: &Context, since: Time) -> Result<Self> {
        let (mut disks, mut uids) = (Self::default(), BTreeSet::new());
        let failed = |error| Error::other("list PVCs and their volumes", error);
        // The PVCs come first, so that one which goes between the lists is not missed.
        let mut take = |claim: Value| {
            uids.extend(claim["metadata"]["uid"].as_str().map(str::to_owned));
            if let Some(member) = LiveMember::of(&claim) {
                let namespace = member.key.namespace.clone().unwrap_or_default();
                disks.members.entry(namespace).or_default().push(member);
            }
            let deleted =
                serde_json::from_value::<Time>(claim["metadata"]["deletionTimestamp"].clone());
            if let Some(time) = deleted.ok().filter(|it| *it >= since) {
                disks.add(claim, Origin::Deletion, time);
            }
        };
        let kind = api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
        for_each(&ctx.client, &kind, None, Freshness::Live, &mut take).await.map_err(failed)?;
        let mut take = |live: Value| {
            let volume = Volume::of(&live);
            // After a large deletion, Kubernetes takes a while to mark every volume as released.
            let is_orphan = volume.claim_uid.as_ref().is_some_and(|uid| !uids.contains(uid));
            let time = volume.released.unwrap_or(ctx.now());
            if is_orphan
                && time >= since
                && volume.is_retained
                && !volume.is_temporary
                && !volume.is_deleting
            {
                disks.add(claim_of(&live), Origin::Volume, time);
            }
            disks.volumes.insert(volume.name.clone(), volume);
        };
        let kind = api_kind("v1", "PersistentVolume", "persistentvolumes", false);
        for_each(&ctx.client, &kind, None, Freshness::Live, &mut take).await.map_err(failed)?;

        let holders = disks.volumes.values().flat_map(|it| &it.holders);
        let uids: HashSet<_> = holders.filter_map(|it| it.request_uid()).collect();
        if !uids.is_empty() {
            let is_holder = |it: &DeletionRequest| it.uid().is_some_and(|uid| uids.contains(&*uid));
            let requests =
                list_where(&Api::all(ctx.client.clone()), "list DeletionRequests", is_holder)
                    .await?;
            let volumes = disks
                .volumes
                .values()
                .filter(|it| requests.iter().any(|request| covers(request, it)));
            disks.requested = volumes.map(|it| it.name.clone()).collect();
        }
        Ok(disks)
    }

    /// Reads only what is needed to classify these deletions, however large the cluster is.
    pub async fn read_beside(ctx: &Context, deleted: &[Version]) -> Result<Self> {
        let mut disks = Self::default();
        let namespaces = deleted
            .iter()
            .filter(|it| it.key.is_pvc())
            .filter_map(|it| it.key.namespace.clone())
            .collect();
        let kind = api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
        let summary = |claim: Value| {
            (LiveMember::of(&claim), claim["spec"]["volumeName"].as_str().map(str::to_owned))
        };
        let claims = in_namespaces(&ctx.bulk, &kind, &namespaces, summary)
            .await
            .map_err(|error| Error::other("list PVCs", error))?;

        let mut names: BTreeSet<_> = deleted.iter().filter_map(|it| it.volume.clone()).collect();
        for (member, volume) in claims {
            names.extend(volume);
            if let Some(member) = member {
                disks
                    .members
                    .entry(member.key.namespace.clone().unwrap_or_default())
                    .or_default()
                    .push(member);
            }
        }
        for name in names {
            let live = untyped::get(&ctx.bulk, "PersistentVolume", None, &name).await?;
            disks.volumes.extend(live.map(|it| (name, Volume::of(&it))));
        }
        Ok(disks)
    }

    fn add(&mut self, claim: Value, origin: Origin, seen: Time) {
        let Some(entry) =
            journal::entry_of(claim.clone()).filter(|it| is_undoable(&it.key, &claim))
        else {
            return;
        };
        let all = self.claims.entry(entry.key.namespace.clone().unwrap_or_default()).or_default();
        all.push(Version::of(
            entry.key.clone(),
            &claim,
            origin,
            seen,
            Body::Loaded(Box::new(entry)),
        ));
    }
}

/// Returns the PVC of a volume as the API server would have returned it.
fn claim_of(volume: &Value) -> Value {
    let mut claim = former_claim(volume);
    claim["metadata"]["uid"] = volume["spec"]["claimRef"]["uid"].clone();
    claim["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    claim["spec"]["volumeName"] = volume["metadata"]["name"].clone();
    claim["status"] = json!({ "phase": "Bound" });
    claim["spec"].as_object_mut().into_iter().for_each(|spec| spec.retain(|_, it| !it.is_null()));
    claim
}

/// Returns the kinds whose watch is interrupted and which cannot be listed either.
pub async fn broken_kinds(ctx: &Context, coverage: &Coverage) -> Result<HashSet<String>> {
    let mut broken = HashSet::new();
    for (qualified, _) in coverage.kinds.iter().filter(|(_, watch)| watch.is_interrupted()) {
        // No workload may start without its PVCs and Secrets, so an undo waits for the core kinds.
        let Some((name, group)) = qualified.split_once('.') else { continue };
        let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
        let Some(kind) = kinds.find_in_any_version(&format!("{group}/"), name) else { continue };

        let api = Api::<DynamicObject>::all_with(ctx.client.clone(), &kind.resource);
        let params = ListParams::default().limit(1);
        let listed = tokio::time::timeout(PROBE_TIMEOUT, api.list_metadata(&params)).await;
        if !matches!(listed, Ok(Ok(_))) {
            broken.insert(qualified.clone());
        }
    }
    Ok(broken)
}

/// A kind in a namespace: its group, its name and the namespace.
type Collection<'a> = (&'a str, &'a str, Option<&'a str>);

fn collection_of(key: &ObjectKey) -> Collection<'_> {
    (&key.group, &key.kind, key.namespace.as_deref())
}

/// Visits the metadata of each object. Returns whether the cluster serves the kind in namespaces.
async fn list(
    ctx: &Context,
    (group, name, namespace): Collection<'_>,
    mut visit: impl FnMut(ObjectMeta),
) -> Result<bool> {
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
    let Some(kind) = kinds.find_in_any_version(&format!("{group}/"), name) else {
        return Ok(false);
    };
    let api: Api<DynamicObject> = match namespace.filter(|_| kind.namespaced) {
        Some(namespace) => Api::namespaced_with(ctx.bulk.clone(), namespace, &kind.resource),
        None => Api::all_with(ctx.bulk.clone(), &kind.resource),
    };

    let listed = Pages::of(PAGE).visit_metadata(&api, |it| visit(it.metadata)).await;
    listed.during(format!("list {}", kind.resource.plural))?;
    Ok(kind.namespaced)
}

/// Lists the live objects that may have replaced a version from a backup, or renewed any other.
pub async fn live(ctx: &Context, versions: &[Version]) -> Result<HashMap<ObjectKey, Instance>> {
    let lists: BTreeSet<_> = versions
        .iter()
        .filter(|it| it.origin == Origin::Backup || it.lifetime == Lifetime::UntilRenewed)
        .map(|it| collection_of(&it.key))
        .collect();

    let mut all = HashMap::new();
    for collection @ (group, kind, namespace) in lists {
        let add = |it: ObjectMeta| {
            if it.deletion_timestamp.is_none() {
                let key = ObjectKey::new(group, kind, namespace, &it.name.unwrap_or_default());
                let created = it.creation_timestamp.as_ref().map(Time::from);
                all.insert(key, Instance { uid: it.uid.unwrap_or_default(), created });
            }
        };
        list(ctx, collection, add).await?;
    }
    Ok(all)
}

/// Returns the UIDs of the owners that neither exist nor have a version. That proves something only
/// for a Job, which never comes back, and for a namespaced owner whose deletion `would_be_recorded`.
pub async fn gone_owners(
    ctx: &Context,
    versions: &[Version],
    would_be_recorded: impl Fn(&ObjectKey) -> bool,
) -> Result<HashSet<String>> {
    let known: HashSet<&str> = versions.iter().map(|it| it.instance.uid.as_str()).collect();
    let mut unknown: HashMap<Collection<'_>, HashSet<String>> = HashMap::new();
    for owner in versions.iter().flat_map(|it| &it.owners) {
        let is_provable = owner.key.is("batch", "Job") || would_be_recorded(&owner.key);
        if is_provable && !owner.uid.is_empty() && !known.contains(owner.uid.as_str()) {
            unknown.entry(collection_of(&owner.key)).or_default().insert(owner.uid.clone());
        }
    }

    let mut gone = HashSet::new();
    for (collection, mut uids) in unknown {
        if list(ctx, collection, |live| _ = uids.remove(&live.uid.unwrap_or_default())).await? {
            gone.extend(uids);
        }
    }
    Ok(gone)
}

/// Returns the creation time of each App in service, for the namespaces that have lost an App's object.
pub async fn apps(ctx: &Context, versions: &[Version]) -> Result<HashMap<String, Option<Time>>> {
    let namespaces: BTreeSet<_> =
        versions.iter().filter(|it| it.app.is_some()).flat_map(|it| &it.key.namespace).collect();
    let mut all = HashMap::new();
    for namespace in namespaces {
        let is_in_service = |app: &App| app.status.as_ref().is_none_or(|it| it.deletion.is_none());
        for app in
            list_where(&Api::namespaced(ctx.bulk.clone(), namespace), "list Apps", is_in_service)
                .await?
        {
            all.insert(
                format!("{namespace}/{}", app.name_any()),
                app.metadata.creation_timestamp.as_ref().map(Time::from),
            );
        }
    }
    Ok(all)
}

/// Returns when Helm itself has created the first revision of a release.
pub async fn reinstalled_at(ctx: &Context, namespace: &str, release: &str) -> Result<Option<Time>> {
    let first = format!("sh.helm.release.v1.{release}.v1");
    let live = untyped::get(&ctx.client, "Secret", Some(namespace), &first).await?;
    Ok(live.filter(|it| !created_by_us(it, "")).and_then(|it| Instance::of(&it).created))
}

/// Removes the revisions of each Helm release that has been installed again. The new release counts
/// from 1, so Helm would take an old revision for its latest.
pub async fn without_reinstalled(ctx: &Context, versions: &mut Vec<Version>) -> Result<()> {
    let release_of = |it: &Version| it.key.namespace.clone().zip(it.release.clone());
    for release in versions.iter().filter_map(release_of).collect::<BTreeSet<_>>() {
        let (namespace, name) = &release;
        let installed @ Some(_) = reinstalled_at(ctx, namespace, name).await? else { continue };
        versions.retain(|it| {
            release_of(it).as_ref() != Some(&release) || it.instance.created >= installed
        });
    }
    Ok(())
}
