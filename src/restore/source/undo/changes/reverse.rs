//! Takes the selected writes out of an object, and keeps all others.

use serde_json::Value;

use super::decide::{Facts, replacement};
use super::workloads::Workloads;
use crate::cluster::Result;
use crate::cluster::objects::managers::{entries, has_written_since};
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::routine::fields;
use crate::cluster::objects::uses::used_by;
use crate::journal::facts::{Body, Instance, Version};
use crate::store::journal;

pub enum Reversed {
    /// The result is the version before the first write.
    Wholly,
    /// It has the result, and the fields that have got a third value.
    Partly(Box<Version>, Vec<String>),
    /// The journal lacks what one of the writes has written.
    Unknown,
}

/// `events` are the selected ones of the object, oldest first.
pub async fn reverse(
    workloads: &Workloads<'_>,
    facts: &Facts<'_>,
    events: &[&Version],
    live: Option<&Value>,
) -> Result<Reversed> {
    let Workloads { undo, archives, .. } = *workloads;
    if let ([only], Some(live)) = (events, &facts.live)
        && only.is_change()
        && only.details.result.is_some_and(|it| live.has(&it))
    {
        return Ok(Reversed::Wholly);
    }

    let (current, end) = match (live, facts.deleted) {
        (Some(live), _) => (live.clone(), u64::MAX),
        (None, Some(deleted)) => (archives.load(undo.store, deleted).await?, deleted.position()),
        (None, None) => return Ok(Reversed::Unknown),
    };
    let mut object = current.clone();
    let mut kept = vec![];
    for (index, version) in events.iter().enumerate().rev() {
        let successor = replacement(&events[index..]);
        if version.position() >= end || !version.is_change() && successor.is_none() {
            continue;
        }

        // Release 0.5.0 did not store the result of a change, which is the next version.
        let (before, details) = archives.load_event(undo.store, version).await?;
        let next = facts
            .changes
            .iter()
            .copied()
            .chain(workloads.deleted)
            .find(|it| it.instance == version.instance && it.revision > version.revision);
        let after = match (details.version_after(before.clone()), successor.or(next)) {
            (Some(after), _) => after,
            (None, _) if successor.is_none() && (facts.has_later_gap || version.starts_pause) => {
                return Ok(Reversed::Unknown);
            }
            (None, Some(next)) => archives.load(undo.store, next).await?,
            (None, None) if Instance::of(&current) == version.instance => current.clone(),
            (None, None) => return Ok(Reversed::Unknown),
        };
        kept.extend(fields::revert(&before, &after, &mut object));
        object["metadata"]["managedFields"] = managers(&before, &after, &object);
    }

    let first = events[0];
    let content = Some(Content::of(&object));
    if content == first.content {
        return Ok(Reversed::Wholly);
    }
    let Some(entry) = journal::entry_of(object.clone()) else { return Ok(Reversed::Unknown) };
    let version = Version::of(
        first.key.clone(),
        &object,
        first.origin,
        first.seen,
        Body::Loaded(Box::new(entry)),
    );
    let version = Version {
        content,
        uses: used_by(&object).into_iter().collect(),
        revision: first.revision,
        ..version
    };
    Ok(Reversed::Partly(Box::new(version), kept))
}

/// Those that have written again keep their fields, and the others get back what they had before.
fn managers(before: &Value, after: &Value, current: &Value) -> Value {
    let later = Vec::from_iter(
        entries(current).filter(|it| it["time"].is_string() && has_written_since(it, after)),
    );
    let is_replaced = |old: &Value| {
        later
            .iter()
            .any(|new| ["manager", "operation", "subresource"].iter().all(|it| old[it] == new[it]))
    };
    entries(before).filter(|it| !is_replaced(it)).chain(later.iter().copied()).cloned().collect()
}
