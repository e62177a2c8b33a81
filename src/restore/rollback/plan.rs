//! Plans a rollback: the volume that each PVC gets, and the workloads that must stop. Pure.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use serde_json::{Value, json};

use super::facts::{Facts, Source};
use super::{proposal, units};
use crate::cluster::objects::canonical::{canonical_form, field_owners};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::claim_record::former_claim;
use crate::cluster::objects::disks::snapshots::is_reserved_name;
use crate::cluster::objects::disks::users::ClaimUser;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::{RETAIN, can_be_marked};
use crate::cluster::objects::third_party::rules_of;
use crate::hold::workload::HeldKind;
use crate::kinds::format::listed;
use crate::kinds::{
    Command, DataSource, RESTORE_STOPPED, Restore, RollbackClaim, RollbackStage, RollbackState,
    RollbackStatus, RollbackVolume, Site, Time, names,
};
use crate::restore::archive::storage_classes;
use crate::restore::volume::decide::predict;
use crate::restore::volume::facts::Source as From;

/// The limit of `spec.rollback.claims`, which an undo must fit into.
const MAX_CLAIMS: usize = 32;
/// The most causes that one message names.
const MAX_REFUSALS: usize = 3;

/// Kubernetes removes this finalizer once no Pod uses the PVC.
pub const IN_USE_FINALIZER: &str = "kubernetes.io/pvc-protection";

fn data_source(restore: &Restore) -> DataSource {
    restore.spec.data.as_ref().and_then(|data| data.from).unwrap_or_default()
}

/// Returns the PVCs that the Restore names, or else those for which the backup has data.
pub fn requested(restore: &Restore, source: &Source) -> Vec<RollbackClaim> {
    let has_data = |claim: &&String| {
        data_source(restore) == DataSource::Volume
            || source.entry.iter().any(|entry| entry.has_data_of(claim))
    };
    let entry_of = |claim: &String| RollbackClaim { claim: claim.clone(), volume: None };
    let named = named(restore);
    if named.is_empty() {
        return source.volumes.keys().filter(has_data).map(entry_of).collect();
    }

    // A PVC that the backup has failed to save must refuse the plan, or it would stay beside the others unnoticed.
    let is_due = |claim: &&String| {
        has_data(claim) || source.entry.iter().any(|entry| entry.failed.contains(claim))
    };
    let is_matched = |claim: &&String| {
        named.iter().any(|it| it.matches(claim)) && named.iter().all(|it| it.claim != **claim)
    };
    let matched = source.volumes.keys().filter(is_due).filter(is_matched).map(entry_of);
    named.iter().filter(|it| !it.is_pattern()).cloned().chain(matched).collect()
}

fn named(restore: &Restore) -> &[RollbackClaim] {
    restore.spec.rollback.as_ref().map_or(&[], |it| &it.claims)
}

/// Returns why the Site cannot be rolled back now.
pub fn check_site<'a>(facts: &'a Facts, name: &str, id: &str) -> Result<&'a Site, String> {
    let Some(site) = facts.site.as_ref().filter(|site| site.spec.id == id) else {
        return Err(format!(
            "Site {name} with ID {id} does not exist; restore it with `{}`",
            crate::kinds::Command::Restore { id, at: None }
        ));
    };
    if let Some(deletion) = site.status.as_ref().and_then(|status| status.deletion.as_ref()) {
        return Err(format!(
            "DeletionRequest {} holds Site {name}; cancel it first",
            deletion.request_ref.name
        ));
    }
    if site.metadata.deletion_timestamp.is_some() {
        return Err(format!("Site {name} is being deleted"));
    }
    // A restore that has stopped at a PVC with other data can continue only after a rollback.
    let restore = site.status.as_ref().and_then(|status| status.restore.as_ref());
    let has_stopped = |name: &String| {
        restore.is_some_and(|it| it.stage == RESTORE_STOPPED && it.restore_ref.name == *name)
    };
    let is_owner =
        |name: &String| facts.restore.owner_references().iter().any(|it| it.name == *name);
    match site.annotations().get(names::ANNOTATION_RESTORE) {
        Some(other)
            if *other != facts.restore.name_any() && !has_stopped(other) && !is_owner(other) =>
        {
            Err(format!("Restore {other} is working on Site {name}; wait until it has ended"))
        }
        _ => Ok(site),
    }
}

/// Why a PVC cannot be rolled back, by PVC.
pub type Refusals = BTreeMap<String, String>;

