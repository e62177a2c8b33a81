//! Notifications to operators and approvers about a DeletionRequest. Pure.

use std::collections::BTreeMap;

use kube::ResourceExt;
use serde_json::{Value, json};

use super::{History, Notification, Topic, TopicState};
use crate::kinds::format::duration;
use crate::kinds::{
    Approval, Audience, ConditionType, Conditions, DeletionRequest, DeletionRequestStatus,
    EntityPhase, MessageEvent, Plan, PlanEntity, Reason, RequestState, Time,
};
use crate::notify::facts::{Facts, Parsed, suspends_workloads};
use crate::notify::text::sanitize::{long_line, name_list, short_line};

/// The maximum number of targets or external resources that a message lists.
const MAX_LISTED: usize = 20;

#[derive(Clone, Debug)]
pub struct Request(Parsed<DeletionRequest>);

pub fn topics(facts: &Facts) -> Vec<Topic> {
    let topic = |request: &Parsed<DeletionRequest>, audience| Topic {
        key: request.uid().unwrap_or_default(),
        audience,
        site: None,
        contacts: [].into(),
        state: TopicState::Request(Request(request.clone())),
    };
    let both = [Audience::Operators, Audience::Approvers];
    // A draft sends no notifications, however it ends.
    let confirmed = || facts.requests.iter().filter(|request| !request.is_inert());
    both.into_iter().flat_map(|audience| confirmed().map(move |r| topic(r, audience))).collect()
}

impl Request {
    pub fn pending(&self, audience: Audience, history: History<'_>) -> Vec<Notification> {
        let Some(status) = &self.0.status else { return vec![] };
        match audience {
            Audience::Approvers => self.approval_needed(status, history).into_iter().collect(),
            _ => self.events(status, history),
        }
    }

    fn approval_needed(
        &self,
        status: &DeletionRequestStatus,
        history: History<'_>,
    ) -> Option<Notification> {
        // After a confirmation, the status describes the draft until the next reconcile.
        let approved = status.conditions.get(ConditionType::Approved);
        let is_stale = approved.is_some_and(|c| c.reason == Reason::NotConfirmed.as_str());
        // A hold that was resumed in a new cluster has no quorum, and does not expire.
        let is_held = status.state == Some(RequestState::Held)
            && approved.is_some_and(|c| c.reason == Reason::AwaitingApprovals.as_str());
        let is_awaiting =
            status.state == Some(RequestState::AwaitingApproval) && !is_stale || is_held;
        let plan = status.plan.as_ref().filter(|_| is_awaiting)?;
        let detail = plan.digest.clone()?;
        if history.has(MessageEvent::ApprovalNeeded, &detail) {
            return None;
        }
        let head = plan.head.as_ref();
        let expires =
            head.map(|head| head.policy.quorum.expires_after_seconds).filter(|_| !is_held);
        let deadline = plan.planned_time.zip(expires).map(|(at, after)| at.plus_seconds(after));
        let fields = json!({
            "digest": detail, "requester": head.and_then(|head| head.requested_by.clone()),
            "approvals": status.approvals_required, "expires": deadline,
            "entities": plan.entities.iter().take(MAX_LISTED).map(entity_fields).collect::<Vec<_>>(),
            "more": plan.entities.len().saturating_sub(MAX_LISTED),
        });
        let mut notification = self.notification(MessageEvent::ApprovalNeeded, fields);
        notification
            .fields
            .extend(self.terms(status, plan).as_object().cloned().unwrap_or_default());
        Some(Notification { detail, deadline, ..notification })
    }

    /// Returns the terms that an approver agrees to, apart from the targets.
    fn terms(&self, status: &DeletionRequestStatus, plan: &Plan) -> Value {
        let (spec, head) = (&self.0.spec, plan.head.as_ref());
        let window = head.map(|head| head.retention_seconds);
        let default = head.map(|head| head.policy.retention.default_seconds);
        let default = default.filter(|default| window != Some(*default));
        let current = status.approvals.iter().filter(|a| plan.digest.as_ref() == Some(&a.digest));
        let mut external: Vec<_> =
            plan.entities.iter().flat_map(|entity| &entity.external).collect();
        // Data that may be lost comes first.
        external.sort_by_key(|resource| resource.retainable);
        let external = external.iter().take(MAX_LISTED).map(|resource| {
            json!({ "object": short_line(&resource.object), "retainable": resource.retainable })
        });
        let external: Vec<Value> = external.collect();
        let total: i64 = plan.entities.iter().map(|entity| entity.external_count).sum();
        let unlisted = (total - external.len() as i64).max(0);
        let alerts: Vec<String> =
            spec.expected_alerts.iter().map(|name| short_line(name)).collect();
        let users: Vec<String> = current.map(|approval| short_line(&approval.user)).collect();
        json!({
            "override": spec.r#override.as_ref().map(|o| long_line(&o.justification)),
            "retention": window.map(duration), "defaultRetention": default.map(duration),
            "tenantMessage": spec.tenant_message.as_deref().map(long_line),
            "expectedAlerts": alerts, "approvedBy": users,
            "external": external, "moreExternal": unlisted,
        })
    }

