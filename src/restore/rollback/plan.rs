//! Plans a rollback: the volume that each PVC gets, and the workloads that must stop. Pure.

use std::collections::BTreeSet;

use kube::ResourceExt;
use serde_json::{Value, json};

use super::facts::{Facts, Source};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::hold::workload::HeldKind;
use crate::kinds::{
    DataSource, Restore, RollbackClaim, RollbackStage, RollbackStatus, RollbackVolume, Site, Time,
    names,
};
use crate::restore::archive::storage_classes;
use crate::snapshots::objects::class_problem;

/// The limit of `spec.rollback.claims`, which an undo must fit into.
const MAX_CLAIMS: usize = 32;

/// Kubernetes removes this finalizer once no Pod uses the PVC.
const IN_USE_FINALIZER: &str = "kubernetes.io/pvc-protection";

fn data_source(restore: &Restore) -> DataSource {
    restore.spec.data.as_ref().and_then(|data| data.from).unwrap_or_default()
}

/// Returns the PVCs that the Restore names, or else those for which the backup has data.
pub fn requested(restore: &Restore, source: &Source) -> Vec<RollbackClaim> {
    let named = restore.spec.rollback.iter().flat_map(|rollback| rollback.claims.clone());
    let mut all: Vec<RollbackClaim> = named.collect();
    if all.is_empty() {
        let snapshots = source.entry.storage.iter().flat_map(|storage| &storage.snapshots);
        let claims: Vec<&String> = match data_source(restore) {
            DataSource::Volume => source.volumes.keys().collect(),
            _ => snapshots.map(|snapshot| &snapshot.claim).collect(),
        };
        all.extend(
            claims.into_iter().map(|claim| RollbackClaim { claim: claim.clone(), volume: None }),
        );
    }
    all
}

/// Returns why the Site cannot be rolled back now.
pub fn check_site<'a>(facts: &'a Facts, name: &str, id: &str) -> Result<&'a Site, String> {
    let Some(site) = facts.site.as_ref().filter(|site| site.spec.id == id) else {
        return Err(format!(
            "Site {name} with ID {id} does not exist; restore it with kubectl reprieve restore"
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
    match site.annotations().get(names::ANNOTATION_RESTORE) {
        Some(other) if *other != facts.restore.name_any() => {
            Err(format!("Restore {other} is working on Site {name}; wait until it has ended"))
        }
        _ => Ok(site),
    }
}

pub fn plan(facts: &Facts, source: &Source, now: Time) -> Result<RollbackStatus, String> {
    let entry = &source.entry;
    let site = check_site(facts, &entry.site.name, &entry.site.id)?;
    let claims = requested(&facts.restore, source);
    if claims.is_empty() {
        return Err(format!(
            "backup {} has no snapshots; set spec.data.snapshots on the Site for future backups, or \
             name a PVC whose earlier volume is retained",
            entry.backup
        ));
    }
    let distinct: BTreeSet<&String> = claims.iter().map(|it| &it.claim).collect();
    if claims.len() > MAX_CLAIMS || distinct.len() < claims.len() {
        return Err(format!(
            "name at most {MAX_CLAIMS} PVCs in spec.rollback.claims, each of them once"
        ));
    }
    let (mut volumes, mut workloads) = (vec![], BTreeSet::new());
    for claim in &claims {
        let about = |why: String| format!("PVC {}: {why}", claim.claim);
        volumes.push(plan_volume(facts, site, source, claim).map_err(about)?);
        workloads.extend(stoppable_workloads(facts, &claim.claim).map_err(about)?);
    }
    let changes: Vec<_> =
        volumes.iter().map(|it| (&it.claim, &it.kept_volume, &it.volume)).collect();
    let statement = json!([facts.restore.uid(), site.uid(), entry.location, changes, workloads]);
    Ok(RollbackStatus {
        stage: RollbackStage::Planned,
        stage_time: facts.plan().map_or(now, |plan| plan.stage_time),
        digest: digest_of(statement.to_string().as_bytes()),
        site: site.name_any(),
        site_id: site.spec.id.clone(),
        backup: entry.backup.clone(),
        location: entry.location.clone(),
        volumes,
        workloads: workloads.into_iter().collect(),
        revert_cause: None,
    })
}

fn plan_volume(
    facts: &Facts,
    site: &Site,
    source: &Source,
    wanted: &RollbackClaim,
) -> Result<RollbackVolume, String> {
    let (claim, backup) = (&wanted.claim, &source.entry.backup);
    let mut owned = site.status.iter().flat_map(|status| &status.namespaces);
    if !owned.any(|namespace| namespace.name == split_claim(claim).0) {
        return Err(format!("it is not in a namespace of Site {}", site.name_any()));
    }
    let Some(live) = facts.claims.get(claim) else {
        return Err("it does not exist; bring it back with kubectl reprieve restore".to_owned());
    };
    let manifest = manifest_of(live);
    if let Some(finalizer) = manifest["metadata"]["finalizers"][0].as_str() {
        return Err(format!(
            "its finalizer {finalizer} would keep it from being replaced; remove that first"
        ));
    }
    let current = facts.volume_of(live);
    if current.is_some_and(|volume| !volume["metadata"]["deletionTimestamp"].is_null()) {
        return Err(
            "its volume is being deleted and cannot be kept; copy the data first".to_owned()
        );
    }
    let mut planned = RollbackVolume {
        claim: claim.clone(),
        kept_volume: current
            .and_then(|volume| volume["metadata"]["name"].as_str())
            .map(str::to_owned),
        backup_volume: source.volumes.get(claim).cloned(),
        volume: None,
        snapshot_time: None,
        consistency: None,
        bytes: None,
        manifest: manifest.to_string(),
    };
    let from = data_source(&facts.restore);
    if from == DataSource::Store {
        return Err("a rollback cannot use the backup store; see docs/volume-data.md".to_owned());
    }
    let snapshot = source.entry.storage.as_ref().and_then(|storage| storage.snapshot_of(claim));
    if let Some(snapshot) =
        snapshot.filter(|_| wanted.volume.is_none() && from != DataSource::Volume)
    {
        let mapped = with_mapped_class(&facts.restore, manifest);
        let class = mapped["spec"]["storageClassName"].as_str().unwrap_or_default();
        if let Some(why) = class_problem(
            class,
            facts.provisioners.get(class).map(String::as_str),
            &snapshot.driver,
        ) {
            return Err(why);
        }
        (planned.snapshot_time, planned.consistency) = (snapshot.time, snapshot.consistency);
        return Ok(RollbackVolume { bytes: snapshot.bytes, ..planned });
    }
    let earlier = planned
        .backup_volume
        .clone()
        .filter(|it| from != DataSource::Snapshot && Some(it) != planned.kept_volume.as_ref());
    let Some(name) = wanted.volume.clone().or(earlier) else {
        return Err(format!(
            "backup {backup} has neither a snapshot nor another volume for it; choose another backup"
        ));
    };
    if Some(&name) == planned.kept_volume.as_ref() {
        return Err(format!("it already has the volume {name}"));
    }
    let volume = check_volume(facts, claim, &name)?;
    // Another tenant may have had the same names.
    let kept_for = OriginalState::of(volume).and_then(|record| record.site_id);
    if !kept_for.map_or(planned.backup_volume.as_ref() == Some(&name), |id| id == site.spec.id) {
        return Err(format!(
            "the volume {name} is not known to belong to the Site with ID {}",
            site.spec.id
        ));
    }
    Ok(RollbackVolume { volume: Some(name), ..planned })
}

/// Returns a volume that can be bound to this PVC again.
pub fn check_volume<'a>(facts: &'a Facts, claim: &str, name: &str) -> Result<&'a Value, String> {
    let Some(volume) =
        facts.volumes.get(name).filter(|it| it["metadata"]["deletionTimestamp"].is_null())
    else {
        return Err(format!("the volume {name} no longer exists; choose a backup with a snapshot"));
    };
    let (reference, (namespace, claim)) = (&volume["spec"]["claimRef"], split_claim(claim));
    if reference["namespace"] != namespace || reference["name"] != claim {
        return Err(format!("the volume {name} does not name this PVC in its spec.claimRef"));
    }
    let is_bound = facts.claims.values().any(|it| it["metadata"]["uid"] == reference["uid"]);
    if volume["spec"]["persistentVolumeReclaimPolicy"] != RETAIN && !is_bound {
        return Err(format!(
            "the volume {name} is being reclaimed; set its reclaim policy to {RETAIN}"
        ));
    }
    Ok(volume)
}

