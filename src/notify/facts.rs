//! The snapshot of the cluster from which notifications and pages are computed.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use kube::ResourceExt;
use kube::core::DeserializeGuard;

use crate::cluster::objects::breaker::Trip;
use crate::cluster::runtime::schedule::hash;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Contact, DeletionRequest, DeletionRequestStatus,
    LastRestore, MessageEvent, Notifier, Quarantine, Reason, RestoreDrill, Site, SiteRestore,
    Tenant, Time,
};

/// A cached object that was deserialized successfully.
#[derive(Clone, Debug)]
pub struct Parsed<K>(Arc<DeserializeGuard<K>>);

impl<K> Parsed<K> {
    pub fn new(object: Arc<DeserializeGuard<K>>) -> Option<Self> {
        object.0.is_ok().then_some(Self(object))
    }
}

impl<K> Deref for Parsed<K> {
    type Target = K;

    fn deref(&self) -> &K {
        match &self.0.0 {
            Ok(object) => object,
            Err(error) => unreachable!("Parsed::new rejects invalid objects: {}", error.error),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub requests: Vec<Parsed<DeletionRequest>>,
    pub drills: Vec<Parsed<RestoreDrill>>,
    pub notifiers: Vec<Parsed<Notifier>>,
    /// Keyed by name.
    pub sites: Arc<HashMap<String, SiteRow>>,
    /// The UID of each Restore, keyed by name.
    pub restores: Arc<HashMap<String, String>>,
    /// The contacts of deleted Sites, keyed by the Site's UID.
    pub deleted: HashMap<String, Arc<[Contact]>>,
    /// The problems of the guard. `None` until the first check.
    pub guard: Option<Vec<String>>,
    pub trip: Option<Trip>,
}

/// The fields of a Site that notifications and pages need.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteRow {
    pub uid: String,
    pub id: String,
    /// The tenant's name.
    pub tenant: String,
    pub contacts: Arc<[Contact]>,
    pub restore: Option<Box<SiteRestore>>,
    pub last_restore: Option<Box<LastRestore>>,
    /// Whether a restore could not recover the data of a PVC.
    pub lacks_data: bool,
    /// Whether the last scheduled backup failed.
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
    pub fn new(site: &Site) -> Self {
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

/// Returns the contacts that can be reached. The Site's `ContactsValid` condition reports all errors.
pub fn contacts(tenant: &Tenant) -> Arc<[Contact]> {
    tenant.contacts.iter().filter_map(|text| Contact::usable(text)).collect()
}

/// Returns whether the hold of this request is certain to scale down workloads.
///
/// The plan's policy is a lower bound: another policy can scale workloads down as well. A message
/// must therefore not claim that a site keeps running if this returns false.
pub fn suspends_workloads(status: &DeletionRequestStatus) -> bool {
    let head = status.plan.as_ref().and_then(|plan| plan.head.as_ref());
    head.is_some_and(|head| head.policy.quarantine == Quarantine::ScaleDown)
}

impl Facts {
    /// Returns the Site with the lowest ID that has this webhook among its contacts.
    pub fn site_with_webhook(&self, url: &str) -> Option<&SiteRow> {
        let has_it =
            |row: &&SiteRow| row.contacts.iter().any(|it| it.webhook.as_deref() == Some(url));
        self.sites.values().filter(has_it).min_by_key(|row| &row.id)
    }

    /// Returns the Site if it exists and has this UID.
    pub fn site(&self, name: &str, uid: &str) -> Option<&SiteRow> {
        self.sites.get(name).filter(|row| row.uid == uid)
    }
}
