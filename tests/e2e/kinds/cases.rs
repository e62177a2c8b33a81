//! A valid object of each kind, and a valid and an invalid change for each CEL rule.

use serde_json::{Value, json};

/// Returns a valid object with as many fields as the rules allow together.
pub fn base(kind: &str) -> Value {
    let mut after = hook("reconnect");
    after["safeInDrills"] = json!(true);
    let spec = match kind {
        "Site" => json!({
            "id": "site-1",
            "tenant": {"name": "Acme", "contacts": ["ops@acme.example"]},
            "priority": 100,
            "legalHold": {"reason": "case 2026-117"},
            "asleep": true,
            "namespaces": ["base", "base-jobs", "not-taken"],
            "policyRef": {"name": "default"},
            "backup": {"schedule": "0 3 * * *", "timeZone": "Europe/Berlin", "suspend": false, "keepSeconds": 2_592_000},
            "hooks": {
                "beforeBackup": [hook("dump")],
                "afterSnapshot": [hook("unlock")],
                "afterRestore": [after],
                "drillChecks": [hook("check")],
            },
            "restoreStatus": [{"group": "example.com", "kind": "Database", "restore": false}],
            "claims": [{"name": "cache-*", "namespace": "acme", "content": "Scratch"}],
            "data": {
                "snapshots": true, "snapshotTimeoutSeconds": 600, "exclude": ["acme/shared-*"],
                "store": true, "withoutSnapshot": "Live", "copyTimeoutSeconds": 600,
            },
        }),
        "App" => json!({
            "id": "app-1",
            "product": "wiki",
            "manifests": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one"}}],
            "serviceAccountName": "reprieve-app",
        }),
        "DeletionRequest" => json!({
            "target": {"kind": "Site", "ids": ["site-1"]},
            "reason": "contract ended",
            "tenantMessage": "Your contract has ended.",
            "draft": false,
            "ticket": "OPS-1",
            "maxEntities": 1,
            "retentionSeconds": 86400,
            "override": {"justification": "agreed with the tenant"},
            "expectedAlerts": ["SiteDown"],
            "cancel": false,
        }),
        "DeletionPolicy" => json!({
            "environment": "Production",
            "retention": {"minimumSeconds": 86400, "defaultSeconds": 259_200, "maximumSeconds": 7_776_000},
            "blastRadius": {
                "maxEntities": 10, "hardMaxEntities": 100,
                "rolling": {"windowSeconds": 86400, "maxEntities": 50, "maxPercent": 5},
            },
            "quorum": {
                "approvals": 2, "overrideApprovals": 3, "expiresAfterSeconds": 86400,
                "approverPattern": "[a-z]+@example[.]com",
            },
            "backup": {"keepSeconds": 2_592_000, "drillBeforePurge": true, "drilledWithinSeconds": 2_764_800, "maxAgeSeconds": 86400, "snapshots": true, "storeData": true, "dataBeforePurge": true},
            "externalKinds": [{"group": "*.example.com", "kind": "Db", "annotation": "example.com/keep", "value": "yes"}],
            "recycleBin": {"keepSeconds": 3600, "excludeStorageClasses": ["local"], "changes": true, "excludeKinds": ["Secret"]},
            "statefulKinds": [{
                "group": "db.example.com", "kind": "Db", "matchLabels": {"app": "db"},
                "pause": {"annotation": "example.com/paused", "value": "true"},
                "stateObjects": [{"group": "db.example.com", "kind": "Member", "name": "$(NAME)-0"}],
                "stateFields": ["status.clusterId"], "replicated": true,
            }],
            "protectCrds": true,
            "copyVolumes": true,
            "backupOnChange": {"intervalSeconds": 3600},
            "keepBackups": {"days": 7, "weeks": 4, "months": 12},
            "adoption": [{"selector": "none-has-this", "siteLabel": "tenant", "idFrom": "id", "tenantFrom": "name", "contactsFrom": "contacts", "schedule": "@hourly", "keepSeconds": 86400, "includeSystem": true}],
            "breaker": {"mode": "Alert", "sites": 5, "windowSeconds": 600, "exemptUsers": ["robot"]},
            "quarantine": "ScaleDown",
            "waves": {"first": 1, "maxPercent": 10, "pauseSeconds": 60},
            "alerts": {
                "alertmanager": {
                    "url": "https://alertmanager.monitoring.svc:9093/prefix",
                    "timeoutSeconds": 5,
                    "secretRef": {"name": "alertmanager"},
                },
                "matchers": ["severity=\"critical\""],
                "scope": ["{\"k8s.cluster\"=\"production\", env!=\"\"}"],
                "ignore": ["InfoInhibitor"],
                "ignoreInhibitedInfo": true,
                "watchdog": "Watchdog",
                "watchdogMatchers": ["prometheus=~\"monitoring/.+\""],
                "minUptimeSeconds": 600,
            },
        }),
        "Backup" => json!({
            "siteRef": {"name": "acme", "uid": "a", "id": "site-1"},
            "purpose": "Manual",
            "keepUntilTime": "2030-01-02T00:00:00Z",
        }),
        "Restore" => json!({
            "source": {"deletionRequestRef": {"name": "contract-ended"}},
            "parallelism": 4,
            "onConflict": "Fail",
            "includePurged": false,
            "acceptDataLoss": false,
            "runHooks": true,
            "data": {"from": "Best", "storageClasses": {"gp2": "standard"}, "loadDumps": true, "skipSafetyBackup": true, "attachDisks": true},
            "cancel": false,
        }),
        "RestoreDrill" => json!({
            "schedule": "0 4 1 * *",
            "timeZone": "Europe/Berlin",
            "suspend": false,
            "sample": {"sites": 10, "strategy": "Oldest", "backupRefs": [{"name": "acme-1"}]},
            "timeoutSeconds": 3600,
            "data": true,
            "keepSeconds": 3600,
        }),
        "Notifier" => json!({
            "audience": "Operators",
            "events": ["HoldBegan"],
            "email": {
                "host": "smtp.example.com", "port": 465, "startTls": true,
                "from": "Example <status@example.com>", "to": ["oncall@example.com"],
            },
            "secretRef": {"name": "smtp"},
            "provider": {"name": "Example", "supportEmail": "support@example.com"},
            "delivery": {
                "minIntervalSeconds": 60, "maxPerMinute": 600, "updateEverySeconds": 1800,
                "giveUpAfterSeconds": 86400,
                "quietTimes": [{"start": "22:00", "end": "07:00", "timeZone": "Europe/Berlin"}],
                "allowedNetworks": ["10.20.0.0/16"],
            },
            "templates": [{"event": "HoldBegan", "language": "de", "subject": "x", "body": "y"}],
            "suspend": false,
        }),
        other => panic!("{other} has no object in this test"),
    };
    let group = "reprieve.dev/v1alpha1";
    json!({"apiVersion": group, "kind": kind, "metadata": {"name": "base"}, "spec": spec})
}

