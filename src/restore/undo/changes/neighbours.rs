//! Remembers the workloads of a Site, for the namespaces in which an undo needs them.

use std::collections::HashMap;

use super::reads::Scope;
use super::state::Workload;
use crate::cluster::Result;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::Version;

pub struct Workloads<'a> {
    pub scope: &'a Scope<'a>,
    pub deleted: &'a [Version],
    by_namespace: HashMap<String, Vec<Workload>>,
}

impl<'a> Workloads<'a> {
    pub fn new(scope: &'a Scope<'a>, deleted: &'a [Version]) -> Self {
        Self { scope, deleted, by_namespace: HashMap::new() }
    }

    /// Returns those in the namespace of an object, including the deleted ones.
    pub async fn beside(&mut self, key: &ObjectKey) -> Result<&[Workload]> {
        let Some(namespace) = &key.namespace else { return Ok(&[]) };
        if !self.by_namespace.contains_key(namespace) {
            let all = self.read(namespace).await?;
            self.by_namespace.insert(namespace.clone(), all);
        }
        Ok(&self.by_namespace[namespace])
    }

    async fn read(&self, namespace: &String) -> Result<Vec<Workload>> {
        let mut all = self.scope.reads.workloads(namespace).await?;
        for deleted in self.deleted {
            if deleted.key.group == "apps" && deleted.key.namespace.as_ref() == Some(namespace) {
                all.extend(Workload::of(&self.scope.load(deleted).await?));
            }
        }
        Ok(all)
    }
}
