//! Checks the invariants against ground truth: the state that an operator read, the votes that
//! users really cast, and when the hold really began. The checks never consult a gate.

use std::collections::BTreeSet;

use kube::ResourceExt;
use reprieve::deletion::decide::decision::Effect;
use reprieve::deletion::decide::step::Step;
use reprieve::deletion::facts::SiteFacts;
use reprieve::deletion::facts::entity::LiveEntity;
use reprieve::deletion::plan::digest::digest;
use reprieve::kinds::{
    App, DeletionPolicySpec, EntityPhase, Environment, PlanEntity, RequestState, names,
};

use crate::actions::Fault;
use crate::apps;
use crate::objects::{AlertState, SITES, TICK, at, is_stored, spec};
use crate::pool::Id;
use crate::reconcile::{Observation, index};
use crate::state::{NEVER, State, Work, without_operator_state};
use crate::world::Model;

pub const I1: u16 = 1;
pub const I2: u16 = 1 << 1;
pub const I3: u16 = 1 << 2;
pub const I4: u16 = 1 << 3;
pub const I5: u16 = 1 << 4;
pub const I6: u16 = 1 << 5;
pub const I7: u16 = 1 << 6;
pub const I8: u16 = 1 << 7;
pub const I12: u16 = 1 << 8;
pub const I13: u16 = 1 << 9;

pub const NAMES: [&str; 10] = ["I1", "I2", "I3", "I4", "I5", "I6", "I7", "I8", "I12", "I13"];

pub fn names_of(broken: u16) -> Vec<&'static str> {
    let bits = NAMES.iter().enumerate().filter(|(i, _)| broken & (1 << i) != 0);
    bits.map(|(_, name)| *name).collect()
}