/// Returns a hook with every field that both hook lists support.
fn hook(name: &str) -> Value {
    let pods = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "example.com/dump:1"}]}});
    json!({
        "name": name,
        "template": {
            "metadata": {"labels": {"team": "a"}, "annotations": {"note": "ours"}},
            "spec": {"backoffLimit": 1, "template": pods},
        },
        "timeoutSeconds": 60,
        "onError": "Continue",
        "dump": "shop.sql",
    })
}

/// Returns [`base`] plus the mutually exclusive fields, so that the object has every field.
pub fn full(kind: &str) -> Value {
    let mut object = base(kind);
    if kind == "Restore" {
        let time = "2030-01-02T00:00:00Z";
        object["spec"]["source"] = json!({
            "deletionRequestRef": {"name": "contract-ended"},
            "backupRefs": [{"name": "acme-1"}],
            "sites": {"ids": ["site-1"], "atTime": time},
            "apps": {"ids": ["app-1"], "atTime": time},
            "store": "All",
            "atTime": time,
            "recycleBin": {"sinceTime": time, "untilTime": time, "repairs": true, "changes": true, "ids": ["site-1"],
                "entries": ["7f3a9c2k"], "confirm": "1-a", "removeAdded": true, "timeline": "All"},
            "drill": drill(),
        });
        object["spec"]["include"] = json!([selector()]);
        (object["spec"]["replace"], object["spec"]["move"]) = (json!(true), json!(true));
        object["spec"]["confirmPlan"] = json!("9f86d081884c7d65");
        (object["spec"]["revert"], object["spec"]["dryRun"]) = (json!(true), json!(true));
        object["spec"]["report"] =
            json!({"type": "Diff", "fromBackup": "a", "toBackup": "b", "toTime": time});
        object["spec"]["report"]["files"] =
            json!({"recipient": "age1", "claim": "acme/data", "directory": "a", "pattern": "*"});
        object["spec"]["exclude"] = json!([selector()]);
        object["spec"]["rollback"] = json!({"claims": [{"claim": "acme/data", "volume": "pv-1"}], "confirm": "sha256:0", "undo": "earlier", "prepareOnly": true});
        object["spec"]["volume"] = json!({"claim": "acme/data", "into": "monday", "paths": ["a"]});
    }
    if kind == "DeletionRequest" {
        (object["spec"]["action"], object["spec"]["namespaces"]) =
            (json!("Release"), json!(["acme-jobs"]));
        object["spec"]["notBeforeTime"] = json!("2030-01-02T00:00:00Z");
        object["spec"]["move"] = json!(true);
    }
    if kind == "RestoreDrill" {
        object["spec"]["sample"]["ids"] = json!(["site-1"]);
        object["spec"]["sample"]["atTime"] = json!("2030-01-02T00:00:00Z");
    }
    if kind == "DeletionPolicy" {
        object["spec"]["externalKinds"][0]["field"] = json!("spec.deletionPolicy");
        object["spec"]["statefulKinds"][0]["pause"]["field"] = json!("spec.paused");
    }
    if kind == "Notifier" {
        object["spec"]["slack"] = json!({});
        object["spec"]["cloudEvents"] =
            json!({"url": "https://example.com/events", "source": "here"});
    }
    object
}

