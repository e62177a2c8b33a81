//! Reads the live state for a rollback. While it is preparing, this also stages its snapshots.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::Value;

use super::facts::{Facts, Source, Unavailable, Workload};
use super::plan::requested;
use crate::cluster::client::request;
use crate::cluster::objects::disks::users::{ClaimUsers, claims_in};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::disks::warnings::volume_warnings;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::{Context, During, Error, Result};
use crate::hold::read::list_workloads;
use crate::hold::workload::HeldObject;
use crate::kinds::{RollbackStage, RollbackStatus, Site};
use crate::restore::job::SitePhase;
use crate::restore::source::{self, selection::SourceError};
use crate::snapshots::api;
use crate::snapshots::staging::{Availability, stage};
use crate::store::{Store, StoreError};

/// A PVC, and the volumes that it may get.
type Wanted = (String, [Option<String>; 2]);

pub async fn observe(ctx: &Context, store: &Store, from: source::Facts) -> Result<Facts> {
    let started = from.restore.status.as_ref().and_then(|status| status.rollback.clone());
    let started = started.filter(|plan| plan.stage != RollbackStage::Planned);
    let source = match started {
        None => Some(read_source(store, &from).await),
        Some(_) => None,
    };
    let (site, wanted): (_, Vec<Wanted>) = match (&started, &source) {
        (Some(plan), _) => {
            let all = plan
                .volumes
                .iter()
                .map(|it| (it.claim.clone(), [it.volume.clone(), it.kept_volume.clone()]));
            (Some(plan.site.clone()), all.collect())
        }
        (_, Some(Ok(source))) => {
            let all = requested(&from.restore, source).into_iter();
            let all = all
                .map(|it| (it.claim.clone(), [it.volume, source.volumes.get(&it.claim).cloned()]));
            (Some(source.entry.site.name.clone()), all.collect())
        }
        _ => (None, vec![]),
    };
    let client = &ctx.client;
    let namespaces: BTreeSet<String> =
        wanted.iter().map(|(claim, _)| split_claim(claim).0.to_owned()).collect();
    let workloads = list_workloads(client, &namespaces, workload).await;
    let mut facts = Facts {
        restore: from.restore,
        source,
        site: match site {
            Some(name) => Api::<Site>::all(client.clone())
                .get_opt(&name)
                .await
                .during(format!("read Site {name}"))?,
            None => None,
        },
        claims: BTreeMap::new(),
        volumes: BTreeMap::new(),
        provisioners: BTreeMap::new(),
        workloads: workloads.map_err(|error| Error::other("list the Site's workloads", error))?,
        users: ClaimUsers::read(client, &namespaces).await?,
        staged: BTreeMap::new(),
        warnings: vec![],
    };
    for (claim, volumes) in wanted {
        let (namespace, name) = split_claim(&claim);
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
        let live: Option<Value> =
            request::get(client, &path).await.during(format!("read PVC {claim}"))?;
        let current =
            live.as_ref().and_then(|it| it["spec"]["volumeName"].as_str()).map(str::to_owned);
        if started.as_ref().is_some_and(|plan| plan.stage == RollbackStage::Starting) {
            let warning = volume_warnings(client, namespace).await.about(name, current.as_deref());
            facts.warnings.extend(warning.map(|why| format!("PVC {claim}: {why}")));
        }
        for name in volumes.into_iter().flatten().chain(current).collect::<BTreeSet<_>>() {
            let path = format!("/api/v1/persistentvolumes/{name}");
            let live = request::get(client, &path)
                .await
                .during(format!("read PersistentVolume {name}"))?;
            facts.volumes.extend(live.map(|live| (name, live)));
        }
        facts.claims.extend(live.map(|live| (claim, live)));
    }
    match &started {
        Some(plan) => facts.staged = read_snapshots(ctx, store, &facts, plan).await?,
        None => {
            let classes =
                Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await;
            let classes = classes.during("list StorageClasses")?;
            facts.provisioners =
                classes.into_iter().map(|it| (it.name_any(), it.provisioner)).collect();
        }
    }
    Ok(facts)
}

fn workload(held: HeldObject, live: &Value) -> Workload {
    let owner = live["spec"].get("jobTemplate").unwrap_or(live);
    let claims = claims_in(&owner["spec"]["template"]["spec"]).map(str::to_owned).collect();
    Workload { held, claims, waiting_for: readiness(live).waiting_for().map(str::to_owned) }
}

fn unavailable(error: StoreError) -> Unavailable {
    match error.is_transient() {
        true => Unavailable::ForNow(error.to_string()),
        false => Unavailable::Refused(error.to_string()),
    }
}

async fn read_source(store: &Store, from: &source::Facts) -> Result<Source, Unavailable> {
    let scope = source::scope(from).map_err(|error| match error {
        SourceError::Refused(_, why) => Unavailable::Refused(why),
        SourceError::Waiting(_, why) => Unavailable::ForNow(why),
    })?;
    let Some(job) = scope.jobs.first() else {
        let failure = scope.failed.iter().find_map(|report| match &report.phase {
            SitePhase::Failed(failures) => failures.first(),
            _ => None,
        });
        return Err(Unavailable::Refused(failure.map(|it| it.message.clone()).unwrap_or_default()));
    };
    let entry = store.entry_of(&job.backup.location).await.map_err(unavailable)?;
    let entry = entry
        .ok_or_else(|| Unavailable::Refused(format!("backup {} has expired", job.backup.name)))?;
    let volumes = store.volumes_of(&entry).await.map_err(unavailable)?;
    let name = |(claim, volume): (String, Value)| {
        Some((claim, volume["metadata"]["name"].as_str()?.to_owned()))
    };
    Ok(Source { entry, volumes: volumes.into_iter().filter_map(name).collect() })
}

async fn read_snapshots(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    plan: &RollbackStatus,
) -> Result<BTreeMap<String, Availability>> {
    let (owner, mut all) = (facts.owner(), BTreeMap::new());
    for claim in plan.volumes.iter().filter(|it| it.volume.is_none()).map(|it| &it.claim) {
        let found = match plan.stage {
            RollbackStage::Preparing => match store.entry_of(&plan.location).await {
                Err(error) => Availability::Unknown(error.to_string()),
                Ok(entry) => match entry
                    .as_ref()
                    .and_then(|it| it.storage.as_ref()?.snapshot_of(claim))
                {
                    Some(snapshot) => stage(&ctx.client, &owner, snapshot).await?,
                    None => Availability::Missing(format!("backup {} has expired", plan.backup)),
                },
            },
            RollbackStage::Replacing => {
                let name = owner.snapshot_name(claim);
                let live = api::snapshot(&ctx.client, split_claim(claim).0, &name)
                    .await?
                    .unwrap_or_default();
                match live["status"]["readyToUse"] == true
                    && live["metadata"]["deletionTimestamp"].is_null()
                {
                    true => Availability::Ready,
                    false => Availability::Missing(format!(
                        "VolumeSnapshot {name} was deleted or is not ready"
                    )),
                }
            }
            _ => continue,
        };
        all.insert(claim.clone(), found);
    }
    Ok(all)
}
