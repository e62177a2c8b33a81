//! What is to be restored: a site, one App of a site, or a site in a drill; and how it stands. Pure.

use serde::{Deserialize, Serialize};

use crate::api::{Hook, PlanBackup, PlanEntity, Reason, RestoreFailure, VerifiedSite};
use crate::store::{CataloguedApp, Identity};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The Site's, or `namespace/name` of an App.
    pub name: String,
    pub site: Identity,
    pub backup: PlanBackup,
    /// Older backups, newest first. They supply the objects that `backup` lacks.
    pub earlier: Vec<Earlier>,
    /// What was verified before, in this very Restore, and does not say so itself.
    pub verified: Option<VerifiedSite>,
    pub scope: JobScope,
}

/// An older backup of the same ID. The Site may have had another UID then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Earlier {
    pub site: Identity,
    pub backup: PlanBackup,
}

impl Earlier {
    /// The backup from the start of an entity's hold, if the request has a later one too.
    pub fn of_hold(entity: &PlanEntity, site: &Identity) -> Vec<Self> {
        let backups = entity.initial_backup.iter().cloned();
        backups.map(|backup| Self { site: site.clone(), backup }).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobScope {
    /// The whole site in its own place, which says itself how it stands.
    Site,
    /// One App, into the site, which lives.
    App(CataloguedApp),
    /// The site in scratch namespaces: no Site is created, marked or told.
    Drill { drill_uid: String },
}

impl Job {
    pub fn new(name: String, site: Identity, backup: PlanBackup, scope: JobScope) -> Self {
        Self { name, site, backup, earlier: vec![], verified: None, scope }
    }

    pub fn is_site(&self) -> bool {
        self.scope == JobScope::Site
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteReport {
    pub name: String,
    pub phase: SitePhase,
    pub total: i64,
    pub done: i64,
    pub notices: Vec<RestoreFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SitePhase {
    Queued,
    /// Begun; it waits for this, if it waits.
    Restoring(Option<(Reason, String)>),
    /// Read back and equal, and given back.
    Verified(VerifiedSite),
    /// Given back without some of its objects.
    Incomplete(VerifiedSite, Vec<RestoreFailure>),
    Failed(Vec<RestoreFailure>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct DrillHooks {
    pub namespace: String,
    /// Those that say that they are safe in drills.
    pub hooks: Vec<Hook>,
}

pub fn failure(
    site: &str,
    object: Option<String>,
    reason: Reason,
    message: impl Into<String>,
) -> RestoreFailure {
    let (site, reason) = (site.to_owned(), reason.to_string());
    RestoreFailure { site, object, reason, message: message.into() }
}
