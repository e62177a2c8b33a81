//! Selects the objects of an archive that a restore is responsible for, and defines their desired
//! state. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::claims::ClaimPolicy;
use super::index::{Index, notice};
use super::item::{Item, digest_without_owners};
use super::rules::{self, Live};
use super::transform::{self, owner_keys};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::third_party::primary_status;
use crate::kinds::{NamespaceRef, ObjectSelector, Reason, RestoreFailure, VolumeSource, names};
use crate::restore::action::facts::{Place, Subject};
use crate::restore::job::failure;
use crate::store::{Entry, RawEntry};

/// The `include` and `exclude` selectors of a Restore.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Empty means all objects.
    pub include: Vec<ObjectSelector>,
    pub exclude: Vec<ObjectSelector>,
    /// Whether the Restore names a single site. Only then is a selector that matches nothing
    /// reported.
    pub single_site: bool,
}

/// Whether a selector matches an object. A Namespace selector also matches everything in that
/// namespace.
pub fn matches(selector: &ObjectSelector, key: &ObjectKey) -> bool {
    let inside = key.namespace.as_deref().is_some_and(|namespace| {
        selector.kind.is_some() && selector.selects("", "Namespace", None, namespace)
    });
    inside || selector.selects(&key.group, &key.kind, key.namespace.as_deref(), &key.name)
}

/// An empty `include` selects every object.
pub fn is_selected(
    include: &[ObjectSelector],
    exclude: &[ObjectSelector],
    key: &ObjectKey,
) -> bool {
    (include.is_empty() || include.iter().any(|it| matches(it, key)))
        && !exclude.iter().any(|it| matches(it, key))
}

/// Whether a selector has the name of an object. That of its namespace is not enough.
pub fn is_named(include: &[ObjectSelector], key: &ObjectKey) -> bool {
    let mut by_name = include.iter().filter(|it| it.name.is_some());
    by_name.any(|it| it.selects(&key.group, &key.kind, key.namespace.as_deref(), &key.name))
}

pub struct Plan {
    pub name: String,
    pub index: Arc<Index>,
    pub notices: Vec<RestoreFailure>,
    /// The namespaces that an existing Site still has. `None` if the whole site is restored.
    pub surviving_namespaces: Option<BTreeSet<String>>,
    /// Existing namespaces that are not known to belong to the site, each with an example of its
    /// content.
    pub foreign: BTreeMap<String, String>,
    /// The namespaces in which the restore may replace what was deployed before it.
    pub redeployed: BTreeSet<String>,
    /// Whether the Site has just been restored from a later backup, which this one replaces.
    pub is_second_try: bool,
    /// Whether the Site exists, but has never had a namespace, as when Git has created it in a new cluster.
    pub is_site_new: bool,
    /// The namespaces that an existing Site had recorded.
    pub recorded_namespaces: Vec<NamespaceRef>,
    /// Objects recorded after the backup, which override their archived versions.
    late: HashMap<ObjectKey, (Item, RawEntry)>,
    /// The objects to restore. `None` means all.
    only: Option<HashSet<ObjectKey>>,
    /// Items that were changed from their archived form.
    changed: HashMap<ObjectKey, Item>,
    /// The UIDs of existing owners that are not part of this restore.
    pub owner_uids: HashMap<ObjectKey, String>,
    /// Whether the namespaces hold many other objects, so that a list would return far more than
    /// needed.
    pub shares_namespaces: bool,
    /// The rules for PVCs whose data is lost.
    pub claims: ClaimPolicy,
    /// The PVCs that were taken out of the plan, because they exist and have their data.
    pub kept_claims: Vec<ObjectKey>,
}

impl Plan {
    pub fn new(name: &str, index: Arc<Index>) -> Self {
        Self {
            name: name.to_owned(),
            notices: index.notices.clone(),
            index,
            surviving_namespaces: None,
            foreign: BTreeMap::new(),
            redeployed: BTreeSet::new(),
            is_second_try: false,
            is_site_new: false,
            recorded_namespaces: vec![],
            late: HashMap::new(),
            only: None,
            changed: HashMap::new(),
            owner_uids: HashMap::new(),
            shares_namespaces: false,
            claims: ClaimPolicy::default(),
            kept_claims: vec![],
        }
    }

    pub fn restrict(&mut self, only: HashSet<ObjectKey>) {
        self.only = Some(only);
    }

