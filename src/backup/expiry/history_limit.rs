//! Which Backups go as objects of the cluster, once newer ones are there. Their archives stay, and
//! the catalogue has them. Pure.

use std::collections::BTreeSet;

use crate::api::BackupPurpose;
use crate::backup::watch::Ended;

/// How many verified Backups of a site stay; and how many of those that have failed for ever.
const STAY: usize = 3;

/// Which of a site's Backups are too many. `referenced` are those that something names. Whether
/// anything would be lost with one is to be asked of the catalogue still.
pub fn too_many<'a>(backups: &'a [Ended], referenced: &BTreeSet<String>) -> Vec<&'a Ended> {
    let mut all: Vec<&Ended> = backups.iter().collect();
    all.sort_by_key(|b| std::cmp::Reverse((b.created, &b.name)));
    let (mut verified, mut failed) = (0, 0);
    all.into_iter()
        .filter(|backup| {
            if backup.verified {
                verified += 1;
                return verified > STAY;
            }
            failed += 1;
            // What failed for ever goes with what was verified before it.
            verified >= STAY || failed > STAY
        })
        .filter(|b| !referenced.contains(&b.name))
        // Only expiry deletes these: the object shows how long a purged site can be restored.
        .filter(|b| b.purpose != BackupPurpose::BeforeDeletion || !b.verified)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Backup;
    use serde_json::json;

    fn backup(n: i64, type_: &str, purpose: &str, until: Option<&str>) -> Backup {
        let created = chrono::DateTime::from_timestamp(1_800_000_000 + n, 0).unwrap();
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup",
            "metadata": {"name": format!("b{n}"), "creationTimestamp": created.to_rfc3339()},
            "spec": {"siteRef": {"name": "acme"}, "purpose": purpose, "keepUntilTime": until},
            "status": {"conditions": [{"type": type_, "status": "True", "reason": "X", "lastTransitionTime": created.to_rfc3339()}]},
        }))
        .unwrap()
    }

    #[test]
    fn the_last_three_stay_and_what_something_needs() {
        let late = Some("2999-01-01T00:00:00Z");
        let all = [
            backup(1, "Verified", "Scheduled", late),
            backup(2, "Verified", "BeforeDeletion", late),
            backup(3, "Verified", "BeforeDeletion", Some("2027-01-15T08:00:00Z")),
            backup(4, "Reconciling", "Manual", None),
            backup(5, "Stalled", "Manual", None),
            backup(6, "Verified", "Manual", None),
            backup(7, "Verified", "Scheduled", None),
            backup(8, "Verified", "Scheduled", None),
            backup(9, "Verified", "Scheduled", None),
            backup(10, "Stalled", "Scheduled", None),
        ];
        let all: Vec<Ended> = all.iter().filter_map(Ended::of).collect();
        let names = |referenced: &[&str]| {
            let referenced = referenced.iter().map(|name| (*name).to_owned()).collect();
            let found = too_many(&all, &referenced);
            found.iter().map(|b| b.name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(names(&[]), ["b6", "b5", "b1"]);
        assert_eq!(names(&["b6", "b1"]), ["b5"]);
    }

    /// A hook that fails every hour must not fill etcd.
    #[test]
    fn of_those_that_failed_the_last_three_stay() {
        let mut all = vec![backup(1, "Verified", "Scheduled", None)];
        all.extend((2..7).map(|n| backup(n, "Stalled", "Scheduled", None)));
        let all: Vec<Ended> = all.iter().filter_map(Ended::of).collect();
        let found = too_many(&all, &BTreeSet::new());
        assert_eq!(found.iter().map(|b| b.name.clone()).collect::<Vec<_>>(), ["b3", "b2"]);
    }
}
