//! Gate 7: Alertmanager is healthy and reports no unexpected alert. Pure.

use kube::ResourceExt;

use super::input::{GateInput, Verdict, effective_policies, pending_entities, policy_gone};
use crate::alerts::facts::{Alert, AlertResponse, TENANT_DOWN};
use crate::alerts::matchers::{self, Matcher};
use crate::deletion::facts::Facts;
use crate::deletion::facts::entity::LiveEntity;
use crate::kinds::{
    Alerts, DeletionPolicySpec, Environment, PlanEntity, Reason, RequestState, TargetKind, Time,
};

/// The maximum age of the watchdog alert. Prometheus resends it every minute.
const MAX_WATCHDOG_AGE_SECONDS: i64 = 300;
/// The maximum age of a response when the gate evaluates it.
const MAX_RESPONSE_AGE_SECONDS: i64 = 30;
/// The maximum skew between the clocks of Alertmanager and the operator.
const MAX_SKEW_SECONDS: i64 = 60;
/// The maximum length of an alert's labels in a message, in bytes.
const LABELS_SHOWN: usize = 300;

pub(super) fn alerts_clear(input: &GateInput<'_>) -> Verdict {
    let policies = effective_policies(input);
    let verdicts: Vec<Verdict> =
        policies.iter().filter_map(|p| Some(evaluate_source(input, p.alerts.as_ref()?))).collect();
    // A firing alert takes precedence over an unavailable Alertmanager.
    let unexpected = verdicts.iter().find(|v| v.reason == Reason::UnexpectedAlert);
    if let Some(verdict) = unexpected {
        return verdict.clone();
    }
    // Report the missing policy, because its built-in fallback has no Alertmanager.
    if let Some(gone) = policy_gone(input) {
        return Verdict::closed(Reason::PolicyNotFound, gone);
    }
    let lacks_alerts =
        |p: &DeletionPolicySpec| p.environment == Environment::Production && p.alerts.is_none();
    if policies.iter().any(lacks_alerts) {
        let name = &input.head.policy_name;
        let built_in = input.facts.policies.get(name).is_some_and(|p| p.uid.is_none());
        let (action, suffix) =
            if built_in { ("create", " with spec.alerts") } else { ("set spec.alerts in", "") };
        // The approved policy still applies, regardless of later changes.
        let is_approved = matches!(input.state, RequestState::Held | RequestState::Purging);
        let recreate = if is_approved && lacks_alerts(&input.head.policy) {
            ", then cancel and recreate the request"
        } else {
            ""
        };
        return Verdict::closed(
            Reason::NotConfigured,
            format!(
                "a purge in Production requires an Alertmanager; {action} DeletionPolicy \
                 {name}{suffix}{recreate}"
            ),
        );
    }
    if let Some(verdict) = verdicts.iter().find(|v| !v.is_open()) {
        return verdict.clone();
    }
    verdicts.into_iter().next().unwrap_or_else(|| {
        Verdict::open(
            Reason::NotConfigured,
            "no Alertmanager is configured, which Development allows",
        )
    })
}

/// Returns the message of the alert that cancels a held or purging request. An entity past its
/// point of no return is finished regardless of alerts.
pub(crate) fn cancelling_alert(input: &GateInput<'_>) -> Option<String> {
    pending_entities(input).next()?;
    let verdict = alerts_clear(input);
    (verdict.reason == Reason::UnexpectedAlert).then_some(verdict.message)
}

/// Like `cancelling_alert`, but uses the facts that have been observed so far.
pub(crate) fn observed_cancelling_alert(facts: &Facts, now: Time) -> Option<String> {
    let status = facts.request.status.as_ref()?;
    let state = status.state?;
    let plan = status.plan.as_ref()?;
    let input = GateInput {
        facts,
        plan,
        head: plan.head.as_ref()?,
        state,
        approvals: &status.approvals,
        remarks: "",
        retention: status.retention.clone(),
        now,
    };
    matches!(state, RequestState::Held | RequestState::Purging).then(|| cancelling_alert(&input))?
}

