//! What operators and approvers are told of a DeletionRequest. Pure.

use std::collections::BTreeMap;

use kube::ResourceExt;
use serde_json::{Value, json};

use super::{History, Matter, News, Subject, written, written_in_full};
use crate::api::words::duration;
use crate::api::{
    Approval, Audience, ConditionType, Conditions, DeletionRequest, DeletionRequestStatus,
    EntityPhase, MessageEvent, Plan, PlanEntity, Reason, RequestState, Time,
};
use crate::notify::facts::{Facts, Parsed};

/// How many entities a message names.
const NAMED: usize = 20;

#[derive(Clone, Debug)]
pub struct Request(Parsed<DeletionRequest>);

pub fn matters(facts: &Facts) -> Vec<Matter> {
    let matter = |request: &Parsed<DeletionRequest>, audience| Matter {
        key: request.uid().unwrap_or_default(),
        audience,
        site: None,
        contacts: [].into(),
        subject: Subject::Request(Request(request.clone())),
    };
    let both = [Audience::Operators, Audience::Approvers];
    // A draft notifies nobody, however it ends.
    let confirmed = || facts.requests.iter().filter(|request| !request.spec.draft);
    both.into_iter().flat_map(|of| confirmed().map(move |r| matter(r, of))).collect()
}

impl Request {
    pub fn news(&self, audience: Audience, told: History<'_>) -> Vec<News> {
        let Some(status) = &self.0.status else { return vec![] };
        match audience {
            Audience::Approvers => self.approval_needed(status, told).into_iter().collect(),
            _ => self.events(status, told),
        }
    }

    fn approval_needed(&self, status: &DeletionRequestStatus, told: History<'_>) -> Option<News> {
        // After a confirmation, the status describes the draft until the next reconcile.
        let approved = status.conditions.get(ConditionType::Approved);
        let is_stale = approved.is_some_and(|c| c.reason == Reason::NotConfirmed.as_str());
        let waits = status.state == Some(RequestState::AwaitingApproval) && !is_stale;
        let plan = status.plan.as_ref().filter(|_| waits)?;
        let detail = plan.digest.clone()?;
        if told.has(MessageEvent::ApprovalNeeded, &detail) {
            return None;
        }
        let head = plan.head.as_ref();
        let expires = head.map(|head| head.policy.quorum.expires_after_seconds);
        let deadline = plan.planned_time.zip(expires).map(|(at, after)| at.plus_seconds(after));
        let facts = json!({
            "digest": detail, "requester": head.and_then(|head| head.requested_by.clone()),
            "approvals": status.approvals_required, "expires": deadline,
            "entities": plan.entities.iter().take(NAMED).map(entity).collect::<Vec<_>>(),
            "more": plan.entities.len().saturating_sub(NAMED),
        });
        let mut news = self.news_of(MessageEvent::ApprovalNeeded, facts);
        news.facts.extend(self.terms(status, plan).as_object().cloned().unwrap_or_default());
        Some(News { detail, deadline, ..news })
    }

    /// Everything besides the targets that an approver agrees to.
    fn terms(&self, status: &DeletionRequestStatus, plan: &Plan) -> Value {
        let (spec, head) = (&self.0.spec, plan.head.as_ref());
        let window = head.map(|head| head.retention_seconds);
        let default = head.map(|head| head.policy.retention.default_seconds);
        let default = default.filter(|default| window != Some(*default));
        let current = status.approvals.iter().filter(|a| plan.digest.as_ref() == Some(&a.digest));
        let mut external: Vec<_> = plan.entities.iter().flat_map(|of| &of.external).collect();
        // Data that may be lost comes first.
        external.sort_by_key(|resource| resource.retainable);
        let external = external.iter().take(NAMED).map(|resource| {
            json!({ "object": written(&resource.object), "retainable": resource.retainable })
        });
        let external: Vec<Value> = external.collect();
        let total: i64 = plan.entities.iter().map(|of| of.external_count).sum();
        let unlisted = (total - external.len() as i64).max(0);
        let alerts: Vec<String> = spec.expected_alerts.iter().map(|name| written(name)).collect();
        let users: Vec<String> = current.map(|approval| written(&approval.user)).collect();
        json!({
            "override": spec.r#override.as_ref().map(|of| written_in_full(&of.justification)),
            "retention": window.map(duration), "defaultRetention": default.map(duration),
            "tenantMessage": spec.tenant_message.as_deref().map(written_in_full),
            "expectedAlerts": alerts, "approvedBy": users,
            "external": external, "moreExternal": unlisted,
        })
    }

