//! A cluster with its journal.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::operator::Stored;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::journal::details::{Details, Writer};
use crate::journal::facts::{Body, Origin, Version};
use crate::restore::database_fixtures::at;

pub const SITES: [&str; 2] = ["acme", "bolt"];
pub const FIELDS: [&str; 2] = ["host", "plan"];

/// The value of each field. Zero stands for an unset one.
pub type Data = [u64; 2];
pub type State = BTreeMap<ObjectKey, Data>;

#[derive(Default)]
pub struct Cluster {
    pub second: i64,
    pub revision: u64,
    pub objects: BTreeMap<ObjectKey, Value>,
    pub journal: Vec<Version>,
    /// By the position of their event.
    pub bodies: BTreeMap<u64, (Value, Details)>,
    pub reversals: Vec<Stored>,
    /// Whether no tenant is flagged.
    pub is_healthy: bool,
}

pub fn data_of(object: &Value) -> Data {
    FIELDS.map(|name| object["data"][name].as_u64().unwrap_or(0))
}

impl Cluster {
    pub fn state(&self) -> State {
        self.objects.iter().map(|(key, it)| (key.clone(), data_of(it))).collect()
    }

    pub fn data(&self, key: &ObjectKey) -> Option<Data> {
        self.objects.get(key).map(data_of)
    }

    pub fn write(&mut self, key: &ObjectKey, data: Option<Data>, writer: Option<Writer>) {
        let fields =
            |data: Data| Value::from_iter(FIELDS.into_iter().zip(data).filter(|(_, it)| *it != 0));
        self.patch(key, data.map(|it| json!({"data": fields(it)})).as_ref(), writer);
    }

    /// Creates, changes or deletes an object. Without a writer, the journal misses the event.
    pub fn patch(&mut self, key: &ObjectKey, data: Option<&Value>, writer: Option<Writer>) {
        let version = format!("{}/v1", key.group);
        self.revision += 1;
        let now = at(self.second);
        let before = self.objects.remove(key);
        let mut after = before.clone().unwrap_or_else(|| json!({"apiVersion": version.trim_start_matches('/'), "kind": key.kind, "metadata": {
            "name": key.name, "namespace": key.namespace, "uid": self.revision.to_string(), "creationTimestamp": now,
        }}));
        after["metadata"]["resourceVersion"] = self.revision.to_string().into();

        let is_own = writer.as_ref().is_some_and(Writer::is_reprieve);
        if let Some(data) = data {
            after.as_object_mut().unwrap().remove("data");
            json_patch::merge(&mut after, data);
            if is_own {
                after["metadata"]["managedFields"] = json!([{"manager": "helm"}]);
            }
            self.objects.insert(key.clone(), after.clone());
        }

        let Some(writer) = writer else { return };
        let (origin, details, mut stored) = match (before, data) {
            (_, None) => (
                Origin::Deletion,
                Details { result: Some(Content::of(&after)), ..Details::default() },
                after,
            ),
            (None, _) => (Origin::Creation, Details::of_write(&Value::Null, &after, now), after),
            (Some(before), _) => (
                if is_own { Origin::Repair } else { Origin::Change },
                Details::of_write(&before, &after, now),
                before,
            ),
        };
        if is_own && origin == Origin::Creation {
            stored["data"].take();
        }

        let mut version = Version::of(key.clone(), &stored, origin, now, Body::Stored(0));
        version.content =
            if version.is_change() { Some(Content::of(&stored)) } else { details.result };
        version.details = Details { writer, patch: None, ..details.clone() };
        self.journal.push(version);
        self.bodies.insert(self.revision, (stored, details));
    }
}
