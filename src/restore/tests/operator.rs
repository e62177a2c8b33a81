//! Connects the real grouping and decisions as the operator does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::cluster::{Cluster, Data, SITES, data_of};
use crate::cluster::objects::autoscalers::Autoscaler;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::{Content, fingerprint, with_routine_fields};
use crate::journal::details::Writer;
use crate::journal::facts::Origin;
use crate::journal::reversals::{Reversal, hidden_by};
use crate::journal::timeline::entries::{Entry, find, group};
use crate::journal::timeline::event::events_of;
use crate::restore::action::Action;
use crate::restore::action::decide::{decide, reverted, target};
use crate::restore::action::facts::{Existing, Subject};
use crate::restore::action::rules::{Differing, Rules};
use crate::restore::undo::changes::decide::{self as changes, Wanted};
use crate::restore::undo::changes::facts::{Facts, Live, in_order};
use crate::restore::undo::decide as deletions;
use crate::restore::undo::request::Request;
use crate::store::Identity;

pub struct Plan {
    pub writes: BTreeMap<ObjectKey, Option<Data>>,
    pub has_failed: bool,
    /// The whole objects of those writes, and the PVCs with their earlier volumes.
    pub objects: BTreeMap<ObjectKey, Option<Value>>,
    pub built_on: Vec<ObjectKey>,
    pub reversal: Reversal,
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

impl Cluster {
    pub fn timeline(&self) -> Vec<Entry> {
        let events = events_of(&self.journal, &hidden_by(&self.reversals), |_| true);
        group(SITES.map(|name| {
            let site = Identity { name: name.into(), uid: name.into(), id: name.into() };
            let own = events.iter().filter(|it| it.key.namespace.as_deref() == Some(name));
            (Arc::new(site), own.cloned().collect())
        }))
    }

    pub fn plan(&self, request: &Request) -> Plan {
        let since = request.since_time;
        let selected = Vec::from_iter(
            self.journal.iter().filter(|it| request.selects(it) && !request.spares(it)),
        );
        let keys: BTreeSet<_> = selected.iter().map(|it| &it.key).collect();
        let is_read = |it: &&crate::journal::facts::Version| {
            keys.contains(&it.key) && !(it.origin == Origin::Deletion && request.spares(it))
        };
        let deleted = Vec::from_iter(
            self.journal
                .iter()
                .filter(is_read)
                .filter(|it| it.origin == Origin::Deletion && it.seen >= since)
                .cloned(),
        );
        let none = &Default::default();
        let facts = deletions::Facts {
            since,
            until: request.until_time,
            events: request.events.as_ref(),
            versions: &deleted,
            earlier: &[],
            live: &Default::default(),
            apps: &Default::default(),
            volumes: &Default::default(),
            members: &[],
            retired: none,
            requested: none,
            gone_owners: none,
            include: &[],
            needed: BTreeSet::new(),
        };
        let restored = deletions::select(&facts).restored;

        let takes_back =
            selected.iter().filter_map(|it| it.details.writer.restore().cloned()).collect();
        let reversal = Reversal {
            restore: format!("undo-{}", self.second),
            since,
            hidden: BTreeMap::new(),
            takes_back,
        };
        let mut plan = Plan {
            writes: BTreeMap::new(),
            has_failed: false,
            objects: BTreeMap::new(),
            built_on: vec![],
            reversal,
        };
        let hidden = &hidden_by(&self.reversals);
        let start =
            self.reversals.iter().map(|it| it.since).fold(since.plus_seconds(-30), Ord::min);
        for key in &keys {
            let live = self.objects.get(key).map(|it| Live {
                content: Content::of(it),
                object: it.clone(),
                is_autoscaled: self
                    .objects
                    .values()
                    .any(|scaler| Autoscaler::of(scaler).scales(key, 1)),
            });
            let facts = Facts {
                events: in_order(
                    self.journal.iter().filter(|it| it.key == **key && it.seen >= start),
                ),
                deleted: restored.iter().copied().find(|it| it.key == **key),
                request,
                since,
                hidden,
                live,
                busy_since: None,
                has_later_gap: false,
                is_named: false,
            };
            self.plan_object(key, &facts, &mut plan);
        }
        plan
    }

