//! Decides what an undo of changes does with one name. Pure.

use std::ops::Range;

use crate::cluster::objects::routine::changes::{Content, can_overwrite, is_always_routine};
use crate::journal::facts::{Instance, Origin, Version};
use crate::kinds::{Time, names};

#[derive(Clone)]
pub struct Facts<'a> {
    pub since: Time,
    pub until: Option<Time>,
    /// The version before each change since `since`, oldest first.
    pub changes: Vec<&'a Version>,
    /// The version that the undo of deletions has chosen.
    pub deleted: Option<&'a Version>,
    /// The deletions of its successors, oldest first.
    pub deleted_again: Vec<&'a Version>,
    pub live: Option<Live>,
    /// The earlier repairs that went back to a version of the period, but kept some later fields.
    pub adjusted: Vec<Adjusted>,
    /// When the journal first paused for this object, if that pause lasted beyond `since`.
    pub busy_since: Option<Time>,
    /// Whether changes after `until` may be unrecorded.
    pub has_later_gap: bool,
    /// Whether the user has given its name.
    pub is_named: bool,
    pub reverses_repairs: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Adjusted {
    pub result: Content,
    pub earlier: Content,
}

/// Consecutive writes of Reprieve to one object.
pub struct Repair<'a> {
    /// Its positions in [`Facts::changes`].
    pub changes: Range<usize>,
    /// What it has written, unless that is the live object.
    pub result: Option<&'a Version>,
}

#[derive(Clone)]
pub struct Live {
    pub instance: Instance,
    pub content: Content,
    pub is_controlled: bool,
    pub is_autoscaled: bool,
    /// Whether a Restore has created or overwritten it.
    pub is_restored: bool,
}

impl Live {
    pub fn has(&self, content: &Content) -> bool {
        !self.content.differs_from(content, self.is_autoscaled)
    }
}

