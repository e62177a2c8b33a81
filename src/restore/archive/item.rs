//! What is kept of one archived object: by its digests it is known again. Pure.

use std::sync::Arc;

use serde_json::{Value, json};

use super::rules::{self, Live};
use super::transform;
use crate::api::{StatusRule, names};
use crate::cluster::objects::digest::{digest_of, object_digest};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

pub type Digest = [u8; 32];

/// The bytes of a digest as it is written; all zero when it is none.
pub fn digest(text: &str) -> Digest {
    let mut digest = Digest::default();
    let hex = text.strip_prefix("sha256:").unwrap_or(text);
    for (byte, pair) in digest.iter_mut().zip(hex.as_bytes().chunks(2)) {
        let pair = std::str::from_utf8(pair).unwrap_or_default();
        *byte = u8::from_str_radix(pair, 16).unwrap_or_default();
    }
    digest
}

/// Digest of an object without its owner references, which are compared by themselves.
pub fn digest_without_owners(object: &mut Value) -> Digest {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
    }
    digest(&object_digest(object))
}

/// The platform's id of an App. None: it is no App.
pub fn app_id(object: &Value) -> Option<Box<str>> {
    let id = transform::is(object, names::GROUP, "App").then(|| object["spec"]["id"].as_str())?;
    id.map(Box::from)
}

/// How a StatefulSet or a DaemonSet is created: as it served, and then changed to what its spec asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedFirst {
    /// The ControllerRevision whose template it begins with.
    pub revision: ObjectKey,
    /// How many replicas a StatefulSet begins with: up to the last one of that revision.
    pub replicas: Option<i64>,
    /// Pods among these that had another revision, which no create can give them.
    pub others: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Item {
    pub api_version: Arc<str>,
    pub state: ObjectState,
    pub size: usize,
    archived: Digest,
    /// Digest of what it is expected to be, without owner references.
    pub expected: Digest,
    /// The owner references that it is expected to have, by name.
    pub owners: Vec<Value>,
    /// Whether it is sent otherwise than it lies in the archive.
    pub rewritten: bool,
    /// Digest of its field owners, where they are to be put back.
    pub fields: Option<Digest>,
    pub id: Option<Box<str>>,
    pub disk: Option<Box<str>>,
    /// The name of the data source from which a PVC was first provisioned.
    pub seed: Option<Box<str>>,
    /// The UID that a VolumeSnapshot had. It proves which contents are this site's.
    pub snapshot_uid: Option<Box<str>>,
    /// Whether its status comes back.
    pub status: bool,
    /// Whether it had run to its end, as the status of a Job or a custom resource says it.
    pub ended: bool,
    /// Of a workload that was not ready: how many of its Pods were.
    pub ready_pods: i64,
    pub served_first: Option<Box<ServedFirst>>,
}

impl Item {
    /// What is kept of an object of an archive, but for its API version. `rules`: what its Site says of the
    /// status of kinds.
    pub fn of(entry: &RawEntry, site: &str, rules: &[StatusRule]) -> Self {
        let text = entry.object.get();
        let archived = digest(&entry.digest);
        let mut item = Self {
            api_version: Arc::default(),
            state: entry.state,
            size: text.len(),
            archived,
            expected: archived,
            owners: vec![],
            rewritten: false,
            fields: transform::field_owners(entry)
                .map(|fields| digest(&digest_of(json!(fields).to_string().as_bytes()))),
            id: None,
            disk: None,
            seed: None,
            snapshot_uid: None,
            status: false,
            ended: false,
            ready_pods: 0,
            served_first: None,
        };
        item.look_at_status(entry, rules);
        // Most objects are sent as they are, and need not be looked into.
        let special = ["Namespace", "PersistentVolumeClaim", "VolumeSnapshot", "Site", "App"];
        let special =
            special.contains(&entry.key.kind.as_str()) || rules::may_be_forbidden(&entry.key, text);
        if special || text.contains("\"ownerReferences\"") {
            let mut object = entry.object();
            item.id = app_id(&object);
            if entry.key.is("", "PersistentVolumeClaim") {
                item.disk = object["spec"]["volumeName"].as_str().map(Box::from);
                item.seed = object["spec"]["dataSource"]["name"].as_str().map(Box::from);
            } else if entry.key.kind == "VolumeSnapshot" {
                item.snapshot_uid = Live::of(entry).and_then(|live| live.metadata.uid);
            }
            rules::without_forbidden(&mut object);
            transform::mark_namespace(&mut object, site);
            if let Some(owners) = object["metadata"]["ownerReferences"].as_array() {
                item.owners.clone_from(owners);
            }
            item.rewritten = special || !item.owners.is_empty();
            item.expected = digest_without_owners(&mut object);
        }
        item
    }

    fn look_at_status(&mut self, entry: &RawEntry, rules: &[StatusRule]) {
        let key = &entry.key;
        let returns = rules::status_returns(key, rules);
        if !(returns || key.group == "apps" && entry.state == ObjectState::NotReady) {
            return;
        }
        let Some(Live { status, .. }) = Live::of(entry) else { return };
        self.ready_pods = ready_pods(entry.state, &status);
        self.ended = returns && rules::has_ended(key, &status, rules);
        let kept = rules::kept(key, status);
        self.status = returns && kept.as_object().is_some_and(|status| !status.is_empty());
    }

    /// Whether this is the entry that the item was made of, field owners included.
    pub fn is_of(&self, entry: &RawEntry) -> bool {
        let fields = transform::field_owners(entry)
            .map(|fields| digest(&digest_of(json!(fields).to_string().as_bytes())));
        digest(&entry.digest) == self.archived && fields == self.fields
    }
}

/// How many Pods of a workload were ready when it was not ready as a whole: so many have to be again.
pub fn ready_pods(state: ObjectState, status: &Value) -> i64 {
    let count = status["readyReplicas"].as_i64().or_else(|| status["numberReady"].as_i64());
    count.filter(|_| state == ObjectState::NotReady).unwrap_or(0)
}
