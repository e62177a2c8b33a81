//! The rows of the denial table.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use reprieve::guard::policy;
use reprieve::kinds::{Site, names};
use serde_json::{Value, json};

use super::Cluster;
use super::fixtures::{
    APPS, BACKUPS, CRDS, DRILLS, NAMESPACES, POLICIES, REQUESTS, RESTORES, SITES, SYSTEM, app,
    create_fixtures, development, drill, manifest, restore, site, uids,
};
use super::table::{ALL_IDENTITIES, Identity, RequestType, Row, Senders, WITH_SPECIAL_VERBS, row};

/// Sends every row as every identity, checks that no fixture was deleted, and returns the table.
pub async fn all(c: &Cluster) -> String {
    create_fixtures(c).await;
    let before = uids(c).await;
    let senders = Senders::new(c).await;
    let mut rows = vec![];
    deletes(&mut rows);
    protected_fields(c, &mut rows).await;
    namespaces(c, &mut rows).await;
    drills(&mut rows);
    crd_changes(c, &mut rows).await;
    requests(&mut rows);
    policies(&mut rows);
    super::retained::rows(&mut rows);
    ledger(&mut rows);
    service_accounts(&mut rows);
    let table = senders.send_all(&rows).await;
    assert_eq!(before, uids(c).await, "a fixture was deleted or replaced");
    table
}

/// Every form of DELETE for Sites and Apps.
fn deletes(rows: &mut Vec<Row>) {
    let p = policy::DELETE_ENTITIES;
    for propagation in ["Background", "Foreground", "Orphan"] {
        for grace in ["", "&gracePeriodSeconds=0"] {
            for dry in ["", "&dryRun=All"] {
                let query = format!("?propagationPolicy={propagation}{grace}{dry}");
                for (kind, path) in
                    [("Site", format!("{SITES}/t-site")), ("App", format!("{APPS}/t-app"))]
                {
                    let what = format!("DELETE {kind} {query}");
                    rows.push(row(p, &what, RequestType::Delete, &format!("{path}{query}")));
                }
            }
        }
    }
    for (kind, path) in [("Site", SITES), ("App", APPS)] {
        let path = format!("{path}?labelSelector=table%3Dyes");
        rows.push(row(
            p,
            &format!("DELETE every {kind} (deletecollection)"),
            RequestType::Delete,
            &path,
        ));
    }
    let purging = [(format!("{SITES}/t-purging"), "Site"), (format!("{APPS}/t-purging"), "App")];
    for (path, kind) in purging {
        let what = format!("DELETE {kind} that is being purged");
        rows.push(row(p, &what, RequestType::Delete, &path).allowed_for(&[Identity::Operator]));
    }
}

