//! What is known about one tenant when it gets its verdict. Pure.

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::diagnosis::timeline::describe::Refusals;
use crate::journal::timeline::entries::Entry;
use crate::journal::timeline::event::Event;
use crate::journal::timeline::parts::Part;
use crate::kinds::{
    ConditionType, Conditions as _, HeldBackup, Reason, Site, Time, TimelineAction as Action,
};
use crate::restore::gate::facts::Tenant;
use crate::restore::serving::facts::Survey;
use crate::store::CatalogueEntry;

/// An older entry is an unlikely cause of an outage.
const RECENT_SECONDS: i64 = 86_400;

#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub site: &'a Site,
    pub survey: &'a Survey,
    /// Whether it may have damage that could not be read.
    pub is_unread: bool,
    /// Its own parts of the entries, oldest first.
    pub parts: &'a [(&'a Entry, &'a Part)],
    /// It is read only if [`Self::needs_tenant`].
    pub tenant: &'a Tenant,
    /// The recent ones, oldest first. They are read only if no entry explains a loss or an outage.
    pub backups: &'a [CatalogueEntry],
    pub refusals: &'a Refusals,
    /// When its new state was first seen, if that is being confirmed.
    pub first_seen: Option<Time>,
    pub now: Time,
}

/// An event that is still in effect.
#[derive(Clone, Copy)]
pub struct Open<'a> {
    pub entry: &'a Entry,
    pub part: &'a Part,
    pub event: &'a Event,
}

pub fn held_for(site: &Site, reason: Reason) -> impl DoubleEndedIterator<Item = &HeldBackup> {
    let all = site.status.iter().flat_map(|it| &it.held_backups);
    all.filter(move |it| it.reason == reason.as_str())
}

pub fn is_not_ready_for(site: &Site, reasons: &[Reason]) -> bool {
    let ready = site.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Ready));
    ready.is_some_and(|it| reasons.iter().any(|reason| it.reason == reason.as_str()))
}

fn has_binned_volume(site: &Site) -> bool {
    site.status.iter().any(|it| it.conditions.is_true(ConditionType::VolumesInBin))
}

/// Whether a Site without any verdict has no workload, although it has a backup.
pub fn may_be_emptied(site: &Site, survey: &Survey) -> bool {
    let has_backup = site.status.iter().any(|it| it.last_backup.is_some());
    site.serving().is_none() && survey.reach.is_none() && has_backup
}

/// Whether the cluster alone suggests that the Site's journal has an accident.
pub fn has_symptom(site: &Site, survey: &Survey) -> bool {
    let reasons = [Reason::ClaimTerminating, Reason::NamespaceLost, Reason::NamespaceTerminating];
    survey.harms().chain(survey.outages()).next().is_some()
        || may_be_emptied(site, survey)
        || is_not_ready_for(site, &reasons)
        || held_for(site, Reason::VolumeLost).next().is_some()
}

impl<'a> Facts<'a> {
    pub fn events(&self) -> impl DoubleEndedIterator<Item = Open<'a>> + use<'a> {
        self.parts.iter().flat_map(|&(entry, part)| {
            part.events.iter().map(move |event| Open { entry, part, event })
        })
    }

    pub fn open(&self, action: Action) -> impl DoubleEndedIterator<Item = Open<'a>> + use<'a> {
        self.events().filter(move |it| it.event.action == action && it.event.is_open())
    }

    pub fn last_deletion(&self, key: &ObjectKey) -> Option<Open<'a>> {
        self.open(Action::Deleted).rfind(|it| it.event.key == *key)
    }

    pub fn is_recent(&self, event: &Event) -> bool {
        self.now.seconds_since(event.time) <= RECENT_SECONDS
    }

    /// A loss of data counts for as long as the recycle bin could repair it.
    pub fn may_have_lost_data(&self, event: &Event) -> bool {
        self.is_recent(event) || has_binned_volume(self.site)
    }

    /// Returns the workloads that should have Pods.
    pub fn running(&self) -> impl Iterator<Item = &'a Outline> + Clone + use<'a> {
        self.tenant.all(Role::Workload).filter(|it| it.replicas > 0)
    }

    pub fn needs_tenant(&self) -> bool {
        has_symptom(self.site, self.survey)
            || self.open(Action::Deleted).next().is_some()
            || self.open(Action::Added).any(|it| it.event.key.is_pvc())
    }
}
