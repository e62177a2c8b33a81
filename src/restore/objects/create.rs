//! Creates one object: prepares the request body, sends it, and retries without the parts that the
//! cluster rejects.

use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::diff::{is_unfinished, without_rejected_address};
use super::outcome::{LiveObject, WriteError, WriteOutcome, WriteResponse, Written};
use super::{owners, two_phase};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots::{GROUP, SNAPSHOT};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{describe, is_conflict};
use crate::kinds::{Reason, names};
use crate::restore::archive::{DesiredObject, Item, Plan, rules, transform};

/// The special handling that a kind needs when it is created.
#[derive(Clone, Copy)]
enum SpecialCase {
    /// Needs its retained volume or a replacement.
    Pvc,
    /// Must be bound to its existing VolumeSnapshotContent.
    VolumeSnapshot,
    /// May be created without labels that the cluster rejects.
    Namespace,
    /// May be created without addresses that are already allocated.
    Service,
}

impl SpecialCase {
    fn of(key: &ObjectKey) -> Option<Self> {
        match (key.group.as_str(), key.kind.as_str()) {
            ("", "PersistentVolumeClaim") => Some(Self::Pvc),
            (GROUP, SNAPSHOT) => Some(Self::VolumeSnapshot),
            ("", "Namespace") => Some(Self::Namespace),
            ("", "Service") => Some(Self::Service),
            _ => None,
        }
    }
}

/// The body of a create request, and how it differs from the archived object.
#[derive(Default)]
struct PreparedBody {
    bytes: Vec<u8>,
    /// Whether the owner references count as set, so that the owner pass need not add them.
    has_owners: bool,
    /// Whether this is the first phase of a two-phase creation.
    unfinished: bool,
    /// The retained volume to bind once the PVC exists.
    volume: Option<String>,
    notice: Option<(Reason, String)>,
}

const FINISHED: &str = "not restored, because it had finished and would run again";
const ORDERS_SNAPSHOTS: &str = "not restored, because it would take new snapshots of today's files";
const NO_CONTENT: &str = "not restored, because its VolumeSnapshotContent is missing, was never ready, or is not known to belong to this site";