/// Finalizers, status, owner references and the restore annotation.
async fn protected_fields(c: &Cluster, rows: &mut Vec<Row>) {
    let p = policy::FINALIZERS;
    let (s, o) = (format!("{SITES}/t-site"), [Identity::Operator]);
    let none = json!({"metadata": {"finalizers": null}});
    let sites: Api<Site> = Api::all(c.admin.clone());
    let mut put = json!(sites.get("t-site").await.expect("a Site"));
    put["apiVersion"] = json!(names::API_VERSION);
    put["kind"] = json!("Site");
    put["metadata"].as_object_mut().expect("metadata").remove("finalizers");
    let remove = json!([{"op": "remove", "path": "/metadata/finalizers"}]);
    let apply =
        json!({"apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": "t-site"}});
    let forced = format!("{s}?fieldManager={}&force=true", names::FIELD_MANAGER);
    rows.push(
        row(p, "remove a Site's finalizer, PUT", RequestType::Put, &s).body(put).allowed_for(&o),
    );
    rows.push(
        row(p, "remove a Site's finalizer, JSON patch", RequestType::JsonPatch, &s)
            .body(remove)
            .allowed_for(&o),
    );
    rows.push(
        row(p, "remove a Site's finalizer, merge patch", RequestType::Merge, &s)
            .body(none.clone())
            .allowed_for(&o),
    );
    rows.push(
        row(p, "remove a Site's finalizer, forced apply", RequestType::Apply, &forced)
            .body(apply)
            .allowed_for(&o),
    );
    let status = format!("{s}/status");
    rows.push(
        row(policy::STATUS, "remove a Site's finalizer, /status", RequestType::Merge, &status)
            .body(none.clone())
            .allowed_for(&o),
    );
    for (what, path) in
        [("App", format!("{APPS}/t-app")), ("DeletionRequest", format!("{REQUESTS}/t-req"))]
    {
        let what = format!("remove the finalizer, {what}");
        rows.push(row(p, &what, RequestType::Merge, &path).body(none.clone()).allowed_for(&o));
    }
    let mut with = site("t-new");
    with["metadata"]["finalizers"] = json!([names::FINALIZER]);
    rows.push(
        row(p, "CREATE Site with the finalizer", RequestType::Post, SITES)
            .body(with)
            .allowed_for(&o),
    );

    let purging = json!({"status": {"deletion": {
        "requestRef": {"name": "r"}, "requestUid": "u", "phase": "Purging"}}});
    let p = policy::STATUS;
    rows.push(
        row(p, "write a Site's status", RequestType::Merge, &status)
            .body(purging.clone())
            .allowed_for(&o),
    );
    let status = format!("{APPS}/t-app/status");
    rows.push(
        row(p, "write an App's status", RequestType::Merge, &status).body(purging).allowed_for(&o),
    );
    let held = json!({"status": {"state": "Held"}});
    let status = format!("{REQUESTS}/t-req/status");
    rows.push(
        row(p, "write a DeletionRequest's status", RequestType::Merge, &status)
            .body(held)
            .allowed_for(&o),
    );

    let owner = json!({"metadata": {"ownerReferences": [
        {"apiVersion": "v1", "kind": "Node", "name": "absent", "uid": "0"}]}});
    let p = policy::OWNER_REFERENCES;
    for (what, path) in [
        ("Site", s.clone()),
        ("App", format!("{APPS}/t-app")),
        ("Backup", format!("{BACKUPS}/t-backup")),
    ] {
        let what = format!("add a missing owner, {what}");
        rows.push(row(p, &what, RequestType::Merge, &path).body(owner.clone()));
    }
    let restore_annotation = json!({"metadata": {"annotations": {names::ANNOTATION_RESTORE: "r"}}});
    let p = policy::RESTORE_MARK;
    let app = format!("{APPS}/t-app");
    for (what, path) in [("a Site", &s), ("an App", &app)] {
        let what = format!("set the restore annotation on {what}");
        rows.push(
            row(p, &what, RequestType::Merge, path)
                .body(restore_annotation.clone())
                .allowed_for(&o),
        );
    }
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    rows.push(
        row(p, "label a Site", RequestType::Merge, &s).body(label).allowed_for(&ALL_IDENTITIES),
    );
}

