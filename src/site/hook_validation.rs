//! Validates a Site's hooks by creating their Jobs as a dry run, impersonating the Site's
//! ServiceAccount.
//!
//! Validation runs after each change of the spec, and every minute while it fails. This reveals a
//! mistake before a backup or restore needs the hook.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use parking_lot::Mutex;

use super::facts::{Facts, HookCheck};
use crate::cluster::{Context, EventRecord};
use crate::fleet::rows::Account;
use crate::hooks::check;
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Hook, Reason, Site, SiteStatus, Time,
};

/// Retry interval for rejected hooks. A missing permission may have been granted since.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Requeue interval while the Site's namespace is not set up.
const SETUP_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub struct HookChecker(Arc<Mutex<HashMap<String, Instant>>>);

impl HookChecker {
    /// Validates the Site's hooks if that is due. After a server error, the next reconcile tries
    /// again.
    pub async fn validate(&self, ctx: &Context, facts: &Facts) -> HookCheck {
        let site = &facts.site;
        let (uid, hooks) = (site.uid().unwrap_or_default(), all(site));
        if hooks.is_empty() {
            self.0.lock().remove(&uid);
            return HookCheck::NotDue;
        }
        let Some(namespace) = namespace(facts).filter(|_| self.is_due(site, &uid)) else {
            return HookCheck::NotDue;
        };
        match check(&ctx.client, &namespace, &hooks).await {
            Ok(rejected) => HookCheck::Rejected(rejected),
            Err(error) => {
                tracing::warn!(site = site.name_any(), %error, "cannot validate the Site's hooks");
                HookCheck::NotDue
            }
        }
    }

    fn is_due(&self, site: &Site, uid: &str) -> bool {
        let mut attempts = self.0.lock();
        let late = attempts.get(uid).is_none_or(|at| at.elapsed() >= RETRY_INTERVAL);
        let due = match current_condition(site) {
            // The spec has changed since the last validation.
            None => true,
            Some(ConditionStatus::True) => false,
            Some(_) => late,
        };
        if due {
            attempts.insert(uid.to_owned(), Instant::now());
        }
        due
    }
}

fn all(site: &Site) -> Vec<(&'static str, Hook)> {
    let hooks = site.hooks();
    let before = hooks.before_backup.into_iter().map(|hook| ("beforeBackup", hook));
    let after = hooks.after_snapshot.into_iter().map(|hook| ("afterSnapshot", hook));
    let restore = hooks.after_restore.into_iter().map(|it| ("afterRestore", it.hook));
    let checks = hooks.drill_checks.into_iter().map(|hook| ("drillChecks", hook));
    before.chain(after).chain(restore).chain(checks).collect()
}

/// Returns the namespace that hooks run in, once the Site owns it and its ServiceAccount exists.
fn namespace(facts: &Facts) -> Option<String> {
    let first = facts.namespaces.first()?;
    let live = first.live.as_ref()?;
    let own = live.is_owned_by(&facts.site.name_any());
    (own && matches!(first.account, Account::Ready(_))).then(|| first.name.clone())
}

fn current_condition(site: &Site) -> Option<ConditionStatus> {
    let conditions = &site.status.as_ref()?.conditions;
    let condition = conditions.get(ConditionType::HooksValid)?;
    (condition.observed_generation == site.metadata.generation).then_some(condition.status)
}

/// Sets `HooksValid`. Returns a warning for a new problem, and when to validate again.
pub fn set_condition(
    facts: &Facts,
    status: &mut SiteStatus,
    now: Time,
) -> (Option<EventRecord>, Option<Duration>) {
    let conditions = &mut status.conditions;
    let hooks = all(&facts.site).len();
    if hooks == 0 {
        conditions.unset(ConditionType::HooksValid);
        return (None, None);
    }
    let HookCheck::Rejected(rejected) = &facts.hooks else {
        return match current_condition(&facts.site) {
            Some(ConditionStatus::True) => (None, None),
            Some(_) => (None, Some(RETRY_INTERVAL)),
            None => (None, Some(SETUP_INTERVAL)),
        };
    };
    let (value, reason, message) = match rejected.first() {
        None => {
            let message = format!("{} passed a dry run", counted(hooks, "hook"));
            (ConditionStatus::True, Reason::HooksValid, message)
        }
        Some(_) => {
            let all = rejected.iter().map(|hook| format!("spec.hooks.{}: {}", hook.hook, hook.why));
            let all = all.collect::<Vec<_>>().join("; ");
            (ConditionStatus::False, Reason::InvalidHook, all)
        }
    };
    let generation = facts.site.metadata.generation;
    let is_reported = conditions.reports(ConditionType::HooksValid, reason, generation);
    let invalid = value == ConditionStatus::False;
    let event = (invalid && !is_reported).then(|| EventRecord::warning(reason, message.clone()));
    conditions.set(ConditionType::HooksValid, value, reason, message, generation, now);
    (event, invalid.then_some(RETRY_INTERVAL))
}
