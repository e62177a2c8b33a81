//! What an archive asks for, and which part of it is this restore's business. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::claims::ClaimPolicy;
use super::index::{Index, notice};
use super::item::{Item, digest_without_owners};
use super::rules::{self, Live};
use super::transform::{self, owner_keys};
use crate::api::{NamespaceRef, ObjectSelector, Reason, RestoreFailure, names};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::restore::job::failure;
use crate::store::{Entry, RawEntry};

/// What the spec of a Restore chooses of the objects of its backups.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Only these. Empty: all.
    pub include: Vec<ObjectSelector>,
    pub exclude: Vec<ObjectSelector>,
    /// Whether the Restore is of one site alone, so that what matches nothing there is a mistake.
    pub of_one: bool,
}

/// Whether a selector matches an object. A selector of a Namespace matches everything in it.
pub fn matches(of: &ObjectSelector, key: &ObjectKey) -> bool {
    let inside = key.namespace.as_deref().is_some_and(|namespace| {
        of.kind.as_deref() == Some("Namespace") && of.selects("", "Namespace", None, namespace)
    });
    inside || of.selects(&key.group, &key.kind, key.namespace.as_deref(), &key.name)
}

pub struct Plan {
    pub name: String,
    pub index: Arc<Index>,
    pub notices: Vec<RestoreFailure>,
    /// The namespaces that the Site still has, where it lives. None: all of it is to be restored.
    pub kept: Option<BTreeSet<String>>,
    /// Namespaces of these names that are not known to be the site's, with something that is in them.
    pub foreign: BTreeMap<String, String>,
    /// The namespaces that the Site had recorded, where it lives.
    pub before: Vec<NamespaceRef>,
    /// What was recorded after the backup, and counts instead of what the archive has.
    late: HashMap<ObjectKey, (Item, RawEntry)>,
    /// What of the archive is to be restored. None: all of it.
    only: Option<HashSet<ObjectKey>>,
    /// What is to be otherwise than the archive has it.
    changed: HashMap<ObjectKey, Item>,
    /// UIDs of owners that live and are not this restore's business.
    pub others: HashMap<ObjectKey, String>,
    /// Whether much else lives in the same places, so that lists would give more than is asked for.
    pub among_others: bool,
    /// Which PVCs may come back without their data.
    pub claims: ClaimPolicy,
}

impl Plan {
    pub fn new(name: &str, index: Arc<Index>) -> Self {
        Self {
            name: name.to_owned(),
            notices: index.notices.clone(),
            index,
            kept: None,
            foreign: BTreeMap::new(),
            before: vec![],
            late: HashMap::new(),
            only: None,
            changed: HashMap::new(),
            others: HashMap::new(),
            among_others: false,
            claims: ClaimPolicy::default(),
        }
    }

    pub fn restrict(&mut self, only: HashSet<ObjectKey>) {
        self.only = Some(only);
    }

    /// Leaves what was chosen. Err: that is nothing, in words.
    pub fn select(&mut self, chosen: &Selection) -> Result<(), String> {
        let Selection { include, exclude, of_one } = chosen;
        if include.is_empty() && exclude.is_empty() {
            return Ok(());
        }
        let is_site = |key: &ObjectKey| key.is(names::GROUP, "Site");
        let around = |key: &ObjectKey| is_site(key) || key.is("", "Namespace");
        let keys = || self.index.items.keys().filter(|key| !is_site(key));
        let mut told = vec![];
        for (field, all) in [("include", include), ("exclude", exclude)] {
            for of in all {
                let objects = keys().filter(|key| matches(of, key)).count();
                if objects == 0 && *of_one {
                    told.push(format!("spec.{field} ({of}) means no object of this backup"));
                } else if objects > 0 && field == "exclude" {
                    told.push(format!("spec.exclude ({of}) leaves {objects} of its objects out"));
                }
            }
        }
        let included = |key: &&ObjectKey| {
            include.is_empty() || !around(key) && include.iter().any(|of| matches(of, key))
        };
        let excluded = |key: &&ObjectKey| exclude.iter().any(|of| matches(of, key));
        let mut left: HashSet<ObjectKey> =
            keys().filter(included).filter(|key| !excluded(key)).cloned().collect();
        if left.iter().all(around) {
            let why = told.first().cloned().unwrap_or_default();
            return Err(format!("nothing of the backup is left to restore: {why}"));
        }
        if include.is_empty() {
            left.insert(self.index.site_key.clone());
        }
        for why in told {
            let site = self.name.clone();
            self.notices.push(failure(&site, None, Reason::Excluded, why));
        }
        // Notices about objects that are not asked for would only confuse.
        if !include.is_empty() {
            let asked = |key: &ObjectKey| include.iter().any(|of| matches(of, key));
            let others = self.index.items.iter().filter(|(key, _)| !asked(key));
            let others: HashSet<_> = others.map(|(key, _)| self.in_words(key)).collect();
            self.notices.retain(|notice| !others.contains(&notice.object));
        }
        self.only = Some(left);
        Ok(())
    }

