//! Splits the events of one Site into the parts of entries. No rule looks at another Site, so one
//! Site's timeline agrees with that of the fleet.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::event::{Deleted, Event, REPLACEMENT_SECONDS};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;
use crate::kinds::{Time, TimelineAction as Action};
use crate::store::Identity;

/// A longer pause ends the work of one command.
pub const WRITE_SECONDS: i64 = 3;
/// `kubectl delete` waits for its objects, so a script's next command comes later.
pub const DELETION_SECONDS: i64 = 10;
/// A Restore, the garbage collector and the namespace controller may pause for this long. No rule
/// looks further back.
pub const MAX_PAUSE_SECONDS: i64 = 600;

/// What one writer has done in one Site at one time.
#[derive(Debug)]
pub struct Part {
    pub site: Arc<Identity>,
    pub writer: Writer,
    /// In the order of time, and never empty.
    pub events: Vec<Event>,
}

impl Part {
    pub fn first(&self) -> &Event {
        &self.events[0]
    }

    pub fn end(&self) -> Time {
        self.events[self.events.len() - 1].time
    }
}

struct Draft {
    events: Vec<Event>,
    /// The time of the writer's last event, without what has followed from it.
    end: Time,
    /// The position of each object's last event in `events`.
    keys: HashMap<ObjectKey, usize>,
    fields: HashSet<(ObjectKey, String)>,
}

impl Draft {
    fn add(&mut self, event: Event) {
        self.keys.insert(event.key.clone(), self.events.len());
        self.fields.extend(event.fields.iter().map(|it| (event.key.clone(), it.path.clone())));
        self.end = event.time;
        self.events.push(event);
    }

    fn last_of(&self, key: &ObjectKey) -> Option<&Event> {
        self.keys.get(key).map(|index| &self.events[*index])
    }

    /// Whether the next event of the same writer belongs to it. A second write may be the repair of the first.
    fn is_continued_by(&self, event: &Event) -> bool {
        let pause = event.time.seconds_since(self.end);
        if matches!(event.writer, Writer::Reprieve(Some(_))) {
            return pause <= MAX_PAUSE_SECONDS;
        }

        let repeats = self.last_of(&event.key).is_some_and(|last| {
            last.fields.is_empty()
                || event.fields.is_empty()
                || event
                    .fields
                    .iter()
                    .any(|it| self.fields.contains(&(event.key.clone(), it.path.clone())))
        });
        match &event.deleted {
            _ if repeats => false,
            Some(deleted) => {
                pause <= DELETION_SECONDS && deleted.created <= Some(self.events[0].time)
            }
            None => pause <= WRITE_SECONDS,
        }
    }

    /// Whether its writer has replaced or pruned the object.
    fn has_deleted(&self, event: &Event, deleted: &Deleted, may_prune: bool) -> bool {
        let first = &self.events[0];
        let distance = event.time.seconds_since(self.end).max(first.time.seconds_since(event.time));
        if distance > REPLACEMENT_SECONDS || first.writer.is_reprieve() {
            return false;
        }
        if let Some(added) = self.last_of(&event.key).filter(|it| it.action == Action::Added) {
            return added.position > event.position;
        }
        let is_its =
            matches!(&first.writer, Writer::Manager(name) if deleted.managers.contains(name));
        // Resource versions have an order only within one resource.
        let is_later = match event.key.is(&first.key.group, &first.key.kind) {
            true => event.position > first.position,
            false => event.time >= first.time,
        };
        may_prune && is_its && is_later && event.earliest.is_none()
    }
}

/// Events of different series never share a part, unless one follows from the other.
#[derive(PartialEq, Eq, Hash)]
enum Series {
    Writes(Writer),
    Deletions,
    Revocations,
    /// The order of replayed events says little, so a revocation stays apart from an accident.
    Replayed {
        writer: Writer,
        action: Action,
        is_access: bool,
    },
}

impl Series {
    fn of(event: &Event, is_revocation: bool) -> Self {
        match event.writer.clone() {
            writer if writer.is_reprieve() => Self::Writes(writer),
            writer if event.earliest.is_some() => {
                Self::Replayed { writer, action: event.action, is_access: event.key.is_rbac() }
            }
            _ if is_revocation => Self::Revocations,
            _ if event.action == Action::Deleted => Self::Deletions,
            writer => Self::Writes(writer),
        }
    }
}

#[derive(Default)]
struct Drafts {
    all: Vec<Draft>,
    open: HashMap<Series, usize>,
    /// The draft and the time of each deleted object by its UID, and of each deleted namespace by its name.
    parents: HashMap<String, (usize, Time)>,
    /// The times of the deletions that no writer explains.
    unexplained: BTreeSet<Time>,
    revocations: HashSet<u64>,
}

impl Drafts {
    fn add(&mut self, event: Event) {
        let cause = self.cause_of(&event);
        let index = cause.unwrap_or_else(|| self.open_for(&event));

        let namespace = event.key.is("", "Namespace").then_some(&event.key.name);
        for name in event.deleted.iter().flat_map(|it| [&it.uid].into_iter().chain(namespace)) {
            self.parents.insert(name.clone(), (index, event.time));
        }
        match cause {
            Some(_) => self.all[index].events.push(event),
            None => self.all[index].add(event),
        }
    }

