//! Who asks which cluster, and how its refusals are told.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::MANAGER;
use super::view::reader::Reader;
use crate::cli::kubeconfig::Connection;
use crate::cluster::{During as _, Error};

/// Between two looks at what somebody waits for.
const PAUSE: Duration = Duration::from_millis(300);

/// The flags that every command has.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: Connection,
    /// How many seconds to wait for each answer of the cluster.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30)]
    request_timeout: u64,
}

impl Args {
    pub async fn open(&self) -> Result<Session> {
        let mut config = self.cluster.config("kubectl").await?;
        config.read_timeout = Some(Duration::from_secs(self.request_timeout));
        let client = Client::try_from(config)?;
        Ok(Session { client, reader: Reader::here() })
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

    pub async fn create<K>(&self, object: &K, doing: &str) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + serde::Serialize,
    {
        let params =
            PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        told(self.all::<K>().create(&params, object).await, doing)
    }

    /// Changes these fields of an object, and gives it as it is then.
    pub async fn change<K>(&self, name: &str, change: &Value, doing: &str) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let params =
            PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        told(self.all::<K>().patch(name, &params, &Patch::Merge(change)).await, doing)
    }

    /// Looks at an object until it is as wanted, or the time is over: then what was seen last.
    pub async fn until<K>(
        &self,
        name: &str,
        patience: Duration,
        mut wanted: impl FnMut(&K) -> bool,
    ) -> Result<K>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let begun = Instant::now();
        loop {
            let seen = told(self.all::<K>().get(name).await, &format!("look at {name}"))?;
            if wanted(&seen) || begun.elapsed() > patience {
                return Ok(seen);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The name by which the API server knows the caller.
    pub async fn user(&self) -> Result<String> {
        let answer = self.create(&SelfSubjectReview::default(), "ask who you are").await?;
        let user = answer.status.and_then(|status| status.user_info?.username);
        user.context("the API server does not say who you are")
    }
}

/// The result of a request, or what went wrong and who can do what about it. `doing` comes after "failed to".
pub fn told<T>(result: kube::Result<T>, doing: &str) -> Result<T> {
    advised(result.during(doing))
}

pub fn advised<T>(result: Result<T, Error>) -> Result<T> {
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
        bail!("{text}: Reprieve is not installed in this cluster, or in an older version");
    }
    Err(match missing_role(message) {
        Some((user, role)) if status.code == 403 => anyhow!(
            "{text}. An administrator gives you the right: kubectl create clusterrolebinding NAME --clusterrole={role} --user={user}"
        ),
        _ => anyhow!("{text}"),
    })
}

/// Who lacks which of our roles, by what the API server says of a request that RBAC refuses.
fn missing_role(message: &str) -> Option<(&str, &'static str)> {
    let user = message.split_once("User \"")?.1.split_once('"')?.0;
    let (verb, rest) = message.split_once(" cannot ")?.1.split_once(" resource \"")?;
    let resource = rest.split_once('"')?.0;
    let role = match (verb, resource) {
        ("get" | "list" | "watch", _) => "reprieve-viewer",
        (_, "deletionrequests") => "reprieve-requester",
        (_, "restores" | "restoredrills") => "reprieve-restorer",
        (_, "deletionpolicies") => "reprieve-policy-admin",
        _ => return None,
    };
    message.contains("reprieve.dev").then_some((user, role))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_lacks_a_role_hears_which() {
        let said = |verb: &str, what: &str, group: &str| {
            format!(
                "{what}.{group} is forbidden: User \"rita\" cannot {verb} resource \"{what}\" in API group \"{group}\" at the cluster scope"
            )
        };
        for (verb, what, role) in [
            ("list", "sites", "reprieve-viewer"),
            ("create", "deletionrequests", "reprieve-requester"),
            ("patch", "restores", "reprieve-restorer"),
        ] {
            assert_eq!(missing_role(&said(verb, what, "reprieve.dev")), Some(("rita", role)));
        }
        assert_eq!(missing_role(&said("list", "secrets", "")), None);
        assert_eq!(missing_role("it is full"), None);
    }
}