    /// Restricts the plan to the selected objects. Returns an error message if none are left.
    pub fn select(&mut self, selection: &Selection) -> Result<(), String> {
        let Selection { include, exclude, single_site: of_one } = selection;
        if include.is_empty() && exclude.is_empty() {
            return Ok(());
        }
        let is_site = |key: &ObjectKey| key.is(names::GROUP, "Site");
        let is_container = |key: &ObjectKey| is_site(key) || key.is("", "Namespace");
        let keys = || self.index.items.keys().filter(|key| !is_site(key));
        let mut messages = vec![];
        for (field, flag, all) in
            [("include", "--object", include), ("exclude", "--exclude", exclude)]
        {
            for selector in all {
                let objects = keys().filter(|key| matches(selector, key)).count();
                if objects == 0 && *of_one {
                    messages.push(format!(
                        "spec.{field} ({flag}) with {selector} matches no object in this backup"
                    ));
                } else if objects > 0 && field == "exclude" {
                    messages.push(format!(
                        "spec.exclude ({selector}) excludes {objects} of the backup's objects"
                    ));
                }
            }
        }
        let included = |key: &&ObjectKey| {
            include.is_empty()
                || !is_container(key) && include.iter().any(|selector| matches(selector, key))
        };
        let excluded = |key: &&ObjectKey| exclude.iter().any(|selector| matches(selector, key));
        let mut selected: HashSet<ObjectKey> =
            keys().filter(included).filter(|key| !excluded(key)).cloned().collect();
        if selected.iter().all(is_container) {
            let why = messages.first().cloned().unwrap_or_default();
            return Err(format!("no objects are left to restore: {why}"));
        }
        if include.is_empty() {
            selected.insert(self.index.site_key.clone());
        }
        // The garbage collector has deleted what a named object owned, and a workload needs its PVCs.
        while !include.is_empty() {
            let is_owned = |(key, item): &(&ObjectKey, &Item)| {
                let mut owners = item
                    .owners
                    .iter()
                    .flat_map(|it| owner_keys(key.namespace.as_deref(), it))
                    .flatten();
                !selected.contains(*key)
                    && !excluded(key)
                    && !is_container(key)
                    && !self.index.is_revision(key)
                    && (owners.any(|owner| selected.contains(&owner))
                        || self.index.workloads_of(key).any(|it| selected.contains(it)))
            };
            let owned: Vec<ObjectKey> =
                self.index.items.iter().filter(is_owned).map(|(key, _)| key.clone()).collect();
            if owned.is_empty() {
                break;
            }
            selected.extend(owned);
        }
        for why in messages {
            let site = self.name.clone();
            self.notices.push(failure(&site, None, Reason::Excluded, why));
        }
        // Drop notices about objects that were not selected.
        if !include.is_empty() {
            let asked = |key: &ObjectKey| {
                selected.contains(key) || include.iter().any(|selector| matches(selector, key))
            };
            let others = self.index.items.iter().filter(|(key, _)| !asked(key));
            let others: HashSet<_> = others.map(|(key, _)| self.object_label(key)).collect();
            self.notices.retain(|notice| !others.contains(&notice.object));
        }
        self.only = Some(selected);
        Ok(())
    }

    /// Returns the PVCs of the plan, and those that its workloads use.
    pub fn affected_claims(&self) -> impl Iterator<Item = &ObjectKey> {
        self.index.claims.keys().filter(|claim| {
            self.kept_claims.contains(claim)
                || self.index.workloads_of(claim).chain([*claim]).any(|it| self.item(it).is_some())
        })
    }

    /// Whether a PVC had data in the backup, and the tenant must not run without it.
    pub fn needs_data(&self, claim: &ObjectKey) -> bool {
        let had_data = |it: &Item| {
            it.data_name().is_some() && (it.state == ObjectState::Ready || it.volume_name.is_none())
        };
        self.index.items.get(claim).is_some_and(had_data)
            && self.claims.lacks_data(&claim.claim_name(), VolumeSource::Empty)
    }

    /// Whether an object may have been deleted together with data that no backup has. A lost cluster deletes none. The data of a
    /// custom resource with its own PVCs or Pods returns with those.
    pub fn returns_empty(&self, key: &ObjectKey) -> bool {
        let had_it_here = self.surviving_namespaces.is_some() && !self.is_site_new
            || self.index.access.deleted.contains(key);
        self.item(key).is_some_and(|it| it.takes_data)
            && (had_it_here || self.index.was_purged_unmarked(key))
            && !self.claims.accepts_loss
            && !self.index.serving.contains_key(key)
            && self.index.claims.values().all(|it| it.controller.as_ref() != Some(key))
    }

