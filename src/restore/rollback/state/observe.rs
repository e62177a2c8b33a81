//! Finds the objects that describe the data on the volumes of a rollback.

use std::collections::{BTreeMap, BTreeSet};

use kube::{Api, ResourceExt};
use serde_json::Value;

use super::act::{self, BACKUP_INFIX};
use super::decide;
use super::history::{self, Moment};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::third_party::rules_of;
use crate::cluster::objects::transient::has_recorded_changes;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Result, list_where};
use crate::hold::operated::{Described, declarations, list_described};
use crate::kinds::{Backup, Restore, RollbackStateObject, RollbackStatus, RollbackVolume, Site};
use crate::restore::backups;
use crate::restore::rollback::facts::{Facts, FoundState, original, starts_empty};
use crate::restore::rollback::outcome::has_data;
use crate::restore::site::context::RestoreContext;
use crate::restore::undo::changes::state::{self, Workload};
use crate::restore::undo::changes::workloads::{self, may_write};

const KINDS: [(&str, &str); 3] =
    [("ConfigMap", "configmaps"), ("Endpoints", "endpoints"), ("Secret", "secrets")];
/// The plan must fit into the status.
const MAX_OBJECTS: usize = 100;

/// An object that may have state.
#[derive(Default)]
struct Candidate {
    live: Value,
    /// The PVCs that it describes.
    claims: BTreeSet<String>,
    /// The workloads that have it.
    workloads: Vec<Workload>,
    is_writable: bool,
    declared: Vec<String>,
}

impl Candidate {
    fn writers(&self, key: &ObjectKey, earlier: &Value) -> Vec<String> {
        let workloads = &Vec::from_iter(&self.workloads);
        state::Facts { key, earlier, current: &self.live, workloads, is_writable: self.is_writable }
            .recorders()
    }

    /// Whether the live object alone shows that it has state.
    fn is_evident(&self, key: &ObjectKey) -> bool {
        !self.declared.is_empty() || !self.writers(key, &self.live).is_empty()
    }
}

pub async fn find(
    context: &RestoreContext,
    facts: &Facts,
    plan: &RollbackStatus,
) -> Result<FoundState> {
    let mut found = FoundState::default();
    let Some(site) = &facts.site else { return Ok(found) };

    let owners = described_owners(&context.cluster, site, plan).await?;
    let paused = owners.iter().filter(|it| !it.missing_pause().is_empty());
    found.paused = paused.map(|it| it.object.key.to_string()).collect();
    if !plan.volumes.iter().any(goes_back) {
        return Ok(found);
    }

    let all = candidates(&context.cluster, facts, &owners, plan).await?;

    let mut by_moment: BTreeMap<Moment, BTreeMap<ObjectKey, Value>> = BTreeMap::new();
    for (key, candidate) in &all {
        match moment_of(context, facts, site, plan, key, &candidate.claims).await {
            Some(moment) => {
                _ = by_moment.entry(moment).or_default().insert(key.clone(), candidate.live.clone())
            }
            None => found.left.push((
                key.clone(),
                "its volumes do not all go back to one known moment".to_owned(),
            )),
        }
    }

    for (moment, live) in &by_moment {
        let earlier = match history::read(context, site, moment, live).await {
            Ok(earlier) => earlier,
            // A volume in the bin can come back without the store.
            Err(error)
                if !facts.is_part_of_undo() && *moment != Moment::Backup(plan.location.clone()) =>
            {
                found.left.extend(live.keys().map(|key| (key.clone(), error.to_string())));
                continue;
            }
            Err(error) => return Err(error),
        };
        for key in live.keys() {
            match plan_object(context, key, &all[key], moment, earlier.get(key)).await? {
                Ok(Some(_)) if found.objects.len() == MAX_OBJECTS => {
                    found
                        .left
                        .push((key.clone(), format!("at most {MAX_OBJECTS} objects go back")));
                }
                Ok(planned) => found.objects.extend(planned),
                Err(why) => found.left.push((key.clone(), why)),
            }
        }
    }

    // Without a replaced volume, the software has recorded nothing about other data.
    let is_replaced = |claim: &String| {
        plan.volumes.iter().any(|it| it.claim == *claim && it.kept_volume.is_some())
    };
    found
        .left
        .retain(|(key, _)| all[key].is_evident(key) && all[key].claims.iter().any(is_replaced));
    let has_moment =
        |it: &&(ObjectKey, String)| by_moment.values().any(|all| all.contains_key(&it.0));
    found.stuck = found.left.iter().filter(has_moment).cloned().collect();
    Ok(found)
}

