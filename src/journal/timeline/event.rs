//! Reduces the versions of one Site to events without values.
//!
//! Only the journal decides what is an event. An ID would otherwise lose its meaning when the cluster changes.

use std::collections::{HashMap, HashSet};

use sha2::{Digest as _, Sha256};

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::is_program;
use crate::cluster::objects::routine::changes::{MAX_CHANGES, can_overwrite};
use crate::cluster::objects::routine::fields::ChangedField;
use crate::cluster::objects::routine::{Lifetime, RENEWAL_SECONDS};
use crate::journal::details::Writer;
use crate::journal::facts::{Origin, Version};
use crate::kinds::{Time, TimelineAction as Action};

/// A tool that replaces an object creates the new one within this time.
pub const REPLACEMENT_SECONDS: i64 = 2;

#[derive(Clone, Debug)]
pub struct Event {
    /// See [`event_hash`].
    pub hash: u64,
    pub action: Action,
    pub key: ObjectKey,
    pub time: Time,
    pub earliest: Option<Time>,
    pub position: u64,
    pub writer: Writer,
    pub fields: Vec<ChangedField>,
    pub deleted: Option<Box<Deleted>>,
    /// Whether it is ordinary work, which makes no entry worth listing.
    pub is_routine: bool,
    /// Whether a controller would repair it, which the journal does not always see.
    pub is_controlled: bool,
    pub is_undone: bool,
}

/// What connects a deletion with other events.
#[derive(Clone, Debug)]
pub struct Deleted {
    pub uid: String,
    pub created: Option<Time>,
    pub owners: Vec<String>,
    pub managers: Vec<String>,
}

fn action_of(version: &Version) -> Action {
    match version.origin {
        Origin::Change | Origin::Repair => Action::Changed,
        Origin::Creation => Action::Added,
        Origin::Deletion | Origin::Volume | Origin::Backup => Action::Deleted,
    }
}

/// Identifies an event, also if a restarted operator records it again. IDs contain it, so it must not change.
pub fn event_hash(version: &Version) -> u64 {
    let uid = &version.instance.uid;
    let hash = Sha256::digest(match action_of(version) {
        Action::Deleted => format!("{uid}/deleted"),
        Action::Added => format!("{uid}/added"),
        Action::Changed => format!("{uid}/{}", version.revision),
    });
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

/// Returns the events in the order of time. `is_suspect` says whether an undo would reverse a deletion.
pub fn events_of(versions: &[Version], is_suspect: impl Fn(&Version) -> bool) -> Vec<Event> {
    // Of several records of one event, the first one knows its Restore.
    let mut records = Vec::from_iter(versions);
    records.sort_by_key(|it| (!matches!(it.details.writer, Writer::Reprieve(Some(_))), it.seen));
    let mut seen = HashSet::new();
    let mut by_key: HashMap<_, Vec<_>> = HashMap::new();
    for version in records.into_iter().filter(|it| seen.insert(event_hash(it))) {
        by_key.entry(&version.key).or_default().push(version);
    }

    let mut events = vec![];
    for mut all in by_key.into_values() {
        all.sort_by_key(|it| it.position());
        let is_paused = all.iter().any(|it| it.starts_pause);
        let comes_and_goes = comes_and_goes(&all);
        for (index, version) in all.iter().enumerate() {
            let record = Record {
                version,
                previous: all[..index].last().copied(),
                later: &all[index + 1..],
            };
            let is_routine = match action_of(version) {
                _ if version.is_by_reprieve() => false,
                Action::Changed => is_paused && record.returning_writer().is_some_and(is_program),
                Action::Deleted => comes_and_goes || !is_suspect(version),
                Action::Added => comes_and_goes,
            };
            events.extend(record.is_event().then(|| record.event(is_routine)));
        }
    }
    events.sort_by_key(|it| (it.time, it.position, it.hash));
    events
}

/// Whether a name is used like a lock. A lost Secret or PVC always matters.
fn comes_and_goes(all: &[&Version]) -> bool {
    let deletions = all.iter().filter(|it| it.origin == Origin::Deletion && !has_data(&it.key));
    let times = Vec::from_iter(deletions.map(|it| it.seen));
    times
        .windows(usize::from(MAX_CHANGES) + 1)
        .any(|run| run[run.len() - 1].seconds_since(run[0]) < 3600)
}

fn has_data(key: &ObjectKey) -> bool {
    key.is_pvc() || key.is("", "Secret")
}

/// A version among the others of its name.
struct Record<'a> {
    version: &'a Version,
    previous: Option<&'a Version>,
    later: &'a [&'a Version],
}

