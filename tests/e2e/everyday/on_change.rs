//! Backups on change, judged by the audit log and by what a restore returns.

use std::time::{Duration, Instant};

use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::audit::AuditLog;
use serde_json::json;

use super::Office;
use crate::support::user::metric;

const TIMEOUT: Duration = Duration::from_secs(300);

#[track_caller]
fn wait_for_unsaved(office: &Office, sites: f64) {
    let started = Instant::now();
    while metric(&office.operator, "reprieve_sites_unsaved") != Some(sites) {
        assert!(started.elapsed() < TIMEOUT, "expected {sites} unsaved Sites");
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
    admin.kubectl("wait --for=create serviceaccount/default -n quiet-2 --timeout=60s").expect_ok();
    admin.kubectl("create clusterrole of-quiet --verb=get --resource=pods").expect_ok();
    admin.kubectl("label clusterrole of-quiet reprieve.dev/site=quiet").expect_ok();
    office.run("oncall", "backup --all", 0, &[]);

    let mut audit = AuditLog::open_at_end(&office.sandbox.audit_log()).unwrap();
    let patch =
        r#"patch dpol default --type=merge -p {"spec":{"backupOnChange":{"intervalSeconds":60}}}"#;
    office.user("owner").kubectl(patch).expect_ok();
    admin.kubectl("delete pods --all -n quiet").expect_ok();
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
