//! Plays the steps of a history, and checks each undo.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::Value;

use super::cluster::{Cluster, Data, FIELDS, SITES, State, data_of};
use super::operator::{Plan, request_of};
use super::oracle::Oracle;
use crate::cluster::objects::key::ObjectKey;
use crate::diagnosis::timeline::describe::command;
use crate::journal::details::Writer;
use crate::journal::facts::{Origin, Version};
use crate::restore::undo::request::Request;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Apply,
    /// An apply that the journal misses.
    Gap,
    Delete,
    RepairByHand,
    Backup,
    Revert,
    Undo,
    UndoAndRegret,
    UndoAgainstSync,
}

#[derive(Clone, Copy, Debug)]
pub struct Step {
    kind: Kind,
    /// One bit for each of the six objects.
    objects: u8,
    /// Chooses the fields, or an entry.
    choice: usize,
    pause: i64,
}

impl Step {
    pub fn random(random: &mut Rng) -> Self {
        use Kind::*;

        let kinds = [
            Apply,
            Apply,
            Apply,
            Apply,
            Apply,
            Gap,
            Delete,
            Delete,
            RepairByHand,
            Backup,
            Revert,
            Undo,
            Undo,
            Undo,
            Undo,
            UndoAndRegret,
            UndoAgainstSync,
        ];
        // Most steps meet in a few objects.
        let objects =
            [1, 1, 1, 1, 2, 3, 4, 5, 1 << random.u8(..6), random.u8(1..64)][random.usize(..10)];
        Self {
            kind: kinds[random.usize(..kinds.len())],
            objects,
            choice: random.usize(..24),
            pause: [20, 60, 60][random.usize(..3)],
        }
    }

    pub fn simpler(self) -> Vec<Self> {
        let fewer = (0..6).map(|bit| self.objects & !(1 << bit)).filter(|it| *it != self.objects);
        let choices = (0..self.choice).map(|choice| Self { choice, ..self });
        fewer.map(|objects| Self { objects, ..self }).chain(choices).collect()
    }
}

fn keys(bits: u8) -> impl Iterator<Item = ObjectKey> {
    let key =
        |at: usize| ObjectKey::new("", "ConfigMap", Some(SITES[at % 2]), ["a", "b", "c"][at / 2]);
    (0..6).filter(move |at| bits >> at & 1 == 1).map(key)
}

#[derive(Default)]
pub struct World {
    cluster: Cluster,
    oracles: BTreeMap<ObjectKey, Oracle>,
    /// For each object, the Restores that have selected it, with the oracle from before each.
    undos: BTreeMap<ObjectKey, Vec<(String, Oracle)>>,
    backup: BTreeMap<ObjectKey, Value>,
    log: Vec<String>,
    pub judged: u64,
    pub ambiguous: u64,
}

impl World {
    pub fn new() -> Self {
        let mut world = Self::default();
        keys(0b1011).for_each(|key| world.write(&key, Some([1, 0]), None));
        world.backup = world.cluster.objects.clone();
        world.log.clear();
        world
    }

    fn write(&mut self, key: &ObjectKey, data: Option<Data>, writer: Option<Writer>) {
        let before = self.cluster.data(key);
        if before != data {
            self.log.push(format!("#{} {key} = {data:?} by {writer:?}", self.cluster.revision + 1));
            self.cluster.write(key, data, writer);
            self.oracles.entry(key.clone()).or_default().record(
                self.cluster.revision,
                before,
                data,
            );
        }
    }

    pub fn step(&mut self, step: Step) -> Result<(), String> {
        self.cluster.second += step.pause;
        match step.kind {
            Kind::Undo | Kind::UndoAndRegret | Kind::UndoAgainstSync => self.respond(step)?,
            Kind::Backup => self.backup = self.cluster.objects.clone(),
            _ => keys(step.objects).for_each(|key| self.work(step, &key)),
        }
        Ok(())
    }

    /// Accidents and healthy work have the same field manager.
    fn work(&mut self, step: Step, key: &ObjectKey) {
        let helm = Some(Writer::Manager("helm".into()));
        let value = self.cluster.second.unsigned_abs();
        let live = self.cluster.data(key);
        let applied = live.map_or([value; 2], |old| {
            [[value, old[1]], [old[0], value], [value; 2]][step.choice % 3]
        });

        match step.kind {
            Kind::Apply => self.write(key, Some(applied), helm),
            Kind::Gap if live.is_some() => self.write(key, Some(applied), None),
            Kind::Delete => self.write(key, None, Some(Writer::Unknown)),
            Kind::RepairByHand => {
                let last = self.cluster.journal.iter().rfind(|it| it.key == *key);
                if let Some((change, mut data)) =
                    last.filter(|it| it.origin == Origin::Change).zip(live)
                {
                    let field = step.choice % 2;
                    data[field] = data_of(&self.cluster.bodies[&change.position()].0)[field];
                    self.write(key, Some(data), Some(Writer::Manager("kubectl-edit".into())));
                }
            }
            Kind::Revert => {
                if let Some(data) = self.backup.get(key).and_then(|it| self.cluster.revert(key, it))
                {
                    assert_eq!(data, data_of(&self.backup[key]));
                    let restore = format!("revert-{value}");
                    self.write(key, Some(data), Some(Writer::Reprieve(Some(restore.clone()))));
                    self.oracles
                        .entry(key.clone())
                        .or_default()
                        .reverts
                        .push(self.cluster.revision);
                    let mut without = self.oracles[key].clone();
                    without.undo(&[self.cluster.revision]);
                    self.undos.entry(key.clone()).or_default().push((restore, without));
                }
            }
            _ => {}
        }
    }

