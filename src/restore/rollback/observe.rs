//! Reads the live state for a rollback. While it is preparing, this also stages its snapshots and
//! fills its volumes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::facts::Source;
use super::facts::{Facts, Staged, awaits_fill_in_place, original, starts_empty};
use super::plan::{manifest_for, requested, with_mapped_class};
use super::{outcome, state};
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::disks::warnings::volume_warnings;
use crate::cluster::objects::third_party::rules_of;
use crate::cluster::objects::untyped;
use crate::cluster::owned_namespaces;
use crate::cluster::{During, Error, Result};
use crate::hold::operated::list_operated;
use crate::hold::read::list_workloads;
use crate::restore::serving;

use crate::journal::archives::Archives;
use crate::journal::facts::Entries;
use crate::journal::read::{Journal, Query};
use crate::kinds::Time;
use crate::kinds::{
    DataSource, Reason, Restore, RollbackStage, RollbackStatus, RollbackVolume, Site, names,
};
use crate::restore::site::context::RestoreContext;
use crate::restore::source;
use crate::restore::source::selection::SourceError;
use crate::restore::undo::databases::is_evidence;
use crate::restore::volume::facts::{self as volume, Operation, Stop};
use crate::snapshots::api;
use crate::store::Safety;

/// How long before the release of its volumes a database may have been deleted.
const SHUTDOWN_SECONDS: i64 = 6 * 3600;

/// The status records no more Services than this. The others are checked unless the operator restarts.
const MAX_SERVICES: usize = 200;

/// A PVC, and the volumes that it may get.
type Wanted = (String, [Option<String>; 2]);

