//! Models one reconcile: the facts that an operator reads, the real `decide` call, and the
//! resulting writes in the order of `src/deletion/act.rs`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};
use reprieve::cluster::{EntityRef, GuardState, ObjectVersion};
use reprieve::deletion::decide::decide;
use reprieve::deletion::decide::decision::Effect;
use reprieve::deletion::facts::purge_ledger::{Ledger, RollingFacts};
use reprieve::deletion::facts::request::purging_entity;
use reprieve::deletion::facts::{ArchiveState, Facts, OpenRequest, PriorPurge, SiteFacts};
use reprieve::kinds::{
    App, Deletion, DeletionRequest, EntityPhase, PlanEntity, RequestState, Site, TargetKind,
    condition_reasons, names,
};

use crate::apps;
use crate::mutants::falsify;
use crate::objects::{SITES, alert_responses, at, is_stored, normalize_status, policies};
use crate::pool::Id;
use crate::state::{Env, Work, Write, deletes};
use crate::world::Model;

/// The inputs of a reconcile, and the times at which they were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Observation {
    pub request_index: usize,
    /// The request and the Sites, as they were read.
    pub request: Id,
    pub sites: [Option<Id>; 2],
    /// All requests, which the scope gate checks for overlaps.
    pub others: [Option<Id>; 2],
    pub env: Env,
    /// When Alertmanager was queried, by the operator's clock.
    pub queried: i64,
    /// The true time of that query. Alertmanager's clock is always correct.
    pub queried_at: i64,
    pub api_time: i64,
    pub ledger: Option<Id>,
    /// The operator's clock when it decides.
    pub now: i64,
}

impl Model {
    /// Returns the interned decision and writes for these inputs.
    pub fn work(&self, mut observation: Observation) -> Id {
        // Clear the inputs that are not read in this state, so that more decisions are cached.
        let request = self.request(observation.request);
        if request.status.as_ref().and_then(|s| s.state) != Some(RequestState::Purging) {
            observation.env.content = [0; 2];
            observation.env.store = true;
            observation.ledger = None;
        }
        observation.env.time = 0;
        if let Some(id) = self.decided.borrow().get(&observation) {
            return *id;
        }
        let mut now = observation.now;
        let mut facts = self.facts(&observation);
        if let Some(mutant) = self.scope.mutant {
            falsify(mutant, &mut facts, &mut now);
        }
        let mut decision = decide(&facts, at(now));
        for condition in &decision.status.conditions {
            let known = condition_reasons("DeletionRequest", &condition.type_);
            let known = known.iter().any(|reason| reason.as_str() == condition.reason);
            assert!(known, "src/kinds/condition_reasons.rs does not list {condition:?}");
        }
        decision.status = normalize_status(&decision.status);
        decision.events.clear();
        let writes = self.writes(
            &facts,
            &decision.effects,
            request.status.as_ref() != Some(&decision.status),
        );
        let deletes = decision.effects.iter().any(deletes);
        let id = self.works.borrow_mut().put(Work { writes, decision, deletes });
        self.decided.borrow_mut().insert(observation, id);
        id
    }