/// A rollback that a user has asked for is refused as a whole. That of an undo goes on without the
/// refused PVCs and their workloads.
pub fn plan(
    facts: &Facts,
    source: &Source,
    now: Time,
) -> Result<(RollbackStatus, Refusals), String> {
    let (backup, location) = source
        .entry
        .as_ref()
        .map(|it| (it.backup.clone(), it.location.clone()))
        .unwrap_or_default();
    let site = check_site(facts, &source.site.name, &source.site.id)?;
    let claims = requested(&facts.restore, source);
    let is_unmatched =
        |it: &&RollbackClaim| it.is_pattern() && !claims.iter().any(|of| it.matches(&of.claim));
    if let Some(RollbackClaim { claim, .. }) = named(&facts.restore).iter().find(is_unmatched) {
        let saved = source.entry.iter().flat_map(|it| it.saved_claims());
        let saved = listed(&Vec::from_iter(saved), MAX_REFUSALS);
        let saved = if saved.is_empty() { "no PVC".to_owned() } else { saved };
        return Err(format!(
            "no saved PVC matches {claim}; backup {backup} has the data of {saved}"
        ));
    }
    if claims.is_empty() {
        let other = source.with_data.iter().map(|it| {
            format!("backup {} has volume data; to use that one, add --at {}", it.backup, it.time)
        });
        let dumps = source.entry.as_ref().and_then(|it| it.load_dumps());
        let sources: String = other.chain(dumps).map(|it| format!("; {it}")).collect();
        return Err(format!(
            "backup {backup} has no snapshots and no copies{sources}; set spec.data.snapshots or spec.data.store on the Site for \
             future backups, or name a PVC whose earlier volume is retained"
        ));
    }
    let distinct: BTreeSet<&String> = claims.iter().map(|it| &it.claim).collect();
    if claims.len() > MAX_CLAIMS || distinct.len() < claims.len() {
        return Err(format!(
            "name at most {MAX_CLAIMS} PVCs in spec.rollback.claims, each of them once"
        ));
    }

    let mut volumes = vec![];
    let mut refusals = facts.obstacles.clone();
    for wanted in &claims {
        let claim = &wanted.claim;
        match plan_volume(facts, site, source, wanted) {
            Ok(volume) => volumes.push(volume),
            Err(why) => _ = refusals.insert(claim.clone(), format!("PVC {claim}: {why}")),
        }
    }
    refuse_related(facts, &mut volumes, &mut refusals);
    for unit in units::of(facts, &volumes) {
        refusals.extend(unit.primary().err().map(|why| (unit.volumes[0].claim.clone(), why)));
    }
    refuse_related(facts, &mut volumes, &mut refusals);
    let permit = loop {
        let harm = match proposal::admit(facts, &volumes) {
            Ok(permit) => break permit,
            Err(harm) => harm,
        };
        let count = volumes.len();
        let why = proposal::refusal(facts, &volumes, &harm);
        refusals.extend(harm.claim().map(|it| (it.claim_name(), why.clone())));
        refuse_related(facts, &mut volumes, &mut refusals);
        if volumes.len() == count {
            return Err(why);
        }
    };
    if volumes.is_empty() || !refusals.is_empty() && !facts.is_part_of_undo() {
        let distinct: BTreeSet<String> = refusals.into_values().collect();
        return Err(Vec::from_iter(distinct.into_iter().take(MAX_REFUSALS)).join(". "));
    }

    let pods = pods_of_unknown_operators(facts, &volumes);
    let workloads: BTreeSet<_> = volumes
        .iter()
        .flat_map(|it| workloads_of(facts, &it.claim))
        .chain(pods.keys().chain(&facts.state.paused).cloned())
        .collect();
    let primaries: Vec<_> =
        units::of(facts, &volumes).iter().filter_map(|unit| unit.primary().ok()?).collect();
    let changes: Vec<_> = volumes
        .iter()
        .map(|it| {
            (
                &it.claim,
                &it.kept_volume,
                &it.volume,
                it.data.as_ref().map(|data| (data.source, &data.volume)),
            )
        })
        .collect();
    let objects = facts.state.objects.clone();
    let mut statement =
        json!([facts.restore.uid(), site.uid(), location, changes, workloads, primaries])
            .to_string();
    statement.extend(objects.iter().map(|it| it.object.as_str()));
    let saved_claims = proposal::saves(facts, &permit);
    statement.extend(saved_claims.clone());
    let planned = RollbackStatus {
        stage: RollbackStage::Planned,
        stage_time: facts.plan().map_or(now, |plan| plan.stage_time),
        digest: digest_of(statement.as_bytes()),
        site: site.name_any(),
        site_id: site.spec.id.clone(),
        backup,
        location,
        volumes,
        workloads: workloads.into_iter().collect(),
        pods,
        interrupts: permit.interrupts,
        saved_claims,
        services: vec![],
        stopped: vec![],
        reversed_by: BTreeMap::new(),
        primaries,
        state: (!objects.is_empty()).then(|| RollbackState { objects, ..RollbackState::default() }),
        revert_cause: None,
        waits_for: None,
        follows: None,
    };
    Ok((planned, refusals))
}