pub async fn observe(
    context: &RestoreContext,
    from: source::Facts,
    rollbacks: Vec<Restore>,
) -> Result<Facts> {
    let started = from.restore.status.as_ref().and_then(|status| status.rollback.clone());
    let started = started.filter(|plan| plan.stage != RollbackStage::Planned);
    let source = match started {
        None => Some(super::backup::read(context, &from).await),
        Some(_) => None,
    };
    let (site, wanted): (_, Vec<Wanted>) = match (&started, &source) {
        (Some(plan), _) => {
            let all = plan.volumes.iter().map(|it| {
                (
                    it.claim.clone(),
                    [
                        it.volume.clone(),
                        original(it)["spec"]["volumeName"]
                            .as_str()
                            .map(str::to_owned)
                            .or(it.kept_volume.clone()),
                    ],
                )
            });
            (Some(plan.site.clone()), all.collect())
        }
        (_, Some(Ok(source))) => {
            let all = requested(&from.restore, source).into_iter();
            let all = all
                .map(|it| (it.claim.clone(), [it.volume, source.volumes.get(&it.claim).cloned()]));
            (Some(source.site.name.clone()), all.collect())
        }
        _ => (None, vec![]),
    };
    let client = &context.cluster.client;
    let namespaces: BTreeSet<String> =
        wanted.iter().map(|(claim, _)| split_claim(claim).0.to_owned()).collect();
    let workloads = list_workloads(client, &namespaces, |held, _| held).await;
    let mut facts = Facts {
        restore: from.restore,
        rollbacks,
        source,
        site: match site {
            Some(name) => Api::<Site>::all(client.clone())
                .get_opt(&name)
                .await
                .during(format!("read Site {name}"))?,
            None => None,
        },
        owned: vec![],
        all_claims: BTreeMap::new(),
        claims: BTreeMap::new(),
        volumes: BTreeMap::new(),
        data: BTreeMap::new(),
        workloads: workloads.map_err(|error| Error::other("list the Site's workloads", error))?,
        operated: list_operated(&context.cluster, &namespaces).await?,
        history: Entries::default(),
        users: ClaimUsers::read(client, &namespaces).await?,
        staged: BTreeMap::new(),
        warnings: vec![],
        obstacles: BTreeMap::new(),
        lost_namespaces: vec![],
        namespaces: vec![],
        state: Default::default(),
        state_backup: None,
        problems: vec![],
        services: vec![],
        precautions: Default::default(),
    };
    for name in namespaces.iter().filter(|_| started.is_some()) {
        let live = Api::<Namespace>::all(client.clone())
            .get_opt(name)
            .await
            .during(format!("read namespace {name}"))?;
        match live.filter(|it| it.metadata.deletion_timestamp.is_none()) {
            Some(live) => facts.namespaces.push(live),
            None => facts.lost_namespaces.push(name.clone()),
        }
    }
    if let Some(site) = facts.site.as_ref().filter(|_| started.is_none()) {
        facts.owned = owned_namespaces(client, site).await?;
    }
    let is_starting = started.as_ref().is_some_and(|plan| plan.stage == RollbackStage::Starting);
    for namespace in facts.owned.iter().chain(namespaces.iter().filter(|_| is_starting)) {
        let api = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
        let all =
            api.list(&ListParams::default()).await.during(format!("list PVCs in {namespace}"))?;
        facts
            .all_claims
            .extend(all.iter().map(|it| (format!("{namespace}/{}", it.name_any()), json!(it))));
    }
    for (claim, volumes) in wanted {
        let (namespace, name) = split_claim(&claim);
        let live = untyped::get(client, "PersistentVolumeClaim", Some(namespace), name).await?;
        let current =
            live.as_ref().and_then(|it| it["spec"]["volumeName"].as_str()).map(str::to_owned);
        if is_starting {
            let warning = volume_warnings(client, namespace).await.about(name, current.as_deref());
            facts.warnings.extend(warning.map(|why| format!("PVC {claim}: {why}")));
        }
        for name in volumes.into_iter().flatten().chain(current).collect::<BTreeSet<_>>() {
            let live = untyped::get(client, "PersistentVolume", None, &name).await?;
            facts.volumes.extend(live.map(|live| (name, live)));
        }
        facts.claims.extend(live.map(|live| (claim, live)));
    }
    match (&started, facts.source.clone()) {
        (Some(_), _) if !facts.lost_namespaces.is_empty() => {}
        (Some(plan), _) => facts.staged = stage(context, &facts, plan).await?,
        (None, Some(Ok(source))) => match read_data(context, &facts, &source).await {
            Ok(data) => facts.data = data,
            Err(Stop::Wait(reason, why) | Stop::Failed(reason, why)) => {
                facts.source = Some(Err(SourceError::Waiting(reason, why)))
            }
        },
        (None, _) => {}
    }
    if let Some(Ok(source)) = &facts.source {
        facts.history = read_history(context, &facts, source).await;
    }
    facts.obstacles = obstacles(context, &facts).await?;
    Box::pin(super::precautions::observe(context, &mut facts, &namespaces)).await?;

    if let Some(Ok(source)) = &facts.source
        && let Ok((planned, _)) = super::plan::plan(&facts, source, context.cluster.now())
    {
        match Box::pin(state::find(context, &facts, &planned)).await {
            Ok(found) if !found.stuck.is_empty() && !facts.restore.spec.accept_data_loss => {
                let (key, cause) = &found.stuck[0];
                let why = format!(
                    "the state in {key} cannot go back with the volumes, because {cause}. Try again if that cause can pass. To replace them anyway, add --accept-data-loss"
                );
                facts.source = Some(Err(SourceError::Refused(Reason::RollbackRefused, why)))
            }
            Ok(found) => facts.state = found,
            Err(error) => {
                facts.source =
                    Some(Err(SourceError::Waiting(Reason::Progressing, error.to_string())))
            }
        }
    }
    facts.state_backup = state::read_backup(&context.cluster, &facts).await?;
    // A restarted operator would not know which of them have served.
    if let Some(plan) = started.as_ref().filter(|it| it.stage == RollbackStage::Preparing) {
        let services =
            serving::services(&context.cluster, &outcome::expected(&facts, plan)).await?;
        facts.services = services.iter().take(MAX_SERVICES).map(|it| it.key.to_string()).collect();
    }
    // An undo checks the tenant when its other objects are back too.
    if let Some(plan) = started.as_ref().filter(|_| is_starting && !facts.is_part_of_undo()) {
        facts.problems = serving::check(&context.cluster, &outcome::expected(&facts, plan)).await?;
    }
    Ok(facts)
}

