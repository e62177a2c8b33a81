//! Says what the rollback of one Site writes, and whether an earlier one has done that. Pure.

use serde_json::Value;

use crate::cluster::objects::disks::members::without_ordinal;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::Instance;
use crate::kinds::{
    ClaimResult, ClaimSource, ConditionType, Conditions, Reason, Restore, RollbackStatus,
    RollbackVolume, Time, names,
};
use crate::restore::action::decide::is_deleting;
use crate::restore::consent::{Write, Writes};
use crate::restore::serving::facts::key_of;

/// One rollback creates the PVCs of a workload within this time.
const SWAP_SECONDS: i64 = 60;
/// With these reasons, a Site has the planned data, and needs a rebuild or a check.
pub const UNCHECKED: [Reason; 2] = [Reason::ReplicasMayDiverge, Reason::SavedSeparately];

/// Returns the write that every rollback of a Site has.
pub fn mark(site: &str) -> Writes {
    let mut writes = Writes::default();
    writes.add(site, &ObjectKey::new(names::GROUP, "Site", None, site), Write::Swap);
    writes
}

/// Returns the writes of a way back. Its repeat must have the same digest, and cannot be planned any more.
pub fn bindings(site: &str, claims: impl Iterator<Item = (String, Option<String>)>) -> Writes {
    let mut writes = mark(site);
    for (claim, volume) in claims {
        writes.add(
            site,
            &ObjectKey::of_claim(&claim),
            Write::Overwrite(&volume.unwrap_or_default()),
        );
    }
    writes
}

/// It leaves out the current volumes, so that a repeat of the command has the same digest.
pub fn writes(plan: &RollbackStatus) -> Writes {
    let mut writes = mark(&plan.site);
    for planned in &plan.volumes {
        let key = &ObjectKey::of_claim(&planned.claim);
        let origin = planned.volume.as_ref().unwrap_or(&plan.backup);
        writes.add(&plan.site, key, Write::Overwrite(origin));
        if let Some(data) = planned.data.as_ref().filter(|_| planned.volume.is_none()) {
            writes.add(&plan.site, key, Write::Data(data.source, data.time));
        }
    }

    let state = plan.state_objects().into_iter().filter_map(|it| it.parse().ok());
    for key in plan.workloads.iter().filter_map(|it| key_of(it)).chain(state) {
        writes.add(&plan.site, &key, Write::WithSwap);
    }
    writes
}

pub fn has_volume(claim: &Value, volume: &str) -> bool {
    !is_deleting(claim) && claim["spec"]["volumeName"] == volume
}

/// A PVC of a plan.
pub struct Claim<'a> {
    pub planned: &'a RollbackVolume,
    /// Null if it is missing.
    pub live: Value,
    /// The time of the backup's copy, to which a rollback falls back without the snapshot.
    pub copied: Option<Time>,
}

impl Claim<'_> {
    fn created(&self) -> Option<Time> {
        Instance::of(&self.live).created
    }

    fn recorded(&self) -> Option<ClaimResult> {
        ClaimResult::recorded_on(&self.live).map(|it| it.1)
    }

    /// Data that it got before `at` may have been damaged since.
    fn has_planned_data(&self, at: Time) -> bool {
        if let Some(volume) = &self.planned.volume {
            return has_volume(&self.live, volume);
        }

        let times = [self.planned.data.as_ref().and_then(|it| it.time), self.copied];
        let is_same =
            |it: ClaimResult| it.source.is_saved() && it.time.is_some() && times.contains(&it.time);
        !is_deleting(&self.live)
            && self.created() >= Some(at)
            && self.recorded().is_some_and(is_same)
    }

    fn has_copied(&self, member: &Self) -> bool {
        without_ordinal(&self.planned.claim) == without_ordinal(&member.planned.claim)
            && self.recorded().is_none_or(|it| it.source == ClaimSource::Primary)
            && self.created() >= member.created().map(|it| it.plus_seconds(-SWAP_SECONDS))
    }
}

/// Whether the PVCs have got the planned data after `at`, or have copied it from a member that has.
pub fn is_done(claims: &[Claim<'_>], at: Time) -> bool {
    let (done, others): (Vec<_>, Vec<_>) = claims.iter().partition(|it| it.has_planned_data(at));
    !done.is_empty() && others.iter().all(|it| done.iter().any(|member| it.has_copied(member)))
}

/// Whether an ended rollback has given the PVCs other volumes.
pub fn has_replaced(rollback: &Restore) -> bool {
    rollback.has_ended() && rollback.status.as_ref().is_some_and(|it| !it.volumes.is_empty())
}

/// Returns the reason and the message of a rollback's condition.
pub fn condition(rollback: &Restore) -> (Reason, String) {
    let found = rollback.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Succeeded));
    let reason =
        found.and_then(|it| Reason::ALL.iter().find(|reason| reason.as_str() == it.reason));
    let message = found.map_or("planning", |it| &it.message);
    (reason.copied().unwrap_or(Reason::RollingBack), message.to_owned())
}

/// Whether the other Sites may follow an ended rollback. Replicas that need a rebuild are no sign of a wrong plan.
pub fn lets_others_follow(rollback: &Restore) -> bool {
    let (reason, _) = condition(rollback);
    has_replaced(rollback) && (reason == Reason::RolledBack || UNCHECKED.contains(&reason))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::database_fixtures::at;

    const DAMAGE: i64 = 200;

    /// Each PVC has its name, the second of its creation, and that of the data that it has got.
    fn is_done_with(all: &[(&str, i64, Option<i64>)]) -> bool {
        let data = |second| ClaimResult {
            source: ClaimSource::Snapshot,
            time: Some(at(second)),
            ..Default::default()
        };
        let plan = |it: &(&str, _, _)| {
            serde_json::from_value(json!({"claim": it.0, "data": data(100), "manifest": ""}))
                .unwrap()
        };
        let planned: Vec<RollbackVolume> = all.iter().map(plan).collect();

        let claims = all.iter().zip(&planned).map(|((_, created, got), planned)| {
            let annotations = json!({(names::ANNOTATION_RESTORED_FROM): got.map(|it| data(it).annotation("r"))});
            let live = json!({"metadata": {"creationTimestamp": at(*created), "annotations": annotations}});
            Claim { planned, live, copied: Some(at(101)) }
        });
        is_done(&Vec::from_iter(claims), at(DAMAGE))
    }

    #[test]
    fn only_the_same_data_from_after_the_damage_counts_as_rolled_back() {
        for (all, expected) in [
            (&[("a/db-0", 300, Some(100))][..], true),
            (&[("a/db-0", 300, Some(101))], true),
            (&[("a/db-0", 300, Some(100)), ("a/db-1", 400, None)], true),
            (&[("a/db-0", 300, None)], false),
            (&[("a/db-0", 150, Some(100))], false),
            (&[("a/db-0", 300, Some(50))], false),
            (&[("a/db-0", 300, Some(100)), ("a/db-1", 0, None)], false),
            (&[("a/db-0", 300, Some(100)), ("a/files", 400, None)], false),
        ] {
            assert_eq!(is_done_with(all), expected, "{all:?}");
        }
    }
}