/// Returns a PVC as it would have to be created again.
fn manifest_of(live: &Value) -> Value {
    let (mut manifest, metadata) = (canonical_form(live.clone()), &live["metadata"]);
    if let Some(finalizers) = manifest["metadata"]["finalizers"].as_array_mut() {
        finalizers.retain(|it| it != IN_USE_FINALIZER);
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

/// Returns the workloads that use a PVC, or why one of its Pods cannot be stopped.
fn stoppable_workloads(facts: &Facts, claim: &str) -> Result<Vec<String>, String> {
    let using =
        facts.workloads.iter().filter(|it| it.uses(claim) && it.held.kind != HeldKind::Copy);
    let using: Vec<_> = using.map(|workload| &workload.held).collect();
    for held in &using {
        let (name, is_stopped) = (held.describe(), held.value["spec"]["replicas"] == 0);
        if held.kind == HeldKind::KeepsRunning && !is_stopped {
            return Err(format!(
                "{name} uses it, and the operator cannot stop a DaemonSet or a workload that another controller manages; stop it first"
            ));
        }
        if held.between_revisions && !is_stopped {
            return Err(format!(
                "{name} uses it and is in a rollout, which stopping would complete; finish or undo the rollout, or scale it to 0"
            ));
        }
    }
    let namespace = split_claim(claim).0;
    let is_covered = |of: &(String, String)| using.iter().any(|held| held.runs(namespace, of));
    match facts
        .users
        .active(claim)
        .find(|it| it.deleted.is_none() && !it.controller.as_ref().is_some_and(is_covered))
    {
        Some(user) => Err(format!(
            "Pod {} uses it and belongs to no workload that can be scaled down; stop it first",
            user.pod.name
        )),
        None => Ok(using.iter().map(|held| held.path()).collect()),
    }
}
