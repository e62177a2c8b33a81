//! Objects that a hold changes: how each is changed, and how it is put back. Pure.
//!
//! Disks are kept first, because taking a StatefulSet out of service can delete its claims and
//! with them their disks. Quarantine comes later and is best effort.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

use crate::api::{Protection, Reason, VolumeProtection, names};
pub use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::{EventRecord, ObjectVersion};

/// How often what somebody undoes is done again before it is let be.
pub(super) const AGAIN_MOST: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldKind {
    Deployment,
    StatefulSet,
    /// A ReplicaSet that no controller has.
    ReplicaSet,
    CronJob,
    Volume,
    SnapshotContent,
    /// A ReplicaSet to which its Deployment's record was copied.
    Copy,
    /// What always goes on: a DaemonSet, or a workload of an operator.
    RunsOn,
}

impl HeldKind {
    pub fn is_workload(self) -> bool {
        match self {
            Self::Deployment | Self::StatefulSet | Self::ReplicaSet | Self::CronJob => true,
            Self::Volume | Self::SnapshotContent | Self::Copy | Self::RunsOn => false,
        }
    }

    /// The URL path of the objects of this kind. Cluster-scoped kinds ignore the namespace.
    fn collection(self, namespace: &str) -> String {
        let namespaced =
            |group: &str, plural: &str| format!("/apis/{group}/v1/namespaces/{namespace}/{plural}");
        match self {
            Self::Deployment => namespaced("apps", "deployments"),
            Self::StatefulSet => namespaced("apps", "statefulsets"),
            Self::ReplicaSet | Self::Copy => namespaced("apps", "replicasets"),
            Self::CronJob => namespaced("batch", "cronjobs"),
            Self::RunsOn => namespaced("apps", "daemonsets"),
            Self::Volume => "/api/v1/persistentvolumes".to_owned(),
            Self::SnapshotContent => {
                "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents".to_owned()
            }
        }
    }
}

/// An object that a hold changes, live.
#[derive(Clone, Debug, PartialEq)]
pub struct HeldObject {
    pub kind: HeldKind,
    /// Its namespace; of the content of a snapshot, that of the snapshot; none for a volume.
    pub namespace: Option<String>,
    pub exact: ObjectVersion,
    /// `kind`, `metadata` with the record, and those fields of `spec` that a hold changes.
    pub value: Value,
    /// Who changed it last, but for its status and by a hold.
    pub by: Option<String>,
    pub claim_templates: Vec<String>,
    /// Whether its Pods have volumes that go with them.
    pub scratch: bool,
    /// Whether some of its Pods are not of its newest revision: a rollout that is under way, stuck or
    /// paused, or a partition. From zero replicas all would come back as the newest.
    pub between_revisions: bool,
    /// UIDs of its owners; of the content of a snapshot, of those of its VolumeSnapshot.
    pub owners: Vec<String>,
    /// Of the content of a snapshot: the claim that it was taken of, as `namespace/name`.
    pub claim: Option<String>,
    /// Of a disk and of the content of a snapshot: whether its claim, or its VolumeSnapshot, is being
    /// deleted. Without `Retain` it goes too.
    pub going: bool,
    /// The platform's id of its Site, of a disk and of the content of a snapshot.
    pub site_id: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// As `namespace/name`.
    pub name: String,
    pub exact: ObjectVersion,
    pub owners: Vec<OwnerReference>,
    pub disk: Disk,
    /// What there is of snapshots of it; asked for where its disk is lost.
    pub snapshot: ClaimSnapshot,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Disk {
    /// It never had one: there is nothing to lose.
    Unbound,
    /// The volume that it names is not there, or is another claim's: it cannot be kept.
    Lost,
    Volume(Box<HeldObject>),
}

impl Claim {
    pub(crate) fn namespace(&self) -> &str {
        self.name.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    pub(crate) fn short_name(&self) -> &str {
        self.name.split_once('/').map_or("", |(_, name)| name)
    }

    pub(crate) fn volume(&self) -> Option<&HeldObject> {
        match &self.disk {
            Disk::Volume(volume) => Some(volume),
            Disk::Unbound | Disk::Lost => None,
        }
    }

    pub fn is_retained(&self) -> bool {
        self.volume().is_none_or(HeldObject::is_retained)
    }

    /// What protects its disk, once it is held; none when it has none. The disk itself, where it is
    /// there and stays: it holds what was written last.
    pub(crate) fn protection(&self) -> Option<VolumeProtection> {
        let (protection, snapshot) = match (&self.disk, &self.snapshot) {
            (Disk::Unbound, _) => return None,
            (Disk::Volume(volume), _) if !volume.is_terminating() => {
                (Protection::RetainedDisk, None)
            }
            (_, ClaimSnapshot::Ready { name, .. }) => (Protection::Snapshot, Some(name.clone())),
            _ => (Protection::None, None),
        };
        Some(VolumeProtection { claim: self.name.clone(), protection, snapshot })
    }

    pub(crate) fn is_unprotected(&self) -> bool {
        self.protection().is_some_and(|p| p.protection == Protection::None)
    }
}

/// One write to a held object.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit {
    /// The URL path of the object's kind in its namespace.
    pub collection: String,
    pub exact: ObjectVersion,
    pub patch: Value,
    /// Whether the hold leaves nothing in the object.
    pub last: bool,
}

impl Edit {
    /// Writes these fields together with the record of the hold. Without a record, it removes the record.
    pub(super) fn new(
        collection: String,
        exact: &ObjectVersion,
        mut fields: Value,
        record: Option<&OriginalState>,
    ) -> Self {
        let text = record.map(OriginalState::to_text);
        fields["metadata"]["annotations"][names::ANNOTATION_FORMER] = json!(text);
        Self { collection, exact: exact.clone(), patch: fields, last: record.is_none() }
    }
}

/// The event for fields that a release leaves alone, because they were changed during the hold.
pub(super) fn changed_while_held(object: &str, changed: &[String]) -> Option<EventRecord> {
    (!changed.is_empty()).then(|| {
        let changed = changed.join(", ");
        let text =
            format!("{object}: {changed}; it was changed while it was held, and stays as it is");
        EventRecord::normal(Reason::ChangedWhileHeld, text)
    })
}

pub(crate) type Todo = (Edit, Option<EventRecord>);

impl HeldObject {
    /// The object in words: `Deployment acme/web`.
    pub(crate) fn describe(&self) -> String {
        let kind = self.value["kind"].as_str().unwrap_or_default();
        match &self.namespace {
            Some(namespace) if self.kind != HeldKind::SnapshotContent => {
                format!("{kind} {namespace}/{}", self.exact.name)
            }
            _ => format!("{kind} {}", self.exact.name),
        }
    }