    /// Describes a missing object. `claims` are missing too.
    pub fn missing<'a>(
        &self,
        key: &ObjectKey,
        claims: impl Iterator<Item = &'a ObjectKey>,
        may_run: bool,
    ) -> Subject<'static> {
        Subject::Missing {
            place: self.place(key),
            has_ended: self.item(key).is_some_and(|it| it.ended),
            is_derived: self.item(key).is_some_and(|it| it.is_derived),
            would_run: !may_run && self.item(key).is_some_and(|it| it.runs),
            obstacle: self.lacking_claim(key, claims),
        }
    }

    /// Returns why a workload must not be created while one of these objects is missing.
    pub fn lacking_claim<'a>(
        &self,
        workload: &ObjectKey,
        missing: impl Iterator<Item = &'a ObjectKey>,
    ) -> Option<String> {
        let claim = missing.filter(|key| key.is_pvc()).find(|claim| {
            self.index.would_create(workload, claim)
                || self.needs_data(claim) && self.index.workloads_of(claim).any(|it| it == workload)
        })?;
        Some(format!(
            "not restored, because {claim} is missing and the workload would lack its data; restore that PVC too"
        ))
    }

    pub fn leave_out(&mut self, key: &ObjectKey) {
        let all = || self.index.items.keys().cloned().collect();
        self.only.get_or_insert_with(all).remove(key);
    }

    pub fn include(&mut self, key: &ObjectKey) {
        if let Some(only) = &mut self.only {
            only.insert(key.clone());
        }
    }

    /// Returns the desired state of an object, or `None` if it is not restored.
    pub fn item(&self, key: &ObjectKey) -> Option<&Item> {
        if self.only.as_ref().is_some_and(|only| !only.contains(key)) {
            return None;
        }
        let late = self.late.get(key).map(|(item, _)| item);
        late.or_else(|| self.changed.get(key)).or_else(|| self.index.items.get(key))
    }

    /// Returns the owner references that point outside the plan, each with its dependent object.
    pub fn owners_outside(&self) -> Vec<(ObjectKey, Value)> {
        let outside = |key: &ObjectKey, owner: &Value| {
            let mut keys = owner_keys(key.namespace.as_deref(), owner).into_iter().flatten();
            keys.all(|key| self.item(&key).is_none())
        };
        let of = |(key, item): (&ObjectKey, &Item)| {
            let owners = item.owners.iter().filter(|owner| outside(key, owner));
            owners.map(|owner| (key.clone(), owner.clone())).collect::<Vec<_>>()
        };
        self.items().flat_map(of).collect()
    }

    /// Drops an object's reference to an owner that no longer exists.
    pub fn disown(&mut self, key: &ObjectKey, owner: &Value) {
        let Some(mut item) = self.item(key).cloned() else { return };
        item.owners.retain(|of| of != owner);
        self.changed.insert(key.clone(), item);
        let text = |field: &str| owner[field].as_str().unwrap_or_default().to_owned();
        let message = format!(
            "restored without its owner {} {}, which no longer exists",
            text("kind"),
            text("name")
        );
        self.notices.push(self.notice(key, Reason::OwnerMissing, message));
    }

    /// Like [`Plan::item`], but only for objects that are read from the archive.
    pub fn archived(&self, key: &ObjectKey) -> Option<&Item> {
        self.item(key).filter(|_| !self.late.contains_key(key))
    }

    /// Returns the objects that were recorded after the backup.
    pub fn late(&self) -> impl Iterator<Item = (&Item, &RawEntry)> {
        self.late.values().filter(|(_, entry)| self.item(&entry.key).is_some()).map(|(i, e)| (i, e))
    }

    /// Returns all objects to restore, including the Site.
    pub fn items(&self) -> impl Iterator<Item = (&ObjectKey, &Item)> {
        let added = self.late.iter().map(|(key, (item, _))| (key, item));
        let archived = self.index.items.iter().filter(|(key, _)| !self.late.contains_key(*key));
        let archived = archived.map(|(key, item)| (key, self.changed.get(key).unwrap_or(item)));
        archived
            .chain(added)
            .filter(|(key, _)| self.only.as_ref().is_none_or(|only| only.contains(*key)))
    }

    pub fn total(&self) -> i64 {
        self.items().count().try_into().unwrap_or(i64::MAX)
    }

    /// Returns the desired Site, or `None` if the Site is not restored.
    pub fn site(&self) -> Option<DesiredObject<'_>> {
        let item = self.item(&self.index.site_key)?;
        Some(DesiredObject::new(item, self.index.site.clone()?, &self.name))
    }

    pub fn namespaces(&self) -> Vec<String> {
        let namespaces = self.items().filter(|(key, _)| key.is("", "Namespace"));
        let names: BTreeSet<String> = namespaces.map(|(key, _)| key.name.clone()).collect();
        names.into_iter().collect()
    }

    /// Returns the archived snapshots of a PVC, and whether each is restored.
    pub fn snapshots(&self, claim: &ObjectKey) -> Vec<Snapshot> {
        let all = self.index.snapshots.get(claim).into_iter().flatten();
        let uid = |key| self.index.items.get(key).and_then(|item: &Item| item.uid.clone());
        all.map(|key| Snapshot {
            name: key.name.clone(),
            uid: uid(key),
            is_restored: self.item(key).is_some(),
        })
        .collect()
    }

    pub fn recorded(&self, namespace: &NamespaceRef) -> bool {
        self.recorded_namespaces.contains(namespace)
    }

    /// Replaces an archived object with a version that was recorded after the backup.
    pub fn replace(&mut self, entry: Entry) {
        let raw = RawEntry::from(&entry);
        let key = entry.key;
        let mut item = Item::of(&raw, &self.name, &[]);
        item.api_version = raw.api_version().into();
        item.takes_data = self.index.takes_data(&raw);
        // Its owners from that time no longer exist.
        item.owners.clear();
        let message =
            "changed after the backup, and restored as it was when its namespace was deleted";
        let new_notice =
            notice(&self.name, &key, &item.api_version, Reason::ChangedSince, message.to_owned());
        self.notices.push(new_notice);
        self.late.insert(key, (item, raw));
    }

    /// Whether an object is in a part of the site that was not lost and has kept running. If such
    /// an object exists, the restore leaves it unchanged.
    pub fn is_in_running_part(&self, key: &ObjectKey) -> bool {
        let Some(kept) = &self.surviving_namespaces else { return false };
        match &key.namespace {
            Some(namespace) => kept.contains(namespace),
            None if key.is("", "Namespace") => kept.contains(&key.name),
            None => true,
        }
    }

    pub fn place(&self, key: &ObjectKey) -> Place {
        match self.is_in_running_part(key) {
            true if self.is_second_try => Place::Retried,
            true => Place::Running,
            false if self.is_redeployed(key) => Place::Redeployed,
            false => Place::Lost,
        }
    }

    pub fn is_redeployed(&self, key: &ObjectKey) -> bool {
        key.namespace.as_ref().is_some_and(|name| self.redeployed.contains(name))
    }

    pub fn notice(&self, key: &ObjectKey, reason: Reason, message: String) -> RestoreFailure {
        let item = self.item(key).or_else(|| self.index.items.get(key));
        let Some(api_version) = item.map(|item| item.api_version.clone()) else {
            return failure(&self.name, Some(key.displayed()), reason, message).about(key);
        };
        notice(&self.name, key, &api_version, reason, message)
    }

    pub fn object_label(&self, key: &ObjectKey) -> Option<String> {
        self.notice(key, Reason::Ready, String::new()).object
    }

    /// Whether a live object matches the plan. Owner references are compared only if `owners` is
    /// set.
    pub fn is_equal(&self, key: &ObjectKey, live: Value, owners: bool) -> bool {
        let Some(item) = self.item(key) else { return false };
        let mut form = canonical_form(live);
        // The cluster may serve the kind in another version.
        form["apiVersion"] = json!(*item.api_version);
        let same_owners = match form["metadata"]["ownerReferences"].as_array() {
            Some(found) => *found == item.owners,
            None => item.owners.is_empty(),
        };
        (same_owners || !owners) && digest_without_owners(&mut form) == item.expected
    }
}

