//! Computes how a hold changes workloads and volumes, and how a release reverts them. Pure.
//!
//! Volumes are retained first, because scaling down a StatefulSet can delete its PVCs and their
//! volumes. Quarantine follows and is best effort.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

pub use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::cluster::objects::disks::volume::policy_before_bin;
use crate::cluster::objects::disks::volumes::{is_created_by, split_claim};
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::holder::Holder;
use crate::cluster::{EventRecord, ObjectVersion};
use crate::kinds::format::counted;
use crate::kinds::{Protection, Reason, VolumeProtection, names};

/// How often the hold reapplies a reverted change before it gives up.
pub(crate) const MAX_REAPPLIES: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldKind {
    Deployment,
    StatefulSet,
    /// A ReplicaSet without a controller.
    ReplicaSet,
    CronJob,
    Volume,
    SnapshotContent,
    /// A ReplicaSet that has a copy of its Deployment's hold record.
    Copy,
    /// A workload that only a fence can stop: a DaemonSet, or one that another controller manages.
    KeepsRunning,
}

impl HeldKind {
    pub fn is_workload(self) -> bool {
        match self {
            Self::Deployment | Self::StatefulSet | Self::ReplicaSet | Self::CronJob => true,
            Self::Volume | Self::SnapshotContent | Self::Copy | Self::KeepsRunning => false,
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
            Self::KeepsRunning => namespaced("apps", "daemonsets"),
            Self::Volume => "/api/v1/persistentvolumes".to_owned(),
            Self::SnapshotContent => {
                "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents".to_owned()
            }
        }
    }
}

/// A live object that a hold may change.
#[derive(Clone, Debug, PartialEq)]
pub struct HeldObject {
    pub kind: HeldKind,
    /// The namespace. For a snapshot content, that of its VolumeSnapshot. `None` for a volume.
    pub namespace: Option<String>,
    pub precondition: ObjectVersion,
    /// `kind`, `metadata` with the hold record, and the `spec` fields that a hold changes.
    pub value: Value,
    /// The last field manager, ignoring status updates and the hold.
    pub last_manager: Option<String>,
    /// The GitOps tool that manages the field which stops the workload, and would thus start it again.
    pub synced_by: Option<String>,
    pub claim_templates: Vec<String>,
    /// The names of the PVCs in its Pod template.
    pub mounts: Vec<String>,
    /// Whether the Pods have `emptyDir` or ephemeral volumes, which are lost on scale-down.
    pub scratch: bool,
    /// Whether some Pods run an older revision, because a rollout is in progress, stuck, paused or
    /// partitioned. Scaling up from zero would start all Pods at the newest revision.
    pub between_revisions: bool,
    /// Whether the owner has halted the rollout on purpose, by a pause, a partition or `OnDelete`.
    pub is_rollout_halted: bool,
    /// The UIDs of the owners. For a snapshot content, the owners of its VolumeSnapshot.
    pub owners: Vec<String>,
    /// For a snapshot content, the source PVC as `namespace/name`.
    pub claim: Option<String>,
    /// For a volume or snapshot content, whether its PVC or VolumeSnapshot is being deleted.
    /// Without `Retain`, this object would be deleted too.
    pub claim_terminating: bool,
    /// For a volume or snapshot content, the ID of its Site.
    pub site_id: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The PVC as `namespace/name`.
    pub name: String,
    pub precondition: ObjectVersion,
    pub owners: Vec<OwnerReference>,
    pub disk: Disk,
    /// The PVC's snapshot, if any. Only read if the volume is lost or terminating.
    pub snapshot: ClaimSnapshot,
    /// Whether it is a raw block volume.
    pub is_block: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Disk {
    /// The PVC was never bound, so it has no data to lose.
    Unbound,
    /// The PVC has no volume yet, and its data is in its data source.
    Awaited,
    /// The volume is missing or bound to another PVC, so it cannot be retained.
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
            Disk::Unbound | Disk::Awaited | Disk::Lost => None,
        }
    }

    pub fn is_retained(&self) -> bool {
        self.volume().is_none_or(HeldObject::is_retained)
    }

    /// Returns how the hold protects the PVC's data, or `None` if the PVC is unbound. Prefers the
    /// volume to a snapshot, because the volume has the latest data.
    pub(crate) fn protection(&self) -> Option<VolumeProtection> {
        let (protection, snapshot) = match (&self.disk, &self.snapshot) {
            (Disk::Unbound | Disk::Awaited, _) => return None,
            (Disk::Volume(volume), _) if !volume.is_terminating() => {
                (Protection::RetainedDisk, None)
            }
            (_, ClaimSnapshot::Ready { name, .. }) => (Protection::Snapshot, Some(name.clone())),
            _ => (Protection::None, None),
        };
        Some(VolumeProtection { claim: self.name.clone(), protection, snapshot, stored_time: None })
    }

    pub(crate) fn is_unprotected(&self) -> bool {
        self.protection().is_some_and(|p| p.protection == Protection::None)
    }
}

