//! A lawyer places and lifts legal holds, and a request waits for its date.

use std::process::Command;
use std::time::Duration;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::install::turn_off_bin;
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use serde_json::{Value, json};

use super::{Office, SIGNING_KEY};
use crate::plugin::PluginUser;
use crate::support::audit::expect_invariants;
use crate::support::expiry::Housekeeper;
use crate::support::user::{
    REPRIEVE, User, condition, expect_condition, http, request, wait_for_reconciles,
};

const PAGE: &str = "docs/compliance.md";
const LIFT: &str = r#"patch site acme --type=merge -p {"spec":{"legalHold":null}}"#;

fn time(value: &Value) -> DateTime<Utc> {
    value.as_str().and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("not a time: {value}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_or_expires_under_a_hold() {
    let Some(mut office) = Office::start().await else { return };
    let admin = office.admin.clone();
    office.site("acme", 4711, true);
    for name in ["older", "newer"] {
        admin.kubectl(&format!("create configmap {name} -n acme")).expect_ok();
        let spec =
            json!({"siteRef": {"name": "acme"}, "keepUntilTime": Utc::now() + TimeDelta::days(1)});
        let backup = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name}, "spec": spec});
        admin.create(&backup).expect_ok();
        admin.kubectl(&format!("wait --for=condition=Verified backup/{name}")).expect_ok();
    }

    // A hold cancels a request in its window, and refuses new ones.
    office.hold("early", "Site", &["site-4711"], 3600);
    office.run("oncall", "legal-hold acme --reason x", 1, &["reprieve-legal"]);
    office.follow("lawyer", PAGE, "kubectl reprieve legal-hold site-4711 --reason");
    expect_condition(
        &admin.wait_for_state("early", "Cancelled"),
        "Succeeded",
        &["LegalHold", "case 2026-117"],
    );
    assert_eq!(admin.get("deploy web -n acme")["spec"]["replicas"], 2);
    for command in ["plan site/acme", "plan app app-4711", "release site/acme --reason x --yes"] {
        office.run("alice", command, 3, &["legal hold"]);
    }
    office.user("platform").kubectl(LIFT).expect_error(&["lift-hold"]);
    office
        .user("lawyer")
        .kubectl(r#"patch site acme --type=merge -p {"spec":{"priority":1}}"#)
        .expect_error(&["only spec.legalHold"]);
    let operator = User::new(&office.sandbox, office.sandbox.operator_kubeconfig());
    for object in ["site acme", "namespace acme", "app shop -n acme"] {
        operator
            .kubectl(&format!("delete {object} --dry-run=server"))
            .expect_error(&["legal hold"]);
    }
    let (housekeeper, archives) = (Housekeeper::new(&office.sandbox).await, office.stored("sites"));
    housekeeper.run_after_days(400).await;
    assert_eq!(office.stored("sites"), archives, "no backup may expire");

    // The cluster forgets the hold while the operator is down, as after an etcd restore.
    office.site("globex", 2, false);
    office.request_deletion("open", "Site", &["site-2"], 3600);
    office.0.operator.process_mut().stop(Duration::from_secs(30)).expect("the operator stops");
    office.run("auditor", "status", 0, &["operator has been down"]);
    office.run("oncall", "cancel dreq/open --reason=renewed", 3, &["operator has been down"]);
    operator
        .kubectl(
            r#"patch site acme --subresource=status --type=merge -p {"status":{"legalHold":null}}"#,
        )
        .expect_ok();
    admin.kubectl(LIFT).expect_ok();
    housekeeper.run_after_days(400).await;
    assert!(
        archives.iter().all(|it| office.stored("sites").contains(it)),
        "the store alone must keep the backups"
    );
    office.0.operator =
        office.sandbox.start_operator(&[SIGNING_KEY]).await.expect("the operator starts");
    admin.wait_until("site acme", "the hold is back", |live| {
        live["status"]["legalHold"]["reason"] == "case 2026-117"
    });
    assert_eq!(
        admin.wait_for_state("open", "Cancelled")["status"]["cancellation"],
        json!({"user": "oncall", "reason": "renewed"})
    );
    office.follow("lawyer", PAGE, "kubectl reprieve legal-hold site-4711 --lift");
    housekeeper.run_after_days(400).await;
    assert!(office.stored("sites").iter().all(|it| !it.contains("/older.")), "expiry must resume");

    // A hold in the middle of a purge keeps what is left.
    admin.kubectl(r#"patch app shop -n acme --type=json -p [{"op":"add","path":"/metadata/finalizers/-","value":"example.com/slow"}]"#).expect_ok();
    office.hold("late", "Site", &["site-4711"], 10);
    admin.wait_until("app shop -n acme", "deleted", |live| {
        live["metadata"]["finalizers"] == json!(["example.com/slow"])
    });
    office.run("lawyer", "legal-hold acme --reason=subpoena", 0, &[]);
    admin
        .kubectl(r#"patch app shop -n acme --type=merge -p {"metadata":{"finalizers":null}}"#)
        .expect_ok();
    admin
        .wait_until("dreq late", "stalled", |live| condition(live, "Stalled").contains("subpoena"));
    wait_for_reconciles(&admin, "late", || {
        http(office.operator.listen(), "/metrics").expect("metrics").1
    });
    assert!(admin.get("namespace acme")["metadata"]["deletionTimestamp"].is_null());
    admin.get("configmap older -n acme");
    office.run("lawyer", "legal-hold acme --lift", 0, &[]);
    admin.wait_for_state("late", "Completed");
    assert_eq!(expect_invariants(&office.sandbox), 1);
    office.0.sandbox.stop().expect("the sandbox stops");
}

/// Creates a PVC with a volume whose reclaim policy is `Delete`.
fn add_volume(admin: &User) {
    let (size, modes) = (json!({"storage": "1Gi"}), ["ReadWriteOnce"]);
    let volume = json!({
        "capacity": size, "accessModes": modes, "persistentVolumeReclaimPolicy": "Delete",
        "csi": {"driver": "disk.example.com", "volumeHandle": "1"},
    });
    let claim = json!({"resources": {"requests": size}, "accessModes": modes, "volumeName": "files", "storageClassName": ""});
    for (kind, spec) in [("PersistentVolume", volume), ("PersistentVolumeClaim", claim)] {
        admin.create(&json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "files", "namespace": "acme"}, "spec": spec})).expect_ok();
    }
    admin.wait_for_claim("acme", "files");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_hold_preserves_the_site_until_each_hold_is_lifted_on_purpose() {
    let Some(office) = Office::start().await else { return };
    // The bin would retain every volume, and hide whether the legal hold does.
    turn_off_bin(&office.sandbox);
    let admin = &office.admin;
    office.site("acme", 4711, false);
    add_volume(admin);
    let policy = || admin.get("pv files")["spec"]["persistentVolumeReclaimPolicy"].take();
    admin.kubectl("create secret generic evidence -n acme --from-literal=a=b").expect_ok();
    office.run(
        "lawyer",
        "legal-hold acme --reason=tax",
        0,
        &["In force", "Not preserved", "acme/files"],
    );
    assert_eq!(policy(), "Retain");
    admin.kubectl("delete secret evidence -n acme").expect_ok();
    office.run("oncall", "restore site site-4711", 0, &[]);
    assert_eq!(admin.get("secret evidence -n acme")["data"]["a"], "Yg==");

    // Neither the plugin nor a patch replaces a hold.
    office.run("lawyer", "legal-hold acme --reason=patent", 0, &["tax; also: patent"]);
    office.run("lawyer", "legal-hold acme --lift", 1, &["--reason", "patent"]);
    office.run("lawyer", "legal-hold acme --lift --reason=patent", 0, &["(tax)"]);
    office.run("alice", "plan site/acme", 3, &["legal hold"]);
    admin.kubectl(&LIFT.replace("null", r#"{"reason":"suit"}"#)).expect_ok();
    admin.wait_until("site acme", "both holds", |it| {
        it["status"]["legalHold"]["reason"] == "tax; also: suit"
    });
    office
        .user("platform")
        .kubectl("annotate --overwrite site acme reprieve.dev/lift-hold=x")
        .expect_error(&["lift-hold"]);
    office
        .user("lawyer")
        .kubectl("annotate site acme other=x")
        .expect_error(&["only spec.legalHold"]);

    // An omission keeps everything for seven days.
    let spec =
        json!({"siteRef": {"name": "acme"}, "keepUntilTime": Utc::now() + TimeDelta::days(1)});
    admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "short"}, "spec": spec})).expect_ok();
    admin.kubectl("wait --for=condition=Verified backup/short").expect_ok();
    tokio::time::sleep(Duration::from_secs(1)).await;
    office.run("oncall", "backup acme", 0, &[]);
    admin.kubectl(LIFT).expect_ok();
    admin.wait_until("site acme", "the warning", |it| {
        condition(it, "LegalHoldInForce").contains("LegalHoldOmitted")
    });
    office.run("auditor", "legal-hold", 0, &["LegalHoldOmitted"]);
    let housekeeper = Housekeeper::new(&office.sandbox).await;
    for (days, is_kept) in [(6, true), (8, false)] {
        housekeeper.run_after_days(days).await;
        assert_eq!(
            office.stored("sites").iter().any(|it| it.contains("/short.")),
            is_kept,
            "day {days}"
        );
    }
    assert_eq!(policy(), "Retain");
    office.run("lawyer", "legal-hold acme --lift", 0, &["is lifted"]);
    admin.wait_until("pv files", "its old policy", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_hold_allows_a_recovery_stops_an_erasure_and_stays_lifted() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    admin
        .kubectl(
            r#"patch dpol default --type=merge -p {"spec":{"quorum":{"overrideApprovals":2}}}"#,
        )
        .expect_ok();
    office.site("acme", 4711, true);
    add_volume(admin);
    admin.kubectl("create secret generic evidence -n acme").expect_ok();
    let finalize = |with: &str| {
        admin.kubectl(&format!(r#"patch secret evidence -n acme --type=merge -p {{"metadata":{{"finalizers":{with}}}}}"#)).expect_ok();
    };
    finalize(r#"["example.com/slow"]"#);
    office.hold("late", "Site", &["site-4711"], 10);
    admin.wait_until("namespace acme", "terminating", |it| it["status"]["phase"] == "Terminating");
    office.run("lawyer", "legal-hold acme --reason=subpoena", 0, &["Not in force yet"]);
    office.cancel("late");
    expect_condition(&admin.wait_for_state("late", "Cancelled"), "Succeeded", &["partly deleted"]);
    finalize("null");
    admin.wait_until("namespace acme", "gone", Value::is_null);
    assert_eq!(admin.get("pv files")["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    office.run("oncall", "restore request late", 0, &[]);
    assert_eq!(admin.get("pvc files -n acme")["spec"]["volumeName"], "files");
    assert_eq!(admin.get("deploy web -n acme")["spec"]["replicas"], 2);
    admin.kubectl("wait site/acme --for=condition=LegalHoldInForce").expect_ok();
    let while_held = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);

    office.run("lawyer", "legal-hold acme --lift", 0, &[]);
    finalize("null");
    office.hold("leaving", "Site", &["site-4711"], 10);
    admin.wait_for_state("leaving", "Completed");
    let archives = office.stored("sites");
    office.run(
        "alice",
        "erase site site-4711 --reason=x --name=erase --retention=20s --yes",
        0,
        &[],
    );
    office.approve("erase");
    office.run("lawyer", "legal-hold site-4711 --reason=dispute", 0, &["under a legal hold"]);
    office.run("lawyer", "legal-hold site-0 --reason=dispute", 1, &["knows no Site"]);
    office.run("platform", "legal-hold site-4711 --lift", 1, &["reprieve-legal"]);
    admin.kubectl("delete configmap reprieve-legal-holds -n reprieve-system").expect_ok();
    admin.wait_until(
        "configmap reprieve-legal-holds -n reprieve-system",
        "its return",
        Value::is_object,
    );
    let ended =
        admin.wait_until("dreq erase", "its end", |it| it["status"]["completionTime"].is_string());
    expect_condition(&ended, "Succeeded", &["LegalHold", "dispute"]);
    Housekeeper::new(&office.sandbox).await.run_after_days(400).await;
    assert_eq!(office.stored("sites"), archives);
    office.run("auditor", "legal-hold", 0, &["site-4711", "dispute"]);

    office.run("lawyer", "legal-hold site-4711 --lift", 0, &["no legal hold"]);
    let records = office.stored("ledger/legal-holds");
    office.run(
        "oncall",
        &format!("restore site site-4711 --include-purged --at={while_held}"),
        0,
        &[],
    );
    assert_eq!(
        (admin.get("site acme")["spec"]["legalHold"].take(), office.stored("ledger/legal-holds")),
        (Value::Null, records)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_site_stays_in_service_until_its_date() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    office.site("acme", 4711, false);
    office.run(
        "alice",
        "request site/acme --reason=x --not-before 2020-01-01 --yes",
        3,
        &["--not-before", "in the past"],
    );
    office.run("alice", "plan site/acme --not-before 2206-01-01", 3, &["five years"]);
    office.follow("alice", PAGE, "kubectl reprieve request");
    office.approve("acme-ends");
    admin.wait_for_state("acme-ends", "Approved");
    let shows = |text: &str| {
        admin.wait_until("site acme", text, |it| condition(it, "DeletionScheduled").contains(text))
    };
    shows("acme-ends");
    office.run("auditor", "explain site-4711", 0, &["acme-ends", "not before"]);

    // Another cluster restores the Site from the same store.
    office.run("oncall", "backup acme", 0, &[]);
    let new = new_sandbox().await.expect("a second cluster");
    install(&new).await;
    std::fs::create_dir_all(new.store_dir()).expect("create its store");
    let copy = Command::new("cp")
        .arg("-r")
        .args(["sites", "ledger"].map(|it| office.sandbox.store_dir().join(it)))
        .arg(new.store_dir())
        .status();
    assert!(copy.is_ok_and(|it| it.success()));
    let operator = new.start_operator(&[SIGNING_KEY]).await.expect("start its operator");
    let (plugin, new_admin) = (PluginUser(new.admin_kubeconfig()), User::admin(&new));
    plugin.expect_line("restore site site-4711", 0, &[]);
    new_admin.wait_until("site acme", "the loss", |it| {
        condition(it, "DeletionScheduled").contains("False ScheduledRequestLost")
    });
    plugin.expect_line("explain site-4711", 0, &["acme-ends", "request it again"]);
    let history = Command::new(REPRIEVE)
        .args(["history", "acme", "--store-url", &new.store_url()])
        .output()
        .expect("it runs");
    assert!(String::from_utf8_lossy(&history.stdout).contains("Scheduled"), "{history:?}");
    plugin.expect_line("request site/acme --reason=x --not-before=90d --name=again --yes", 0, &[]);
    for name in ["bob", "carol"] {
        let user = User::with_role(&new, name, "reprieve-approver");
        user.wait_for_state("again", "AwaitingApproval");
        user.approve("again", name).expect_ok();
    }
    new_admin.wait_until("site acme", "the new date", |it| {
        condition(it, "DeletionScheduled").contains("True Scheduled")
    });
    drop((operator, new));

    office.cancel("acme-ends");
    shows("absent");

    let mut manifest = request("soon", "Site", &["site-4711".to_owned()]);
    manifest["spec"]["notBeforeTime"] =
        json!((Utc::now() + TimeDelta::seconds(35)).to_rfc3339_opts(SecondsFormat::Secs, true));
    office.alice.create(&manifest).expect_ok();
    let planned = admin.wait_for_state("soon", "AwaitingApproval");
    assert_eq!(
        planned["status"]["plan"]["head"]["notBeforeTime"],
        manifest["spec"]["notBeforeTime"]
    );
    office.approve("soon");
    admin.wait_for_state("soon", "Approved");
    assert_eq!(admin.get("site acme")["status"]["state"], "Active");
    let (status, date) = (
        admin.wait_for_state("soon", "Completed")["status"].take(),
        time(&manifest["spec"]["notBeforeTime"]),
    );
    assert!(time(&status["retention"]["startTime"]) >= date - TimeDelta::seconds(10), "{status}");
    let records = office.sandbox.audit().read().expect("the audit log");
    let first = records
        .iter()
        .find(|it| it.is_delete() && it.is_carried_out() && it.resource == "namespaces");
    assert!(first.is_some_and(|it| it.time >= date));
    assert_eq!(expect_invariants(&office.sandbox), 1);
    office.0.sandbox.stop().expect("the sandbox stops");
}
