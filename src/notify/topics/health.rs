//! Notifications about ongoing problems with the guard, backups, drills and Notifiers. One message
//! reports the problem and one reports its resolution. Pure.

use kube::ResourceExt;
use serde_json::json;

use super::{History, Notification, Topic, TopicState};
use crate::drill::timing::is_overdue;
use crate::kinds::format::listed;
use crate::kinds::{
    Audience, ConditionType, Conditions, DrillOutcome, MessageEvent, Notifier, Reason,
    RestoreDrill, Time,
};
use crate::notify::facts::Facts;
use crate::notify::text::sanitize::name_list;

/// The maximum number of Sites that a message lists.
const MAX_LISTED: usize = 5;
/// How long a Notifier may fail before operators are notified, in seconds.
const NOTIFIER_GRACE: i64 = 300;

#[derive(Clone, Debug)]
pub struct Health {
    event: MessageEvent,
    /// The name of the affected object.
    name: String,
    /// `None` while healthy.
    problem: Option<String>,
    /// The affected tenants, if the problem concerns Sites.
    tenants: Option<String>,
}

pub fn topics(facts: &Facts, now: Time) -> Vec<Topic> {
    let topic = |key: String, health| Topic {
        key,
        audience: Audience::Operators,
        site: None,
        contacts: [].into(),
        state: TopicState::Health(health),
    };
    let health = |event, name: String, problem| Health { event, name, problem, tenants: None };
    let failing = facts.sites.iter().filter(|(_, row)| row.unprotected);
    let mut sites: Vec<String> = failing.clone().map(|(name, _)| name.clone()).collect();
    sites.sort();
    let sites = (!sites.is_empty()).then(|| listed(&sites, MAX_LISTED));
    let backups = Health {
        tenants: name_list(failing.map(|(_, row)| row.tenant.as_str())),
        ..health(MessageEvent::BackupsFailing, "backups".to_owned(), sites)
    };
    let mut all = vec![topic("backups".to_owned(), backups)];
    all.extend(facts.guard.iter().map(|problems| {
        let (event, problem) = (MessageEvent::GuardMissing, problems.join("; "));
        let problem = Some(problem).filter(|problem| !problem.is_empty());
        topic("guard".to_owned(), health(event, "the guard".to_owned(), problem))
    }));
    all.extend(facts.drills.iter().map(|drill| {
        let key = format!("drill-{}", drill.uid().unwrap_or_default());
        topic(key, health(MessageEvent::DrillFailing, drill.name_any(), drill_problem(drill, now)))
    }));
    all.extend(facts.notifiers.iter().map(|notifier| {
        let key = format!("notifier-{}", notifier.uid().unwrap_or_default());
        let problem = notifier_problem(notifier, now);
        topic(key, health(MessageEvent::DeliveryFailing, notifier.name_any(), problem))
    }));
    all
}

fn drill_problem(drill: &RestoreDrill, now: Time) -> Option<String> {
    let runs = drill.status.iter().flat_map(|status| &status.runs);
    let last = runs.filter(|run| run.completion_time.is_some()).max_by_key(|run| run.start_time);
    match last.filter(|last| last.outcome == Some(DrillOutcome::Failed)) {
        Some(last) => {
            Some(last.message.clone().unwrap_or_else(|| "the last run failed".to_owned()))
        }
        None => is_overdue(drill, now)
            .then(|| "a scheduled run is overdue and has not succeeded".to_owned()),
    }
}

fn notifier_problem(notifier: &Notifier, now: Time) -> Option<String> {
    let ready = notifier.status.as_ref()?.conditions.get(ConditionType::Ready)?;
    // Suspension is intentional, and an invalid template falls back to the built-in one.
    let healthy_reasons =
        [Reason::Ready, Reason::Suspended, Reason::InvalidTemplate].map(Reason::as_str);
    let is_persistent = now.seconds_since(ready.last_transition_time) > NOTIFIER_GRACE;
    (is_persistent && !healthy_reasons.contains(&&*ready.reason)).then(|| ready.message.clone())
}

impl Health {
    /// Messages alternate between problem and resolution, so an odd count means that the problem
    /// has been reported.
    pub fn pending(&self, history: History<'_>) -> Option<Notification> {
        let is_reported = history.count() % 2 == 1;
        if is_reported == self.problem.is_some() {
            return None;
        }
        let mut fields = json!({ "name": self.name, "wrong": self.problem });
        if self.event == MessageEvent::BackupsFailing {
            fields["tenants"] = json!(self.tenants);
        }
        Some(Notification {
            detail: history.count().to_string(),
            ..Notification::new(self.event, fields)
        })
    }
}
