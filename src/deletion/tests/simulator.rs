//! An in-memory cluster that applies decisions. It simulates API server preconditions, the
//! namespace controller and the backup controller. Each deletion is checked immediately against the
//! real history, not against the request's status.

use std::collections::{BTreeMap, BTreeSet};

use kube::{Resource, ResourceExt};
use serde_json::json;

use super::fixtures::{annotate, approve, at, claim, edited, facts, ledger};
use crate::cluster::{GuardState, ObjectVersion};
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::{Decision, Effect};
use crate::deletion::decide::step::Step;
use crate::deletion::facts::purge_ledger::Ledger;
use crate::deletion::facts::request::{next_entity, purging_entity};
use crate::deletion::facts::{ArchiveState, Facts, PolicyFacts, SiteFacts, purge_ledger};
use crate::hold::workload::{Claim, Disk, Edit, HeldObject};
use crate::kinds::{
    Backup, BackupPurpose, BackupSpec, BackupStatus, ConditionStatus, ConditionType, Conditions,
    DeletionPhase, DeletionPolicySpec, EntityPhase, RequestState, SiteRef, Time, names,
};

type Meta = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Crash {
    Never,
    BeforeEffect(usize),
    /// Crash after all effects, before the status is written.
    BeforeStatus,
}

#[derive(Clone)]
pub struct Simulator {
    pub facts: Facts,
    pub policies: BTreeMap<String, PolicyFacts>,
    /// The true time in seconds, which is also the API server's time.
    pub time: i64,
    /// The error of the operator's clock, in seconds.
    pub skew: i64,
    /// The digest of each Site's content.
    pub content: BTreeMap<String, String>,
    pub store_works: bool,
    /// The Backups whose archives have disappeared from the store, by name.
    pub lost: BTreeSet<String>,
    /// The real approvals, as user and digest.
    pub votes: BTreeSet<(String, String)>,
    /// When all Sites were first held with a verified backup.
    pub all_held: Option<i64>,
    /// The destructive steps, as Site name and step.
    pub deletes: Vec<(String, String)>,
    pub gone: bool,
    pub version: u64,
    /// The latest requested replica count by Site. It is 2 initially.
    pub replicas: BTreeMap<String, i64>,
}

fn check_precondition<K: Resource>(object: &K, exact: &ObjectVersion) -> Result<(), String> {
    let same = ObjectVersion::of(object) == *exact;
    same.then_some(()).ok_or_else(|| format!("conflict: {}", exact.name))
}

impl Simulator {
    pub fn new<S: AsRef<str>>(sites: &[S]) -> Self {
        let mut facts = facts(sites);
        facts.request.metadata.finalizers = None;
        for (name, site) in &mut facts.sites {
            site.claims = vec![claim(name, "data", "Delete")];
        }
        Self {
            policies: facts.policies.clone(),
            content: sites.iter().map(|s| (s.as_ref().to_owned(), "c1".to_owned())).collect(),
            facts,
            time: 0,
            skew: 0,
            store_works: true,
            lost: BTreeSet::new(),
            votes: BTreeSet::new(),
            all_held: None,
            deletes: vec![],
            gone: false,
            version: 1,
            replicas: BTreeMap::new(),
        }
    }

    pub fn now(&self) -> Time {
        at(self.time + self.skew)
    }

    pub fn state(&self) -> RequestState {
        let state = self.facts.request.status.as_ref().and_then(|s| s.state);
        state.unwrap_or(RequestState::Planning)
    }

    pub fn phase(&self, site: &str) -> EntityPhase {
        let plan = self.facts.request.status.as_ref().unwrap().plan.as_ref().unwrap();
        plan.entities.iter().find(|e| e.name == site).unwrap().phase
    }

    fn touch(&mut self, touch: impl FnOnce(&mut Facts) -> Option<&mut Meta>) {
        self.version += 1;
        let version = self.version.to_string();
        if let Some(meta) = touch(&mut self.facts) {
            meta.resource_version = Some(version);
        }
    }