    fn plan_object(&self, key: &ObjectKey, facts: &Facts<'_>, plan: &mut Plan) {
        let load = |at: usize| (at, self.bodies[&facts.events[at].position()].clone());
        let bodies = || facts.needed_bodies().into_iter().map(load).collect();
        let decision = changes::decide(facts, None)
            .or_else(|| changes::decide(facts, Some(&bodies())))
            .unwrap();
        plan.has_failed |= decision.causes.iter().any(|it| it.is_remainder());
        plan.built_on
            .extend(decision.causes.iter().filter(|it| it.is_later_work(key)).map(|_| key.clone()));
        plan.reversal.hidden.extend(decision.hidden);

        let wanted = match (&decision.wanted, facts.deleted) {
            (Wanted::Current, _) | (Wanted::AsDeleted, None) => return,
            (Wanted::AsDeleted, Some(version)) | (&Wanted::Version(version), _) => {
                Some(&self.bodies[&version.position()].0)
            }
            (Wanted::Merged(_, object), _) => Some(object),
            (Wanted::Absent, _) => None,
        };
        let differing = if facts.request.revert {
            Differing::OverwriteStandIn
        } else {
            Differing::RefuseStandIn
        };
        let rules = &Rules { differing, ..Rules::default() };
        let action = match (wanted, &facts.live) {
            (_, None) => Action::Create,
            (None, Some(Live { object, .. })) => decide(
                rules,
                key,
                Subject::Added {
                    live: Some(object),
                    fingerprint: &fingerprint(object, true),
                    need: Ok(None),
                },
            ),
            (Some(wanted), Some(live)) => {
                let is_planned = !matches!(decision.wanted, Wanted::AsDeleted);
                let planned =
                    is_planned.then(|| changes::overwrite(facts, live, decision.is_stand_in));
                decide(
                    rules,
                    key,
                    Subject::Existing(&Existing::new(wanted, &live.object, planned.as_ref())),
                )
            }
        };

        plan.has_failed |= matches!(action, Action::Refuse(..));
        if matches!(action, Action::Create | Action::Overwrite | Action::Remove) || key.is_pvc() {
            let whole = |it: &Value| {
                facts.live.iter().fold(it.clone(), |it, live| {
                    with_routine_fields(&it, &live.object, live.is_autoscaled)
                })
            };
            plan.objects.insert(key.clone(), wanted.map(whole));
            plan.writes.insert(key.clone(), wanted.map(data_of));
        }
    }

    pub fn apply(&mut self, plan: &Plan) {
        for (key, data) in &plan.writes {
            self.write(key, *data, Some(Writer::Reprieve(Some(plan.reversal.restore.clone()))));
        }
        self.reversals.push(plan.reversal.clone());
    }

    /// Whether the final plan finds a remainder in an object that was overwritten while it was `bad`.
    pub fn has_remainder(&self, key: &ObjectKey, bad: &Value, wanted: &Value) -> bool {
        let written = reverted(wanted, bad);
        let object =
            Existing { written: Some(&written), ..Existing::new(wanted, &self.objects[key], None) };
        matches!(decide(&Rules::default(), key, Subject::Existing(&object)), Action::Refuse(..))
    }

    /// Returns what `restore --object --revert` writes.
    pub fn revert(&self, key: &ObjectKey, saved: &Value) -> Option<Data> {
        let rules = &Rules { differing: Differing::OverwriteNamed, ..Rules::default() };
        let mut wanted = saved.clone();
        wanted["metadata"] = json!({"name": key.name, "namespace": key.namespace});

        let object =
            Existing { is_named: true, ..Existing::new(&wanted, self.objects.get(key)?, None) };
        (decide(rules, key, Subject::Existing(&object)) == Action::Overwrite)
            .then(|| data_of(&target(rules, key, &object)))
    }
}