#[derive(Debug)]
pub enum Verdict<'a> {
    /// The undo of deletions has said all there is to say.
    Nothing,
    /// The object comes back in this version, instead of its last one.
    Recreate(&'a Version),
    Overwrite(&'a Version),
    /// The selected events from this one on are reverted field by field, because there may be others.
    Reverse(&'a Version),
    Leave(Cause),
    /// Its deletion is not undone either.
    Omit(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Kind,
    LastState,
    Controlled,
    Later,
    Newer,
    Deleted,
    Busy,
    Unknown,
    Added,
    Repair,
    State,
    Suspension,
    NewVolume,
    NotRemoved,
    Irremovable,
    Adopted,
    Successor,
    ScaleIn,
}

impl Cause {
    /// Whether the object may still be damaged, which fails the undo.
    pub fn is_lack_of_knowledge(self) -> bool {
        matches!(self, Self::Later | Self::Busy | Self::Unknown)
    }

    pub fn outcome(self) -> &'static str {
        match self {
            Self::NotRemoved | Self::Irremovable | Self::Adopted | Self::Successor => {
                "added, but not removed"
            }
            _ => "not changed back",
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Kind => "an undo overwrites no PVC or namespace",
            Self::Added => {
                "they were both created and deleted after sinceTime (to restore one anyway, name it with --object)"
            }
            Self::Repair => {
                "an earlier Restore has repaired them (to go back anyway, add --repairs)"
            }
            Self::State => {
                "stateful software has recorded these values about its data, which is newer"
            }
            Self::Suspension => "they were suspended, which stays so until you resume them",
            Self::NewVolume => {
                "their replicas have started again on new volumes (to swap an earlier volume in, name its PVC with --object)"
            }
            Self::LastState => "a deleted database or App needs its last state",
            Self::Controlled => {
                "they follow their App or controller, which would overwrite them again (to undo one anyway, name it with --object)"
            }
            Self::Later => {
                "the journal lacks the result of their change, and has a gap after it (undo a period without untilTime)"
            }
            Self::NotRemoved => "that needs source.recycleBin.removeAdded",
            Self::Irremovable => "their deletion could destroy data, or a controller manages them",
            Self::Successor => {
                "they have replaced deleted objects (to get those back, undo both entries together)"
            }
            Self::ScaleIn => "fewer replicas would delete PVCs (scale them in yourself)",
            Self::Adopted => "they were changed or created again later",
            Self::Newer => "they did not exist at sinceTime (choose a later one)",
            Self::Deleted => "they were deleted afterwards, and that is not undone",
            Self::Busy => {
                "they change too often (name one with --object in an undo of a period, or with --exclude)"
            }
            Self::Unknown => {
                "they changed too often for their state at sinceTime to be recorded (to skip one, add --exclude)"
            }
        }
    }
}

fn needs_last_state(version: &Version) -> bool {
    version.roles.is_some() || version.key.group == names::GROUP
}

/// Whether nothing is lost if an object that was both created and deleted stays deleted.
fn is_added(version: &Version) -> bool {
    // A database and a dependent come back with whatever they belong to.
    let is_part = version.member.is_some() || version.roles.is_some() || !version.owners.is_empty();
    // What a Restore has created is older than its timestamp, and a volume may have data.
    !is_part && !version.is_restored && version.volume.is_none()
}

/// Returns when a Secret or a ConfigMap had a bad value, if it has got the earlier one back.
pub fn bad_period(events: &[&Version], changes: &[&Version]) -> Option<(Time, Time)> {
    let first = events.iter().find(|it| it.details.fields.iter().any(|field| field.is_value()))?;
    let returns = |later: &&&Version| {
        let mut values = later.details.fields.iter().filter(|it| it.is_value());
        later.revision > first.revision
            && values.any(|new| {
                first
                    .details
                    .fields
                    .iter()
                    .any(|bad| (&bad.path, bad.before) == (&new.path, new.after))
            })
    };
    let repair = changes.iter().rfind(returns).filter(|_| first.key.group.is_empty())?;
    Some((first.details.earliest.unwrap_or(first.seen).plus_seconds(-1), repair.seen))
}

/// `events` are those of the selected entries, oldest first. The user has seen who wrote them, so
/// the guesses that a period needs do not apply.
pub fn decide_for_entries<'a>(facts: &Facts<'a>, events: &[&'a Version]) -> Verdict<'a> {
    let is_new = events.first().is_some_and(|it| it.origin == Origin::Creation);
    if is_new && facts.deleted.is_some_and(is_added) {
        return Verdict::Omit(Cause::Added);
    }

    // A Restore creates some objects paused, and then resumes them.
    if is_new && events.iter().all(|it| it.is_by_reprieve()) {
        return Verdict::Nothing;
    }

    let is_write = |at: &usize| events[*at].is_change() || replacement(&events[*at..]).is_some();
    match (0..events.len()).find(is_write).map(|at| events[at]) {
        None => Verdict::Nothing,
        Some(first) if !can_overwrite(&first.key) => Verdict::Nothing,
        Some(_) if facts.deleted.is_some_and(needs_last_state) => Verdict::Leave(Cause::LastState),
        Some(_) if facts.live.is_none() && facts.deleted.is_none() => {
            Verdict::Leave(Cause::Deleted)
        }
        Some(first) => Verdict::Reverse(first),
    }
}

pub fn decide<'a>(facts: &Facts<'a>) -> Verdict<'a> {
    let Some(count) = facts.repaired_changes().filter(|_| !facts.reverses_repairs) else {
        return decide_from_start(facts);
    };

    // The period starts again after the repair.
    let changes = facts.changes[count..].to_vec();
    let repair = facts.changes[..count].last().filter(|it| it.origin == Origin::Repair);
    let deleted =
        facts.deletions().find(|it| repair.is_some_and(|repair| it.revision > repair.revision));
    let Some(next) = changes.first().copied().or(deleted) else {
        return Verdict::Omit(Cause::Repair);
    };

    let since = next.instance.created.map_or(facts.since, |it| facts.since.max(it.plus_seconds(1)));
    decide_from_start(&Facts { changes, deleted, since, ..facts.clone() })
}

/// Returns the new object, if these events begin with a deletion that somebody has replaced.
pub fn replacement<'a>(events: &[&'a Version]) -> Option<&'a Version> {
    match events {
        [old, new, ..]
            if (old.origin, new.origin) == (Origin::Deletion, Origin::Creation)
                && !new.is_by_reprieve() =>
        {
            Some(new)
        }
        _ => None,
    }
}

fn decide_from_start<'a>(facts: &Facts<'a>) -> Verdict<'a> {
    if facts.busy_since.is_some_and(|time| time < facts.since) {
        return Verdict::Leave(Cause::Unknown);
    }

    let changed = facts.changes.first().copied().filter(|it| !facts.is_late(it.seen));
    let target = changed.filter(|it| facts.existed(it)).or(facts.deleted).or(changed);
    let Some(target) = target.filter(|it| !is_always_routine(it.lifetime)) else {
        return Verdict::Nothing;
    };
    let is_equal = |live: &Live| target.content.is_some_and(|it| live.has(&it));
    if facts.live.as_ref().is_some_and(is_equal) {
        return Verdict::Nothing;
    }

    if !facts.existed(target) && !facts.is_named && facts.deleted.is_some_and(is_added) {
        return Verdict::Omit(Cause::Added);
    }

    match facts.obstacle(target) {
        // The restore itself names an object that was only deleted and created again.
        Some(_) if changed.is_none() => Verdict::Nothing,
        Some(Cause::Later) => Verdict::Reverse(target),
        Some(cause) => Verdict::Leave(cause),
        None if facts.live.is_some() => Verdict::Overwrite(target),
        None => Verdict::Recreate(target),
    }
}

