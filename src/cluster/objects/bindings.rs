//! Finds the bindings outside each namespace that name its ServiceAccounts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::Client;
use serde_json::Value;
use tokio::sync::Mutex;

use super::key::ObjectKey;
use super::pages::{Freshness, for_each};
use super::references::into_namespaces;
use super::untyped::api_kind;
use crate::cluster::client::error::{Error, Result};

/// A list that takes long is shared for this multiple of its duration.
const AGE_FACTOR: u32 = 20;

/// The ClusterRoleBindings come with their objects.
pub type ByNamespace = HashMap<String, BTreeMap<ObjectKey, Option<Arc<Value>>>>;

#[derive(Debug)]
struct Listed {
    started: Instant,
    took: Duration,
    all: Arc<ByNamespace>,
}

#[derive(Debug, Default)]
pub struct Bindings(Mutex<Option<Listed>>);

impl Bindings {
    pub async fn by_namespace(
        &self,
        client: &Client,
        max_age: Duration,
    ) -> Result<Arc<ByNamespace>> {
        let asked = Instant::now();
        let mut cached = self.0.lock().await;
        if let Some(last) = cached.as_ref()
            && asked <= last.started + max_age.max(last.took * AGE_FACTOR)
        {
            return Ok(last.all.clone());
        }

        let started = Instant::now();
        let mut all = ByNamespace::new();
        let mut take = |mut binding: Value| {
            let Some(key) = ObjectKey::of(&binding) else { return };
            let targets = into_namespaces(&binding["subjects"]);
            binding["metadata"]["managedFields"].take();
            let object = key.namespace.is_none().then(|| Arc::new(binding));

            for target in targets {
                if key.namespace.as_ref() != Some(&target.namespace) {
                    all.entry(target.namespace).or_default().insert(key.clone(), object.clone());
                }
            }
        };
        for (kind, is_namespaced) in [("ClusterRoleBinding", false), ("RoleBinding", true)] {
            let plural = format!("{}s", kind.to_lowercase());
            let listed = api_kind("rbac.authorization.k8s.io/v1", kind, &plural, is_namespaced);
            let listed = for_each(client, &listed, None, Freshness::Live, &mut take).await;
            listed.map_err(|error| Error::other(format!("list the {kind}s"), error))?;
        }

        let listed = Listed { started, took: started.elapsed(), all: Arc::new(all) };
        Ok(cached.insert(listed).all.clone())
    }
}
