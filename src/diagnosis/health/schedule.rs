//! Knows which Sites need a new verdict, and holds a new state back until it has lasted.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use kube::ResourceExt;

use super::decide::Verdict;
use crate::cluster::Context;
use crate::kinds::{ConditionType, HealthState, Site, TenantAlert, Time, names};

/// A replaced object or a failover is over after this time.
const CONFIRMATION: Duration = Duration::from_secs(3);
/// The journal has stored an event after this time.
pub const JOURNAL_DELAY: Duration = Duration::from_secs(10);
/// No watch sees a Pod's failure or the expiry of an entry. So a Site that is not at rest is judged again after half
/// the time since its last disturbance, within these bounds.
const RECHECK: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

#[derive(Default)]
pub struct Schedule {
    hasher: RandomState,
    /// By the name of the Site.
    sites: HashMap<String, Plan>,
}

struct Plan {
    /// Of everything outside the Site's namespaces that its verdict reads.
    hash: u64,
    disturbed: Instant,
    /// The journal's last flag that has made the Site due.
    flagged: Option<Instant>,
    /// It stays set until a verdict is accepted or held back, so that a failed pass loses nothing.
    due: Option<Instant>,
    doubt: Option<Doubt>,
}

/// A state that differs from the stored one.
struct Doubt {
    state: HealthState,
    first_seen: Time,
    until: Instant,
}

impl Schedule {
    fn hash_of(&self, site: &Site, alert: Option<&TenantAlert>) -> u64 {
        let status = site.status.as_ref().map(|it| {
            let conditions = it.conditions.iter();
            let others = conditions.filter(|of| of.type_ != ConditionType::Serving.as_str());
            let reasons = Vec::from_iter(others.map(|of| &of.reason));
            let last_backup = it.last_backup.as_ref().map(|of| &of.name);
            let phase = it.deletion.as_ref().map(|of| of.phase as u8);
            let restored = it.last_restore.as_ref().map(|of| &of.restore_uid);
            let namespaces = Vec::from_iter(it.namespaces.iter().map(|of| &of.uid));
            (reasons, it.held_backups.first().and(last_backup), phase, restored, namespaces)
        });
        let restore = site.annotations().get(names::ANNOTATION_RESTORE);
        let is_judged = site.serving().is_some();
        self.hasher.hash_one((
            &site.metadata.uid,
            site.spec.asleep,
            restore,
            status,
            alert,
            is_judged,
        ))
    }

    /// Also forgets the Sites that are gone. With `is_asked`, a Site that was just disturbed does not wait for its timer.
    pub fn take_due<'a>(
        &mut self,
        ctx: &Context,
        sites: &[&'a Site],
        is_asked: bool,
    ) -> Vec<&'a Site> {
        let now = Instant::now();
        let mut disturbed = ctx.tenants.take_disturbed();
        disturbed.namespaces.extend(ctx.endpoints.lock().take_disturbed());
        let flagged = ctx.journal.flagged_sites();
        let alerts = ctx.tenants.alerts.lock().clone().unwrap_or_default();

        let mut earlier = std::mem::take(&mut self.sites);
        let mut due = vec![];
        for &site in sites {
            let name = site.name_any();
            let hash = self.hash_of(site, alerts.get(&name));
            let new = || Plan { hash, disturbed: now, flagged: None, due: Some(now), doubt: None };
            let mut plan = earlier.remove(&name).unwrap_or_else(new);

            let mut namespaces = site.status.iter().flat_map(|it| &it.namespaces);
            let flag = flagged.get(&name).copied();
            let is_disturbed = disturbed.is_everywhere
                || plan.hash != hash
                || flag > plan.flagged
                || namespaces.any(|it| disturbed.namespaces.contains(&it.name));
            if is_disturbed {
                plan = Plan { hash, disturbed: now, flagged: flag, due: Some(now), ..plan };
            }

            let is_unsettled = plan.due.is_some() && plan.disturbed + JOURNAL_DELAY > now;
            if plan.due.is_some_and(|it| it <= now) || is_asked && is_unsettled {
                due.push(site);
            }
            self.sites.insert(name, plan);
        }
        ctx.journal.retain_flags(|name, _| !earlier.contains_key(name));
        due
    }

    /// Returns when each Site first showed the state that waits for its confirmation.
    pub fn first_seen(&self) -> impl Iterator<Item = (&str, Time)> {
        self.sites.iter().filter_map(|(name, it)| Some((&**name, it.doubt.as_ref()?.first_seen)))
    }

    /// Plans the next verdict, and says whether this one is to be written.
    pub fn accepts(&mut self, site: &Site, verdict: &Verdict, time: Time, is_asked: bool) -> bool {
        let Some(plan) = self.sites.get_mut(&site.name_any()) else { return false };
        let now = Instant::now();
        let state = verdict.serving.state;

        let awaits_journal = plan.flagged.is_some_and(|it| it + JOURNAL_DELAY > now);
        let pause = (plan.disturbed.elapsed() / 2).clamp(RECHECK.0, RECHECK.1);
        plan.due = (!verdict.is_at_rest || awaits_journal).then(|| now + pause);

        let last = site.serving().map(|it| it.state);
        let may_pass = match (last, state) {
            (Some(last), _) if last == state => false,
            (_, HealthState::Down) => true,
            // Only the first verdict asks the backups, so it must not be a hasty one.
            (None, HealthState::Unknown) if !verdict.is_at_rest => return false,
            (None | Some(HealthState::Held), _) | (_, HealthState::Held) => false,
            (Some(HealthState::Unknown), HealthState::Serving) => false,
            _ => !is_asked,
        };
        let known = plan.doubt.take();
        if may_pass {
            let until = now + CONFIRMATION;
            let doubt = known.filter(|it| it.state == state);
            let doubt = doubt.unwrap_or(Doubt { state, first_seen: time, until });
            if doubt.until > now {
                plan.due = Some(doubt.until);
                plan.doubt = Some(doubt);
                return false;
            }
        }
        site.serving() != Some(&verdict.serving)
    }

    /// Returns when every state that is in doubt now has lasted.
    pub fn confirmed(&self) -> Option<Instant> {
        self.sites.values().filter_map(|it| Some(it.doubt.as_ref()?.until)).max()
    }

    pub fn retry(&mut self, site: &Site) {
        if let Some(plan) = self.sites.get_mut(&site.name_any()) {
            plan.due = Some(Instant::now());
        }
    }
}
