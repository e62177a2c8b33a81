//! Tells an object that was replaced on purpose from one that an accident has taken, among the deletions of one name. Pure.

use std::collections::HashSet;

use crate::cluster::objects::disks::members::without_ordinal;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::{Origin, SCRIPT_SECONDS, Version};
use crate::journal::timeline::event::REPLACEMENT_SECONDS;

/// A new member that has run this long beside an old one may have copied its data.
const COPY_SECONDS: i64 = 60;

/// Whether an earlier version can have outdated data, or a leaked key.
pub fn has_own_history(key: &ObjectKey) -> bool {
    key.is_pvc() || key.is("", "Secret") || can_be_marked(&key.group)
}

/// `own` are the selected deletions of one name, oldest first and one for each object. `all` has those of every name.
/// Returns the objects that a later one has superseded.
pub fn superseded<'a>(own: &[&'a Version], all: &[Version]) -> HashSet<&'a str> {
    let replaced = own.windows(2).take_while(|it| is_meant(it[0], it[1], all));
    replaced.map(|it| it[0].instance.uid.as_str()).collect()
}

/// Whether a tool may have rotated a Secret, although it looks like the replacement of a loss. A controller
/// writes its own value again anyway.
pub fn may_be_rotated(first: &Version, last: &Version, all: &[Version]) -> bool {
    first.key.is("", "Secret")
        && first.origin == Origin::Deletion
        && first.release.is_none()
        && !last.is_controlled
        && !last.is_restored
        && !was_lost_with_workload(first, last, all)
}

fn is_meant(earlier: &Version, later: &Version, all: &[Version]) -> bool {
    if later.key.is_pvc() {
        let is_chosen = later.is_by_hand && !was_lost_with_workload(earlier, later, all);
        return later.volume.is_some()
            && later.volume != earlier.volume
            && (is_chosen || was_rebuilt(earlier, later, all));
    }
    // The successor of a database that went with its PVCs has started empty.
    let owns = |it: &Version| it.owners.iter().any(|owner| owner.uid == earlier.instance.uid);
    if can_be_marked(&earlier.key.group)
        && all.iter().any(|it| it.key.is_pvc() && it.origin == Origin::Deletion && owns(it))
    {
        return false;
    }
    // Somebody has edited it after a recovery.
    if later.is_restored {
        return later.is_by_hand;
    }

    // A tool that comes later fills a gap, often with a newly generated password.
    // For a replayed deletion that is not known, and only a Secret's doubt fails the undo.
    let earliest = earlier.details.earliest.filter(|_| earlier.key.is("", "Secret"));
    let deleted = earliest.unwrap_or(earlier.seen);
    let is_prompt = later.instance.created <= Some(deleted.plus_seconds(REPLACEMENT_SECONDS));
    (later.is_by_hand || is_prompt)
        && !later.is_controlled
        && !was_lost_with_workload(earlier, later, all)
}

/// Whether another member has run beside a new PVC, and so has passed its data on. Their last volumes then fit each other.
fn was_rebuilt(earlier: &Version, later: &Version, all: &[Version]) -> bool {
    let name = later.key.claim_name();
    let is_peer = |it: &&Version| {
        it.key.is_pvc()
            && it.key != later.key
            && it.origin == Origin::Deletion
            && without_ordinal(&it.key.claim_name()) == without_ordinal(&name)
    };

    // A script that deletes the members one by one leaves them no time for that.
    let copied = later.instance.created.map(|it| it.plus_seconds(COPY_SECONDS));
    all.iter().filter(is_peer).any(|peer| {
        let [to_earlier, to_later] =
            [earlier, later].map(|own| peer.seen.seconds_since(own.seen).abs());
        peer.instance.created.is_some_and(|it| it < earlier.seen)
            && (Some(peer.seen) > copied || to_later < to_earlier)
    })
}

/// Whether the earlier object went together with a workload or with data, unlike in a rotation.
fn was_lost_with_workload(earlier: &Version, later: &Version, all: &[Version]) -> bool {
    let is_lost_data = |claim: &Version| {
        let mut successors = all.iter().filter(|it| it.key == claim.key && it.seen > claim.seen);
        claim.key.is_pvc() && !earlier.key.is_pvc() && !successors.any(|it| it.is_by_hand)
    };
    let is_loss = |it: &&Version| {
        let runs =
            it.key.group == "apps" || can_be_marked(&it.key.group) || it.key.is("", "Namespace");
        it.origin == Origin::Deletion && it.key != earlier.key && (runs || is_lost_data(it))
    };

    all.iter().filter(is_loss).any(|it| {
        let to_earlier = it.seen.seconds_since(earlier.seen).abs();
        to_earlier <= SCRIPT_SECONDS && to_earlier < least_seconds_between(it, later)
    })
}

/// A replayed event has happened at some time before it was seen.
fn least_seconds_between(one: &Version, other: &Version) -> i64 {
    let start = |it: &Version| it.details.earliest.unwrap_or(it.seen);
    start(one).seconds_since(other.seen).max(start(other).seconds_since(one.seen)).max(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::database_fixtures::{at, claim, deleted};

    #[test]
    fn a_rotation_before_a_replayed_accident_is_no_loss() {
        let secret = |uid: &str| {
            let writers = [json!({"manager": "kubectl-create", "time": at(1)})];
            let metadata =
                json!({"name": "db", "namespace": "acme", "uid": uid, "managedFields": writers});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
        };
        let mut all = deleted(&[secret("leaked"), claim("db-1", "a", "old"), secret("rotated")]);
        all[2].seen = at(30);
        let replaced = |all: &[Version]| superseded(&[&all[0], &all[2]], all).contains("leaked");
        assert!(!replaced(&all), "the first one went with the PVC");

        all[2].details.earliest = Some(at(1));
        assert!(replaced(&all), "the last one may have gone with the PVC");
    }

    #[test]
    fn a_secret_that_a_tool_has_replaced_during_an_outage_is_in_doubt() {
        let secret = |uid: &str| {
            let metadata = json!({"name": "db", "namespace": "acme", "uid": uid, "creationTimestamp": at(200)});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
        };
        let mut all = deleted(&[secret("first"), claim("db-1", "a", "old"), secret("generated")]);
        for version in &mut all {
            (version.details.earliest, version.seen) = (Some(at(100)), at(300));
        }

        assert!(superseded(&[&all[0], &all[2]], &all).is_empty());
        assert!(may_be_rotated(&all[0], &all[2], &all));
    }
}