/// Plans the state of one object whose `workloads` have no PVC left, and get the data of that moment. The inner error says why
/// its state cannot go back.
pub async fn of_missing(
    context: &RestoreContext,
    site: &Site,
    moment: &Moment,
    (key, live): (&ObjectKey, Value),
    workloads: &[&Workload],
) -> Result<Option<Result<RollbackStateObject, String>>> {
    let earlier =
        history::read(context, site, moment, &[(key.clone(), live.clone())].into()).await?;
    let candidate = Candidate {
        is_writable: may_write(&context.cluster, workloads, key).await?,
        workloads: workloads.iter().copied().cloned().collect(),
        live,
        ..Candidate::default()
    };

    let planned = plan_object(context, key, &candidate, moment, earlier.get(key)).await?;
    Ok(planned.transpose().filter(|it| it.is_ok() || candidate.is_evident(key)))
}

/// The inner error says why the state cannot go back.
async fn plan_object(
    context: &RestoreContext,
    key: &ObjectKey,
    candidate: &Candidate,
    moment: &Moment,
    earlier: Option<&Value>,
) -> Result<Result<Option<RollbackStateObject>, String>> {
    let Some(earlier) = earlier else {
        return Ok(Err("the journal does not have its earlier state".to_owned()));
    };
    let mut planned = RollbackStateObject {
        object: key.to_string(),
        writers: candidate.writers(key, earlier),
        fields: candidate.declared.clone(),
        ..RollbackStateObject::default()
    };
    match moment {
        Moment::Backup(location) => planned.location = Some(location.clone()),
        Moment::Journal(time) => planned.time = Some(*time),
    }
    if planned.writers.is_empty() && planned.fields.is_empty() {
        return Ok(Ok(None));
    }

    if let Err(error) = context.store.check_writable() {
        return Ok(Err(format!("it cannot be backed up first: {error}")));
    }
    // An object that is unchanged so far is planned too, because the software is still running.
    let Some(patch) = decide::patch(&planned, earlier, &candidate.live) else {
        return Ok(Ok(Some(planned)));
    };
    match act::send(&context.cluster, key, &planned, patch, None).await {
        Err(error) if error.status().is_some_and(|it| matches!(it.code, 400 | 403 | 404 | 422)) => {
            Ok(Err("the cluster refuses its earlier values".to_owned()))
        }
        result => result.map(|()| Ok(Some(planned))),
    }
}

/// A terminating PVC that keeps its volume does not go back.
fn goes_back(planned: &RollbackVolume) -> bool {
    planned.volume.is_none()
        || planned.volume.as_deref() != original(planned)["spec"]["volumeName"].as_str()
        || planned.missing
}

/// Returns the one moment to which all of these PVCs go back.
async fn moment_of(
    context: &RestoreContext,
    facts: &Facts,
    site: &Site,
    plan: &RollbackStatus,
    key: &ObjectKey,
    claims: &BTreeSet<String>,
) -> Option<Moment> {
    let planned = claims
        .iter()
        .map(|claim| plan.volumes.iter().find(|it| it.claim == *claim && goes_back(it)));
    let mut planned: Vec<_> = planned.collect::<Option<_>>()?;
    planned.retain(|it| !starts_empty(it));
    if !planned.is_empty() && planned.iter().all(|it| it.volume.is_none()) {
        return Some(Moment::Backup(plan.location.clone()));
    }

    let volumes =
        planned.iter().map(|it| Some(Volume::of(facts.volumes.get(it.volume.as_ref()?)?)));
    let volumes: Vec<Volume> = volumes.collect::<Option<_>>()?;

    // The rollback that has replaced these volumes has saved their state.
    for holder in volumes
        .first()?
        .holders
        .iter()
        .rev()
        .filter(|holder| volumes.iter().all(|it| it.holders.contains(holder)))
    {
        let Holder::Rollback(uid) = holder else { continue };
        let name = backups::name(site, BACKUP_INFIX, uid);
        let saved = async {
            context.store.site_catalogue(&site.spec.id).await?.newest(|it| it.backup == name).await
        };
        if let Ok(Some(saved)) = saved.await
            && let Some(summary) = &saved.summary
            && planned.iter().any(|it| summary.volumes.get(&it.claim) == it.volume.as_ref())
        {
            return Some(Moment::Backup(saved.location));
        }

        // A reverted rollback has bound and released them without a Pod, so its moment still holds.
        let api = Api::<Restore>::all(context.cluster.client.clone());
        let earlier =
            list_where(&api, "list Restores", |it| it.uid().as_ref() == Some(uid)).await.ok()?;
        let earlier = earlier.first()?.status.as_ref()?.rollback.as_ref()?;
        if earlier.revert_cause.is_some() {
            return earlier
                .state
                .as_ref()?
                .objects
                .iter()
                .find(|it| it.object == key.to_string())
                .and_then(Moment::of);
        }
    }
    volumes.iter().map(|it| it.released.unwrap_or(context.cluster.now())).max().map(Moment::Journal)
}

