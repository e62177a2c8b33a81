//! Indexes an archive, at a few hundred bytes per object. The index is
//! built by reading the whole archive, and every later pass is checked against it. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::access::Access;
use super::claim_users::{ClaimUse, ClaimUsers};
use super::databases::{self, Database};
use super::derived::{Derived, Expectation, owner_among};
use super::drill_pods::DrillPod;
use super::item::{Item, digest_without_addresses};
use super::notices::{notices_for, why_left_out};
use super::revisions::Revisions;
use super::services::Services;
use super::serving::{Serving, ServingPods};
use super::transform::owner_keys;
use crate::cluster::objects::apply_order::{REVISIONS, rank};
use crate::cluster::objects::disks::snapshots::{self, GROUP, SNAPSHOT};
use crate::cluster::objects::disks::volumes::{claim_templates, is_created_by};
use crate::cluster::objects::exclusions::{TARGET_GROUP_BINDING, is_derived};
use crate::cluster::objects::external::{hold_keeps_data, takes_data};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners::controller_among;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::request_path::{Link, addresses_of, link_of};
use crate::cluster::objects::third_party::{deployers_of, rules_of};
use crate::cluster::objects::transient::follows_pods;
use crate::kinds::{
    ExternalKind, Inventory, NotProved, Reason, RestoreFailure, StatusRule, Time, names,
};
use crate::restore::job::{DrillHooks, Earlier, failure};
use crate::store::RawEntry;

/// Returns the objects that an App's manifests name, whether or not they are in the archive. All
/// are in the App's namespace.
fn manifests(app: &Value, namespace: Option<&str>) -> Vec<ObjectKey> {
    let manifests = app["spec"]["manifests"].as_array();
    let named = manifests.into_iter().flatten().filter_map(|manifest| {
        let metadata = json!({ "name": manifest["metadata"]["name"], "namespace": namespace });
        ObjectKey::of(&json!({
            "apiVersion": manifest["apiVersion"], "kind": manifest["kind"], "metadata": metadata,
        }))
    });
    named.collect()
}

#[derive(Debug)]
pub struct Index {
    pub site_key: ObjectKey,
    /// The archived Site.
    pub site: Option<RawEntry>,
    /// All objects to restore, including the Site.
    pub items: HashMap<ObjectKey, Item>,
    /// The Apps, with the objects that their manifests name.
    apps: HashMap<ObjectKey, Vec<ObjectKey>>,
    /// The StatefulSets, with the names of their volume claim templates.
    stateful_sets: HashMap<ObjectKey, Vec<String>>,
    pub snapshots: HashMap<ObjectKey, Vec<ObjectKey>>,
    pub claims: HashMap<ObjectKey, ClaimUse>,
    /// The custom resources whose operator runs Pods for them.
    pub serving: BTreeMap<ObjectKey, Serving>,
    /// The Services that had a ready endpoint.
    pub served: BTreeSet<ObjectKey>,
    /// The objects of GitOps tools that have deployed the items.
    pub deployers: BTreeSet<ObjectKey>,
    /// The access that restoring each of these objects grants.
    pub grants: BTreeMap<ObjectKey, String>,
    pub access: Access,
    /// The hosts and paths of each route.
    pub addresses: BTreeMap<ObjectKey, BTreeSet<String>>,
    /// The replicated databases.
    pub databases: BTreeMap<ObjectKey, Database>,
    /// Whether the objects are stored in restore order, so that one pass is enough.
    pub ordered: bool,
    /// The differences that are known before anything is created.
    pub notices: Vec<RestoreFailure>,
    pub not_proved: Vec<NotProved>,
    pub drill_hooks: Option<DrillHooks>,
    /// For a drill, one Pod of each template.
    pub drill_pods: Vec<DrillPod>,
    /// The time of the backup.
    pub time: Option<Time>,
    /// The objects that the restore leaves to controllers.
    pub derived: HashMap<ObjectKey, Derived>,
    /// The job's earlier backups that are readable.
    pub earlier: Vec<Earlier>,
    /// The objects that come from an earlier backup, with the time of that backup.
    pub earlier_times: HashMap<ObjectKey, Time>,
    /// The objects of a small archive, so that no later pass waits for the store.
    pub entries: Option<Vec<RawEntry>>,
    /// The earlier backups that are unreadable. The site is incomplete without them.
    pub unreadable: Vec<RestoreFailure>,
    /// Whether the Restore asks for what a purge has deleted.
    pub was_purged: bool,
    external_kinds: Arc<[ExternalKind]>,
}

