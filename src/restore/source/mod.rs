//! Resolves the source of a Restore into jobs, each with its archive. Pure, except for reading the
//! catalogue.

pub mod catalogue;
mod complete;
mod fuller;
pub mod moving;
pub mod selection;
pub mod single;
pub mod usable;

use crate::cluster::EventRecord;
use crate::kinds::{
    Backup, ConditionType, Conditions, DeletionRequest, DrillSource, DrilledArchive,
    MissingObjects, PlanBackup, Reason, Restore, RestoreFailure, names,
};
use crate::restore::job::{Job, JobScope, SitePhase, SiteReport, failure};
use crate::store::Identity;
use selection::{Choice, SourceError};

#[derive(Clone, Debug)]
pub struct Facts {
    pub restore: Restore,
    pub request: Option<DeletionRequest>,
    /// The named Backups, in order. `None` if one does not exist.
    pub backups: Vec<(String, Option<Backup>)>,
    /// The backups chosen from the catalogue, if the source uses it.
    pub choice: Option<Result<Choice, SourceError>>,
    /// The notices from restoring DeletionPolicies.
    pub policies: Vec<RestoreFailure>,
    /// The cluster-scoped objects that the cluster lacks, if this reconcile has looked for them.
    pub missing: Option<MissingObjects>,
    /// Why the Restore must not start.
    pub obstacle: Option<SourceError>,
}

