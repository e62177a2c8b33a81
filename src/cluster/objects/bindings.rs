//! Finds the bindings outside each namespace that name its ServiceAccounts.

use std::collections::{BTreeSet, HashMap};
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

/// How long the backups of a fleet share one list.
const MAX_AGE: Duration = Duration::from_secs(5);
/// A list that takes long is shared for this multiple of its duration.
const AGE_FACTOR: u32 = 20;

type Names = Arc<HashMap<String, BTreeSet<ObjectKey>>>;

/// The last list, and when it expires.
#[derive(Debug, Default)]
pub struct Bindings(Mutex<Option<(Instant, Names)>>);

impl Bindings {
    pub async fn by_namespace(&self, client: &Client) -> Result<Names> {
        let mut cached = self.0.lock().await;
        if let Some((_, names)) = cached.as_ref().filter(|(end, _)| Instant::now() < *end) {
            return Ok(names.clone());
        }

        let started = Instant::now();
        let mut names: HashMap<String, BTreeSet<ObjectKey>> = HashMap::new();
        let mut take = |binding: Value| {
            let Some(key) = ObjectKey::of(&binding) else { return };
            for target in into_namespaces(&binding["subjects"]) {
                if key.namespace.as_ref() != Some(&target.namespace) {
                    names.entry(target.namespace).or_default().insert(key.clone());
                }
            }
        };
        for (kind, is_namespaced) in [("ClusterRoleBinding", false), ("RoleBinding", true)] {
            let plural = format!("{}s", kind.to_lowercase());
            let listed = api_kind("rbac.authorization.k8s.io/v1", kind, &plural, is_namespaced);
            let listed = for_each(client, &listed, None, Freshness::Live, &mut take).await;
            listed.map_err(|error| Error::other(format!("list the {kind}s"), error))?;
        }

        let end = Instant::now() + MAX_AGE.max(started.elapsed() * AGE_FACTOR);
        Ok(cached.insert((end, Arc::new(names))).1.clone())
    }
}
