//! Tests the rules for the requester, the approvals and the rejections of a DeletionRequest.

use kube::api::{Api, DeleteParams, PostParams};
use kube::{Client, ResourceExt as _};
use reprieve::guard::policy;
use reprieve::kinds::{DeletionPolicySpec, DeletionRequest, names};
use serde_json::{Value, json};

use super::{Cluster, denied, merge, merge_status, object};

const DIGEST: &str = "sha256:d1";

async fn create(client: &Client, name: &str, annotations: Value) -> kube::Result<DeletionRequest> {
    let request = object(json!({
        "apiVersion": names::API_VERSION,
        "kind": "DeletionRequest",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"target": {"kind": "Site", "ids": ["id-none"]}, "reason": "a test"},
    }));
    Api::all(client.clone()).create(&PostParams::default(), &request).await
}

/// Creates a DeletionRequest as alice.
pub async fn request(c: &Cluster, name: &str) -> DeletionRequest {
    create(&c.alice, name, Value::Null).await.expect("a DeletionRequest")
}

/// Writes a plan with this digest as the operator.
pub async fn plan(c: &Cluster, name: &str, digest: &str) {
    plan_with_policy(c, name, digest, &DeletionPolicySpec::built_in()).await;
}

async fn plan_with_policy(c: &Cluster, name: &str, digest: &str, policy: &DeletionPolicySpec) {
    let head = json!({"requestUid": "u", "retentionSeconds": 1, "maxEntities": 1,
        "policyName": "default", "policy": policy, "guard": "f"});
    let totals = json!({"entities": 0, "namespaces": 0, "apps": 0, "objects": 0, "bytes": 0});
    let plan = json!({"digest": digest, "head": head, "entities": [], "totals": totals});
    let api: Api<DeletionRequest> = Api::all(c.operator.clone());
    merge_status(&api, name, json!({"status": {"plan": plan}})).await.expect("a plan");
}

async fn set_state(c: &Cluster, name: &str, state: &str) {
    let api: Api<DeletionRequest> = Api::all(c.operator.clone());
    merge_status(&api, name, json!({"status": {"state": state}})).await.expect("a state");
}

async fn annotate(client: &Client, name: &str, key: &str, value: Value) -> kube::Result<()> {
    let api: Api<DeletionRequest> = Api::all(client.clone());
    merge(&api, name, json!({"metadata": {"annotations": {key: value}}})).await.map(drop)
}

async fn approve(client: &Client, name: &str, key: &str, value: &str) -> kube::Result<()> {
    annotate(client, name, &format!("{}{key}", names::APPROVAL_PREFIX), json!(value)).await
}

async fn reject(client: &Client, name: &str, key: &str, value: &str) -> kube::Result<()> {
    annotate(client, name, &format!("{}{key}", names::REJECTION_PREFIX), json!(value)).await
}

pub async fn requested_by(c: &Cluster) {
    let p = policy::REQUESTED_BY;
    let key = names::ANNOTATION_REQUESTED_BY;
    let user = |request: DeletionRequest| {
        request.metadata.annotations.expect("the field is set")[key].clone()
    };
    assert_eq!(user(request(c, "by").await), "alice");
    let other = create(&c.alice, "by2", json!({"a": "b"})).await.expect("a request");
    assert_eq!(user(other), "alice");
    let own = create(&c.alice, "by3", json!({key: "alice"})).await.expect("a request");
    assert_eq!(user(own), "alice");
    assert_eq!(
        user(create(&c.operator, "by4", Value::Null).await.expect("a request")),
        names::OPERATOR_USER
    );
    for client in [&c.admin, &c.root, &c.operator] {
        let message = denied(p, create(client, "by5", json!({key: "alice"})).await);
        assert!(message.contains(key) && message.contains("kubectl auth whoami"), "{message}");
        denied(p, create(client, "by5", json!({key: ""})).await);
        denied(p, annotate(client, "by", key, json!("mallory")).await);
        // A mutating policy restores the annotation, whether it is removed alone or with all
        // others.
        annotate(client, "by", "a", json!("b")).await.expect("the annotation is allowed");
        annotate(client, "by", key, Value::Null)
            .await
            .expect("the removal is accepted and reverted");
        let api: Api<DeletionRequest> = Api::all(client.clone());
        let live = api.get("by").await.expect("a request");
        assert_eq!(live.annotations()["a"], "b");
        assert_eq!(user(live), "alice");
        merge(&api, "by", json!({"metadata": {"annotations": null}}))
            .await
            .expect("the removal is accepted and reverted");
        let live = api.get("by").await.expect("a request");
        assert_eq!(live.annotations().len(), 1, "{:?}", live.annotations());
        assert_eq!(user(live), "alice");
    }
    // The requester can delete or cancel a request.
    let api: Api<DeletionRequest> = Api::all(c.alice.clone());
    api.delete("by2", &DeleteParams::default()).await.expect("the deletion is allowed");
    merge(&api, "by3", json!({"spec": {"cancel": true}}))
        .await
        .expect("the cancellation is allowed");
}

