//! Defines a restore job (a site, one App, or a site in a drill) and its progress. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::objects::key::ObjectKey;
use crate::journal::reversals::Reversal;
use crate::kinds::format::{MAX_NAME_BYTES, displayed};
use crate::kinds::{
    ClaimResult, Hook, PlanBackup, PlanEntity, Reason, RestoreFailure, Subject, Time, VerifiedSite,
};
use crate::store::{CataloguedApp, Identity};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The Site's name, or `namespace/name` for an App.
    pub name: String,
    pub site: Identity,
    pub backup: PlanBackup,
    /// Older backups, newest first. They supply the objects that `backup` lacks.
    pub earlier: Vec<Earlier>,
    /// An earlier result of this Restore that is recorded in its status instead of on the Site.
    pub verified: Option<VerifiedSite>,
    pub scope: JobScope,
    /// Whether this is an undo that creates a lost namespace again.
    pub recreates_namespace: bool,
    pub overwrites: Overwrites,
    pub follow_up: FollowUp,
}

/// The rest of the plan of an undo, besides its archive and its overwrites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUp {
    /// The added objects to delete, each with its fingerprint.
    pub removals: BTreeMap<ObjectKey, String>,
    /// When the first of the Services among them was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services_added: Option<Time>,
    /// The Secrets and ConfigMaps that are right again, each with the period of its bad value.
    pub repaired: BTreeMap<ObjectKey, (Time, Time)>,
    /// The fields that go back in the objects that are created again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<ObjectKey, Vec<String>>,
    /// The objects that need no write, each with the paths and digests of the bad values that must not return.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bad_values: BTreeMap<ObjectKey, Vec<(String, u32)>>,
    /// Whether the tenant cannot serve without the undo of another entry, so that waiting is useless.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_down: bool,
    /// When the first PVC was deleted. A Secret that was recreated well before that is a rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims_deleted: Option<Time>,
    /// The objects that a DeletionPolicy declares as the state of stateful software.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub state: Vec<ObjectKey>,
    /// What the journal must remember once the gate has passed the plan, and for how many seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversal: Option<(Reversal, i64)>,
    /// Set if the tenant showed no symptom when the undo began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unflagged: Option<Unflagged>,
}

/// What a user must see before an undo changes a tenant without a symptom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unflagged {
    /// The entries that have followed the undone events, newest first.
    pub later_work: Vec<String>,
    /// What the undo does to each object.
    pub values: Vec<String>,
}

impl FollowUp {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_writes(&self) -> bool {
        !self.removals.is_empty() || !self.repaired.is_empty()
    }
}

/// The objects that an undo of changes overwrites.
pub type Overwrites = BTreeMap<ObjectKey, Overwrite>;

/// What the plan has found out about a live object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Overwrite {
    pub fingerprint: String,
    pub is_autoscaled: bool,
    /// The deleted objects that must be back before it is overwritten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<ObjectKey>,
    /// The PVCs whose earlier data its state describes. It goes back only together with them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ObjectKey>,
    /// Whether nothing but that state differs, so that a swap of the PVCs can write all of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_state: bool,
    /// Whether only labels and annotations differ, so that no Pod needs a restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_values: bool,
    /// Whether somebody has created it in the place of a deleted object, outside the selected events.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stand_in: bool,
    /// A Pod that has started before this time has not read a bad value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bad_since: Option<Time>,
}

/// An older backup of the same ID. The Site may have had a different UID at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Earlier {
    pub site: Identity,
    pub backup: PlanBackup,
}

