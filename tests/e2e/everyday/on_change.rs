//! Backups on change, judged by the audit log and by what a restore returns.

use std::time::{Duration, Instant};

use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::audit::AuditLog;
use serde_json::{Value, json};

use super::Office;
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, metric};

const EVERY_MINUTE: &str =
    r#"patch dpol default --type=merge -p {"spec":{"backupOnChange":{"intervalSeconds":60}}}"#;

#[track_caller]
fn wait_for_unsaved(office: &Office, sites: f64) {
    let started = Instant::now();
    while metric(&office.operator, "reprieve_sites_unsaved") != Some(sites) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "expected {sites} unsaved Sites");
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn only_changed_sites_are_backed_up_and_a_blind_operator_says_so() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    for (number, site) in (1..).zip(["edited", "quiet", "suspended"]) {
        office.site(site, number, true);
        // These names and kinds test the order in which the scan hashes the objects.
        for object in ["configmap a", "configmap a-b", "configmap a.b", "serviceaccount a"] {
            admin.kubectl(&format!("create {object} -n {site}")).expect_ok();
        }
        let schedule =
            json!({"spec": {"backup": {"schedule": "0 0 29 2 *", "suspend": number == 3}}});
        admin
            .run(&["patch", "site", site, "--type=merge", "-p", &schedule.to_string()], "")
            .expect_ok();
    }
    let namespaces = json!({"spec": {"namespaces": ["quiet", "quiet-2"]}});
    admin.kubectl(&format!("patch site quiet --type=merge -p {namespaces}")).expect_ok();
    admin.wait_until("site quiet", "its second namespace", |site| {
        site["status"]["namespaces"][1].is_object()
    });
    admin.kubectl("wait --for=create serviceaccount/default -n quiet-2").expect_ok();
    admin.kubectl("create clusterrole of-quiet --verb=get --resource=pods").expect_ok();
    admin.kubectl("label clusterrole of-quiet reprieve.dev/site=quiet").expect_ok();
    office.user("owner").kubectl(&EVERY_MINUTE.replace("60", "3600")).expect_ok();
    office.run("oncall", "backup --all", 0, &[]);

    let mut audit = AuditLog::open_at_end(&office.sandbox.audit_log()).unwrap();
    office.user("owner").kubectl(EVERY_MINUTE).expect_ok();
    admin.kubectl("delete pods --all -n quiet").expect_ok();
    admin.kubectl("annotate configmap a -n quiet heartbeat=1").expect_ok();
    for site in ["edited", "suspended"] {
        admin
            .kubectl(&format!(r#"patch configmap a -n {site} -p {{"data":{{"new":"value"}}}}"#))
            .expect_ok();
    }

    // When the suspended Site is overdue, two intervals have passed for the others too.
    wait_for_unsaved(&office, 1.0);
    admin.wait_until("site edited", "a backup on change", |site| {
        site["status"]["lastBackup"]["name"].as_str().is_some_and(|it| it.contains("-changed-"))
    });
    let mut created = audit.read().unwrap();
    created.retain(|it| {
        it.user.name == OPERATOR_USER && it.verb == "create" && it.resource == "backups"
    });
    assert_eq!(created.len(), 1, "{:?}", Vec::from_iter(created.iter().map(|it| &it.name)));

    admin.kubectl("delete configmap a -n edited").expect_ok();
    office.run("oncall", "restore site site-1 --object configmap/a --yes", 0, &[]);
    assert_eq!(admin.get("configmap a -n edited")["data"]["new"], "value");

    let unavailable = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.down.example.com"},
        "spec": {
            "group": "down.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "insecureSkipTLSVerify": true, "service": {"name": "missing", "namespace": "default"},
        },
    });
    admin.create(&unavailable).expect_ok();
    wait_for_unsaved(&office, 3.0);
    assert!(metric(&office.operator, "reprieve_longest_unsaved_seconds") > Some(120.0));

    admin.kubectl("delete apiservice v1.down.example.com").expect_ok();
    admin
        .kubectl(r#"patch site suspended --type=merge -p {"spec":{"backup":{"suspend":false}}}"#)
        .expect_ok();
    wait_for_unsaved(&office, 0.0);
}

/// Returns the names of the Backups that the operator has created for a Site.
fn automatic_backups(office: &Office, site: &str) -> Vec<String> {
    let all = office.admin.get("backups");
    elements(&all["items"])
        .iter()
        .filter(|it| it["spec"]["siteRef"]["name"] == site && it["spec"]["purpose"] == "Scheduled")
        .map(|it| text(&it["metadata"]["name"]).to_owned())
        .collect()
}

#[track_caller]
fn wait_for_backups(office: &Office, site: &str, count: usize) {
    let started = Instant::now();
    while automatic_backups(office, site).len() < count {
        assert!(started.elapsed() < WAIT_TIMEOUT, "expected {count} automatic Backups of {site}");
        std::thread::sleep(Duration::from_secs(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn a_backup_on_change_waits_for_a_restore_and_delays_a_scheduled_backup() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let patch_acme = |spec: Value| {
        let patch = json!({"spec": spec}).to_string();
        office.admin.run(&["patch", "site", "acme", "--type=merge", "-p", &patch], "").expect_ok();
    };
    office.run("oncall", "backup --all", 0, &[]);

    // Without a node, neither the Restore nor the hook can finish.
    office.kubectl("cordon -l kubernetes.io/hostname");
    office.kubectl("delete sts db -n acme --cascade=foreground");
    office.run(
        "oncall",
        "restore site site-1 --object statefulset/db --name slow --no-wait",
        0,
        &[],
    );
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]});
    let hook = json!({"name": "dump", "timeoutSeconds": 600, "template": {"spec": {"template": {"spec": pod}}}});
    patch_acme(json!({"hooks": {"beforeBackup": [hook]}}));

    office.kubectl("create configmap new -n bolt");
    office.kubectl(EVERY_MINUTE);
    wait_for_backups(&office, "bolt", 1);
    std::thread::sleep(Duration::from_secs(15));
    assert_eq!(automatic_backups(&office, "acme"), [""; 0], "the Restore is still open");

    office.run("oncall", "cancel restore/slow", 0, &[]);
    wait_for_backups(&office, "acme", 1);
    let on_change = automatic_backups(&office, "acme");
    patch_acme(json!({"backup": {"schedule": "* * * * *"}}));
    std::thread::sleep(Duration::from_secs(75));
    assert_eq!(automatic_backups(&office, "acme"), on_change, "the first hook is still running");

    office.kubectl(
        r#"patch dpol default --type=merge -p {"spec":{"backupOnChange":{"intervalSeconds":0}}}"#,
    );
    office.kubectl("uncordon -l kubernetes.io/hostname");
    wait_for_backups(&office, "acme", 2);
}
