//! What the journal stores about an event, beside the object. Files of release 0.5.0 have none of it. Pure.

use json_patch::Patch;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::managers::{last_write, writer_of};
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::routine::fields::{self, ChangedField};
use crate::kinds::Time;

/// The patch has the further fields.
const MAX_FIELDS: usize = 50;
/// A watch delivers a current event within this time.
const WATCH_DELAY_SECONDS: i64 = 2;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Details {
    /// For a replayed event without a time of its own, the start of the range in which it happened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earliest: Option<Time>,
    pub writer: Writer,
    /// The resourceVersion after a change or a creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The content after a change or a creation, or at a deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Content>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<ChangedField>,
    /// The JSON patch that leads from the stored object to the version after its change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<JsonText>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Writer {
    /// Kubernetes records nobody for a deletion, or for a patch that only removes fields.
    #[default]
    Unknown,
    Manager(String),
    /// It has the name of the Restore, unless the operator has restarted before it saw the event.
    Reprieve(Option<String>),
}

impl Writer {
    pub fn restore(&self) -> Option<&String> {
        if let Self::Reprieve(name) = self { name.as_ref() } else { None }
    }

    pub fn is_reprieve(&self) -> bool {
        matches!(self, Self::Reprieve(_))
    }
}

impl Details {
    /// Describes a write that was made at about this time or later. `before` is null for a creation.
    pub fn of_write(before: &Value, after: &Value, time: Time) -> Self {
        let manager = writer_of(before, after, time.plus_seconds(-WATCH_DELAY_SECONDS));
        let mut details = Self {
            writer: manager.map_or(Writer::Unknown, |it| Writer::Manager(it.to_owned())),
            revision: revision_of(after),
            result: Some(Content::of(after)),
            ..Self::default()
        };
        if !before.is_null() {
            details.fields = fields::changed(before, after).into_iter().take(MAX_FIELDS).collect();
            details.patch = Some(JsonText::of(&json!(json_patch::diff(before, after))));
        }
        details
    }

    /// Whether a change is known to have written only labels and annotations.
    pub fn has_only_metadata(&self) -> bool {
        (1..MAX_FIELDS).contains(&self.fields.len())
            && self.fields.iter().all(|it| it.path.starts_with("metadata."))
    }

    pub fn version_after(&self, mut before: Value) -> Option<Value> {
        json_patch::patch(&mut before, &self.patch.as_ref()?.read::<Patch>()?).ok()?;
        Some(before)
    }
}

/// Returns the start of the range of a replayed event. It follows the last write to `before`.
pub fn earliest(before: &Value, replays_since: Option<Time>, arrival: Time) -> Option<Time> {
    let start = last_write(before).into_iter().fold(replays_since?, Time::max);
    (arrival.seconds_since(start) > WATCH_DELAY_SECONDS).then_some(start)
}

pub fn revision_of(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}
