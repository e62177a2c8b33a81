//! Answers the planner's questions from the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use tokio::sync::OnceCell;

use super::planner::Planner;
use super::reads::{Answer, Observed, Reads, Refusal, Source, Trial};
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::restore::gate::addresses::Holders;

use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;

use crate::cluster::objects::managers;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::{describe, is_conflict};
use crate::kinds::{Reason, Site};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::gate::facts::Tenant;
use crate::restore::gate::observe::tenant;
use crate::restore::job::Job;
use crate::restore::objects::outcome::is_transient;
use crate::restore::objects::volumes::without_data;
use crate::restore::objects::{ObjectWriter, WriteError};
use crate::restore::removal::Neighbour;
use crate::restore::site::attempt::{AttemptProgress, Interrupted};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::reader::Entries;
use crate::restore::site::restart::{Cause, Outdated};
use crate::restore::undo::changes::state::{self, Workload};
use crate::restore::undo::changes::workloads;
use crate::restore::volume::decide::{Chosen, predict};
use crate::restore::volume::wording::later_volumes;
use crate::store::RawEntry;

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);

pub struct Live<'a> {
    pub context: &'a RestoreContext,
    pub writer: &'a ObjectWriter<'a>,
    pub job: &'a Job,
    pub plan: &'a Plan,
    /// A drill has none.
    pub site: Option<&'a Site>,
    workloads: OnceCell<Vec<Workload>>,
}

impl<'a> Live<'a> {
    pub fn new(
        context: &'a RestoreContext,
        writer: &'a ObjectWriter<'a>,
        job: &'a Job,
        plan: &'a Plan,
        site: Option<&'a Site>,
    ) -> Self {
        Self { context, writer, job, plan, site, workloads: OnceCell::new() }
    }