    pub fn leave_out(&mut self, key: &ObjectKey) {
        let all = || self.index.items.keys().cloned().collect();
        self.only.get_or_insert_with(all).remove(key);
    }

    /// What an object is to be. None: it is not to be restored.
    pub fn item(&self, key: &ObjectKey) -> Option<&Item> {
        if self.only.as_ref().is_some_and(|only| !only.contains(key)) {
            return None;
        }
        let late = self.late.get(key).map(|(item, _)| item);
        late.or_else(|| self.changed.get(key)).or_else(|| self.index.items.get(key))
    }

    /// The owners of these objects that do not come back with them: the object, and its owner.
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

    /// Brings an object back without this owner, which is gone.
    pub fn disown(&mut self, key: &ObjectKey, owner: &Value) {
        let Some(mut item) = self.item(key).cloned() else { return };
        item.owners.retain(|of| of != owner);
        self.changed.insert(key.clone(), item);
        let word = |field: &str| owner[field].as_str().unwrap_or_default().to_owned();
        let message = format!("its owner {} {} is gone", word("kind"), word("name"));
        self.notices.push(self.notice(key, Reason::OwnerMissing, message));
    }

    /// As [`Plan::item`], of what is taken from the archive.
    pub fn archived(&self, key: &ObjectKey) -> Option<&Item> {
        self.item(key).filter(|_| !self.late.contains_key(key))
    }

    /// What is taken from records that were made after the backup.
    pub fn late(&self) -> impl Iterator<Item = (&Item, &RawEntry)> {
        self.late.values().filter(|(_, entry)| self.item(&entry.key).is_some()).map(|(i, e)| (i, e))
    }

    /// Everything that is to be there, the Site included.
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

