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
    /// The release is announced, but not due yet.
    Wait,
    /// Announce the release with this JSON merge patch and this event.
    Announce(Value, EventRecord),
    Withdraw(Value, EventRecord),
    Release(Value, EventRecord),
}

pub fn decide(volume: &RetainedVolume, facts: &Facts, notice_seconds: i64) -> Decision {
    let blocker = blocker(volume, facts);
    let original = OriginalState::of(&volume.value);
    let announced = original.as_ref().and_then(|original| original.release_time);
    let (blocker, original) = match (blocker, original) {
        (blocker, Some(original)) => (blocker, original),
        (Some(blocker), None) => return Decision::Keep(blocker),
        (None, None) => return Decision::Wait,
    };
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
            Decision::Withdraw(record(None), event)
        }
        (Some(blocker), _) => Decision::Keep(blocker),
        (None, None) => {
            let at = facts.now.plus_seconds(notice_seconds);
            let text = format!(
                "{name} was retained for Site {}, and no backup needs it any more. At {at}, {}. \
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
            let expire =
                Action::Expire { disk: &volume.value, is_shared: volume.shared, now: facts.now };
            match permit(expire).map(|token| token.into_edit()) {
                Ok(Some((edit, _))) => {
                    Decision::Release(edit.patch, EventRecord::normal(Reason::DiskReleased, text))
                }
                Ok(None) => Decision::Wait,
                Err(why) => Decision::Keep(Blocker::Needed(why)),
            }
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
            _ if self.shared => {
                "Reprieve stops guarding it but does not change its policy, because another \
                 VolumeSnapshotContent refers to the same storage snapshot"
                    .to_owned()
            }
            RETAIN => "Reprieve stops guarding it, and its policy stays Retain".to_owned(),
            other if self.is_content() => format!(
                "its policy reverts to {other}, so deleting it also deletes the storage snapshot \
                 (kubectl delete volumesnapshotcontent {})",
                self.precondition.name
            ),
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