impl Index {
    pub(super) fn takes_data(&self, entry: &RawEntry) -> bool {
        takes_data((&entry.key.group, &entry.key.kind), &self.external_kinds, || entry.object())
    }

    /// Whether a purge has deleted this object, and no mark of the hold has made its controller keep the data.
    pub(super) fn was_purged_unmarked(&self, key: &ObjectKey) -> bool {
        self.was_purged && !hold_keeps_data(&key.group, &key.kind, &self.external_kinds)
    }

    /// Returns the time of the backup from which this object comes.
    pub fn time_of(&self, key: &ObjectKey) -> Option<Time> {
        self.earlier_times.get(key).copied().or(self.time)
    }
    /// Whether this is a ReplicaSet that a controller created as a revision of a workload.
    pub fn is_revision(&self, key: &ObjectKey) -> bool {
        let controlled = |item: &Item| controller_among(&item.owners).is_some();
        key.is("apps", "ReplicaSet") && self.items.get(key).is_some_and(controlled)
    }

    /// Returns the inventory of the site once all its objects are restored. Returns `None` if it has Apps,
    /// because those become ready only after the restore.
    pub fn inventory(&self, counted_time: Time) -> Option<Inventory> {
        let is_revision = |key: &ObjectKey, item: &Item| {
            rank(key) == REVISIONS && controller_among(&item.owners).is_some()
        };
        let counted = self.items.iter().filter(|(key, item)| !is_revision(key, item));
        let (objects, bytes) = counted
            .fold((0, 0), |(objects, bytes), (_, item)| (objects + 1, bytes + item.size as i64));
        self.apps.is_empty().then_some(Inventory {
            apps: 0,
            apps_ready: 0,
            objects,
            bytes,
            counted_time,
        })
    }

    /// Expects a Pod of each unknown custom resource that has a PVC, for an archive without Pods.
    pub fn assume_pods(&mut self) {
        let owners = self.claims.values().filter_map(|used| used.controller.clone());
        let serving = Serving { pods: 1, was_paused: false, is_assumed: true };
        self.serving
            .extend(owners.filter(|key| rules_of(key).pods.is_none()).map(|key| (key, serving)));
    }

    pub fn owner_of(&self, key: &ObjectKey) -> Option<ObjectKey> {
        match self.items.get(key) {
            Some(item) => owner_among(key, &item.owners),
            None => self.derived.get(key)?.owner.clone(),
        }
    }

    /// Returns the objects that must not be created without this PVC.
    pub fn workloads_of(&self, claim: &ObjectKey) -> impl Iterator<Item = &ObjectKey> {
        self.claims.get(claim).into_iter().flat_map(|it| &it.workloads)
    }

    /// Whether a StatefulSet would create this PVC if it were missing.
    pub fn would_create(&self, set: &ObjectKey, claim: &ObjectKey) -> bool {
        let mut templates = self.stateful_sets.get(set).into_iter().flatten();
        set.namespace == claim.namespace
            && templates.any(|template| is_created_by(&claim.name, template, &set.name))
    }

