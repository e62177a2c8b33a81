//! What the plan of one Site's changes knows at its start, and what it asks for when a decision depends on it.

use std::collections::HashMap;

use async_trait::async_trait;
use serde_json::Value;

use super::helm::{Period, Release};
use super::state::Workload;
use super::workloads;
use crate::cluster::Result;
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::transient::is_undoable;
use crate::hold::operated::Described;
use crate::journal::archives::Archives;
use crate::journal::details::Details;
use crate::journal::facts::Version;
use crate::kinds::{ObjectSelector, Time};
use crate::restore::archive::plan::is_selected;
use crate::restore::undo::fleet::Undo;
use crate::restore::undo::request::Request;
use crate::store::Identity;

pub struct Scope<'a> {
    pub site: &'a Identity,
    pub request: &'a Request,
    pub since: Time,
    /// Empty for all objects.
    pub include: &'a [ObjectSelector],
    pub exclude: &'a [ObjectSelector],
    pub volumes: &'a HashMap<String, Volume>,
    pub lost_namespaces: Vec<&'a String>,
    pub described: &'a [Described],
    pub reads: &'a dyn Reads,
}

impl Scope<'_> {
    pub fn is_selected(&self, key: &ObjectKey) -> bool {
        is_selected(self.include, self.exclude, key)
    }

    pub fn is_in_lost_namespace(&self, key: &ObjectKey) -> bool {
        key.home().is_some_and(|it| self.lost_namespaces.contains(&it))
    }

    /// Returns nothing for an object that is being deleted, or whose kind is unavailable.
    pub async fn live(&self, key: &ObjectKey) -> Result<Option<Value>> {
        if key.namespace.is_some() && self.is_in_lost_namespace(key) {
            return Ok(None);
        }

        let live = self.reads.live(key).await?;
        Ok(live.filter(|it| it["metadata"]["deletionTimestamp"].is_null() && is_undoable(key, it)))
    }

    pub async fn load(&self, version: &Version) -> Result<Value> {
        Ok(self.reads.event(version).await?.0)
    }
}

/// The cluster and the journal answer in the operator, and a model of them in the simulation.
#[async_trait]
pub trait Reads: Sync {
    async fn live(&self, key: &ObjectKey) -> Result<Option<Value>>;

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Result<bool>;

    /// Returns a version as the API server had it, and the details of its event.
    async fn event(&self, version: &Version) -> Result<(Value, Details)>;

    async fn workloads(&self, namespace: &str) -> Result<Vec<Workload>>;

    /// Whether the Pods of one of these workloads have the permission to change an object.
    async fn may_write(&self, workloads: &[&Workload], key: &ObjectKey) -> Result<bool>;

    /// Returns the command that takes Helm's record of a release back.
    async fn helm_rollback(&self, release: &Release, period: Period) -> Result<Option<String>>;
}

pub struct Cluster<'a> {
    pub undo: &'a Undo<'a>,
    pub archives: &'a Archives,
}

#[async_trait]
impl Reads for Cluster<'_> {
    async fn live(&self, key: &ObjectKey) -> Result<Option<Value>> {
        if self.undo.broken_kinds.contains(&key.qualified_kind()) {
            return Ok(None);
        }
        Ok(self.undo.ctx.read_object(key).await?.map(|(_, live)| live))
    }

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Result<bool> {
        is_autoscaled(&self.undo.ctx.bulk, key, replicas).await
    }

    async fn event(&self, version: &Version) -> Result<(Value, Details)> {
        self.archives.load_event(self.undo.store, version).await
    }

    async fn workloads(&self, namespace: &str) -> Result<Vec<Workload>> {
        workloads::list(self.undo.ctx, namespace).await
    }

    async fn may_write(&self, workloads: &[&Workload], key: &ObjectKey) -> Result<bool> {
        workloads::may_write(self.undo.ctx, workloads, key).await
    }

    async fn helm_rollback(&self, release: &Release, period: Period) -> Result<Option<String>> {
        release.rollback(self.undo.ctx, period).await
    }
}
