//! Shows an error that repeats in the condition `Reconciled` of its object.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use kube::api::{ApiResource, DynamicObject};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

use super::context::Context;
use crate::cluster::client::error::{During, Result};
use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::client::write::patch_status_if_unchanged;
use crate::kinds::{
    App, Backup, Condition, ConditionStatus, ConditionType, Conditions, DeletionPolicy,
    DeletionRequest, Reason, Restore, RestoreDrill, Site,
};

/// Each write causes another reconcile, whose error may have another text.
const MIN_INTERVAL: Duration = Duration::from_secs(30);

/// A kind whose status has conditions.
pub trait HasConditions: Resource<DynamicType = ()> + Clone + Debug {
    /// The controller whose errors the condition shows. Others may watch the kind too.
    const CONTROLLER: &str;

    fn condition(&self, type_: ConditionType) -> Option<&Condition>;
}

macro_rules! has_conditions {
    ($($kind:ident: $controller:literal,)+) => {$(
        impl HasConditions for $kind {
            const CONTROLLER: &str = $controller;

            fn condition(&self, type_: ConditionType) -> Option<&Condition> {
                self.status.as_ref()?.conditions.get(type_)
            }
        }
    )+};
}

has_conditions! {
    App: "app",
    Backup: "backup",
    DeletionPolicy: "policy",
    DeletionRequest: "deletion",
    Restore: "restore",
    RestoreDrill: "drill",
    Site: "site",
}

/// When the condition was last set on each object. The cached object may not show it yet.
#[derive(Default)]
pub struct ErrorConditions(Mutex<HashMap<String, Instant>>);

impl ErrorConditions {
    pub async fn set(&self, ctx: &Context, key: &str, object: &impl HasConditions, cause: &str) {
        if self.0.lock().get(key).is_some_and(|last| last.elapsed() < MIN_INTERVAL) {
            return;
        }
        self.0.lock().insert(key.to_owned(), Instant::now());
        if let Err(error) = write(ctx, object, Some(cause)).await {
            tracing::debug!(key, "cannot show an error in the object's status: {error}");
        }
    }

    pub async fn unset(&self, ctx: &Context, key: &str, object: &impl HasConditions) -> Result<()> {
        if object.condition(ConditionType::Reconciled).is_some() || self.0.lock().contains_key(key)
        {
            write(ctx, object, None).await?;
            self.forget(key);
        }
        Ok(())
    }

    pub fn forget(&self, key: &str) {
        self.0.lock().remove(key);
    }
}

/// Reads the object again, because the reconcile may have changed its other conditions.
async fn write<K: HasConditions>(ctx: &Context, object: &K, cause: Option<&str>) -> Result<()> {
    let operation = "update the condition Reconciled";
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = match object.namespace() {
        Some(namespace) => Api::namespaced_with(ctx.once.clone(), &namespace, &resource),
        None => Api::all_with(ctx.once.clone(), &resource),
    };
    let live = api.get_opt(&object.name_any()).await.during(operation)?;
    let Some(live) = live.filter(|it| it.uid() == object.uid()) else { return Ok(()) };

    let old: Vec<Condition> =
        serde_json::from_value(live.data["status"]["conditions"].clone()).unwrap_or_default();
    let mut new = old.clone();
    match cause {
        None => new.unset(ConditionType::Reconciled),
        Some(cause) => new.set(
            ConditionType::Reconciled,
            ConditionStatus::False,
            Reason::ReconcileFailed,
            cause,
            live.metadata.generation,
            ctx.now(),
        ),
    }

    if new != old {
        let status = json!({ "conditions": new });
        patch_status_if_unchanged(&api, &ObjectVersion::of(&live), status, operation).await?;
    }
    Ok(())
}