/// One write to a held object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The URL path of the object's kind in its namespace.
    pub collection: String,
    pub precondition: ObjectVersion,
    pub patch: Value,
    /// Whether this edit removes the hold record.
    pub removes_record: bool,
}

impl Edit {
    /// Writes these fields together with the hold record. Passing `None` removes the record.
    pub(crate) fn new(
        collection: String,
        precondition: &ObjectVersion,
        mut fields: Value,
        record: Option<&OriginalState>,
    ) -> Self {
        let text = record.map(OriginalState::to_text);
        fields["metadata"]["annotations"][names::ANNOTATION_FORMER] = json!(text);
        Self {
            collection,
            precondition: precondition.clone(),
            patch: fields,
            removes_record: record.is_none(),
        }
    }
}

/// The event for fields that a release leaves alone, because they were changed during the hold.
pub(crate) fn changed_while_held(object: &str, changed: &[String]) -> Option<EventRecord> {
    (!changed.is_empty()).then(|| {
        let changed = changed.join(", ");
        let text = format!(
            "{object} was changed during the hold, so the release keeps the new values: {changed}"
        );
        EventRecord::normal(Reason::ChangedWhileHeld, text)
    })
}

pub(crate) type EditWithEvent = (Edit, Option<EventRecord>);

impl HeldObject {
    /// Formats the object for messages: `Deployment acme/web`.
    pub(crate) fn describe(&self) -> String {
        let kind = self.value["kind"].as_str().unwrap_or_default();
        match &self.namespace {
            Some(namespace) if self.kind != HeldKind::SnapshotContent => {
                format!("{kind} {namespace}/{}", self.precondition.name)
            }
            _ => format!("{kind} {}", self.precondition.name),
        }
    }

    /// Whether a volume or snapshot survives the deletion of its PVC or VolumeSnapshot.
    pub fn is_retained(&self) -> bool {
        self.reclaim_policy() == Some(RETAIN)
    }

    /// Whether the object is being deleted. A terminating volume is deleted with its PVC,
    /// regardless of its reclaim policy.
    pub(crate) fn is_terminating(&self) -> bool {
        !self.value["metadata"]["deletionTimestamp"].is_null()
    }

    /// Formats the object for the plan: `Deployment/acme/web`.
    pub(crate) fn path(&self) -> String {
        self.describe().replacen(' ', "/", 1)
    }

    /// Whether the Pods of this controller, given as kind and name, belong to this workload.
    pub(crate) fn runs(&self, namespace: &str, (kind, name): &(String, String)) -> bool {
        let own = &self.precondition.name;
        let parent = name.rsplit_once('-').map(|(parent, _)| parent);
        self.namespace.as_deref() == Some(namespace)
            && match (self.kind, kind.as_str()) {
                (HeldKind::StatefulSet, "StatefulSet") | (HeldKind::ReplicaSet, "ReplicaSet") => {
                    name == own
                }
                (HeldKind::Deployment, "ReplicaSet") | (HeldKind::CronJob, "Job") => {
                    parent == Some(own)
                }
                _ => false,
            }
    }

    /// Whether its Pods mount the PVC `namespace/name`.
    pub(crate) fn uses(&self, claim: &str) -> bool {
        let (namespace, name) = split_claim(claim);
        let is_from_template =
            |template: &String| is_created_by(name, template, &self.precondition.name);
        self.namespace.as_deref() == Some(namespace)
            && (self.mounts.iter().any(|it| it == name)
                || self.claim_templates.iter().any(is_from_template))
    }

    /// Whether a holder has stopped it, although it may have been started again.
    pub(crate) fn was_stopped(&self) -> bool {
        self.original_state().is_some_and(|it| it.replicas.is_some() || it.suspend.is_some())
    }

    pub(crate) fn snapshot_uid(&self) -> Option<&str> {
        self.value["spec"]["volumeSnapshotRef"]["uid"].as_str()
    }

    pub(crate) fn original_state(&self) -> Option<OriginalState> {
        OriginalState::of(&self.value)
    }

    pub(crate) fn is_held_by(&self, holder: &Holder) -> bool {
        self.original_state().is_some_and(|state| state.holders.contains(holder))
    }