    pub fn planner(&'a self, observed: &'a Observed, progress: &'a AttemptProgress) -> Planner<'a> {
        Planner {
            rules: &self.context.rules,
            include: &self.context.selection.include,
            job: self.job,
            plan: self.plan,
            observed,
            written: &progress.overwritten,
            swaps: &progress.swaps,
            reads: self,
        }
    }

    /// Returns the kind of an archived object, if the cluster serves it.
    pub fn kind_of(&self, key: &ObjectKey) -> Option<&Kind> {
        self.writer.kind(&self.plan.item(key)?.api_version, key).ok()
    }

    /// Returns the live and the archived workloads of the namespaces that have PVCs with data.
    pub(super) async fn workloads_with_data(&self) -> Answer<&Vec<Workload>> {
        let read = || async {
            let claims = self.plan.items().filter(|(_, item)| item.data_name().is_some());
            let mut all = vec![];
            for namespace in BTreeSet::from_iter(claims.flat_map(|it| &it.0.namespace)) {
                all.extend(workloads::list(&self.context.cluster, namespace).await?);
            }
            let mut entries = self.entries().await?;
            while let Some(entry) = entries.next().await? {
                if entry.key.group == "apps" {
                    all.extend(Workload::of(&entry.object()));
                }
            }
            Answer::Ok(all)
        };
        self.workloads.get_or_try_init(read).await
    }

    async fn list_all(&self, namespaces: &BTreeSet<String>) -> Result<Vec<Neighbour>, String> {
        let cluster = &self.context.cluster;
        let served = cluster.kinds(KINDS_MAX_AGE).await.map_err(|it| it.to_string())?;

        let mut all = vec![];
        for kind in Vec::from_iter(served.namespaced_data()) {
            let listed = in_namespaces(&cluster.client, kind, namespaces, |it| Neighbour::of(&it));
            all.extend(listed.await.map_err(|it| it.to_string())?.into_iter().flatten());
        }
        Ok(all)
    }
}

/// Turns the error of a write into a refusal, unless a retry can help.
pub fn refusal_of(error: kube::Error) -> Answer<Refusal> {
    // The webhook may be among the deleted objects, which come back only after this step.
    let is_webhook_down =
        matches!(&error, kube::Error::Api(it) if it.message.contains("failed calling webhook"));
    if is_transient(&error) && !is_webhook_down {
        return Err(error.into());
    }

    let is_invalid = matches!(&error, kube::Error::Api(it) if it.code == 422
        && ["immutable", "may not change", "cannot change", "are forbidden"].iter().any(|words| it.message.contains(words)));
    Ok(Refusal { why: describe(&error), is_invalid })
}

#[async_trait]
impl Reads for Live<'_> {
    async fn entries<'a>(&'a self) -> Answer<Entries<'a>> {
        self.context.open(self.job, self.plan).await
    }

    async fn live(&self, key: &ObjectKey) -> Answer<Option<Value>> {
        let Some(item) = self.plan.item(key) else {
            return Ok(self.context.cluster.read_object(key).await?.map(|(_, live)| live));
        };
        let Ok(kind) = self.writer.kind(&item.api_version, key) else { return Ok(None) };
        Ok(self.writer.read(kind, key).await?)
    }

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Answer<bool> {
        Ok(is_autoscaled(self.writer.client, key, replicas).await?)
    }

    async fn is_state(&self, key: &ObjectKey, live: &Value) -> Answer<bool> {
        let is_declared = self.job.follow_up.state.contains(key);
        let may_be = key.is("", "ConfigMap")
            && managers::entries(live).any(|it| managers::program(it).is_some());
        let Some(namespace) = key.namespace.as_ref().filter(|_| may_be && !is_declared) else {
            return Ok(is_declared);
        };

        let all = workloads::list(&self.context.cluster, namespace).await?;
        let its = Vec::from_iter(all.iter().filter(|it| it.tie_to(key, live).is_some()));
        let is_writable = workloads::may_write(&self.context.cluster, &its, key).await?;
        let facts =
            state::Facts { key, earlier: live, current: live, workloads: &its, is_writable };
        Ok(!facts.recorders().is_empty())
    }

    async fn opened_by(&self, key: &ObjectKey, secret: &Value) -> Answer<Vec<ObjectKey>> {
        let with_data = self.plan.items().filter(|(_, item)| item.data_name().is_some());
        let mut claims = Vec::from_iter(with_data.map(|(key, _)| key.clone()));
        if claims.is_empty() {
            return Ok(claims);
        }

        let all = self.workloads_with_data().await?;
        claims.retain(|claim| {
            all.iter().any(|it| it.has_claim(claim) && it.has_password(key, secret))
        });
        Ok(claims)
    }

    async fn source(&self, claim: RawEntry) -> Answer<Result<Source, String>> {
        let key = claim.key.clone();
        let empty = Source { result: without_data(&key), is_older: false };
        let Some(item) = self.plan.item(&key) else { return Ok(Ok(empty)) };
        let desired = DesiredObject::new(item, claim, &self.plan.name);
        let body = desired.body(&self.context.restore);

        match self.writer.observe_claim(self.plan, &desired, &body).await {
            Ok(Some(facts)) => {
                Ok(predict(&facts).map_err(|(_, why)| why).map(|Chosen { result, .. }| {
                    let has_later = !later_volumes(&facts, result.volume.as_ref()).is_empty();
                    Source { is_older: result.source.is_saved() && has_later, result }
                }))
            }
            Ok(None) => Ok(Ok(empty)),
            Err(WriteError::Failed(_, why)) => Ok(Err(why)),
            Err(WriteError::Retry(reason, why)) => Err(Interrupted::Waiting(reason, why)),
        }
    }

    async fn neighbours(
        &self,
        wanted: &BTreeSet<ObjectKey>,
    ) -> Answer<Result<Vec<Neighbour>, (Reason, String)>> {
        if let Some(ban) = self.context.ban_on_removals(self.job).await? {
            return Ok(Err(ban));
        }

        let namespaces = wanted.iter().filter_map(|it| it.namespace.clone()).collect();
        let unknown = |why| (Reason::DiscoveryFailed, format!("its dependents are unknown: {why}"));
        Ok(self.list_all(&namespaces).await.map_err(unknown))
    }

    async fn outdated(&self, causes: &[Cause<'_>]) -> Answer<BTreeMap<ObjectKey, Outdated>> {
        self.context.find_outdated(causes).await
    }

    async fn tenant(&self, touched: &[&ObjectKey]) -> Answer<Tenant> {
        let Some(site) = self.site else { return Ok(Tenant::default()) };
        Ok(tenant(&self.context.cluster, site, touched).await?)
    }

    async fn routes(&self) -> Answer<(Arc<Holders>, BTreeSet<String>)> {
        let Some(site) = self.site else { return Ok(Default::default()) };
        let RestoreContext { addresses, cluster, created, .. } = self.context;
        let holders = Box::pin(addresses.holders(cluster, &created.to_string())).await?;
        Ok((holders, site.namespace_names().into_iter().collect()))
    }

    async fn refusal(&self, key: &ObjectKey, trial: Trial<'_>) -> Answer<Option<Refusal>> {
        let tried = match trial {
            Trial::Overwrite { target, live } => {
                let Some(kind) = self.kind_of(key) else { return Ok(None) };
                self.writer.overwrite(kind, key, target, live, true).await.map(drop)
            }
            Trial::Restart { uid } => self.context.roll(key, uid, self.context.created, true).await,
            Trial::Remove { live } => {
                let error = self.context.delete_added(key, live, true).await.err();
                let error = error.filter(|it| !it.is_conflict());
                return Ok(error.map(|it| Refusal { why: it.to_string(), is_invalid: false }));
            }
        };

        // The real write reads the object again.
        tried.err().filter(|it| !is_conflict(it)).map(refusal_of).transpose()
    }
}
