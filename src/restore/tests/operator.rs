//! Reads the simulated journal as the operator reads the real one, and plans an undo from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use serde_json::{Value, json};

use super::cluster::{Cluster, Data, SITES, data_of};
use super::recovery::{Recovery, Writes};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;
use crate::journal::facts::{Entries, Instance, Origin, Version};
use crate::journal::reversals::{Reversal, hidden_by};
use crate::journal::timeline::entries::{Entry, find, group};
use crate::journal::timeline::event::events_of;
use crate::kinds::{ObjectSelector, Time};
use crate::restore::action::rules::{Archive, Differing, Rules};
use crate::restore::database_fixtures::at;
use crate::restore::undo::changes::reads::Scope;
use crate::restore::undo::changes::recorded::Recorded;
use crate::restore::undo::request::Request;
use crate::restore::undo::{changes, decide, unflagged};
use crate::store::Identity;

#[derive(Default)]
pub struct Plan {
    pub restore: String,
    pub objects: Writes,
    pub has_failed: bool,
    pub refusal: Option<String>,
    pub needs_consent: bool,
    pub is_watched: bool,
    pub recoveries: Vec<Recovery>,
    reversals: Vec<Stored>,
}

/// A reversal in the journal of a Site.
#[derive(Clone)]
pub struct Stored {
    site: String,
    time: Time,
    reversal: Reversal,
}

impl Plan {
    pub fn writes(&self) -> BTreeMap<ObjectKey, Option<Data>> {
        self.objects.iter().map(|(key, it)| (key.clone(), it.as_ref().map(data_of))).collect()
    }
}

/// Returns what a printed command asks for.
pub fn request_of(command: &str, timeline: &[Entry]) -> Request {
    let ids = command.split(' ').skip(3).filter(|it| !it.starts_with("--"));
    let events =
        Vec::from_iter(ids.flat_map(|id| find(timeline, id.parse().unwrap()).unwrap().events()));

    Request {
        since_time: events.iter().map(|it| it.time).min().unwrap(),
        until_time: events.iter().map(|it| it.time).max(),
        events: Some(events.iter().map(|it| it.hash).collect()),
        remove_added: command.contains("--remove-added"),
        revert: command.contains("--revert"),
        ..Request::for_timeline(None)
    }
}

fn identity(name: &str) -> Identity {
    Identity { name: name.into(), uid: name.into(), id: name.into() }
}

impl Cluster {
    fn journal_of(&self, site: &str) -> impl Iterator<Item = &Version> {
        self.journal.iter().filter(move |it| it.key.namespace.as_deref() == Some(site))
    }

    /// Also returns the start of the earliest undo that it has read.
    fn reversals(&self, site: &str, mut since: Time) -> (Vec<Reversal>, Time) {
        let mut all = vec![];
        for stored in self.reversals.iter().rev().filter(|it| it.site == site) {
            if stored.time >= since {
                since = since.min(stored.reversal.since);
                all.insert(0, stored.reversal.clone());
            }
        }
        (all, since)
    }

    pub fn timeline(&self) -> Vec<Entry> {
        group(SITES.map(|site| {
            let journal = Vec::from_iter(self.journal_of(site).cloned());
            (
                Arc::new(identity(site)),
                events_of(&journal, &hidden_by(&self.reversals(site, at(0)).0), |_| true),
            )
        }))
    }

    /// Returns the deletions, and the other events.
    fn read(&self, site: &str, request: &Request) -> (Vec<Version>, Recorded) {
        let since = request.since_time;
        let lead = since.plus_seconds(-request.lead_seconds());
        let (deleted, others): (Vec<_>, Vec<_>) =
            self.journal_of(site).partition(|it| it.origin == Origin::Deletion);
        let mut deleted = Vec::from_iter(deleted.into_iter().filter(|it| it.seen >= lead).cloned());
        let mut versions = request.take_spared(&[], &mut deleted);
        versions.extend(others.into_iter().filter(|it| it.seen >= since).cloned());

        let mut recorded = Recorded::of(Entries { versions, gaps: vec![] }, since);
        let (reversals, start) = self.reversals(site, since);
        recorded.set_reversals(&reversals);
        let keys = BTreeSet::from_iter(
            recorded.versions.keys().chain(deleted.iter().map(|it| &it.key)).cloned(),
        );
        for earlier in self.journal_of(site).filter(|it| (start..since).contains(&it.seen)) {
            if keys.contains(&earlier.key) {
                recorded.versions.entry(earlier.key.clone()).or_default().push(earlier.clone());
            }
        }
        (deleted, recorded)
    }