    fn reclaim_field(&self) -> &'static str {
        if self.kind == HeldKind::Volume {
            "persistentVolumeReclaimPolicy"
        } else {
            "deletionPolicy"
        }
    }

    /// Returns the reclaim policy of a volume or the deletion policy of a snapshot content.
    pub(crate) fn reclaim_policy(&self) -> Option<&str> {
        self.value["spec"][self.reclaim_field()].as_str()
    }

    pub(super) fn edit(&self, fields: Value, record: Option<&OriginalState>) -> Edit {
        let collection = self.kind.collection(self.namespace.as_deref().unwrap_or_default());
        Edit::new(collection, &self.precondition, fields, record)
    }

    /// Returns an edit that leaves the hold record alone.
    pub(super) fn empty_edit(&self) -> Edit {
        Edit { patch: json!({}), removes_record: false, ..self.edit(json!({}), None) }
    }

    /// Returns the hold record with this holder added.
    fn record(&self, holder: &Holder) -> OriginalState {
        let mut record = self.original_state().unwrap_or_else(|| OriginalState {
            uid: self.precondition.uid.clone(),
            ..OriginalState::default()
        });
        if !record.holders.contains(holder) {
            record.holders.retain(|it| it.bin_seconds().and(holder.bin_seconds()).is_none());
            record.holders.push(holder.clone());
            // A new hold cancels any announced release of the volume.
            record.release_time = None;
        }
        record
    }

    /// Returns the edit that retains a volume or a StatefulSet's PVCs, if one is needed. `site` is
    /// the Site that a volume is retained for.
    pub fn keep(&self, holder: &Holder, site: &str) -> Option<Edit> {
        match self.kind {
            HeldKind::Volume | HeldKind::SnapshotContent => self.keep_disk(holder, site),
            HeldKind::StatefulSet => self.keep_claims(holder),
            HeldKind::Deployment
            | HeldKind::ReplicaSet
            | HeldKind::CronJob
            | HeldKind::Copy
            | HeldKind::KeepsRunning => None,
        }
    }

    fn keep_disk(&self, holder: &Holder, site: &str) -> Option<Edit> {
        let retained = self.is_retained();
        let labelled = !self.value["metadata"]["labels"][names::LABEL_KEPT].is_null();
        if self.is_held_by(holder) && retained && labelled {
            return None;
        }
        let mut record = self.record(holder);
        // Keep the oldest recorded policy, because a later value may have been set by a hold.
        if record.reclaim_policy.is_none() {
            record.reclaim_policy = self.reclaim_policy().map(str::to_owned);
        }
        // Record the current Site, because the volume may have moved to another one.
        record.site_id = self.site_id.clone().or(record.site_id);
        let mut fields = json!({});
        if !retained {
            fields["spec"][self.reclaim_field()] = json!(RETAIN);
        }
        // A volume that a restore has attached again would otherwise never leave the bin.
        if let Some(policy) = holder.bin_seconds().and(policy_before_bin(&self.value)) {
            record.reclaim_policy = Some(policy.to_owned());
            fields["metadata"]["annotations"][names::ANNOTATION_POLICY_BEFORE_BIN] = Value::Null;
        }
        if !labelled {
            fields["metadata"]["labels"][names::LABEL_KEPT] = json!(site);
        }
        Some(self.edit(fields, Some(&record)))
    }

    /// Returns the edit that gives a volume of another cluster its holders and its own reclaim policy, unless it has a record.
    pub fn adopt(&self, holders: &[Holder], site: &str, policy: &str) -> Option<Edit> {
        if self.original_state().is_some() {
            return None;
        }

        let record = OriginalState {
            uid: self.precondition.uid.clone(),
            holders: holders.to_vec(),
            reclaim_policy: Some(policy.to_owned()),
            site_id: self.site_id.clone(),
            ..OriginalState::default()
        };
        Some(self.edit(
            json!({ "metadata": { "labels": { (names::LABEL_KEPT): site } } }),
            Some(&record),
        ))
    }

    /// Whether a StatefulSet's PVCs survive both scale-down and deletion.
    pub(crate) fn keeps_claims(&self) -> bool {
        let retention = &self.value["spec"]["persistentVolumeClaimRetentionPolicy"];
        let retains = |field: &str| retention[field].is_null() || retention[field] == RETAIN;
        retains("whenScaled") && retains("whenDeleted")
    }

    fn keep_claims(&self, holder: &Holder) -> Option<Edit> {
        if self.keeps_claims() {
            return None;
        }
        let mut record = self.record(holder);
        let before = record.when_scaled.is_some() || record.when_deleted.is_some();
        if before && record.again > MAX_REAPPLIES {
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

    /// Returns the edit that stops a running workload, and an event if it was reactivated.
    pub(crate) fn stop(&self, holder: &Holder) -> Option<EditWithEvent> {
        if !self.kind.is_workload() || self.between_revisions || !self.keeps_claims() {
            // Never stop a StatefulSet before its PVCs are retained.
            return None;
        }
        let spec = &self.value["spec"];
        let cron = self.kind == HeldKind::CronJob;
        if !self.is_running() {
            return None;
        }
        let mut record = self.record(holder);
        let mut event = None;
        if self.was_stopped() {
            let manager = self.last_manager.as_deref().unwrap_or("an unknown client");
            let workload = self.describe();
            record.again += 1;
            if record.again > MAX_REAPPLIES + 1 {
                return None;
            }
            if record.again > MAX_REAPPLIES {
                let text = format!(
                    "{manager} reactivated {workload} again; giving up after {MAX_REAPPLIES} \
                     attempts, so it keeps running unless its PVCs are fenced"
                );
                let event = EventRecord::warning(Reason::QuarantineContested, text);
                return Some((self.edit(json!({}), Some(&record)), Some(event)));
            }
            let text = format!(
                "{manager} reactivated {workload} during the hold; stopping it again (attempt {} \
                 of {MAX_REAPPLIES})",
                record.again
            );
            event = Some(EventRecord::warning(Reason::QuarantineContested, text));
        }
        let fields = if cron {
            record.suspend = Some(false);
            json!({ "spec": { "suspend": true } })
        } else {
            // Record the latest requested replica count, so that a release restores it.
            record.replicas = Some(spec["replicas"].as_i64().unwrap_or(1));
            json!({ "spec": { "replicas": 0 } })
        };
        Some((self.edit(fields, Some(&record)), event))
    }

    /// Whether the spec of the workload asks for Pods.
    pub(crate) fn is_running(&self) -> bool {
        match self.kind {
            HeldKind::CronJob => self.value["spec"]["suspend"] != true,
            _ => !self.is_scaled_down(),
        }
    }

    /// Whether the workload is scaled to zero, so that its remaining Pods are about to stop.
    pub(crate) fn is_scaled_down(&self) -> bool {
        self.value["spec"]["replicas"] == 0
    }

    /// Describes the workload if the release of this holder starts it again.
    pub(crate) fn describe_restart(&self, holder: &Holder) -> Option<String> {
        let (edit, _) = self.restart(holder)?;
        match (edit.patch["spec"]["replicas"].as_i64(), &edit.patch["spec"]["suspend"]) {
            (Some(replicas), _) => {
                Some(format!("{} ({})", self.path(), counted(replicas, "replica")))
            }
            // Kubernetes starts the most recent missed run, unless its deadline has passed.
            (None, Value::Bool(false)) => {
                Some(format!("{} (a missed run may start now)", self.path()))
            }
            _ => None,
        }
    }

    /// Returns the edit that removes this holder from a workload, if any, and an event for changed fields.
    pub(crate) fn restart(&self, holder: &Holder) -> Option<EditWithEvent> {
        // Accept a record with another UID, because `kubectl replace --force` recreates a
        // workload with its annotations.
        let record = OriginalState::written_on(&self.value)?;
        match self.kind {
            HeldKind::KeepsRunning | HeldKind::Volume | HeldKind::SnapshotContent => None,
            HeldKind::Copy => {
                record.holders.contains(holder).then(|| (self.edit(json!({}), None), None))
            }
            _ => self.without(record, |it| it == holder),
        }
    }

    /// Removes holders from the record, and reverts the object if none is left.
    pub(super) fn without(
        &self,
        mut record: OriginalState,
        ends: impl Fn(&Holder) -> bool,
    ) -> Option<EditWithEvent> {
        if !record.holders.iter().any(&ends) {
            return None;
        }
        record.holders.retain(|it| !ends(it));
        if !record.holders.is_empty() {
            return Some((self.edit(json!({}), Some(&record)), None));
        }
        let put_back = record.revert(&self.value);
        let mut fields = put_back.fields;
        if !self.kind.is_workload() {
            fields["metadata"]["labels"][names::LABEL_KEPT] = Value::Null;
            fields["metadata"]["annotations"][names::ANNOTATION_KEPT_BECAUSE] = Value::Null;
        }
        let event = changed_while_held(&self.describe(), &put_back.changed);
        Some((self.edit(fields, None), event))
    }
}

#[cfg(test)]
#[path = "workload_tests.rs"]
mod tests;
