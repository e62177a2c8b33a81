//! Tests the audit log reader.

use std::fs;
use std::io::Write as _;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, DeleteParams, PostParams};
use reprieve::sandbox::{AuditLog, Sandbox, WAIT_TIMEOUT, audit};
use serde_json::json;

pub async fn records_users_and_outcomes(sandbox: &Sandbox) {
    let mut log = sandbox.audit_from_now().expect("an audit log");
    let mallory = sandbox.user("mallory", &["outsiders"]).expect("a kubeconfig");
    let mallory = sandbox.client_for(&mallory).await.expect("a client");
    let admin = sandbox.admin();
    let maps: Api<ConfigMap> = Api::default_namespaced(admin.clone());
    let map = json!({ "metadata": { "name": "audited" } });
    let map: ConfigMap = serde_json::from_value(map).expect("a ConfigMap");
    maps.create(&PostParams::default(), &map).await.expect("create succeeds");
    let theirs: Api<ConfigMap> = Api::default_namespaced(mallory);
    theirs
        .delete("audited", &DeleteParams::default())
        .await
        .expect_err("mallory has no permissions");
    let dry = DeleteParams { dry_run: true, ..Default::default() };
    maps.delete("audited", &dry).await.expect("a dry run");
    maps.delete("audited", &DeleteParams::default()).await.expect("delete succeeds");
    let secrets: Api<Secret> = Api::default_namespaced(admin);
    let secret = json!({ "metadata": { "name": "quiet" }, "stringData": { "key": "unspoken" } });
    let secret: Secret = serde_json::from_value(secret).expect("a Secret");
    secrets.create(&PostParams::default(), &secret).await.expect("create succeeds");
    secrets.delete("quiet", &dry).await.expect("a dry run");
    secrets.delete("quiet", &DeleteParams::default()).await.expect("delete succeeds");

    // `find` returns the first match and leaves later records for the next read.
    let denied =
        log.find(WAIT_TIMEOUT, |record| record.code == 403).await.expect("the denial is logged");
    assert_eq!(
        (&*denied.user.name, &*denied.verb, &*denied.name),
        ("mallory", "delete", "audited")
    );
    assert_eq!((&*denied.resource, &*denied.namespace), ("configmaps", "default"));
    assert!(denied.user.groups.contains(&"outsiders".to_owned()) && !denied.is_carried_out());
    assert!(denied.user.credential.starts_with("X509SHA256="), "{denied:?}");
    assert_eq!(denied.annotations["authorization.k8s.io/decision"], "forbid");
    let secret = |record: &audit::AuditRecord| {
        record.name == "quiet" && record.is_delete() && !record.dry_run
    };
    let last = log.find(WAIT_TIMEOUT, secret).await.expect("the deletion is logged");
    assert!(last.is_carried_out() && last.user.name == "admin");

    // `deletes` excludes dry runs and denied requests.
    let all = sandbox.audit().read().expect("the log can be read");
    let deletions_of =
        |name: &'static str| audit::deletes(&all).filter(move |record| record.name == name);
    assert_eq!(deletions_of("audited").count(), 1);
    assert!(deletions_of("audited").all(|record| record.user.name == "admin"));
    assert_eq!(deletions_of("quiet").count(), 1);
    let text = fs::read_to_string(sandbox.audit_log()).expect("the log can be read");
    assert!(
        !text.contains("unspoken") && !text.contains("dW5zcG9rZW4"),
        "the log contains Secret data"
    );

    let counts = audit::requests_per_minute(&all);
    let controllers = counts.iter().filter(|((agent, _), _)| agent == "kube-controller-manager");
    assert!(controllers.map(|(_, count)| count).sum::<usize>() > 10, "{counts:?}");
}

fn line(n: u32) -> String {
    let event = json!({
        "auditID": n.to_string(), "stage": "ResponseComplete", "verb": "get",
        "requestReceivedTimestamp": "2026-01-01T00:00:00.000000Z",
    });
    format!("{event}\n")
}

fn ids(log: &mut AuditLog) -> Vec<String> {
    log.read().expect("read succeeds").into_iter().map(|record| record.id).collect()
}

#[tokio::test]
async fn reads_a_growing_log_across_rotation_and_truncation() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("audit.log");
    let append = |text: &str| {
        let file = fs::File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("write succeeds");
    };
    let mut log = AuditLog::open(&path);
    assert_eq!(ids(&mut log), [""; 0], "the file does not exist yet");

    // A partial line is left for the next read.
    let (begin, end) = (line(2)[..20].to_owned(), line(2)[20..].to_owned());
    append(&line(1));
    append(&begin);
    assert_eq!(ids(&mut log), ["1"]);
    assert_eq!(ids(&mut log), [""; 0]);
    append(&end);
    assert_eq!(ids(&mut log), ["2"]);

    // Rotate the file while it has an unread line.
    append(&line(3));
    fs::rename(&path, dir.path().join("audit-1.log")).expect("rename succeeds");
    append(&line(4));
    assert_eq!(ids(&mut log), ["3", "4"]);
    // Truncate the file.
    fs::write(&path, "").expect("write succeeds");
    assert_eq!(ids(&mut log), [""; 0]);
    append(&line(5));
    assert_eq!(ids(&mut log), ["5"]);

    // Follow the file as a stream.
    let mut from_end = Box::pin(AuditLog::open_at_end(&path).expect("it exists").follow());
    append(&line(6));
    let next = tokio::time::timeout(WAIT_TIMEOUT, from_end.next())
        .await
        .expect("a record arrives in time");
    assert_eq!(next.expect("the stream continues").expect("an event").id, "6");
    assert_eq!(ids(&mut log), ["6"]);

    append("garbage\n");
    let error = format!("{:#}", log.read().expect_err("the line is invalid"));
    assert!(error.contains("audit.log: garbage"), "{error}");
}
