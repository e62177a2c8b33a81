//! Compares a backup with an earlier backup of the same Site. Pure functions.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Value, json};

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::{counted, listed};
use crate::kinds::{ClaimContent, ClaimRule, Reason, names};
use crate::store::Summary;

/// The objects of an empty namespace: the Namespace, two ServiceAccounts and a RoleBinding.
const PER_NAMESPACE: u64 = 4;
/// Maximum number of kinds or PVCs that a message names.
const MAX_NAMED: usize = 5;

/// Counts the objects that are expected to last.
pub fn size(summary: &Summary) -> u64 {
    summary.lasting().map(|(_, count)| count).sum()
}

fn is_empty(summary: &Summary) -> bool {
    size(summary) <= 1 + PER_NAMESPACE * summary.kinds.get("Namespace").copied().unwrap_or(0)
}

/// Reports a loss of more than a quarter of the objects, or of all of the tenant's objects. Each
/// kind is counted separately, so that new objects of one kind cannot hide the loss of another.
pub fn objects_lost(before: &Summary, now: &Summary) -> Option<(Reason, String)> {
    let kinds = before.lost_in(now);
    let (lost, total) = (kinds.iter().map(|(lost, _)| lost).sum::<u64>(), size(before));
    let emptied = is_empty(now) && !is_empty(before);
    let kinds: Vec<String> =
        kinds.into_iter().map(|(lost, kind)| format!("{lost} {kind}")).collect();
    (lost * 4 > total || emptied).then(|| {
        let message = format!("lacks {lost} of {total} objects ({})", listed(&kinds, MAX_NAMED));
        (Reason::ObjectsLost, message)
    })
}

/// Reports PVCs that are missing or have lost their volume. `replaced` has each PVC with the
/// volumes that its current one replaces.
pub fn volumes_lost(
    before: &Summary,
    now: &Summary,
    replaced: &BTreeSet<(String, String)>,
    rules: &[ClaimRule],
) -> Option<(Reason, String)> {
    let lost = |(claim, old): (&String, &String)| {
        let (namespace, name) = claim.split_once('/')?;
        if ClaimRule::content_of(rules, namespace, name) == Some(ClaimContent::Scratch) {
            return None;
        }
        match now.volumes.get(claim) {
            Some(new) if new == old => None,
            _ if replaced.contains(&(claim.clone(), old.clone())) => None,
            Some(new) => Some(format!("PVC {claim} was bound to {old} and is now bound to {new}")),
            None => Some(format!("PVC {claim} was bound to {old} and is now missing or unbound")),
        }
    };
    let lost: Vec<String> = before.volumes.iter().filter_map(lost).collect();
    (!lost.is_empty()).then(|| {
        let message =
            format!("lacks {} ({})", counted(lost.len(), "volume"), listed(&lost, MAX_NAMED));
        (Reason::VolumeLost, message)
    })
}

/// Returns (parent, part) pairs: an App with each object in its manifests, and each owner with this
/// object.
pub fn parts(key: &ObjectKey, object: &Value) -> Vec<(ObjectKey, ObjectKey)> {
    let named = |it: &Value, name: &Value| {
        let metadata = json!({ "name": name, "namespace": key.namespace });
        ObjectKey::of(
            &json!({ "apiVersion": it["apiVersion"], "kind": it["kind"], "metadata": metadata }),
        )
    };
    let manifests = object["spec"]["manifests"].as_array().filter(|_| key.is(names::GROUP, "App"));
    let manifests =
        manifests.into_iter().flatten().filter_map(|it| named(it, &it["metadata"]["name"]));
    let owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    let owners = owners.filter_map(|it| named(it, &it["name"]));
    manifests
        .map(|part| (key.clone(), part))
        .chain(owners.map(|owner| (owner, key.clone())))
        .collect()
}

/// Adds all direct and indirect parts of the objects in `all`.
pub fn add_parts(all: &mut HashSet<ObjectKey>, parts: &[(ObjectKey, ObjectKey)]) {
    while let Some((_, part)) =
        parts.iter().find(|(parent, part)| all.contains(parent) && !all.contains(part))
    {
        all.insert(part.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(kinds: &[(&str, u64)], volumes: &[(&str, &str)]) -> Summary {
        let own =
            [("Site.reprieve.dev", 1), ("Namespace", 1), ("ServiceAccount", 2), ("RoleBinding", 1)];
        Summary {
            kinds: own.iter().chain(kinds).map(|(kind, n)| ((*kind).to_owned(), *n)).collect(),
            volumes: volumes.iter().map(|(c, v)| ((*c).to_owned(), (*v).to_owned())).collect(),
            peak: None,
        }
    }

    #[test]
    fn reports_a_large_loss_of_objects() {
        let lost = |before: &[(&str, u64)], now: &[(&str, u64)]| {
            objects_lost(&site(before, &[]), &site(now, &[])).is_some()
        };
        assert!(!lost(&[("Secret", 15)], &[("Secret", 10)]), "exactly a quarter");
        assert!(lost(&[("Secret", 15)], &[("Secret", 9)]));
        assert!(lost(&[("Secret", 1)], &[]), "the tenant's only object");
        assert!(lost(&[("Secret", 9)], &[("ConfigMap", 50)]), "hidden by another kind");
        assert!(!lost(&[("Secret", 1), ("Job.batch", 90)], &[("Secret", 1)]), "finished Jobs");
        assert!(!lost(&[], &[]));
    }

    #[test]
    fn reports_a_lost_volume_by_name() {
        let before = site(&[], &[("acme/data-0", "pv-old")]);
        let (gone, swapped) = (site(&[], &[]), site(&[], &[("acme/data-0", "pv-new")]));
        let none = BTreeSet::new();
        assert_eq!(volumes_lost(&before, &before, &none, &[]), None);
        for now in [&gone, &swapped] {
            let (reason, message) = volumes_lost(&before, now, &none, &[]).unwrap();
            assert!(reason == Reason::VolumeLost && message.contains("pv-old"), "{message}");
        }
        let replacing = |old: &str| [("acme/data-0".to_owned(), old.to_owned())].into();
        assert_eq!(volumes_lost(&before, &swapped, &replacing("pv-old"), &[]), None);
        assert!(volumes_lost(&before, &swapped, &replacing("pv-older"), &[]).is_some());
        let scratch = |namespace: &str| {
            let namespace = Some(namespace.to_owned());
            [ClaimRule { name: "data-*".into(), namespace, content: ClaimContent::Scratch }]
        };
        assert_eq!(volumes_lost(&before, &gone, &none, &scratch("acme")), None);
        assert!(volumes_lost(&before, &gone, &none, &scratch("other")).is_some());
    }
}
