//! One custom resource that owns external data or can be paused: how a hold marks it, and how a release
//! reverts that. Pure.

use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::cluster::objects::external::Mechanism;
use crate::cluster::objects::hold_record::{Mark, OriginalState};
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Setting, rules_of};
use crate::hold::marks::Marked;
use crate::hold::workload::{Edit, EditWithEvent, MAX_REAPPLIES};

#[derive(Clone, Debug, PartialEq)]
pub struct ExternalObject {
    pub key: ObjectKey,
    /// The URL path of its kind in its namespace.
    pub collection: String,
    pub precondition: ObjectVersion,
    /// The live object without its status and field owners.
    pub value: Value,
    /// The settings that retain its external data. Empty if it has none.
    pub mechanisms: Vec<Mechanism>,
    /// Why a dry run of the marks failed.
    pub refused: Option<String>,
    /// Whether a dry run of the pause failed.
    pub pause_refused: bool,
    /// How often the record of the hold disappeared. Replacing the object resets the count in the
    /// record.
    pub records_lost: u32,
}

impl ExternalObject {
    /// None if the object has no name.
    pub fn new(mut live: Value, collection: String, mechanisms: Vec<Mechanism>) -> Option<Self> {
        let key = ObjectKey::of(&live)?;
        live.as_object_mut()?.remove("status");
        live["metadata"].as_object_mut()?.remove("managedFields");
        let text = |field: &str| live["metadata"][field].as_str().unwrap_or_default().to_owned();
        let precondition = ObjectVersion {
            name: text("name"),
            uid: text("uid"),
            resource_version: text("resourceVersion"),
        };
        Some(Self {
            key,
            collection,
            precondition,
            value: live,
            mechanisms,
            refused: None,
            pause_refused: false,
            records_lost: 0,
        })
    }

    /// The UIDs of its owners.
    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        let owners = self.value["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        owners.filter_map(|owner| owner["uid"].as_str())
    }

    pub(crate) fn has_record(&self) -> bool {
        OriginalState::of(&self.value).is_some()
    }

    /// The marks that are missing in this version of the object.
    pub(crate) fn missing_in(&self, version: &Value) -> Vec<Mark> {
        self.mechanisms.iter().filter_map(|mechanism| mechanism.missing(version)).collect()
    }

    /// Why its external data would be destroyed with it. None if it is marked or can be marked.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if self.mechanisms.contains(&Mechanism::Unknown) {
            return Some("no setting is known that makes its controller keep the data".to_owned());
        }
        let missing = self.missing_in(&self.value);
        let mark = missing.first()?;
        let why = self.why_unmarkable()?;
        Some(format!("{} cannot be set to {} ({why})", mark.path.join("."), mark.set))
    }

    /// How often another client has reverted the hold, if a mark is missing now.
    fn reverts(&self) -> u32 {
        let recorded = OriginalState::of(&self.value).map_or(0, |r| r.again.saturating_add(1));
        recorded.saturating_add(self.records_lost)
    }

    fn why_unmarkable(&self) -> Option<String> {
        let reverts = self.reverts();
        let contested = reverts > MAX_REAPPLIES && !self.missing_in(&self.value).is_empty();
        self.refused
            .clone()
            .or_else(|| contested.then(|| format!("it was reverted {reverts} times")))
    }

    /// The write that marks it to be retained, if one is needed and possible.
    pub(crate) fn keep(&self, request_uid: &str) -> Option<Edit> {
        let (missing, before) = (self.missing_in(&self.value), OriginalState::of(&self.value));
        // A request joins the record of another, so that the other's release does not revert the
        // marks.
        let joins = before
            .as_ref()
            .is_some_and(|r| r.holders.iter().all(|r| r.request_uid() != Some(request_uid)));
        if (missing.is_empty() && !joins) || self.why_unmarkable().is_some() {
            return None;
        }
        let reverted = before.is_some() && !missing.is_empty();
        Some(self.mark(missing, reverted, request_uid))
    }

    fn pause_setting(&self) -> Option<Setting> {
        rules_of(&self.key).stop
    }

    /// Whether its Pods stop during the hold, as far as that is known in advance.
    pub(crate) fn can_pause(&self) -> bool {
        self.pause_setting().is_some() && !self.pause_refused
    }

    /// The mark that would pause this version of the object, unless it is paused.
    pub(crate) fn missing_pause_in(&self, version: &Value) -> Option<Mark> {
        self.pause_setting()?.missing(version)
    }

    /// The write that pauses it, if one is needed and possible.
    pub(crate) fn pause(&self, request_uid: &str) -> Option<Edit> {
        let mark = self.missing_pause_in(&self.value)?;
        let is_possible = !self.pause_refused && self.reverts() <= MAX_REAPPLIES;
        is_possible.then(|| self.mark(vec![mark], self.is_paused_by(request_uid), request_uid))
    }

    /// Whether this request has paused it.
    pub(crate) fn is_paused_by(&self, request_uid: &str) -> bool {
        let path = self.pause_setting().map(Setting::path);
        OriginalState::of(&self.value).is_some_and(|record| {
            record.holders.iter().any(|other| other.request_uid() == Some(request_uid))
                && record.marks.iter().any(|mark| Some(&mark.path) == path.as_ref())
        })
    }

    fn mark(&self, missing: Vec<Mark>, reverted: bool, request_uid: &str) -> Edit {
        self.marked().set(missing, reverted, &Holder::request(request_uid))
    }

    /// The write that removes this request's marks. An object that is being deleted keeps them,
    /// because its controller would otherwise destroy the data.
    pub(crate) fn release(&self, request_uid: &str) -> Option<EditWithEvent> {
        if !self.value["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }
        let pause = self.pause_setting().map(Setting::path);
        let paths: Vec<_> =
            self.mechanisms.iter().filter_map(Mechanism::path).chain(pause).collect();
        self.marked().release(&paths, &Holder::request(request_uid))
    }

    fn marked(&self) -> Marked<'_> {
        Marked { collection: &self.collection, live: &self.value }
    }
}