impl Earlier {
    /// Returns the backup from the start of an entity's hold, if the request also has a later one.
    pub fn of_hold(entity: &PlanEntity, site: &Identity) -> Vec<Self> {
        let backups = entity.initial_backup.iter().cloned();
        backups.map(|backup| Self { site: site.clone(), backup }).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobScope {
    /// The whole site, in its original namespaces. Progress is reported on the Site.
    Site,
    /// One App, restored into an existing site.
    App(CataloguedApp),
    /// The volumes of an existing site, which a rollback of its own replaces.
    Rollback,
    /// The site in scratch namespaces. No Site is created or updated.
    Drill { drill_uid: String },
}

impl Job {
    pub fn new(name: String, site: Identity, backup: PlanBackup, scope: JobScope) -> Self {
        Self {
            name,
            site,
            backup,
            earlier: vec![],
            verified: None,
            scope,
            recreates_namespace: false,
            overwrites: Overwrites::new(),
            follow_up: FollowUp::default(),
        }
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
    pub volumes: Vec<ClaimResult>,
}

impl SiteReport {
    pub fn is_open(&self) -> bool {
        matches!(self.phase, SitePhase::Queued | SitePhase::Restoring(_))
    }

    /// Adds the reports of failed choices of backups. A failure of a whole Site joins the report that the Site already has,
    /// so that the Site is counted once, and never as verified.
    pub fn add_failed(failed: &[Self], reports: &mut Vec<Self>) {
        let mut positions = BTreeMap::new();
        for (position, report) in reports.iter().enumerate() {
            positions.entry(report.name.clone()).or_insert(position);
        }

        for report in failed {
            let position = *positions.entry(report.name.clone()).or_insert(reports.len());
            match (&report.phase, reports.get_mut(position)) {
                (SitePhase::Failed(all), Some(known))
                    if all.iter().all(|it| it.object.is_none()) =>
                {
                    known.add_failures(all);
                }
                _ => reports.push(report.clone()),
            }
        }
    }

    fn add_failures(&mut self, failures: &[RestoreFailure]) {
        match &mut self.phase {
            SitePhase::Queued | SitePhase::Restoring(_) => {}
            SitePhase::Verified(site) => {
                self.phase = SitePhase::Incomplete(site.clone(), failures.to_vec());
            }
            // After a restart, the old status has all failures of this Site.
            SitePhase::Incomplete(_, known) if known.is_empty() => {}
            SitePhase::Incomplete(_, known) | SitePhase::Failed(known) => {
                known.extend_from_slice(failures);
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SitePhase {
    Queued,
    /// Started. Holds what the site is waiting for, if anything.
    Restoring(Option<(Reason, String)>),
    /// Verified against the backup, and released to the Site controller.
    Verified(VerifiedSite),
    /// Released without some of its objects.
    Incomplete(VerifiedSite, Vec<RestoreFailure>),
    Failed(Vec<RestoreFailure>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct DrillHooks {
    pub namespace: String,
    /// The hooks that set `safeInDrills`, and then the `drillChecks`.
    pub hooks: Vec<Hook>,
}

/// A status has up to 200 failures and notices, and must stay well below etcd's limit.
pub const MAX_MESSAGE_BYTES: usize = 2500;

pub fn failure(
    site: &str,
    object: Option<String>,
    reason: Reason,
    message: impl Into<String>,
) -> RestoreFailure {
    // Few entries concern all Sites, and those list many of them.
    let limit = if site.is_empty() { 4 * MAX_MESSAGE_BYTES } else { MAX_MESSAGE_BYTES };
    RestoreFailure {
        site: site.to_owned(),
        object: object.map(|it| displayed(&it, MAX_NAME_BYTES)),
        reason: reason.to_string(),
        message: displayed(&message.into(), limit),
        subject: None,
        command: None,
    }
}

impl RestoreFailure {
    pub(crate) fn about(self, key: &ObjectKey) -> Self {
        let subject = Subject {
            kind: key.qualified_kind(),
            namespace: key.namespace.clone(),
            name: displayed(&key.name, MAX_NAME_BYTES),
        };
        Self { subject: Some(subject), ..self }
    }

    pub(crate) fn is_about(&self, key: &ObjectKey) -> bool {
        self.subject.as_ref().is_some_and(|it| {
            (&it.kind, &it.namespace, &it.name)
                == (&key.qualified_kind(), &key.namespace, &key.name)
        })
    }
}
