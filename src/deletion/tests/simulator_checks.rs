//! The invariant checks of the simulator, which are based on the real history of events.

use kube::ResourceExt;

use super::fixtures::at;
use super::simulator::Simulator;
use crate::deletion::decide::step::Step;
use crate::deletion::facts::Facts;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::purge_ledger::Ledger;
use crate::hold::workload::{Claim, HeldObject};
use crate::kinds::{ConditionType, Conditions, EntityPhase, names};

impl Simulator {
    pub fn check_delete(&self, facts: &Facts, site: &str, step: &Step) {
        let status = self.facts.request.status.as_ref().expect("a status");
        let plan = status.plan.as_ref().expect("a plan");
        let entity =
            plan.entities.iter().find(|e| e.name == site).expect("I1: the Site is in the plan");
        let live = &facts.sites[site];
        assert_eq!(live.uid(), entity.uid, "I1: the Site has the planned UID");
        let planned = match step {
            Step::DeleteApp(_, e) | Step::FinishApp(_, e, _) => {
                entity.apps.iter().any(|a| a.uid == e.uid)
            }
            Step::DeleteNamespace(e) => entity.namespaces.iter().any(|n| n.uid == e.uid),
            Step::DeleteSite(e) | Step::FinishSite(e, _) => e.uid == entity.uid,
            mark => panic!("{mark:?} is not destructive"),
        };
        assert!(planned, "I1: {step:?} is in the plan");
        assert_eq!(entity.phase, EntityPhase::Purging, "the phase is recorded before any DELETE");
        assert!(LiveEntity::Site(live).unretained().is_none(), "I6: no volume is deleted");
        let wave = status.wave.as_ref().expect("a wave");
        assert_eq!(entity.wave, Some(wave.number), "the entity is in the current wave");
        if self.deletes.iter().any(|(of, _)| of == site) {
            return;
        }
        // The remaining checks apply only to the first DELETE of an entity.
        assert!(!facts.request.spec.cancel, "I7: cancelled");
        assert!(facts.request.metadata.deletion_timestamp.is_none(), "I7: the request was deleted");
        assert!(facts.guard.problems.is_empty(), "the guard is enforced");
        assert!(!facts.guard.frozen, "deletions are frozen");
        let head = plan.head.as_ref().unwrap();
        let digest = crate::deletion::plan::digest::digest(head, &plan.entities);
        let people = self.votes.iter().filter(|(_, of)| *of == digest).count();
        let policy_now = self.policies.get("default").map(|p| p.spec.quorum.approvals);
        let needed = head.policy.quorum.approvals.max(policy_now.unwrap_or(2));
        assert!(people as i64 >= needed, "I2: {people} of {needed} votes");
        let Ledger::Read(_, entries) = &self.facts.rolling.ledger else { panic!("I5: no ledger") };
        let entry = entries.iter().find(|e| e.entity_uid == entity.uid);
        let entry = entry.expect("I5: an entry in the ledger");
        assert!(
            (0..=180).contains(&at(self.time).seconds_since(entry.time)),
            "I5: the entry is fresh"
        );
        let held = self.time - self.all_held.expect("I3: all were held");
        assert!(held >= head.retention_seconds, "I3: {held} s of {}", head.retention_seconds);
        let backup = live.backups.last().expect("I6: a backup");
        let backup_status = backup.status.as_ref().expect("I6: a verified backup");
        assert!(backup_status.conditions.is_true(ConditionType::Verified), "I6");
        assert!(!self.lost.contains(&backup.name_any()), "I6: its archive exists");
        assert_eq!(
            backup_status.digest.as_ref(),
            self.content.get(site),
            "I6: the backup matches the live state"
        );
        let keep = at(self.time + head.policy.backup.keep_seconds - 120);
        assert!(backup.spec.keep_until_time.unwrap() >= keep, "I6: the backup outlives the purge");
    }

    /// Checks that the status shows who approved each purged entity.
    pub fn check_record(&self) {
        let status = self.facts.request.status.clone().unwrap_or_default();
        let plan = status.plan.unwrap_or_default();
        for entity in plan.entities.iter().filter(|e| e.phase == EntityPhase::Purged) {
            let by = entity.approved_digest.as_ref().or(plan.digest.as_ref());
            let people = status.approvals.iter().filter(|a| Some(&a.digest) == by).count();
            let needed = plan.head.as_ref().unwrap().policy.quorum.approvals;
            assert!(people as i64 >= needed, "{}: {people} of {needed} approvals", entity.name);
        }
    }

    pub fn is_untouched(&self, site: &str) -> bool {
        let Some(live) = self.facts.sites.get(site) else { return false };
        let record =
            |h: &&HeldObject| !h.value["metadata"]["annotations"]["reprieve.dev/former"].is_null();
        let volumes = live.claims.iter().filter_map(Claim::volume);
        let wanted = self.replicas.get(site).copied().unwrap_or(2);
        live.deletion().is_none()
            && live.held.iter().chain(volumes).find(record).is_none()
            && live.held[0].value["spec"]["replicas"] == wanted
            && live.claims.iter().filter_map(Claim::volume).all(|v| {
                v.reclaim_policy() == Some("Delete")
                    && v.value["metadata"]["labels"]["reprieve.dev/kept"].is_null()
            })
            && live.site.metadata.deletion_timestamp.is_none()
            && live.apps.iter().all(|a| {
                a.metadata.deletion_timestamp.is_none()
                    && a.status.as_ref().is_none_or(|s| s.deletion.is_none())
            })
            && live.namespaces.iter().all(|n| {
                n.metadata.deletion_timestamp.is_none()
                    && !n.annotations().contains_key(names::ANNOTATION_PURGE)
            })
    }
}
