//! Applies manifests to a sandbox.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::sandbox::wait::WAIT_TIMEOUT;
use anyhow::{Context as _, Result};
use kube::api::{Api, DynamicObject, Patch, PatchParams, TypeMeta};
use kube::core::GroupVersionKind;
use kube::discovery::{ApiResource, Scope, pinned_kind};
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::Value;

/// The field manager for server-side apply.
const MANAGER: &str = "reprieve-sandbox";

/// Applies objects of any kind with server-side apply, and caches discovery.
pub(super) struct Applier {
    client: Client,
    kinds: HashMap<GroupVersionKind, (ApiResource, Scope)>,
}

impl Applier {
    pub fn new(client: Client) -> Self {
        Self { client, kinds: HashMap::new() }
    }

    pub async fn apply_all(&mut self, objects: Vec<Value>) -> Result<()> {
        for object in objects {
            self.apply(object).await?;
        }
        Ok(())
    }

    pub async fn apply(&mut self, object: Value) -> Result<()> {
        let object: DynamicObject =
            serde_json::from_value(object).context("invalid Kubernetes object")?;
        let TypeMeta { api_version, kind } =
            object.types.clone().context("the object has no kind")?;
        let name = object.meta().name.clone().context("the object has no name")?;
        let what = format!("cannot apply {kind} {name}");
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        let gvk = GroupVersionKind::gvk(group, version, &kind);

        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match self.try_apply(&gvk, &name, &object).await {
                Ok(()) => return Ok(()),
                // A CRD is established shortly before its kind is served.
                Err(error) if is_not_served(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Err(error) => return Err(error).context(what),
            }
        }
    }

    async fn try_apply(
        &mut self,
        gvk: &GroupVersionKind,
        name: &str,
        object: &DynamicObject,
    ) -> kube::Result<()> {
        let (resource, scope) = match self.kinds.get(gvk) {
            Some(known) => known.clone(),
            None => {
                let (resource, capabilities) = pinned_kind(&self.client, gvk).await?;
                let known = (resource, capabilities.scope);
                self.kinds.insert(gvk.clone(), known.clone());
                known
            }
        };
        let api: Api<DynamicObject> = match (scope, object.namespace()) {
            (Scope::Namespaced, namespace) => {
                let namespace = namespace.as_deref().unwrap_or("default");
                Api::namespaced_with(self.client.clone(), namespace, &resource)
            }
            (Scope::Cluster, _) => Api::all_with(self.client.clone(), &resource),
        };
        let params = PatchParams::apply(MANAGER).force();
        api.patch(name, &params, &Patch::Apply(object)).await.map(drop)
    }
}

fn is_not_served(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == 404,
        kube::Error::Discovery(_) => true,
        _ => false,
    }
}
