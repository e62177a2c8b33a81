//! Runs the denial table. Each row is one request, which is sent as every identity. RBAC allows all
//! of these requests, so only the guard can deny them.

use std::fmt::Write as _;

use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::Client;
use kube::api::{Api, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use reprieve::guard;
use serde_json::{Value, json};

use super::{Cluster, object};

/// An identity that sends the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A member of `system:masters`.
    Masters,
    /// The operator's ServiceAccount, bound to cluster-admin.
    Operator,
    /// The approver bob, also in `system:masters`.
    Approver,
    /// The requester alice, also in `system:masters`.
    Requester,
    /// The garbage collector's ServiceAccount, also in `system:masters`.
    Collector,
    /// The namespace controller's ServiceAccount, also in `system:masters`.
    Namespaces,
    /// The user erin, who has the standard verbs on all resources but not `approve`, `weaken`,
    /// `upgrade` or `impersonate`.
    Editor,
}

pub const ALL_IDENTITIES: [Identity; 7] = [
    Identity::Masters,
    Identity::Operator,
    Identity::Approver,
    Identity::Requester,
    Identity::Collector,
    Identity::Namespaces,
    Identity::Editor,
];
/// The identities that also have the special verbs.
pub const WITH_SPECIAL_VERBS: [Identity; 6] = [
    Identity::Masters,
    Identity::Operator,
    Identity::Approver,
    Identity::Requester,
    Identity::Collector,
    Identity::Namespaces,
];

/// The HTTP method and patch type of a request.
#[derive(Clone, Copy, Debug)]
pub enum RequestType {
    Delete,
    Post,
    Put,
    Merge,
    JsonPatch,
    Apply,
    /// A strategic merge patch.
    Patch,
}

/// A request and the identities that are allowed to send it.
pub struct Row {
    pub description: String,
    pub policy: &'static str,
    pub request_type: RequestType,
    pub path: String,
    pub body: Value,
    pub allowed_for: Vec<Identity>,
    /// A fragment that the denial message must contain.
    pub denial_contains: String,
}

pub fn row(policy: &'static str, description: &str, request_type: RequestType, path: &str) -> Row {
    Row {
        description: description.to_owned(),
        policy,
        request_type,
        path: path.to_owned(),
        body: Value::Null,
        allowed_for: vec![],
        denial_contains: String::new(),
    }
}

impl Row {
    pub fn body(self, body: Value) -> Self {
        Self { body, ..self }
    }

    pub fn allowed_for(self, identities: &[Identity]) -> Self {
        Self { allowed_for: identities.to_vec(), ..self }
    }

    pub fn denial_contains(self, fragment: &str) -> Self {
        Self { denial_contains: fragment.to_owned(), ..self }
    }
}

/// A client for each identity.
pub struct Senders(Vec<(Identity, Client)>);

impl Senders {
    pub async fn new(c: &Cluster) -> Self {
        let role: ClusterRole = object(json!({
            "metadata": {"name": "editor"},
            "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch",
                "create", "update", "patch", "delete", "deletecollection"]}],
        }));
        Api::all(c.admin.clone()).create(&PostParams::default(), &role).await.expect("a role");
        let binding: ClusterRoleBinding = object(json!({
            "metadata": {"name": "editor-erin"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "editor"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "erin"}],
        }));
        Api::all(c.admin.clone())
            .create(&PostParams::default(), &binding)
            .await
            .expect("a binding");
        let erin = c.sandbox.client_for(&c.sandbox.user("erin", &[]).expect("a user")).await;
        let erin = erin.expect("a client");
        super::eventually("RBAC", async || {
            let sites: Api<reprieve::kinds::Site> = Api::all(erin.clone());
            sites.list(&Default::default()).await.is_ok()
        })
        .await;
        let account = |name: &str| format!("system:serviceaccount:kube-system:{name}");
        Self(vec![
            (Identity::Masters, c.admin.clone()),
            (Identity::Operator, c.operator.clone()),
            (Identity::Approver, impersonate(c, "bob", &["system:masters"]).await),
            (Identity::Requester, impersonate(c, "alice", &["system:masters"]).await),
            (
                Identity::Collector,
                impersonate(c, &account("generic-garbage-collector"), &["system:masters"]).await,
            ),
            (
                Identity::Namespaces,
                impersonate(c, &account("namespace-controller"), &["system:masters"]).await,
            ),
            (Identity::Editor, erin),
        ])
    }

    pub fn client(&self, identity: Identity) -> &Client {
        &self.0.iter().find(|(w, _)| *w == identity).expect("every identity has a client").1
    }

    /// Sends every row as every identity, checks each response, and returns the table as Markdown.
    pub async fn send_all(&self, rows: &[Row]) -> String {
        let mut table = "| request | policy | ".to_owned();
        for identity in ALL_IDENTITIES {
            let _ = write!(table, "{identity:?} | ");
        }
        table.push_str("\n|---|---|---|---|---|---|---|---|---|\n");
        let mut failures = vec![];
        for row in rows {
            let _ = write!(table, "| {} | `{}` |", row.description, row.policy);
            for identity in ALL_IDENTITIES {
                let allowed = row.allowed_for.contains(&identity);
                let response = send(self.client(identity), row, allowed).await;
                let (cell, is_expected) = evaluate(row, allowed, &response);
                let _ = write!(table, " {cell} |");
                if !is_expected {
                    failures
                        .push(format!("{identity:?}: {}: {cell}: {response:?}", row.description));
                }
            }
            table.push('\n');
        }
        assert!(
            failures.is_empty(),
            "{} unexpected responses:\n{}",
            failures.len(),
            failures.join("\n")
        );
        table
    }
}

