//! A change is undone or named, whatever fails around it.

use std::fs;

use reprieve::sandbox::proxy::{Fault, Rule};
use serde_json::json;

use super::{Office, undo_from_now};
use crate::everyday::SIGNING_KEY;
use crate::faults::etcd::Etcd;
use crate::support::checks::text;

/// Keeps the operator from creating its safety backup, so that an undo stops between its plan and its writes.
const NO_BACKUPS: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: no-backups}
webhooks:
  - name: no-backups.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: acme, name: missing}}
    rules: [{apiGroups: [reprieve.dev], apiVersions: ['*'], operations: [CREATE], resources: [backups]}]
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn changes_survive_crashes_and_a_newer_value_is_never_overwritten() {
    let Some(mut office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    office.set("contested", "good");
    office.admin.apply(NO_BACKUPS).expect_ok();

    // The rotation precedes the period, although the operator learns of it only later.
    undo_from_now();
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.set_password("bolt", "rotated");
    let undo = undo_from_now() + " --changes --yes";
    office.set_password("acme", "bad");
    office.set("contested", "bad");
    office.restart_operator().await;

    office.run("oncall", &format!("{undo} --name=slow --no-wait"), 0, &[]);
    office
        .admin
        .wait_until("restore slow", "its backup", |it| it.to_string().contains("no-backups"));
    assert_eq!(office.password("acme"), "bad");
    office.set("contested", "fixed");
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl("delete validatingwebhookconfiguration no-backups");
    office.restart_operator().await;

    let ended = office
        .admin
        .wait_until("restore slow", "its end", |it| it["status"]["completionTime"].is_string());
    let failures = ended["status"]["failures"].to_string();
    assert!(failures.contains("acme/contested") && failures.contains("changed again"), "{ended}");
    assert_eq!(office.value("contested"), "fixed");
    assert_eq!(["acme", "bolt"].map(|site| office.password(site)), ["of-acme", "rotated"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_flood_of_changes_displaces_no_deletion_and_no_other_site() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    for number in 0..12 {
        let metadata = json!({"name": format!("large-{number}"), "namespace": "acme"});
        let data = json!({"a": "a".repeat(700_000)});
        office.admin.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})).expect_ok();
    }

    // This waits until the creations are stored.
    office.entries(|_| true);
    let undo = undo_from_now() + " --yes";
    let store = office.sandbox.store_dir();
    fs::rename(&store, store.with_extension("away")).expect("the store goes");
    office.kubectl("label secret --all -n acme bad=true");
    office.admin.wait_until("site acme", "a gap in the log", |_| {
        office.operator.process().log_tail(500).contains("did not keep up")
    });
    office.kubectl("delete secret large-9 -n acme");
    office.set_password("bolt", "bad");
    fs::rename(store.with_extension("away"), &store).expect("the store returns");

    office.run("oncall", &undo, 0, &["1 of 1 sites"]);
    assert!(office.has("secret large-9 -n acme"));
    office.run(
        "oncall",
        &format!("{undo} --changes"),
        3,
        &["1 of 2 sites", "kind Secret", "did not keep up"],
    );
    assert_eq!(office.password("bolt"), "of-bolt");
    assert!(office.admin.get("secret large-0 -n acme")["metadata"]["labels"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_compacted_history_is_a_named_gap() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    let undo = undo_from_now() + " --changes --yes";
    office.0.operator.process_mut().kill().expect("the operator stops");
    let version = office.admin.get("secret db -n acme")["metadata"]["resourceVersion"].take();
    office.set_password("acme", "bad");

    Etcd::connect(&office.sandbox).await.compact_and_announce().await;
    let read = format!(
        "get --raw /api/v1/secrets?resourceVersionMatch=Exact&resourceVersion={}",
        version.as_str().unwrap()
    );
    office.admin.wait_until("site acme", "the compaction", |_| !office.admin.kubectl(&read).ok);
    office.restart_operator().await;
    office.run("oncall", &undo, 3, &["compacted its history", "kubectl reprieve diff site/acme"]);

    office
        .kubectl(r#"patch dpol default --type=merge -p {"spec":{"recycleBin":{"changes":false}}}"#);
    office.run(
        "oncall",
        &(undo_from_now() + " --changes --yes"),
        3,
        &["recycleBin.changes is off"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn doctor_names_an_api_server_without_a_history() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    let proxy = office.sandbox.start_proxy().expect("a proxy");
    proxy.add(
        Rule::new(Fault::Answer(400))
            .when(|call| call.uri.contains("Match=Exact"))
            .times(usize::MAX),
    );
    let kubeconfig = proxy.kubeconfig(&office.sandbox.operator_kubeconfig()).expect("a kubeconfig");
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl("delete lease reprieve -n reprieve-system");
    office.0.operator =
        office.sandbox.start_operator_as(&kubeconfig, &[SIGNING_KEY]).await.expect("it starts");

    let cause = "does not serve exact resource versions";
    office.admin.wait_until("lease reprieve -n reprieve-system", "the failure", |live| {
        text(&live["metadata"]["annotations"]["reprieve.dev/failures"]).contains(cause)
    });
    office.run("auditor", "doctor", 3, &["recycleBin.changes", cause]);

    let undo = undo_from_now() + " --changes --yes";
    office.set_password("acme", "bad");
    office.run("oncall", &undo, 3, &["kind Secret", cause]);
}