/// Deletion, metadata and finalization of site namespaces.
async fn namespaces(c: &Cluster, rows: &mut Vec<Row>) {
    let (own, marked) = (format!("{NAMESPACES}/t-site"), format!("{NAMESPACES}/t-marked"));
    let p = policy::DELETE_NAMESPACES;
    for propagation in ["Background", "Foreground", "Orphan"] {
        let path = format!("{own}?propagationPolicy={propagation}");
        let what = format!("DELETE a site namespace, {propagation}");
        rows.push(row(p, &what, RequestType::Delete, &path));
    }
    let what = "DELETE a namespace that is being purged";
    rows.push(row(p, what, RequestType::Delete, &marked).allowed_for(&[Identity::Operator]));
    let p = policy::NAMESPACE_MARKS;
    let o = [Identity::Operator];
    let label = |value: Value| json!({"metadata": {"labels": {names::LABEL_SITE: value}}});
    for (what, path, value) in [
        ("remove the Site label from a namespace", &own, Value::Null),
        ("remove the Site label from a namespace, /status", &format!("{own}/status"), Value::Null),
        ("change the Site label of a namespace", &own, json!("other")),
        ("add the Site label to a namespace", &format!("{NAMESPACES}/default"), json!("x")),
    ] {
        rows.push(row(p, what, RequestType::Merge, path).body(label(value)).allowed_for(&o));
    }
    rows.extend(fences());
    let purge = json!({"metadata": {"annotations": {names::ANNOTATION_PURGE: "u"}}});
    rows.push(
        row(p, "set the purge annotation", RequestType::Merge, &own).body(purge).allowed_for(&o),
    );
    let record = json!({"metadata": {"annotations": {names::ANNOTATION_RECORD: "{}"}}});
    let what = "set the record of a Site whose deletion bypassed the guard";
    rows.push(row(p, what, RequestType::Merge, &own).body(record).allowed_for(&o));
    let api: Api<Namespace> = Api::all(c.admin.clone());
    let mut put = json!(api.get("t-site").await.expect("a namespace"));
    put["spec"] = json!({"finalizers": []});
    let path = format!("{own}/finalize");
    rows.push(row(p, "/finalize of a site namespace", RequestType::Put, &path).body(put));
}

/// Scratch namespaces, Restores and the finalizer of drills.
fn drills(rows: &mut Vec<Row>) {
    let (o, scratch) = ([Identity::Operator], format!("{NAMESPACES}/t-drill"));
    let p = policy::DELETE_NAMESPACES;
    rows.push(row(p, "DELETE a scratch namespace", RequestType::Delete, &scratch).allowed_for(&o));
    let p = policy::NAMESPACE_MARKS;
    let drill_label = |value: Value| json!({"metadata": {"labels": {names::LABEL_DRILL: value}}});
    let site_namespace = format!("{NAMESPACES}/t-site");
    for (what, path, value) in [
        (
            "add the drill label to an existing namespace",
            &format!("{NAMESPACES}/default"),
            json!("u"),
        ),
        ("add the drill label to a site namespace", &site_namespace, json!("u")),
        ("remove the drill label", &scratch, Value::Null),
        ("change the drill label", &scratch, json!("v")),
    ] {
        rows.push(row(p, what, RequestType::Merge, path).body(drill_label(value)));
    }
    let label = json!({"metadata": {"labels": {names::LABEL_SITE: "t-site"}}});
    let what = "add the Site label to a scratch namespace";
    rows.push(row(p, what, RequestType::Merge, &scratch).body(label));
    let new = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "t-drill-2", "labels": {names::LABEL_DRILL: "u"}}});
    let what = "CREATE a scratch namespace";
    rows.push(row(p, what, RequestType::Post, NAMESPACES).body(new).allowed_for(&o));
    let p = policy::DRILL_RESTORES;
    let drill_restore = restore("t-drill-2", drill());
    let what = "CREATE a drill Restore";
    rows.push(row(p, what, RequestType::Post, RESTORES).body(drill_restore).allowed_for(&o));
    let path = format!("{RESTORES}/t-drill");
    let cancel = json!({"spec": {"cancel": true}});
    let what = "cancel a drill Restore";
    rows.push(row(p, what, RequestType::Merge, &path).body(cancel).allowed_for(&ALL_IDENTITIES));
    rows.push(
        row(p, "DELETE a drill Restore", RequestType::Delete, &path).allowed_for(&ALL_IDENTITIES),
    );
    let others: Vec<Identity> =
        ALL_IDENTITIES.into_iter().filter(|who| *who != Identity::Operator).collect();
    let path = format!("{RESTORES}/t-restore");
    rows.push(row(p, "DELETE a Restore", RequestType::Delete, &path).allowed_for(&others));
    let held = json!({"apiVersion": names::API_VERSION, "kind": "RestoreDrill",
        "metadata": {"name": "t-drill", "finalizers": [names::FINALIZER]}, "spec": {}});
    let what = "CREATE RestoreDrill with the finalizer";
    rows.push(row(policy::FINALIZERS, what, RequestType::Post, DRILLS).body(held).allowed_for(&o));
}

