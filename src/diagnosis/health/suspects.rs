//! Finds the events that came before a tenant's trouble, and that explain its symptom. Pure.

use std::collections::BTreeSet;

use super::facts::{Facts, Open};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::diagnosis::timeline::describe::is_destructive;
use crate::journal::timeline::event::Event;
use crate::kinds::{Reach, Time, TimelineAction as Action};
use crate::restore::gate::decide::judge;
use crate::restore::gate::decide::service::selects;
use crate::restore::gate::facts::Proposal;
use crate::restore::serving::facts::{Problem, Symptom};

/// A tenant that has served for this long after an event was not hurt by it, unless its symptom says so.
const LEAD_SECONDS: i64 = 300;
/// An alert fires only after its condition has lasted.
const ALERT_LEAD_SECONDS: i64 = 900;
/// Times have whole seconds, and the journal sees an event a moment later.
const SLACK_SECONDS: i64 = 1;
/// A slow release can become several entries within this time.
const RELEASE_SECONDS: i64 = 30;

const TEMPLATE: &str = "spec.template.";
const PLACEMENT: [&str; 8] = [
    "affinity",
    "nodeName",
    "nodeSelector",
    "resources",
    "schedulerName",
    "tolerations",
    "topologySpreadConstraints",
    "volumes",
];

/// `since` is the start of the trouble. With `is_explained`, a failure that names no cause gets no suspect.
pub fn find<'a>(facts: &Facts<'a>, since: Time, is_explained: bool) -> Vec<Open<'a>> {
    let search = Search::new(facts, since);
    let (vague, named): (Vec<_>, Vec<_>) = facts
        .survey
        .harms()
        .partition(|it| matches!(it.symptom, Symptom::Failing | Symptom::Alert(_)));

    let mut found = Vec::from_iter(named.iter().flat_map(|it| search.of_named(it)));
    for problem in vague {
        let has_named_cause = named.iter().any(|it| it.is_outage || it.key == problem.key);
        if !is_explained && !has_named_cause {
            found.extend(search.of_vague(problem));
        }
    }
    found
}

struct Search<'f, 'a> {
    facts: &'f Facts<'a>,
    /// Oldest first.
    candidates: Vec<Open<'a>>,
    since: Time,
    /// When the tenant has recovered from its previous outage.
    recovered: Option<Time>,
}

fn start_of(event: &Event) -> Time {
    event.earliest.unwrap_or(event.time)
}

fn changes(event: &Event, is_wanted: impl Fn(&str) -> bool) -> bool {
    event.fields.iter().any(|it| is_wanted(&it.path))
}

fn changes_template(event: &Event, parts: &[&str]) -> bool {
    changes(event, |path| {
        path.starts_with(TEMPLATE) && path.split('.').any(|it| parts.contains(&it))
    })
}

impl<'f, 'a> Search<'f, 'a> {
    fn new(facts: &'f Facts<'a>, since: Time) -> Self {
        let is_candidate = |it: &Open<'_>| {
            // A Restore that began during the trouble has tried to end it.
            let is_repair = it.event.writer.is_reprieve() && it.part.first().time > since;
            let is_refused = facts.refusals.contains_key(&it.part.first().hash);
            !it.event.is_undone
                && !it.event.is_routine
                && !is_repair
                && !is_refused
                && !is_onboarding(facts, it)
        };
        let mut candidates = Vec::from_iter(facts.events().filter(is_candidate));
        candidates.sort_by_key(|it| (it.event.time, it.event.position));

