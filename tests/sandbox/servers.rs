//! Tests two API servers on one etcd.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use reprieve::sandbox::{Sandbox, WAIT_TIMEOUT};
use serde_json::json;

pub async fn share_one_etcd(sandbox: &Sandbox) {
    let mut second = sandbox.start_api_server(&[]).await.expect("start succeeds");
    let alice = sandbox.user("alice", &["system:masters"]).expect("a kubeconfig");
    let there = second.client_for(&alice).await.expect("a client");
    let here = sandbox.client_for(&alice).await.expect("a client");
    let mut log = sandbox.audit_from_now().expect("an audit log");

    // Each server sees the other's writes.
    let map: ConfigMap =
        serde_json::from_value(json!({ "metadata": { "generateName": "shared-" } }))
            .expect("valid input");
    for (writer, reader) in [(&here, &there), (&there, &here)] {
        let (writer, reader): (Api<ConfigMap>, Api<ConfigMap>) =
            (Api::default_namespaced(writer.clone()), Api::default_namespaced(reader.clone()));
        let created = writer.create(&PostParams::default(), &map).await.expect("create succeeds");
        let name = created.metadata.name.expect("a name");
        let read = reader.get(&name).await.expect("the other server has the object");
        assert_eq!(read.metadata.uid, created.metadata.uid);
        // Both write to one audit log.
        let found = log.find(WAIT_TIMEOUT, |record| {
            record.verb == "get" && record.name == name && record.user.name == "alice"
        });
        found.await.expect("the other server recorded it");
    }

    // Killing one server does not affect the other, and it can be restarted.
    second.process_mut().kill().expect("kill succeeds");
    assert!(there.apiserver_version().await.is_err(), "a killed API server responded");
    here.apiserver_version().await.expect("the first server responds");
    second.process_mut().restart().expect("restart succeeds");
    second.wait_until_ready().await.expect("it is ready");
    there.apiserver_version().await.expect("it serves again");
}
