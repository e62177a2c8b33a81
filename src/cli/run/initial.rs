//! Creates the drill and the policy of a first installation. Helm cannot install a CRD and its
//! objects together, so the chart passes them to the operator.

use std::time::Duration;

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{Context, During, Error, Result, Shutdown};
use crate::kinds::{DeletionPolicy, RestoreDrill, names};
use crate::store::Store;

const NAME: &str = "initial-objects";
const RETRY: Duration = Duration::from_secs(10);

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

/// Ends when an object with that name exists.
pub async fn create(ctx: Context, store: Store, initial: Option<Box<Initial>>, down: Shutdown) {
    let Some(initial) = initial else { return };
    let work = async {
        loop {
            let error = attempt(&ctx, &store, &initial).await.err();
            ctx.failures().record(NAME, &initial.resource.kind, error.as_ref());
            if error.is_none() {
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = down.wait() => {}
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
