//! What is known of the cluster when people are to be told.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use kube::ResourceExt;
use kube::core::DeserializeGuard;

use crate::api::{
    ConditionStatus, ConditionType, Conditions, Contact, DeletionRequest, LastRestore,
    MessageEvent, Notifier, Reason, RestoreDrill, Site, SiteRestore, Tenant, Time,
};
use crate::cluster::runtime::schedule::hash;

/// An object as its watch keeps it, which can be read.
#[derive(Clone, Debug)]
pub struct Parsed<K>(Arc<DeserializeGuard<K>>);

impl<K> Parsed<K> {
    pub fn of(object: Arc<DeserializeGuard<K>>) -> Option<Self> {
        object.0.is_ok().then_some(Self(object))
    }
}

impl<K> Deref for Parsed<K> {
    type Target = K;

    fn deref(&self) -> &K {
        match &self.0.0 {
            Ok(object) => object,
            Err(error) => unreachable!("one that cannot be read is none: {}", error.error),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub requests: Vec<Parsed<DeletionRequest>>,
    pub drills: Vec<Parsed<RestoreDrill>>,
    pub notifiers: Vec<Parsed<Notifier>>,
    /// By name.
    pub sites: Arc<HashMap<String, SiteRow>>,
    /// The UIDs of Restores, by name.
    pub restores: Arc<HashMap<String, String>>,
    /// Whom to tell of Sites that are gone, by the Site's UID.
    pub gone: HashMap<String, Arc<[Contact]>>,
    /// What is wrong with the guard. None: nobody has looked yet.
    pub guard: Option<Vec<String>>,
}

/// What of a Site concerns its tenant.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteRow {
    pub uid: String,
    pub id: String,
    /// The tenant's name.
    pub tenant: String,
    pub contacts: Arc<[Contact]>,
    pub restore: Option<Box<SiteRestore>>,
    pub last_restore: Option<Box<LastRestore>>,
    /// Whether a restore could not bring back the data of a PVC.
    pub lacks_data: bool,
    /// Whether its scheduled backups fail.
    pub unprotected: bool,
    pub backup_problems: Vec<BackupProblem>,
}

/// A condition of a Site's backups that operators are notified of.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupProblem {
    pub event: MessageEvent,
    pub since: Time,
    pub message: String,
    /// Identifies the Site and this occurrence of the problem.
    pub fingerprint: u64,
}

fn backup_problems(site: &Site) -> Vec<BackupProblem> {
    let Some(status) = &site.status else { return vec![] };
    let stale = status.conditions.get(ConditionType::BackupCurrent);
    let stale = stale.filter(|condition| condition.status == ConditionStatus::False);
    let because = |reason: Reason| stale.filter(|condition| condition.reason == reason.as_str());
    let loss = status.conditions.get(ConditionType::LossDetected);
    let all = [
        (MessageEvent::BackupsOverdue, because(Reason::BackupOverdue)),
        (MessageEvent::BackupsUnscheduled, because(Reason::NoSchedule)),
        (MessageEvent::LossDetected, loss.filter(|loss| loss.status == ConditionStatus::True)),
    ];
    let problems = all.into_iter().filter_map(|(event, condition)| {
        let condition = condition?;
        let since = condition.last_transition_time;
        let fingerprint = hash(&format!("{} {since}", site.name_any()));
        Some(BackupProblem { event, since, message: condition.message.clone(), fingerprint })
    });
    problems.collect()
}

impl SiteRow {
    pub fn of(site: &Site) -> Self {
        let status = site.status.as_ref();
        let scheduled = status.and_then(|s| s.conditions.get(ConditionType::BackupScheduled));
        Self {
            uid: site.uid().unwrap_or_default(),
            id: site.spec.id.clone(),
            tenant: site.spec.tenant.name.clone(),
            contacts: contacts(&site.spec.tenant),
            restore: status.and_then(|s| s.restore.clone()).map(Box::new),
            last_restore: status.and_then(|s| s.last_restore.clone()).map(Box::new),
            unprotected: scheduled.is_some_and(|condition| {
                condition.status == ConditionStatus::False
                    && condition.reason == Reason::BackupFailed.as_str()
            }),
            lacks_data: status.is_some_and(|s| !s.missing_volumes.is_empty()),
            backup_problems: backup_problems(site),
        }
    }
}

/// Of a tenant's contacts those that can be told. The Site says which cannot.
pub fn contacts(tenant: &Tenant) -> Arc<[Contact]> {
    tenant.contacts.iter().filter_map(|text| text.parse().ok()).collect()
}

impl Facts {
    /// The Site with this UID, while it is there.
    pub fn site(&self, name: &str, uid: &str) -> Option<&SiteRow> {
        self.sites.get(name).filter(|row| row.uid == uid)
    }
}