impl<'a> Facts<'a> {
    /// Returns how many of the changes precede the end of the last repair that has written a state
    /// from before the period. A repair that has gone back less far does not stop this undo.
    fn repaired_changes(&self) -> Option<usize> {
        let live = self.live.as_ref();
        let is_from_period = |result: Content, before: &[&Version]| {
            let deleted = self.deleted.filter(|_| live.is_some());
            let mut known = before.iter().chain(&deleted).filter_map(|it| it.content);
            known.any(|earlier| {
                !result.differs_from(&earlier, live.is_some_and(|it| it.is_autoscaled))
                    || self.adjusted.contains(&Adjusted { result, earlier })
            })
        };

        let mut repaired = None;
        for Repair { changes, result } in self.repairs() {
            let result = result.map_or(live.map(|it| it.content), |it| it.content);
            let first = repaired.unwrap_or(0);
            let is_within = result.is_some_and(|it| {
                changes.start > first && is_from_period(it, &self.changes[first..=changes.start])
            });
            if !is_within {
                repaired = Some(changes.end);
            }
        }

        // A repair that has created the object again has left no change, so its result is the first
        // version of the new instance.
        let recreated = live.zip(self.deleted).and_then(|(live, deleted)| {
            let first = self.changes.iter().position(|it| it.instance == live.instance);
            let (is_restored, result) = match first.map(|index| self.changes[index]) {
                Some(version) => (version.is_restored, version.content?),
                None => (live.is_restored, live.content),
            };

            let count = first.unwrap_or(self.changes.len());
            let is_new = live.instance != deleted.instance && can_overwrite(&deleted.key);
            (is_restored && is_new && !is_from_period(result, &self.changes[..count]))
                .then_some(count)
        });
        recreated.max(repaired)
    }