/// Counts objects by namespace and kind, and finds the size of the largest in each group.
pub fn sizes<'a>(items: impl Iterator<Item = (&'a ObjectKey, &'a Item)>) -> Sizes {
    let mut sizes = Sizes::new();
    for (key, item) in items {
        let Some(namespace) = &key.namespace else { continue };
        let of = (namespace.clone(), item.api_version.to_string(), key.kind.clone());
        let (count, largest) = sizes.entry(of).or_default();
        *count += 1;
        *largest = (*largest).max(item.size);
    }
    sizes
}

const REVISION: &str = "deployment.kubernetes.io/revision";

pub struct DesiredObject<'a> {
    pub item: &'a Item,
    pub entry: RawEntry,
    pub site: &'a str,
    /// The owner references with current UIDs. Set only if all owners already exist.
    pub owners: Option<Vec<Value>>,
    /// The older Pod template that a two-phase workload starts with.
    pub template: Option<Value>,
    /// The primary of a replicated database whose volumes are newer than its archived status.
    pub primary: Option<String>,
}

impl<'a> DesiredObject<'a> {
    pub fn new(item: &'a Item, entry: RawEntry, site: &'a str) -> Self {
        Self { item, entry, site, owners: None, template: None, primary: None }
    }
}

impl DesiredObject<'_> {
    pub fn key(&self) -> &ObjectKey {
        &self.entry.key
    }

    /// Returns the body of the create request.
    pub fn body(&self, restore: &str) -> Value {
        let mut body = transform::body(self.expected(), restore);
        rules::without_computed(&mut body);
        // A Deployment finds its newest ReplicaSet by the revision annotation.
        if self.entry.derived && self.key().is("apps", "ReplicaSet") {
            let live: Option<Value> = self.entry.live.as_ref().and_then(JsonText::read);
            let revision = live.map(|live| live["metadata"]["annotations"][REVISION].clone());
            if let Some(revision) = revision.filter(|revision| !revision.is_null()) {
                body["metadata"]["annotations"][REVISION] = revision;
            }
        }
        body
    }

    /// Returns the status to restore at this generation, or `None` if the status is left to the
    /// controller.
    pub fn status(&self, generation: i64) -> Option<Value> {
        let live = Live::of(&self.entry).filter(|_| self.item.status)?;
        let mut status = rules::status_of(self.key(), live, generation);
        if let Some(primary) = &self.primary {
            json_patch::merge(&mut status, &primary_status(self.key(), primary));
        }
        Some(status)
    }

    pub fn expected(&self) -> Value {
        transform::expected(&self.entry, self.site, &self.item.owners)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub name: String,
    /// The archived UID.
    pub uid: Option<Box<str>>,
    pub is_restored: bool,
}

