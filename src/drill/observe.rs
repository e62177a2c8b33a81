//! Reads the live state for a drill decision.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use super::facts::{Candidate, Facts, SampleError, Scratch};
use super::{choose, timing};
use crate::cluster::objects::readiness::termination_blockers;
use crate::cluster::{Context, During, Result};
use crate::kinds::check;
use crate::kinds::{
    Backup, ConditionType, Conditions, DrillStage, DrillStrategy, DrilledArchive, NamespaceRef,
    Reason, Restore, RestoreDrill, Time, names,
};
use crate::store::{CatalogueEntry, Store, StoreError};

/// Reads the drill and the related state. Returns `None` if the drill does not exist.
pub async fn observe(ctx: &Context, store: &Store, name: &str, now: Time) -> Result<Option<Facts>> {
    let drills: Api<RestoreDrill> = Api::all(ctx.client.clone());
    let operation = format!("read RestoreDrill {name}");
    let Some(drill) = drills.get_opt(name).await.during(operation)? else { return Ok(None) };
    let mut facts = Facts {
        scratch: scratch(ctx, &drill.uid().unwrap_or_default()).await?,
        restore: None,
        others: vec![],
        candidates: None,
        refused: vec![],
        drill,
    };
    match facts.drill.status.as_ref().and_then(|status| status.run.clone()) {
        Some(run) => {
            let restores: Api<Restore> = Api::all(ctx.client.clone());
            let operation = format!("read Restore {}", run.name);
            facts.restore = restores.get_opt(&run.name).await.during(operation)?;
            if run.stage == DrillStage::Choosing && facts.restore.is_none() {
                let found = candidates(ctx, store, &facts.drill, &mut facts.refused).await?;
                facts.candidates = Some(found);
            }
        }
        None => {
            let table = timing::parse_schedule(&facts.drill).unwrap_or_default();
            if timing::due(&facts.drill, table.as_ref(), now).is_some() {
                facts.others = other_running_drills(ctx, name).await?;
            }
        }
    }
    Ok(Some(facts))
}

/// Lists the drill's scratch namespaces by a label that only the operator can set.
async fn scratch(ctx: &Context, uid: &str) -> Result<Vec<Scratch>> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let selector = ListParams::default().labels(&format!("{}={uid}", names::LABEL_DRILL));
    let live = api.list(&selector).await.during("list the drill's scratch namespaces")?;
    let scratch = |namespace: Namespace| Scratch {
        terminating: namespace
            .metadata
            .deletion_timestamp
            .as_ref()
            .map(|since| (Time::from(since), termination_blockers(&namespace))),
        namespace: NamespaceRef {
            name: namespace.name_any(),
            uid: namespace.uid().unwrap_or_default(),
        },
    };
    Ok(live.into_iter().map(scratch).collect())
}

async fn other_running_drills(ctx: &Context, name: &str) -> Result<Vec<String>> {
    let api: Api<DeserializeGuard<RestoreDrill>> = Api::all(ctx.client.clone());
    let all = api.list(&ListParams::default()).await.during("list RestoreDrills")?;
    let running = |drill: &DeserializeGuard<RestoreDrill>| {
        let drill = drill.0.as_ref().ok()?;
        drill.status.as_ref()?.run.as_ref()?;
        Some(drill.name_any())
    };
    Ok(all.iter().filter_map(running).filter(|other| other != name).collect())
}

async fn candidates(
    ctx: &Context,
    store: &Store,
    drill: &RestoreDrill,
    refused: &mut Vec<String>,
) -> Result<std::result::Result<Vec<Candidate>, SampleError>> {
    if let Some(references) = &drill.spec.sample.backup_refs {
        let mut all = vec![];
        for reference in references {
            let api: Api<Backup> = Api::all(ctx.client.clone());
            let operation = format!("read Backup {}", reference.name);
            let backup = api.get_opt(&reference.name).await.during(operation)?;
            match candidate_from_backup(&reference.name, backup) {
                Ok(candidate) => all.push(candidate),
                Err(error) => return Ok(Err(error)),
            }
        }
        return Ok(Ok(all));
    }
    if let Some(ids) = &drill.spec.sample.ids {
        return Ok(with_ids(store, ids, drill.spec.sample.at_time).await);
    }
    Ok(in_catalogue(store, drill.spec.sample.strategy, refused).await.map_err(sample_error))
}

