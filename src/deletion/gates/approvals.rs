//! Gate 4: counts valid approvals and compares them with the required quorum. Pure.

use std::collections::BTreeSet;

use kube::ResourceExt;

use super::input::{GateInput, Verdict, effective_policies, pending_entities};
use crate::alerts::matchers::anchored_regex;
use crate::cluster::EventRecord;
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::request::{cancellation, rejections, requester, requesters};
use crate::deletion::facts::warn_mode::{is_release_without_quorum, retires};
use crate::deletion::facts::{Facts, count};
use crate::deletion::plan::summary;
use crate::kinds::{Approval, DeletionRequestStatus, PlanEntity, Reason, RequestAction, names};

/// Prints the user name that the API server sees, which can differ from the shell's `$USER`.
const WHO_AM_I: &str = "kubectl auth whoami -o jsonpath={.status.userInfo.username}";

const NOT_CONFIRMED: &str =
    "this is a draft, and the requester must confirm it before it can be approved";

/// Gate 4: a quorum of distinct people has approved this digest.
pub(super) fn approved(input: &GateInput<'_>) -> Verdict {
    if input.facts.request.spec.draft {
        let name = input.facts.request.name_any();
        let confirm = r#"'{"spec":{"draft":false}}'"#;
        let message = Advice::new(
            NOT_CONFIRMED,
            format!("kubectl patch dreq {name} --type=merge -p {confirm}"),
        );
        return Verdict::closed(Reason::NotConfirmed, message);
    }
    let people = approvers(input);
    let Some(missing) = missing_approvals(input) else {
        let message = match people.is_empty() {
            true => "the retirement of a Site without namespaces needs no approval".to_owned(),
            false => format!("approved by {}", people.join(", ")),
        };
        return Verdict::open(Reason::QuorumReached, message);
    };
    // Name the tenants first, because readers copy the command without reading to the end.
    let mut about = vec![summary::names(&input.plan.entities)];
    if input.state.is_dry_run() {
        about = vec![summary::tenants_and_retention(input.plan)];
        about.extend(PlanEntity::describe_data(&input.plan.entities));
        about.extend(summary::warnings(&input.plan.entities));
    }
    let name = input.facts.request.name_any();
    let mut command = format!(
        "kubectl annotate dreq {name} {}$USER=\"{} $({WHO_AM_I})\"  # or: kubectl reprieve approve {name}",
        names::APPROVAL_PREFIX,
        input.plan.digest.as_deref().unwrap_or_default(),
    );
    if !input.remarks.is_empty() {
        command = format!("{command}; {}", input.remarks);
    }
    Verdict::closed(
        Reason::AwaitingApprovals,
        Advice::new(format!("{}: {missing}", about.join("; ")), command),
    )
}

/// Describes the missing approvals, or returns `None` if the quorum is reached.
pub(crate) fn missing_approvals(input: &GateInput<'_>) -> Option<String> {
    if input.facts.request.spec.draft {
        return Some(NOT_CONFIRMED.to_owned());
    }
    let (have, required) = (count(approvers(input).len()), approvals_required(input));
    if have >= required && input.plan.digest.as_ref().is_some_and(|digest| !digest.is_empty()) {
        return None;
    }
    let who = match required - have {
        1 => "1 more person".to_owned(),
        more => format!("{more} more people"),
    };
    let verb = names::VERB_APPROVE;
    let named: Vec<String> = patterns(input).iter().map(|p| format!("{p:?}")).collect();
    let named = match named.len() {
        0 => String::new(),
        _ => format!(" and a user name that matches {}", named.join(" and ")),
    };
    Some(format!(
        "{have} of {required} approvals; needs {who} with the {verb} verb on \
         deletionrequests{named}"
    ))
}

/// Returns the distinct valid approvers of this digest.
fn approvers<'a>(input: &GateInput<'a>) -> Vec<&'a str> {
    let digest = input.plan.digest.as_deref().unwrap_or_default();
    let patterns = patterns(input);
    let mut people: Vec<&str> = input
        .approvals
        .iter()
        .filter(|a| a.digest == digest)
        .map(|a| a.user.as_str())
        .filter(|user| check_approver(user, input.facts, &patterns).is_ok())
        .collect();
    people.sort_unstable();
    people.dedup();
    people
}

/// Returns the approver patterns of the planned and the current policies.
fn patterns(input: &GateInput<'_>) -> BTreeSet<String> {
    effective_policies(input).into_iter().filter_map(|p| p.quorum.approver_pattern).collect()
}