    /// Returns an App, the objects that its manifests name, and their dependents, all of which a
    /// purge of the App deletes. Also returns the PVCs of its StatefulSets, which a purge keeps.
    /// The set is empty if the App is not in the archive.
    pub fn objects_of_app(&self, app: &ObjectKey) -> HashSet<ObjectKey> {
        let Some(named) = self.apps.get(app) else { return HashSet::new() };
        let mut part: HashSet<ObjectKey> = named.iter().chain([app]).cloned().collect();
        loop {
            let owned = self.items.iter().filter(|(key, item)| {
                let owner = |owner| {
                    let mut keys =
                        owner_keys(key.namespace.as_deref(), owner).into_iter().flatten();
                    keys.any(|key| part.contains(&key))
                };
                let creates_it = |set: &ObjectKey| {
                    let mut templates = self.stateful_sets.get(set).into_iter().flatten();
                    templates.any(|template| is_created_by(&key.name, template, &set.name))
                };
                key.namespace == app.namespace
                    && !part.contains(*key)
                    && (item.owners.iter().any(owner)
                        || key.is_pvc() && part.iter().any(creates_it))
            });
            let owned: Vec<ObjectKey> = owned.map(|(key, _)| key.clone()).collect();
            if owned.is_empty() {
                return part;
            }
            part.extend(owned);
        }
    }
}

pub struct IndexBuilder {
    site: String,
    index: Index,
    rules: Vec<StatusRule>,
    revisions: Revisions,
    claim_users: ClaimUsers,
    serving: ServingPods,
    services: Services,
    /// Services without a selector. Their endpoints are user data, because no controller derives
    /// them.
    without_selector: HashSet<ObjectKey>,
    ended: HashSet<ObjectKey>,
    last_rank: u8,
    api_versions: BTreeSet<Arc<str>>,
}

impl IndexBuilder {
    pub fn new(site: &str) -> Self {
        let index = Index {
            site_key: ObjectKey::new(names::GROUP, "Site", None, site),
            site: None,
            items: HashMap::new(),
            apps: HashMap::new(),
            stateful_sets: HashMap::new(),
            snapshots: HashMap::new(),
            claims: HashMap::new(),
            serving: BTreeMap::new(),
            served: BTreeSet::new(),
            deployers: BTreeSet::new(),
            databases: BTreeMap::new(),
            grants: BTreeMap::new(),
            access: Access::default(),
            addresses: BTreeMap::new(),
            ordered: true,
            notices: vec![],
            not_proved: vec![],
            drill_hooks: None,
            drill_pods: vec![],
            time: None,
            derived: HashMap::new(),
            earlier: vec![],
            earlier_times: HashMap::new(),
            entries: None,
            unreadable: vec![],
            was_purged: false,
            external_kinds: Arc::default(),
        };
        Self {
            site: site.to_owned(),
            index,
            rules: vec![],
            revisions: Revisions::default(),
            claim_users: ClaimUsers::default(),
            serving: ServingPods::default(),
            services: Services::default(),
            without_selector: HashSet::new(),
            ended: HashSet::new(),
            last_rank: 0,
            api_versions: BTreeSet::new(),
        }
    }

    pub fn with_external_kinds(mut self, entries: Arc<[ExternalKind]>) -> Self {
        self.index.external_kinds = entries;
        self
    }

    pub fn add(&mut self, entry: &RawEntry) {
        self.claim_users.record(entry, true);
        self.serving.record(entry, true);
        match self.serving.was_fenced(entry) {
            // It must become ready, like a workload that the hold had scaled down.
            true => self.add_object(&RawEntry { state: ObjectState::Ready, ..entry.clone() }),
            false => self.add_object(entry),
        }
    }

