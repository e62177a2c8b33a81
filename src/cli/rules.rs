//! Defines the Prometheus alerts. The rules file, the PrometheusRule and the runbook index are
//! generated from them.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::kinds::names::OPERATOR_NAMESPACE;

/// The directory of the runbooks in the repository.
pub const RUNBOOKS: &str = "docs/runbooks";
/// The guard's denials per rule over ten minutes. `max` avoids counting twice when a policy is
/// installed both through the API and as a static file.
const DENIALS: &str = concat!(
    "max by (rule) (label_replace(sum by (policy) (increase(",
    r#"apiserver_validating_admission_policy_check_total{policy=~"reprieve-.+",policy!~"reprieve-(fence|hold).*",enforcement_action="deny"}[10m]"#,
    r#")), "rule", "$1", "policy", "(reprieve-[a-z-]+).*"))"#
);
/// The denials that the operator's own probes cause.
const PROBES: &str = concat!(
    "sum by (rule) (label_replace(increase(reprieve_guard_probes_total[10m]), ",
    r#""rule", "$1", "policy", "(.*)"))"#
);

#[derive(Clone, Debug)]
pub struct Rule {
    pub alert: &'static str,
    pub expr: String,
    /// How long the expression must hold. If empty, the alert fires immediately.
    pub pending: &'static str,
    /// `critical` needs immediate attention. `warning` needs attention the same day.
    pub severity: &'static str,
    /// A one-line summary.
    pub summary: &'static str,
    /// The impact and the first step.
    pub description: &'static str,
    /// The page in `docs/runbooks`, without `.md`.
    pub runbook: &'static str,
}