fn check_approver(user: &str, facts: &Facts, patterns: &BTreeSet<String>) -> Result<(), String> {
    let mismatch = |pattern: &String| {
        let field = "the policy's quorum.approverPattern";
        match anchored_regex(pattern) {
            Ok(regex) if regex.is_match(user) => None,
            Ok(_) => Some(format!("the user name does not match {field} {pattern:?}")),
            Err(why) => Some(format!("cannot use {field} {pattern:?}: {why}")),
        }
    };
    if user.is_empty() {
        Err("the user name is empty".to_owned())
    } else if user.starts_with(names::SERVICE_ACCOUNT_PREFIX) {
        Err("a ServiceAccount cannot approve".to_owned())
    } else if user.starts_with(names::SYSTEM_PREFIX) {
        Err("a system user cannot approve".to_owned())
    } else if requesters(facts).any(|requester| requester == user)
        && !is_release_without_quorum(facts)
    {
        Err("the requester cannot approve".to_owned())
    } else {
        patterns.iter().find_map(mismatch).map_or(Ok(()), Err)
    }
}

/// Returns the quorum under the stricter of the planned and the current policy. Adds one if the
/// requester is a ServiceAccount or unknown, because the real author may be an approver.
pub(crate) fn approvals_required(input: &GateInput<'_>) -> i64 {
    if is_release_without_quorum(input.facts) {
        let is_retirement = pending_entities(input)
            .all(|(_, live)| live.is_some_and(|it| retires(input.facts, it)));
        return i64::from(!is_retirement);
    }

    let spec = &input.facts.request.spec;
    let overridden = spec.r#override.is_some() || spec.action() == RequestAction::Erase;
    let base = effective_policies(input)
        .iter()
        .map(|p| if overridden { p.quorum.override_approvals } else { p.quorum.approvals })
        .max()
        .unwrap_or(i64::MAX - 1);
    let anonymous = requester(input.facts).is_none()
        || requesters(input.facts).any(|user| user.starts_with(names::SERVICE_ACCOUNT_PREFIX));
    base + i64::from(anonymous)
}

/// Copies the rejections and the cancellation into the status, where a GitOps sync cannot remove them.
pub(crate) fn record_objections(facts: &Facts, status: &mut DeletionRequestStatus) {
    status.cancellation = status.cancellation.take().or_else(|| cancellation(facts));
    if status.rejections.is_empty() {
        status.rejections = rejections(facts);
    }
}

/// Returns the recorded and newly annotated approvals of the plan's digest, and a description of
/// the ignored ones. New approvals are ignored while the guard is not enforced, because their
/// author cannot be verified.
pub(crate) fn count_approvals(input: &GateInput<'_>) -> (Vec<Approval>, String) {
    let facts = input.facts;
    if facts.request.spec.draft {
        return (vec![], String::new());
    }
    let digest = input.plan.digest.as_deref().unwrap_or_default();
    let patterns = patterns(input);
    let ignored = |user: &str, why| format!("the approval by {user:?} is ignored because {why}");
    let mut all: Vec<Approval> =
        input.approvals.iter().filter(|a| a.digest == digest).cloned().collect();
    // Check recorded approvals again, because the policy may have become stricter.
    let recorded = all.iter().map(|a| a.user.as_str());
    let mut remarks: Vec<String> = recorded
        .filter_map(|user| Some(ignored(user, check_approver(user, facts, &patterns).err()?)))
        .collect();
    let annotations = facts.request.annotations().iter();
    for (_, value) in annotations.filter(|(key, _)| key.starts_with(names::APPROVAL_PREFIX)) {
        let (approved_digest, user) = value.split_once(' ').unwrap_or((value, ""));
        if all.iter().any(|a| a.user == user && approved_digest == digest) {
            continue;
        }
        if approved_digest != digest {
            remarks.push(format!("{user} approved a different digest, {approved_digest}"));
        } else if let Err(why) = check_approver(user, facts, &patterns) {
            remarks.push(ignored(user, why));
        } else if !facts.guard.problems.is_empty() {
            remarks
                .push(format!("the approval by {user} is ignored while the guard is not enforced"));
        } else {
            let (user, digest) = (user.to_owned(), digest.to_owned());
            all.push(Approval { user, digest, time: input.now });
        }
    }
    (all, remarks.join("; "))
}

pub(crate) fn approval_events(before: &[Approval], now: &[Approval]) -> Vec<EventRecord> {
    now.iter()
        .filter(|a| !before.iter().any(|b| b.user == a.user && b.digest == a.digest))
        .map(|a| {
            EventRecord::normal(Reason::Approved, format!("approved by {}: {}", a.user, a.digest))
        })
        .collect()
}
