//! The state of the circuit breaker. It is on a ClusterRole that the operator creates, so that no GitOps sync resets it.

use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::untyped;
use crate::cluster::client::error::Result;
use crate::kinds::format::{counted, listed};
use crate::kinds::{Time, names};

const ANNOTATION: &str = "reprieve.dev/breaker";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BreakerState {
    pub trip: Option<Trip>,
    pub paused_until: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trip {
    pub time: Time,
    /// The time from which to undo.
    pub since: Time,
    /// The first Sites that were hit.
    pub sites: Vec<String>,
    /// How many Sites were hit until the trip.
    pub count: usize,
    #[serde(default)]
    pub frozen: bool,
}

impl Trip {
    pub fn describe(&self) -> String {
        let Self { time, since, .. } = self;
        let frozen = if self.frozen {
            ". Deletions are frozen until you run `kubectl reprieve unfreeze --reason TEXT`"
        } else {
            ""
        };
        let (count, sites) = (counted(self.count, "Site"), listed(&self.sites, self.sites.len()));
        format!(
            "the circuit breaker tripped at {time}, because {count} lost workloads, PVCs or Secrets, starting with {sites}. To reverse that, run `kubectl reprieve undo --since {since}`{frozen}"
        )
    }
}

impl BreakerState {
    pub fn is_frozen(&self) -> bool {
        self.trip.as_ref().is_some_and(|it| it.frozen)
    }

    /// Returns the ClusterRole, without its rules.
    pub fn role(&self) -> Value {
        let metadata = json!({ "name": names::BREAKER, "annotations": { (ANNOTATION): json!(self).to_string() } });
        json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata })
    }

    /// Returns `None` if the breaker has never been on.
    pub async fn read(client: &Client) -> Result<Option<Self>> {
        let live = untyped::read(client, &Self::default().role()).await?;
        Ok(live.map(|it| {
            serde_json::from_str(
                it["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default(),
            )
            .unwrap_or_default()
        }))
    }
}

/// Reads whether a freeze is in force, for steps that delete data.
pub async fn is_frozen(client: &Client) -> Result<bool> {
    Ok(BreakerState::read(client).await?.is_some_and(|it| it.is_frozen()))
}
