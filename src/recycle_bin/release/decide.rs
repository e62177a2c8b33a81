//! Decides when a retained volume gets its original policy back, which is after no backup needs it.
//! The volume stays retained if that is uncertain. Pure functions.

use serde_json::{Value, json};

use super::blockers::{Blocker, blocker};
use super::facts::{Facts, RetainedVolume, Used};
use crate::cluster::EventRecord;
use crate::cluster::objects::disks::snapshots::CONTENT;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::hold::gate::{Action, permit};
use crate::kinds::{Reason, Time, names};

#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    Keep(Blocker),
    /// The announcement or the release is not due yet.
    Wait,
    /// Announce the release with this JSON merge patch and this event.
    Announce(Value, EventRecord),
    Withdraw(Value, EventRecord),
    Release(Value, EventRecord),
}

/// Returns the time between the announcement and the release: a day for the recycle bin, and otherwise a week.
pub fn notice_seconds(volume: &RetainedVolume) -> i64 {
    volume.only_bin().map_or(7 * 86_400, |window| (window / 2).min(86_400))
}

/// Returns when a volume in the recycle bin is to be announced or released, unless something blocks that.
pub fn next_step(volume: &RetainedVolume) -> Option<Time> {
    let end = volume.summary().bin_end()?;
    announcement(volume, Some(end)).or(Some(end.plus_seconds(-notice_seconds(volume))))
}

/// An announcement for a time within the window is from before the volume's last PVC.
fn announcement(volume: &RetainedVolume, window_end: Option<Time>) -> Option<Time> {
    OriginalState::of(&volume.value)?.release_time.filter(|time| Some(*time) >= window_end)
}

fn release(action: Action<'_>, text: String) -> Decision {
    match permit(action).map(|token| token.into_edit()) {
        Ok(Some((edit, _))) => {
            Decision::Release(edit.patch, EventRecord::normal(Reason::DiskReleased, text))
        }
        Ok(None) => Decision::Wait,
        Err(why) => Decision::Keep(Blocker::Needed(why)),
    }
}

pub fn decide(volume: &RetainedVolume, facts: &Facts, notice_seconds: i64) -> Decision {
    let blocker = blocker(volume, facts);
    let original = OriginalState::of(&volume.value).unwrap_or_default();
    let window_end = volume.summary().bin_end().filter(|_| !facts.is_erased);
    let announced = announcement(volume, window_end);
    let shared_with = volume.shared_with.as_deref();
    let name = volume.describe();
    let policy = original.reclaim_policy.as_deref().unwrap_or(RETAIN);
    let record = |time: Option<Time>| {
        let original = OriginalState { release_time: time, ..original.clone() };
        json!({ "metadata": { "annotations": { (names::ANNOTATION_FORMER): original.to_text() } } })
    };
    match (blocker, announced) {
        (Some(Blocker::Needed(why)), Some(_)) => {
            let text = format!("the release of {name} is withdrawn and it stays retained: {why}");
            let event = EventRecord::normal(Reason::DiskReleaseWithdrawn, text);
            let mut patch = record(None);
            patch["metadata"]["annotations"][names::ANNOTATION_KEPT_BECAUSE] = json!(why);
            Decision::Withdraw(patch, event)
        }
        (Some(blocker), _) => Decision::Keep(blocker),
        (None, _) if facts.is_emptied(volume) => {
            let text = format!(
                "{name} of Site {} is released early, on request: {}",
                volume.kept_for,
                volume.release_effect(policy)
            );
            release(Action::Empty { volume: &volume.value, is_shared: shared_with.is_some() }, text)
        }
        (None, None) if Some(facts.now.plus_seconds(notice_seconds)) < window_end => Decision::Wait,
        (None, None) => {
            let at = facts.now.plus_seconds(notice_seconds);
            let why = if volume.only_bin().is_some() {
                "its time in the recycle bin ends"
            } else {
                "no backup needs it any more"
            };
            let text = format!(
                "{name} was retained for Site {}, and {why}. At {at}, {}. \
                 To keep it: kubectl annotate {} {} {}=why",
                volume.kept_for,
                volume.release_effect(policy),
                if volume.is_content() { "volumesnapshotcontent" } else { "pv" },
                volume.precondition.name,
                names::ANNOTATION_KEEP_DISK
            );
            let event = EventRecord::warning(Reason::DiskReleaseAnnounced, text);
            Decision::Announce(record(Some(at)), event)
        }
        (None, Some(at)) if facts.now < at => Decision::Wait,
        (None, Some(at)) => {
            let text = format!(
                "{name}, which was retained for Site {}, is released as announced for {at}: {}",
                volume.kept_for,
                volume.release_effect(policy)
            );
            let expire = Action::Expire { disk: &volume.value, shared_with, now: facts.now };
            release(expire, text)
        }
    }
}

impl RetainedVolume {
    /// Returns the name for messages, such as `volume pv-1`.
    fn describe(&self) -> String {
        let kind = if self.is_content() { CONTENT } else { "volume" };
        format!("{kind} {}", self.precondition.name)
    }

    /// Describes the effect of the release.
    fn release_effect(&self, policy: &str) -> String {
        match policy {
            _ if self.used == Used::Bound && self.summary().bin_seconds().is_some() => {
                "only the recycle bin still retains it".to_owned()
            }
            _ if self.shared_with.is_some() => {
                "Reprieve stops guarding it but does not change its policy, because another \
                 object of its kind refers to the same storage"
                    .to_owned()
            }
            RETAIN => "Reprieve stops guarding it, and its policy stays Retain".to_owned(),
            other if self.is_content() => format!(
                "its policy reverts to {other}, so deleting it also deletes the storage snapshot \
                 (kubectl delete volumesnapshotcontent {})",
                self.precondition.name
            ),
            other if self.value["status"]["phase"] == "Available" => {
                format!("Reprieve stops guarding it, and its policy reverts to {other}")
            }
            other if self.used == Used::Bound => {
                format!(
                    "its policy reverts to {other}, so the volume is deleted when its PVC is \
                     deleted"
                )
            }
            other => format!(
                "its policy reverts to {other}, which permanently deletes the data on the volume"
            ),
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
