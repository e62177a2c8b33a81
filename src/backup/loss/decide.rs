//! Compares a backup with an earlier backup of the same Site. Pure functions.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Value, json};

use super::data;
use crate::backup::claim::Claim;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::{counted, listed};
use crate::kinds::{ClaimContent, ClaimRule, Command, Reason, names};
use crate::store::{CatalogueEntry, Summary};

/// The objects of an empty namespace: the Namespace, two ServiceAccounts and a RoleBinding.
const PER_NAMESPACE: u64 = 4;
/// Maximum number of kinds or PVCs that a message names.
const MAX_NAMED: usize = 5;
/// Fewer missing objects are a loss of their kind only if none is left.
const MIN_LOST_OF_KIND: u64 = 5;

fn is_empty(summary: &Summary) -> bool {
    summary.size() <= 1 + PER_NAMESPACE * summary.kinds.get("Namespace").copied().unwrap_or(0)
}

/// An earlier backup, with its summary.
#[derive(Clone, Copy)]
pub struct Past<'a> {
    pub entry: &'a CatalogueEntry,
    pub summary: &'a Summary,
}

/// The backup that is being taken.
#[derive(Clone, Copy)]
pub struct New<'a> {
    pub entry: &'a CatalogueEntry,
    pub summary: &'a Summary,
    pub claims: &'a [Claim],
    pub rules: &'a [ClaimRule],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub reason: Reason,
    pub detail: String,
    /// The location of the backup to hold.
    pub fuller: String,
}

pub struct Compared {
    /// The summary of the new backup, with its peaks.
    pub summary: Summary,
    pub losses: Vec<Loss>,
}

/// Compares everything that a restore would deliver with the `last` backup. `peak` is the recent backup with
/// the most objects, which reveals a loss that is spread over several backups.
pub fn compare(new: New<'_>, last: Past<'_>, peak: Option<Past<'_>>) -> Compared {
    let of = |past: Past<'_>| {
        let fuller = past.entry.location.clone();
        move |(reason, detail)| Loss { reason, detail, fuller }
    };
    let replaced = new
        .claims
        .iter()
        .flat_map(|it| it.replaces.iter().map(|old| (it.name.clone(), old.clone())));
    let volumes = volumes_lost(last.summary, new.summary, &replaced.collect(), new.rules);
    let objects = objects_lost(last.summary, new.summary).map(of(last));
    let objects = objects.or_else(|| objects_lost(peak?.summary, new.summary).map(of(peak?)));
    let (data, copy_peaks) =
        data::compare(new.entry, new.summary, new.claims, new.rules, (last.entry, last.summary));
    let fullest = peak.into_iter().chain([last]).max_by_key(|it| it.summary.size());
    let fullest = fullest.filter(|it| {
        objects.is_none() && volumes.is_none() && it.summary.size() > new.summary.size()
    });
    let data = data.into_iter().map(|(fuller, all)| Loss {
        reason: Reason::VolumeLost,
        detail: format!("lacks data ({})", listed(&all, MAX_NAMED)),
        fuller,
    });
    let mut losses: Vec<Loss> =
        volumes.map(of(last)).into_iter().chain(data).chain(objects).collect();
    let mut held = HashSet::new();
    losses.retain(|loss| held.insert(loss.fuller.clone()));
    let peak = fullest.map(|it| it.entry.location.clone());
    Compared { summary: Summary { peak, copy_peaks, ..new.summary.clone() }, losses }
}

/// Returns the existing PVCs that have another volume or far fewer files than in the `fuller` backup.
fn damaged_claims(new: New<'_>, fuller: Past<'_>) -> Vec<String> {
    let is_damaged = |claim: &&Claim| {
        let name = &claim.name;
        let Some(old) = fuller.summary.volumes.get(name) else { return false };
        let uids = fuller.summary.volume_uids.get(name).zip(new.summary.volume_uids.get(name));
        let is_other = claim.data_name() != Some(old) || uids.is_some_and(|(old, now)| old != now);
        is_other && !claim.replaces.contains(old) && fuller.entry.has_data_of(name)
            || new
                .entry
                .copy_of(name)
                .zip(fuller.entry.copy_of(name))
                .is_some_and(|(now, old)| now.has_shrunk_since(old))
    };
    new.claims.iter().filter(is_damaged).map(|it| it.name.clone()).collect()
}

/// Names the commands that bring back what the `fuller` backup has. A restore does not change an existing PVC.
/// The text is stored, and an entry expires, so only the timeline itself names the undo.
pub fn repair(new: New<'_>, fuller: Past<'_>, is_in_journal: bool) -> String {
    let restore = Command::Restore { id: &fuller.entry.site.id, at: Some(fuller.entry.time) };
    let timeline = Command::Timeline { id: &fuller.entry.site.id };
    let objects = match is_in_journal {
        true => format!(
            "If that was a mistake, `{timeline}` shows the undo while the recycle bin has the deletion. After that, \
             run `{restore}`"
        ),
        false => format!("To restore the missing objects, run `{restore}`"),
    };
    let claims = damaged_claims(new, fuller);
    if claims.is_empty() {
        return objects;
    }

    let rollback = fuller.entry.rollback(claims);
    match fuller.summary.lost_in(new.summary).is_empty() {
        true => format!("To get the files back, run `{rollback}`"),
        false => format!("{objects}. To get the files back, then run `{rollback}`"),
    }
}

/// Whether a backup has any damage that the `default` backup does not have.
pub fn has_other_damage(new: New<'_>, default: Past<'_>) -> bool {
    !default.summary.lost_in(new.summary).is_empty()
        || !compare(new, default, None).losses.is_empty()
}

/// Whether a kind has lost all of its objects, or most of many. PVCs are compared by their data instead.
fn is_kind_lost(kind: &str, lost: u64, before: &Summary) -> bool {
    let had = before.kinds[kind];
    kind != "PersistentVolumeClaim" && (lost == had || lost * 2 > had && lost >= MIN_LOST_OF_KIND)
}

/// Reports the loss of a kind, of more than a quarter of the objects, or of all of the tenant's objects.
/// Each kind is counted separately, so that new objects of one kind cannot hide the loss of another.
fn objects_lost(before: &Summary, now: &Summary) -> Option<(Reason, String)> {
    let kinds = before.lost_in(now);
    let (lost, total) = (kinds.iter().map(|(lost, _)| lost).sum::<u64>(), before.size());
    let emptied = is_empty(now) && !is_empty(before)
        || kinds.iter().any(|(lost, kind)| is_kind_lost(kind, *lost, before));
    let kinds: Vec<String> =
        kinds.into_iter().map(|(lost, kind)| format!("{lost} {kind}")).collect();
    (lost * 4 > total || emptied).then(|| {
        let message = format!("lacks {lost} of {total} objects ({})", listed(&kinds, MAX_NAMED));
        (Reason::ObjectsLost, message)
    })
}

/// Reports PVCs that are missing or have lost their volume. `replaced` has each PVC with the
/// volumes that its current one replaces.
fn volumes_lost(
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
            ..Summary::default()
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
        let with = |count| [("Secret", 90), ("Certificate.cert-manager.io", count)];
        assert!(lost(&with(1), &with(0)), "a whole kind, however small its share");
        assert!(lost(&with(9), &with(4)) && !lost(&with(9), &with(5)) && !lost(&with(3), &with(1)));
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
