//! The connection to the cluster, and advice for the API errors that it returns.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::MANAGER;
use super::view::health::Operator;
use super::view::reader::Reader;
use crate::cli::kubeconfig::Connection;
use crate::cli::times;
use crate::cluster::{During as _, Error, list_where};
use crate::guard::{Mode, policy};
use crate::kinds::names;

/// The delay between two reads while waiting for an object.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The global flags.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: Connection,
    /// Timeout for each response from the API server, in seconds or with a unit. 0 means no timeout.
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = times::seconds)]
    request_timeout: i64,
}

impl Args {
    pub async fn open(&self) -> Result<Session> {
        let mut config = self.cluster.config("kubectl").await?;
        config.read_timeout = Some(Duration::from_secs(self.request_timeout.unsigned_abs()))
            .filter(|it| !it.is_zero());
        let client = crate::cluster::client::connect::builder(config)?.build();
        Ok(Session { client, reader: Reader::from_environment() })
    }
}

pub struct Session {
    pub client: Client,
    pub reader: Reader,
}

impl Session {
    pub fn all<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = ()>,
    {
        Api::all(self.client.clone())
    }

    pub async fn create<K>(&self, object: &K, operation: &str) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + serde::Serialize,
    {
        let params =
            PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        with_operation(self.all::<K>().create(&params, object).await, operation)
    }

    /// Applies a merge patch and returns the updated object.
    pub async fn patch<K>(&self, name: &str, change: &Value, operation: &str) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let params =
            PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_operation(self.all::<K>().patch(name, &params, &Patch::Merge(change)).await, operation)
    }

    /// Polls an object until `wanted` is true or the timeout expires. Returns the last version read
    /// in both cases.
    pub async fn wait_until<K>(
        &self,
        name: &str,
        timeout: Duration,
        mut wanted: impl FnMut(&K) -> bool,
    ) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let start = Instant::now();
        loop {
            let seen = with_operation(self.all::<K>().get(name).await, &format!("read {name}"))?;
            if wanted(&seen) || start.elapsed() > timeout {
                return Ok(seen);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn list<K>(&self, wanted: impl Fn(&K) -> bool + Send + Sync) -> Result<Vec<K>>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        with_advice(list_where(&self.all(), &format!("list the {}s", K::kind(&())), wanted).await)
    }

    /// Reads one of the operator's Leases, if it exists and the user may read it.
    pub async fn lease(&self, name: &str) -> Option<Lease> {
        Api::namespaced(self.client.clone(), names::OPERATOR_NAMESPACE).get(name).await.ok()
    }

    /// Returns a sentence if the operator's Lease shows that no operator is running.
    pub async fn operator_down(&self) -> Option<String> {
        let operator = Operator::of(&self.lease(names::LEASE).await?)?;
        let reader = self.reader.refreshed();
        operator.is_down(reader.now).then(|| {
            format!(
                "The operator has been down since {}. See docs/runbooks/operator-down.md",
                reader.time(operator.renewed)
            )
        })
    }

    /// Returns the mode of the installed guard, unless there is none or the user may not read it.
    pub async fn guard_mode(&self) -> Option<Mode> {
        let bindings = self.all::<ValidatingAdmissionPolicyBinding>();
        if bindings.get_opt(policy::WARN_NAMESPACES).await.ok()?.is_some() {
            return Some(Mode::Warn);
        }
        bindings.get(policy::DELETE_NAMESPACES).await.ok().map(|_| Mode::Enforce)
    }

    /// Returns the caller's authenticated user name.
    pub async fn user(&self) -> Result<String> {
        let review = self.create(&SelfSubjectReview::default(), "look up your user name").await?;
        let user = review.status.and_then(|status| status.user_info?.username);
        user.context("the API server did not return your user name")
    }
}

/// Adds context and advice to an API error. `operation` completes the phrase "failed to".
pub fn with_operation<T>(result: kube::Result<T>, operation: &str) -> Result<T> {
    with_advice(result.during(operation))
}

pub fn with_advice<T>(result: Result<T, Error>) -> Result<T> {
    let error = match result {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let text = error.to_string();
    let Some(status) = error.status() else { bail!("{text}") };
    let message = &status.message;
    if status.code == 404
        && (message.contains("page not found") || message.contains("requested resource"))
    {
        bail!("{text}. Reprieve is not installed in this cluster");
    }
    Err(match missing_role(message) {
        Some((user, role)) if status.code == 403 => anyhow!(
            "{text}. An administrator can grant the permission with: kubectl create \
             clusterrolebinding NAME --clusterrole={role} --user={user}"
        ),
        _ => anyhow!("{text}"),
    })
}

/// Returns the user and the Reprieve ClusterRole that they lack, given an RBAC denial from the API
/// server.
fn missing_role(message: &str) -> Option<(&str, &'static str)> {
    let user = message.split_once("User \"")?.1.split_once('"')?.0;
    let (verb, rest) = message.split_once(" cannot ")?.1.split_once(" resource \"")?;
    let resource = rest.split_once('"')?.0;
    let role = match (verb, resource) {
        ("get" | "list" | "watch", _) => "reprieve-viewer",
        (_, "deletionrequests") => "reprieve-requester",
        (_, "backups" | "restores" | "restoredrills") => "reprieve-restorer",
        (_, "sites") => "reprieve-site-admin",
        (_, "deletionpolicies") => "reprieve-policy-admin",
        _ => return None,
    };
    message.contains("reprieve.dev").then_some((user, role))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rbac_denials_map_to_the_missing_role() {
        let denial = |verb: &str, resource: &str, group: &str| {
            format!(
                "{resource}.{group} is forbidden: User \"rita\" cannot {verb} resource \"{resource}\" in API group \"{group}\" at the cluster scope"
            )
        };
        for (verb, resource, role) in [
            ("list", "sites", "reprieve-viewer"),
            ("create", "deletionrequests", "reprieve-requester"),
            ("patch", "restores", "reprieve-restorer"),
            ("create", "backups", "reprieve-restorer"),
        ] {
            assert_eq!(missing_role(&denial(verb, resource, "reprieve.dev")), Some(("rita", role)));
        }
        assert_eq!(missing_role(&denial("list", "secrets", "")), None);
        assert_eq!(missing_role("quota exceeded"), None);
    }
}