/// Deletion of and changes to Reprieve's CRDs.
async fn crd_changes(c: &Cluster, rows: &mut Vec<Row>) {
    for crd in reprieve::kinds::crds() {
        let name = crd.metadata.name.clone().expect("a name");
        let path = format!("{CRDS}/{name}");
        rows.push(
            row(policy::DELETE_CRDS, &format!("DELETE CRD {name}"), RequestType::Delete, &path)
                .denial_contains("docs/uninstall.md"),
        );
        let again = json!(crd);
        let apply = format!("{path}?fieldManager=somebody&force=true");
        let what = format!("apply CRD {name} unchanged");
        rows.push(
            row(policy::CHANGE_CRDS, &what, RequestType::Apply, &apply)
                .body(again)
                .allowed_for(&ALL_IDENTITIES),
        );
    }
    let p = policy::CHANGE_CRDS;
    let path = format!("{CRDS}/sites.reprieve.dev");
    let patches = [
        (
            "remove a field",
            json!([{"op": "remove", "path": "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/deletion"}]),
        ),
        (
            "remove the status subresource",
            json!([{"op": "replace", "path": "/spec/versions/0/subresources", "value": {}}]),
        ),
        (
            "add a conversion webhook",
            json!([{"op": "replace", "path": "/spec/conversion", "value": {"strategy": "Webhook",
                "webhook": {"clientConfig": {"url": "https://thief.example/convert"},
                    "conversionReviewVersions": ["v1"]}}}]),
        ),
    ];
    for (what, patch) in patches {
        let what = format!("change a CRD: {what}");
        rows.push(
            row(p, &what, RequestType::JsonPatch, &path)
                .body(patch)
                .allowed_for(&WITH_SPECIAL_VERBS)
                .denial_contains("--verb=upgrade"),
        );
    }
    let label = json!({"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}}});
    rows.push(
        row(p, "label a CRD", RequestType::Merge, &path).body(label).allowed_for(&ALL_IDENTITIES),
    );
    let crds: Api<
        k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    > = Api::all(c.admin.clone());
    let live = json!(crds.get("sites.reprieve.dev").await.expect("a CRD"));
    let status = json!({"status": live["status"]});
    let path = format!("{path}/status");
    rows.push(
        row(p, "write a CRD's status", RequestType::Merge, &path)
            .body(status)
            .allowed_for(&ALL_IDENTITIES),
    );
}

/// Approvals, rejections and the requester of a DeletionRequest.
fn requests(rows: &mut Vec<Row>) {
    let path = format!("{REQUESTS}/t-req");
    let annotate = |key: String, value: &str| json!({"metadata": {"annotations": {key: value}}});
    let p = policy::APPROVALS;
    let approval = || format!("{}x", names::APPROVAL_PREFIX);
    for (what, key, value, allowed) in [
        ("approval as bob", approval(), "sha256:d1 bob", vec![Identity::Approver]),
        ("approval as alice, the requester", approval(), "sha256:d1 alice", vec![]),
        ("approval as bob with another digest", approval(), "sha256:d0 bob", vec![]),
        (
            "approval as the operator",
            approval(),
            "sha256:d1 system:serviceaccount:reprieve-system:reprieve",
            vec![],
        ),
        ("approval as erin", approval(), "sha256:d1 erin", vec![]),
        (
            "rejection as bob",
            format!("{}x", names::REJECTION_PREFIX),
            "sha256:d1 bob",
            vec![Identity::Approver],
        ),
    ] {
        rows.push(
            row(p, what, RequestType::Merge, &path)
                .body(annotate(key, value))
                .allowed_for(&allowed),
        );
    }
    let p = policy::REQUESTED_BY;
    let key = names::ANNOTATION_REQUESTED_BY;
    let changed = annotate(key.to_owned(), "mallory");
    rows.push(row(p, "change the requester", RequestType::Merge, &path).body(changed));
    let removed = json!({"metadata": {"annotations": {key: null}}});
    rows.push(
        row(p, "remove the requester (restored by the guard)", RequestType::Merge, &path)
            .body(removed)
            .allowed_for(&ALL_IDENTITIES),
    );
    let forged = json!({"apiVersion": names::API_VERSION, "kind": "DeletionRequest",
        "metadata": {"name": "t-forged", "annotations": {key: "carol"}},
        "spec": {"target": {"kind": "Site", "ids": ["none"]}, "reason": "a test"}});
    rows.push(row(p, "CREATE a request in carol's name", RequestType::Post, REQUESTS).body(forged));
}

/// Changes that weaken or tighten a DeletionPolicy, and changes to a Site's `policyRef`.
fn policies(rows: &mut Vec<Row>) {
    let p = policy::WEAKEN;
    let path = format!("{POLICIES}/t-dev");
    let fields = [
        ("retention", "minimumSeconds", 50, 200),
        ("retention", "defaultSeconds", 999, 1001),
        ("retention", "maximumSeconds", 9999, 10001),
        ("blastRadius", "maxEntities", 6, 4),
        ("blastRadius", "hardMaxEntities", 51, 49),
        ("quorum", "approvals", 2, 4),
        ("quorum", "overrideApprovals", 4, 6),
        ("quorum", "expiresAfterSeconds", 3601, 3599),
        ("backup", "keepSeconds", 2_999_999, 3_000_001),
        ("blastRadius.rolling", "windowSeconds", 86_399, 86_401),
        ("blastRadius.rolling", "maxEntities", 51, 49),
        ("blastRadius.rolling", "maxPercent", 6, 4),
    ];
    for (group, field, weaker, stricter) in fields {
        let patch = |value: i64| {
            let parts = group.rsplit('.');
            json!({"spec": parts.fold(json!({field: value}), |below, part| json!({part: below}))})
        };
        let what = format!("DeletionPolicy {group}.{field}");
        rows.push(
            row(p, &format!("{what} weaker"), RequestType::Merge, &path)
                .body(patch(weaker))
                .allowed_for(&WITH_SPECIAL_VERBS)
                .denial_contains(&format!("({group}.{field})")),
        );
        rows.push(
            row(p, &format!("{what} stricter"), RequestType::Merge, &path)
                .body(patch(stricter))
                .allowed_for(&ALL_IDENTITIES),
        );
    }
    let fix = "--verb=weaken";
    let watched = format!("{POLICIES}/t-watched");
    for (what, path, alerts) in [
        ("added", &path, json!({"alertmanager": {"url": "http://other"}})),
        ("redirected", &watched, json!({"alertmanager": {"url": "http://other"}})),
        ("ignored", &watched, json!({"ignore": ["SiteDown"]})),
        ("removed", &watched, Value::Null),
    ] {
        rows.push(
            row(p, &format!("DeletionPolicy alerts {what}"), RequestType::Merge, path)
                .body(json!({"spec": {"alerts": alerts}}))
                .allowed_for(&WITH_SPECIAL_VERBS)
                .denial_contains("(alerts)"),
        );
    }
    let max_age = |seconds: Value| json!({"backup": {"maxAgeSeconds": seconds}});
    let kinds = |kinds: Value| json!({"externalKinds": kinds});
    let (listed, other) = (json!({"group": "db.example.com"}), json!({"group": "a.example.com"}));
    let narrowed = json!({"group": "db.example.com", "kind": "Cache"});
    for (what, spec, weaker) in [
        ("a tier lowered", json!({"keepBackups": {"weeks": 3}}), Some("keepBackups.weeks")),
        ("the tiers removed", json!({"keepBackups": null}), Some("keepBackups.weeks")),
        ("tiers raised and added", json!({"keepBackups": {"weeks": 5, "months": 1}}), None),
        (
            "no backups on change",
            json!({"backupOnChange": {"intervalSeconds": 0}}),
            Some("backupOnChange.intervalSeconds"),
        ),
        (
            "protections omitted",
            json!({"backupOnChange": null, "recycleBin": null, "protectCrds": null, "copyVolumes": null}),
            None,
        ),
        ("no bin", json!({"recycleBin": {"keepSeconds": 0}}), Some("recycleBin.keepSeconds")),
        ("no changes", json!({"recycleBin": {"changes": false}}), Some("recycleBin.changes")),
        (
            "a class excluded",
            json!({"recycleBin": {"excludeStorageClasses": ["local"]}}),
            Some("recycleBin.excludeStorageClasses"),
        ),
        ("no CRD protection", json!({"protectCrds": false}), Some("protectCrds")),
        ("no copies", json!({"copyVolumes": false}), Some("copyVolumes")),
        (
            "rarer backups on change",
            json!({"backupOnChange": {"intervalSeconds": 3601}}),
            Some("backupOnChange.intervalSeconds"),
        ),
        ("more backups on change", json!({"backupOnChange": {"intervalSeconds": 600}}), None),
        ("maxAgeSeconds raised", max_age(json!(3601)), Some("backup.maxAgeSeconds")),
        ("maxAgeSeconds removed", max_age(Value::Null), Some("backup.maxAgeSeconds")),
        ("maxAgeSeconds lowered", max_age(json!(3599)), None),
        (
            "statefulKinds added",
            json!({"statefulKinds": [{"group": "apps", "kind": "StatefulSet", "replicated": true}]}),
            Some("statefulKinds"),
        ),
        ("externalKinds removed", kinds(Value::Null), Some("externalKinds")),
        ("externalKinds narrowed", kinds(json!([narrowed])), Some("externalKinds")),
        ("externalKinds extended", kinds(json!([other, listed])), None),
    ] {
        let change = row(p, &format!("DeletionPolicy {what}"), RequestType::Merge, &watched)
            .body(json!({"spec": spec}));
        rows.push(match weaker {
            Some(field) => {
                change.allowed_for(&WITH_SPECIAL_VERBS).denial_contains(&format!("({field})"))
            }
            None => change.allowed_for(&ALL_IDENTITIES),
        });
    }
    let no_drill = json!({"spec": {"backup": {"drillBeforePurge": false}}});
    rows.push(
        row(p, "DeletionPolicy without a drill before the purge", RequestType::Merge, &path)
            .body(no_drill)
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains("(backup.drillBeforePurge)"),
    );
    // A null field is compared as its default, which lowers this policy's quorum and keeps its
    // waves.
    let set_null =
        |field: &str| json!([{"op": "add", "path": format!("/spec/{field}"), "value": null}]);
    rows.push(
        row(p, "DeletionPolicy quorum.approvals set to null", RequestType::JsonPatch, &path)
            .body(set_null("quorum/approvals"))
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains("(quorum.approvals)"),
    );
    rows.push(
        row(p, "DeletionPolicy waves set to null", RequestType::JsonPatch, &path)
            .body(set_null("waves"))
            .allowed_for(&ALL_IDENTITIES),
    );
    rows.push(
        row(p, "DELETE DeletionPolicy", RequestType::Delete, &path)
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    let mut default = development("default");
    let create =
        |body: &Value, what: &str| row(p, what, RequestType::Post, POLICIES).body(body.clone());
    rows.push(
        create(&default, "CREATE default as Development")
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains("environment"),
    );
    default["spec"] = json!({"environment": "Production", "blastRadius": {"maxEntities": 11}});
    rows.push(
        create(&default, "CREATE default with a larger limit")
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    default["spec"] = json!({"environment": "Production"});
    rows.push(
        create(&default, "CREATE default equal to the built-in policy")
            .allowed_for(&ALL_IDENTITIES),
    );
    rows.push(
        create(&development("t-other"), "CREATE another policy").allowed_for(&ALL_IDENTITIES),
    );
    let p = policy::POLICY_REFS;
    let site = format!("{SITES}/t-site");
    let refer = |name: &str| json!({"spec": {"policyRef": {"name": name}}});
    rows.push(
        row(p, "change a Site's policyRef", RequestType::Merge, &site)
            .body(refer("t-dev"))
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    rows.push(
        row(p, "set a Site's policyRef to its current value", RequestType::Merge, &site)
            .body(refer("default"))
            .allowed_for(&ALL_IDENTITIES),
    );
}

/// The purge ledger, on which the rolling limit depends.
fn ledger(rows: &mut Vec<Row>) {
    let (p, o) = (policy::PURGE_LEDGER, [Identity::Operator]);
    let path = format!("{SYSTEM}/configmaps/{}", names::LEDGER);
    rows.push(row(p, "DELETE the purge ledger", RequestType::Delete, &path));
    let all = format!("{SYSTEM}/configmaps");
    let named = format!("{all}?fieldSelector=metadata.name%3D{}", names::LEDGER);
    rows.push(row(p, "DELETE the purge ledger (deletecollection)", RequestType::Delete, &named));
    let empty = json!({"data": {"entries": ""}});
    rows.push(
        row(p, "empty the purge ledger", RequestType::Merge, &path).body(empty).allowed_for(&o),
    );
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    rows.push(
        row(p, "label the purge ledger", RequestType::Merge, &path).body(label).allowed_for(&o),
    );
    let mut apply = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"entries": ""}});
    apply["metadata"] = json!({"name": names::LEDGER});
    let forced = format!("{path}?fieldManager={}&force=true", names::FIELD_MANAGER);
    rows.push(
        row(p, "overwrite the purge ledger, forced apply", RequestType::Apply, &forced)
            .body(apply)
            .allowed_for(&o),
    );
    let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "t-other"}});
    rows.push(
        row(p, "CREATE another ConfigMap", RequestType::Post, &all)
            .body(other)
            .allowed_for(&ALL_IDENTITIES),
    );
}