    fn add_object(&mut self, entry: &RawEntry) {
        let (key, position) = (&entry.key, rank(&entry.key));
        self.index.ordered &= position >= self.last_rank;
        self.last_rank = position;
        self.services.record(entry);
        // Older archives do not mark these bindings as derived.
        let binding = key.kind == TARGET_GROUP_BINDING && is_derived(&entry.object());
        if entry.derived || binding {
            self.add_derived(entry);
            return;
        }
        if let Some((reason, why)) = why_left_out(entry, &self.rules) {
            self.add_notice(entry, reason, why);
            self.ended.insert(key.clone());
            return;
        }
        for (reason, why) in notices_for(entry) {
            self.add_notice(entry, reason, why);
        }
        databases::record(&mut self.index.databases, entry);
        self.index.deployers.extend(deployers_of(entry.object.get()));
        self.index.grants.extend(super::grants::of_entry(entry).map(|it| (key.clone(), it)));
        if link_of(&key.group, &key.kind) == Some(Link::Route) {
            self.index.addresses.insert(key.clone(), addresses_of(key, &entry.object()));
        }
        let mut item = Item::of(entry, &self.site, &self.rules);
        item.api_version = self.api_version(entry.api_version());
        item.takes_data = self.index.takes_data(entry);
        if *key == self.index.site_key {
            let site = entry.object();
            let rules = serde_json::from_value(site["spec"]["restoreStatus"].clone());
            self.rules = rules.unwrap_or_default();
            self.index.site = Some(RawEntry { live: None, ..entry.clone() });
        } else if key.is(names::GROUP, "App") {
            let named = manifests(&entry.object(), key.namespace.as_deref());
            self.index.apps.insert(key.clone(), named);
        } else if key.group == "apps" {
            self.add_workload(entry, &mut item);
        } else if key.is("", "Service") {
            let service = entry.object();
            if service["spec"]["selector"].is_null() {
                self.without_selector.insert(key.clone());
            }
            item.without_addresses = digest_without_addresses(&service).map(Box::new);
        } else if let Some(claim) = claim_of(entry) {
            self.index.snapshots.entry(claim).or_default().push(key.clone());
        }
        self.index.items.insert(key.clone(), item);
    }

    /// Adds an object that only an earlier backup has.
    pub fn add_earlier(&mut self, entry: &RawEntry, backup: &str, time: Time) {
        self.claim_users.record(entry, false);
        self.serving.record(entry, false);
        self.add_object(entry);
        if self.index.items.contains_key(&entry.key) {
            self.index.earlier_times.insert(entry.key.clone(), time);
            let why = format!(
                "restored from backup {backup} of {time}, because the newest backup does not \
                 contain it"
            );
            self.add_notice(entry, Reason::FromEarlierBackup, why);
        }
        // Derived objects of an earlier backup are not expected to be recreated.
        self.index.derived.remove(&entry.key);
    }

    fn add_notice(&mut self, entry: &RawEntry, reason: Reason, why: impl Into<String>) {
        let new_notice = notice(&self.site, &entry.key, &entry.api_version(), reason, why);
        self.index.notices.push(new_notice);
    }

    /// Adds an object that a controller derived from others. Most such objects are left to the
    /// controller.
    fn add_derived(&mut self, entry: &RawEntry) {
        let key = &entry.key;
        // This is the cluster's CA certificate, not the tenant's. Kubernetes publishes it with one
        // worker, which lags behind a fleet restore. Pods that mount it are awaited anyway.
        if key.is("", "ConfigMap") {
            return;
        }
        let derived = Derived::of(entry, self.api_version(entry.api_version()));
        self.index.derived.insert(key.clone(), derived);
        let service = match key.kind.as_str() {
            "Endpoints" => Some(key.name.clone()),
            // Mirrored slices are recreated from their Endpoints.
            "EndpointSlice" if !entry.object.get().contains("endpointslicemirroring-") => {
                let of = entry.object()["metadata"]["labels"]["kubernetes.io/service-name"].take();
                of.as_str().map(str::to_owned)
            }
            _ => None,
        };
        let Some(service) = service else { return self.revisions.record(entry, &self.site) };
        let service = ObjectKey::new("", "Service", key.namespace.as_deref(), &service);
        if self.without_selector.contains(&service) {
            let mut item = Item::of(entry, &self.site, &[]);
            item.api_version = self.api_version(entry.api_version());
            self.index.items.insert(key.clone(), item);
        }
    }