impl Facts {
    pub fn of(restore: Restore) -> Self {
        Self {
            restore,
            request: None,
            backups: vec![],
            choice: None,
            policies: vec![],
            missing: None,
            obstacle: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestoreScope {
    pub jobs: Vec<Job>,
    /// The named sites that cannot be restored. They do not affect the others.
    pub failed: Vec<SiteReport>,
}

pub fn scope(facts: &Facts) -> Result<RestoreScope, SourceError> {
    facts.obstacle.clone().map_or(Ok(()), Err)?;
    let source = &facts.restore.spec.source;
    let mut scope = match (&source.drill, &source.deletion_request_ref, &source.backup_refs) {
        (Some(drill), ..) => RestoreScope { jobs: drill_jobs(drill), failed: vec![] },
        (None, Some(request), _) => scope_of_request(facts, &request.name)?,
        (None, None, Some(_)) => scope_of_backups(facts)?,
        (None, None, None) => match &facts.choice {
            Some(choice) => scope_of_choice(choice)?,
            None => {
                let why = "spec.source is empty; see kubectl explain restore.spec.source";
                return Err(nothing_to_restore(why));
            }
        },
    };
    // Results that no Site records are kept in the Restore's status.
    let verified = facts.restore.status.iter().flat_map(|status| &status.verified_sites);
    for job in &mut scope.jobs {
        job.verified = verified.clone().find(|site| site.name == job.name).cloned();
        if facts.restore.leads_rollbacks() {
            job.scope = JobScope::Rollback;
        }
    }
    Ok(scope)
}

fn nothing_to_restore(why: impl Into<String>) -> SourceError {
    SourceError::Refused(Reason::NothingToRestore, why.into())
}

/// Returns the notices that concern the whole Restore.
pub fn notices(facts: &Facts) -> Vec<RestoreFailure> {
    let chosen = facts.choice.iter().flatten().flat_map(|choice| &choice.notices);
    chosen.chain(&facts.policies).cloned().collect()
}

/// Returns the event about missing kinds, which is emitted before anything is created.
pub fn missing_kinds_event(facts: &Facts) -> Option<EventRecord> {
    let notices = notices(facts);
    let missing = notices.iter().filter(|n| n.reason == Reason::KindMissing.as_str());
    let missing: Vec<&str> = missing.filter_map(|notice| notice.object.as_deref()).collect();
    let message = format!("this cluster does not serve {}; see status.notices", missing.join(", "));
    (!missing.is_empty()).then(|| EventRecord::warning(Reason::KindMissing, message))
}

fn failed(failure: RestoreFailure) -> SiteReport {
    SiteReport {
        name: failure.site.clone(),
        phase: SitePhase::Failed(vec![failure]),
        total: 0,
        done: 0,
        notices: vec![],
        volumes: vec![],
    }
}

fn scope_of_choice(choice: &Result<Choice, SourceError>) -> Result<RestoreScope, SourceError> {
    let Choice { chosen, failures, .. } = choice.as_ref().map_err(Clone::clone)?;
    let jobs = chosen.iter().map(|chosen| {
        let scope = chosen.app.clone().map_or(JobScope::Site, JobScope::App);
        let job = Job::new(chosen.name(), chosen.site.clone(), chosen.backup.clone(), scope);
        Job {
            earlier: chosen.earlier.clone(),
            recreates_namespace: chosen.recreates_namespace,
            overwrites: chosen.overwrites.clone(),
            follow_up: chosen.follow_up.clone(),
            ..job
        }
    });
    Ok(RestoreScope {
        jobs: jobs.collect(),
        failed: failures.iter().cloned().map(failed).collect(),
    })
}

fn scope_of_request(facts: &Facts, name: &str) -> Result<RestoreScope, SourceError> {
    let Some(request) = &facts.request else {
        return Err(nothing_to_restore(format!("DeletionRequest {name} does not exist")));
    };
    if !request.has_ended() {
        let message = format!("waiting for DeletionRequest {name} to end");
        return Err(SourceError::Waiting(Reason::RequestStillOpen, message));
    }
    if request.spec.r#move && !facts.restore.spec.include_purged {
        let message = format!(
            "DeletionRequest {name} was a move, so its tenant may run in another cluster. If it does not, set \
             includePurged: true (--include-purged)"
        );
        return Err(SourceError::Refused(Reason::HandedOver, message));
    }
    match &facts.choice {
        Some(choice) => scope_of_choice(choice),
        None if request.status.iter().any(|it| it.is_from_elsewhere()) => {
            Err(nothing_to_restore(format!(
                "DeletionRequest {name} ran in another cluster; list its IDs in source.sites or source.apps, and set \
             includePurged: true (--include-purged)"
            )))
        }
        None => Err(nothing_to_restore(format!("DeletionRequest {name} did not purge anything"))),
    }
}

fn scope_of_backups(facts: &Facts) -> Result<RestoreScope, SourceError> {
    let mut scope = RestoreScope::default();
    for (name, backup) in &facts.backups {
        let job = match job_of_backup(name, backup.as_ref()) {
            Ok(job) => job,
            Err(failure) => {
                scope.failed.push(failed(*failure));
                continue;
            }
        };
        // Both would be restored into one site, and one of them would be out of date.
        let same = |other: &&Job| other.name == job.name || other.site.id == job.site.id;
        if let Some(other) = scope.jobs.iter().find(same) {
            let (site, old, new) = (&job.name, &other.site.id, &job.site.id);
            let of = match old == new {
                true => format!("for the same Site {site}"),
                false => {
                    format!("for two different Sites named {site}, with the IDs {old} and {new}")
                }
            };
            let message =
                format!("Backups {} and {name} are {of}; name only one of them", other.backup.name);
            return Err(SourceError::Refused(Reason::SeveralBackups, message));
        }
        scope.jobs.push(job);
    }
    Ok(scope)
}

fn job_of_backup(name: &str, backup: Option<&Backup>) -> Result<Job, Box<RestoreFailure>> {
    let object = Some(format!("{} Backup {name}", names::API_VERSION));
    let fail =
        |site: &str, reason, message: String| Box::new(failure(site, object, reason, message));
    let Some(backup) = backup else {
        let message = "the Backup does not exist; see kubectl get backups".to_owned();
        return Err(fail("", Reason::BackupNotFound, message));
    };
    let of = backup.spec.site_ref.name.as_str();
    let status = backup.status.clone().unwrap_or_default();
    if !backup.is_verified() && !backup.is_partial() {
        let condition = status.conditions.get(ConditionType::Succeeded);
        let why = condition.map_or("it has not run yet", |condition| condition.message.as_str());
        let message = format!(
            "the Backup is not verified ({why}); choose another one from kubectl get backups"
        );
        return Err(fail(of, Reason::BackupNotVerified, message));
    }
    let site = status.site.unwrap_or_else(|| backup.spec.site_ref.clone());
    let (Some(uid), Some(id), Some(location), Some(digest)) =
        (site.uid, site.id, status.location, status.digest)
    else {
        let message =
            "the Backup's status lacks the site identity, archive location or digest; choose \
             another Backup"
                .to_owned();
        return Err(fail(of, Reason::BackupNotVerified, message));
    };
    let backup = PlanBackup {
        name: name.to_owned(),
        location,
        digest,
        objects: status.objects.unwrap_or_default(),
        keep_until_time: backup.spec.keep_until_time,
    };
    let of = Identity { name: site.name.clone(), uid, id };
    Ok(Job::new(site.name, of, backup, JobScope::Site))
}

fn drill_jobs(drill: &DrillSource) -> Vec<Job> {
    let job = |(name, archive): (String, &DrilledArchive)| {
        let site = Identity {
            name: archive.site.clone(),
            uid: archive.site_uid.clone(),
            id: archive.site_id.clone(),
        };
        let backup = PlanBackup {
            name: archive.backup.clone(),
            location: archive.location.clone(),
            digest: archive.digest.clone(),
            objects: archive.objects,
            keep_until_time: None,
        };
        Job::new(name, site, backup, JobScope::Drill { drill_uid: drill.drill_uid.clone() })
    };
    drill.named().into_iter().map(job).collect()
}