    /// Builds the facts that `src/deletion/observe` would read.
    pub fn facts(&self, observation: &Observation) -> Facts {
        let request = (*self.request(observation.request)).clone();
        let status = request.status.clone().unwrap_or_default();
        let state = status.state.unwrap_or(RequestState::Planning);
        let open = state.is_dry_run();
        let rejected = request.annotations().keys().any(|k| k.starts_with(names::REJECTION_PREFIX));
        let ends = open
            && (request.spec.cancel || request.meta().deletion_timestamp.is_some() || rejected);
        let env = observation.env;
        let mut facts = Facts::of(request, at(observation.api_time));
        if state.is_final() || ends {
            return facts;
        }
        let live = observation.sites.iter().flatten().map(|id| (*self.site(*id)).clone());
        facts.sites = live.map(|site| (site.site.name_any(), site)).collect();
        let ids = facts.request.spec.target.ids.clone();
        let planned = status.plan.as_ref().map_or(&[][..], |plan| &plan.entities);
        let next = next(planned).filter(|_| state == RequestState::Purging);
        if self.scope.apps {
            let requested = |app: &App| ids.contains(&app.spec.id);
            let content = |site: &str| env.content[index(site)];
            facts.apps = apps::read(&facts.sites, requested, next, content);
            let apps = &facts.apps;
            facts.sites.retain(|name, _| apps.values().any(|app| app.site == *name));
        } else if open {
            facts.sites.retain(|_, s| ids.contains(&s.site.spec.id));
        } else {
            facts.sites.retain(|name, _| planned.iter().any(|e| e.name == *name));
        }
        if let Some(entity) = purging_entity(&facts.request).cloned()
            && facts.live(&entity).is_some_and(|live| live.has_started(&entity))
        {
            facts.only_purging_entity = true;
            return facts;
        }
        if open {
            let sites = facts.sites.values().filter(|_| !self.scope.apps);
            let sites = sites.map(|s| (&s.site.spec.id, holder(TargetKind::Site, s.site.meta())));
            let apps = facts.apps.values();
            let apps = apps.map(|a| (&a.app.spec.id, holder(TargetKind::App, a.app.meta())));
            for (id, holder) in sites.chain(apps) {
                facts.holders.entry(id.clone()).or_default().push(holder);
            }
            facts.sites.values_mut().for_each(|site| site.backups.clear());
            facts.others = self.others(observation);
        }
        facts.policies = policies(env.policy, &self.scope.policy);
        facts.guard = GuardState {
            frozen: false,
            mode: Default::default(),
            problems: if env.guard {
                vec![]
            } else {
                vec!["the guard is not installed".to_owned()]
            },
            fingerprint: format!("g{}", env.generation),
        };
        if let Some(next) = next
            && let Some(site) = facts.sites.get_mut(&next.name)
        {
            read_digest(site, env.content[index(&next.name)]);
        }
        if let Some(next) = next.filter(|e| env.store && (e.wave.is_some() || self.scope.apps))
            && let Some(site) = facts.sites.get_mut(SITES[index(&next.name)])
        {
            read_archive(site);
        }
        // The store's ledger is read for the next entity, until its first DELETE.
        if !env.store
            && let Some(next) = next
            && facts.live(next).is_some_and(|live| !live.has_started(next))
        {
            facts.prior_purge = PriorPurge::Unknown("the store is unavailable".to_owned());
        }
        if let Some(head) = status.plan.as_ref().and_then(|p| p.head.as_ref()) {
            let current = facts.policies[names::DEFAULT_POLICY].spec.alerts.as_ref();
            let alerts = head.policy.alerts.as_ref().or(current);
            facts.alerts =
                alert_responses(env.source, alerts, observation.queried, observation.queried_at);
        }
        if state == RequestState::Purging {
            facts.rolling = RollingFacts {
                ledger: match observation.ledger {
                    Some(id) => Ledger::Read(ledger_version(), (*self.ledger(id)).clone()),
                    None => Ledger::Missing(None),
                },
                fleet: 10,
            };
        }
        facts
    }

    fn others(&self, observation: &Observation) -> Vec<OpenRequest> {
        let other = observation.others[1 - observation.request_index].map(|id| self.request(id));
        other.iter().filter_map(|it| OpenRequest::of(it)).collect()
    }

    /// Lists the writes for these effects in order, followed by the status write.
    fn writes(&self, facts: &Facts, effects: &[Effect], status: bool) -> Vec<Write> {
        let mut writes = vec![];
        for effect in effects {
            match effect {
                // An App has no parts to unmark.
                Effect::Release(entity) if entity.namespace.is_some() => {
                    writes.push(Write::Unmark(0, entity.precondition.clone()));
                }
                Effect::Release(entity) => {
                    let live = facts.sites.get(&entity.precondition.name);
                    if let Some(live) = live.filter(|s| s.uid() == entity.precondition.uid) {
                        writes.extend(release(live, &facts.request_uid()));
                    }
                }
                Effect::Hold(entity, _) => {
                    let live = facts.sites.get(&entity.precondition.name);
                    if let Some(live) = live.filter(|_| entity.namespace.is_none()) {
                        writes.extend(unmark_parts(live, &facts.request_uid()));
                    }
                    writes.push(Write::Effect(effect.clone()));
                }
                Effect::CreateBackup { site, .. } if !facts.sites.contains_key(site) => {}
                Effect::Purge(token, step) if step.is_last_of(token.entity_uid()) => {
                    writes.extend([Write::RecordPurge, Write::Effect(effect.clone())]);
                }
                effect => writes.push(Write::Effect(effect.clone())),
            }
        }
        if status && !effects.contains(&Effect::RemoveFinalizer) {
            writes.push(Write::Status);
        }
        writes
    }
}