impl ObjectWriter<'_> {
    /// Returns why [`Self::create`] would leave a missing object out.
    pub async fn leaves_out(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Option<(Reason, &'static str)>, WriteError> {
        let (key, uid) = (desired.key(), desired.item.uid.as_deref());
        if let Some(why) = self.would_run_again(kind, desired) {
            return Ok(Some((Reason::NotRunAgain, why)));
        }
        let lacks_content = matches!(SpecialCase::of(key), Some(SpecialCase::VolumeSnapshot))
            && !self.can_bind_snapshot(key, uid, &desired.entry.object()).await?;
        Ok(lacks_content.then_some((Reason::SnapshotMissing, NO_CONTENT)))
    }

    /// Returns why a controller would repeat the work of an object. It would briefly have no status.
    fn would_run_again(&self, kind: &Kind, desired: &DesiredObject<'_>) -> Option<&'static str> {
        let key = desired.key();
        if key.is("groupsnapshot.storage.k8s.io", "VolumeGroupSnapshot") {
            return desired.entry.object()["spec"]["source"]["selector"]
                .is_object()
                .then_some(ORDERS_SNAPSHOTS);
        }
        (desired.item.ended && self.needs_status_write(kind, desired.item) && !rules::is_job(key))
            .then_some(FINISHED)
    }

    /// Creates a Site or App that was missing. Returns false if it exists by now. It is not
    /// compared, because a GitOps tool would recreate it from the same manifest. Only the restore
    /// annotation shows who created it.
    pub async fn create_root(&self, desired: &DesiredObject<'_>) -> Result<bool, WriteError> {
        let key = desired.key();
        let kind = self.kind(&desired.item.api_version, key)?;
        let body = transform::body(desired.expected(), self.restore).to_string().into_bytes();
        match self.post(kind, key, body).await {
            Ok(_) => Ok(true),
            Err(error) if is_conflict(&error) => Ok(false),
            Err(error) => Err(WriteError::of(None, &error)),
        }
    }

    /// Creates an object, or compares it with the backup if it already exists.
    pub async fn create(&self, desired: &DesiredObject<'_>, plan: &Plan) -> Written {
        let (key, item) = (desired.key(), desired.item);
        let kind = self.kind(&item.api_version, key)?;
        let separate_status = self.needs_status_write(kind, item);
        if let Some(why) = self.would_run_again(kind, desired) {
            return Ok(WriteOutcome::LeftOut(Reason::NotRunAgain, why.to_owned()));
        }
        let special = SpecialCase::of(key);
        let Some(mut body) = self.prepare_body(kind, special, desired, plan).await? else {
            return Ok(WriteOutcome::LeftOut(Reason::SnapshotMissing, NO_CONTENT.to_owned()));
        };
        let result = match self.post(kind, key, body.bytes.clone()).await {
            Ok(created) => Ok(created),
            Err(error) => self.retry_without(kind, special, desired, &mut body, error).await,
        };
        let created = match result {
            Ok(created) => created,
            Err(error) if is_conflict(&error) => return self.compare_existing(kind, desired).await,
            Err(error) => return Err(WriteError::of(None, &error)),
        };
        if matches!(special, Some(SpecialCase::Namespace)) {
            self.record_created_namespace(&key.name);
        }
        let PreparedBody { has_owners, unfinished, volume, mut notice, .. } = body;
        if let Some(volume) = volume {
            return Ok(
                match (
                    self.bind_volume(kind, desired, &volume, &created.metadata.uid).await?,
                    notice,
                ) {
                    (WriteOutcome::Matches(live), Some((reason, why))) => {
                        WriteOutcome::Differs(live, reason, why)
                    }
                    (outcome, _) => outcome,
                },
            );
        }
        // A two-phase object gets its status in the second phase.
        if let Some(status) = desired.status(1).filter(|_| separate_status && !unfinished) {
            let failure = self.restore_status(kind, key, &created.metadata.uid, &status).await?;
            notice = failure.map(|why| (Reason::StatusNotRestored, why));
        }
        let live =
            LiveObject { lacks_owners: !has_owners, unfinished, ..created.into_live_object() };
        Ok(match notice {
            Some((reason, why)) => WriteOutcome::Differs(live, reason, why),
            None => WriteOutcome::Matches(live),
        })
    }

    /// Whether the status is restored, and must be written through the status subresource.
    fn needs_status_write(&self, kind: &Kind, item: &Item) -> bool {
        item.status && self.kinds.has_status(kind)
    }

    /// Builds the request body. Returns `None` for a VolumeSnapshot that has no usable content.
    async fn prepare_body(
        &self,
        kind: &Kind,
        special: Option<SpecialCase>,
        desired: &DesiredObject<'_>,
        plan: &Plan,
    ) -> Result<Option<PreparedBody>, WriteError> {
        let (key, item) = (desired.key(), desired.item);
        let mut prepared =
            PreparedBody { has_owners: desired.owners.is_some(), ..PreparedBody::default() };
        let other_version = *kind.resource.api_version != *item.api_version;
        // Most objects are sent as archived, without being parsed.
        let is_quota = key.is("", "ResourceQuota");
        if !(item.rewritten
            || item.status
            || other_version
            || desired.template.is_some()
            || is_quota)
        {
            prepared.bytes = desired.entry.object.get().as_bytes().to_vec();
            return Ok(Some(prepared));
        }
        let mut body = desired.body(self.restore);
        body["apiVersion"] = json!(kind.resource.api_version);
        let mut notice = None;
        match special {
            Some(SpecialCase::Pvc) => {
                // Boxed, because this large future would otherwise be part of that of every object.
                let claim = Box::pin(self.prepare_claim(plan, desired, &mut body)).await?;
                (prepared.volume, prepared.notice) = (claim.volume, claim.notice);
            }
            Some(SpecialCase::VolumeSnapshot) => {
                let uid = item.uid.as_deref();
                if !self.bind_snapshot(key, uid, &mut body, &mut notice).await? {
                    return Ok(None);
                }
                prepared.notice = notice.map(|why| (Reason::SnapshotMissing, why));
            }
            _ => {}
        }
        if let Some(template) = &desired.template {
            two_phase::use_initial_revision(&mut body, item, template, self.restore);
        }
        if is_quota {
            two_phase::lift_object_counts(&mut body, self.restore);
        }
        if self.needs_status_write(kind, item) {
            two_phase::pause_controller(key, &mut body, self.restore);
        } else if let Some(status) = desired.status(1) {
            body["status"] = status;
        }
        prepared.unfinished = is_unfinished(&body);
        if let Some(owners) = &desired.owners {
            body["metadata"]["ownerReferences"] = json!(owners);
        }
        prepared.bytes = body.to_string().into_bytes();
        Ok(Some(prepared))
    }

    /// Retries a rejected create without the parts that an object can do without: owner references,
    /// the labels of a Namespace, and the addresses of a Service. Records in `body` what was dropped.
    async fn retry_without(
        &self,
        kind: &Kind,
        special: Option<SpecialCase>,
        desired: &DesiredObject<'_>,
        body: &mut PreparedBody,
        error: kube::Error,
    ) -> kube::Result<WriteResponse> {
        let key = desired.key();
        let mut result = Err(error);
        if body.has_owners && result.as_ref().is_err_and(owners::is_owner_forbidden) {
            // The owner pass adds them later, and can impersonate a ServiceAccount to do so.
            let mut without: Value = serde_json::from_slice(&body.bytes).unwrap_or_default();
            without["metadata"]["ownerReferences"].take();
            body.has_owners = false;
            result = self.post(kind, key, without.to_string().into_bytes()).await;
        }
        match special {
            Some(SpecialCase::Namespace) => {
                if let Err(error) = &result
                    && let Some((without, labels)) =
                        self.without_refused_labels(kind, desired, error).await
                {
                    let why = format!(
                        "restored without the labels {}, which this cluster rejects: {}",
                        labels.join(", "),
                        describe(error)
                    );
                    body.notice = Some((Reason::ChangedSince, why));
                    body.has_owners = false;
                    result = self.post(kind, key, without.to_string().into_bytes()).await;
                }
            }
            Some(SpecialCase::Service) => {
                // Give up allocated addresses one at a time, to keep as many as possible.
                let mut service = transform::body(desired.expected(), "");
                while let Err(kube::Error::Api(status)) = &result
                    && let Some(without) = without_rejected_address(&service, status)
                {
                    let why = match body.notice.take() {
                        Some((_, earlier)) => format!("{earlier}; {}", status.message),
                        None => format!("restored with new addresses: {}", status.message),
                    };
                    body.notice = Some((Reason::Reassigned, why));
                    // This body has no owner references, so the owner pass must add them.
                    body.has_owners = false;
                    result = self.post(kind, key, without.to_string().into_bytes()).await;
                    service = without;
                }
            }
            _ => {}
        }
        result
    }

    /// Finds the labels to drop so that the cluster accepts a rejected Namespace, because its
    /// content could not be restored otherwise. Reprieve's labels and Pod Security labels always
    /// stay.
    async fn without_refused_labels(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        error: &kube::Error,
    ) -> Option<(Value, Vec<String>)> {
        if !matches!(error, kube::Error::Api(status) if matches!(status.code, 403 | 422)) {
            return None;
        }
        let body = desired.body(self.restore);
        let needed = |label: &&String| {
            label.starts_with(names::GROUP) || label.starts_with("pod-security.kubernetes.io/")
        };
        let labels = body["metadata"]["labels"].as_object()?.keys();
        let labels: Vec<String> = labels.filter(|label| !needed(label)).cloned().collect();
        let each = labels.iter().map(|label| vec![label.clone()]);
        for without in each.chain([labels.clone()]).filter(|without| !without.is_empty()) {
            let mut candidate = body.clone();
            for label in &without {
                candidate["metadata"]["labels"].as_object_mut()?.remove(label);
            }
            if self.dry_run_create(kind, None, &candidate).await.is_ok() {
                return Some((candidate, without));
            }
        }
        None
    }
}