    fn add_workload(&mut self, entry: &RawEntry, item: &mut Item) {
        let (key, object) = (&entry.key, entry.object());
        match key.kind.as_str() {
            "Deployment" => {
                let sets = self.revisions.replica_sets_of(key, &object);
                if sets.is_empty() && object["spec"]["paused"] == true && entry.live.is_none() {
                    // It will not become ready, so do not wait for it.
                    item.state = ObjectState::NotReady;
                    let namespace = key.namespace.as_deref().unwrap_or_default();
                    let why = format!(
                        "the Deployment is paused, and this archive does not contain its \
                         ReplicaSets; to start its Pods, run `kubectl rollout resume deployment/{} \
                         -n {namespace}`",
                        key.name
                    );
                    self.add_notice(entry, Reason::NotReadyBefore, why);
                }
                self.index.items.extend(sets);
            }
            "StatefulSet" | "DaemonSet" => {
                if key.kind == "StatefulSet" {
                    self.index.stateful_sets.insert(key.clone(), claim_templates(&object));
                }
                let first = self.revisions.initial_revision(key, &object);
                if let Some(first) =
                    first.as_ref().filter(|first| !first.mismatched_pods.is_empty())
                {
                    let why = format!(
                        "some Pods are restored with revision {} but had a different one: {}; to \
                         give a Pod the newest revision, delete it with kubectl delete pod",
                        first.revision.name,
                        first.mismatched_pods.join(", ")
                    );
                    self.add_notice(entry, Reason::NotReadyBefore, why);
                }
                item.initial_revision = first.map(Box::new);
            }
            _ => {}
        }
    }

    /// Interns an API version, so that all objects share one copy.
    fn api_version(&mut self, text: String) -> Arc<str> {
        if let Some(known) = self.api_versions.get(text.as_str()) {
            return known.clone();
        }
        let new: Arc<str> = text.into();
        self.api_versions.insert(new.clone());
        new
    }

    /// Treats objects as derived if all their owners are Pods or ReplicaSets that controllers
    /// recreate. An example is a network plugin's endpoint for a Pod, which the plugin recreates
    /// too.
    fn leave_out_derived(&mut self) {
        let (items, ended) = (&self.index.items, &self.ended);
        let derived = |(key, item): &(&ObjectKey, &Item)| {
            let is_recreated = |owner| {
                let mut keys = owner_keys(key.namespace.as_deref(), owner).into_iter().flatten();
                keys.all(|of| !items.contains_key(&of) && !ended.contains(&of))
            };
            follows_pods(&item.owners) && item.owners.iter().all(is_recreated)
        };
        let derived: Vec<ObjectKey> =
            items.iter().filter(derived).map(|(key, _)| key.clone()).collect();
        for key in derived {
            let Some(Item { api_version, size, owners, .. }) = self.index.items.remove(&key) else {
                continue;
            };
            let (owner, expectation) = (owner_among(&key, &owners), Expectation::Expected);
            let is_restorable = owner.as_ref().is_some_and(|owner| !owner.is("", "Pod"));
            self.index
                .derived
                .insert(key, Derived { api_version, size, owner, expectation, is_restorable });
        }
    }

    /// Returns the index after the last entry, or `None` if the archive does not contain the Site.
    pub fn finish(mut self) -> Option<Index> {
        self.index.items.extend(std::mem::take(&mut self.revisions).remaining_replica_sets());
        self.leave_out_derived();
        let Index { derived, items, .. } = &mut self.index;
        derived.retain(|key, _| !items.contains_key(key));
        let index = &self.index;
        let owner_of = |key: &ObjectKey| index.owner_of(key);
        let claims = index.items.keys().filter(|key| key.is_pvc()).map(|claim| {
            let sets = index.stateful_sets.keys().filter(|set| index.would_create(set, claim));
            (claim.clone(), self.claim_users.of(claim, sets, owner_of))
        });
        let claims: HashMap<_, _> = claims.collect();
        let has_data =
            |key: &ObjectKey| claims.values().any(|it| it.controller.as_ref() == Some(key));
        self.index.serving =
            self.serving.finish(|key| index.items.contains_key(key), owner_of, has_data);
        self.index.claims = claims;
        self.index.served = self.services.served();
        self.index.site.is_some().then_some(self.index)
    }
}

pub fn notice(
    site: &str,
    key: &ObjectKey,
    api_version: &str,
    reason: Reason,
    message: impl Into<String>,
) -> RestoreFailure {
    let namespace = key.namespace.iter().map(|namespace| format!("{namespace}/"));
    let path = namespace.collect::<String>() + &key.name;
    failure(site, Some(format!("{api_version} {} {path}", key.kind)), reason, message).about(key)
}