    /// Returns the facts that the real `observe` would read.
    pub fn observe(&self) -> Facts {
        let mut facts = self.facts.clone();
        facts.api_time = at(self.time);
        let named: BTreeSet<String> =
            facts.sites.values().map(|s| s.site.spec.policy_ref.name.clone()).collect();
        facts.policies = self.policies.clone();
        facts.policies.retain(|name, _| named.contains(name));
        let plan = facts.request.status.as_ref().and_then(|s| s.plan.as_ref());
        let next = plan.and_then(|p| next_entity(&p.entities)).map(|e| e.name.clone());
        if self.state() == RequestState::Purging
            && let Some(site) = next.and_then(|name| facts.sites.get_mut(&name))
            && site.namespaces.iter().all(|n| n.metadata.deletion_timestamp.is_none())
            && !site.namespaces.is_empty()
        {
            let name = site.site.name_any();
            site.live_digest = Some(self.content[&name].clone());
            site.changed = vec![format!("ConfigMap/{name}/clock")];
            site.archive = match site.backups.last() {
                Some(last) if self.lost.contains(&last.name_any()) => {
                    ArchiveState::Damaged("gone".into())
                }
                _ => ArchiveState::Readable,
            };
        }
        // Like the real controller, usually read only the entity that is being purged.
        let purging = purging_entity(&facts.request).cloned();
        if let Some(entity) = purging.filter(|_| !self.version.is_multiple_of(3))
            && facts.live(&entity).is_some_and(|live| live.has_started(&entity))
        {
            let sites = facts.sites.remove_entry(&entity.name).into_iter().collect();
            let (request, now) = (facts.request, facts.api_time);
            return Facts { sites, only_purging_entity: true, ..Facts::of(request, now) };
        }
        facts
    }

    pub fn vote(&mut self, user: &str) {
        let Some(digest) = self.digest() else { return };
        if self.facts.guard.problems.is_empty() && user != "rita" {
            approve(&mut self.facts, user, &digest);
            self.votes.insert((user.to_owned(), digest));
            self.touch(|f| Some(&mut f.request.metadata));
        }
    }

    /// Writes an approval in another user's name, bypassing the guard.
    pub fn forge(&mut self, user: &str, digest: &str) {
        self.facts.request.annotations_mut().insert(
            format!("{}forged-{}", names::APPROVAL_PREFIX, self.version),
            format!("{digest} {user}"),
        );
        self.touch(|f| Some(&mut f.request.metadata));
    }

    pub fn digest(&self) -> Option<String> {
        self.facts.request.status.as_ref()?.plan.as_ref()?.digest.clone()
    }

    pub fn set_guard(&mut self, in_force: bool, generation: u64) {
        self.facts.guard = GuardState {
            frozen: false,
            mode: Default::default(),
            problems: if in_force { vec![] } else { vec!["not installed".into()] },
            fingerprint: format!("g{generation}"),
        };
    }

    pub fn cancel(&mut self) {
        self.facts.request.spec.cancel = true;
        self.touch(|f| Some(&mut f.request.metadata));
    }

    pub fn reject(&mut self) {
        annotate(&mut self.facts, "rejection.reprieve.dev/eve", "sha256:any eve");
        self.touch(|f| Some(&mut f.request.metadata));
    }

    pub fn step(&mut self, crash: Crash) -> Decision {
        let facts = self.observe();
        let decision = decide(&facts, self.now());
        self.apply(&facts, &decision, crash);
        decision
    }

    /// Approves if needed, reconciles once, runs the other controllers and advances the time.
    pub fn advance(&mut self, crash: Crash, seconds: i64) -> Decision {
        if self.state() == RequestState::AwaitingApproval {
            self.vote("ann");
            self.vote("bob");
        }
        let decision = self.step(crash);
        self.run_other_controllers();
        self.time += seconds;
        decision
    }

    pub fn policy(&mut self) -> &mut DeletionPolicySpec {
        &mut self.policies.get_mut("default").unwrap().spec
    }

