//! Answers the questions of the real planners from the simulated cluster, which has no Pods and no admission.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::cluster::Cluster;
use crate::cluster::Result;
use crate::cluster::objects::autoscalers::Autoscaler;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::journal::details::Details;
use crate::journal::facts::{Body, Version};
use crate::kinds::Reason;
use crate::restore::archive::Plan;
use crate::restore::gate::addresses::Holders;
use crate::restore::gate::facts::Tenant;
use crate::restore::job::Job;
use crate::restore::plan::reads::{Answer, Reads, Refusal, Source, Trial};
use crate::restore::removal::Neighbour;
use crate::restore::site::reader::Entries;
use crate::restore::site::restart::{Cause, Outdated};
use crate::restore::undo::changes;
use crate::restore::undo::changes::helm::{Period, Release};
use crate::restore::undo::changes::state::Workload;
use crate::store::RawEntry;

impl Cluster {
    pub fn objects_of(&self, site: &str) -> impl Iterator<Item = (&ObjectKey, &Value)> {
        self.objects.iter().filter(move |it| it.0.namespace.as_deref() == Some(site))
    }

    pub fn tenant(&self, site: &str) -> Tenant {
        Tenant::of(self.objects_of(site).filter_map(|(key, it)| Outline::of(key, it)))
    }

    pub fn body(&self, version: &Version) -> (Value, Details) {
        match &version.body {
            Body::Loaded(entry) => (entry.object.clone(), Details::default()),
            Body::Stored(_) => self.bodies[&version.position()].clone(),
        }
    }

    fn has_autoscaler(&self, key: &ObjectKey, replicas: Option<i64>) -> bool {
        let mut scalers = self.objects.iter().filter(|it| it.0.group == "autoscaling");
        scalers.any(|(own, it)| {
            own.namespace == key.namespace
                && replicas.is_some_and(|count| Autoscaler::of(it).scales(key, count))
        })
    }
}

#[async_trait]
impl changes::reads::Reads for Cluster {
    async fn live(&self, key: &ObjectKey) -> Result<Option<Value>> {
        Ok(self.objects.get(key).cloned())
    }

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Result<bool> {
        Ok(self.has_autoscaler(key, replicas))
    }

    async fn event(&self, version: &Version) -> Result<(Value, Details)> {
        Ok(self.body(version))
    }

    async fn workloads(&self, namespace: &str) -> Result<Vec<Workload>> {
        let workloads = self.objects_of(namespace).filter(|it| it.0.group == "apps");
        Ok(workloads.filter_map(|it| Workload::of(it.1)).collect())
    }

    async fn may_write(&self, _: &[&Workload], _: &ObjectKey) -> Result<bool> {
        Ok(false)
    }

    async fn helm_rollback(&self, _: &Release, _: Period) -> Result<Option<String>> {
        Ok(None)
    }
}

pub struct Simulated<'a> {
    pub cluster: &'a Cluster,
    pub job: &'a Job,
    pub plan: &'a Plan,
}

#[async_trait]
impl Reads for Simulated<'_> {
    async fn entries<'a>(&'a self) -> Answer<Entries<'a>> {
        Ok(Entries { job: self.job, index: self.plan.index.clone(), stored: None, position: 0 })
    }

    async fn live(&self, key: &ObjectKey) -> Answer<Option<Value>> {
        Ok(self.cluster.objects.get(key).cloned())
    }

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Answer<bool> {
        Ok(self.cluster.has_autoscaler(key, replicas))
    }

    async fn is_state(&self, _: &ObjectKey, _: &Value) -> Answer<bool> {
        Ok(false)
    }

    async fn opened_by(&self, _: &ObjectKey, _: &Value) -> Answer<Vec<ObjectKey>> {
        Ok(vec![])
    }

    async fn source(&self, _: RawEntry) -> Answer<Result<Source, String>> {
        unreachable!("nobody reviews a simulated plan")
    }

    async fn neighbours(
        &self,
        _: &BTreeSet<ObjectKey>,
    ) -> Answer<Result<Vec<Neighbour>, (Reason, String)>> {
        Ok(Ok(self
            .cluster
            .objects_of(&self.job.name)
            .filter_map(|it| Neighbour::of(it.1))
            .collect()))
    }

    async fn outdated(&self, _: &[Cause<'_>]) -> Answer<BTreeMap<ObjectKey, Outdated>> {
        Ok(BTreeMap::new())
    }

    async fn tenant(&self, _: &[&ObjectKey]) -> Answer<Tenant> {
        Ok(self.cluster.tenant(&self.job.name))
    }

    async fn routes(&self) -> Answer<(Arc<Holders>, BTreeSet<String>)> {
        let mut holders = Holders::default();
        self.cluster.objects.values().for_each(|it| holders.add(it));
        Ok((Arc::new(holders), [self.job.name.clone()].into()))
    }

    async fn refusal(&self, _: &ObjectKey, _: Trial<'_>) -> Answer<Option<Refusal>> {
        Ok(None)
    }
}
