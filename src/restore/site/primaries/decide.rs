//! Finds the primary of a database in the journal, and the replicas that may not follow it. Pure.

use std::collections::BTreeSet;

use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::{Entries, Version};
use crate::kinds::ClaimSource;
use crate::restore::undo::databases::deletion_of;

/// The data that a restore gives to one PVC of a database.
pub struct Disk {
    pub claim: ObjectKey,
    pub instance: String,
    pub source: ClaimSource,
    pub volume: Option<String>,
    /// Whether the database may have run on it after the backup.
    pub is_newer: bool,
    /// The UID of the PVC that had the volume last, unless the volume has a new one.
    pub last_claim_uid: Option<String>,
}

impl Disk {
    /// Returns the last PVC of the volume, unless its deletion fell into a gap of the journal.
    fn deletion<'a>(&self, journal: &'a [Version]) -> Option<&'a Version> {
        let last = journal.iter().rfind(|it| it.member.is_some() && it.volume == self.volume)?;
        self.last_claim_uid.iter().all(|uid| *uid == last.instance.uid).then_some(last)
    }

    /// Whether the database has given the instance another volume since.
    fn was_discarded(&self, journal: &[Version]) -> bool {
        let owner = |claim: &Version| claim.member.as_ref().map(|member| member.owner.clone());
        self.deletion(journal).is_some_and(|own| {
            let last = journal.iter().rfind(|it| it.key == self.claim && owner(it) == owner(own));
            last.is_some_and(|last| last.volume != self.volume)
        })
    }
}

#[derive(Debug)]
pub struct LastPrimary {
    pub instance: String,
    /// A gap in the journal that may hide a later one.
    pub doubt: Option<Gap>,
}

/// Returns the instance that was the primary when the database last had these disks, or why it
/// cannot start with that one.
pub fn last_primary(
    owner: &ObjectKey,
    disks: &[Disk],
    entries: &Entries,
) -> Result<LastPrimary, String> {
    let journal = &entries.versions;
    // The PVCs have outlived their owner, so only its name leads to its last state.
    let is_orphaned = disks.iter().all(|disk| disk.source == ClaimSource::Existing);
    let deletions = disks.iter().filter_map(|disk| disk.deletion(journal));
    let last_state =
        match deletions.max_by_key(|claim| claim.seen).and_then(|it| it.member.as_ref()) {
            _ if is_orphaned => journal.iter().rfind(|it| it.key == *owner),
            Some(member) => deletion_of(journal, &member.owner.uid),
            None => None,
        };
    let primary = last_state.and_then(|it| it.roles.as_ref()?.primary.clone());
    let Some((last_state, primary)) = last_state.zip(primary) else {
        return Err("the journal does not say which instance was the primary last".to_owned());
    };

    let own: Vec<_> = disks.iter().filter(|disk| disk.instance == primary).collect();
    if own.is_empty() || own.iter().any(|disk| !disk.is_newer || disk.was_discarded(journal)) {
        return Err(format!(
            "its last primary {primary} would not get its last volume; if the recycle bin has that \
             volume, use kubectl reprieve undo"
        ));
    }

    // A gap can hide a later database with this name, or the successor of a PVC that was deleted first.
    let claims = own.iter().filter_map(|disk| disk.deletion(journal));
    let replaceable = claims.filter(|claim| claim.seen < last_state.seen);
    let mut uncertain = replaceable.chain(is_orphaned.then_some(last_state));
    let doubt = uncertain.find_map(|it| entries.gaps_after(it).next()).cloned();
    Ok(LastPrimary { instance: primary, doubt })
}

/// Snapshots and copies are taken one by one, so a replica's can be ahead of its primary's.
pub fn replicas_to_rebuild<'a>(
    primary: &str,
    disks: &'a [Disk],
    journal: &[Version],
) -> Vec<&'a str> {
    let is_apart = |disk: &Disk| {
        !matches!(
            disk.source,
            ClaimSource::Existing | ClaimSource::Volume | ClaimSource::Reattached
        ) || disk.was_discarded(journal)
    };
    let is_primary_apart = disks.iter().any(|disk| disk.instance == primary && is_apart(disk));

    let replicas = disks.iter().filter(|disk| disk.instance != primary);
    let affected = replicas.filter(|disk| is_primary_apart || is_apart(disk));
    affected.map(|disk| disk.instance.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::cluster::objects::gaps::API_REMOVED;
    use crate::restore::database_fixtures::{at, claim, cluster, deleted};

    fn disks() -> [Disk; 2] {
        [("db-1", "a"), ("db-2", "b")].map(|(instance, volume)| Disk {
            claim: ObjectKey::new("", "PersistentVolumeClaim", Some("acme"), instance),
            instance: instance.to_owned(),
            source: ClaimSource::Volume,
            volume: Some(volume.to_owned()),
            is_newer: true,
            last_claim_uid: Some(format!("{volume}-of-old")),
        })
    }

    #[test]
    fn the_primary_needs_evidence_and_its_last_volume() {
        let all = deleted(&[
            claim("db-1", "a", "old"),
            claim("db-2", "b", "old"),
            cluster("old", &["db-2", "db-1"]),
            cluster("empty", &["db-1", "db-2"]),
            claim("db-2", "rebuilt", "old"),
        ]);
        let primary = |disks: &[Disk], known: usize| {
            last_primary(
                &all[2].key,
                disks,
                &Entries { versions: all[..known].into(), gaps: vec![] },
            )
        };
        assert_eq!(primary(&disks(), 4).unwrap().instance, "db-2");
        assert!(primary(&disks(), 2).unwrap_err().contains("does not say"));
        assert!(primary(&disks(), 5).unwrap_err().contains("last volume"));
        assert!(primary(&disks()[..1], 4).unwrap_err().contains("last volume"));

        let used_in_gap = disks().map(|disk| Disk { last_claim_uid: Some("later".into()), ..disk });
        assert!(primary(&used_in_gap, 4).unwrap_err().contains("does not say"));
    }

    #[test]
    fn a_gap_matters_only_if_the_primary_may_have_had_a_later_volume() {
        let owner = cluster("old", &["db-2", "db-1"]);
        let claims = [claim("db-1", "a", "old"), claim("db-2", "b", "old")];
        let is_in_doubt = |order: &[Value], cause: &str| {
            let gaps = vec![Gap::new(at(10), at(20), cause)];
            let entries = Entries { versions: deleted(order), gaps };
            let last = last_primary(&ObjectKey::of(&owner).unwrap(), &disks(), &entries).unwrap();
            assert_eq!(last.instance, "db-2");
            last.doubt.is_some()
        };

        let owners = [owner.clone()];
        assert!(!is_in_doubt(&[&owners[..], &claims].concat(), "the API server restarted"));
        assert!(is_in_doubt(&[&claims[..], &owners].concat(), "the API server restarted"));
        assert!(!is_in_doubt(&[&claims[..], &owners].concat(), API_REMOVED));
    }

    #[test]
    fn replicas_are_rebuilt_unless_all_volumes_are_the_last_ones() {
        assert!(replicas_to_rebuild("db-1", &disks(), &[]).is_empty());
        for copied in [0, 1] {
            let mut disks = disks();
            disks[copied].source = ClaimSource::Snapshot;
            assert_eq!(replicas_to_rebuild("db-1", &disks, &[]), ["db-2"]);
        }
    }
}