fn is_recreated(deleted: &Version, created: &Version, seconds: i64) -> bool {
    (deleted.origin, created.origin) == (Origin::Deletion, Origin::Creation)
        && !created.is_by_reprieve()
        && created.seen.seconds_since(deleted.seen) <= seconds
}

impl Record<'_> {
    fn manager(&self) -> Option<&str> {
        match &self.version.details.writer {
            Writer::Manager(name) => Some(name),
            _ => None,
        }
    }

    /// Returns the manager of a change, if it had written the object before.
    fn returning_writer(&self) -> Option<&str> {
        self.manager().filter(|name| self.version.managers.iter().any(|it| it == name))
    }

    fn is_event(&self) -> bool {
        let Self { version, previous, later } = *self;
        let is_new_token = |old: &Version, new: &Version| {
            old.is_pull_secret && is_recreated(old, new, RENEWAL_SECONDS)
        };
        match action_of(version) {
            Action::Changed if !can_overwrite(&version.key) => false,
            _ if version.is_by_reprieve() => true,
            Action::Changed if version.is_controlled => self
                .manager()
                .is_none_or(|it| it.starts_with("kubectl") || self.returning_writer().is_none()),
            Action::Changed => true,
            Action::Added => {
                self.manager() != Some("kube-controller-manager")
                    && !previous.is_some_and(|old| is_new_token(old, version))
            }
            Action::Deleted => match version.lifetime {
                Lifetime::Lasting => true,
                Lifetime::UntilRenewed => {
                    !later.first().is_some_and(|new| is_new_token(version, new))
                }
                Lifetime::UntilPruned => !version.is_prunable,
                Lifetime::Temporary | Lifetime::OfPod | Lifetime::OfJob => false,
            },
        }
    }

    /// Whether the later events have reversed it, whoever has caused them.
    fn is_undone(&self) -> bool {
        let Self { version, previous, later } = *self;
        let is_repaired = later.iter().any(|it| it.origin == Origin::Repair);
        let last = later.iter().rfind(|it| !it.is_change());
        let successor = last.filter(|it| it.origin == Origin::Creation);
        let restored = successor.filter(|it| it.is_by_reprieve());

        match action_of(version) {
            Action::Deleted => successor.is_some_and(|new| {
                let is_redeployed =
                    !has_data(&version.key) && version.details.result == new.details.result;
                restored.is_some() || is_repaired || is_redeployed
            }),
            Action::Added if last.is_some() => restored.is_none() || version.key.is_pvc(),
            Action::Added => {
                is_repaired
                    && previous.is_some_and(|old| is_recreated(old, version, REPLACEMENT_SECONDS))
            }
            Action::Changed if version.details.fields.is_empty() => is_repaired,
            Action::Changed => version.details.fields.iter().all(|field| {
                let mut writes = later.iter().flat_map(|it| &it.details.fields);
                match writes.rfind(|it| it.path == field.path) {
                    Some(write) => write.after == field.before,
                    None => restored.is_some_and(|it| it.details.result != version.details.result),
                }
            }),
        }
    }

    fn event(&self, is_routine: bool) -> Event {
        let version = self.version;
        let deleted = || Deleted {
            uid: version.instance.uid.clone(),
            created: version.instance.created,
            owners: version.owners.iter().map(|it| it.uid.clone()).collect(),
            managers: version.managers.clone(),
        };
        let writer = match &version.details.writer {
            Writer::Unknown if version.is_by_reprieve() => Writer::Reprieve(None),
            writer => writer.clone(),
        };
        Event {
            hash: event_hash(version),
            action: action_of(version),
            key: version.key.clone(),
            time: version.seen,
            earliest: version.details.earliest,
            position: version.position(),
            fields: version.details.fields.clone(),
            deleted: (version.origin == Origin::Deletion).then(|| Box::new(deleted())),
            is_controlled: version.is_controlled,
            is_undone: self.is_undone(),
            writer,
            is_routine,
        }
    }
}