fn evaluate_source(input: &GateInput<'_>, alerts: &Alerts) -> Verdict {
    let source = &alerts.alertmanager;
    let url = &source.url;
    // Check for alerts first, so that an invalid matcher cannot hide an alert about a planned
    // entity.
    let (matchers, invalid) = Matchers::of(alerts);
    let response = input.facts.alerts.iter().find(|(of, _)| of == source);
    if let Some(AlertResponse::Alerts { all, .. }) = response.map(|(_, response)| &**response)
        && let Some((alert, what)) =
            all.iter().find_map(|a| Some((a, relevance(a, input, alerts, &matchers)?)))
    {
        return Verdict::closed(
            Reason::UnexpectedAlert,
            format!("alert {} is firing{what}: {}", alert.name(), describe(alert)),
        );
    }
    if let Some(why) = invalid {
        return Verdict::closed(Reason::InvalidMatcher, why);
    }
    let Some((_, response)) = response else {
        // A request does not depend on Alertmanager before the hold.
        return match input.state {
            RequestState::Held | RequestState::Purging => Verdict::closed(
                Reason::AlertSourceDown,
                format!("Alertmanager {url} has not been queried yet"),
            ),
            _ => Verdict::deferred(),
        };
    };
    let (all, queried, responded, started) = match &**response {
        AlertResponse::Alerts { all, queried, responded, started } => {
            (all, *queried, *responded, started)
        }
        AlertResponse::Down(why) => {
            let message = format!("cannot query Alertmanager: {why}");
            return Verdict::closed(Reason::AlertSourceDown, message);
        }
        AlertResponse::Invalid(why) => {
            let message = format!("the response from Alertmanager is invalid: {why}");
            return Verdict::closed(Reason::AlertSourceInvalid, message);
        }
    };
    if input.now.seconds_since(queried).abs() > MAX_RESPONSE_AGE_SECONDS {
        let message =
            format!("the last response from Alertmanager {url} is stale (queried at {queried})");
        return Verdict::closed(Reason::AlertSourceDown, message);
    }
    let source_time = responded.unwrap_or(queried);
    let skew = source_time.seconds_since(queried);
    if skew.abs() > MAX_SKEW_SECONDS {
        return Verdict::closed(
            Reason::AlertSourceInvalid,
            format!(
                "the date in the response from Alertmanager {url} differs from the operator's \
                 clock by {skew} s; either a clock is wrong or the response is stale"
            ),
        );
    }
    let min_uptime = alerts.min_uptime();
    match started {
        _ if min_uptime == 0 => {}
        Ok(started) if source_time.seconds_since(*started) >= min_uptime => {}
        Ok(started) => {
            return Verdict::closed(
                Reason::AlertSourceRestarted,
                format!(
                    "Alertmanager {url} started at {started} and may not have received all alerts \
                     yet; the purge is blocked until {}",
                    started.plus_seconds(min_uptime)
                ),
            );
        }
        Err(why) => {
            let message = format!("cannot determine the uptime of Alertmanager {url}: {why}");
            return Verdict::closed(Reason::AlertSourceInvalid, message);
        }
    }
    let is_watchdog = |a: &&Alert| {
        a.name() == alerts.watchdog
            && matchers.scope.iter().chain(&matchers.watchdog).all(|m| m.matches(&a.labels))
    };
    let received = all.iter().filter(is_watchdog).map(|a| a.updated).max();
    let requirement = "it must always fire and be resent every minute";
    match received.map(|received| source_time.seconds_since(received)) {
        None => {
            let which = [&alerts.scope[..], &alerts.watchdog_matchers].concat().join(", ");
            let which = if which.is_empty() { which } else { format!(" with {which}") };
            Verdict::closed(
                Reason::WatchdogMissing,
                format!(
                    "Alertmanager {url} has no {} alert{which}; {requirement}",
                    alerts.watchdog
                ),
            )
        }
        Some(age) if !(-MAX_SKEW_SECONDS..=MAX_WATCHDOG_AGE_SECONDS).contains(&age) => {
            Verdict::closed(
                Reason::WatchdogMissing,
                format!(
                    "Alertmanager {url} last received the {} alert {age} s ago; {requirement}",
                    alerts.watchdog
                ),
            )
        }
        Some(_) => Verdict::open(
            Reason::AlertsClear,
            format!("no unexpected alerts in Alertmanager {url} ({} firing in total)", all.len()),
        ),
    }
}