/// Returns the PVC that an archived VolumeSnapshot was taken from. Returns `None` for other kinds
/// and for pre-provisioned snapshots.
pub fn claim_of(entry: &RawEntry) -> Option<ObjectKey> {
    if !entry.key.is(GROUP, SNAPSHOT) {
        return None;
    }
    let object = entry.object();
    let (namespace, name) = (entry.key.namespace.as_deref(), snapshots::claim_of(&object)?);
    Some(ObjectKey::new("", "PersistentVolumeClaim", namespace, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::digest::object_digest;
    use crate::cluster::objects::disks::snapshots::API_VERSION;
    use crate::restore::archive::item::digest;
    use crate::restore::fixtures;

    fn site() -> Value {
        json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"id": "1"}})
    }

    fn map(name: &str, owners: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "acme", "ownerReferences": owners}})
    }

    #[test]
    fn records_owners_and_detects_changed_entries() {
        let owners = json!([
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "b", "controller": true},
            {"apiVersion": "v1", "kind": "Secret", "name": "elsewhere"},
        ]);
        let plain = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b", "namespace": "acme"}});
        let index =
            fixtures::indexing(&[site(), map("a", owners), plain.clone()]).finish().unwrap();
        assert!(index.ordered);
        let a = &index.items[&"ConfigMap/acme/a".parse().unwrap()];
        // Owners outside the archive are kept, and looked up in the cluster later.
        assert_eq!((a.owners.len(), a.rewritten), (2, true));
        let b = &index.items[&"ConfigMap/acme/b".parse().unwrap()];
        assert_eq!((b.owners.len(), b.rewritten), (0, false));
        assert!(b.matches_entry(&fixtures::entry(&plain)));
        let mut other = plain;
        other["data"] = json!({});
        assert!(!b.matches_entry(&fixtures::entry(&other)));
    }

    #[test]
    fn waits_for_derived_objects_but_not_for_the_ca_certificate() {
        let endpoints = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "web", "namespace": "acme"}});
        let mut indexing = fixtures::indexing(&[site()]);
        for object in [map("kube-root-ca.crt", json!([])), endpoints] {
            indexing.add(&RawEntry { derived: true, ..fixtures::entry(&object) });
        }
        let index = indexing.finish().unwrap();
        assert_eq!(index.derived.keys().map(|key| &*key.name).collect::<Vec<_>>(), ["web"]);
        assert_eq!(index.items.len(), 1, "only the Site is created");
    }

    #[test]
    fn restores_endpoints_of_services_without_a_selector() {
        let service = |name: &str, selector: Value| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "acme"}, "spec": {"selector": selector}});
        let slice = |of: &str| json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": of, "namespace": "acme", "labels": {"kubernetes.io/service-name": of}}});
        let mut indexing = fixtures::indexing(&[
            site(),
            service("web", json!({"app": "web"})),
            service("outside", json!(null)),
        ]);
        for of in ["web", "outside"] {
            indexing.add(&RawEntry { derived: true, ..fixtures::entry(&slice(of)) });
        }
        let index = indexing.finish().unwrap();
        let slices = index.items.keys().filter(|key| key.kind == "EndpointSlice");
        assert_eq!(slices.map(|key| &*key.name).collect::<Vec<_>>(), ["outside"]);
    }

    #[test]
    fn leaves_managed_target_group_bindings_to_their_controller() {
        let binding = |name: &str, label: &str| json!({"apiVersion": "elbv2.k8s.aws/v1beta1", "kind": "TargetGroupBinding", "metadata": {"name": name, "namespace": "acme", "labels": {label: "x"}}});
        let index = fixtures::indexing(&[
            site(),
            binding("k8s-web", "ingress.k8s.aws/stack"),
            binding("by-hand", "app"),
        ]);
        let index = index.finish().unwrap();
        let bindings = index.items.keys().filter(|key| key.kind == "TargetGroupBinding");
        assert_eq!(bindings.map(|key| &*key.name).collect::<Vec<_>>(), ["by-hand"]);
    }

    #[test]
    fn skips_dependents_of_recreated_pods() {
        let pod = |name: &str| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "acme"}});
        let of = |kind: &str, name: &str| {
            map(&format!("of-{name}"), json!([{"apiVersion": "v1", "kind": kind, "name": name}]))
        };
        let mut indexing = fixtures::indexing(&[
            site(),
            pod("alone"),
            of("Pod", "web-x1"),
            of("Pod", "alone"),
            of("Secret", "gone"),
            of("Pod", "ended"),
        ]);
        let ended = RawEntry { state: ObjectState::Finished, ..fixtures::entry(&pod("ended")) };
        indexing.add(&ended);
        let index = indexing.finish().unwrap();
        let mut names: Vec<&str> = index.items.keys().map(|key| key.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["acme", "alone", "of-alone", "of-ended", "of-gone"]);
    }

    #[test]
    fn skips_finished_objects_and_detects_unordered_archives() {
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": "acme"}});
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "acme"}});
        let mut indexing = IndexBuilder::new("acme");
        indexing.add(&RawEntry { state: ObjectState::Finished, ..fixtures::entry(&job) });
        indexing.add(&fixtures::entry(&namespace));
        indexing.add(&fixtures::entry(&site()));
        let index = indexing.finish().unwrap();
        assert!(!index.ordered);
        assert_eq!(index.items.len(), 2);
        assert_eq!(index.notices[0].reason, "NotRunAgain");
        // The guard identifies a site's namespace by this label, so the restore adds it.
        let mut labelled = namespace;
        labelled["metadata"]["labels"] = json!({"reprieve.dev/site": "acme"});
        let item = &index.items[&"Namespace/acme".parse().unwrap()];
        assert_eq!(item.expected, digest(&object_digest(&labelled)));
        assert!(IndexBuilder::new("acme").finish().is_none());
    }

    #[test]
    fn an_app_includes_its_manifests_dependents_and_pvcs() {
        let app = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "App", "metadata": {"name": "shop", "namespace": "acme"}, "spec": {
            "id": "app-1", "manifests": [
                {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}},
                {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}},
            ],
        }});
        let set = |name: &str| {
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name, "namespace": "acme"}, "spec": {
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            }})
        };
        let claim = |name: &str| json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "acme"}});
        let owner = |name: &str| json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": name}]);
        let index = fixtures::indexing(&[
            site(),
            app,
            map("shop", json!([])),
            map("child", owner("shop")),
            map("grandchild", owner("child")),
            map("other", json!([])),
            map("others", owner("other")),
            set("db"),
            claim("data-db-0"),
            // A StatefulSet of another owner.
            set("db-1"),
            claim("data-db-1-0"),
            claim("data"),
        ])
        .finish()
        .unwrap();
        let part = index.objects_of_app(&"App.reprieve.dev/acme/shop".parse().unwrap());
        let mut part: Vec<String> = part.iter().map(ToString::to_string).collect();
        part.sort();
        let expected = [
            "App.reprieve.dev/acme/shop",
            "ConfigMap/acme/child",
            "ConfigMap/acme/grandchild",
            "ConfigMap/acme/shop",
            "PersistentVolumeClaim/acme/data-db-0",
            "StatefulSet.apps/acme/db",
        ];
        assert_eq!(part, expected);
        assert!(index.objects_of_app(&"App.reprieve.dev/acme/none".parse().unwrap()).is_empty());
    }

    #[test]
    fn finds_the_source_pvc_of_a_snapshot() {
        let of = |api_version: &str, source: Value| {
            let object = json!({
                "apiVersion": api_version, "kind": "VolumeSnapshot",
                "metadata": {"name": "s", "namespace": "a"}, "spec": {"source": source},
            });
            claim_of(&fixtures::entry(&object)).map(|key| key.to_string())
        };
        let claim = || json!({"persistentVolumeClaimName": "data"});
        assert_eq!(of(API_VERSION, claim()).as_deref(), Some("PersistentVolumeClaim/a/data"));
        assert_eq!(of(API_VERSION, json!({"volumeSnapshotContentName": "c"})), None);
        assert_eq!(of("example.com/v1", claim()), None);
    }
}
