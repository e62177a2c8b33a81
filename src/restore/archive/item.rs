//! Summarizes one archived object, with the digests that identify it later. Pure.

use std::sync::Arc;

use serde_json::{Value, json};

use super::rules::{self, Live};
use super::transform;
use crate::cluster::objects::defaults;
use crate::cluster::objects::digest::{digest_of, object_digest};
use crate::cluster::objects::disks::snapshots::is_reserved_name;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::{ObjectState, status_changed};
use crate::kinds::{StatusRule, Time, names};
use crate::store::RawEntry;

pub type Digest = [u8; 32];

/// Parses a digest in text form. Returns all zeros if the text is not a digest.
pub fn digest(text: &str) -> Digest {
    let mut digest = Digest::default();
    let hex = text.strip_prefix("sha256:").unwrap_or(text);
    for (byte, pair) in digest.iter_mut().zip(hex.as_bytes().chunks(2)) {
        let pair = std::str::from_utf8(pair).unwrap_or_default();
        *byte = u8::from_str_radix(pair, 16).unwrap_or_default();
    }
    digest
}

/// Computes the digest of an object without its owner references, which are compared separately.
pub fn digest_without_owners(object: &mut Value) -> Digest {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
    }
    defaults::normalize(object);
    digest(&object_digest(object))
}

/// Computes that digest for a Service without its assigned addresses. `None` if it has none.
pub fn digest_without_addresses(service: &Value) -> Option<Digest> {
    Some(digest_without_owners(&mut transform::without_addresses(service)?))
}

/// Returns the platform ID of an App, or `None` for other kinds.
pub fn app_id(object: &Value) -> Option<Box<str>> {
    let id = transform::is(object, names::GROUP, "App").then(|| object["spec"]["id"].as_str())?;
    id.map(Box::from)
}

/// The first phase of a StatefulSet or DaemonSet that was in a rollout. It starts with the revision
/// that was serving, and is then updated to its archived spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialRevision {
    /// The ControllerRevision whose template the workload starts with.
    pub revision: ObjectKey,
    /// The initial replica count of a StatefulSet, which reaches up to the last Pod of that
    /// revision.
    pub replicas: Option<i64>,
    /// The Pods in that range that had another revision. A create request cannot reproduce that.
    pub mismatched_pods: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Item {
    pub api_version: Arc<str>,
    pub state: ObjectState,
    pub size: usize,
    archived: Digest,
    /// The digest of the expected object, without owner references.
    pub expected: Digest,
    /// For a Service, that digest without the addresses that the cluster assigns.
    pub without_addresses: Option<Box<Digest>>,
    /// The expected owner references, without UIDs.
    pub owners: Vec<Value>,
    /// Whether the request body differs from the archived bytes.
    pub rewritten: bool,
    /// The digest of the `managedFields` to restore, if any.
    pub fields: Option<Digest>,
    pub id: Option<Box<str>>,
    pub volume_name: Option<Box<str>>,
    /// The name of the data source from which a PVC was first provisioned.
    pub seed: Option<Box<str>>,
    /// The archived UID of a PVC or VolumeSnapshot. It proves which volumes and VolumeSnapshotContents
    /// were theirs.
    pub uid: Option<Box<str>>,
    /// Whether the status is restored.
    pub status: bool,
    /// Whether the status of a Job or custom resource shows that it had finished.
    pub ended: bool,
    /// Whether a controller derives it from other objects.
    pub is_derived: bool,
    /// Whether it is an unfinished Job or Pod that runs again when it is created.
    pub runs: bool,
    /// Whether its deletion makes its controller delete the data that it stands for.
    pub takes_data: bool,
    /// The number of ready Pods, for a workload that was not ready.
    pub ready_pods: i64,
    /// Since when a workload without a ready Pod had been in that state.
    pub unready_since: Option<Time>,
    pub initial_revision: Option<Box<InitialRevision>>,
}