/// Returns the table cell and whether the response is the expected one. A denial must be a 403 from
/// the row's policy and suggest a kubectl command. An allowed request must pass every policy.
fn evaluate(
    row: &Row,
    allowed: bool,
    response: &Result<String, kube::Error>,
) -> (&'static str, bool) {
    match response {
        Ok(_) => ("allowed", allowed),
        Err(kube::Error::Api(status)) if guard::is_denied_by(&status.message, row.policy) => {
            let suggests_command = status.message.contains("kubectl ");
            let has_fragment = status.message.contains(&row.denial_contains);
            (
                "403",
                !allowed
                    && status.code == 403
                    && status.reason == "Forbidden"
                    && suggests_command
                    && has_fragment,
            )
        }
        Err(_) => ("other error", false),
    }
}

/// Sends a row. Allowed requests are dry runs, so that the fixtures stay unchanged.
async fn send(client: &Client, row: &Row, dry: bool) -> Result<String, kube::Error> {
    let (method, content) = match row.request_type {
        RequestType::Delete => ("DELETE", "application/json"),
        RequestType::Post => ("POST", "application/json"),
        RequestType::Put => ("PUT", "application/json"),
        RequestType::Merge => ("PATCH", "application/merge-patch+json"),
        RequestType::JsonPatch => ("PATCH", "application/json-patch+json"),
        RequestType::Apply => ("PATCH", "application/apply-patch+yaml"),
        RequestType::Patch => ("PATCH", "application/strategic-merge-patch+json"),
    };
    let separator = if row.path.contains('?') { '&' } else { '?' };
    let path = if dry { format!("{}{separator}dryRun=All", row.path) } else { row.path.clone() };
    let body = if row.body.is_null() { vec![] } else { row.body.to_string().into_bytes() };
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", content)
        .body(body)
        .expect("a request");
    client.request_text(request).await
}

/// Returns an administrator's client that impersonates this user and these groups.
pub async fn impersonate(c: &Cluster, user: &str, groups: &[&str]) -> Client {
    Client::try_from(config(c, user, groups).await).expect("a client")
}

/// Returns a client that impersonates this user in `system:masters`, with a forged credential ID.
pub async fn impersonate_with_forged_id(c: &Cluster, user: &str) -> Client {
    let mut config = config(c, user, &["system:masters"]).await;
    // The header name must be percent-encoded.
    let name = "impersonate-extra-authentication.kubernetes.io%2fcredential-id";
    let name = http::HeaderName::from_static(name);
    config.headers.push((name, http::HeaderValue::from_static("JTI=forged")));
    Client::try_from(config).expect("a client")
}

async fn config(c: &Cluster, user: &str, groups: &[&str]) -> kube::Config {
    let kubeconfig = Kubeconfig::read_from(c.sandbox.admin_kubeconfig()).expect("a kubeconfig");
    let options = KubeConfigOptions::default();
    let mut config =
        kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.expect("a config");
    config.auth_info.impersonate = Some(user.to_owned());
    config.auth_info.impersonate_groups = Some(groups.iter().map(|g| (*g).to_owned()).collect());
    config
}