/// Takes the refused PVCs out of the plan, together with the other PVCs of their workloads.
fn refuse_related(facts: &Facts, volumes: &mut Vec<RollbackVolume>, refusals: &mut Refusals) {
    let are_related = |one: &str, other: &str| {
        one == other
            || facts.workloads.iter().any(|it| it.uses(one) && it.uses(other))
            || facts.users.active(one).any(|user| facts.users.of(other).contains(user))
            || facts.database_of(one).is_some_and(|key| Some(key) == facts.database_of(other))
    };
    let mut pending = Vec::from_iter(refusals.clone());
    while let Some((claim, why)) = pending.pop() {
        for related in volumes.extract_if(.., |it| are_related(&claim, &it.claim)) {
            refusals.entry(related.claim.clone()).or_insert(why.clone());
            pending.push((related.claim, why.clone()));
        }
    }
}

fn plan_volume(
    facts: &Facts,
    site: &Site,
    source: &Source,
    wanted: &RollbackClaim,
) -> Result<RollbackVolume, String> {
    let claim = &wanted.claim;
    if !facts.owned.iter().any(|namespace| namespace == split_claim(claim).0) {
        return Err(format!("it is not in a namespace of Site {}", site.name_any()));
    }
    let Some((manifest, data)) = manifest_for(facts, wanted).zip(facts.data.get(claim)) else {
        let restore =
            Command::Restore { id: &site.spec.id, at: source.entry.as_ref().map(|it| it.time) };
        let volume = wanted
            .volume
            .as_ref()
            .map(|it| format!(", and neither does the volume {it}"))
            .unwrap_or_default();
        return Err(format!("it does not exist{volume}; to bring it back, run `{restore}`"));
    };
    if let Some(named) = data.volume.as_ref().filter(|_| wanted.volume.is_some())
        && !named.is_of_history(site.history())
        && !facts.restore.spec.include_purged
    {
        return Err(format!(
            "the volume {} belongs to an earlier Site with this ID, and may be another tenant's. See \
             docs/reference/recovery.md#reused-ids",
            named.name
        ));
    }
    let live = facts.claims.get(claim);
    check_finalizers(&manifest)?;
    let current = live.and_then(|live| facts.volume_of(live));
    if current.is_some_and(|volume| !volume["metadata"]["deletionTimestamp"].is_null()) {
        return Err(
            "its volume is being deleted and cannot be kept; copy the data first".to_owned()
        );
    }
    let mut chosen = predict(data).map_err(|(_, why)| why)?;
    let seed = &manifest["spec"]["dataSourceRef"]["name"];
    if chosen.source == From::Snapshot && seed.is_string() && !is_reserved_name(seed) {
        chosen.result.message += ". Its dataSource and dataSourceRef change, so remove them from its manifest before the next sync";
    }
    let current = current.and_then(|volume| volume["metadata"]["name"].as_str()).map(str::to_owned);
    let snapshot = data.backup.snapshot.as_ref().filter(|_| chosen.source == From::Snapshot);
    let copy = data.backup.copy.as_ref().filter(|_| matches!(chosen.source, From::Store(_)));
    Ok(RollbackVolume {
        claim: claim.clone(),
        kept_volume: current.filter(|it| Some(it) != chosen.result.volume.as_ref()),
        backup_volume: source.volumes.get(claim).cloned(),
        volume: chosen.result.volume.clone().filter(|_| chosen.source == From::Original),
        snapshot_time: snapshot.and_then(|it| it.time),
        consistency: snapshot.and_then(|it| it.consistency).or(copy.and_then(|it| it.consistency)),
        bytes: snapshot.and_then(|it| it.bytes),
        data: Some(chosen.result),
        missing: live.is_none(),
        manifest: manifest.to_string(),
    })
}

