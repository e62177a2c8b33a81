//! Creates the drill and the policy of a first installation. Helm cannot install a CRD and its
//! objects together, so the chart passes them to the operator.

use std::time::Duration;

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::health::Readiness;
use crate::cluster::runtime::background::DONE;
use crate::cluster::{Context, During, Error, Loop, Result, Shutdown, repeat};
use crate::kinds::{DeletionPolicy, RestoreDrill, names};
use crate::store::Store;

const RETRY: Duration = Duration::from_secs(10);
pub const BUILT_IN_POLICY: &str =
    r#"{"metadata":{"name":"default"},"spec":{"environment":"Production"}}"#;

/// An object to create if none has its name.
#[derive(Clone, Debug)]
pub struct Initial {
    resource: ApiResource,
    name: String,
    /// The object without defaults, so that the manager owns only the fields that were given.
    object: Value,
    manager: &'static str,
}

/// Helm takes the drill over in the first upgrade. With another manager, its changes would conflict.
pub fn parse_drill(text: &str) -> Result<Box<Initial>, String> {
    parse::<RestoreDrill>(text, "helm")
}

/// Helm never manages the policy, so that no upgrade or rollback can weaken it.
pub fn parse_policy(text: &str) -> Result<Box<Initial>, String> {
    parse::<DeletionPolicy>(text, names::FIELD_MANAGER)
}

fn parse<K>(text: &str, manager: &'static str) -> Result<Box<Initial>, String>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    let resource = ApiResource::erase::<K>(&());
    let kind = &resource.kind;
    let invalid = |error| format!("expected a {kind} as JSON: {error}");

    let fields = serde_json::from_str(text).map_err(invalid)?;
    let mut object = Value::Object(fields);
    let name = K::deserialize(&object).map_err(invalid)?.meta().name.clone();
    let name = name.ok_or_else(|| format!("the {kind} has no metadata.name"))?;

    object["apiVersion"] = json!(resource.api_version);
    object["kind"] = json!(kind);
    Ok(Box::new(Initial { resource, name, object, manager }))
}

impl Initial {
    /// Fails if the object is missing, and the API server would refuse to create it.
    pub async fn check(&self, client: &Client) -> Result<()> {
        let api = Api::<DynamicObject>::all_with(client.clone(), &self.resource);
        let operation = format!("create {} {}", self.resource.kind, self.name);
        if api.get_opt(&self.name).await.during(&operation)?.is_some() {
            return Ok(());
        }

        let params = PatchParams::apply(self.manager).dry_run();
        api.patch(&self.name, &params, &Patch::Apply(&self.object))
            .await
            .during(operation)
            .map(drop)
    }
}

pub async fn create(
    ctx: Context,
    store: Store,
    missing: Vec<Initial>,
    ready: Readiness,
    down: Shutdown,
) {
    tokio::select! {
        () = ready.wait_until_installed() => {}
        () = down.clone().wait() => return,
    }
    repeat(ctx.clone(), Creation { ctx, store, missing }, down).await;
}

struct Creation {
    ctx: Context,
    store: Store,
    /// An object leaves this list once one with its name exists, and is not created again.
    missing: Vec<Initial>,
}

impl Loop for Creation {
    const NAME: &str = "initial-objects";

    async fn reconcile(&mut self) -> Result<Duration> {
        for initial in self.missing.clone() {
            let kind = &initial.resource.kind;
            let error = attempt(&self.ctx, &self.store, &initial).await.err();
            self.ctx.failures().record(Self::NAME, kind, error.as_ref());
            self.missing.retain(|it| error.is_some() || it.resource.kind != *kind);
        }
        Ok(if self.missing.is_empty() { DONE } else { RETRY })
    }
}

async fn attempt(ctx: &Context, store: &Store, initial: &Initial) -> Result<()> {
    let Initial { resource, name, object, manager } = initial;
    let api = Api::<DynamicObject>::all_with(ctx.client.clone(), resource);
    let mut operation = format!("create {} {name}", resource.kind);

    if api.get_opt(name).await.during(&operation)?.is_some() {
        return Ok(());
    }

    // A restore never changes an existing policy, so a new one would displace the stored one.
    let mut object = object.clone();
    if resource.kind == DeletionPolicy::kind(&()) {
        let stored =
            store.last_policy(name).await.map_err(|error| Error::other(&operation, error))?;
        if let Some(stored) = stored {
            object["spec"] = json!(stored.spec);
            operation +=
                " from the backup store (`kubectl reprieve init` prints a command for that)";
        }
    }

    let params = PatchParams::apply(manager);
    api.patch(name, &params, &Patch::Apply(object)).await.during(operation).map(drop)
}