/// Describes how an alert concerns the request, as text to follow "is firing". Returns `None` if
/// the alert does not apply.
fn relevance(
    alert: &Alert,
    input: &GateInput<'_>,
    alerts: &Alerts,
    matchers: &Matchers,
) -> Option<String> {
    let name = alert.name();
    let expected = input.head.expected_alerts.iter().any(|e| e == name);
    let muted = alerts.ignore_inhibited_info
        && alert.inhibited
        && alert.labels.get("severity").is_some_and(|s| ["info", "none"].contains(&s.as_str()));
    let elsewhere = !matchers.scope.iter().all(|m| m.matches(&alert.labels));
    let ignored = name == alerts.watchdog || alerts.ignore.iter().any(|i| i == name);
    if ignored || expected || muted || elsewhere {
        return None;
    }
    if let Some(entity) = input.plan.entities.iter().find(|e| is_about(alert, e, input)) {
        // The approvers have seen that outage in the plan.
        let is_known = name == TENANT_DOWN && entity.outage.is_some();
        return (!is_known).then(|| format!(" for {} {}", entity.kind, entity.name));
    }
    let any = &matchers.any;
    let matched = !any.is_empty() && any.iter().all(|m| m.matches(&alert.labels));
    matched.then(|| " and matches the policy's matchers".to_owned())
}

fn is_about(alert: &Alert, entity: &PlanEntity, input: &GateInput<'_>) -> bool {
    let label = |label: &str| alert.labels.get(label);
    // Alerts for an App's Site apply too, because a missing App is noticed at the Site.
    let named = |site: &String| match entity.kind {
        TargetKind::Site => *site == entity.name || *site == entity.id,
        TargetKind::App => input.facts.live(entity).is_some_and(|live| {
            let of = live.site();
            *site == of.site.name_any() || *site == of.site.spec.id
        }),
    };
    let site = label("site").is_some_and(named);
    let namespace = label("namespace").is_some_and(|namespace| {
        entity.namespaces.iter().any(|n| n.name == *namespace)
            // For an App, use only the planned namespace, because the rest of its Site stays.
            || input.facts.live(entity).is_some_and(|live| match live {
                LiveEntity::Site(site) => {
                    site.namespaces.iter().any(|n| n.metadata.name.as_ref() == Some(namespace))
                }
                LiveEntity::App(..) => false,
            })
    });
    site || namespace
}

fn describe(alert: &Alert) -> String {
    let labels: Vec<String> = alert.labels.iter().map(|(k, v)| format!("{k}={v:?}")).collect();
    let mut text = labels.join(", ");
    if text.len() > LABELS_SHOWN {
        let end = (0..=LABELS_SHOWN).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    format!("{{{text}}}")
}

/// The parsed label matchers of a policy.
pub(crate) struct Matchers {
    /// An alert must match these to be considered at all.
    scope: Vec<Matcher>,
    /// An alert that matches these applies even if it names no planned entity.
    any: Vec<Matcher>,
    watchdog: Vec<Matcher>,
}

impl Matchers {
    /// Parses the matchers and returns the first error too. A list with an invalid matcher is
    /// treated as empty.
    pub fn of(alerts: &Alerts) -> (Self, Option<String>) {
        let mut invalid = None;
        let mut read = |field: &str, texts: &[String]| {
            let each = texts.iter().map(|text| {
                let why = |why| format!("invalid matcher {text:?} in spec.alerts.{field}: {why}");
                matchers::parse(text).map_err(why)
            });
            match each.collect::<Result<Vec<_>, _>>() {
                Ok(all) => all.concat(),
                Err(why) => {
                    invalid.get_or_insert(why);
                    vec![]
                }
            }
        };
        let all = Self {
            scope: read("scope", &alerts.scope),
            any: read("matchers", &alerts.matchers),
            watchdog: read("watchdogMatchers", &alerts.watchdog_matchers),
        };
        (all, invalid)
    }
}

#[cfg(test)]
#[path = "alerts_tests.rs"]
mod tests;
