//! Selects the old Backup objects to delete from the cluster. Their archives and catalogue entries
//! are kept. Pure functions.

use std::collections::BTreeSet;

use crate::cluster::objects::ended_backup::Ended;
use crate::kinds::BackupPurpose;

/// The number of verified Backups to keep for each Site, and the number of permanently failed ones.
const HISTORY_LIMIT: usize = 3;

/// Returns a Site's Backups that exceed the limit, except those named in `referenced`. The caller
/// must still check that the store has recorded everything about each one.
pub fn over_limit<'a>(backups: &'a [Ended], referenced: &BTreeSet<String>) -> Vec<&'a Ended> {
    let mut all: Vec<&Ended> = backups.iter().collect();
    all.sort_by_key(|b| std::cmp::Reverse((b.created, &b.name)));
    let (mut verified, mut failed, mut safety) = (0, 0, 0);
    all.into_iter()
        .filter(|backup| {
            // A repair must not push out the Backup that it repairs from.
            if backup.verified && backup.is_safety {
                safety += 1;
                return safety > HISTORY_LIMIT || verified >= HISTORY_LIMIT;
            }
            if backup.verified {
                verified += 1;
                return verified > HISTORY_LIMIT;
            }
            failed += 1;
            // A failed Backup is also deleted once enough newer Backups are verified.
            verified >= HISTORY_LIMIT || failed > HISTORY_LIMIT
        })
        .filter(|b| !referenced.contains(&b.name))
        // Only expiry deletes these, because the object shows how long a purged Site can be
        // restored.
        .filter(|b| b.purpose != BackupPurpose::BeforeDeletion || !b.verified)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Backup;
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
    fn keeps_the_last_three_verified_and_all_referenced_backups() {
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
            let found = over_limit(&all, &referenced);
            found.iter().map(|b| b.name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(names(&[]), ["b6", "b5", "b1"]);
        assert_eq!(names(&["b6", "b1"]), ["b5"]);
        let mut repaired = all[..7].to_vec();
        repaired[1..].iter_mut().for_each(|it| it.is_safety = true);
        assert!(over_limit(&repaired, &BTreeSet::new()).iter().all(|it| it.name != "b1"));
    }

    /// A hook that fails every hour must not fill etcd.
    #[test]
    fn keeps_the_last_three_failed_backups() {
        let mut all = vec![backup(1, "Verified", "Scheduled", None)];
        all.extend((2..7).map(|n| backup(n, "Stalled", "Scheduled", None)));
        let all: Vec<Ended> = all.iter().filter_map(Ended::of).collect();
        let found = over_limit(&all, &BTreeSet::new());
        assert_eq!(found.iter().map(|b| b.name.clone()).collect::<Vec<_>>(), ["b3", "b2"]);
    }
}