    pub fn plan(&self, request: &Request) -> Plan {
        self.plan_of(&SITES, request)
    }

    pub fn plan_of(&self, sites: &[&str], request: &Request) -> Plan {
        let mut plan = Plan { restore: format!("undo-{}", self.second), ..Plan::default() };
        for site in sites.iter().filter(|it| self.journal_of(it).any(|it| request.selects(it))) {
            self.add_site(site, request, &mut plan);
        }
        plan
    }

    fn add_site(&self, site: &str, request: &Request, plan: &mut Plan) {
        let since = request.since_time;
        let (deleted, recorded) = self.read(site, request);
        let live = self.objects_of(site).map(|(key, it)| (key.clone(), Instance::of(it))).collect();
        let none = &Default::default();
        let volumes = &Default::default();
        let deletions = decide::Facts {
            undoes_all_changes: request.changes && !request.has_entries(),
            since,
            until: request.until_time,
            events: request.events.as_ref(),
            versions: &deleted,
            earlier: &[],
            live: &live,
            apps: &Default::default(),
            volumes,
            members: &[],
            retired: none,
            requested: none,
            gone_owners: none,
            include: &[],
            needed: BTreeSet::new(),
        };
        let scope = Scope {
            site: &identity(site),
            request,
            since,
            include: &[],
            exclude: &[],
            volumes,
            lost_namespaces: vec![],
            described: &[],
            reads: self,
        };
        let (selected, planned) =
            changes::plan(&scope, &recorded, deletions).now_or_never().unwrap().unwrap();

        plan.has_failed |= !planned.failures(site).is_empty();
        plan.reversals.extend(planned.reversal(since).map(|it| Stored {
            site: site.to_owned(),
            time: at(self.second),
            reversal: Reversal { restore: plan.restore.clone(), ..it },
        }));
        if selected.restored.is_empty() && !planned.follow_up.has_writes() {
            return;
        }

        let differing =
            if request.revert { Differing::OverwriteStandIn } else { Differing::RefuseStandIn };
        let rules = Rules { archive: Archive::Events, differing, ..Rules::default() };
        let archive = planned.archive(&selected).into_iter().map(|it| self.body(it).0);
        let mut recovery = Recovery::new(site, rules, archive);
        recovery.job.overwrites = planned.overwrites;
        recovery.job.follow_up = planned.follow_up;
        if self.is_healthy {
            let timeline = self.timeline();
            let parts =
                timeline.iter().flat_map(|entry| entry.parts.iter().map(move |it| (entry, it)));
            let own = Vec::from_iter(parts.filter(|it| it.1.site.name == site));
            recovery.job.follow_up.unflagged = Some(unflagged::describe(request, |_| true, &own));
        }

        let outcome = recovery.run(self);
        plan.objects.extend(outcome.writes);
        plan.has_failed |= outcome.has_failed;
        plan.needs_consent |= outcome.needs_consent;
        plan.is_watched |= outcome.is_watched;
        plan.refusal = plan.refusal.take().or(outcome.refusal);
        plan.recoveries.push(recovery);
    }

    pub fn apply(&mut self, plan: &Plan) {
        for (key, data) in plan.writes() {
            self.write(&key, data, Some(Writer::Reprieve(Some(plan.restore.clone()))));
        }
        self.reversals.extend_from_slice(&plan.reversals);
    }

    /// Returns what `restore --object --revert` writes into an existing object.
    pub fn revert(&self, key: &ObjectKey, saved: &Value) -> Option<Data> {
        self.objects.get(key)?;
        let rules = Rules { differing: Differing::OverwriteNamed, ..Rules::default() };
        let mut recovery = Recovery::new(key.namespace.as_ref()?, rules, [saved.clone()]);
        let named: ObjectSelector = serde_json::from_value(json!({"name": key.name})).unwrap();
        recovery.include.push(named);

        recovery.run(self).writes.remove(key)?.as_ref().map(data_of)
    }
}