impl Model {
    /// Returns the invariants that this decision would violate with an entity's first DELETE, given
    /// the state that the operator read.
    pub fn first_delete_violations(
        &self,
        state: &State,
        of: usize,
        observed: &Observation,
        work: &Work,
    ) -> u16 {
        let request = self.request(observed.request);
        let status = request.status.clone().unwrap_or_default();
        let plan = status.plan.unwrap_or_default();
        let Some(head) = plan.head.clone() else { return I1 | I2 };
        let mut violated = 0;
        let mut check = |invariant: u16, holds: bool| violated |= if holds { 0 } else { invariant };

        // I1: every deleted object is in the plan, and the digest matches the plan.
        let recomputed = digest(&head, &plan.entities);
        check(I1, plan.digest.as_ref() == Some(&recomputed));
        let mut uids: BTreeSet<&str> = plan.entities.iter().flat_map(uids).collect();
        // For an App, the plan has a digest of the applied objects instead of their UIDs.
        let sites: Vec<_> = observed.sites.iter().flatten().map(|id| self.site(*id)).collect();
        let planned = |app: &&App| plan.entities.iter().any(|e| Some(&e.uid) == app.uid().as_ref());
        let apps = sites.iter().flat_map(|site| &site.apps).filter(planned);
        uids.extend(apps.flat_map(apps::uids));
        for effect in &work.decision.effects {
            if let Effect::Purge(_, step) = effect
                && step.is_delete()
            {
                check(I1, uids.contains(uid(step)));
            }
        }
        let next = crate::reconcile::next(&plan.entities);
        let Some(entity) = next else { return violated | I1 };
        let site = index(&entity.name);
        // I13: no DELETE, not even a later one, is decided while the Site has a legal hold.
        // Only the finalizer of an entity that has nothing left may still be removed.
        if let Some(live) = observed.sites[site]
            .map(|id| self.site(id))
            .filter(|it| it.site.spec.legal_hold.is_some())
        {
            let destroys = |effect: &Effect| match effect {
                Effect::Purge(_, Step::FinishSite(..)) => !live.namespaces.is_empty(),
                Effect::Purge(_, Step::FinishApp(..)) if self.scope.apps => live
                    .apps
                    .iter()
                    .filter(planned)
                    .any(|app| !apps::objects(&live, app).is_empty()),
                Effect::Purge(_, step) => step.is_delete(),
                _ => false,
            };
            check(I13, !work.decision.effects.iter().any(destroys));
        }
        if state.ghost.first_delete[site] != NEVER {
            return violated;
        }

        // The stricter of the planned policy and the current policy applies.
        let now = spec(observed.env.policy, &self.scope.policy);
        let policies = [head.policy.clone(), now.unwrap_or_else(DeletionPolicySpec::built_in)];
        let max = |of: fn(&DeletionPolicySpec) -> i64| policies.iter().map(of).max().unwrap_or(0);
        let min = |of: fn(&DeletionPolicySpec) -> i64| policies.iter().map(of).min().unwrap_or(0);

        // I2: enough distinct users, other than the requester Rita, really approved this digest.
        let votes = self.votes(state.ghost.votes);
        let approvers = votes.iter().filter(|(who, what)| *who != "rita" && *what == recomputed);
        check(I2, approvers.count() as i64 >= max(|p| p.quorum.approvals));

        // I3: every entity was really held for the whole retention window.
        let window = head.retention_seconds.max(max(|p| p.retention.minimum_seconds));
        let held = i64::from(state.ghost.held[of]) * TICK;
        let passed = observed.env_time(state) - held;
        check(I3, state.ghost.held[of] != NEVER && passed >= window);

        // I4: Alertmanager was healthy, and no alert was firing.
        let has_alertmanager = policies.iter().any(|p| p.alerts.is_some());
        check(I4, !has_alertmanager || observed.env.source == AlertState::Clear);
        let bare =
            |p: &DeletionPolicySpec| p.environment == Environment::Production && p.alerts.is_none();
        check(I12, !policies.iter().any(bare));

        // I5: this purge stays within both the rolling limit and the limit per request.
        let span = min(|p| -p.blast_radius.rolling.window_seconds).abs();
        let recent = |started: &&u8| {
            **started != NEVER && observed.env_time(state) - i64::from(**started) * TICK < span
        };
        let recent_purges = state.ghost.first_delete.iter().filter(recent).count() as i64;
        check(I5, recent_purges < min(|p| p.blast_radius.rolling.max_entities));
        let planned = plan.entities.len() as i64;
        check(
            I5,
            planned <= min(|p| p.blast_radius.max_entities.min(p.blast_radius.hard_max_entities)),
        );

        // I6: a verified backup is in the store, matches the live Site and outlives the purge.
        // Every volume is retained.
        let live = observed.sites[site].map(|id| self.site(id));
        check(
            I6,
            live.as_deref().is_some_and(|live| {
                let keep = observed.env_time(state) + max(|p| p.backup.keep_seconds) - 60;
                self.is_safe(live, observed.env.content[site], keep)
            }),
        );
        // I12: the store is available, and a verified backup exists.
        check(I12, observed.env.store);
        check(I12, live.as_deref().is_some_and(|l| l.backups.iter().any(|b| b.is_verified())));

        // I7: the request was not cancelled, deleted or rejected.
        let rejected = |k: &String| k.starts_with(names::REJECTION_PREFIX);
        let annotations = request.metadata.annotations.iter().flatten();
        let ends = request.spec.cancel
            || request.metadata.deletion_timestamp.is_some()
            || annotations.map(|(k, _)| k).any(rejected);
        check(I7, !ends);
        violated
    }

    fn is_safe(&self, live: &SiteFacts, content: u8, keep: i64) -> bool {
        live.backups.last().is_some_and(|b| {
            b.is_verified()
                && is_stored(b)
                && b.status.as_ref().and_then(|s| s.digest.as_deref())
                    == Some(&format!("c{content}"))
                && b.spec.keep_until_time.is_some_and(|until| until >= at(keep))
        }) && LiveEntity::Site(live).unretained().is_none()
    }