    /// Whether a disk, or a snapshot in the storage, stays when the object goes that it belongs to.
    pub fn is_retained(&self) -> bool {
        self.reclaim_policy() == Some(RETAIN)
    }

    /// Whether somebody has deleted it: a volume then goes with its claim, whatever its policy says.
    pub(crate) fn is_terminating(&self) -> bool {
        !self.value["metadata"]["deletionTimestamp"].is_null()
    }

    /// As a plan names it: `Deployment/acme/web`.
    pub(crate) fn path(&self) -> String {
        self.describe().replacen(' ', "/", 1)
    }

    pub(crate) fn snapshot_uid(&self) -> Option<&str> {
        self.value["spec"]["volumeSnapshotRef"]["uid"].as_str()
    }

    fn original_state(&self) -> Option<OriginalState> {
        OriginalState::of(&self.value)
    }

    fn original_state_of(&self, request_uid: &str) -> Option<OriginalState> {
        self.original_state().filter(|state| state.requests.iter().any(|r| r == request_uid))
    }

    fn reclaim_field(&self) -> &'static str {
        if self.kind == HeldKind::Volume {
            "persistentVolumeReclaimPolicy"
        } else {
            "deletionPolicy"
        }
    }

    /// The reclaim policy of a volume, the deletion policy of the content of a snapshot.
    pub(crate) fn reclaim_policy(&self) -> Option<&str> {
        self.value["spec"][self.reclaim_field()].as_str()
    }

    fn edit(&self, fields: Value, record: Option<&OriginalState>) -> Edit {
        let collection = self.kind.collection(self.namespace.as_deref().unwrap_or_default());
        Edit::new(collection, &self.exact, fields, record)
    }

    /// A record that is for this request as well.
    fn record(&self, request_uid: &str) -> OriginalState {
        let mut record = self.original_state().unwrap_or_else(|| OriginalState {
            uid: self.exact.uid.clone(),
            ..OriginalState::default()
        });
        if !record.requests.iter().any(|r| r == request_uid) {
            record.requests.push(request_uid.to_owned());
            // What was announced of it was before it was asked for again.
            record.release_time = None;
        }
        record
    }

    /// What keeps the disk, or the claims of a StatefulSet, if they are not kept yet. `site` is
    /// what a volume is kept for.
    pub(crate) fn keep(&self, request_uid: &str, site: &str) -> Option<Edit> {
        match self.kind {
            HeldKind::Volume | HeldKind::SnapshotContent => self.keep_disk(request_uid, site),
            HeldKind::StatefulSet => self.keep_claims(request_uid),
            HeldKind::Deployment
            | HeldKind::ReplicaSet
            | HeldKind::CronJob
            | HeldKind::Copy
            | HeldKind::RunsOn => None,
        }
    }