pub fn rules() -> Vec<Rule> {
    vec![
        Rule {
            alert: "ReprieveUnexpectedDelete",
            expr: "sum by (kind) (increase(reprieve_unexpected_deletes_total[1h])) > 0".to_owned(),
            pending: "",
            severity: "critical",
            summary: "A DELETE of a {{ $labels.kind }} bypassed the admission policies",
            description: "A {{ $labels.kind }} was deleted without an approved DeletionRequest. Its \
                 finalizer blocks the deletion, so no tenant data has been lost yet. Find the \
                 user in the audit log, then recover the object.",
            runbook: "unexpected-delete",
        },
        Rule {
            alert: "ReprieveBreakerTripped",
            expr: "max(reprieve_breaker_undo_since_timestamp_seconds) > 0".to_owned(),
            pending: "",
            severity: "critical",
            summary: "Something is deleting objects in many Sites",
            description: "The circuit breaker has tripped. Stop whatever is deleting, then run `kubectl \
                 reprieve timeline`. It lists the deletions since about \
                 {{ (toTime $value).Format \"2006-01-02T15:04:05Z\" }}, and the command that reverses them.",
            runbook: "breaker",
        },
        Rule {
            alert: crate::alerts::facts::TENANT_DOWN,
            // The alert that is the evidence has paged somebody already.
            expr: r#"max by (site) (reprieve_tenant_down_since_timestamp_seconds{evidence="objects"}) > 0"#.to_owned(),
            pending: "3m",
            severity: "critical",
            summary: "The tenant of Site {{ $labels.site }} is down",
            description: "A request would not reach a ready Pod. `kubectl reprieve explain \
                 site/{{ $labels.site }}` shows the cause, since when, and what to run.",
            runbook: "tenant-down",
        },
        Rule {
            alert: "ReprieveInventoriesShrinking",
            expr: "max(reprieve_sites_shrunk) >= 3".to_owned(),
            pending: "",
            severity: "critical",
            summary: "{{ $value }} Sites lost many objects within minutes",
            description: "Each of these Sites lost more than a quarter of its objects in the last 15 \
                 minutes, and no DeletionRequest is purging it. A user or script may be deleting \
                 objects inside their namespaces.",
            runbook: "inventories-shrinking",
        },
        Rule {
            alert: "ReprievePurgedYetAlive",
            expr: "max(reprieve_purged_yet_alive) > 0".to_owned(),
            pending: "",
            severity: "critical",
            summary: "{{ $value }} purged Sites or Apps exist again",
            description: "The ledger in the backup store lists these UIDs as purged. This usually means \
                 that etcd was restored from an older snapshot. No request will run twice, but \
                 the cluster and the store disagree.",
            runbook: "purged-yet-alive",
        },
        Rule {
            alert: "ReprieveGuardMissing",
            expr: "reprieve_guard_in_place == 0 and reprieve_lease_held == 1".to_owned(),
            pending: "1m",
            severity: "critical",
            summary: "The admission policies that protect Sites are not enforced",
            description: "A Reprieve admission policy or binding is missing, modified or not enforced. \
                 Until you fix it, `kubectl delete site` may be accepted, and all purges are \
                 blocked.",
            runbook: "guard-missing",
        },
        Rule {
            alert: "ReprieveDown",
            expr: "absent(reprieve_lease_held == 1)".to_owned(),
            pending: "3m",
            severity: "critical",
            summary: "The Reprieve operator is down",
            description: "No operator holds the leader Lease, or Prometheus cannot scrape it. Deletions, \
                 cancellations, backups and restores are not processed. The API server still \
                 enforces the admission policies.",
            runbook: "operator-down",
        },
        Rule {
            alert: "ReprieveStoreNotOwned",
            expr: "reprieve_store_writable == 0 and reprieve_store_read_only == 0 and reprieve_lease_held == 1"
                .to_owned(),
            pending: "5m",
            severity: "critical",
            summary: "This cluster cannot write to its backup store",
            description: "Another cluster owns the store, or the operator cannot confirm that this cluster does. Restores work, but nothing is backed up, expired or purged.",
            runbook: "store-ownership",
        },
        Rule {
            alert: "ReprieveStoreEmptied",
            expr: "max(reprieve_store_emptied) > 0".to_owned(),
            pending: "",
            severity: "critical",
            summary: "Files have vanished from the backup store",
            description: "Backups and the journal may be lost. No backup, snapshot or retained volume \
                 expires until the files are back, or you accept their loss.",
            runbook: "store-emptied",
        },
        Rule {
            alert: "ReprieveSitesUnprotected",
            expr: "max by (reason) (reprieve_sites_unprotected) > 0".to_owned(),
            pending: "5m",
            severity: "critical",
            summary: "The recycle bin does not protect {{ $value }} Sites: {{ $labels.reason }}",
            description: "A deletion in these Sites may be permanent. Their condition Protected has the \
                 cause.",
            runbook: "protection-failing",
        },
        Rule {
            alert: "ReprieveFreezeBroken",
            expr: "max(reprieve_breaker_freeze_broken) > 0".to_owned(),
            pending: "5m",
            severity: "warning",
            summary: "The circuit breaker cannot freeze deletions",
            description: "A trip would only alert. The condition FreezeWorks of the DeletionPolicy \
                 default has the cause.",
            runbook: "protection-failing",
        },
        Rule {
            alert: "ReprieveExpiryFailing",
            expr: "sum(reprieve_backing_off_objects{room=~\"expiry|bin-expiry\"}) > 0".to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "Expired backups or volumes cannot be removed",
            description: "They cost storage, and erasures do not complete. Run `kubectl reprieve doctor` \
                 for the cause.",
            runbook: "protection-failing",
        },
        Rule {
            alert: "ReprieveAdoptionFailing",
            expr: r#"sum(reprieve_backing_off_objects{room="adoption"}) > 0"#.to_owned(),
            pending: "5m",
            severity: "warning",
            summary: "Namespaces match an adoption rule, but cannot be adopted",
            description: "They have no backups and no recycle bin. Run `kubectl reprieve doctor` for \
                 the cause.",
            runbook: "adoption-failing",
        },
        Rule {
            alert: "ReprieveDataMissing",
            expr: r#"max(reprieve_sites_missing_data) > 0"#.to_owned(),
            pending: "",
            severity: "critical",
            summary: "{{ $value }} Sites are missing PVC data",
            description: "A Restore could not recover the data of a PVC. Supply the data, or accept its \
                 loss.",
            runbook: "data-missing",
        },
        Rule {
            alert: "ReprieveLossDetected",
            expr: r#"max(reprieve_sites_with_held_backups) > 0"#.to_owned(),
            pending: "",
            severity: "warning",
            summary: "Backups of {{ $value }} Sites show possible data loss",
            description: "Objects or volumes disappeared between two backups. The earlier backup does not \
                 expire until you release it.",
            runbook: "loss-detected",
        },
        Rule {
            alert: "ReprieveBackupsOverdue",
            expr: r#"max(reprieve_sites_without_current_backup{reason="BackupOverdue"}) > 0"#.to_owned(),
            pending: "5m",
            severity: "critical",
            summary: "{{ $value }} Sites have no recent backup",
            description: "The newest verified backup of these Sites is older than their policy or schedule allows.",
            runbook: "backups-overdue",
        },
        Rule {
            alert: "ReprieveBackupsQueued",
            expr: format!("max(reprieve_backup_queue_wait_seconds) > {}", crate::kinds::Backup::MAX_QUEUED_SECONDS),
            pending: "5m",
            severity: "warning",
            summary: "Backups wait too long for snapshots or movers",
            description: "A Backup is still in the queue after {{ $value | humanizeDuration }}, so its \
                 Site's objects and files are saved that much later than planned.",
            runbook: "backups-queued",
        },
        Rule {
            alert: "ReprieveChangesUnsaved",
            expr: "max(reprieve_longest_unsaved_seconds) and max(reprieve_sites_unsaved) > 0".to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "Changes of a Site may be missing from its backups",
            description: "The objects of a Site were last known to be in a backup \
                 {{ $value | humanizeDuration }} ago, although its policy has backupOnChange.",
            runbook: "changes-unsaved",
        },
        Rule {
            alert: "ReprieveBackupsUnscheduled",
            expr: r#"max(reprieve_sites_without_current_backup{reason="NoSchedule"}) > 0"#.to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "{{ $value }} Sites have no valid backup schedule",
            description: "These Sites are backed up only on request, or when their objects change if their policy asks for that.",
            runbook: "backups-overdue",
        },
        Rule {
            alert: "ReprieveBulkRequest",
            expr: "sum(increase(reprieve_requested_entities_total[1h])) > 20".to_owned(),
            pending: "",
            severity: "warning",
            summary: "DeletionRequests targeted {{ $value | humanize }} Sites or Apps in the last hour",
            description: "The number counts all requests, including refused ones. If it is unexpected, \
                 reject or cancel the requests. Each request is only a dry run until it is \
                 approved.",
            runbook: "bulk-request",
        },
        Rule {
            alert: "ReprieveGuardDenials",
            expr: format!("({DENIALS} - on (rule) ({PROBES} or 0 * {DENIALS})) > 20"),
            pending: "",
            severity: "warning",
            summary: "Policy {{ $labels.rule }} denied {{ $value | humanize }} requests in 10 minutes",
            description: "A user or script keeps sending requests that the guard denies. The operator's \
                 own probes are not counted. Find the client in the API server's audit log.",
            runbook: "guard-denials",
        },
        Rule {
            alert: "ReprieveAlertSourceDown",
            expr: concat!(
                r#"sum by (reason) (reprieve_closed_gates{gate="AlertsClear","#,
                r#"reason=~"AlertSourceDown|AlertSourceInvalid|WatchdogMissing"}) > 0"#
            )
            .to_owned(),
            pending: "5m",
            severity: "warning",
            summary: "{{ $value }} DeletionRequests cannot check Alertmanager: {{ $labels.reason }}",
            description: "Alertmanager is unavailable, returns an invalid response, or lacks the watchdog \
                 alert. These requests cannot purge until they can check for alerts. Held Sites \
                 stay held.",
            runbook: "alert-source-down",
        },
        Rule {
            alert: "ReprieveMessagesFailing",
            expr: "max by (notifier) (reprieve_message_recipients_unreachable) > 0".to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "Notifier {{ $labels.notifier }} cannot reach {{ $value }} recipients",
            description: "Tenants or approvers are not receiving their notifications. Failed deliveries \
                 are retried until the Notifier's retry limit.",
            runbook: "messages-failing",
        },
        Rule {
            alert: "ReprievePagesFailing",
            expr: "max(reprieve_tenant_pages_failing) > 0".to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "Tenant status pages cannot be updated",
            description: "The pages show the status from their last update. The operator's log has the \
                 cause.",
            runbook: "messages-failing",
        },
        Rule {
            alert: "ReprieveAlertSourceRestarting",
            // The threshold is in minutes. Alertmanager is not trusted for five minutes after a
            // start, and a single restart must not fire the alert.
            expr: concat!(
                r#"sum_over_time((sum(reprieve_closed_gates{gate="AlertsClear","#,
                r#"reason="AlertSourceRestarted"}) > bool 0)[30m:1m]) > 12"#
            )
            .to_owned(),
            pending: "",
            severity: "warning",
            summary: "Alertmanager keeps restarting and blocks DeletionRequests",
            description: "For {{ $value }} of the last 30 minutes, Alertmanager's uptime was too short to \
                 trust its alert list. Requests that use it cannot purge until it is stable.",
            runbook: "alert-source-down",
        },
        Rule {
            alert: "ReprieveBackupsFailing",
            expr: concat!(
                r#"sum by (reason) (increase(reprieve_warnings_total{kind="Backup"}[1h])) > 0 "#,
                r#"or (sum by (reason) (reprieve_warnings_total{kind="Backup"}) "#,
                r#"unless sum by (reason) (reprieve_warnings_total{kind="Backup"} offset 1h)) > 0"#
            )
            .to_owned(),
            pending: "",
            severity: "warning",
            summary: "Backups are failing: {{ $labels.reason }}",
            description: "A Backup failed or could not be verified in the last hour. The affected Sites \
                 cannot be purged, and a restore would use their last verified backup.",
            runbook: "backups-failing",
        },
        Rule {
            alert: "ReprieveLegalHoldOmitted",
            expr: "max(reprieve_sites_with_omitted_legal_hold) > 0".to_owned(),
            pending: "",
            severity: "warning",
            summary: "{{ $value }} Sites lost a legal hold that nobody lifted",
            description: "Their backups and volumes stay for seven days. Place each hold again, or confirm the lift.",
            runbook: "legal-hold-omitted",
        },
        Rule {
            alert: "ReprieveScheduledRequestLost",
            expr: "max(reprieve_sites_with_lost_request) > 0".to_owned(),
            pending: "",
            severity: "warning",
            summary: "{{ $value }} Sites will not be deleted as scheduled",
            description: "Their approved DeletionRequests are not in this cluster. Request them again.",
            runbook: "scheduled-request-lost",
        },
        Rule {
            alert: "ReprieveDisksToBeReleased",
            expr: r#"max(reprieve_kept_disks{state="announced"}) > 0"#.to_owned(),
            pending: "",
            severity: "warning",
            summary: "{{ $value }} retained volumes and snapshots will soon expire",
            description: "The last backup that needed them has expired, so their original reclaim or \
                 deletion policy will be restored. If that policy is Delete, an unbound volume is \
                 then deleted permanently. Their events and annotations give the release time, \
                 which is announced at least a week ahead.",
            runbook: "disks-to-be-released",
        },
        Rule {
            alert: "ReprieveDrillFailed",
            expr: "max by (drill) (reprieve_drill_last_run_failed) == 1".to_owned(),
            pending: "",
            severity: "warning",
            summary: "The last run of RestoreDrill {{ $labels.drill }} failed",
            description: "A sampled Site could not be restored into scratch namespaces, or did not match \
                 its backup. A real restore from that backup may fail too.",
            runbook: "drills",
        },
        Rule {
            alert: "ReprieveDrillOverdue",
            expr: "max by (drill) (reprieve_drill_overdue) == 1".to_owned(),
            pending: "",
            severity: "warning",
            summary: "RestoreDrill {{ $labels.drill }} is overdue",
            description: "The drill has not succeeded since it was last due. Policies that require a \
                 recent drill block purges until it does.",
            runbook: "drills",
        },
        Rule {
            alert: "ReprieveObjectsFailing",
            expr: "sum by (room) (reprieve_backing_off_objects{room!~\"adoption|expiry|bin-expiry\"}) > 0".to_owned(),
            pending: "15m",
            severity: "warning",
            summary: "{{ $value }} objects keep failing to reconcile in the {{ $labels.room }} \
                 controller",
            description: "The operator retries them with backoff. Other objects are not affected. The \
                 operator's log has the error for each object.",
            runbook: "objects-failing",
        },
        Rule {
            alert: "ReprieveObjectsUnreadable",
            expr: "sum by (room) (reprieve_unparsable_objects) > 0".to_owned(),
            pending: "5m",
            severity: "warning",
            summary: "The {{ $labels.room }} controller cannot parse {{ $value }} objects",
            description: "The operator skips these objects, so their operations and protection do not run. \
                 An event on each object names the invalid field.",
            runbook: "objects-failing",
        },
    ]
}

