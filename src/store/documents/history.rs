//! The record of approved and ended DeletionRequests and of ended Restores, for auditors and for a new cluster. No
//! record can cause a deletion.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::{
    Approval, ConditionType, Conditions, DeletionRequest, DeletionRequestSpec, EntityPhase,
    PlanEntity, RequestAction, RequestState, Restore, TargetKind, Time, names,
};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::SCHEDULED;
use crate::store::layout::{ENDED_REQUESTS, ENDED_RESTORES, segment};

/// Stands for the IDs of a Restore of the whole store.
pub const ALL_IDS: &str = "*";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RequestRecord {
    format: String,
    pub name: String,
    pub uid: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    corrections: Option<i64>,
    pub action: RequestAction,
    pub kind: TargetKind,
    pub state: RequestState,
    pub reason: String,
    pub ticket: Option<String>,
    pub requester: Option<String>,
    pub approvals: Vec<Approval>,
    pub request_time: Option<Time>,
    pub hold_time: Option<Time>,
    pub end_time: Option<Time>,
    /// The user who cancelled or rejected the request.
    pub stopped_by: Option<String>,
    /// Why the request did not complete.
    pub stop_reason: Option<String>,
    pub targets: Vec<TargetRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetRecord {
    pub id: String,
    pub name: Option<String>,
    pub tenant: Option<String>,
    /// Whether the request has carried out its action on this target.
    pub is_done: bool,
    pub purge_time: Option<Time>,
}

impl RequestRecord {
    /// Tells apart the refused specs of one request from its last one.
    pub fn key(&self) -> String {
        self.corrections.map_or_else(|| self.uid.clone(), |count| format!("{}-{count}", self.uid))
    }

    pub fn of(request: &DeletionRequest) -> Self {
        let (spec, status) = (&request.spec, request.status.clone().unwrap_or_default());
        let state = status.state.unwrap_or(RequestState::Planning);
        let plan = status.plan.unwrap_or_default();
        let done = match spec.action() {
            RequestAction::Release => EntityPhase::Released,
            RequestAction::Delete | RequestAction::Erase => EntityPhase::Purged,
        };
        let target = |id: &String| {
            let entity = plan.entities.iter().find(|entity| entity.id == *id);
            let name = |entity: &PlanEntity| match &spec.namespaces {
                Some(some) => format!("{} (namespaces {})", entity.name, some.join(", ")),
                None => entity.name.clone(),
            };
            TargetRecord {
                id: id.clone(),
                name: entity.map(name),
                tenant: entity.map(|entity| entity.tenant.clone()),
                is_done: entity.is_some_and(|entity| entity.phase == done),
                purge_time: entity.and_then(|entity| entity.purged_time),
            }
        };
        let rejection = status.rejections.into_iter().next().map(|it| (Some(it.user), it.reason));
        let cancellation = status.cancellation.map(|it| (it.user, it.reason));
        let (stopped_by, given) = cancellation.or(rejection).unwrap_or_default();
        let is_stopped = state.is_final() && state != RequestState::Completed;
        let annotated = request.annotations().get(names::ANNOTATION_REQUESTED_BY).cloned();
        Self {
            format: "reprieve.dev/request-record/v1".to_owned(),
            name: request.name_any(),
            uid: request.uid().unwrap_or_default(),
            corrections: status.corrections,
            action: spec.action(),
            kind: spec.target.kind,
            state,
            reason: spec.reason.clone(),
            ticket: spec.ticket.clone(),
            targets: spec.target.ids.iter().map(target).collect(),
            requester: plan.head.and_then(|head| head.requested_by).or(annotated),
            approvals: status.approvals,
            request_time: request.metadata.creation_timestamp.as_ref().map(Time::from),
            hold_time: status.retention.map(|window| window.start_time),
            end_time: status.completion_time,
            stopped_by,
            stop_reason: given.or(status.message.filter(|_| is_stopped)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreRecord {
    format: String,
    pub name: String,
    pub uid: String,
    /// The IDs of the Sites or Apps, or only [`ALL_IDS`].
    pub ids: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<String>,
    pub request_time: Option<Time>,
    pub end_time: Option<Time>,
    /// The reason and the message of the condition `Succeeded`.
    pub outcome: String,
    pub message: String,
}

impl RestoreRecord {
    /// Returns `None` for drills, dry runs and the parts of another Restore. `resolved` are the IDs of a source that names none.
    pub fn of(restore: &Restore, resolved: Vec<String>) -> Option<Self> {
        let (source, status) = (&restore.spec.source, restore.status.as_ref());
        let is_part = restore.owner_references().iter().any(|it| it.kind == "Restore");
        if source.drill.is_some() || restore.spec.dry_run || is_part {
            return None;
        }
        let named = source.sites.as_ref().or(source.apps.as_ref()).map(|it| it.ids.clone());
        let rollback = status.and_then(|status| status.rollback.as_ref());
        let named = named.or(source.recycle_bin.as_ref().and_then(|it| it.ids.clone()));
        let all = source.store.map(|_| ALL_IDS.to_owned());
        let one = all.or(rollback.map(|it| it.site_id.clone()));
        let result = status.and_then(|status| status.conditions.get(ConditionType::Succeeded));
        Some(Self {
            format: "reprieve.dev/restore-record/v1".to_owned(),
            name: restore.name_any(),
            uid: restore.uid().unwrap_or_default(),
            ids: named.or(one.map(|id| vec![id])).unwrap_or(resolved),
            requester: restore.annotations().get(names::ANNOTATION_REQUESTED_BY).cloned(),
            request_time: restore.metadata.creation_timestamp.as_ref().map(Time::from),
            end_time: status.and_then(|status| status.completion_time),
            outcome: result.map(|it| it.reason.clone()).unwrap_or_default(),
            message: result.map(|it| it.message.clone()).unwrap_or_default(),
        })
    }
}

/// An approved request that has not ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduledRecord {
    format: String,
    pub request: RequestRecord,
    /// Only the format v1 has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_time: Option<Time>,
    /// The name of the Site of each target, by the target's ID.
    pub sites: BTreeMap<String, String>,
    /// The spec of a request that holds Sites, from which a new cluster holds them again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<DeletionRequestSpec>,
    /// The UID of the Site that has stopped for a move and has its last backup, so that another cluster may start it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handed_over: Option<String>,
}

impl ScheduledRecord {
    pub fn awaits_date(&self) -> bool {
        self.not_before_time.is_some() && self.request.state == RequestState::Approved
    }

    pub fn of(request: &DeletionRequest) -> Option<Self> {
        let status = request.status.as_ref().filter(|it| {
            matches!(
                it.state,
                Some(RequestState::Approved | RequestState::Held | RequestState::Purging)
            )
        })?;
        let version = if request.spec.not_before_time.is_some() { 1 } else { 2 };
        let site = |it: &PlanEntity| {
            (it.id.clone(), it.site.as_ref().map_or(&it.name, |site| &site.name).clone())
        };
        let holds_sites = request.spec.deletes()
            && request.spec.target.kind == TargetKind::Site
            && status.state.is_some_and(RequestState::holds);
        let moved = status.plan.as_ref()?.entities.first();
        Some(Self {
            held: holds_sites.then(|| request.spec.clone()),
            handed_over: moved.filter(|_| request.has_handed_over()).map(|it| it.uid.clone()),
            not_before_time: request.spec.not_before_time,
            format: format!("reprieve.dev/scheduled-record/v{version}"),
            request: RequestRecord::of(request),
            sites: status.plan.as_ref()?.entities.iter().map(site).collect(),
        })
    }
}

impl Store {
    pub async fn record_scheduled(&self, record: &ScheduledRecord) -> Result<(), StoreError> {
        let location = format!("{SCHEDULED}/{}.json", segment(&record.request.key()));
        self.overwrite_document(&location, record).await
    }

    /// Reads the approved requests whose end is not recorded.
    pub async fn scheduled_records(&self) -> Result<Documents<ScheduledRecord>, StoreError> {
        let mut open = self.document_locations(SCHEDULED).await?;
        if !open.is_empty() {
            let ended: BTreeSet<_> =
                self.document_locations(ENDED_REQUESTS).await?.into_iter().collect();
            open.retain(|it| !ended.contains(&it.replacen(SCHEDULED, ENDED_REQUESTS, 1)));
        }
        self.documents_at(open).await
    }

    /// Records an ended request, unless it is recorded already.
    pub async fn record_request(&self, record: &RequestRecord) -> Result<(), StoreError> {
        let location = format!("{ENDED_REQUESTS}/{}.json", segment(&record.key()));
        if self.size_of(&location).await.is_none() {
            self.put_once(&location, record).await?;
        }
        Ok(())
    }

    pub async fn request_records(&self) -> Result<Documents<RequestRecord>, StoreError> {
        self.documents(ENDED_REQUESTS).await
    }

    pub async fn has_restore_record(&self, uid: &str) -> bool {
        self.size_of(&format!("{ENDED_RESTORES}/{}.json", segment(uid))).await.is_some()
    }

    pub async fn record_restore(&self, record: &RestoreRecord) -> Result<(), StoreError> {
        let location = format!("{ENDED_RESTORES}/{}.json", segment(&record.uid));
        self.put_once(&location, record).await.map(drop)
    }

    pub async fn restore_records(&self) -> Result<Documents<RestoreRecord>, StoreError> {
        self.documents(ENDED_RESTORES).await
    }
}