        let outages = facts.site.serving().into_iter().flat_map(|it| &it.outages);
        Self { facts, candidates, since, recovered: outages.filter_map(|it| it.end_time).max() }
    }

    fn matching(&self, explains: impl Fn(&Event) -> bool) -> Vec<Open<'a>> {
        self.candidates.iter().copied().filter(|it| explains(it.event)).collect()
    }

    fn precedes(&self, event: &Event, time: Time, lead: i64) -> bool {
        start_of(event) <= time.plus_seconds(SLACK_SECONDS)
            && time.seconds_since(event.time) <= lead
            && Some(event.time.plus_seconds(SLACK_SECONDS)) >= self.recovered
    }

    /// Returns the last event before this time, or else the first one after it: the symptom may be a second one.
    fn around(&self, time: Time, explains: impl Fn(&Event) -> bool) -> Option<Open<'a>> {
        let all = self.matching(explains);
        let before = all.iter().rfind(|it| self.precedes(it.event, time, LEAD_SECONDS));
        before.or(all.iter().find(|it| it.event.time > time)).copied()
    }

    /// For an event whose effect the symptom itself shows, so that its age does not matter.
    fn at_any_time(&self, explains: impl Fn(&Event) -> bool) -> Option<Open<'a>> {
        self.matching(explains).pop()
    }

    fn of_named(&self, problem: &Problem) -> Vec<Open<'a>> {
        let subject = &problem.key;
        let began = problem.since.unwrap_or(self.since);
        let in_template = |parts: &[&str]| {
            self.around(began, |it| it.key == *subject && changes_template(it, parts))
        };

        let found = match &problem.symptom {
            Symptom::Stopped(workload) => {
                let owner = self.facts.tenant.0.get(workload).and_then(|it| it.owner.as_ref());
                self.at_any_time(|it| {
                    (it.key == *workload || Some(&it.key) == owner)
                        && changes(it, |path| ["spec.replicas", "spec.instances"].contains(&path))
                })
            }
            Symptom::Missing(need) => {
                let removes_key = |it: &Event| {
                    let mut fields = it.fields.iter().filter(|field| field.is_removed());
                    fields.any(|field| {
                        field.path.split_once('.').map(|it| it.1) == need.key.as_deref()
                    })
                };
                let loss = self.at_any_time(|it| {
                    it.key == need.object && (it.action == Action::Deleted || removes_key(it))
                });
                let sources = ["env", "envFrom", "serviceAccountName", "volumes"];
                let reference = self
                    .around(self.since, |it| it.key == *subject && changes_template(it, &sources));
                // A release may have pointed to something that was removed long before.
                let is_fresh =
                    |it: &Open<'_>| self.since.seconds_since(it.event.time) <= LEAD_SECONDS;
                loss.filter(is_fresh).or(reference).or(loss)
            }
            Symptom::Refused { by_limit } => {
                let limits = |it: &Event| {
                    (it.key.is("", "ResourceQuota") || it.key.is("", "LimitRange"))
                        && it.key.namespace == subject.namespace
                        && it.action != Action::Deleted
                        && start_of(it) <= began.plus_seconds(SLACK_SECONDS)
                };
                let limit =
                    if *by_limit { self.at_any_time(limits) } else { self.around(began, limits) };
                limit.or_else(|| in_template(&["spec"]))
            }
            Symptom::NoImage => in_template(&["image", "imagePullSecrets"]).or_else(|| {
                let secrets = self.facts.tenant.0.get(subject).map(|it| &it.optional)?;
                self.at_any_time(|it| it.action == Action::Deleted && secrets.contains(&it.key))
            }),
            Symptom::Unscheduled => in_template(&PLACEMENT),
            Symptom::NoPods => self.around(began, |it| self.empties(subject, it)),
            Symptom::BrokenLink { service } => {
                self.around(self.since, |it| self.breaks(subject, service, it))
            }
            Symptom::Lost(reach) => return self.losses(*reach),
            Symptom::Alert(_) | Symptom::Failing | Symptom::Passing => None,
        };
        Vec::from_iter(found)
    }

    fn is_behind(&self, service: &ObjectKey, workload: Option<&Outline>) -> bool {
        let tenant = self.facts.tenant;
        let pair = tenant.0.get(service).zip(workload.filter(|it| it.role == Role::Workload));
        pair.is_some_and(|(service, workload)| selects(tenant, service, workload))
    }

    /// Whether an event has taken the Pods away from a Service.
    fn empties(&self, service: &ObjectKey, event: &Event) -> bool {
        let relabels = changes(event, |path| path.starts_with("spec.template.metadata.labels"));
        event.key == *service && changes(event, |path| path.starts_with("spec.selector"))
            || (event.action == Action::Deleted || relabels)
                && self.is_behind(service, event.outline.as_deref())
    }

    /// Whether an event has broken the link from `subject`, which is a route or the Service itself.
    fn breaks(&self, subject: &ObjectKey, service: &ObjectKey, event: &Event) -> bool {
        if event.key == *service {
            return event.action == Action::Deleted
                || changes(event, |path| path.starts_with("spec.ports"));
        }
        if event.key == *subject {
            let reroutes = |path: &str| {
                path.starts_with("spec.rules") || path.starts_with("spec.defaultBackend")
            };
            return event.action == Action::Added || changes(event, reroutes);
        }
        subject == service
            && changes_template(event, &["ports"])
            && self.is_behind(service, self.facts.tenant.0.get(&event.key))
    }

    /// Returns the deletions of what is gone.
    fn losses(&self, reach: Reach) -> Vec<Open<'a>> {
        let role = match reach {
            Reach::Workload => Role::Workload,
            Reach::Service => Role::Service,
            Reach::Route => Role::Route,
        };
        let last = self.at_any_time(|it| {
            it.action == Action::Deleted
                && it.outline.iter().any(|outline| outline.role == role)
                && self.since.seconds_since(it.time) <= LEAD_SECONDS
        });
        Vec::from_iter(last)
    }

    /// Returns the last release or edit before a failure that names no cause.
    fn of_vague(&self, problem: &Problem) -> Vec<Open<'a>> {
        let is_alert = matches!(problem.symptom, Symptom::Alert(_));
        let lead = if is_alert { ALERT_LEAD_SECONDS } else { LEAD_SECONDS };
        // An Alertmanager whose clock is ahead must not make later work a suspect.
        let began = problem.since.filter(|it| *it <= self.facts.now).unwrap_or(self.since);
        let involved = self.involved(problem, is_alert);
        let has_effect = |event: &Event| {
            let is_cosmetic = |path: &str| {
                path.starts_with("metadata.") && event.key.group != "networking.k8s.io"
                    || path.ends_with("/restartedAt")
                    || path == "spec.replicas"
            };
            event.action != Action::Changed || changes(event, |path| !is_cosmetic(path))
        };

        let related = self.matching(|it| {
            let is_policy = it.key.is("networking.k8s.io", "NetworkPolicy");
            // What a failing Pod needs cannot have hurt it by coming into being.
            let is_involved = involved.contains(&it.key) && it.action != Action::Added;
            (is_policy || is_involved) && has_effect(it) && self.precedes(it, began, lead)
        });
        let Some(last) = related.last().copied() else { return vec![] };

        // An earlier part that writes the same objects is another release.
        let is_same_release = |it: &Open<'_>| {
            it.part.writer == last.part.writer
                && last.event.time.seconds_since(it.event.time) <= RELEASE_SECONDS
                && it
                    .part
                    .events
                    .iter()
                    .all(|own| last.part.events.iter().all(|of| of.key != own.key))
        };
        related.into_iter().filter(is_same_release).chain([last]).collect()
    }

    /// Returns what has failed, the workloads behind it, and whatever those use. An alert may be about anything.
    fn involved(&self, problem: &Problem, is_alert: bool) -> BTreeSet<&'a ObjectKey> {
        let concerned = self.facts.tenant.0.values().filter(|it| {
            is_alert || it.key == problem.key || self.is_behind(&problem.key, Some(it))
        });
        concerned.flat_map(|it| it.uses.iter().chain(&it.owner).chain([&it.key])).collect()
    }
}

/// Whether an entry has only added things, and among them a workload and something that the tenant offers.
fn is_onboarding(facts: &Facts<'_>, open: &Open<'_>) -> bool {
    let added =
        || open.part.events.iter().filter(|it| it.action == Action::Added).map(|it| &it.key);
    let is_workload = |key| facts.tenant.0.get(key).is_some_and(|it| it.role == Role::Workload);
    if open.event.action != Action::Added || !added().any(is_workload) || is_destructive(open.entry)
    {
        return false;
    }

    let removal = Proposal { removals: added().cloned().collect(), ..Proposal::default() };
    judge(facts.tenant, &removal).is_ok_and(|it| it.takes_away.is_some())
}