/// Returns a volume that can be bound to this PVC again.
pub fn check_volume<'a>(facts: &'a Facts, claim: &str, name: &str) -> Result<&'a Value, String> {
    let Some(volume) =
        facts.volumes.get(name).filter(|it| it["metadata"]["deletionTimestamp"].is_null())
    else {
        return Err(format!("the volume {name} no longer exists; choose a backup with a snapshot"));
    };
    let (reference, (namespace, claim)) = (&volume["spec"]["claimRef"], split_claim(claim));
    if !reference.is_null() && (reference["namespace"] != namespace || reference["name"] != claim) {
        return Err(format!("the volume {name} does not name this PVC in its spec.claimRef"));
    }
    let is_bound = facts.claims.values().any(|it| it["metadata"]["uid"] == reference["uid"]);
    if volume["spec"]["persistentVolumeReclaimPolicy"] != RETAIN
        && !is_bound
        && !reference["uid"].is_null()
    {
        return Err(format!(
            "the volume {name} is being reclaimed; set its reclaim policy to {RETAIN}"
        ));
    }
    Ok(volume)
}

/// Returns the PVC to create: the existing one, or else the one that the named volume had.
pub fn manifest_for(facts: &Facts, wanted: &RollbackClaim) -> Option<Value> {
    let former = || {
        facts
            .volumes
            .get(wanted.volume.as_ref()?)
            .filter(|it| it["spec"]["claimRef"].is_object())
            .map(former_claim)
    };
    facts.claims.get(&wanted.claim).map(manifest_of).or_else(former)
}

/// Refuses a PVC that would not go away when it is deleted.
pub fn check_finalizers(claim: &Value) -> Result<(), String> {
    let manifest = manifest_of(claim);
    manifest["metadata"]["finalizers"][0].as_str().map_or(Ok(()), |finalizer| {
        Err(format!(
            "its finalizer {finalizer} would keep it from being replaced; remove that first"
        ))
    })
}

/// Returns a PVC as it would have to be created again.
fn manifest_of(live: &Value) -> Value {
    let (mut manifest, metadata) = (canonical_form(live.clone()), &live["metadata"]);
    if let Some(finalizers) = manifest["metadata"]["finalizers"].as_array_mut() {
        finalizers.retain(|it| it != IN_USE_FINALIZER);
    }
    if let Some(owners) = field_owners(live) {
        manifest["metadata"]["managedFields"] = json!(owners);
    }
    if metadata["ownerReferences"].is_array() {
        manifest["metadata"]["ownerReferences"] = metadata["ownerReferences"].clone();
    }
    if let Some(replaced) = metadata["annotations"][names::ANNOTATION_REPLACES_VOLUME].as_str() {
        manifest["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME] = json!(replaced);
    }
    manifest
}

pub fn with_mapped_class(restore: &Restore, mut manifest: Value) -> Value {
    if let Some(data) = &restore.spec.data {
        storage_classes::map(&mut manifest, &data.storage_classes);
    }
    manifest
}

/// Returns the workloads that stop for a PVC.
fn workloads_of(facts: &Facts, claim: &str) -> Vec<String> {
    let using = facts.workloads.iter().filter(|it| it.uses(claim) && it.kind != HeldKind::Copy);
    // An operator may delete its own workloads when it stops them.
    let using =
        using.filter(|it| !facts.operated.iter().any(|owner| owner.owns(&it.precondition.uid)));
    using.map(|it| it.path()).chain(facts.operated_of(claim).map(|it| it.key.to_string())).collect()
}

/// Counts the Pods on these PVCs for each custom resource that controls Pods itself, and has no row that counts them.
fn pods_of_unknown_operators(facts: &Facts, volumes: &[RollbackVolume]) -> BTreeMap<String, u32> {
    let is_unknown = |user: &&ClaimUser| {
        user.deleted.is_none() && !facts.operated.iter().any(|it| it.owns(&user.pod.uid))
    };
    let users = volumes.iter().flat_map(|it| facts.users.active(&it.claim)).filter(is_unknown);
    let controllers: BTreeMap<_, _> =
        users.filter_map(|it| Some((&it.pod.uid, it.recreated_by.as_ref()?))).collect();

    let mut counts = BTreeMap::new();
    for key in
        controllers.values().filter(|it| can_be_marked(&it.group) && rules_of(it).pods.is_none())
    {
        *counts.entry(key.to_string()).or_default() += 1;
    }
    counts
}
