//! The state of the circuit breaker. It is on a ClusterRole that the operator creates, so that no GitOps sync resets it.

use std::collections::HashSet;

use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::untyped;
use crate::cluster::client::error::Result;
use crate::kinds::format::{counted, listed};
use crate::kinds::{Command, Time, Timeline, UndoFlags, names};

const ANNOTATION: &str = "reprieve.dev/breaker";
/// A longer command would not fit into a chat message.
const MAX_COMMAND_BYTES: usize = 500;
/// How long a notification waits for the command.
const LOOKUP_SECONDS: i64 = 30;

/// The API version and name of the kinds whose deletion can be a hit.
pub const KINDS: [(&str, &str); 4] = [
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("v1", "PersistentVolumeClaim"),
    ("v1", "Secret"),
];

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
    /// How many Sites have been hit, also after the trip.
    pub count: usize,
    /// The Sites that this process has counted.
    #[serde(skip)]
    pub counted: HashSet<String>,
    #[serde(default)]
    pub frozen: bool,
    /// The times of the first and the last deletion that was a hit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hits: Option<(Time, Time)>,
    /// What reverses the deletions, once they have been looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// What the journal has about the hits of a trip.
#[derive(Clone, Debug)]
pub struct Accident {
    pub hits: (Time, Time),
    /// The ID and the start of each entry that has a hit.
    pub entries: Vec<(String, Time)>,
}

impl Trip {
    /// Returns the Sites that were hit, unless a restart has lost some of their names.
    pub fn hit_sites(&self) -> Option<HashSet<&str>> {
        let known = HashSet::from_iter(self.counted.iter().chain(&self.sites).map(String::as_str));
        (known.len() >= self.count).then_some(known)
    }

    /// Whether an earlier leader has found the entries, and no hit has followed. It knew more about the hits.
    pub fn has_inherited_command(&self) -> bool {
        self.counted.is_empty() && self.command.as_ref().is_some_and(|it| it != Timeline::COMMAND)
    }

    /// Takes the command from a lookup, unless that was for an earlier trip.
    pub fn explain(&mut self, accident: &Accident) {
        if self.hits.is_none_or(|(first, _)| first != accident.hits.0) {
            return;
        }
        let (ids, starts): (Vec<_>, Vec<_>) = accident.entries.iter().cloned().unzip();
        self.since = starts.into_iter().fold(self.since, Time::min);

        let undo = Command::UndoEntries { ids, site_ids: &[], flags: UndoFlags::default() };
        let command = Some(undo.to_string())
            .filter(|it| !accident.entries.is_empty() && it.len() <= MAX_COMMAND_BYTES);
        self.command = Some(command.unwrap_or_else(|| Timeline::COMMAND.to_owned()));
    }

    pub fn is_ready_to_send(&self, now: Time) -> bool {
        self.command.is_some() || now.seconds_since(self.time) >= LOOKUP_SECONDS
    }

    pub fn describe(&self) -> String {
        let time = self.time;
        let command = self.command.as_deref().unwrap_or(Timeline::COMMAND);
        let frozen = if self.frozen {
            ". Deletions are frozen until you run `kubectl reprieve unfreeze --reason TEXT`"
        } else {
            ""
        };
        let (count, sites) = (counted(self.count, "Site"), listed(&self.sites, self.sites.len()));
        format!(
            "the circuit breaker tripped at {time}. So far, {count} lost workloads, PVCs or \
             Secrets, starting with {sites}. To reverse that, run `{command}`. The timeline \
             shows any further damage{frozen}"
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