    pub fn repairs(&self) -> Vec<Repair<'a>> {
        let mut all = vec![];
        let mut start = 0;
        for run in self.changes.chunk_by(|one, next| one.origin == next.origin) {
            let end = start + run.len();
            if run[0].origin == Origin::Repair {
                let deleted =
                    self.deletions().find(|it| it.instance == run[run.len() - 1].instance);
                let result = self.changes.get(end).copied().or(deleted);
                all.push(Repair { changes: start..end, result });
            }
            start = end;
        }
        all
    }

    pub fn deletions(&self) -> impl Iterator<Item = &'a Version> {
        self.deleted.into_iter().chain(self.deleted_again.iter().copied())
    }

    /// Returns the last version that was written up to this time, unless that is the live one.
    pub fn version_at(&self, time: Time) -> Option<&'a Version> {
        Version::at(self.changes.iter().copied().chain(self.deletions()), time).or(self.deleted)
    }

    fn is_late(&self, time: Time) -> bool {
        self.until.is_some_and(|until| time > until)
    }

    pub fn existed(&self, version: &Version) -> bool {
        version.instance.created < Some(self.since)
    }

    fn obstacle(&self, target: &Version) -> Option<Cause> {
        let live = self.live.as_ref();

        let is_gone = live.is_none_or(|it| it.instance != target.instance);
        let created = live.and_then(|it| it.instance.created);
        let mut writes = self.changes.iter().map(|it| it.seen).chain(created);
        let may_be_unrecorded =
            self.has_later_gap || self.until.is_some() && self.busy_since.is_some();

        let all = [
            (Cause::Kind, !can_overwrite(&target.key)),
            (Cause::LastState, self.deleted.is_some_and(needs_last_state)),
            (Cause::Deleted, is_gone && self.deleted.is_none()),
            (Cause::Newer, !self.existed(target)),
            (Cause::Controlled, !self.is_named && live.is_some_and(|it| it.is_controlled)),
            (Cause::Busy, !self.is_named && self.busy_since.is_some()),
            (Cause::Later, may_be_unrecorded || writes.any(|time| self.is_late(time))),
        ];
        all.into_iter().find_map(|(cause, applies)| applies.then_some(cause))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::key::ObjectKey;
    use crate::journal::facts::{Body, Origin};
    use crate::restore::database_fixtures::at;

    /// The value of the object is the second at which it was overwritten or deleted.
    fn version(created: i64, seen: i64) -> Version {
        let metadata = json!({"uid": created.to_string(), "creationTimestamp": at(created)});
        let live = json!({"metadata": metadata, "data": seen});
        let key = ObjectKey::new("", "Secret", Some("acme"), "db");
        let version = Version::of(key, &live, Origin::Change, at(seen), Body::Stored(0));
        Version { revision: seen.unsigned_abs(), content: Some(Content::of(&live)), ..version }
    }

    fn live(created: i64, value: i64, is_controlled: bool) -> Option<Live> {
        let Version { instance, content, .. } = version(created, value);
        Some(Live {
            instance,
            content: content?,
            is_controlled,
            is_autoscaled: false,
            is_restored: false,
        })
    }

    #[test]
    fn the_state_at_the_start_comes_back_unless_something_speaks_against_it() {
        let [first, second, last] = [20, 30, 40].map(|seen| version(0, seen));
        let successor = Version { origin: Origin::Deletion, ..version(41, 50) };
        let repair = Version { origin: Origin::Repair, ..version(0, 35) };
        let restored = |value| live(41, value, false).map(|it| Live { is_restored: true, ..it });
        let base = || Facts {
            since: at(10),
            until: None,
            changes: vec![&first, &second],
            deleted: None,
            deleted_again: vec![],
            live: live(0, 99, false),
            adjusted: vec![],
            busy_since: None,
            has_later_gap: false,
            is_named: false,
            reverses_repairs: false,
        };
        let replaced = || Facts { deleted: Some(&last), live: live(41, 99, false), ..base() };

        let later_repair = Version { origin: Origin::Repair, ..version(41, 45) };
        let again = Facts {
            changes: vec![&later_repair],
            deleted_again: vec![&successor],
            live: live(51, 99, false),
            ..replaced()
        };
        assert_eq!(again.version_at(at(55)).map(|it| it.seen), Some(at(50)));
        let [result, earlier] = [99, 30].map(|value| version(0, value).content.unwrap());
        let kept_some = Adjusted { result, earlier };
        let recreated = Version { is_restored: true, ..version(41, 50) };

        for (facts, expected) in [
            (again, "overwrite 50"),
            (Facts { changes: vec![], deleted: Some(&recreated), live: None, ..base() }, "Nothing"),
            (base(), "overwrite 20"),
            (Facts { changes: vec![&repair], is_named: true, ..base() }, "Omit(Repair)"),
            (Facts { changes: vec![&repair], reverses_repairs: true, ..base() }, "overwrite 35"),
            (Facts { changes: vec![&second, &repair], ..base() }, "Omit(Repair)"),
            (
                Facts { changes: vec![&second, &repair], adjusted: vec![kept_some], ..base() },
                "overwrite 30",
            ),
            (Facts { changes: vec![&repair, &last], ..base() }, "overwrite 40"),
            (
                Facts {
                    changes: vec![&first, &second, &repair],
                    live: live(0, 30, false),
                    ..base()
                },
                "overwrite 20",
            ),
            (Facts { live: restored(5), ..replaced() }, "Omit(Repair)"),
            (Facts { changes: vec![&recreated], live: restored(6), ..replaced() }, "overwrite 50"),
            (Facts { live: restored(40), ..replaced() }, "overwrite 20"),
            (Facts { since: at(0), live: None, ..replaced() }, "Omit(Added)"),
            (Facts { live: live(0, 20, false), ..base() }, "Nothing"),
            (Facts { live: None, ..replaced() }, "recreate 20"),
            (replaced(), "overwrite 20"),
            (Facts { changes: vec![&successor], ..replaced() }, "overwrite 40"),
            (Facts { deleted: None, ..replaced() }, "Leave(Deleted)"),
            (Facts { since: at(0), ..base() }, "Leave(Newer)"),
            (Facts { until: Some(at(15)), ..base() }, "Nothing"),
            (Facts { until: Some(at(25)), ..base() }, "reverse 20"),
            (Facts { until: Some(at(30)), ..base() }, "overwrite 20"),
            (Facts { until: Some(at(30)), has_later_gap: true, ..base() }, "reverse 20"),
            (Facts { live: live(0, 99, true), ..base() }, "Leave(Controlled)"),
            (Facts { live: live(0, 99, true), is_named: true, ..base() }, "overwrite 20"),
            (Facts { busy_since: Some(at(30)), ..base() }, "Leave(Busy)"),
            (Facts { busy_since: Some(at(5)), is_named: true, ..base() }, "Leave(Unknown)"),
        ] {
            let verdict = match decide(&facts) {
                Verdict::Overwrite(it) => format!("overwrite {}", it.seen.seconds_since(at(0))),
                Verdict::Recreate(it) => format!("recreate {}", it.seen.seconds_since(at(0))),
                Verdict::Reverse(it) => format!("reverse {}", it.seen.seconds_since(at(0))),
                other => format!("{other:?}"),
            };
            assert_eq!(verdict, expected);
        }
    }
}
