//! Finds the ClusterRoleBindings for the ServiceAccounts of each namespace.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::Client;
use serde_json::Value;
use tokio::sync::Mutex;

use super::pages::{Freshness, for_each};
use super::references::into_namespaces;
use super::untyped::api_kind;
use crate::cluster::client::error::{Error, Result};

/// How long the backups of a fleet share one list.
const MAX_AGE: Duration = Duration::from_secs(5);

type Names = Arc<HashMap<String, BTreeSet<String>>>;

#[derive(Debug, Default)]
pub struct Bindings(Mutex<Option<(Instant, Names)>>);

impl Bindings {
    pub async fn by_namespace(&self, client: &Client) -> Result<Names> {
        let mut cached = self.0.lock().await;
        if let Some((_, names)) = cached.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(names.clone());
        }
        let mut names: HashMap<String, BTreeSet<String>> = HashMap::new();
        let mut take = |binding: Value| {
            let name = binding["metadata"]["name"].as_str().unwrap_or_default();
            for target in into_namespaces(&binding["subjects"]) {
                names.entry(target.namespace).or_default().insert(name.to_owned());
            }
        };
        let kind = api_kind(
            "rbac.authorization.k8s.io/v1",
            "ClusterRoleBinding",
            "clusterrolebindings",
            false,
        );
        let listed = for_each(client, &kind, None, Freshness::Live, &mut take).await;
        listed.map_err(|error| Error::other("list the ClusterRoleBindings", error))?;
        Ok(cached.insert((Instant::now(), Arc::new(names))).1.clone())
    }
}
