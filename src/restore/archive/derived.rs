//! Tracks the archived objects that a restore leaves to controllers, and finds those that were not
//! recreated. Pure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::Value;

use super::rules::Live;
use super::transform::owner_keys;
use crate::cluster::objects::exclusions::{TARGET_GROUP_BINDING, is_ephemeral};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners::controller_among;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

/// The longest owner chain to follow. The limit also breaks cycles.
const MAX_DEPTH: usize = 8;

/// How strongly an object is expected to be recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expectation {
    /// An old revision or a past run, which is not waited for.
    History,
    Expected,
    /// A Pod that was ready.
    Serving,
}

#[derive(Clone, Debug)]
pub struct Derived {
    pub api_version: Arc<str>,
    pub size: usize,
    pub owner: Option<ObjectKey>,
    pub expectation: Expectation,
    /// Whether it is restored from the archive if its controller does not recreate it.
    pub is_restorable: bool,
}

impl Derived {
    pub fn of(entry: &RawEntry, api_version: Arc<str>) -> Self {
        let (key, object) = (&entry.key, entry.object());
        let owner = owner_of(key, &object);
        let is_over = entry.state == ObjectState::Finished
            || is_ephemeral(&object)
            || owner.is_none()
            || Live::of(entry).is_some_and(|live| live.metadata.deletion_timestamp.is_some());
        let is_history = is_over
            || key.is("apps", "ControllerRevision")
            || key.is("apps", "ReplicaSet") && object["spec"]["replicas"] == 0;
        // The addresses of the old Pods may belong to another tenant's Pods by now.
        let is_about_pods = ["Pod", "Endpoints", "EndpointSlice", TARGET_GROUP_BINDING]
            .contains(&key.kind.as_str())
            || owner.as_ref().is_some_and(|owner| owner.is("", "Pod"));
        let expectation = match (is_history, key.is("", "Pod") && entry.state == ObjectState::Ready)
        {
            (true, _) => Expectation::History,
            (false, true) => Expectation::Serving,
            (false, false) => Expectation::Expected,
        };
        Self {
            api_version,
            size: entry.object.get().len(),
            owner,
            expectation,
            is_restorable: !is_over && !is_about_pods && !key.is("batch", "Job"),
        }
    }
}

/// Returns the object from which a controller derives this one.
pub fn owner_of(key: &ObjectKey, object: &Value) -> Option<ObjectKey> {
    if key.is("", "Endpoints") {
        return Some(ObjectKey::new("", "Service", key.namespace.as_deref(), &key.name));
    }
    owner_among(key, object["metadata"]["ownerReferences"].as_array()?)
}

/// Returns the controller among these owner references, or else the first owner.
pub fn owner_among(key: &ObjectKey, owners: &[Value]) -> Option<ObjectKey> {
    let owner = controller_among(owners).or(owners.first())?;
    owner_keys(key.namespace.as_deref(), owner).into_iter().flatten().next()
}

/// Returns the owners of an object, the nearest first.
pub fn ancestors<F: Fn(&ObjectKey) -> Option<ObjectKey>>(
    key: &ObjectKey,
    owner_of: &F,
) -> impl Iterator<Item = ObjectKey> {
    std::iter::successors(owner_of(key), owner_of).take(MAX_DEPTH)
}

/// Follows owners up to the first one that the restore creates itself, or to the last known one.
pub fn root_of(
    owner: Option<&ObjectKey>,
    is_restored: impl Fn(&ObjectKey) -> bool,
    owner_of: impl Fn(&ObjectKey) -> Option<ObjectKey>,
) -> Option<ObjectKey> {
    let next = |key: &ObjectKey| if is_restored(key) { None } else { owner_of(key) };
    std::iter::successors(owner.cloned(), next).take(MAX_DEPTH).last()
}

/// Maps derived objects to their roots. The root is the owner that identifies an object when its
/// name changes.
pub type Rooted = HashMap<ObjectKey, Option<ObjectKey>>;

/// Archived objects of one kind and root that have no live counterpart.
#[derive(Debug, PartialEq, Eq)]
pub struct Shortfall {
    pub root: Option<ObjectKey>,
    pub missing: Vec<ObjectKey>,
    /// The strongest expectation among the missing objects.
    pub expectation: Expectation,
    /// Whether the root has any live object of this kind.
    pub has_some: bool,
}

/// Matches archived objects with live ones: by name, and then by kind and root.
pub fn shortfalls(
    archived: &Rooted,
    all: &HashMap<ObjectKey, Derived>,
    live: &Rooted,
) -> Vec<Shortfall> {
    let group = |key: &ObjectKey, root: &Option<ObjectKey>| {
        (root.clone(), key.namespace.clone(), key.group.clone(), key.kind.clone())
    };
    let mut renamed: HashMap<_, usize> = HashMap::new();
    for (key, root) in live.iter().filter(|(_, root)| root.is_some()) {
        *renamed.entry(group(key, root)).or_default() += usize::from(!archived.contains_key(key));
    }
    let mut groups: BTreeMap<_, Vec<&ObjectKey>> = BTreeMap::new();
    for (key, root) in archived.iter().filter(|(key, _)| !live.contains_key(*key)) {
        groups.entry(group(key, root)).or_default().push(key);
    }
    let shortfall = |(group, mut keys): ((Option<ObjectKey>, _, _, _), Vec<&ObjectKey>)| {
        keys.sort_by_key(|key| (std::cmp::Reverse(all[*key].expectation), *key));
        let new = renamed.get(&group).copied();
        let missing: Vec<ObjectKey> = keys.into_iter().skip(new.unwrap_or(0)).cloned().collect();
        let expectation = all[missing.first()?].expectation;
        Some(Shortfall { root: group.0, missing, expectation, has_some: new.is_some() })
    };
    groups.into_iter().filter_map(shortfall).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rooted(all: &[(&str, &str)]) -> Rooted {
        all.iter().map(|(key, root)| (key.parse().unwrap(), root.parse().ok())).collect()
    }

    #[test]
    fn matches_renamed_objects_only_under_the_same_owner() {
        let (web, db) = ("Deployment.apps/a/web", "Database.example.com/a/db");
        let archived = rooted(&[("Pod/a/web-1", web), ("Pod/a/web-2", web), ("Pod/a/db-0", db)]);
        let derived = Derived {
            api_version: "v1".into(),
            size: 1,
            owner: None,
            expectation: Expectation::Serving,
            is_restorable: false,
        };
        let all = archived.keys().map(|key| (key.clone(), derived.clone())).collect();
        let missing = |live: &[(&str, &str)]| -> Vec<(String, bool)> {
            let found = shortfalls(&archived, &all, &rooted(live));
            found.iter().map(|it| (it.missing[0].name.clone(), it.has_some)).collect()
        };
        assert_eq!(missing(&[("Pod/a/web-x", web), ("Pod/a/web-2", web), ("Pod/a/db-0", db)]), []);
        let only_web = [("Pod/a/web-x", web), ("Pod/a/web-y", web), ("Pod/a/web-z", web)];
        assert_eq!(missing(&only_web), [("db-0".to_owned(), false)]);
        assert_eq!(
            missing(&[("Pod/a/web-x", web), ("Pod/a/db-7", db)]),
            [("web-2".to_owned(), true)]
        );
        let other_kind = [("Pod/a/web-1", web), ("Pod/a/web-2", web), ("Secret/a/db-0", db)];
        assert_eq!(missing(&other_kind), [("db-0".to_owned(), false)]);
    }
}