/// Returns the custom resources that use the planned PVCs, and have a known pause or state.
async fn described_owners(
    ctx: &Context,
    site: &Site,
    plan: &RollbackStatus,
) -> Result<Vec<Described>> {
    let namespaces = plan.volumes.iter().map(|it| split_claim(&it.claim).0.to_owned()).collect();
    let entries = declarations(ctx, &site.spec.policy_ref.name).await?;

    let mut all = list_described(ctx, &entries, &namespaces).await?;
    all.retain(|owner| plan.volumes.iter().any(|it| owner.object.uses(&it.claim)));
    Ok(all)
}

async fn candidates(
    ctx: &Context,
    facts: &Facts,
    owners: &[Described],
    plan: &RollbackStatus,
) -> Result<BTreeMap<ObjectKey, Candidate>> {
    let planned: BTreeSet<&String> = plan.volumes.iter().map(|it| &it.claim).collect();
    let others = facts.all_claims.iter().filter(|(claim, live)| has_data(facts, claim, live));
    let claims: BTreeSet<&String> =
        others.map(|(claim, _)| claim).chain(planned.iter().copied()).collect();
    let namespaces: BTreeSet<String> =
        planned.iter().map(|it| split_claim(it).0.to_owned()).collect();

    let mut all = BTreeMap::new();
    for namespace in &namespaces {
        let mut workloads = workloads::list(ctx, namespace).await?;
        // The table says exactly what the state of these is.
        workloads.retain(|it| it.owners.iter().all(|owner| rules_of(owner).replication.is_none()));

        for (key, live) in tied_objects(ctx, namespace, &workloads).await? {
            let its: Vec<_> =
                workloads.iter().filter(|it| it.tie_to(&key, &live).is_some()).collect();
            let closest = state::closest(&its, &key, &live);
            let is_its = |claim: &&String| {
                let (namespace, name) = split_claim(claim);
                let claim = ObjectKey::new("", "PersistentVolumeClaim", Some(namespace), name);
                closest.iter().any(|it| it.has_claim(&claim))
            };
            let neighbours = facts.workloads.iter().filter(|it| it.namespace == key.namespace);
            let is_anothers = state::is_anothers(
                &key,
                &live,
                &closest,
                neighbours.map(|it| &it.precondition.name),
            );
            if is_anothers || !planned.iter().any(is_its) {
                continue;
            }

            let candidate = Candidate {
                claims: claims.iter().copied().filter(is_its).cloned().collect(),
                is_writable: may_write(ctx, &its, &key).await?,
                workloads: its.into_iter().cloned().collect(),
                declared: vec![],
                live,
            };
            // A restored object no longer names its writer, but its earlier version may.
            if candidate.is_writable || candidate.is_evident(&key) {
                all.insert(key, candidate);
            }
        }
    }

    for owner in owners {
        for (key, fields) in owner.state() {
            let Some((_, live)) = ctx.read_object(&key).await? else { continue };
            let candidate = all.entry(key).or_insert(Candidate { live, ..Candidate::default() });
            candidate
                .claims
                .extend(claims.iter().copied().filter(|it| owner.object.uses(it)).cloned());
            candidate.declared.extend(fields);
        }
    }
    Ok(all)
}

/// Returns the objects of these workloads that a program may have written, including their custom resources.
async fn tied_objects(
    ctx: &Context,
    namespace: &str,
    workloads: &[Workload],
) -> Result<Vec<(ObjectKey, Value)>> {
    let tied = |live: Value| {
        let key = ObjectKey::of(&live)?;
        let is_tied = workloads.iter().any(|it| it.tie_to(&key, &live).is_some());
        (is_tied && state::may_be_recorded(&live) && has_recorded_changes(&key, &live))
            .then_some((key, live))
    };

    let mut all = vec![];
    for (kind, plural) in KINDS.into_iter().filter(|_| !workloads.is_empty()) {
        let listed = in_namespaces(
            &ctx.client,
            &api_kind("v1", kind, plural, true),
            &[namespace.to_owned()].into(),
            tied,
        )
        .await;
        all.extend(
            listed
                .map_err(|error| Error::other("list the objects of workloads", error))?
                .into_iter()
                .flatten(),
        );
    }
    for owner in BTreeSet::from_iter(
        workloads.iter().flat_map(|it| &it.owners).filter(|it| can_be_marked(&it.group)),
    ) {
        all.extend(ctx.read_object(owner).await?.and_then(|(_, live)| tied(live)));
    }
    Ok(all)
}

/// Reads the Backup that saves the state, until the plan has its location.
pub async fn read_backup(ctx: &Context, facts: &Facts) -> Result<Option<Backup>> {
    let is_awaited =
        facts.plan().and_then(|it| it.state.as_ref()).is_some_and(|it| it.location.is_none());
    let Some(site) = facts.site.as_ref().filter(|_| is_awaited) else { return Ok(None) };

    let name = backups::name(site, BACKUP_INFIX, &facts.restore.uid().unwrap_or_default());
    Api::all(ctx.client.clone()).get_opt(&name).await.during(format!("read Backup {name}"))
}
