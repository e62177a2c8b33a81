//! Tests the kubeconfigs for users, groups, ServiceAccounts and kubelets.

use std::time::{Duration, Instant};

use k8s_openapi::api::authentication::v1::{SelfSubjectReview, TokenRequest};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::{Api, PostParams};
use reprieve::sandbox::{Sandbox, WAIT_TIMEOUT};
use serde_json::json;

pub async fn authenticate_as_expected(sandbox: &Sandbox) {
    let alice = sandbox.user("alice", &["approvers", "developers"]).expect("write succeeds");
    let (user, groups) = who_am_i(sandbox.client_for(&alice).await.expect("a kubeconfig")).await;
    assert_eq!(user, "alice");
    for group in ["approvers", "developers", "system:authenticated"] {
        assert!(groups.iter().any(|g| g == group), "{group} is not in {groups:?}");
    }

    let accounts: Api<ServiceAccount> = Api::namespaced(sandbox.admin(), "default");
    for name in ["pipeline", "stranger"] {
        let account = serde_json::from_value(json!({ "metadata": { "name": name } }));
        let account = account.expect("a ServiceAccount");
        accounts.create(&PostParams::default(), &account).await.expect("create succeeds");
    }
    let pipeline =
        sandbox.service_account_kubeconfig("default", "pipeline").await.expect("a token");
    let (user, _) = who_am_i(sandbox.client_for(&pipeline).await.expect("a kubeconfig")).await;
    assert_eq!(user, "system:serviceaccount:default:pipeline");

    kubelets_get_tokens_for_their_own_pods(sandbox).await;
}

/// A kubelet can request tokens only for the ServiceAccounts of Pods on its node.
async fn kubelets_get_tokens_for_their_own_pods(sandbox: &Sandbox) {
    let pods: Api<Pod> = Api::namespaced(sandbox.admin(), "default");
    let pod = json!({
        "metadata": { "name": "on-node-0" },
        "spec": {
            "nodeName": "node-0", "serviceAccountName": "pipeline",
            "containers": [{ "name": "c", "image": "none" }],
        },
    });
    let pod: Pod = serde_json::from_value(pod).expect("a Pod");
    let pod = pods.create(&PostParams::default(), &pod).await.expect("create succeeds");
    let request: TokenRequest = serde_json::from_value(json!({
        "metadata": {},
        "spec": { "audiences": [], "boundObjectRef": {
            "apiVersion": "v1", "kind": "Pod", "name": "on-node-0", "uid": pod.metadata.uid,
        } },
    }))
    .expect("a TokenRequest");
    let kubelet = |node: &str| sandbox.node(node).expect("a kubeconfig");
    for (node, account, allowed) in
        [("node-0", "pipeline", true), ("node-0", "stranger", false), ("node-1", "pipeline", false)]
    {
        let client = sandbox.client_for(&kubelet(node)).await.expect("a kubeconfig");
        let accounts: Api<ServiceAccount> = Api::namespaced(client, "default");
        let params = PostParams::default();
        let request_token = || accounts.create_token_request(account, &params, &request);
        // The node authorizer picks up a new Pod with a delay.
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut response = request_token().await;
        while allowed && response.is_err() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(50)).await;
            response = request_token().await;
        }
        assert_eq!(response.is_ok(), allowed, "token for {account} from {node}: {response:?}");
    }
}

pub async fn who_am_i(client: kube::Client) -> (String, Vec<String>) {
    let review: Api<SelfSubjectReview> = Api::all(client);
    let response = review.create(&PostParams::default(), &SelfSubjectReview::default()).await;
    let user =
        response.expect("the review succeeds").status.and_then(|s| s.user_info).expect("a user");
    (user.username.unwrap_or_default(), user.groups.unwrap_or_default())
}