fn holder(kind: TargetKind, meta: &ObjectMeta) -> EntityRef {
    let (name, uid) = (meta.name.clone(), meta.uid.clone());
    let (name, uid) = (name.unwrap_or_default(), uid.unwrap_or_default());
    EntityRef { kind, name, namespace: meta.namespace.clone(), uid }
}

/// The writes of a release. Mirrors `act::release`.
fn release(live: &SiteFacts, request_uid: &str) -> Vec<Write> {
    let mut writes = unmark_parts(live, request_uid);
    if live.deletion_by(request_uid).is_some() {
        writes.push(Write::Unmark(2, ObjectVersion::of::<Site>(&live.site)));
    }
    writes
}

/// The writes that unmark a Site's Apps and namespaces. Mirrors `act::unmark_parts`.
fn unmark_parts(live: &SiteFacts, request_uid: &str) -> Vec<Write> {
    let of = |d: Option<&Deletion>| d.is_some_and(|d| d.request_uid == request_uid);
    let apps = live.apps.iter().filter(|a| of(a.status.as_ref().and_then(|s| s.deletion.as_ref())));
    let mut writes: Vec<Write> = apps.map(|a| Write::Unmark(0, ObjectVersion::of(a))).collect();
    let marked = |n: &&k8s_openapi::api::core::v1::Namespace| {
        n.annotations().get(names::ANNOTATION_PURGE).is_some_and(|u| u == request_uid)
    };
    let namespaces = live.namespaces.iter().filter(marked);
    writes.extend(namespaces.map(|n| Write::Unmark(1, ObjectVersion::of(n))));
    writes
}

/// Sets the digest of the live objects. Mirrors `observe::read_digest`.
fn read_digest(site: &mut SiteFacts, content: u8) {
    let verified = site.backups.last().is_some_and(reprieve::kinds::Backup::is_verified);
    let complete = site.namespaces.iter().all(|n| n.metadata.deletion_timestamp.is_none())
        && site
            .site
            .namespace_names()
            .iter()
            .all(|name| site.namespaces.iter().any(|n| n.name_any() == *name));
    if verified && complete && !site.namespaces.is_empty() {
        site.live_digest = Some(format!("c{content}"));
    }
}

/// Sets the state of the archive, which `observe::archive` reads before the first DELETE.
fn read_archive(site: &mut SiteFacts) {
    site.archive = match site.backups.last().filter(|backup| backup.is_verified()) {
        Some(backup) if is_stored(backup) => ArchiveState::Readable,
        Some(_) => ArchiveState::Damaged("the archive is missing from the store".to_owned()),
        None => ArchiveState::NotRead,
    };
}

/// Returns the entity that is being purged or is next. The invariants need this independently of
/// the operator's code.
pub fn next(entities: &[PlanEntity]) -> Option<&PlanEntity> {
    let done = |e: &&PlanEntity| matches!(e.phase, EntityPhase::Purged | EntityPhase::Released);
    let purging = entities.iter().find(|e| e.phase == EntityPhase::Purging);
    purging.or_else(|| entities.iter().find(|e| !done(e)))
}

pub fn ledger_version() -> ObjectVersion {
    ObjectVersion {
        name: names::LEDGER.to_owned(),
        uid: "ledger".to_owned(),
        resource_version: "1".to_owned(),
    }
}

/// Returns a Site's index from its name or the name of its App.
pub fn index(name: &str) -> usize {
    let site = name.rsplit('-').next();
    SITES.iter().position(|s| Some(*s) == site).expect("a Site of the model")
}

pub fn annotation<'a>(request: &'a DeletionRequest, key: &str) -> Option<&'a str> {
    request.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}