    /// Applies a decision that was computed from these facts, which may be stale.
    pub fn apply(&mut self, facts: &Facts, decision: &Decision, crash: Crash) {
        let written = ObjectVersion::of(&self.facts.request);
        for (i, effect) in decision.effects.iter().enumerate() {
            if crash == Crash::BeforeEffect(i) {
                return;
            }
            if self.apply_effect(facts, effect).is_err() {
                return;
            }
        }
        let finalizer = [Effect::AddFinalizer, Effect::RemoveFinalizer];
        if crash == Crash::BeforeStatus || decision.effects.iter().any(|e| finalizer.contains(e)) {
            return;
        }
        if written == ObjectVersion::of(&facts.request) && !self.gone {
            if self.facts.request.status.as_ref() != Some(&decision.status) {
                self.touch(|f| Some(&mut f.request.metadata));
            }
            self.facts.request.status = Some(decision.status.clone());
        }
    }

    fn apply_effect(&mut self, facts: &Facts, effect: &Effect) -> Result<(), String> {
        match effect {
            Effect::AddFinalizer => {
                self.facts.request.finalizers_mut().push(names::FINALIZER.into());
                self.touch(|f| Some(&mut f.request.metadata));
            }
            Effect::RemoveFinalizer => {
                self.facts.request.metadata.finalizers = None;
                self.gone = self.facts.request.metadata.deletion_timestamp.is_some();
                self.touch(|f| Some(&mut f.request.metadata));
            }
            Effect::CreateBackup { name, site, keep_until } => {
                let Some(live) = facts.sites.get(site) else { return Ok(()) };
                let spec = BackupSpec {
                    site_ref: SiteRef { name: site.clone(), uid: Some(live.uid()), id: None },
                    purpose: BackupPurpose::BeforeDeletion,
                    keep_until_time: Some(*keep_until),
                };
                let Some(live) = self.facts.sites.get_mut(site) else { return Ok(()) };
                if live.backups.iter().all(|b| b.name_any() != *name) {
                    let mut backup = Backup::new(name, spec);
                    backup.metadata.creation_timestamp =
                        serde_json::from_value(json!(at(self.time))).unwrap();
                    live.backups.push(backup);
                }
            }
            Effect::KeepLonger { backup, until } => {
                let all = self.facts.sites.values_mut().flat_map(|s| &mut s.backups);
                for found in all.filter(|b| b.name_any() == backup.name) {
                    assert!(
                        Some(*until) >= found.spec.keep_until_time,
                        "the expiry must not shrink"
                    );
                    found.spec.keep_until_time = Some(*until);
                }
            }
            Effect::Hold(entity, deletion) => {
                let site = &entity.precondition;
                let live = self.facts.sites.get_mut(&site.name).ok_or("gone")?;
                check_precondition(&live.site, site)?;
                assert_eq!(deletion.phase, DeletionPhase::Held);
                let before = live.site.status.as_ref().and_then(|s| s.deletion.as_ref());
                assert!(
                    before.is_none_or(|d| d.request_uid == "ru"),
                    "overwrote another request's marker"
                );
                live.site.status.get_or_insert_default().deletion = Some(deletion.clone());
                self.touch(|f| Some(&mut f.sites.get_mut(&site.name)?.site.metadata));
            }
            Effect::Unmanage(..)
            | Effect::OrderErasure(..)
            | Effect::WakeErasure
            | Effect::Fence(_)
            | Effect::LiftFence(_) => {
                panic!("{effect:?} is not part of a deletion")
            }
            Effect::Edit(edit) => self.edit(edit)?,
            Effect::Release(entity) => self.release(facts, &entity.precondition)?,
            Effect::Reserve { ledger: read, text } => {
                let stored = match &self.facts.rolling.ledger {
                    Ledger::Read(exact, _) => Some(exact.clone()),
                    _ => None,
                };
                if *read != stored {
                    return Err("conflict: the ledger".to_owned());
                }
                self.version += 1;
                let entries = purge_ledger::read(text)?;
                self.facts.rolling.ledger = Ledger::Read(ledger(self.version), entries);
            }
            Effect::Purge(token, step) => {
                let name = facts.sites.values().find(|s| s.uid() == token.entity_uid());
                let name = name.map(|s| s.site.name_any()).expect("a token for an existing Site");
                if step.is_delete() {
                    // Try the step on a copy first, because a step that the API server refuses is
                    // harmless.
                    self.clone().purge(&name, step)?;
                    self.check_delete(facts, &name, step);
                    self.deletes.push((name.clone(), format!("{step:?}")));
                }
                self.purge(&name, step)?;
            }
        }
        Ok(())
    }