    /// Returns the invariants that the final state `end` violates. It was reached from `before`
    /// without further faults.
    pub fn final_violations(&self, before: &State, end: &State) -> u16 {
        let mut broken = end.ghost.broken & I8;
        let mut given_up = [false; SITES.len()];
        for of in 0..self.scope.requests.len() {
            let Some(id) = end.requests[of] else { continue };
            let request = self.request(id);
            let status = request.status.clone().unwrap_or_default();
            let state = status.state.unwrap_or(RequestState::Planning);
            if !state.is_final()
                || request.metadata.finalizers.as_ref().is_some_and(|f| !f.is_empty())
            {
                broken |= I8;
            }
            let plan = status.plan.unwrap_or_default();
            let (digest, entities) = (plan.digest, plan.entities);
            let quorum = plan.head.map_or(0, |head| head.policy.quorum.approvals);
            for entity in &entities {
                let site = index(&entity.name);
                let own = entity.uid.ends_with(&format!("-{}", end.ghost.age[site]));
                let started = own && end.ghost.first_delete[site] != NEVER;
                // A cancel gives up a purge that a legal hold has stopped. The request must still record the damage.
                given_up[site] |= started
                    && state == RequestState::Cancelled
                    && self.scope.kinds.contains(&Fault::LegalHold)
                    && entity.phase == EntityPhase::Released
                    && entity.purged_time.is_some();
                let recorded = entity.phase == EntityPhase::Purged || given_up[site];
                let nothing = matches!(state, RequestState::Refused | RequestState::Expired);
                let all = state == RequestState::Completed;
                if own && started != recorded || started && nothing || own && all && !recorded {
                    broken |= I8;
                }
                // I2: the finished request still records its approvers.
                let by = entity.approved_digest.as_ref().or(digest.as_ref());
                let approvers = status.approvals.iter().filter(|a| Some(&a.digest) == by).count();
                if own && started && recorded && (approvers as i64) < quorum {
                    broken |= I2;
                }
            }
        }
        for (site, is_given_up) in given_up.into_iter().enumerate() {
            let started = end.ghost.first_delete[site] != NEVER;
            match end.sites[site] {
                Some(live) if is_given_up => {
                    let live = self.site(live);
                    let is_held = live.site.status.as_ref().is_some_and(|it| it.deletion.is_some());
                    if is_held || LiveEntity::Site(&live).unretained().is_some() {
                        broken |= I8;
                    }
                }
                None if is_given_up => broken |= I8,
                Some(live) if started && self.scope.apps => {
                    // The rest of the App's Site must remain.
                    let wanted = apps::without_app(&self.site(end.ghost.wanted[site]));
                    if self.normalized_site(live) != self.put_site(wanted) {
                        broken |= I8;
                    }
                }
                Some(_) if started => broken |= I8,
                Some(live) if self.normalized_site(live) != end.ghost.wanted[site] => {
                    broken |= I7;
                }
                Some(_) => {}
                None if before.sites[site].is_some() && !started => broken |= I1,
                None => {}
            }
            // I7: no purge starts after a cancellation.
            let of = self.scope.requests.iter().position(|sites| sites.contains(&site));
            let cancelled = of.and_then(|of| before.requests[of]).is_some_and(|id| {
                let request = self.request(id);
                request.spec.cancel || request.metadata.deletion_timestamp.is_some()
            });
            if cancelled && started && before.ghost.first_delete[site] == NEVER {
                broken |= I7;
            }
        }
        broken
    }
}

impl Model {
    /// Cached form of `without_operator_state` for an interned Site.
    fn normalized_site(&self, id: Id) -> Id {
        if let Some(known) = self.normalized_sites.borrow().get(&id) {
            return *known;
        }
        let new = self.put_site(without_operator_state(&self.site(id)));
        self.normalized_sites.borrow_mut().insert(id, new);
        new
    }
}

impl Observation {
    /// The true time of the read, in seconds.
    fn env_time(&self, state: &State) -> i64 {
        state.env.seconds()
    }
}

fn uids(entity: &PlanEntity) -> impl Iterator<Item = &str> {
    let namespaces = entity.namespaces.iter().map(|n| n.uid.as_str());
    let apps = entity.apps.iter().map(|a| a.uid.as_str());
    namespaces.chain(apps).chain([entity.uid.as_str()])
}

fn uid(step: &Step) -> &str {
    match step {
        Step::DeleteApp(_, e)
        | Step::FinishApp(_, e, _)
        | Step::DeleteNamespace(e)
        | Step::DeleteSite(e)
        | Step::FinishSite(e, _) => &e.uid,
        Step::DeleteObject(object, _) => &object.precondition.uid,
        _ => "",
    }
}