    fn keep_disk(&self, request_uid: &str, site: &str) -> Option<Edit> {
        let retained = self.is_retained();
        let labelled = !self.value["metadata"]["labels"][names::LABEL_KEPT].is_null();
        if self.original_state_of(request_uid).is_some() && retained && labelled {
            return None;
        }
        let mut record = self.record(request_uid);
        // The oldest record counts: what a hold has set is nobody's wish.
        if record.reclaim_policy.is_none() {
            record.reclaim_policy = self.reclaim_policy().map(str::to_owned);
        }
        // Whoever has it now: somebody may have given it to another Site.
        record.site_id = self.site_id.clone().or(record.site_id);
        let mut fields = json!({});
        if !retained {
            fields["spec"][self.reclaim_field()] = json!(RETAIN);
        }
        if !labelled {
            fields["metadata"]["labels"][names::LABEL_KEPT] = json!(site);
        }
        Some(self.edit(fields, Some(&record)))
    }

    /// Whether the claims of a StatefulSet stay, whatever becomes of it.
    fn keeps_claims(&self) -> bool {
        let retention = &self.value["spec"]["persistentVolumeClaimRetentionPolicy"];
        let retains = |field: &str| retention[field].is_null() || retention[field] == RETAIN;
        retains("whenScaled") && retains("whenDeleted")
    }

    fn keep_claims(&self, request_uid: &str) -> Option<Edit> {
        if self.keeps_claims() {
            return None;
        }
        let mut record = self.record(request_uid);
        let before = record.when_scaled.is_some() || record.when_deleted.is_some();
        if before && record.again > AGAIN_MOST {
            return None;
        }
        record.again += u32::from(before);
        let retention = &self.value["spec"]["persistentVolumeClaimRetentionPolicy"];
        let mut fields = json!({});
        for (field, was) in
            [("whenScaled", &mut record.when_scaled), ("whenDeleted", &mut record.when_deleted)]
        {
            if let Some(live) = retention[field].as_str().filter(|live| *live != RETAIN) {
                was.get_or_insert(live.to_owned());
                fields["spec"]["persistentVolumeClaimRetentionPolicy"][field] = json!(RETAIN);
            }
        }
        Some(self.edit(fields, Some(&record)))
    }

    /// What takes a workload out of service, if it runs; and what to tell.
    pub(crate) fn stop(&self, request_uid: &str) -> Option<Todo> {
        if !self.kind.is_workload() || self.between_revisions || !self.keeps_claims() {
            // A StatefulSet whose claims would go is not touched: it is kept first.
            return None;
        }
        let spec = &self.value["spec"];
        let cron = self.kind == HeldKind::CronJob;
        let runs =
            if cron { spec["suspend"] != true } else { spec["replicas"].as_i64().unwrap_or(1) > 0 };
        if !runs {
            return None;
        }
        let mut record = self.record(request_uid);
        let stopped_before = record.replicas.is_some() || record.suspend.is_some();
        let mut note = None;
        if stopped_before {
            let who = self.by.as_deref().unwrap_or("somebody");
            let what = self.describe();
            record.again += 1;
            if record.again > AGAIN_MOST + 1 {
                return None;
            }
            if record.again > AGAIN_MOST {
                let text = format!(
                    "{what} was put back into service by {who} again, and is let be from now on: it goes on while it is held"
                );
                let note = EventRecord::warning(Reason::QuarantineContested, text);
                return Some((self.edit(json!({}), Some(&record)), Some(note)));
            }
            let text = format!(
                "{what} was put back into service by {who} while it is held, and is taken out again ({} of {AGAIN_MOST})",
                record.again
            );
            note = Some(EventRecord::warning(Reason::QuarantineContested, text));
        }
        let fields = if cron {
            record.suspend = Some(false);
            json!({ "spec": { "suspend": true } })
        } else {
            // Who scaled it meanwhile wants this many: that is what a release puts back.
            record.replicas = Some(spec["replicas"].as_i64().unwrap_or(1));
            json!({ "spec": { "replicas": 0 } })
        };
        Some((self.edit(fields, Some(&record)), note))
    }

    /// What takes this request's hold off, if there is something of it; and what to tell.
    pub(crate) fn release(&self, request_uid: &str) -> Option<Todo> {
        let record = match self.kind {
            HeldKind::RunsOn => None,
            HeldKind::Volume | HeldKind::SnapshotContent => self.original_state(),
            // Also that of another object: `kubectl replace --force` makes a workload anew with it.
            _ => OriginalState::written_on(&self.value),
        };
        let mut record = record.filter(|r| r.requests.iter().any(|r| r == request_uid))?;
        if self.kind == HeldKind::Copy {
            return Some((self.edit(json!({}), None), None));
        }
        record.requests.retain(|r| r != request_uid);
        if !record.requests.is_empty() {
            return Some((self.edit(json!({}), Some(&record)), None));
        }
        let put_back = record.put_back(&self.value);
        let mut fields = put_back.fields;
        if !self.kind.is_workload() {
            fields["metadata"]["labels"][names::LABEL_KEPT] = Value::Null;
        }
        let note = changed_while_held(&self.describe(), &put_back.changed);
        Some((self.edit(fields, None), note))
    }
}

#[cfg(test)]
#[path = "workload_tests.rs"]
mod tests;