    fn events(&self, status: &DeletionRequestStatus, told: History<'_>) -> Vec<News> {
        let mut all = vec![];
        let mut add = |event, detail: &str, happened: Option<Time>, more: &dyn Fn() -> Value| {
            // Most of it was told long ago.
            if !told.has(event, detail) {
                let news = self.news_of(event, more());
                all.push(News { detail: detail.to_owned(), happened, ..news });
            }
        };
        for (index, approval) in status.approvals.iter().enumerate() {
            let detail = format!("{} {}", approval.user, approval.digest);
            let same = |other: &&Approval| other.digest == approval.digest;
            add(MessageEvent::RequestApproved, &detail, Some(approval.time), &|| {
                let given = status.approvals[..=index].iter().filter(same).count();
                json!({
                    "user": written(&approval.user), "given": given,
                    "approvals": status.approvals_required,
                })
            });
        }
        if let Some(window) = &status.retention {
            let facts = || json!({ "until": window.end_time });
            add(MessageEvent::HoldBegan, "", Some(window.start_time), &facts);
        }
        for (number, wave) in waves(status) {
            let gone = wave.iter().filter_map(|entity| entity.purged_time).max();
            add(MessageEvent::WavePurged, &number.to_string(), gone, &|| {
                json!({
                    "wave": number,
                    "purged": status.progress.as_ref().map(|progress| progress.purged),
                    "entities": wave.iter().take(NAMED).map(|of| entity(of)).collect::<Vec<_>>(),
                    "more": wave.len().saturating_sub(NAMED),
                })
            });
        }
        let event = match status.state {
            Some(RequestState::Refused) => MessageEvent::RequestRefused,
            Some(RequestState::Cancelled | RequestState::Expired) => MessageEvent::RequestCancelled,
            _ => return all,
        };
        add(event, "", status.completion_time, &|| {
            let ended = status.conditions.get(ConditionType::Succeeded);
            let why = ended.map(|ended| &ended.message).or(status.message.as_ref());
            json!({ "why": why, "word": ended.map(|ended| &ended.reason) })
        });
        all
    }

    fn news_of(&self, event: MessageEvent, more: Value) -> News {
        let spec = &self.0.spec;
        let mut news = News::new(event, more);
        let common = json!({
            "request": self.0.name_any(),
            "kind": spec.target.kind,
            "count": spec.target.ids.len(),
            "reason": written(&spec.reason),
            "ticket": spec.ticket.as_deref().map(written),
        });
        news.facts.extend(common.as_object().cloned().unwrap_or_default());
        news
    }
}

fn entity(of: &PlanEntity) -> Value {
    json!({
        "name": of.name, "id": of.id, "tenant": written(&of.tenant), "objects": of.objects,
        "backup": of.last_backup.as_ref().map(|last| last.verified_time),
    })
}

/// The waves of which everything is gone, by number.
fn waves(status: &DeletionRequestStatus) -> BTreeMap<i64, Vec<&PlanEntity>> {
    let mut all: BTreeMap<i64, Vec<&PlanEntity>> = BTreeMap::new();
    for entity in status.plan.iter().flat_map(|plan| &plan.entities) {
        if let Some(wave) = entity.wave {
            all.entry(wave).or_default().push(entity);
        }
    }
    all.retain(|_, wave| wave.iter().all(|entity| entity.phase == EntityPhase::Purged));
    all
}