    /// The Site, as it is to be. None: it is not to be restored.
    pub fn site(&self) -> Option<DesiredObject<'_>> {
        let item = self.item(&self.index.site_key)?;
        Some(DesiredObject::new(item, self.index.site.clone()?, &self.name))
    }

    pub fn namespaces(&self) -> Vec<String> {
        let namespaces = self.items().filter(|(key, _)| key.is("", "Namespace"));
        let names: BTreeSet<String> = namespaces.map(|(key, _)| key.name.clone()).collect();
        names.into_iter().collect()
    }

    /// The snapshots of a claim that the archive holds, and whether they come back as well.
    pub fn snapshots(&self, claim: &ObjectKey) -> Vec<Snapshot> {
        let all = self.index.snapshots.get(claim).into_iter().flatten();
        let uid = |key| self.index.items.get(key).and_then(|item: &Item| item.snapshot_uid.clone());
        all.map(|key| Snapshot {
            name: key.name.clone(),
            uid: uid(key),
            comes: self.item(key).is_some(),
        })
        .collect()
    }

    pub fn recorded(&self, namespace: &NamespaceRef) -> bool {
        self.before.contains(namespace)
    }

    /// Takes an object that was recorded after the backup instead of what the backup has.
    pub fn replace(&mut self, entry: Entry) {
        let raw = RawEntry::from(&entry);
        let key = entry.key;
        let mut item = Item::of(&raw, &self.name, &[]);
        item.api_version = raw.api_version().into();
        // Its owners of that time are not there any more.
        item.owners.clear();
        let message = "it was changed after the backup, and comes back as it was when its namespace was deleted";
        let told =
            notice(&self.name, &key, &item.api_version, Reason::ChangedSince, message.to_owned());
        self.notices.push(told);
        self.late.insert(key, (item, raw));
    }

    /// Whether an object, where it is there, is none of this restore's business: it is in a part
    /// of the site that was not lost, and went on since the backup.
    pub fn left_alone(&self, key: &ObjectKey) -> bool {
        let Some(kept) = &self.kept else { return false };
        match &key.namespace {
            Some(namespace) => kept.contains(namespace),
            None if key.is("", "Namespace") => kept.contains(&key.name),
            None => true,
        }
    }

    pub fn notice(&self, key: &ObjectKey, reason: Reason, message: String) -> RestoreFailure {
        let api_version = self.item(key).map(|item| item.api_version.clone()).unwrap_or_default();
        notice(&self.name, key, &api_version, reason, message)
    }

    pub fn in_words(&self, key: &ObjectKey) -> Option<String> {
        self.notice(key, Reason::Ready, String::new()).object
    }

    /// Whether a live object is what it is to be. With `owners`, its owner references too.
    pub fn is_equal(&self, key: &ObjectKey, live: Value, owners: bool) -> bool {
        let Some(item) = self.item(key) else { return false };
        let mut form = canonical_form(live);
        // It may be served in another version by now.
        form["apiVersion"] = json!(*item.api_version);
        let same_owners = match form["metadata"]["ownerReferences"].as_array() {
            Some(found) => *found == item.owners,
            None => item.owners.is_empty(),
        };
        (same_owners || !owners) && digest_without_owners(&mut form) == item.expected
    }
}

/// How many of these objects there are of each kind in each namespace, and the size of the largest.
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
    /// What it is to be, in short.
    pub item: &'a Item,
    pub entry: RawEntry,
    pub site: &'a str,
    /// Its owner references with the UIDs of today, where all of them are there already.
    pub owners: Option<Vec<Value>>,
    /// The Pod template with which a workload begins, where that is an older one.
    pub template: Option<Value>,
    /// Whether a PVC may be created without its data.
    pub may_be_empty: bool,
}

impl<'a> DesiredObject<'a> {
    pub fn new(item: &'a Item, entry: RawEntry, site: &'a str) -> Self {
        Self { item, entry, site, owners: None, template: None, may_be_empty: false }
    }
}

impl DesiredObject<'_> {
    pub fn key(&self) -> &ObjectKey {
        &self.entry.key
    }

    /// What is sent to create it.
    pub fn body(&self, restore: &str) -> Value {
        let mut body = transform::body(self.expected(), restore);
        rules::without_computed(&mut body);
        // By their numbers a Deployment knows which of its ReplicaSets is the newest.
        if self.entry.derived && self.key().is("apps", "ReplicaSet") {
            let live: Option<Value> = self.entry.live.as_ref().and_then(JsonText::read);
            let revision = live.map(|live| live["metadata"]["annotations"][REVISION].clone());
            if let Some(revision) = revision.filter(|revision| !revision.is_null()) {
                body["metadata"]["annotations"][REVISION] = revision;
            }
        }
        body
    }

    /// The status that it gets back, when its generation is this one. None: its controller makes it.
    pub fn status(&self, generation: i64) -> Option<Value> {
        let live = Live::of(&self.entry).filter(|_| self.item.status)?;
        Some(rules::status_of(self.key(), live, generation))
    }

    pub fn expected(&self) -> Value {
        transform::expected(&self.entry, self.site, &self.item.owners)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub name: String,
    /// The UID that it had when it was archived.
    pub uid: Option<Box<str>>,
    pub comes: bool,
}

/// How many objects of each kind in each namespace there are, and how large the largest is.
pub type Sizes = BTreeMap<(String, String, String), (usize, usize)>;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::fixtures;

    #[test]
    fn an_owner_outside_of_the_part_is_known_and_can_be_given_up() {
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
    fn only_what_is_as_it_was_is_equal() {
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
        assert!(!of(&map("c", "old", json!([])), false), "what is not in the archive");
    }
}
