//! Decides what an undo of changes does with one name. Pure.

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::{Content, is_always_routine};
use crate::kinds::{Time, names};
use crate::restore::source::undo::facts::{Instance, Version};

#[derive(Clone)]
pub struct Facts<'a> {
    pub since: Time,
    pub until: Option<Time>,
    /// The version before each change since `since`, oldest first.
    pub changes: Vec<&'a Version>,
    /// The version that the undo of deletions has chosen.
    pub deleted: Option<&'a Version>,
    pub live: Option<Live>,
    /// When the journal first paused for this object, if that pause lasted beyond `since`.
    pub busy_since: Option<Time>,
    /// Whether changes after `until` may be unrecorded.
    pub has_later_gap: bool,
    /// Whether the user has given its name.
    pub is_named: bool,
}

#[derive(Clone)]
pub struct Live {
    pub instance: Instance,
    pub content: Content,
    pub is_controlled: bool,
    pub is_autoscaled: bool,
}

#[derive(Debug)]
pub enum Verdict<'a> {
    /// The undo of deletions has said all there is to say.
    Nothing,
    /// The object comes back in this version, instead of its last one.
    Recreate(&'a Version),
    Overwrite(&'a Version),
    Leave(Cause),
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
}

impl Cause {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Kind => "an undo overwrites no PVC or namespace",
            Self::LastState => "a deleted database or App needs its last state",
            Self::Controlled => {
                "they follow their App or controller, which would overwrite them again (to undo one anyway, name it with --object)"
            }
            Self::Later => "they were, or may have been, changed again after untilTime",
            Self::Newer => "they did not exist at sinceTime (choose a later one)",
            Self::Deleted => "they were deleted afterwards, and that is not undone",
            Self::Busy => "they change too often (to undo one anyway, name it with --object)",
            Self::Unknown => "they changed too often for their state at sinceTime to be recorded",
        }
    }
}

pub fn can_overwrite(key: &ObjectKey) -> bool {
    !key.is_pvc() && !key.is("", "Namespace")
}

pub fn decide<'a>(facts: &Facts<'a>) -> Verdict<'a> {
    if facts.busy_since.is_some_and(|time| time < facts.since) {
        return Verdict::Leave(Cause::Unknown);
    }

    let changed = facts.changes.first().copied().filter(|it| !facts.is_late(it.seen));
    let target = changed.filter(|it| facts.existed(it)).or(facts.deleted).or(changed);
    let Some(target) = target.filter(|it| !is_always_routine(it.lifetime)) else {
        return Verdict::Nothing;
    };
    let is_equal = |live: &Live| {
        target.content.is_some_and(|it| !live.content.differs_from(&it, live.is_autoscaled))
    };
    if facts.live.as_ref().is_some_and(is_equal) {
        return Verdict::Nothing;
    }

    match facts.obstacle(target) {
        // The restore itself names an object that was only deleted and created again.
        Some(_) if changed.is_none() => Verdict::Nothing,
        Some(cause) => Verdict::Leave(cause),
        None if facts.live.is_some() => Verdict::Overwrite(target),
        None => Verdict::Recreate(target),
    }
}

impl Facts<'_> {
    fn is_late(&self, time: Time) -> bool {
        self.until.is_some_and(|until| time > until)
    }

    fn existed(&self, version: &Version) -> bool {
        version.instance.created < Some(self.since)
    }

    fn obstacle(&self, target: &Version) -> Option<Cause> {
        let live = self.live.as_ref();
        let needs_last_state = |it: &Version| it.roles.is_some() || it.key.group == names::GROUP;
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
            (Cause::Later, may_be_unrecorded || writes.any(|time| self.is_late(time))),
            (Cause::Controlled, !self.is_named && live.is_some_and(|it| it.is_controlled)),
            (Cause::Busy, !self.is_named && self.busy_since.is_some()),
        ];
        all.into_iter().find_map(|(cause, applies)| applies.then_some(cause))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::database_fixtures::at;
    use crate::restore::source::undo::facts::{Body, Origin};

    /// The value of the object is the second at which it was overwritten or deleted.
    fn version(created: i64, seen: i64) -> Version {
        let metadata = json!({"uid": created.to_string(), "creationTimestamp": at(created)});
        let live = json!({"metadata": metadata, "data": seen});
        let key = ObjectKey::new("", "Secret", Some("acme"), "db");
        let version = Version::of(key, &live, Origin::Change, at(seen), Body::Stored(0));
        Version { content: Some(Content::of(&live)), ..version }
    }

    fn live(created: i64, value: i64, is_controlled: bool) -> Option<Live> {
        let Version { instance, content, .. } = version(created, value);
        Some(Live { instance, content: content?, is_controlled, is_autoscaled: false })
    }

    #[test]
    fn the_state_at_the_start_comes_back_unless_something_speaks_against_it() {
        let [first, second, last] = [20, 30, 40].map(|seen| version(0, seen));
        let successor = version(41, 50);
        let base = || Facts {
            since: at(10),
            until: None,
            changes: vec![&first, &second],
            deleted: None,
            live: live(0, 99, false),
            busy_since: None,
            has_later_gap: false,
            is_named: false,
        };
        let replaced = || Facts { deleted: Some(&last), live: live(41, 99, false), ..base() };

        for (facts, expected) in [
            (base(), "overwrite 20"),
            (Facts { live: live(0, 20, false), ..base() }, "Nothing"),
            (Facts { live: None, ..replaced() }, "recreate 20"),
            (replaced(), "overwrite 20"),
            (Facts { changes: vec![&successor], ..replaced() }, "overwrite 40"),
            (Facts { deleted: None, ..replaced() }, "Leave(Deleted)"),
            (Facts { since: at(0), ..base() }, "Leave(Newer)"),
            (Facts { until: Some(at(15)), ..base() }, "Nothing"),
            (Facts { until: Some(at(25)), ..base() }, "Leave(Later)"),
            (Facts { until: Some(at(30)), ..base() }, "overwrite 20"),
            (Facts { until: Some(at(30)), has_later_gap: true, ..base() }, "Leave(Later)"),
            (Facts { live: live(0, 99, true), ..base() }, "Leave(Controlled)"),
            (Facts { live: live(0, 99, true), is_named: true, ..base() }, "overwrite 20"),
            (Facts { busy_since: Some(at(30)), ..base() }, "Leave(Busy)"),
            (Facts { busy_since: Some(at(5)), is_named: true, ..base() }, "Leave(Unknown)"),
        ] {
            let verdict = match decide(&facts) {
                Verdict::Overwrite(it) => format!("overwrite {}", it.seen.seconds_since(at(0))),
                Verdict::Recreate(it) => format!("recreate {}", it.seen.seconds_since(at(0))),
                other => format!("{other:?}"),
            };
            assert_eq!(verdict, expected);
        }
    }
}