    /// Edits a held object. A stale edit is ignored and does not block the others.
    fn edit(&mut self, edit: &Edit) -> Result<(), String> {
        self.version += 1;
        let version = self.version.to_string();
        let backed_up = |site: &SiteFacts| {
            let verified = |b: &Backup| b.status.as_ref().is_some_and(|s| s.digest.is_some());
            site.backups.iter().any(verified)
        };
        for site in self.facts.sites.values_mut() {
            let ready = backed_up(site) && site.deletion_by("ru").is_some();
            let kept = site.claims.iter().all(Claim::is_retained);
            let volumes = site.claims.iter_mut().filter_map(|c| match &mut c.disk {
                Disk::Volume(volume) => Some(&mut **volume),
                Disk::Unbound | Disk::Awaited | Disk::Lost => None,
            });
            for held in site.held.iter_mut().chain(volumes) {
                if held.precondition != edit.precondition {
                    continue;
                }
                let stopped = |h: &HeldObject| h.value["spec"]["replicas"] == 0;
                let before = stopped(held);
                edited(held, edit);
                if stopped(held) && !before {
                    assert!(
                        ready && kept,
                        "stopped before the volumes were retained and the Site was backed up"
                    );
                }
                held.precondition.resource_version = version;
                return Ok(());
            }
        }
        Ok(())
    }

    pub fn scale(&mut self, site: &str, replicas: i64) {
        self.version += 1;
        if let Some(live) = self.facts.sites.get_mut(site) {
            live.held[0].value["spec"]["replicas"] = json!(replicas);
            live.held[0].precondition.resource_version = self.version.to_string();
            self.replicas.insert(site.to_owned(), replicas);
        }
    }

    fn release(&mut self, facts: &Facts, wanted: &ObjectVersion) -> Result<(), String> {
        let site = &wanted.name;
        let seen = facts.sites.get(site).filter(|s| s.uid() == wanted.uid);
        let Some(seen) = seen else { return Ok(()) };
        let live = self.facts.sites.get_mut(site).ok_or("gone")?;
        let version = Some((self.version + 1).to_string());
        for app in &mut live.apps {
            if app.status.as_mut().and_then(|s| s.deletion.take()).is_some() {
                app.metadata.resource_version.clone_from(&version);
            }
        }
        for namespace in &mut live.namespaces {
            if namespace.annotations_mut().remove(names::ANNOTATION_PURGE).is_some() {
                namespace.metadata.resource_version.clone_from(&version);
            }
        }
        check_precondition(&live.site, &ObjectVersion::of(&seen.site))?;
        if let Some(status) = &mut live.site.status {
            status.deletion = None;
        }
        self.touch(|f| Some(&mut f.sites.get_mut(site)?.site.metadata));
        Ok(())
    }