/// The object count and the largest size, by namespace, API version and kind.
pub type Sizes = BTreeMap<(String, String, String), (usize, usize)>;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::fixtures;

    #[test]
    fn finds_and_drops_owners_outside_the_plan() {
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}});
        let owner = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name});
        let map = |name: &str, owners: Value| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
                "name": name, "namespace": "acme", "ownerReferences": owners,
            }})
        };
        let a = map("a", json!([owner("b"), owner("c")]));
        let indexing =
            fixtures::indexing(&[site, a.clone(), map("b", json!([])), map("c", json!([]))]);
        let mut plan = Plan::new("acme", Arc::new(indexing.finish().unwrap()));
        let key = |object: &Value| ObjectKey::of(object).unwrap();
        assert!(plan.owners_outside().is_empty());
        plan.restrict(HashSet::from([key(&a), key(&map("b", json!([])))]));
        assert_eq!(plan.owners_outside(), [(key(&a), owner("c"))]);
        assert!(plan.is_equal(&key(&a), a.clone(), true));
        plan.disown(&key(&a), &owner("c"));
        assert!(plan.owners_outside().is_empty());
        assert!(!plan.is_equal(&key(&a), a.clone(), true));
        assert!(plan.is_equal(&key(&a), map("a", json!([owner("b")])), true));
        assert_eq!(plan.notices[0].reason, "OwnerMissing");
        assert!(plan.items().any(|(key, item)| key.name == "a" && item.owners == [owner("b")]));
    }

    #[test]
    fn compares_content_and_owners() {
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}});
        let map = |name: &str, data: &str, owners: Value| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": data}, "metadata": {
                "name": name, "namespace": "acme", "ownerReferences": owners,
            }})
        };
        let owner = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "b"}]);
        let indexing =
            fixtures::indexing(&[site, map("a", "old", owner.clone()), map("b", "old", json!([]))]);
        let plan = Plan::new("acme", Arc::new(indexing.finish().unwrap()));
        let of = |live: &Value, owners: bool| {
            plan.is_equal(&ObjectKey::of(live).unwrap(), live.clone(), owners)
        };
        let same = map("a", "old", owner.clone());
        assert!(of(&same, true) && of(&same, false));
        let changed = map("a", "new", owner);
        assert!(!of(&changed, true) && !of(&changed, false));
        let alone = map("a", "old", json!([]));
        assert!(!of(&alone, true) && of(&alone, false));
        assert!(
            !of(&map("c", "old", json!([])), false),
            "an object outside the archive never matches"
        );
    }
}