type Keywords = &'static [&'static str];

/// A test of one rule. `good` and `bad` are changes to [`base`] that map JSON pointers to values. A
/// null value removes the field.
pub struct Case {
    pub kind: &'static str,
    pub path: &'static str,
    /// Words that, among the rules at this path, only this rule's message contains.
    pub keywords: Keywords,
    /// Whether the case updates an existing object instead of creating one.
    pub update: bool,
    pub good: Value,
    pub bad: Value,
}

/// Returns the changes that turn the base Restore into the one that has this `spec.rollback`.
pub fn rollback(spec: &Value) -> Value {
    json!({"/metadata/name": "rollback", "/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/rollback": spec})
}

/// Returns the changes that turn the base Restore into the one that restores a volume into this PVC.
pub fn volume(into: &str) -> Value {
    let spec = json!({"claim": "acme/data", "into": into, "paths": ["a"]});
    json!({"/metadata/name": "volume", "/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/volume": spec})
}

/// Returns the changes that turn the base Restore into a file search.
fn search(files: &Value) -> Value {
    let report = json!({"type": "Files", "files": files});
    json!({"/spec/dryRun": true, "/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/report": report})
}

pub fn rules() -> Vec<Case> {
    let case = |update| {
        move |kind, path, keywords: Keywords, good, bad| Case {
            kind,
            path,
            keywords,
            update,
            good,
            bad,
        }
    };
    let (create, update) = (case(false), case(true));
    vec![
        create(
            "Site",
            "",
            &["63"],
            json!({"/metadata/name": "a".repeat(63)}),
            json!({"/metadata/name": "acme.example"}),
        ),
        create(
            "Site",
            "",
            &["kube-*"],
            json!({"/metadata/name": "default", "/spec/namespaces": ["acme"]}),
            json!({"/spec/namespaces": ["base", "kube-public"]}),
        ),
        create(
            "Site",
            "",
            &["kube-*"],
            json!({"/metadata/name": "kubernetes", "/spec/namespaces": null}),
            json!({"/metadata/name": "reprieve-system", "/spec/namespaces": null}),
        ),
        create(
            "App",
            "",
            &["63"],
            json!({"/metadata/name": "a".repeat(63)}),
            json!({"/metadata/name": "a".repeat(64)}),
        ),
        update(
            "Site",
            "",
            &["DeletionRequest"],
            json!({"/spec/namespaces": ["more", "base", "base-jobs"]}),
            json!({"/spec/namespaces": ["base"]}),
        ),
        update(
            "Site",
            "",
            &["DeletionRequest"],
            json!({"/spec/tenant/name": "Acme Ltd"}),
            json!({"/spec/namespaces": null}),
        ),
        update(
            "Site",
            ".spec.id",
            &["immutable"],
            json!({"/spec/priority": 1}),
            json!({"/spec/id": "site-2"}),
        ),
        update(
            "App",
            ".spec.id",
            &["immutable"],
            json!({"/spec/product": "forum"}),
            json!({"/spec/id": "app-2"}),
        ),
        request("/spec/target/ids", json!(["site-1", "site-2"])),
        request("/spec/target/kind", json!("App")),
        request("/spec/reason", json!("another")),
        request("/spec/tenantMessage", json!(null)),
        request("/spec/tenantMessage", json!("another")),
        update(
            "DeletionRequest",
            ".spec",
            &["confirmed"],
            json!({"/spec/draft": null}),
            json!({"/spec/draft": true}),
        ),
        create(
            "DeletionPolicy",
            ".spec.backupOnChange.intervalSeconds",
            &["at least 60"],
            json!({"/spec/backupOnChange/intervalSeconds": 0}),
            json!({"/spec/backupOnChange/intervalSeconds": 59}),
        ),
        create(
            "DeletionPolicy",
            ".spec.externalKinds[]",
            &["annotation", "field"],
            json!({"/spec/externalKinds": [{"group": "example.com"}]}),
            json!({"/spec/externalKinds/0/value": null}),
        ),
        create(
            "DeletionPolicy",
            ".spec.statefulKinds[]",
            &["custom resource"],
            json!({"/spec/statefulKinds": [{"group": "apps", "kind": "StatefulSet"}]}),
            json!({"/spec/statefulKinds/0/group": "apps"}),
        ),
        create(
            "DeletionPolicy",
            ".spec.statefulKinds[].pause",
            &["annotation", "field"],
            json!({"/spec/statefulKinds/0/pause": {"field": "spec.paused", "value": "true"}}),
            json!({"/spec/statefulKinds/0/pause/annotation": null}),
        ),
        update(
            "DeletionRequest",
            "",
            &["notBeforeTime"],
            json!({"/spec/action": "Delete"}),
            json!({"/spec/action": "Erase"}),
        ),
        update(
            "DeletionRequest",
            "",
            &["notBeforeTime"],
            json!({"/spec/cancel": true}),
            json!({"/spec/notBeforeTime": "2030-01-02T00:00:00Z"}),
        ),
        create(
            "DeletionRequest",
            ".spec",
            &["target.kind"],
            json!({"/spec/action": "Erase"}),
            json!({"/spec/action": "Erase", "/spec/target/kind": "App"}),
        ),
        create(
            "DeletionRequest",
            ".spec",
            &["namespaces requires"],
            json!({"/spec/action": "Release", "/spec/namespaces": ["a"]}),
            json!({"/spec/namespaces": ["a"]}),
        ),
        update(
            "Restore",
            ".spec",
            &["dryRun and revert"],
            json!({"/spec/dryRun": false}),
            json!({"/spec/dryRun": true}),
        ),
        create(
            "Restore",
            ".spec",
            &["dryRun cannot"],
            json!({"/spec/dryRun": true}),
            json!({"/spec/dryRun": true, "/spec/source": {"backupRefs": [{"name": "acme-1"}]}, "/spec/rollback": {}}),
        ),
        create(
            "Restore",
            ".spec",
            &["replace applies only"],
            json!({"/spec/replace": true, "/spec/source": {"sites": {"ids": ["site-1"]}}}),
            json!({"/spec/replace": true, "/spec/source": {"apps": {"ids": ["app-1"]}}}),
        ),
        create(
            "Restore",
            ".spec.source",
            &["source.atTime requires"],
            json!({"/spec/source": {"store": "All", "atTime": "2026-11-20T06:00:00Z"}}),
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}, "atTime": "2026-11-20T06:00:00Z"}}),
        ),
        create(
            "Restore",
            ".spec.report",
            &["type Files"],
            search(&json!({"recipient": "age1"})),
            search(&Value::Null),
        ),
        create(
            "Restore",
            ".spec.report.files",
            &["only one"],
            search(&json!({"recipient": "age1", "pattern": "*"})),
            search(&json!({"recipient": "age1", "pattern": "*", "directory": "a"})),
        ),
        create(
            "Restore",
            ".spec",
            &["move restores"],
            json!({"/spec/move": true, "/spec/data": null, "/spec/source": {"sites": {"ids": ["site-1"]}}}),
            json!({"/spec/move": true, "/spec/data": null}),
        ),
        create(
            "DeletionRequest",
            ".spec",
            &["move requires"],
            json!({"/spec/move": true}),
            json!({"/spec/move": true, "/spec/target/ids": ["site-1", "site-2"]}),
        ),
        update(
            "DeletionRequest",
            "",
            &["notBeforeTime"],
            json!({"/spec/move": false}),
            json!({"/spec/move": true}),
        ),
        create(
            "Restore",
            ".spec",
            &["report requires"],
            json!({"/spec/dryRun": true, "/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/report": {"type": "Diff"}}),
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/report": {"type": "Diff"}}),
        ),
        create(
            "Restore",
            ".spec",
            &["timeline requires"],
            json!({"/spec/dryRun": true, "/spec/source": {"recycleBin": {"timeline": "All"}}}),
            json!({"/spec/source": {"recycleBin": {"timeline": "All"}}}),
        ),
        create(
            "Restore",
            ".spec.source.recycleBin",
            &["set either entries"],
            json!({"/spec/source": {"recycleBin": {"entries": ["7f3a9c2k"]}}}),
            json!({"/spec/source": {"recycleBin": {"changes": true}}}),
        ),
        create(
            "Restore",
            ".spec.source.recycleBin",
            &["removeAdded requires"],
            json!({"/spec/source": {"recycleBin": {"entries": ["7f3a9c2k"], "removeAdded": true}}}),
            json!({"/spec/source": {"recycleBin": {"sinceTime": "2030-01-02T00:00:00Z", "removeAdded": true}}}),
        ),
        create(
            "Restore",
            ".spec",
            &["revert requires"],
            json!({"/spec/revert": true, "/spec/include": [{"kind": "Secret", "name": "a"}]}),
            json!({"/spec/revert": true, "/spec/include": [{"kind": "Secret"}]}),
        ),
        request("/spec/ticket", json!(null)),
        request("/spec/ticket", json!("OPS-2")),
        request("/spec/maxEntities", json!(null)),
        request("/spec/maxEntities", json!(2)),
        request("/spec/retentionSeconds", json!(null)),
        request("/spec/retentionSeconds", json!(10)),
        request("/spec/override", json!(null)),
        request("/spec/override/justification", json!("another")),
        request("/spec/expectedAlerts", json!(null)),
        request("/spec/expectedAlerts", json!(["SiteDown", "SiteSlow"])),
        Case {
            kind: "DeletionRequest",
            path: "",
            keywords: &["cannot be undone"],
            update: true,
            good: json!({"/metadata/name": "cancelled", "/metadata/labels": {"a": "b"}, "/spec/cancel": true}),
            bad: json!({"/metadata/name": "cancelled", "/spec/cancel": false}),
        },
        create(
            "DeletionRequest",
            ".spec.target.ids[]",
            &["ASCII"],
            json!({"/spec/target/ids": ["site-1/a=b"]}),
            json!({"/spec/target/ids": ["site-1\r"]}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["retention.minimumSeconds", "86400"],
            json!({"/spec/environment": "Development", "/spec/retention/minimumSeconds": 10}),
            json!({"/spec/retention/minimumSeconds": 86399}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["defaultSeconds"],
            json!({"/spec/retention/defaultSeconds": 86400, "/spec/retention/maximumSeconds": 86400}),
            json!({"/spec/retention/defaultSeconds": 86399}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["defaultSeconds"],
            json!({"/spec/retention/defaultSeconds": 7_776_000}),
            json!({"/spec/retention/maximumSeconds": 259_199}),
        ),
        // A missing field is compared as its default.
        create(
            "DeletionPolicy",
            ".spec",
            &["defaultSeconds"],
            json!({"/spec/retention": {"maximumSeconds": 259_200}}),
            json!({"/spec/retention": {"maximumSeconds": 259_199}}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["blastRadius.maxEntities"],
            json!({"/spec/blastRadius/maxEntities": 100}),
            json!({"/spec/blastRadius/maxEntities": 101}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["blastRadius.hardMaxEntities", "100"],
            json!({"/spec/environment": "Development", "/spec/blastRadius/hardMaxEntities": 1000}),
            json!({"/spec/blastRadius/hardMaxEntities": 101}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["windowSeconds", "86400"],
            json!({"/spec/environment": "Development", "/spec/blastRadius/rolling": {"windowSeconds": 10}}),
            json!({"/spec/blastRadius/rolling": {"windowSeconds": 86399}}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["quorum.approvals", "Production"],
            json!({"/spec/environment": "Development", "/spec/quorum/approvals": 1}),
            json!({"/spec/quorum/approvals": 1}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["quorum.overrideApprovals"],
            json!({"/spec/quorum/overrideApprovals": 2}),
            json!({"/spec/quorum/overrideApprovals": 1}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["quorum.approverPattern"],
            json!({"/spec/quorum/approverPattern": "(ann|bob)"}),
            json!({"/spec/quorum/approverPattern": "(ann|bob"}),
        ),
        create(
            "DeletionPolicy",
            ".spec",
            &["alerts.minUptimeSeconds", "300"],
            json!({"/spec/environment": "Development", "/spec/alerts/minUptimeSeconds": 0}),
            json!({"/spec/alerts/minUptimeSeconds": 299}),
        ),
        update(
            "DeletionPolicy",
            ".spec.environment",
            &["immutable"],
            json!({"/spec/quorum/approvals": 3}),
            json!({"/spec/environment": "Development"}),
        ),
        backup("/spec/siteRef/name", "bolt"),
        backup("/spec/siteRef/uid", "b"),
        backup("/spec/siteRef/id", "site-2"),
        backup("/spec/purpose", "BeforeDeletion"),
        update(
            "Backup",
            ".spec",
            &["keepUntilTime", "earlier"],
            json!({"/spec/keepUntilTime": "2030-01-02T00:00:01Z"}),
            json!({"/spec/keepUntilTime": "2030-01-01T23:59:59Z"}),
        ),
        update(
            "Backup",
            ".spec",
            &["keepUntilTime", "earlier"],
            json!({"/spec/keepUntilTime": "2031-01-02T00:00:00Z"}),
            json!({"/spec/keepUntilTime": null}),
        ),
        create(
            "Restore",
            ".spec.source",
            ONE_SOURCE,
            json!({"/spec/source": {"backupRefs": [{"name": "acme-1"}]}}),
            json!({"/spec/source": {}}),
        ),
        source(
            json!({"deletionRequestRef": {"name": "another"}}),
            json!({"deletionRequestRef": {"name": "another"}, "backupRefs": [{"name": "acme-1"}]}),
        ),
        Case {
            kind: "Restore",
            path: "",
            keywords: &["cancel"],
            update: true,
            good: json!({"/metadata/name": "cancelled", "/metadata/labels": {"a": "b"}, "/spec/cancel": true}),
            bad: json!({"/metadata/name": "cancelled", "/spec/cancel": false}),
        },
        source(
            json!({"sites": {"ids": ["site-1"]}}),
            json!({"sites": {"ids": ["site-1"]}, "apps": {"ids": ["app-1"]}}),
        ),
        source(
            json!({"apps": {"ids": ["app-1"], "atTime": "2030-01-02T00:00:00Z"}}),
            json!({"apps": {"ids": ["app-1"]}, "deletionRequestRef": {"name": "another"}}),
        ),
        source(json!({"store": "All"}), json!({"store": "All", "sites": {"ids": ["site-1"]}})),
        source(json!({"drill": drill()}), json!({"drill": drill(), "store": "All"})),
        create(
            "Restore",
            ".spec",
            &["include and exclude"],
            json!({"/spec/exclude": [selector()]}),
            json!({"/spec/source": {"store": "All"}, "/spec/exclude": [selector()]}),
        ),
        selector_case("include"),
        selector_case("exclude"),
        update(
            "Restore",
            ".spec",
            &["onConflict"],
            json!({"/spec/parallelism": 1}),
            json!({"/spec/onConflict": "Skip"}),
        ),
        update(
            "Restore",
            ".spec",
            &["data is immutable"],
            json!({"/spec/parallelism": 1}),
            json!({"/spec/data/storageClasses": {"gp2": "other"}}),
        ),
        update(
            "Restore",
            ".spec",
            &["data is immutable"],
            json!({"/spec/parallelism": 2}),
            json!({"/spec/data/loadDumps": false}),
        ),
        create(
            "RestoreDrill",
            ".spec.sample",
            &["atTime requires ids"],
            json!({"/spec/sample": {"ids": ["site-1"], "atTime": "2030-01-02T00:00:00Z"}}),
            json!({"/spec/sample": {"atTime": "2030-01-02T00:00:00Z"}}),
        ),
        update(
            "Restore",
            ".spec",
            &["rollback.confirm"],
            rollback(&json!({"confirm": "sha256:0"})),
            rollback(&json!({"claims": [{"claim": "acme/data"}]})),
        ),
        update("Restore", ".spec", &["volume is immutable"], volume("monday"), volume("tuesday")),
        create(
            "Restore",
            ".spec",
            &["volume requires"],
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/volume": {"claim": "acme/data", "into": "new"}}),
            json!({"/spec/source": {"store": "All"}, "/spec/volume": {"claim": "acme/data", "into": "new"}}),
        ),
        create(
            "Restore",
            ".spec",
            &["rollback requires source.sites or"],
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/rollback": {}}),
            json!({"/spec/source": {"store": "All"}, "/spec/rollback": {}}),
        ),
        create(
            "Restore",
            ".spec",
            &["several Sites requires"],
            json!({"/spec/source": {"sites": {"ids": ["site-1", "site-2"], "atTime": "2030-01-02T00:00:00Z"}}, "/spec/rollback": {}}),
            json!({"/spec/source": {"sites": {"ids": ["site-1", "site-2"]}}, "/spec/rollback": {}}),
        ),
        create(
            "Restore",
            ".spec",
            &["rollback.undo requires"],
            json!({"/spec/source": {"sites": {"ids": ["site-1", "site-2"]}}, "/spec/rollback": {"undo": "earlier"}}),
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/rollback": {"undo": "earlier", "claims": [{"claim": "data"}]}}),
        ),
        create(
            "Restore",
            ".spec.rollback",
            &["must be one PVC"],
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/rollback": {"claims": [{"claim": "acme/data", "volume": "pv-1"}]}}),
            json!({"/spec/source": {"sites": {"ids": ["site-1"]}}, "/spec/rollback": {"claims": [{"claim": "acme/data-*", "volume": "pv-1"}]}}),
        ),
        update(
            "Restore",
            ".spec.rollback",
            &["undo is immutable"],
            rollback(&json!({"prepareOnly": true})),
            rollback(&json!({"undo": "earlier"})),
        ),
        update(
            "Restore",
            ".spec.source",
            &["immutable"],
            json!({"/spec/parallelism": 1}),
            json!({"/spec/source/deletionRequestRef/name": "another"}),
        ),
        update(
            "Restore",
            ".spec.source",
            &["immutable"],
            json!({"/spec/parallelism": 2}),
            json!({"/spec/source": {"backupRefs": [{"name": "acme-1"}]}}),
        ),
        notifier(
            &["email", "slack", "cloudEvents"],
            json!({"/spec/email": null, "/spec/slack": {}}),
            json!({"/spec/slack": {}}),
        ),
        notifier(
            &["Tenants", "Slack"],
            json!({"/spec/audience": "Tenants", "/spec/events": [], "/spec/email/to": []}),
            json!({"/spec/audience": "Tenants", "/spec/events": [], "/spec/email": null, "/spec/slack": {}}),
        ),
        notifier(
            &["email.to", "required"],
            json!({"/spec/email/to": ["a@example.com"]}),
            json!({"/spec/email/to": []}),
        ),
        notifier(
            &["email.to", "empty"],
            json!({"/spec/audience": "Tenants", "/spec/events": [], "/spec/email/to": null}),
            json!({"/spec/audience": "Tenants", "/spec/events": []}),
        ),
        notifier(
            &["cloudEvents.url"],
            json!({"/spec/email": null, "/spec/cloudEvents": {"url": "https://a.example"}}),
            json!({"/spec/email": null, "/spec/cloudEvents": {}}),
        ),
        notifier(
            &["secretRef"],
            json!({"/spec/secretRef": null}),
            json!({"/spec/email": null, "/spec/slack": {}, "/spec/secretRef": null}),
        ),
        notifier(
            &["events", "audience"],
            json!({"/spec/audience": "Approvers", "/spec/events": ["ApprovalNeeded"]}),
            json!({"/spec/events": ["HoldBegan", "SitePurged"]}),
        ),
    ]
}

fn notifier(keywords: Keywords, good: Value, bad: Value) -> Case {
    Case { kind: "Notifier", path: ".spec", keywords, update: false, good, bad }
}

fn selector() -> Value {
    json!({"group": "apps", "kind": "Deployment", "namespace": "acme", "name": "web"})
}

/// Tests the rule for the object selectors in `include` or `exclude` of a Restore.
fn selector_case(list: &str) -> Case {
    let good = format!("/spec/{list}");
    Case {
        kind: "Restore",
        path: if list == "include" { ".spec.include[]" } else { ".spec.exclude[]" },
        keywords: &["group", "kind", "namespace"],
        update: false,
        good: json!({ (good.clone()): [{"name": "web"}] }),
        bad: json!({ good: [{}] }),
    }
}

const ONE_SOURCE: Keywords = &["deletionRequestRef", "backupRefs"];

/// Returns the source of a drill Restore.
fn drill() -> Value {
    json!({
        "drillRef": {"name": "monthly"},
        "drillUid": "0f",
        "archives": [{
            "site": "acme", "siteUid": "a", "siteId": "site-1", "backup": "acme-1",
            "location": "sites/site-1/acme-1.0f.1.jsonl.zst", "digest": "sha256:00", "objects": 9,
        }],
    })
}

fn source(good: Value, bad: Value) -> Case {
    Case {
        kind: "Restore",
        path: ".spec.source",
        keywords: ONE_SOURCE,
        update: false,
        good: json!({ "/spec/source": good }),
        bad: json!({ "/spec/source": bad }),
    }
}

fn request(pointer: &str, value: Value) -> Case {
    Case {
        kind: "DeletionRequest",
        path: "",
        keywords: &["spec is immutable"],
        update: true,
        good: json!({"/spec/cancel": true}),
        bad: json!({pointer: value}),
    }
}

fn backup(pointer: &str, value: &str) -> Case {
    Case {
        kind: "Backup",
        path: ".spec",
        keywords: &["siteRef", "purpose"],
        update: true,
        good: json!({"/spec/keepUntilTime": "2031-01-01T00:00:00Z"}),
        bad: json!({pointer: value}),
    }
}