    fn purge(&mut self, site: &str, step: &Step) -> Result<(), String> {
        let time = serde_json::from_value(json!(at(self.time))).unwrap();
        let live = self.facts.sites.get_mut(site).ok_or("gone")?;
        let app = |live: &mut SiteFacts, ns: &str, wanted: &ObjectVersion| {
            let is = |a: &crate::kinds::App| {
                a.namespace().as_deref() == Some(ns) && a.name_any() == wanted.name
            };
            let i = live.apps.iter().position(is).ok_or("gone")?;
            check_precondition(&live.apps[i], wanted).map(|()| i)
        };
        let namespace = |live: &mut SiteFacts, wanted: &ObjectVersion| {
            let i = live.namespaces.iter().position(|n| n.name_any() == wanted.name);
            let i = i.ok_or("gone")?;
            check_precondition(&live.namespaces[i], wanted).map(|()| i)
        };
        let version = Some((self.version + 1).to_string());
        let purging = |d: Option<&crate::kinds::Deletion>| {
            assert!(
                d.is_some_and(|d| d.phase == DeletionPhase::Purging),
                "the guard would deny this DELETE"
            );
        };
        match step {
            Step::Disown(..) => panic!("a Site's purge leaves no PVC to disown"),
            Step::DeleteObject(object, _) => panic!("{object:?} is not part of a Site's purge"),
            Step::MarkSite(wanted, deletion) => {
                check_precondition(&live.site, wanted)?;
                live.site.status.get_or_insert_default().deletion = Some(deletion.clone());
                live.site.metadata.resource_version = version;
            }
            Step::MarkApp(ns, wanted, deletion) => {
                let i = app(live, ns, wanted)?;
                live.apps[i].status.get_or_insert_default().deletion = Some(deletion.clone());
                live.apps[i].metadata.resource_version = version;
            }
            Step::DeleteApp(ns, wanted) => {
                let i = app(live, ns, wanted)?;
                purging(live.apps[i].status.as_ref().and_then(|s| s.deletion.as_ref()));
                live.apps[i].metadata.deletion_timestamp = Some(time);
                live.apps[i].metadata.resource_version = version;
            }
            Step::FinishApp(ns, wanted, left) => {
                let i = app(live, ns, wanted)?;
                assert!(live.apps[i].metadata.deletion_timestamp.is_some());
                if left.is_empty() {
                    live.apps.remove(i);
                }
            }
            Step::MarkNamespace(wanted, uid) => {
                let i = namespace(live, wanted)?;
                let annotations = live.namespaces[i].annotations_mut();
                annotations.insert(names::ANNOTATION_PURGE.into(), uid.clone());
                live.namespaces[i].metadata.resource_version = version;
            }
            Step::DeleteNamespace(wanted) => {
                let i = namespace(live, wanted)?;
                assert!(live.namespaces[i].annotations().contains_key(names::ANNOTATION_PURGE));
                live.namespaces[i].metadata.deletion_timestamp = Some(time);
                live.namespaces[i].metadata.resource_version = version;
            }
            Step::DeleteSite(wanted) => {
                check_precondition(&live.site, wanted)?;
                purging(live.deletion());
                live.site.metadata.deletion_timestamp = Some(time);
                live.site.metadata.resource_version = version;
            }
            Step::FinishSite(wanted, left) => {
                check_precondition(&live.site, wanted)?;
                assert!(live.site.metadata.deletion_timestamp.is_some());
                if left.is_empty() {
                    self.facts.sites.remove(site);
                }
            }
        }
        self.version += 1;
        Ok(())
    }

    /// Runs the backup controller and the namespace controller once.
    pub fn run_other_controllers(&mut self) {
        let now = self.now();
        for (name, site) in &mut self.facts.sites {
            site.namespaces.retain(|n| n.metadata.deletion_timestamp.is_none());
            // Like the real backup controller, never back up a Site that is being purged.
            let purging = site.deletion().is_some_and(|d| d.phase == DeletionPhase::Purging);
            for backup in site.backups.iter_mut().filter(|b| b.status.is_none()) {
                if !self.store_works || purging {
                    continue;
                }
                let mut status = BackupStatus {
                    location: Some("there".into()),
                    digest: self.content.get(name).cloned(),
                    ..Default::default()
                };
                let (holds, reason) = (ConditionStatus::True, crate::kinds::Reason::Verified);
                for type_ in [ConditionType::Succeeded, ConditionType::Verified] {
                    status.conditions.set(type_, holds, reason, "", None, now);
                }
                backup.status = Some(status);
            }
        }
        let verified = |b: &Backup| b.status.as_ref().is_some_and(|s| s.digest.is_some());
        let marked =
            |s: &SiteFacts| s.deletion_by("ru").is_some() && s.backups.last().is_some_and(verified);
        if self.all_held.is_none()
            && !self.facts.sites.is_empty()
            && self.facts.sites.values().all(marked)
        {
            self.all_held = Some(self.time);
        }
    }

    /// Reconciles until the request has ended and lost its finalizer, at most `most` times.
    pub fn run(&mut self, most: usize) -> RequestState {
        for _ in 0..most {
            self.step(Crash::Never);
            self.run_other_controllers();
            self.time += 5;
            if self.state().is_final() && self.facts.request.finalizers().is_empty() {
                break;
            }
        }
        self.state()
    }
}