impl Item {
    /// Summarizes an archive entry, except for its API version. `rules` is the Site's
    /// `spec.restoreStatus`.
    pub fn of(entry: &RawEntry, site: &str, rules: &[StatusRule]) -> Self {
        let text = entry.object.get();
        let archived = digest(&entry.digest);
        let mut item = Self {
            api_version: Arc::default(),
            state: entry.state,
            size: text.len(),
            archived,
            expected: archived,
            without_addresses: None,
            owners: vec![],
            rewritten: false,
            fields: transform::managed_fields(entry)
                .map(|fields| digest(&digest_of(json!(fields).to_string().as_bytes()))),
            id: None,
            volume_name: None,
            seed: None,
            uid: None,
            is_derived: entry.derived,
            runs: false,
            takes_data: false,
            status: false,
            ended: false,
            ready_pods: 0,
            unready_since: None,
            initial_revision: None,
        };
        item.inspect_status(entry, rules);
        item.runs = !item.ended
            && entry.state != ObjectState::Finished
            && match entry.key.kind.as_str() {
                "Pod" => {
                    entry.key.group.is_empty()
                        && entry.object()["spec"]["restartPolicy"] != "Always"
                }
                _ => rules::is_job(&entry.key) && entry.object()["spec"]["suspend"] != true,
            };
        // Most objects are sent unchanged and need no parsing.
        let special = ["Namespace", "PersistentVolumeClaim", "VolumeSnapshot", "Site", "App"];
        let special = special.contains(&entry.key.kind.as_str())
            || defaults::vary(&entry.key)
            || rules::may_be_forbidden(&entry.key, text);
        if special || text.contains("\"ownerReferences\"") {
            let mut object = entry.object();
            item.id = app_id(&object);
            if entry.key.is_pvc() {
                item.volume_name = object["spec"]["volumeName"].as_str().map(Box::from);
                item.seed = object["spec"]["dataSource"]["name"].as_str().map(Box::from);
            }
            if entry.key.is_pvc() || entry.key.kind == "VolumeSnapshot" {
                item.uid = Live::of(entry).and_then(|live| live.metadata.uid);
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

    fn inspect_status(&mut self, entry: &RawEntry, rules: &[StatusRule]) {
        let key = &entry.key;
        let returns = rules::restores_status(key, rules);
        if !(returns || key.group == "apps" && entry.state == ObjectState::NotReady) {
            return;
        }
        let Some(Live { status, .. }) = Live::of(entry) else { return };
        self.ready_pods = ready_pods(entry.state, &status);
        if key.group == "apps" && entry.state == ObjectState::NotReady && self.ready_pods == 0 {
            let live: Value = entry.live.as_ref().and_then(|it| it.read()).unwrap_or_default();
            let created = serde_json::from_value(live["metadata"]["creationTimestamp"].clone());
            self.unready_since = status_changed(&live).or(created.ok());
        }
        self.ended = returns && rules::has_ended(key, &status, rules);
        let kept = rules::restorable_status(key, status);
        self.status = returns && kept.as_object().is_some_and(|status| !status.is_empty());
    }

    /// For a PVC, the volume that had its data, or the operator's snapshot that it was waiting for.
    pub fn data_name(&self) -> Option<&str> {
        let awaited = self.seed.as_deref().filter(|seed| is_reserved_name(&json!(seed)));
        self.volume_name.as_deref().or(awaited)
    }

    /// Whether this is a Service from which a live one differs at most in its assigned addresses.
    pub fn matches_except_for_addresses(&self, form: &Value) -> bool {
        self.without_addresses
            .as_deref()
            .is_some_and(|own| Some(*own) == digest_without_addresses(form))
    }

    /// Whether the item was built from this entry, including its `managedFields`.
    pub fn matches_entry(&self, entry: &RawEntry) -> bool {
        let fields = transform::managed_fields(entry)
            .map(|fields| digest(&digest_of(json!(fields).to_string().as_bytes())));
        digest(&entry.digest) == self.archived && fields == self.fields
    }
}

/// Returns how many Pods were ready in a workload that was not ready as a whole. The restore waits
/// for that many.
pub fn ready_pods(state: ObjectState, status: &Value) -> i64 {
    let count = status["readyReplicas"].as_i64().or_else(|| status["numberReady"].as_i64());
    count.filter(|_| state == ObjectState::NotReady).unwrap_or(0)
}