/// A rollback to volumes works while the store is down, so an error only leaves the plan with less evidence.
async fn read_history(context: &RestoreContext, facts: &Facts, source: &Source) -> Entries {
    let mut databases = facts.data.keys().filter_map(|claim| facts.database_of(claim));
    if !databases.any(|key| rules_of(&key).replication.is_some()) {
        return Entries::default();
    }

    let released = facts.volumes.values().filter_map(|it| Volume::of(it).released);
    let since = match source.entry.as_ref().and_then(|backup| backup.safety) {
        // Its volumes may have lost their owner at any earlier time.
        Some(Safety::Volumes) => chrono::DateTime::UNIX_EPOCH.into(),
        _ => released.fold(context.cluster.now(), Time::min).plus_seconds(-SHUTDOWN_SECONDS),
    };
    let RestoreContext { cluster, store, .. } = context;
    let policy = facts.site.as_ref().map_or(names::DEFAULT_POLICY, |it| &it.spec.policy_ref.name);
    let log = |error: &_| tracing::warn!(%error, "cannot read the earlier primaries of a database");

    let archives = &mut Archives::default();
    let deleted = async {
        let journal = Journal::open_settled(cluster, store, &source.site, policy).await?;
        journal.read(archives, Query::deletions(since), is_evidence).await
    };
    let mut history = deleted.await.inspect_err(log).unwrap_or_default();
    if let Some(backup) = &source.entry {
        let saved = archives.read_backup(store, backup, is_evidence).await;
        history.versions.extend(saved.inspect_err(log).unwrap_or_default());
    }
    history
}

/// Tries the creation of each PVC for the plan, and again just before the workloads stop.
async fn obstacles(context: &RestoreContext, facts: &Facts) -> Result<BTreeMap<String, String>> {
    let is_staged = facts.staged.values().all(|it| matches!(it, Staged::Ready(_)));
    let manifests: Vec<_> = match (&facts.source, facts.plan()) {
        (Some(Ok(source)), _) => {
            let own = requested(&facts.restore, source)
                .into_iter()
                .filter(|it| facts.owned.iter().any(|of| of == split_claim(&it.claim).0));
            own.filter_map(|it| Some((manifest_for(facts, &it)?, it.claim))).collect()
        }
        (_, Some(plan)) if plan.stage == RollbackStage::Preparing && is_staged => {
            plan.volumes.iter().map(|it| (original(it), it.claim.clone())).collect()
        }
        _ => vec![],
    };
    let mut all = BTreeMap::new();
    for (manifest, claim) in manifests {
        if let Some(why) = super::admission::refusal(
            &context.cluster,
            &manifest,
            facts.claims.contains_key(&claim),
        )
        .await?
        {
            let why = format!("PVC {claim} could not be created again: {why}");
            all.insert(claim, why);
        }
    }
    Ok(all)
}

fn wanted(operation: Operation, claim: &str, volume: Option<String>) -> volume::Wanted {
    let (claim, target) = (claim.to_owned(), claim.to_owned());
    volume::Wanted {
        operation,
        claim,
        target,
        volume,
        was_bound: true,
        ..volume::Wanted::default()
    }
}

