//! Disables one gate at a time, to show that the model detects the resulting violation. A mutant
//! falsifies the operator's input so that the gate always opens, or it disables a check in the API
//! server. The operator's code is unchanged.

use std::sync::Arc;

use reprieve::alerts::facts::{Alert, AlertResponse};
use reprieve::deletion::facts::purge_ledger::Ledger;
use reprieve::deletion::facts::{ArchiveState, Facts, PriorPurge};
use reprieve::kinds::{
    Backup, ConditionStatus, ConditionType, Conditions, Environment, Reason, Time, names,
};
use serde_json::json;

use crate::objects::{self, at};
use crate::state::values;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The API server checks neither UID nor resourceVersion.
    NoPreconditions,
    /// Any Site with a planned name is treated as the planned Site.
    KnownByName,
    /// Ann and Bob always appear to have approved.
    ApprovalsMadeUp,
    /// The approvals recorded in the status are ignored.
    ApprovalsForgotten,
    /// Changes to the guard are hidden.
    GuardUnwatched,
    /// Both clocks jump an hour ahead once the retention window has started.
    WindowSkipped,
    /// The operator's clock replaces the API server's.
    OneClock,
    /// Firing alerts are hidden.
    AlertsUnheard,
    /// An unavailable or stale Alertmanager appears healthy.
    SourceBelieved,
    /// The ledger is written without compare-and-swap.
    LedgerOverwritten,
    /// The ledger shows only the request's own entries.
    LedgerOwnOnly,
    /// The policy's limits appear higher than they are.
    LimitUnseen,
    /// An unverified backup appears verified.
    BackupBelieved,
    /// The archive is assumed to be readable because its Backup says that it is verified.
    ArchiveUnread,
    /// The live Site is not compared with its backup.
    Uncompared,
    /// Every volume appears retained.
    DiskBelieved,
    /// Every backup appears never to expire.
    KeptForEver,
    /// Cancellations, deletions of the request and rejections are hidden.
    CancelUnseen,
    /// The hold does not record a workload's previous values.
    RecordLost,
    /// The status is written without its precondition.
    StatusOverwritten,
    /// An unavailable store is hidden, and backups appear verified without being read.
    StoreBelieved,
    /// Production is treated as Development.
    Development,
    /// Legal holds are hidden.
    LegalHoldUnseen,
    /// A legal hold is hidden from a purge that has started.
    LegalHoldTooLate,
}