    fn events(&self, status: &DeletionRequestStatus, history: History<'_>) -> Vec<Notification> {
        let mut all = vec![];
        let mut add = |event, detail: &str, occurred: Option<Time>, fields: &dyn Fn() -> Value| {
            // Build the fields lazily, because most events have already been sent.
            if !history.has(event, detail) {
                let notification = self.notification(event, fields());
                all.push(Notification { detail: detail.to_owned(), occurred, ..notification });
            }
        };
        for (index, approval) in status.approvals.iter().enumerate() {
            let detail = format!("{} {}", approval.user, approval.digest);
            let same = |other: &&Approval| other.digest == approval.digest;
            add(MessageEvent::RequestApproved, &detail, Some(approval.time), &|| {
                let given = status.approvals[..=index].iter().filter(same).count();
                json!({
                    "user": short_line(&approval.user), "given": given,
                    "approvals": status.approvals_required,
                })
            });
        }
        if let Some(window) = &status.retention {
            let suspended = suspends_workloads(status);
            let fields = || json!({ "until": window.end_time, "suspended": suspended });
            add(MessageEvent::HoldBegan, "", Some(window.start_time), &fields);
        }
        for (number, wave) in purged_waves(status) {
            let purged_time = wave.iter().filter_map(|entity| entity.purged_time).max();
            add(MessageEvent::WavePurged, &number.to_string(), purged_time, &|| {
                json!({
                    "wave": number,
                    "purged": status.progress.as_ref().map(|progress| progress.purged),
                    "entities": wave.iter().take(MAX_LISTED).copied().map(entity_fields).collect::<Vec<_>>(),
                    "more": wave.len().saturating_sub(MAX_LISTED),
                })
            });
        }
        let event = match status.state {
            Some(RequestState::Refused) => MessageEvent::RequestRefused,
            Some(RequestState::Cancelled | RequestState::Expired) => MessageEvent::RequestCancelled,
            _ => return all,
        };
        let corrections = status.corrections.map(|it| it.to_string()).unwrap_or_default();
        add(event, &corrections, status.completion_time, &|| {
            let ended = status.conditions.get(ConditionType::Succeeded);
            let why = ended.map(|ended| &ended.message).or(status.message.as_ref());
            json!({ "why": why, "word": ended.map(|ended| &ended.reason) })
        });
        all
    }

    fn notification(&self, event: MessageEvent, fields: Value) -> Notification {
        let spec = &self.0.spec;
        let mut notification = Notification::new(event, fields);
        let plan = self.0.status.as_ref().and_then(|status| status.plan.as_ref());
        let entities = plan.iter().flat_map(|plan| &plan.entities);
        let common = json!({
            "tenants": name_list(entities.map(|entity| entity.tenant.as_str())),
            "request": self.0.name_any(),
            "kind": spec.target.kind,
            "count": spec.target.ids.len(),
            "reason": short_line(&spec.reason),
            "ticket": spec.ticket.as_deref().map(short_line),
            "action": spec.action(),
            "namespaces": spec.namespaces.clone().unwrap_or_default(),
            "notBefore": spec.not_before_time,
        });
        notification.fields.extend(common.as_object().cloned().unwrap_or_default());
        notification
    }
}

fn entity_fields(entity: &PlanEntity) -> Value {
    json!({
        "name": entity.name, "id": entity.id, "tenant": short_line(&entity.tenant),
        "objects": entity.objects,
        "backup": entity.last_backup.as_ref().map(|last| last.verified_time),
    })
}

/// Returns the fully purged waves, keyed by number.
fn purged_waves(status: &DeletionRequestStatus) -> BTreeMap<i64, Vec<&PlanEntity>> {
    let mut all: BTreeMap<i64, Vec<&PlanEntity>> = BTreeMap::new();
    for entity in status.plan.iter().flat_map(|plan| &plan.entities) {
        if let Some(wave) = entity.wave {
            all.entry(wave).or_default().push(entity);
        }
    }
    all.retain(|_, wave| wave.iter().all(|entity| entity.phase == EntityPhase::Purged));
    all
}