async fn read_data(
    context: &RestoreContext,
    facts: &Facts,
    source: &Source,
) -> Result<BTreeMap<String, volume::Facts>, Stop> {
    let mut all = BTreeMap::new();
    let provider = context
        .provider_of(&source.site.id, source.entry.iter().map(|it| it.location.as_str()).collect());
    let site_created =
        facts.site.as_ref().and_then(|it| it.metadata.creation_timestamp.as_ref()).map(Time::from);
    for it in requested(&facts.restore, source) {
        let Some(manifest) = manifest_for(facts, &it) else { continue };
        let live = facts.claims.get(&it.claim);
        // The volume of a terminating PVC is the one to rescue, even if the backup names an earlier one.
        let is_rescue = context.options.from == DataSource::Volume
            && live.is_some_and(|it| !it["metadata"]["deletionTimestamp"].is_null());
        let current = live.and_then(|it| facts.volume_of(it)?["metadata"]["name"].as_str());
        let own = current.filter(|_| is_rescue).map(str::to_owned);
        let own = own.or(source.volumes.get(&it.claim).cloned());
        let mut wanted = wanted(Operation::Rollback, &it.claim, it.volume.clone().or(own.clone()));
        // An earlier tenant may have had the same names, but only before this Site.
        let named = it.volume.as_ref().and_then(|name| facts.volumes.get(name));
        wanted.was_bound =
            wanted.volume == own || named.is_some_and(|it| Volume::of(it).created >= site_created);
        let manifest = with_mapped_class(&facts.restore, manifest);
        let mut data = provider.observe(wanted, live, &manifest).await?;
        if it.volume.is_some() {
            data.options.from = DataSource::Volume;
        } else {
            data.wanted.may_be_empty =
                data.loss().is_some() && (data.options.accepts_loss || facts.is_part_of_undo());
        }
        all.insert(it.claim, data);
    }
    Ok(all)
}

/// Advances the snapshots and copies that the plan needs in its stage.
async fn stage(
    context: &RestoreContext,
    facts: &Facts,
    plan: &RollbackStatus,
) -> Result<BTreeMap<String, Staged>> {
    let (provider, mut all) =
        (context.provider_of(&plan.site_id, vec![&plan.location]), BTreeMap::new());
    let provide = async |planned: &RollbackVolume, is_stopped: bool| {
        let wanted = wanted(
            Operation::ConfirmedRollback { is_stopped },
            &planned.claim,
            planned.backup_volume.clone(),
        );
        let manifest = with_mapped_class(&facts.restore, original(planned));
        let provided = async {
            let data =
                provider.observe(wanted, facts.claims.get(&planned.claim), &manifest).await?;
            provider.provide(data, &manifest).await
        };
        match provided.await {
            Ok(provided) => Staged::Ready(Some(provided)),
            Err(Stop::Wait(reason, why)) => Staged::Waiting(reason, why),
            Err(Stop::Failed(_, why)) => Staged::Missing(why),
        }
    };
    for planned in plan.volumes.iter().filter(|_| plan.stage == RollbackStage::Reverting) {
        // A Pod that was started against the rollback's will may have added files.
        if let Some((volume, _)) =
            facts.half_filled(planned).filter(|_| facts.users.is_unused(&planned.claim))
        {
            let progress = provider.clear(&planned.claim, volume).await?;
            all.insert(planned.claim.clone(), Staged::Waiting(Reason::RollingBack, progress));
        }
    }

    let mut open: Vec<_> = plan
        .volumes
        .iter()
        .filter(|it| it.volume.is_none() && !starts_empty(it) && !facts.is_cancelled())
        .collect();
    // The later PVCs of a Pod follow the first.
    open.sort_by_key(|it| &it.claim);
    for planned in open {
        let claim = &planned.claim;
        let is_stopped = facts.users.is_unused(claim) && facts.is_fenced(claim);
        let found = match (plan.stage, awaits_fill_in_place(planned)) {
            (RollbackStage::Preparing, false) => provide(planned, false).await,
            (RollbackStage::Replacing, true) if is_stopped => provide(planned, true).await,
            (RollbackStage::Replacing, false) => {
                let name = facts.owner().snapshot_name(claim);
                let live = api::snapshot(&context.cluster.client, split_claim(claim).0, &name)
                    .await?
                    .unwrap_or_default();
                match live["status"]["readyToUse"] == true
                    && live["metadata"]["deletionTimestamp"].is_null()
                {
                    true => Staged::Ready(None),
                    false => Staged::Missing(format!(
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