pub async fn approvals(c: &Cluster) {
    let p = policy::APPROVALS;
    let early = json!({format!("{}x", names::APPROVAL_PREFIX): "d alice"});
    denied(p, create(&c.alice, "ap", early).await);
    request(c, "ap").await;
    let message = denied(p, approve(&c.bob, "ap", "bob", "sha256:d1 bob").await);
    assert!(message.contains(".status.plan.digest"), "{message}");
    plan(c, "ap", DIGEST).await;

    // The fragments show which check denied the approval.
    const FORMAT: &[&str] = &["<digest> <user name>"];
    let cases: [(&Client, &str, &[&str]); 14] = [
        (&c.bob, "sha256:d1", FORMAT),
        (&c.bob, "sha256:d1 ", FORMAT),
        (&c.bob, " bob", FORMAT),
        (&c.bob, "", FORMAT),
        (&c.bob, "sha256:d1 alice", &["yourself", "=sha256:d1 bob"]),
        (&c.bob, "sha256:d1  bob", &["yourself", "=sha256:d1 bob"]),
        (&c.bob, "sha256:d1 Bob", &["yourself", "=sha256:d1 bob"]),
        (&c.bob, "sha256:d0 bob", &["sha256:d0", "sha256:d1"]),
        (&c.bob, "sha256:d bob", &["sha256:d,", "sha256:d1"]),
        (&c.carol, "sha256:d1 smith", &["yourself", "=sha256:d1 carol smith"]),
        (&c.alice, "sha256:d1 alice", &["alice", "requested"]),
        (&c.dave, "sha256:d1 dave", &["RBAC", "--user=dave"]),
        (&c.bot, "sha256:d1 system:serviceaccount:default:default", &["ServiceAccount"]),
        (&c.operator, "sha256:d1 bob", &["yourself", names::OPERATOR_USER]),
    ];
    for (client, value, fragments) in cases {
        let message = denied(p, approve(client, "ap", "x", value).await);
        assert!(fragments.iter().all(|fragment| message.contains(fragment)), "{value}: {message}");
    }
    let name = format!("{DIGEST} {}", names::OPERATOR_USER);
    denied(p, approve(&c.operator, "ap", "x", &name).await);
    denied(p, approve(&c.admin, "ap", "x", "sha256:d1 bob").await);
    denied(p, approve(&c.root, "ap", "x", "sha256:d1 bob").await);

    approve(&c.bob, "ap", "bob", "sha256:d1 bob").await.expect("bob approves");
    approve(&c.carol, "ap", "c", "sha256:d1 carol smith").await.expect("carol approves");
    // If a sync removes an approval that the operator has not recorded, it is restored. The
    // approver can still withdraw it.
    let (key, api) = ("approval.reprieve.dev/bob", Api::<DeletionRequest>::all(c.alice.clone()));
    annotate(&c.dave, "ap", key, Value::Null).await.expect("the removal is accepted and reverted");
    assert!(api.get("ap").await.expect("a request").annotations().contains_key(key));
    annotate(&c.bob, "ap", key, Value::Null).await.expect("bob withdraws the approval");
    assert!(!api.get("ap").await.expect("a request").annotations().contains_key(key));
    approve(&c.bob, "ap", "bob", "sha256:d1 bob").await.expect("bob approves again");
    // A user cannot rewrite another user's approval or carry it over to a new plan.
    denied(p, approve(&c.bob, "ap", "c", "sha256:d1 carol").await);
    plan(c, "ap", "sha256:d2").await;
    denied(p, approve(&c.carol, "ap", "bob", "sha256:d2 bob").await);
    annotate(&c.dave, "ap", "other", json!("x"))
        .await
        .expect("stale approvals do not block other updates");
    // A GitOps tool can remove a stale approval, and no other user can add it again for bob.
    annotate(&c.dave, "ap", "approval.reprieve.dev/bob", Value::Null)
        .await
        .expect("the stale approval is removed");
    denied(p, approve(&c.root, "ap", "bob", "sha256:d2 bob").await);
    let message = denied(p, approve(&c.bob, "ap", "bob", "sha256:d1 bob").await);
    assert!(message.contains("kubectl get dreq ap -o yaml"), "{message}");
    approve(&c.bob, "ap", "bob", "sha256:d2 bob").await.expect("bob approves the new plan");
    // An ended request accepts no new approvals or rejections. It keeps the existing ones.
    set_state(c, "ap", "Expired").await;
    for key in [names::APPROVAL_PREFIX, names::REJECTION_PREFIX] {
        let late = json!("sha256:d2 carol smith");
        let message = denied(p, annotate(&c.carol, "ap", &format!("{key}late"), late).await);
        assert!(message.contains("Expired"), "{message}");
    }
    annotate(&c.dave, "ap", "other", json!("y")).await.expect("other annotations can still change");
}