    fn check(&self, holds: bool, property: &str) -> Result<(), String> {
        if holds { Ok(()) } else { Err(format!("{property}\n{}", self.log.join("\n"))) }
    }

    fn respond(&mut self, step: Step) -> Result<(), String> {
        let timeline = self.cluster.timeline();
        let Some(entry) = timeline.iter().rev().cycle().nth(step.choice) else { return Ok(()) };
        let request = &request_of(&command(&[entry], &[]), &timeline);
        let before = self.cluster.state();
        let objects = self.cluster.objects.clone();

        // A period selects the same events, unless other entries lie between them.
        let period = Request { events: None, repairs: true, ..request.clone() };
        let is_same = step.choice.is_multiple_of(2)
            && self.cluster.journal.iter().all(|it| period.selects(it) == request.selects(it));
        let by_period = is_same.then(|| self.cluster.plan(&period));
        let plan = self.undo(request)?;
        self.check(
            by_period.is_none_or(|it| it.writes() == plan.writes()),
            "a period has another plan",
        )?;
        self.check(
            plan.objects.is_empty() || entry.events().any(|it| !it.is_undone),
            "the timeline called it undone",
        )?;

        self.cluster.second += 20;
        match step.kind {
            Kind::UndoAndRegret if !plan.objects.is_empty() => {
                let timeline = self.cluster.timeline();
                self.undo(&request_of(&command(&[timeline.last().unwrap()], &[]), &timeline))?;
                self.check(
                    self.cluster.state() == before,
                    "the undo of an undo has left a difference",
                )
            }
            Kind::UndoAgainstSync => {
                let mut synced = 0;
                for key in plan.objects.keys() {
                    let Some(bad) = objects.get(key) else { continue };
                    if self.cluster.objects.contains_key(key) {
                        self.write(key, Some(data_of(bad)), Some(Writer::Manager("helm".into())));
                        synced += 1;
                    }
                }
                let left = plan.recoveries.iter().map(|it| it.remainder(&self.cluster));
                self.check(left.sum::<usize>() == synced, "verified after a sync")
            }
            _ => {
                let again = self.cluster.plan(request);
                self.cluster.apply(&again);
                self.check(
                    again.objects.is_empty() && !again.has_failed,
                    "a repetition has work to do",
                )
            }
        }
    }

    fn undo(&mut self, request: &Request) -> Result<Plan, String> {
        let events =
            Vec::from_iter(self.cluster.journal.iter().filter(|it| request.selects(it)).cloned());
        let before = self.cluster.state();
        let plan = self.cluster.plan(request);
        self.log.push(format!("undo {:?}", Vec::from_iter(events.iter().map(Version::position))));
        for ((key, data), position) in plan.writes().iter().zip(self.cluster.revision + 1..) {
            self.log.push(format!("  #{position} {key} = {data:?}"));
        }

        self.tell_oracles(&events, &plan.restore);
        self.cluster.apply(&plan);

        self.check(!plan.has_failed, "the printed command fails")?;
        self.check(stays_inside(&plan, &events, &before), "something else has changed")?;
        for (key, oracle) in self.oracles.iter().filter(|(_, it)| !it.is_ambiguous) {
            let expected = oracle.replay();
            if self.cluster.data(key) != expected {
                self.check(false, &format!("{key} should be {expected:?}"))?;
            }
        }
        Ok(plan)
    }

    fn tell_oracles(&mut self, events: &[Version], restore: &str) {
        let taken_back = events[0].details.writer.restore();
        for (key, oracle) in &mut self.oracles {
            let undos = self.undos.entry(key.clone()).or_default();
            let own = Vec::from_iter(events.iter().filter(|it| it.key == *key));
            let previous = oracle.clone();
            // An undo concerns only the Sites of its entry.
            if events.iter().all(|it| it.key.namespace != key.namespace) {
                continue;
            }

            match undos.iter().position(|(name, _)| Some(name) == taken_back) {
                None if own.is_empty() => continue,
                None => oracle.undo(&Vec::from_iter(own.iter().map(|it| it.position()))),
                // The entry of a Restore is its own list of writes. That equals taking its selection back
                // only while no other Restore, repair or new owner of the name has built on it.
                Some(at) => {
                    let is_built_on =
                        own.iter().any(|it| oracle.builds_on(it.position(), !it.is_change()));
                    oracle.is_ambiguous |= at + 1 < undos.len() || is_built_on;
                    oracle.take_back(&undos[at].1);
                }
            }
            undos.push((restore.to_owned(), previous));
            *if oracle.is_ambiguous { &mut self.ambiguous } else { &mut self.judged } += 1;
        }
    }
}

/// Whether each written field is one that the undone events have written.
fn stays_inside(plan: &Plan, events: &[Version], before: &State) -> bool {
    plan.writes().iter().all(|(key, data)| {
        let mut changed = (0..FIELDS.len())
            .filter(|at| before.get(key).map(|it| it[*at]) != data.map(|it| it[*at]));
        changed.all(|at| {
            let mut own = events.iter().filter(|it| it.key == *key);
            own.any(|it| {
                !it.is_change()
                    || it.details.fields.iter().any(|field| field.path.ends_with(FIELDS[at]))
            })
        })
    })
}
