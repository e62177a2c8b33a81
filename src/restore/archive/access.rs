//! Follows the permissions and keys of a backup through the later events of the journal. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::{Origin, SCRIPT_SECONDS, Version};
use crate::store::RawEntry;

/// The objects of a deleted namespace go within this time.
const EMPTYING_SECONDS: i64 = 120;
/// The journal sees an event a moment after it has happened.
pub const SLACK_SECONDS: i64 = 2;

/// What has happened to the permissions and keys since the backup.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The later versions that take the place of archived ones.
    pub advanced: BTreeMap<ObjectKey, RawEntry>,
    pub revoked: BTreeSet<ObjectKey>,
    /// The objects that come back although they were rotated or revoked, each with the cause.
    pub outdated: BTreeMap<ObjectKey, &'static str>,
    /// Why the journal may lack some of these events.
    pub gap: Option<String>,
    /// The outages of this cluster's journal that concern permissions or keys.
    pub outages: Vec<Gap>,
    /// Why a part of what the journal has recorded was not read.
    pub unread: Option<String>,
    /// The keys, grants, workloads and custom resources whose deletion the journal has seen.
    pub deleted: BTreeSet<ObjectKey>,
}

impl Access {
    /// Returns an outage in which a missing grant was deleted. That may have been a revocation.
    pub fn outage_of(&self, missing: &ObjectKey) -> Option<&Gap> {
        self.outages.iter().find(|it| self.went_unseen(missing) && it.concerns(missing))
    }

    /// The event of a deletion has the last version, so only a key or grant without one is in doubt.
    pub fn went_unseen(&self, missing: &ObjectKey) -> bool {
        is_access(missing) && !self.deleted.contains(missing)
    }
}

pub fn is_access(key: &ObjectKey) -> bool {
    key.is_rbac() || key.is("", "Secret")
}

/// The last state that was meant.
#[derive(Clone, Copy)]
pub struct Last<'a> {
    /// For a change, the state is the one after it.
    pub event: &'a Version,
    /// Whether somebody has deleted the object by itself, unlike in an accident.
    pub is_revoked: bool,
}

/// `events` are those of one name, oldest first. `deletions` are those of the whole Site.
pub fn last<'a>(events: &[&'a Version], deletions: &[&Version]) -> Option<Last<'a>> {
    let mut last: Option<Last<'a>> = None;
    let mut is_lost = false;

    for &event in events {
        match event.origin {
            // The journal does not store the content of what a Restore has created.
            Origin::Creation if event.is_by_reprieve() => {
                last = last.map(|it| Last { is_revoked: false, ..it });
                is_lost = false;
            }
            // A stand-in for what an accident has taken says nothing about the original.
            _ if is_lost => {}
            Origin::Deletion => {
                is_lost = is_accident(event, deletions);
                last = Some(Last { event, is_revoked: !is_lost });
            }
            _ => last = Some(Last { event, is_revoked: false }),
        }
    }
    last
}

fn is_accident(deletion: &Version, all: &[&Version]) -> bool {
    all.iter().any(|other| {
        let seconds = other.seen.seconds_since(deletion.seen).abs();
        if other.key.is("", "Namespace") {
            let is_later = (-SLACK_SECONDS..=EMPTYING_SECONDS)
                .contains(&deletion.seen.seconds_since(other.seen));
            return deletion.key.home() == Some(&other.key.name) && is_later;
        }

        let is_release = other.release.is_some() && !other.is_prunable;
        let is_owner = deletion.owners.iter().any(|it| it.uid == other.instance.uid);
        let runs = other.key.group == "apps" || can_be_marked(&other.key.group);
        seconds <= SCRIPT_SECONDS && (runs || is_release || is_owner)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::journal::details::Writer;
    use crate::journal::facts::Body;
    use crate::restore::database_fixtures::at;

    const BINDING: &str = "RoleBinding.rbac.authorization.k8s.io/acme/contractor";

    fn event(key: &str, origin: Origin, second: i64) -> Version {
        Version::of(key.parse().unwrap(), &json!({}), origin, at(second), Body::Stored(0))
    }

    #[test]
    fn only_a_deletion_by_itself_is_a_revocation() {
        let deleted = event(BINDING, Origin::Deletion, 100);
        let added = event(BINDING, Origin::Creation, 200);
        let mut restored = added.clone();
        restored.details.writer = Writer::Reprieve(None);

        for (events, other, expected) in [
            (vec![&deleted], ("ConfigMap/acme/old", 100), (100, true)),
            (vec![&deleted], ("Deployment.apps/acme/shop", 300), (100, true)),
            (vec![&deleted], ("Deployment.apps/acme/shop", 103), (100, false)),
            (vec![&deleted], ("Namespace/acme", 60), (100, false)),
            (vec![&deleted], ("Namespace/acme", 160), (100, true)),
            (vec![&deleted], ("Cluster.postgresql.cnpg.io/acme/db", 101), (100, false)),
            (vec![&deleted], ("Namespace/bolt", 100), (100, true)),
            (vec![&deleted, &added], ("ConfigMap/acme/old", 100), (200, false)),
            (vec![&deleted, &added], ("Deployment.apps/acme/shop", 103), (100, false)),
            (vec![&deleted, &restored], ("ConfigMap/acme/old", 100), (100, false)),
        ] {
            let deletion = event(other.0, Origin::Deletion, other.1);
            let last = last(&events, &[&deletion]).unwrap();
            assert_eq!(
                (last.event.seen, last.is_revoked),
                (at(expected.0), expected.1),
                "{other:?}"
            );
        }
    }
}
