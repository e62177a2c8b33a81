//! Finds the namespaces that Sites have lost.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{Freshness, for_each, in_namespaces};
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{Site, Time, names};

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Present,
    /// It was deleted at this time, but some of its objects may not be in the journal yet.
    Emptying(Time),
    Emptied,
    /// Another namespace has its name, and has not opted in to the Site.
    Replaced,
}

#[derive(Default)]
pub struct Namespaces {
    /// The state of each existing namespace, by its UID.
    states: HashMap<String, State>,
    /// The Site that each namespace in use belongs to or opts in to, by the namespace's name.
    sites: HashMap<String, Option<String>>,
}

impl Namespaces {
    pub async fn read(ctx: &Context) -> Result<Self> {
        let mut states = HashMap::new();
        let mut sites = HashMap::new();
        let mut take = |live: Value| {
            let metadata = &live["metadata"];
            let deleted = serde_json::from_value(metadata["deletionTimestamp"].clone());
            let state = deleted.map_or(State::Present, State::Emptying);
            states.insert(metadata["uid"].as_str().unwrap_or_default().to_owned(), state);

            if state == State::Present {
                let owner = metadata["labels"][names::LABEL_SITE].as_str();
                let site = owner.or(metadata["annotations"][names::ANNOTATION_ADOPT].as_str());
                let name = metadata["name"].as_str().unwrap_or_default();
                sites.insert(name.to_owned(), site.map(str::to_owned));
            }
        };

        let kind = api_kind("v1", "Namespace", "namespaces", false);
        let listed = for_each(&ctx.client, &kind, None, Freshness::Live, &mut take).await;
        listed.map_err(|error| Error::other("list namespaces", error))?;
        Ok(Self { states, sites })
    }

    /// Looks into the Site's terminating namespaces. Their conditions prove nothing, because
    /// Kubernetes sets them when it has deleted only the Pods.
    pub async fn find_emptied(&mut self, ctx: &Context, site: &Site) -> Result<()> {
        let Some(status) = site.status.as_ref().filter(|it| it.deletion.is_none()) else {
            return Ok(());
        };
        for namespace in &status.namespaces {
            if let Some(state @ State::Emptying(_)) = self.states.get_mut(&namespace.uid)
                && is_emptied(ctx, &namespace.name).await?
            {
                *state = State::Emptied;
            }
        }
        Ok(())
    }

    /// Returns the namespaces that a Site has lost without a DeletionRequest, by name.
    pub fn lost_by(&self, site: &Site) -> HashMap<String, State> {
        let of_missing = |name: &String| match self.sites.get(name) {
            Some(owner) if *owner != site.metadata.name => State::Replaced,
            _ => State::Emptied,
        };
        let status = site.status.iter().filter(|it| it.deletion.is_none());
        status
            .flat_map(|it| &it.namespaces)
            .map(|it| {
                (it.name.clone(), self.states.get(&it.uid).copied().unwrap_or(of_missing(&it.name)))
            })
            .filter(|(name, state)| {
                *state != State::Present && site.namespace_names().contains(name)
            })
            .collect()
    }
}

/// Whether everything is deleted, apart from the Apps that the guard keeps. A kind that cannot be
/// listed may still have objects.
async fn is_emptied(ctx: &Context, namespace: &str) -> Result<bool> {
    let served = ctx.available_kinds(KINDS_MAX_AGE).await?;
    let kinds: Vec<_> =
        served.namespaced_data().filter(|it| it.resource.group != names::GROUP).collect();
    let namespaces = BTreeSet::from([namespace.to_owned()]);
    let remains = |live: Value| {
        live["metadata"]["deletionTimestamp"].is_null()
            && ObjectKey::of(&live).is_some_and(|key| is_undoable(&key, &live))
    };

    for kind in kinds {
        let listed = in_namespaces(&ctx.client, kind, &namespaces, remains).await;
        if listed.ok().is_none_or(|all| all.contains(&true)) {
            return Ok(false);
        }
    }
    Ok(true)
}
