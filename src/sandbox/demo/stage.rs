//! The shared state of the demo, its users, and the actions that they perform.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::Client;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;

use super::fleet::{self, Snapshot, Tenant};
use super::rollout;
use super::show::{Narrator, Polled};
use crate::cluster::objects::discovery::Kinds;
use crate::kinds::{
    ConditionType, Conditions as _, DeletionRequest, DeletionRequestStatus, EntityPhase,
    RequestState, Site, SiteState, names,
};
use crate::sandbox::Sandbox;

/// The width at which a displayed command is wrapped.
const MAX_LINE_CHARS: usize = 90;

/// The demo's users, each with a separate client certificate.
pub(super) struct Users {
    /// The requester.
    pub rita: Client,
    /// An approver.
    pub alice: Client,
    /// An approver.
    pub bob: Client,
    /// An approver who tries to approve under another name.
    pub mallory: Client,
    /// The restorer.
    pub carol: Client,
}

/// The cluster, the users and the fleet.
pub(super) struct Scenario<'a> {
    pub sandbox: &'a Sandbox,
    pub show: &'a mut Narrator,
    pub admin: Client,
    pub people: Users,
    pub kinds: Kinds,
    pub tenants: Vec<Tenant>,
    /// The names of the five Sites to delete.
    pub five: BTreeSet<String>,
    /// The snapshot taken after the fleet became ready.
    pub before: Snapshot,
    /// The Pods of the paused rollout, which is in the first of the five Sites.
    pub rollout: rollout::Serving,
}

/// The ClusterRole of each user.
const ROLES: [(&str, &str); 6] = [
    ("olga", "reprieve-policy-admin"),
    ("rita", "reprieve-requester"),
    ("alice", "reprieve-approver"),
    ("bob", "reprieve-approver"),
    ("mallory", "reprieve-approver"),
    ("carol", "reprieve-restorer"),
];

impl Users {
    /// Creates the certificates and role bindings.
    pub async fn create(sandbox: &Sandbox) -> Result<Self> {
        let bindings: Api<ClusterRoleBinding> = Api::all(sandbox.admin());
        for (user, role) in ROLES {
            let binding: ClusterRoleBinding = serde_json::from_value(json!({
                "metadata": { "name": format!("demo-{user}") },
                "roleRef": {
                    "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role,
                },
                "subjects": [{
                    "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user,
                }],
            }))?;
            let created = bindings.create(&PostParams::default(), &binding).await;
            created.with_context(|| format!("cannot bind ClusterRole {role} to {user}"))?;
        }
        let client = async |user: &str| sandbox.client_for(&sandbox.user(user, &[])?).await;
        Ok(Self {
            rita: client("rita").await?,
            alice: client("alice").await?,
            bob: client("bob").await?,
            mallory: client("mallory").await?,
            carol: client("carol").await?,
        })
    }
}