/// A draft cannot be approved, and only its requester can confirm it.
pub async fn drafts(c: &Cluster) {
    let draft: DeletionRequest = object(json!({
        "apiVersion": names::API_VERSION, "kind": "DeletionRequest", "metadata": {"name": "dr"},
        "spec": {"target": {"kind": "Site", "ids": ["id-none"]}, "reason": "a test", "draft": true},
    }));
    let api = |client: &Client| Api::<DeletionRequest>::all(client.clone());
    api(&c.alice).create(&PostParams::default(), &draft).await.expect("a draft");
    plan(c, "dr", DIGEST).await;
    denied(policy::APPROVALS, approve(&c.bob, "dr", "bob", "sha256:d1 bob").await);
    for client in [&c.bob, &c.admin, &c.operator] {
        for value in [json!(false), Value::Null] {
            let confirm = json!({"spec": {"draft": value}});
            denied(policy::REQUESTED_BY, merge(&api(client), "dr", confirm).await);
        }
    }
    annotate(&c.dave, "dr", "other", json!("x")).await.expect("other changes are allowed");
    merge(&api(&c.alice), "dr", json!({"spec": {"draft": false}})).await.expect("alice confirms");
    approve(&c.bob, "dr", "bob", "sha256:d1 bob").await.expect("bob approves");
}

/// Denies approvals from user names that do not match `approverPattern`. The pattern does not apply
/// to rejections.
pub async fn approver_pattern(c: &Cluster) {
    request(c, "an").await;
    let mut spec = DeletionPolicySpec::built_in();
    spec.quorum.approver_pattern = Some("bo|carol .+".to_owned());
    plan_with_policy(c, "an", DIGEST, &spec).await;
    let message = denied(policy::APPROVALS, approve(&c.bob, "an", "bob", "sha256:d1 bob").await);
    for fragment in ["bob", "DeletionPolicy default", "quorum.approverPattern", "bo|carol .+"] {
        assert!(message.contains(fragment), "{message}");
    }
    approve(&c.carol, "an", "c", "sha256:d1 carol smith").await.expect("carol approves");
    reject(&c.bob, "an", "bob", "sha256:d1 bob").await.expect("bob rejects");
}

pub async fn rejections(c: &Cluster) {
    let p = policy::APPROVALS;
    let early = json!({format!("{}x", names::REJECTION_PREFIX): "d alice"});
    denied(p, create(&c.alice, "re", early).await);
    request(c, "re").await;
    plan(c, "re", DIGEST).await;
    denied(p, reject(&c.bob, "re", "bob", "no!").await);
    denied(p, reject(&c.bob, "re", "bob", "sha256:d1 carol smith").await);
    denied(p, reject(&c.dave, "re", "dave", "sha256:d1 dave").await);
    // Rejecting is deliberately easy. Any digest is accepted, and the requester and ServiceAccounts
    // can reject too.
    reject(&c.bob, "re", "bob", "sha256:d0 bob").await.expect("bob rejects");
    reject(&c.alice, "re", "alice", "sha256:d1 alice").await.expect("alice rejects");
    let name = "sha256:d1 system:serviceaccount:default:default";
    reject(&c.bot, "re", "bot", name).await.expect("the ServiceAccount rejects");
    annotate(&c.bob, "re", names::ANNOTATION_REJECTION_REASON, json!("no"))
        .await
        .expect("a reason");
    // Rejections that a sync removes are restored, because the operator may not have seen them yet.
    let api: Api<DeletionRequest> = Api::all(c.alice.clone());
    let before = api.get("re").await.expect("a request").annotations().clone();
    assert_eq!(before.len(), 5, "{before:?}");
    let key = format!("{}bob", names::REJECTION_PREFIX);
    for lost in [json!(null), json!({ key: null })] {
        merge(&api, "re", json!({"metadata": {"annotations": lost}}))
            .await
            .expect("the removal is accepted and reverted");
        assert_eq!(*api.get("re").await.expect("a request").annotations(), before);
    }
}