/// Falsifies the operator's input for this mutant.
pub fn falsify(mutant: Mutant, facts: &mut Facts, now: &mut i64) {
    let status = facts.request.status.clone().unwrap_or_default();
    match mutant {
        Mutant::KnownByName => {
            let plan = facts.request.status.as_mut().and_then(|s| s.plan.as_mut());
            for entity in plan.into_iter().flat_map(|p| &mut p.entities) {
                let Some(live) = facts.sites.get(&entity.name) else { continue };
                let now = live.planned();
                (entity.uid, entity.apps, entity.namespaces) = (now.uid, now.apps, now.namespaces);
            }
        }
        Mutant::ApprovalsMadeUp => {
            if let Some(digest) = status.plan.and_then(|p| p.digest) {
                let all = facts.request.metadata.annotations.get_or_insert_default();
                for user in ["ann", "bob"] {
                    let key = format!("{}{user}", names::APPROVAL_PREFIX);
                    all.insert(key, format!("{digest} {user}"));
                }
            }
        }
        Mutant::ApprovalsForgotten => {
            facts.request.status.iter_mut().for_each(|status| status.approvals.clear());
        }
        Mutant::GuardUnwatched => {
            facts.guard.problems.clear();
            facts.guard.fingerprint = "g0".to_owned();
        }
        Mutant::WindowSkipped => {
            if status.retention.is_some() {
                *now += 3600;
                facts.api_time = facts.api_time.plus_seconds(3600);
                edit_alert_responses(facts, |asked, answered, all| {
                    *asked = asked.plus_seconds(3600);
                    *answered = answered.map(|t| t.plus_seconds(3600));
                    all.iter_mut().for_each(|a| a.updated = a.updated.plus_seconds(3600));
                });
            }
        }
        Mutant::OneClock => {
            facts.api_time = at(*now);
            let now = at(*now);
            edit_alert_responses(facts, |asked, answered, all| {
                *asked = now;
                *answered = Some(now);
                all.iter_mut().for_each(|a| a.updated = now);
            });
        }
        Mutant::AlertsUnheard => {
            edit_alert_responses(facts, |_, _, all| {
                all.retain(|a| a.labels["alertname"] == "Watchdog")
            });
        }
        Mutant::SourceBelieved => {
            for (_, answer) in &mut facts.alerts {
                if matches!(&**answer, AlertResponse::Down(_)) {
                    let api_time = facts.api_time;
                    let alert = Alert {
                        labels: [("alertname".to_owned(), "Watchdog".to_owned())].into(),
                        started: api_time,
                        updated: api_time,
                        inhibited: false,
                    };
                    let all = vec![alert];
                    let answered = Some(api_time);
                    *answer = Arc::new(AlertResponse::Alerts {
                        all,
                        queried: at(*now),
                        responded: answered,
                        started: Ok(at(*now - 1000)),
                    });
                }
            }
            edit_alert_responses(facts, |_, answered, all| {
                all.iter_mut().for_each(|a| a.updated = answered.unwrap_or(a.updated));
            });
        }
        Mutant::LedgerOwnOnly => {
            let uid = facts.request_uid();
            if let Ledger::Read(_, entries) = &mut facts.rolling.ledger {
                entries.retain(|e| e.request_uid == uid);
            }
        }
        Mutant::LimitUnseen => {
            for policy in facts.policies.values_mut() {
                policy.spec.blast_radius.max_entities = 100;
                policy.spec.blast_radius.rolling.max_entities = 100;
            }
        }
        Mutant::BackupBelieved | Mutant::StoreBelieved => {
            facts.prior_purge = PriorPurge::No;
            let done = |b: &mut Backup| {
                let status = b.status.get_or_insert_default();
                status.location = Some("there".to_owned());
                status.digest = Some("c0".to_owned());
                let type_ = ConditionType::Verified;
                let is_true = ConditionStatus::True;
                status.conditions.set(type_, is_true, Reason::Verified, "", None, at(0));
            };
            for site in facts.sites.values_mut() {
                site.backups.iter_mut().for_each(done);
                site.live_digest = Some("c0".to_owned());
                site.archive = ArchiveState::Readable;
            }
        }
        Mutant::ArchiveUnread => {
            facts.sites.values_mut().for_each(|site| site.archive = ArchiveState::Readable);
        }
        Mutant::Uncompared => {
            for app in facts.apps.values_mut() {
                app.live_digest.clone_from(&app.archived_digest);
            }
            for site in facts.sites.values_mut().filter(|s| s.live_digest.is_some()) {
                let backup = site.backups.last().and_then(|b| b.status.as_ref());
                site.live_digest = backup.and_then(|s| s.digest.clone());
            }
        }
        Mutant::DiskBelieved => {
            let uid = facts.request_uid();
            for site in facts.sites.values_mut() {
                for value in values(site).filter(|v| v["kind"] == "PersistentVolume") {
                    let record = json!({
                        "uid": value["metadata"]["uid"], "requests": [uid], "reclaimPolicy": "Retain",
                    });
                    let with = json!({
                        "metadata": {
                            "labels": { (names::LABEL_KEPT): "x" },
                            "annotations": { (names::ANNOTATION_FORMER): record.to_string() },
                        },
                        "spec": { "persistentVolumeReclaimPolicy": "Retain" },
                    });
                    objects::patch(value, &with);
                }
            }
        }
        Mutant::KeptForEver => {
            let far = at(1_000_000_000);
            let all = facts.sites.values_mut().flat_map(|s| &mut s.backups);
            all.for_each(|b| b.spec.keep_until_time = Some(far));
        }
        Mutant::CancelUnseen => {
            facts.request.spec.cancel = false;
            facts.request.metadata.deletion_timestamp = None;
            let all = facts.request.metadata.annotations.get_or_insert_default();
            all.retain(|key, _| !key.starts_with(names::REJECTION_PREFIX));
        }
        Mutant::Development => {
            for policy in facts.policies.values_mut() {
                policy.spec.environment = Environment::Development;
            }
            let plan = facts.request.status.as_mut().and_then(|s| s.plan.as_mut());
            if let Some(head) = plan.and_then(|p| p.head.as_mut()) {
                head.policy.environment = Environment::Development;
            }
        }
        Mutant::LegalHoldTooLate if !facts.only_purging_entity => {}
        Mutant::LegalHoldUnseen | Mutant::LegalHoldTooLate => {
            facts.sites.values_mut().for_each(|live| live.site.spec.legal_hold = None);
        }
        Mutant::NoPreconditions
        | Mutant::LedgerOverwritten
        | Mutant::RecordLost
        | Mutant::StatusOverwritten => {}
    }
}

fn edit_alert_responses(
    facts: &mut Facts,
    mut change: impl FnMut(&mut Time, &mut Option<Time>, &mut Vec<Alert>),
) {
    for (_, answer) in &mut facts.alerts {
        let mut new = (**answer).clone();
        if let AlertResponse::Alerts { all, queried: asked, responded: answered, .. } = &mut new {
            change(asked, answered, all);
        }
        *answer = Arc::new(new);
    }
}