/// Finds the newest backup of each of these Sites that is not after `at`.
async fn with_ids(
    store: &Store,
    ids: &[String],
    at: Option<Time>,
) -> std::result::Result<Vec<Candidate>, SampleError> {
    let mut all = vec![];
    for id in ids {
        let mut entries = store.backups_of(id).await.map_err(sample_error)?;
        let oldest = entries.first().map(|entry| entry.time);
        entries = Vec::from_iter(CatalogueEntry::newest(entries.iter(), at).cloned());
        if entries.is_empty() {
            let why = match oldest {
                Some(oldest) => format!(
                    "the oldest backup of the Site with ID {id:?} is from {oldest}; choose a later time"
                ),
                None => format!(
                    "the backup store has no backup of a Site with ID {id:?}; see kubectl get sites"
                ),
            };
            return Err(SampleError::Permanent(Reason::BackupNotFound, why));
        }
        all.extend(choose::newest(&entries, &BTreeMap::new()));
    }
    Ok(all)
}

fn sample_error(error: StoreError) -> SampleError {
    if error.is_transient() {
        SampleError::Transient(Reason::StoreUnavailable, error.to_string())
    } else {
        SampleError::Permanent(Reason::ArchiveInvalid, error.to_string())
    }
}

async fn in_catalogue(
    store: &Store,
    strategy: DrillStrategy,
    refused: &mut Vec<String>,
) -> std::result::Result<Vec<Candidate>, StoreError> {
    let mut listing = store.newest_backups().await?;
    listing.entries.retain(|entry| !entry.site.id.starts_with(check::ID_PREFIX));
    refused.extend(listing.refused.iter().map(ToString::to_string));
    let mut drilled: BTreeMap<String, Time> = BTreeMap::new();
    if strategy == DrillStrategy::Oldest {
        for record in store.drilled().await?.good {
            let last = drilled.entry(record.site.id).or_insert(record.time);
            *last = record.time.max(*last);
        }
    }
    Ok(choose::newest(&listing.entries, &drilled))
}

fn candidate_from_backup(
    name: &str,
    backup: Option<Backup>,
) -> std::result::Result<Candidate, SampleError> {
    let Some(backup) = backup else {
        let message = format!(
            "Backup {name} does not exist; choose another one from kubectl get backups for \
             spec.sample.backupRefs"
        );
        return Err(SampleError::Permanent(Reason::BackupNotFound, message));
    };
    let status = backup.status.clone().unwrap_or_default();
    let site = status.site.clone().unwrap_or_else(|| backup.spec.site_ref.clone());
    let (true, Some(site_uid), Some(site_id), Some(location), Some(digest)) =
        (backup.is_verified(), site.uid, site.id, status.location, status.digest)
    else {
        let message =
            format!("Backup {name} is not verified; choose another one for spec.sample.backupRefs");
        let failed = status.conditions.is_true(ConditionType::Stalled);
        return Err(match failed {
            true => SampleError::Permanent(Reason::BackupNotVerified, message),
            // The Backup may still be in progress.
            false => SampleError::Transient(Reason::BackupNotVerified, message),
        });
    };
    Ok(Candidate {
        archive: DrilledArchive {
            site: site.name,
            site_uid,
            site_id,
            backup: name.to_owned(),
            location,
            digest,
            objects: status.objects.unwrap_or_default(),
        },
        bytes: 0,
        drilled: None,
    })
}
