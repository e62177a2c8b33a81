//! Finds the namespaces that Sites have lost.

use std::collections::HashMap;

use serde_json::Value;

use crate::cluster::objects::pages::{Freshness, for_each};
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{Site, Time};

/// The namespace controller sets this condition after it has gone through all kinds once.
const SWEPT: &str = "NamespaceContentRemaining";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Present,
    /// It was deleted at this time, but some of its objects are not in the journal yet.
    Emptying(Time),
    Emptied,
}

/// The state of each existing namespace, by its UID.
pub struct Namespaces(HashMap<String, State>);

impl Namespaces {
    pub async fn read(ctx: &Context) -> Result<Self> {
        let mut all = HashMap::new();
        let mut take = |live: Value| {
            let metadata = &live["metadata"];
            let mut conditions = live["status"]["conditions"].as_array().into_iter().flatten();
            let state = match serde_json::from_value(metadata["deletionTimestamp"].clone()) {
                Err(_) => State::Present,
                Ok(_) if conditions.any(|it| it["type"] == SWEPT) => State::Emptied,
                Ok(time) => State::Emptying(time),
            };
            all.insert(metadata["uid"].as_str().unwrap_or_default().to_owned(), state);
        };

        let kind = api_kind("v1", "Namespace", "namespaces", false);
        let listed = for_each(&ctx.client, &kind, None, Freshness::Live, &mut take).await;
        listed.map_err(|error| Error::other("list namespaces", error))?;
        Ok(Self(all))
    }

    /// Returns the namespaces that a Site has lost without a DeletionRequest, by name.
    pub fn lost_by(&self, site: &Site) -> HashMap<String, State> {
        let status = site.status.iter().filter(|it| it.deletion.is_none());
        status
            .flat_map(|it| &it.namespaces)
            .map(|it| (it.name.clone(), self.0.get(&it.uid).copied().unwrap_or(State::Emptied)))
            .filter(|(name, state)| {
                *state != State::Present && site.namespace_names().contains(name)
            })
            .collect()
    }
}
