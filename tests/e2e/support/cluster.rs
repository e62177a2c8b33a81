//! A test cluster with a running operator, one requester and two approvers.

use crate::support::install::install;
use reprieve::sandbox::{Operator, Options, Sandbox};
use serde_json::{Value, json};

use crate::support::user::{REPRIEVE, Snapshot, USERS, User, request};

/// Starts a cluster without Reprieve. It has one node, because the Leases of nodes are most of its idle writes.
pub async fn new_sandbox() -> Option<Sandbox> {
    Sandbox::for_test_with(Options { nodes: 1, ..Options::new(REPRIEVE) }).await
}

/// A sandbox with its operator and users.
pub struct TestCluster {
    pub sandbox: Sandbox,
    pub operator: Operator,
    pub admin: User,
    /// Requester.
    pub alice: User,
    /// Approvers.
    pub bob: User,
    pub carol: User,
}

impl TestCluster {
    pub async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let operator = sandbox.start_operator(&[]).await.expect("start the operator");
        let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
        sandbox.wait_for_journal().await.expect("the journal starts");
        Some(Self { admin: User::admin(&sandbox), alice, bob, carol, operator, sandbox })
    }

    /// Creates a DeletionRequest as Alice. Returns it once it is planned or refused.
    pub fn request_deletion(&self, name: &str, kind: &str, ids: &[&str], seconds: i64) -> Value {
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        let mut manifest = request(name, kind, &ids);
        manifest["spec"]["retentionSeconds"] = json!(seconds);
        self.alice.create(&manifest).expect_ok();
        self.alice.wait_until(&format!("dreq {name}"), "planned", |live| {
            let state = live["status"]["state"].as_str().unwrap_or_default();
            ["AwaitingApproval", "Refused"].contains(&state)
        })
    }

    /// Approves the request as Bob and Carol.
    pub fn approve(&self, name: &str) {
        self.bob.approve(name, "bob").expect_ok();
        self.carol.approve(name, "carol").expect_ok();
    }

    /// Requests and approves a deletion, and waits until the retention window has started.
    pub fn hold(&self, name: &str, kind: &str, ids: &[&str], seconds: i64) -> Value {
        self.request_deletion(name, kind, ids, seconds);
        self.approve(name);
        self.alice.wait_until(&format!("dreq {name}"), "a retention window", |live| {
            !live["status"]["retention"].is_null()
        })
    }

    /// Sets `spec.cancel` without waiting for the result.
    pub fn request_cancel(&self, name: &str) {
        let patch = r#"{"spec":{"cancel":true}}"#;
        self.alice.run(&["patch", "dreq", name, "--type=merge", "-p", patch], "").expect_ok();
    }

    /// Cancels the request, and waits until everything is released.
    pub fn cancel(&self, name: &str) -> Value {
        self.request_cancel(name);
        self.alice.wait_for_state(name, "Cancelled")
    }

    /// Runs a Restore, which must succeed.
    pub fn restore(&self, name: &str, source: &Value) -> Value {
        let live = self.try_restore(name, source);
        crate::support::user::expect_condition(&live, "Succeeded", &["True"]);
        live
    }

    /// Runs a Restore and returns it, whether it succeeds or fails.
    pub fn try_restore(&self, name: &str, source: &Value) -> Value {
        let restore = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name},
            "spec": {"source": source, "includePurged": true},
        });
        self.admin.create(&restore).expect_ok();
        self.admin.wait_until(&format!("restore {name}"), "completion", |live| {
            let all = live["status"]["conditions"].as_array();
            let ended = |c: &Value| c["type"] == "Succeeded" && c["status"] != "Unknown";
            all.is_some_and(|all| all.iter().any(ended))
        })
    }

    pub async fn snapshot(&self, site: &str) -> Snapshot {
        Snapshot::take(&self.sandbox, site).await
    }
}
