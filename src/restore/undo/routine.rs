//! Gathers the evidence by which the deletions in one Site are classified. Pure.

use std::collections::{HashMap, HashSet};

use super::databases::Databases;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Evidence, Lifetime, RENEWAL_SECONDS, Routine, classify};
use crate::journal::facts::{Instance, Origin, Version};

pub type ByKey<'a> = HashMap<&'a ObjectKey, Vec<&'a Version>>;

/// Returns the class of each routine deletion, by the UID of its object.
pub fn find<'a>(
    deleted: &ByKey<'a>,
    live: &HashMap<ObjectKey, Instance>,
    gone_owners: &HashSet<String>,
    databases: &Databases<'_>,
) -> HashMap<&'a str, Routine> {
    // Each object is judged by the version that knows most about it.
    let mut objects: Vec<&Version> = deleted.values().flatten().copied().collect();
    objects.sort_by_key(|it| it.origin);
    let mut uids = HashSet::from([""]);
    objects.retain(|it| uids.insert(&it.instance.uid));
    let releases: Vec<_> =
        objects.iter().copied().filter(|it| it.release.is_some() && !it.is_prunable).collect();

    let mut found = HashMap::new();
    loop {
        let count = found.len();
        for version in &objects {
            // A missing owner may have been lost unseen, which is too little to give up data.
            let trusts_absence = !version.key.is_pvc() || version.lifetime == Lifetime::OfJob;
            let is_gone = |uid: &str| {
                trusts_absence && (found.contains_key(uid) || gone_owners.contains(uid))
            };
            let evidence = Evidence {
                is_replaced: match version.lifetime {
                    Lifetime::UntilPruned => was_pruned(version, &releases),
                    Lifetime::UntilRenewed => {
                        was_renewed(version, &deleted[&version.key], live.get(&version.key))
                    }
                    _ => false,
                },
                are_owners_gone: !version.owners.is_empty()
                    && version.owners.iter().all(|owner| is_gone(&owner.uid)),
                is_retired: databases.is_retired(version),
            };
            let class = classify(version.lifetime, evidence);
            found.extend(class.map(|class| (version.instance.uid.as_str(), class)));
        }
        if found.len() == count {
            return found;
        }
    }
}

/// Helm prunes just before it creates a revision. Any other history was lost with its release.
fn was_pruned(revision: &Version, deleted_releases: &[&Version]) -> bool {
    let was_lost_with = |current: &&Version| {
        current.release == revision.release
            && current.key.namespace == revision.key.namespace
            && (current.instance.created < Some(revision.seen) || current.seen <= revision.seen)
    };
    revision.is_prunable && !deleted_releases.iter().any(was_lost_with)
}

fn was_renewed(version: &Version, of_name: &[&Version], live: Option<&Instance>) -> bool {
    let is_successor = |next: &Instance| {
        // A backup does not say when its object was deleted.
        let is_prompt = version.origin == Origin::Backup
            || next.created <= Some(version.seen.plus_seconds(RENEWAL_SECONDS));
        next.uid != version.instance.uid && is_prompt
    };
    let later = of_name.iter().filter(|other| {
        (other.instance.created, other.seen) > (version.instance.created, version.seen)
    });
    later.map(|other| &other.instance).chain(live).any(is_successor)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::objects::routine::PULL_SECRET;
    use crate::journal::facts::HELM_RELEASE;
    use crate::restore::database_fixtures::{at, deleted};
    use crate::restore::undo::decide::{Facts, select};

    fn secret(name: &str, uid: &str, type_: &str, created: i64) -> Value {
        let metadata =
            json!({"name": name, "namespace": "a", "uid": uid, "creationTimestamp": at(created)});
        json!({"apiVersion": "v1", "kind": "Secret", "type": type_, "metadata": metadata})
    }

    /// Returns the UIDs of the objects that come back.
    fn restored(journal: &[Value]) -> String {
        let facts = Facts {
            needed: Default::default(),
            events: None,
            undoes_all_changes: false,
            since: at(0),
            until: None,
            versions: &deleted(journal),
            live: &HashMap::new(),
            apps: &HashMap::new(),
            volumes: &HashMap::new(),
            members: &[],
            retired: &Default::default(),
            requested: &Default::default(),
            gone_owners: &["gone".to_owned()].into(),
            include: &[],
            earlier: &[],
        };
        let mut uids: Vec<_> = select(&facts).restored.iter().map(|it| &*it.instance.uid).collect();
        uids.sort_unstable();
        uids.join(" ")
    }

    #[test]
    fn only_a_prompt_renewal_passes_over_the_first_version() {
        for (type_, created, expected) in
            [(PULL_SECRET, 1, "new"), (PULL_SECRET, 100, "old"), ("Opaque", 100, "old")]
        {
            let journal = [secret("s", "old", type_, 0), secret("s", "new", type_, created)];
            assert_eq!(restored(&journal), expected);
        }
    }

    #[test]
    fn history_comes_back_only_if_it_was_lost_with_its_release() {
        let revisions = [("v1", "superseded", -9), ("v2", "superseded", -5), ("v3", "deployed", 1)];
        let journal = revisions.map(|(revision, status, created)| {
            let name = format!("sh.helm.release.v1.shop.{revision}");
            let mut live = secret(&name, revision, HELM_RELEASE, created);
            live["metadata"]["labels"] = json!({"name": "shop", "status": status});
            live
        });
        assert_eq!(restored(&journal[..2]), "");
        assert_eq!(restored(&journal), "v2 v3");
    }

    #[test]
    fn dependents_stay_deleted_with_their_owner_unless_they_have_data() {
        let owned = |kind: &str, uid: &str, owner: &str| {
            let mut live = secret(uid, uid, "", 0);
            live["kind"] = json!(kind);
            live["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "example.com/v1", "kind": "A", "name": owner, "uid": owner}]);
            live
        };
        let journal = [
            owned("Secret", "indirect", "direct"),
            owned("Secret", "direct", "gone"),
            owned("Secret", "needed", "existing"),
            owned("PersistentVolumeClaim", "data", "gone"),
        ];
        assert_eq!(restored(&journal), "data needed");
    }
}