impl Scenario<'_> {
    /// Takes a snapshot of all sites.
    pub async fn snapshot(&self) -> Result<Snapshot> {
        Snapshot::take(&self.admin, &self.kinds).await
    }

    /// Returns the names of all Sites.
    pub fn sites(&self) -> BTreeSet<String> {
        self.tenants.iter().map(|tenant| tenant.site.clone()).collect()
    }

    /// Waits until these Sites are Active, each with a Ready App.
    pub async fn ready(&self, what: &str, sites: &BTreeSet<String>) -> Result<()> {
        let total = sites.len();
        self.show
            .wait(what, async || {
                let (done, seen) = fleet::ready(&self.admin, sites).await?;
                Ok(if done == total {
                    Polled::Done(())
                } else {
                    Polled::Pending(done, total, seen)
                })
            })
            .await
    }

    /// Returns the tenants of the five Sites, sorted by Site name.
    pub fn five_tenants(&self) -> Vec<&Tenant> {
        self.five.iter().filter_map(|site| self.tenants.iter().find(|t| t.site == *site)).collect()
    }

    /// Prints and runs `kubectl reprieve …` as this user, and returns its stdout.
    pub async fn run_plugin(&self, user: &str, args: &[&str]) -> Result<String> {
        self.show.command(user, &display_command(args));
        self.ask_plugin(user, args).await
    }

    /// Like [`Self::run_plugin`], without showing the command.
    pub async fn ask_plugin(&self, user: &str, args: &[&str]) -> Result<String> {
        let program = std::env::current_exe().context("cannot find the path of this binary")?;
        let mut command = self.sandbox.command(program, &self.sandbox.user(user, &[])?);
        // The binary acts as the plugin when it is invoked under the plugin's name.
        command.arg0("kubectl-reprieve").args(args);
        let output = tokio::process::Command::from(command).output().await?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            bail!("{user}: {}: {}", display_command(args), stderr.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Creates a DeletionRequest as rita through the API, as a script would.
    pub async fn create_request(&self, name: &str, spec: serde_json::Value) -> Result<()> {
        let request: DeletionRequest = serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "DeletionRequest",
            // Before Kubernetes 1.36, no admission policy fills in the requester.
            "metadata": {
                "name": name, "annotations": { (names::ANNOTATION_REQUESTED_BY): "rita" },
            },
            "spec": spec,
        }))?;
        let requests: Api<DeletionRequest> = Api::all(self.people.rita.clone());
        let created = requests.create(&PostParams::default(), &request).await;
        created.map(drop).with_context(|| format!("rita cannot create DeletionRequest {name}"))
    }

    /// Writes an approval annotation for this digest under the given name.
    pub async fn approve(
        &self,
        by: &Client,
        name: &str,
        digest: &str,
        in_name_of: &str,
    ) -> kube::Result<()> {
        let key = format!("{}{in_name_of}", names::APPROVAL_PREFIX);
        let value = format!("{digest} {in_name_of}");
        let patch = json!({ "metadata": { "annotations": { key: value } } });
        let requests: Api<DeletionRequest> = Api::all(by.clone());
        requests.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
    }

    /// Reads the status of a request.
    pub async fn status(&self, name: &str) -> Result<DeletionRequestStatus> {
        let requests: Api<DeletionRequest> = Api::all(self.admin.clone());
        let request = requests.get(name).await;
        let request = request.with_context(|| format!("cannot read DeletionRequest {name}"))?;
        Ok(request.status.unwrap_or_default())
    }

    /// Waits until the status of a request meets a condition. `done` returns the progress.
    pub async fn until(
        &self,
        name: &str,
        what: &str,
        is_done: impl Fn(&DeletionRequestStatus) -> bool,
        mut done: impl FnMut(&DeletionRequestStatus) -> (usize, usize),
    ) -> Result<DeletionRequestStatus> {
        self.show
            .wait(what, async || {
                let status = self.status(name).await?;
                if is_done(&status) {
                    return Ok(Polled::Done(status));
                }
                let seen = describe(name, &status);
                if status.has_ended() {
                    return Ok(Polled::Failed(seen));
                }
                let (done, total) = done(&status);
                Ok(Polled::Pending(done, total, seen))
            })
            .await
    }

    /// Waits for the plan of a request and returns its digest.
    pub async fn planned(&self, name: &str) -> Result<(String, DeletionRequestStatus)> {
        let is_done = |s: &DeletionRequestStatus| {
            s.state == Some(RequestState::AwaitingApproval) && digest(s).is_some()
        };
        let status = self.until(name, "waiting for the plan", is_done, |_| (0, 1)).await?;
        Ok((digest(&status).unwrap_or_default(), status))
    }

    /// Waits until all targets are backed up and held.
    pub async fn held(&self, name: &str) -> Result<DeletionRequestStatus> {
        let is_done = |s: &DeletionRequestStatus| {
            s.retention.is_some() && phases(s, EntityPhase::Held) == self.five.len()
        };
        let backed_up = |s: &DeletionRequestStatus| {
            let all = s.plan.iter().flat_map(|p| &p.entities);
            (all.filter(|e| e.backup.is_some()).count(), self.five.len())
        };
        self.until(name, "sites backed up and held", is_done, backed_up).await
    }

    /// Waits until the five Sites are in this state.
    pub async fn wait_for_sites(&self, state: SiteState) -> Result<()> {
        let sites: Api<Site> = Api::all(self.admin.clone());
        let what = format!("the {} Sites are {state:?}", self.five.len());
        self.show
            .wait(&what, async || {
                let mut done = 0;
                let mut last = String::new();
                for name in &self.five {
                    let site = sites.get_opt(name).await?;
                    let seen = site.and_then(|s| s.status).and_then(|s| s.state);
                    if seen == Some(state) {
                        done += 1;
                    } else {
                        last = format!("Site {name}: {seen:?}");
                    }
                }
                let total = self.five.len();
                Ok(if done == total {
                    Polled::Done(())
                } else {
                    Polled::Pending(done, total, last)
                })
            })
            .await
    }

    /// Approves the plan as alice and bob.
    pub async fn approved_by_two(&self, name: &str, digest: &str) -> Result<()> {
        for (client, user) in [(&self.people.alice, "alice"), (&self.people.bob, "bob")] {
            let response = self.approve(client, name, digest, user).await;
            response.with_context(|| format!("{user} cannot approve DeletionRequest {name}"))?;
        }
        Ok(())
    }
}

/// Formats a plugin command for display, with quoting and line continuations.
fn display_command(args: &[&str]) -> String {
    let mut text = "kubectl reprieve".to_owned();
    let mut line = text.len();
    for arg in args {
        let arg = match arg.split_once('=') {
            Some((flag, text)) if text.contains(' ') => format!("{flag}={text:?}"),
            _ => (*arg).to_owned(),
        };
        if line + arg.len() > MAX_LINE_CHARS {
            text += " \\\n      ";
            line = 6;
        }
        text += &format!(" {arg}");
        line += 1 + arg.len();
    }
    text
}

pub(super) fn digest(status: &DeletionRequestStatus) -> Option<String> {
    status.plan.as_ref()?.digest.clone()
}

/// Counts the targets in this phase.
pub(super) fn phases(status: &DeletionRequestStatus, phase: EntityPhase) -> usize {
    status.plan.iter().flat_map(|p| &p.entities).filter(|e| e.phase == phase).count()
}

/// Summarizes a request in one line.
pub(super) fn describe(name: &str, status: &DeletionRequestStatus) -> String {
    let state = status.state.map_or("(no state)".to_owned(), |state| format!("{state:?}"));
    let message = status.message.clone().unwrap_or_default();
    let stalled = status.conditions.get(ConditionType::Stalled);
    let stalled = stalled.map(|c| format!(" (Stalled: {})", c.message)).unwrap_or_default();
    format!("DeletionRequest {name} {state}: {message}{stalled}")
}

/// Returns whether this admission policy denied the request with 403, and the error message.
pub(super) fn denied_by<T>(response: kube::Result<T>, policy: &str) -> (bool, String) {
    match response {
        Ok(_) => (false, "the request was allowed".to_owned()),
        Err(kube::Error::Api(status)) => {
            let by_guard = crate::guard::is_denied_by(&status.message, policy);
            (status.code == 403 && by_guard, status.message.clone())
        }
        Err(error) => (false, error.to_string()),
    }
}