    /// Returns the draft that has caused a deletion.
    fn cause_of(&self, event: &Event) -> Option<usize> {
        let deleted = event.deleted.as_ref().filter(|_| !event.writer.is_reprieve())?;
        let owners = deleted.owners.iter().filter_map(|it| self.parents.get(it));
        let owners =
            owners.filter(|(_, time)| event.time.seconds_since(*time) <= MAX_PAUSE_SECONDS);
        // A namespace loses its Pods first, and waits for them however long they take.
        let namespace = event.key.namespace.as_ref().and_then(|it| self.parents.get(it));
        let parent = owners.chain(namespace).find(|(_, time)| deleted.created <= Some(*time));
        parent.map(|(index, _)| *index).or_else(|| self.writer_of(event, deleted))
    }

    /// A script deletes whatever it finds, so it must not lose some objects to their last writer.
    fn writer_of(&self, event: &Event, deleted: &Deleted) -> Option<usize> {
        let around = event.time.plus_seconds(-REPLACEMENT_SECONDS)
            ..=event.time.plus_seconds(REPLACEMENT_SECONDS);
        let may_prune = self.unexplained.range(around).next().is_none();
        self.all.iter().rposition(|it| it.has_deleted(event, deleted, may_prune))
    }

    /// A watch that lags delivers a part of one command's deletions late, with a range instead of a time.
    fn overlapping(&self, series: &Series, event: &Event) -> Option<usize> {
        let late =
            Series::Replayed { writer: Writer::Unknown, action: Action::Deleted, is_access: false };
        let start = event.earliest.filter(|_| *series == late)?;
        let created = event.deleted.as_ref()?.created;

        let index = *self.open.get(&Series::Deletions)?;
        let draft = &self.all[index];
        let belongs = start <= draft.end
            && created <= Some(draft.events[0].time)
            && draft.last_of(&event.key).is_none();
        belongs.then_some(index)
    }

    fn open_for(&mut self, event: &Event) -> usize {
        let series = Series::of(event, self.revocations.contains(&event.hash));
        if let Some(index) =
            self.open.get(&series).filter(|it| self.all[**it].is_continued_by(event))
        {
            return *index;
        }
        if let Some(index) = self.overlapping(&series, event) {
            self.open.insert(series, index);
            return index;
        }
        self.open.insert(series, self.all.len());
        self.all.push(Draft {
            events: vec![],
            end: event.time,
            keys: HashMap::new(),
            fields: HashSet::new(),
        });
        self.all.len() - 1
    }
}

/// Returns the hashes of the deleted Roles and RoleBindings, unless their ServiceAccount, its workload or their Helm release
/// went with them.
fn revocations(deletions: &[Event]) -> HashSet<u64> {
    let around = |event: &Event| {
        let [start, end] = [-DELETION_SECONDS - 1, DELETION_SECONDS].map(|offset| {
            deletions.partition_point(|it| it.time.seconds_since(event.time) <= offset)
        });
        &deletions[start..end]
    };
    let has_followed = |event: &Event, deleted: &Deleted| {
        let is_helms = deleted.managers.iter().any(|it| it.starts_with("helm"));
        around(event).iter().any(|other| {
            is_helms && other.deleted.iter().any(|it| it.is_release)
                || deleted.binds.iter().any(|key| {
                    !key.is_rbac()
                        && (other.key == *key
                            || other.outline.iter().any(|it| it.uses.contains(key)))
                })
        })
    };

    let access = deletions
        .iter()
        .filter(|it| it.key.is_rbac())
        .filter_map(|it| Some((it, &**it.deleted.as_ref()?)));
    let (followed, alone): (Vec<_>, Vec<_>) =
        access.partition(|(event, deleted)| has_followed(event, deleted));
    let is_bound = |role: &Event| {
        followed.iter().any(|(event, it)| {
            it.binds.contains(&role.key)
                && event.time.seconds_since(role.time).abs() <= DELETION_SECONDS
        })
    };
    alone.into_iter().filter(|(it, _)| !is_bound(it)).map(|(it, _)| it.hash).collect()
}

/// `events` are in the order of time.
pub fn split(site: &Arc<Identity>, events: Vec<Event>) -> Vec<Part> {
    // A deletion has no writer, so it looks for one among the finished drafts.
    let (deletions, writes): (Vec<_>, Vec<_>) =
        events.into_iter().partition(|it| it.action == Action::Deleted && !it.writer.is_reprieve());
    let mut drafts = Drafts { revocations: revocations(&deletions), ..Drafts::default() };
    writes.into_iter().for_each(|event| drafts.add(event));

    let is_unexplained = |event: &&Event| {
        event.deleted.iter().any(|it| it.owners.is_empty() && drafts.writer_of(event, it).is_none())
    };
    drafts.unexplained = deletions.iter().filter(is_unexplained).map(|it| it.time).collect();
    deletions.into_iter().for_each(|event| drafts.add(event));

    let finish = |Draft { mut events, .. }| {
        let writer = events[0].writer.clone();
        events.sort_by_key(|it| (it.time, it.position));
        events.shrink_to_fit();
        Part { site: site.clone(), writer, events }
    };
    drafts.all.into_iter().map(finish).collect()
}