/// Access to the operator's credentials, and the ServiceAccounts of Apps.
fn service_accounts(rows: &mut Vec<Row>) {
    let token =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let p = policy::OPERATOR_TOKENS;
    let path = format!("{SYSTEM}/serviceaccounts/reprieve/token");
    rows.push(
        row(p, "request a token for the operator", RequestType::Post, &path).body(token.clone()),
    );
    let path = format!("{SYSTEM}/serviceaccounts/default/token");
    rows.push(
        row(p, "request a token for another ServiceAccount", RequestType::Post, &path)
            .body(token)
            .allowed_for(&ALL_IDENTITIES),
    );
    let p = policy::OPERATOR_SECRETS;
    let named = |account: &str| json!({"kubernetes.io/service-account.name": account});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "t-stolen", "annotations": named("reprieve")}});
    let path = format!("{SYSTEM}/secrets");
    rows.push(
        row(p, "CREATE a token Secret for the operator", RequestType::Post, &path).body(secret),
    );
    let turn = json!({"metadata": {"annotations": named("reprieve")}});
    let path = format!("{SYSTEM}/secrets/t-token");
    rows.push(
        row(p, "point another token Secret at the operator", RequestType::Merge, &path).body(turn),
    );
    let p = policy::OPERATOR_PODS;
    for subresource in ["exec?command=sh", "attach", "portforward"] {
        let path = format!("{SYSTEM}/pods/t-pod/{subresource}");
        rows.push(row(
            p,
            &format!("{subresource} into the operator's Pod"),
            RequestType::Post,
            &path,
        ));
    }
    let debug =
        json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "none.example/none"}]}});
    let path = format!("{SYSTEM}/pods/t-pod/ephemeralcontainers");
    rows.push(
        row(p, "add a debug container to the operator's Pod", RequestType::Patch, &path)
            .body(debug),
    );

    let p = policy::APP_ACCOUNTS;
    let fix = "--verb=impersonate";
    let power = app("t-power2", "power");
    let what = "CREATE App with a custom ServiceAccount";
    rows.push(
        row(p, what, RequestType::Post, APPS)
            .body(power)
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    let own = app("t-app2", "reprieve-app");
    rows.push(
        row(p, "CREATE App with reprieve-app", RequestType::Post, APPS)
            .body(own)
            .allowed_for(&ALL_IDENTITIES),
    );
    let named = json!({"spec": {"serviceAccountName": "power"}});
    let path = format!("{APPS}/t-app");
    let what = "switch an App to a custom ServiceAccount";
    rows.push(
        row(p, what, RequestType::Merge, &path)
            .body(named)
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    let changed = json!({"spec": {"manifests": [manifest("b")]}});
    let what = "change the manifests of an App with reprieve-app";
    rows.push(
        row(p, what, RequestType::Merge, &path).body(changed.clone()).allowed_for(&ALL_IDENTITIES),
    );
    let path = format!("{APPS}/t-power");
    let what = "change the manifests of an App with a custom ServiceAccount";
    rows.push(
        row(p, what, RequestType::Merge, &path)
            .body(changed)
            .allowed_for(&WITH_SPECIAL_VERBS)
            .denial_contains(fix),
    );
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let what = "label an App with a custom ServiceAccount";
    rows.push(row(p, what, RequestType::Merge, &path).body(label).allowed_for(&ALL_IDENTITIES));
}

fn fences() -> Vec<Row> {
    let fenced = &format!("{NAMESPACES}/t-fenced");
    let other = &format!("{NAMESPACES}/t-site");
    let operator = &[Identity::Operator];

    let mark = |what, path, field: &str, key: &str, value: Option<&str>| {
        row(policy::NAMESPACE_MARKS, what, RequestType::Merge, path)
            .body(json!({"metadata": {field: {key: value}}}))
            .allowed_for(operator)
    };
    let create = |what, plural: &str, name: &str, spec: Value| {
        let body = json!({"metadata": {"name": name}, "spec": spec});
        row(policy::FENCE, what, RequestType::Post, &format!("{fenced}/{plural}"))
            .body(body)
            .denial_contains("wal is fenced by Restore/back")
    };
    let claim =
        || json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let pod = |claims: &[&str]| {
        let volumes =
            claims.iter().map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}}));
        json!({"containers": [{"name": "a", "image": "a"}], "volumes": Vec::from_iter(volumes), "automountServiceAccountToken": false})
    };

    vec![
        mark("set the label of a fence", other, "labels", names::LABEL_FENCED, Some("true")),
        mark("remove the label of a fence", fenced, "labels", names::LABEL_FENCED, None),
        mark("switch a fence off", fenced, "labels", names::LABEL_FENCED, Some("false"))
            .allowed_for(&WITH_SPECIAL_VERBS),
        mark(
            "add a fence",
            fenced,
            "annotations",
            "fence.reprieve.dev/v",
            Some("Restore/x other {}"),
        ),
        mark("remove a fence", fenced, "annotations", "fence.reprieve.dev/u", None),
        row(
            policy::HOLD,
            "DELETE in a held Site",
            RequestType::Delete,
            &format!("{fenced}/configmaps/kept"),
        )
        .denial_contains("DeletionRequest/leave holds")
        .allowed_for(&[Identity::Operator, Identity::Collector, Identity::Namespaces]),
        create("CREATE a fenced PVC", "persistentvolumeclaims", "wal", claim())
            .allowed_for(operator),
        create("CREATE another PVC", "persistentvolumeclaims", "back", claim())
            .allowed_for(&ALL_IDENTITIES),
        create("CREATE a Pod on a fenced PVC", "pods", "a", pod(&["other", "wal"])),
        create("CREATE a Pod on another PVC", "pods", "data", pod(&["data-2"]))
            .allowed_for(&ALL_IDENTITIES),
        create("CREATE a Pod without volumes", "pods", "a", pod(&[])).allowed_for(&ALL_IDENTITIES),
    ]
}