fn groups(runbook_base: &str) -> Value {
    let base = runbook_base.trim_end_matches('/');
    let all = rules().into_iter().map(|rule| {
        let mut value = json!({
            "alert": rule.alert,
            "expr": rule.expr,
            "labels": {"severity": rule.severity},
            "annotations": {
                "summary": rule.summary,
                "description": rule.description,
                "runbook": format!("{RUNBOOKS}/{}.md", rule.runbook),
                "runbook_url": format!("{base}/{}.md", rule.runbook),
            },
        });
        if !rule.pending.is_empty() {
            value["for"] = json!(rule.pending);
        }
        value
    });
    json!([{ "name": "reprieve", "rules": all.collect::<Vec<_>>() }])
}

/// The rules as a Prometheus rules file.
pub fn rules_file(runbook_base: &str) -> Value {
    json!({ "groups": groups(runbook_base) })
}

/// The rules as a PrometheusRule for the Prometheus Operator.
pub fn prometheus_rule(runbook_base: &str) -> Value {
    json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "PrometheusRule",
        "metadata": { "name": "reprieve", "namespace": OPERATOR_NAMESPACE, "annotations": crate::guard::cascade_protection() },
        "spec": { "groups": groups(runbook_base) },
    })
}

pub fn index() -> String {
    let mut text = concat!(
        "# Runbooks\n\n",
        "Each alert in [rules.yaml](../../deploy/monitoring/rules.yaml) has a runbook. For the \
         Prometheus Operator, apply\n",
        "`deploy/monitoring/prometheusrule.yaml`. A `critical` alert needs immediate attention, \
         and a `warning` needs\n",
        "attention the same day. This page is generated by `cargo generate`.\n\n",
        "| Alert | Severity | Fires after | Summary |\n|---|---|---|---|\n"
    )
    .to_owned();
    for rule in rules() {
        let after = if rule.pending.is_empty() { "0m" } else { rule.pending };
        let summary = rule.summary.replace("{{ $value | humanize }}", "N");
        let summary =
            summary.replace("{{ $value }}", "N").replace("{{ $labels.", "`").replace(" }}", "`");
        let _ = writeln!(
            text,
            "| [{}]({}.md) | {} | {after} | {summary} |",
            rule.alert, rule.runbook, rule.severity
        );
    }
    text
}
