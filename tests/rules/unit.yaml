# Tests of the alert rules, for `promtool test rules`: each alert fires only when it should.
# tests/rules/main.rs runs them, and checks that each alert is tested both firing and inactive.
rule_files:
  - ../../deploy/monitoring/rules.yaml
evaluation_interval: 1m

tests:
  - name: a DELETE of a Site bypasses the guard
    interval: 1m
    input_series:
      - series: 'reprieve_unexpected_deletes_total{kind="Site"}'
        values: '0+0x10 1x100'
      - series: 'reprieve_unexpected_deletes_total{kind="App"}'
        values: '0+0x110'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveUnexpectedDelete",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveUnexpectedDelete",alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveUnexpectedDelete",alertstate="firing",kind="Site",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveUnexpectedDelete",alertstate="firing"}
        eval_time: 80m
        exp_samples: []

  - name: Sites lose objects
    interval: 1m
    input_series:
      # The standby reports zero.
      - series: 'reprieve_sites_shrunk{instance="a"}'
        values: '0+0x5 2x5 3x5 0+0x5'
      - series: 'reprieve_sites_shrunk{instance="b"}'
        values: '0+0x25'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveInventoriesShrinking",alertstate="firing"}
        eval_time: 11m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveInventoriesShrinking",alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveInventoriesShrinking",alertstate="firing",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveInventoriesShrinking",alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: the guard is removed, and only the leader's metric counts
    interval: 1m
    input_series:
      - series: 'reprieve_guard_in_place{instance="a"}'
        values: '1x5 0+0x5 1x5'
      - series: 'reprieve_lease_held{instance="a"}'
        values: '1x15'
      - series: 'reprieve_guard_in_place{instance="b"}'
        values: '0+0x15'
      - series: 'reprieve_lease_held{instance="b"}'
        values: '0+0x15'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveGuardMissing",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveGuardMissing",alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveGuardMissing",alertstate="firing",instance="a",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveGuardMissing",alertstate="firing"}
        eval_time: 14m
        exp_samples: []

  - name: no operator is the leader
    interval: 1m
    input_series:
      - series: 'reprieve_lease_held{instance="a"}'
        values: '1x5 0+0x10'
      # The standby takes over.
      - series: 'reprieve_lease_held{instance="b"}'
        values: '0+0x10 1x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveDown",alertstate="firing"}
        eval_time: 7m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveDown",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDown",alertstate="firing",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveDown",alertstate="firing"}
        eval_time: 15m
        exp_samples: []

  - name: nothing is scraped at all
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveDown",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDown",alertstate="firing",severity="critical"}'
            value: 1

  - name: requests target many entities
    interval: 1m
    input_series:
      - series: 'reprieve_requested_entities_total{kind="Site"}'
        values: '0+0x10 10x20 40x200'
      - series: 'reprieve_requested_entities_total{kind="App"}'
        values: '0+0x230'
    alert_rule_test:
      - eval_time: 25m
        alertname: ReprieveBulkRequest
        exp_alerts: []
      - eval_time: 61m
        alertname: ReprieveBulkRequest
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: DeletionRequests targeted 40 Sites or Apps in the last hour
              description: >-
                The number counts all requests, including refused ones. If it is unexpected, reject or
                cancel the requests. Each request is only a dry run until it is approved.
              runbook: docs/runbooks/bulk-request.md
              runbook_url: docs/runbooks/bulk-request.md
      - eval_time: 150m
        alertname: ReprieveBulkRequest
        exp_alerts: []

  - name: the operator's probes do not count as denials, even if the policy is installed twice
    interval: 1m
    input_series:
      - series: 'apiserver_validating_admission_policy_check_total{policy="reprieve-delete-entities",policy_binding="reprieve-delete-entities",enforcement_action="deny",error_type="invalid_error"}'
        values: '0+12x60'
      - series: 'apiserver_validating_admission_policy_check_total{policy="reprieve-delete-entities.static.k8s.io",policy_binding="reprieve-delete-entities.static.k8s.io",enforcement_action="deny",error_type="invalid_error"}'
        values: '0+12x60'
      - series: 'apiserver_validating_admission_policy_check_total{policy="reprieve-status",policy_binding="reprieve-status",enforcement_action="allow",error_type="no_error"}'
        values: '0+100x60'
      - series: 'apiserver_validating_admission_policy_check_total{policy="of-somebody-else",policy_binding="b",enforcement_action="deny",error_type="invalid_error"}'
        values: '0+100x60'
      - series: 'reprieve_guard_probes_total{policy="reprieve-delete-entities",instance="a"}'
        values: '0+12x60'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveGuardDenials",alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  - name: a client keeps deleting Sites
    interval: 1m
    input_series:
      - series: 'apiserver_validating_admission_policy_check_total{policy="reprieve-delete-entities",policy_binding="reprieve-delete-entities",enforcement_action="deny",error_type="invalid_error"}'
        values: '0+12x10 132+22x5 254+12x40'
      - series: 'reprieve_guard_probes_total{policy="reprieve-delete-entities",instance="a"}'
        values: '0+12x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: ReprieveGuardDenials
        exp_alerts: []
      - eval_time: 17m
        alertname: ReprieveGuardDenials
        exp_alerts:
          - exp_labels: {severity: warning, rule: reprieve-delete-entities}
            exp_annotations:
              summary: Policy reprieve-delete-entities denied 55.56 requests in 10 minutes
              description: >-
                A user or script keeps sending requests that the guard denies. The operator's own probes
                are not counted. Find the client in the API server's audit log.
              runbook: docs/runbooks/guard-denials.md
              runbook_url: docs/runbooks/guard-denials.md
      - eval_time: 35m
        alertname: ReprieveGuardDenials
        exp_alerts: []

  - name: a policy without probes denies requests while the operator is down
    interval: 1m
    input_series:
      - series: 'apiserver_validating_admission_policy_check_total{policy="reprieve-weaken",policy_binding="reprieve-weaken",enforcement_action="deny",error_type="invalid_error"}'
        values: '0+0x5 0+10x20'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveGuardDenials",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveGuardDenials",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveGuardDenials",alertstate="firing",rule="reprieve-weaken",severity="warning"}'
            value: 1

  - name: Alertmanager is down
    interval: 1m
    input_series:
      - series: 'reprieve_closed_gates{gate="AlertsClear",reason="AlertSourceDown"}'
        values: '_x5 2+0x20'
      - series: 'reprieve_closed_gates{gate="AlertsClear",reason="WatchdogMissing"}'
        values: '_x10 1+0x3 _x20'
      - series: 'reprieve_closed_gates{gate="AlertsClear",reason="UnexpectedAlert"}'
        values: '1x30'
      - series: 'reprieve_closed_gates{gate="Approved",reason="AwaitingApprovals"}'
        values: '9x30'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveAlertSourceDown",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveAlertSourceDown",alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveAlertSourceDown",alertstate="firing",severity="warning",reason="AlertSourceDown"}'
            value: 1

  - name: Alertmanager restarts once, and later repeatedly
    interval: 1m
    input_series:
      - series: 'reprieve_closed_gates{gate="AlertsClear",reason="AlertSourceRestarted"}'
        values: '0x5 2x5 0x40 1x4 0x2 1x4 0x2 2x4'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveAlertSourceRestarting"}
        eval_time: 30m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveAlertSourceRestarting"}
        eval_time: 73m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveAlertSourceRestarting",alertstate="firing",severity="warning"}'
            value: 1

  - name: backups fail, starting with the first sample of a series
    interval: 1m
    input_series:
      - series: 'reprieve_warnings_total{kind="Site",reason="NamespaceLost"}'
        values: '0+1x200'
      - series: 'reprieve_warnings_total{kind="Backup",reason="StoreUnavailable"}'
        values: '_x10 1x200'
      - series: 'reprieve_warnings_total{kind="Backup",reason="VerifyFailed"}'
        values: '1x120 2x80'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing",reason="StoreUnavailable"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing",reason="StoreUnavailable"}
        eval_time: 12m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing",reason="StoreUnavailable",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing"}
        eval_time: 110m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing"}
        eval_time: 130m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveBackupsFailing",alertstate="firing",reason="VerifyFailed",severity="warning"}'
            value: 1

  - name: objects fail and cannot be read
    interval: 1m
    input_series:
      - series: 'reprieve_backing_off_objects{room="site"}'
        values: '1x10 0+0x1 2x30'
      - series: 'reprieve_unparsable_objects{room="site"}'
        values: '1x20'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveObjectsFailing",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveObjectsFailing",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveObjectsFailing",alertstate="firing",room="site",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveObjectsUnreadable",alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveObjectsUnreadable",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveObjectsUnreadable",alertstate="firing",room="site",severity="warning"}'
            value: 1

  - name: notifications fail
    interval: 1m
    input_series:
      - series: 'reprieve_message_recipients_unreachable{notifier="tenants"}'
        values: '0x5 3x40 0x10'
      - series: 'reprieve_tenant_pages_failing'
        values: '0x5 1x40 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprievePagesFailing",alertstate="firing"}
        eval_time: 15m
        exp_samples: []
      - expr: ALERTS{alertname="ReprievePagesFailing",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprievePagesFailing",alertstate="firing",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveMessagesFailing",alertstate="firing"}
        eval_time: 15m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveMessagesFailing",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveMessagesFailing",alertstate="firing",notifier="tenants",severity="warning"}'
            value: 1

  - name: a drill fails, and another one is overdue
    interval: 1m
    input_series:
      - series: 'reprieve_drill_last_run_failed{drill="monthly"}'
        values: '0x10 1x10 0x10'
      - series: 'reprieve_drill_overdue{drill="weekly"}'
        values: '0x10 1x10 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveDrillFailed",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveDrillFailed",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDrillFailed",alertstate="firing",drill="monthly",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveDrillOverdue",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveDrillOverdue",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDrillOverdue",alertstate="firing",drill="weekly",severity="warning"}'
            value: 1

  - name: retained volumes are about to be released
    interval: 1m
    input_series:
      - series: 'reprieve_kept_disks{state="kept"}'
        values: '5x20'
      - series: 'reprieve_kept_disks{state="announced"}'
        values: '0x10 2x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveDisksToBeReleased",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveDisksToBeReleased",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDisksToBeReleased",alertstate="firing",severity="warning"}'
            value: 1

  - name: etcd was restored from an older snapshot
    interval: 1m
    input_series:
      - series: 'reprieve_purged_yet_alive'
        values: '0x10 2x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprievePurgedYetAlive",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="ReprievePurgedYetAlive",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprievePurgedYetAlive",alertstate="firing",severity="critical"}'
            value: 1

  - name: another cluster takes the store
    interval: 1m
    input_series:
      - series: 'reprieve_store_writable{pod="leader"}'
        values: '1x10 0x20'
      - series: 'reprieve_store_read_only{pod="leader"}'
        values: '0x31'
      - series: 'reprieve_lease_held{pod="leader"}'
        values: '1x31'
      - series: 'reprieve_store_writable{pod="rehearsal"}'
        values: '0x31'
      - series: 'reprieve_store_read_only{pod="rehearsal"}'
        values: '1x31'
      - series: 'reprieve_lease_held{pod="rehearsal"}'
        values: '1x31'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveStoreNotOwned",alertstate="firing"}
        eval_time: 13m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveStoreNotOwned",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveStoreNotOwned",alertstate="firing",pod="leader",severity="critical"}'
            value: 1

  - name: ReprieveDataMissing follows the gauge of the leader
    interval: 1m
    input_series:
      - series: 'reprieve_sites_missing_data'
        values: '0x10 2x20 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveDataMissing",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveDataMissing",alertstate="firing"}
        eval_time: 28m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveDataMissing",alertstate="firing",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveDataMissing",alertstate="firing"}
        eval_time: 35m
        exp_samples: []

  - name: ReprieveLossDetected follows the gauge of the leader
    interval: 1m
    input_series:
      - series: 'reprieve_sites_with_held_backups'
        values: '0x10 2x20 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveLossDetected",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveLossDetected",alertstate="firing"}
        eval_time: 28m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveLossDetected",alertstate="firing",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveLossDetected",alertstate="firing"}
        eval_time: 35m
        exp_samples: []

  - name: ReprieveBackupsOverdue follows the gauge of the leader
    interval: 1m
    input_series:
      - series: 'reprieve_sites_without_current_backup{reason="BackupOverdue"}'
        values: '0x10 2x20 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveBackupsOverdue",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveBackupsOverdue",alertstate="firing"}
        eval_time: 28m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveBackupsOverdue",alertstate="firing",severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveBackupsOverdue",alertstate="firing"}
        eval_time: 35m
        exp_samples: []

  - name: ReprieveBackupsUnscheduled follows the gauge of the leader
    interval: 1m
    input_series:
      - series: 'reprieve_sites_without_current_backup{reason="NoSchedule"}'
        values: '0x10 2x20 0x10'
    promql_expr_test:
      - expr: ALERTS{alertname="ReprieveBackupsUnscheduled",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="ReprieveBackupsUnscheduled",alertstate="firing"}
        eval_time: 28m
        exp_samples:
          - labels: 'ALERTS{alertname="ReprieveBackupsUnscheduled",alertstate="firing",severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="ReprieveBackupsUnscheduled",alertstate="firing"}
        eval_time: 35m
        exp_samples: []

  - name: The circuit breaker trips
    interval: 1m
    input_series:
      - series: 'reprieve_breaker_undo_since_timestamp_seconds{instance="a"}'
        values: '0 0 1795158000 1795158000'
    alert_rule_test:
      - {alertname: ReprieveBreakerTripped, eval_time: 1m, exp_alerts: []}
      - alertname: ReprieveBreakerTripped
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Something is deleting objects in many Sites
              description: The circuit breaker has tripped. Stop whatever is deleting, then run `kubectl reprieve timeline`. It lists the deletions since about 2026-11-20T07:00:00Z, and the command that reverses them.
              runbook: docs/runbooks/breaker.md
              runbook_url: docs/runbooks/breaker.md

  - name: A sync omits a legal hold
    interval: 1m
    input_series:
      - series: 'reprieve_sites_with_omitted_legal_hold{instance="a"}'
        values: '0 0 2 2'
    alert_rule_test:
      - {alertname: ReprieveLegalHoldOmitted, eval_time: 1m, exp_alerts: []}
      - alertname: ReprieveLegalHoldOmitted
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 Sites lost a legal hold that nobody lifted
              description: Their backups and volumes stay for seven days. Place each hold again, or confirm the lift.
              runbook: docs/runbooks/legal-hold-omitted.md
              runbook_url: docs/runbooks/legal-hold-omitted.md

  - name: A scheduled request is lost with its cluster
    interval: 1m
    input_series:
      - series: 'reprieve_sites_with_lost_request{instance="a"}'
        values: '0 0 2 2'
    alert_rule_test:
      - {alertname: ReprieveScheduledRequestLost, eval_time: 1m, exp_alerts: []}
      - alertname: ReprieveScheduledRequestLost
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 Sites will not be deleted as scheduled
              description: Their approved DeletionRequests are not in this cluster. Request them again.
              runbook: docs/runbooks/scheduled-request-lost.md
              runbook_url: docs/runbooks/scheduled-request-lost.md

  - name: ReprieveTenantDown fires after 3m, unless another alert is the evidence
    interval: 1m
    input_series:
      - series: 'reprieve_tenant_down_since_timestamp_seconds{site="acme", evidence="objects"}'
        values: '_ _ 100x20'
      - series: 'reprieve_tenant_down_since_timestamp_seconds{site="bolt", evidence="alert"}'
        values: '100x20'
    alert_rule_test:
      - {alertname: ReprieveTenantDown, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="ReprieveTenantDown", alertstate="firing", severity="critical"})
        eval_time: 5m
        exp_samples: [{labels: '{site="acme"}', value: 1}]

  - name: ReprieveStoreEmptied fires after the first sample
    interval: 1m
    input_series:
      - series: 'reprieve_store_emptied{instance="a"}'
        values: '0 0 1x20'
    alert_rule_test:
      - {alertname: ReprieveStoreEmptied, eval_time: 1m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveStoreEmptied", alertstate="firing", severity="critical"})
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveSitesUnprotected fires after 5m
    interval: 1m
    input_series:
      - series: 'reprieve_sites_unprotected{reason="JournalStalled"}'
        values: '0 0 1x20'
    alert_rule_test:
      - {alertname: ReprieveSitesUnprotected, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveSitesUnprotected", alertstate="firing", severity="critical"})
        eval_time: 7m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveFreezeBroken fires after 5m
    interval: 1m
    input_series:
      - series: 'reprieve_breaker_freeze_broken{instance="a"}'
        values: '0 0 1x20'
    alert_rule_test:
      - {alertname: ReprieveFreezeBroken, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveFreezeBroken", alertstate="firing", severity="warning"})
        eval_time: 7m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveExpiryFailing fires after 15m
    interval: 1m
    input_series:
      - series: 'reprieve_backing_off_objects{room="bin-expiry"}'
        values: '0 0 1x20'
    alert_rule_test:
      - {alertname: ReprieveExpiryFailing, eval_time: 16m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveExpiryFailing", alertstate="firing", severity="warning"})
        eval_time: 17m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveAdoptionFailing fires after 5m
    interval: 1m
    input_series:
      - series: 'reprieve_backing_off_objects{room="adoption"}'
        values: '0 0 1x20'
    alert_rule_test:
      - {alertname: ReprieveAdoptionFailing, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveAdoptionFailing", alertstate="firing", severity="warning"})
        eval_time: 7m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveChangesUnsaved fires after 15m
    interval: 1m
    input_series:
      - series: reprieve_longest_unsaved_seconds
        values: '7100+60x30'
      - series: reprieve_sites_unsaved
        values: '0 0 1x28'
    alert_rule_test:
      - {alertname: ReprieveChangesUnsaved, eval_time: 16m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveChangesUnsaved", alertstate="firing", severity="warning"})
        eval_time: 17m
        exp_samples: [{labels: '{}', value: 1}]

  - name: ReprieveBackupsQueued fires five minutes after an hour's wait
    interval: 1m
    input_series:
      - series: reprieve_backup_queue_wait_seconds
        values: '3540+60x30'
    alert_rule_test:
      - {alertname: ReprieveBackupsQueued, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="ReprieveBackupsQueued", alertstate="firing", severity="warning"})
        eval_time: 7m
        exp_samples: [{labels: '{}', value: 1}]
