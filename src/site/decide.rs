//! Computes the effects and the status of a Site from the observed facts and the time. Pure
//! functions.

use std::str::FromStr;
use std::time::Duration;

use kube::ResourceExt;

use super::awaiting_restore::{await_restore, has_start_empty_annotation};
use super::decision::{Decision, Effect, Problem, WAIT_INTERVAL, duplicate_id, why_paused};
use super::facts::TerminatingClaim;
use super::facts::{Facts, NamespaceFacts};
use super::lost_namespace::{accepts_loss, lost};
use super::protection::decide as protection;
use super::{history, hook_validation};
use crate::cluster::EventRecord;
use crate::fleet::facts::Count;
use crate::fleet::rows::{Account, NamespaceRow};
use crate::hold::volumes::describe_terminating;
use crate::kinds::format::counted;
use crate::kinds::{
    Condition, ConditionStatus, ConditionType, Conditions, Contact, NamespaceRef, Reason, Site,
    SiteState, Time, names,
};

/// Requeue interval for a Site with a lost namespace while a Restore may be about to report a
/// result.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A PVC that no running Pod uses is usually gone within this many seconds.
const USUAL_DELETION_SECONDS: i64 = 60;

/// Whether a deletion is more than the orderly removal of a workload and its PVC.
fn is_stuck(claim: &TerminatingClaim, now: Time) -> bool {
    claim.is_in_use || now.seconds_since(claim.since) >= USUAL_DELETION_SECONDS
}

pub fn decide(facts: &Facts, now: Time) -> Decision {
    let mut status = facts.site.status.clone().unwrap_or_default();
    let generation = facts.site.metadata.generation;
    status.observed_generation = generation;
    if let Count::New(inventory) = &facts.count {
        status.inventory = Some(inventory.clone());
    }
    if restore_will_write_status(&facts.site) {
        let status = facts.site.status.clone().unwrap_or_default();
        return Decision { effects: vec![], status, events: vec![], requeue: Some(WAIT_INTERVAL) };
    }
    status.history = facts.history.clone().or(status.history);
    status.policies = facts.site.policies(now);
    // Starting empty accepts the loss of the missing volumes too.
    if has_start_empty_annotation(&facts.site)
        && !status.started_empty
        && why_paused(&facts.site).is_none()
    {
        status.missing_volumes.clear();
    }
    super::serving::set_condition(&mut status, generation);
    protection::losses(&facts.site, &mut status, now);
    protection::protected(&facts.site, facts.unprotected.as_ref(), &mut status, now);
    if let Some(note) = &facts.scheduled {
        protection::scheduled(&facts.site, note.as_ref(), &mut status, now);
    }
    // These conditions are set again below unless the Site is paused.
    let current = status.conditions.clone();
    status.conditions.unset(ConditionType::BackupCurrent);
    status.conditions.unset(ConditionType::Retiring);
    if let Some(paused) = why_paused(&facts.site) {
        // Write only the status. Another controller owns a Site that is held, being purged or being
        // restored.
        return paused.decision(status, generation, now);
    }

    let mut effects = vec![];
    let mut problems: Vec<Problem> = duplicate(facts).into_iter().collect();
    // A Site with a duplicate ID gets no finalizer unless it has owned a namespace. No request can
    // target it, and the guard allows its deletion only without the finalizer.
    let owns = !status.namespaces.is_empty();
    let has_finalizer = facts.site.finalizers().iter().any(|f| f == names::FINALIZER);
    if !has_finalizer && (problems.is_empty() && !facts.store_lookup.may_be_leftover() || owns) {
        effects.push(Effect::AddFinalizer);
    }
    if problems.is_empty()
        && let Some((reason, message)) = facts.store_lookup.wait_reason(&facts.site)
    {
        // A leftover Site can have the finalizer from an earlier release.
        if has_finalizer && !owns && facts.store_lookup.is_leftover() {
            effects.push(Effect::RemoveFinalizer);
        }
        return await_restore(facts, effects, status, (reason, message), now);
    }
    status.conditions = current;
    // A duplicate ID must not create a second set of namespaces.
    if problems.is_empty() {
        for namespace in &facts.namespaces {
            match evaluate_namespace(facts, namespace) {
                Ok(mut more) => effects.append(&mut more),
                Err(refused) => problems.push(refused),
            }
        }
        // The backup schedule pauses based on the first reason, so sort lost namespaces first.
        problems.sort_by_key(|it| {
            !matches!(it.reason, Reason::NamespaceLost | Reason::NamespaceTerminating)
        });
        let missing = protection::missing_data(&facts.site, &status);
        problems.extend(missing.map(|message| Problem { reason: Reason::DiskMissing, message }));
        let stuck = || facts.terminating.iter().filter(|it| is_stuck(it, now));
        effects.extend(stuck().filter_map(|it| it.retain.clone().map(Effect::RetainVolume)));
        let claims: Vec<_> = stuck().map(|it| (&*it.claim, &*it.volume)).collect();
        if !claims.is_empty() {
            let message = describe_terminating(&claims, &facts.site.spec.id);
            problems.push(Problem { reason: Reason::ClaimTerminating, message });
        }
        problems.extend(missing_policy(facts));
        problems.extend(missing_role(facts));
    }

    status.namespaces = facts.namespaces.iter().filter_map(|n| record(facts, n)).collect();
    history::start_if_empty(facts, &mut status, now);
    let (state, ready, reason, message) = match problems.first() {
        Some(first) => {
            let all: Vec<&str> = problems.iter().map(|p| p.message.as_str()).collect();
            (SiteState::Degraded, ConditionStatus::False, first.reason, all.join("; "))
        }
        None if effects.is_empty() => {
            let message = format!("all namespaces and ServiceAccounts exist{}", unprotected(facts));
            let (reason, message) = match deleted_owner_warning(facts) {
                Some(warning) => (Reason::OwnerGone, format!("{message}; {warning}")),
                None => (Reason::Ready, message),
            };
            (SiteState::Active, ConditionStatus::True, reason, message)
        }
        None => (
            SiteState::Degraded,
            ConditionStatus::False,
            Reason::Progressing,
            "setting up namespaces and ServiceAccounts".to_owned(),
        ),
    };
    status.state = Some(state);
    let followed = status.started_empty || state == SiteState::Active;
    status.started_empty = followed && has_start_empty_annotation(&facts.site);
    let conditions = &mut status.conditions;
    let old_reason = conditions.get(ConditionType::Ready).map(|c| c.reason.clone());
    conditions.set(ConditionType::Ready, ready, reason, message.clone(), generation, now);
    let why = |present: bool| present.then_some((reason, message.as_str()));
    let (working, stalled) = (problems.is_empty() && !effects.is_empty(), !problems.is_empty());
    conditions.set_abnormal(ConditionType::Reconciling, why(working), generation, now);
    conditions.set_abnormal(ConditionType::Stalled, why(stalled), generation, now);

    let mut events: Vec<EventRecord> =
        facts.repaired.iter().map(|object| repaired(object)).collect();
    let (hook_event, hook_requeue) = hook_validation::set_condition(facts, &mut status, now);
    events.extend(hook_event);
    let (overdue, deadline) = match super::retiring::set_condition(facts, &mut status, now) {
        Some(left) => {
            status.conditions.unset(ConditionType::BackupCurrent);
            (None, Some(left))
        }
        None => {
            status.conditions.unset(ConditionType::Retiring);
            status.retire_time = None;
            protection::backup_current(&facts.site, facts.max_backup_age, &mut status, now)
        }
    };
    events.extend(overdue);
    let binned = history::own_volumes(facts, &status);
    events.extend(protection::volumes_in_bin(&facts.site, &binned, &mut status, now));
    events.extend(check_contacts(&facts.site, &mut status.conditions, now));
    let changed = old_reason.as_deref() != Some(reason.as_str());
    // Emit no event when a new or restored Site becomes ready. One event for each Site in a fleet
    // is noise.
    let expected = [Reason::Progressing, Reason::Restoring].map(Reason::as_str);
    let first = old_reason.as_deref().is_none_or(|reason| expected.contains(&reason));
    if changed && (stalled || reason == Reason::OwnerGone) {
        events.push(EventRecord::warning(reason, message));
    } else if changed && reason == Reason::Ready && !first {
        events.push(EventRecord::normal(reason, message));
    }
    // Poll, because the owners of a namespace are not watched.
    let owned = |n: &NamespaceFacts| n.live.as_ref().is_some_and(|live| !live.owners.is_empty());
    let needs_polling =
        stalled || !facts.terminating.is_empty() || facts.namespaces.iter().any(owned);
    let was_restored = old_reason.as_deref() == Some(Reason::Restoring.as_str());
    let restoring = facts.loss.as_ref().filter(|loss| loss.restoring || was_restored);
    let restoring = restoring.map(|_| RESTORE_POLL_INTERVAL);
    let requeue = needs_polling
        .then_some(WAIT_INTERVAL)
        .into_iter()
        .chain(hook_requeue)
        .chain(restoring)
        .chain(deadline)
        .chain(history::retry(facts, &status))
        .min();
    Decision { effects, status, events, requeue }
}

/// Sets `ContactsValid` if the Site has contacts. Returns a warning for a new problem.
fn check_contacts(site: &Site, conditions: &mut Vec<Condition>, now: Time) -> Option<EventRecord> {
    let (type_, contacts) = (ConditionType::ContactsValid, &site.spec.tenant.contacts);
    if contacts.is_empty() {
        conditions.unset(type_);
        return None;
    }
    let invalid = |(index, text): (usize, &String)| {
        let why = Contact::from_str(text).err()?;
        let effect = match Contact::usable(text) {
            Some(_) => "the field is ignored",
            None => "the contact is not notified",
        };
        Some(format!("spec.tenant.contacts[{index}]: {why} ({effect})"))
    };
    let invalid: Vec<String> = contacts.iter().enumerate().filter_map(invalid).collect();
    let (value, reason, message) = match invalid.len() {
        0 => {
            let message = format!("{} can be notified", counted(contacts.len(), "contact"));
            (ConditionStatus::True, Reason::ContactsValid, message)
        }
        _ => (ConditionStatus::False, Reason::InvalidContact, invalid.join("; ")),
    };
    let is_reported = conditions.reports(type_, reason, site.metadata.generation);
    let event = (!invalid.is_empty() && !is_reported)
        .then(|| EventRecord::warning(reason, message.clone()));
    conditions.set(type_, value, reason, message, site.metadata.generation, now);
    event
}

fn repaired(object: &str) -> EventRecord {
    EventRecord::warning(Reason::AccountRestored, format!("recreated {object}, which was missing"))
}

/// Returns whether the Restore that annotated the Site has yet to write its progress. Leaving the
/// status to it saves a write.
fn restore_will_write_status(site: &Site) -> bool {
    let status = site.status.as_ref();
    let marked = site.annotations().contains_key(names::ANNOTATION_RESTORE);
    // A rollback writes no progress.
    marked
        && status.is_none_or(|s| {
            s.restore.is_none()
                && s.deletion.is_none()
                && !s.conditions.is_true(ConditionType::Ready)
        })
}

fn duplicate(facts: &Facts) -> Option<Problem> {
    let own = facts.site.uid().unwrap_or_default();
    let message = duplicate_id(&facts.site.spec.id, &own, &facts.holders)?;
    Some(Problem { reason: Reason::DuplicateId, message })
}

/// Returns a warning to append to the message of a Site without a verified backup.
fn unprotected(facts: &Facts) -> &'static str {
    let (spec, status) = (&facts.site.spec, facts.site.status.as_ref());
    match status.and_then(|status| status.last_backup.as_ref()) {
        Some(_) => "",
        None if spec.schedule().is_some() => {
            "; the Site has no verified backup yet, so it cannot be restored until the first one \
             completes"
        }
        None => {
            "; the Site has no verified backup and cannot be restored; set spec.backup or create \
             a Backup"
        }
    }
}

/// Describes a namespace that the garbage collector is trying to delete, and how to stop that.
fn deleted_owner_warning(facts: &Facts) -> Option<String> {
    let owned = |n: &NamespaceFacts| Some((n.name.clone(), n.deleted_owner.clone()?));
    let (name, owner) = facts.namespaces.iter().find_map(owned)?;
    Some(format!(
        "the owner of namespace {name} ({owner}) was deleted, so the garbage collector is trying \
         to delete the namespace and only the guard prevents it; remove the owner reference: \
         kubectl patch namespace {name} --type=json -p \
         '[{{\"op\":\"remove\",\"path\":\"/metadata/ownerReferences\"}}]'"
    ))
}

fn missing_policy(facts: &Facts) -> Option<Problem> {
    (!facts.policy_exists).then(|| Problem {
        reason: Reason::PolicyNotFound,
        message: format!(
            "DeletionPolicy {:?} does not exist; create it or change spec.policyRef",
            facts.site.spec.policy_ref.name
        ),
    })
}

fn missing_role(facts: &Facts) -> Option<Problem> {
    (!facts.role_exists).then(|| Problem {
        reason: Reason::AccountChanged,
        message: format!(
            "ClusterRole {} does not exist, so Apps cannot be applied; run kubectl apply \
             --server-side -f deploy/rbac/operator.yaml",
            names::APP_ACCOUNT
        ),
    })
}

/// Returns the Site's record of this namespace, which includes its UID.
fn recorded<'a>(facts: &'a Facts, name: &str) -> Option<&'a NamespaceRef> {
    facts.site.status.as_ref()?.namespaces.iter().find(|n| n.name == name)
}

fn evaluate_namespace(facts: &Facts, namespace: &NamespaceFacts) -> Result<Vec<Effect>, Problem> {
    let refuse = |message| Err(Problem { reason: Reason::NamespaceNotAdoptable, message });
    let name = &namespace.name;
    let site = facts.site.name_any();
    if names::is_system_namespace(name) {
        return refuse(format!(
            "namespace {name} is a system namespace; choose another one in spec.namespaces"
        ));
    }
    if let Some(before) = recorded(facts, name) {
        let own =
            namespace.live.as_ref().filter(|live| live.uid == before.uid && !live.terminating);
        if let Some(live) = own {
            return evaluate_owned_namespace(namespace, live, &site);
        }
        if !accepts_loss(facts, namespace) {
            return Err(lost(facts, namespace, before));
        }
    }
    let Some(live) = &namespace.live else {
        return Ok(vec![
            Effect::CreateNamespace(name.clone()),
            Effect::CreateAccount(name.clone()),
        ]);
    };
    if live.terminating {
        return Err(Problem {
            reason: Reason::NamespaceTerminating,
            message: format!("namespace {name} is being deleted; it will be recreated afterwards"),
        });
    }
    match &live.site {
        Some(owner) if *owner == site => evaluate_owned_namespace(namespace, live, &site),
        Some(owner) => refuse(format!(
            "namespace {name} already belongs to Site {owner}; choose another one in \
             spec.namespaces"
        )),
        None if live.adopt.as_ref() == Some(&site) => {
            Ok(vec![Effect::AdoptNamespace(name.clone()), Effect::CreateAccount(name.clone())])
        }
        None => refuse(format!(
            "namespace {name} already exists and has not opted in to adoption; run kubectl \
             annotate namespace {name} {}={site}",
            names::ANNOTATION_ADOPT
        )),
    }
}

fn evaluate_owned_namespace(
    namespace: &NamespaceFacts,
    live: &NamespaceRow,
    site: &str,
) -> Result<Vec<Effect>, Problem> {
    let name = &namespace.name;
    match &live.site {
        Some(owner) if owner == site => {}
        Some(owner) => {
            return Err(Problem {
                reason: Reason::NamespaceNotAdoptable,
                message: format!(
                    "namespace {name} was relabelled for Site {owner}; to revert that, run \
                     kubectl label --overwrite namespace {name} {}={site}",
                    names::LABEL_SITE
                ),
            });
        }
        // Restore the label, because the guard identifies the namespace by it.
        None => return Ok(vec![Effect::AdoptNamespace(name.clone())]),
    }
    match &namespace.account {
        Account::Ready(_) => Ok(vec![]),
        Account::Missing => Ok(vec![Effect::CreateAccount(name.clone())]),
        Account::Unbound => Ok(vec![Effect::BindAccount(name.clone())]),
        Account::WrongRole(role) => Err(Problem {
            reason: Reason::AccountChanged,
            message: format!(
                "RoleBinding {account} in namespace {name} refers to {role} instead of \
                 ClusterRole {account}; run kubectl delete rolebinding {account} -n {name}, and \
                 the operator recreates it",
                account = names::APP_ACCOUNT
            ),
        }),
    }
}

fn record(facts: &Facts, namespace: &NamespaceFacts) -> Option<NamespaceRef> {
    match recorded(facts, &namespace.name) {
        // Keep the old record until the Site owns a replacement.
        Some(before) if accepts_loss(facts, namespace) => {
            owned(facts, namespace).or_else(|| Some(before.clone()))
        }
        Some(before) => Some(before.clone()),
        None => owned(facts, namespace),
    }
}

fn owned(facts: &Facts, namespace: &NamespaceFacts) -> Option<NamespaceRef> {
    let live = namespace.live.as_ref()?;
    live.is_owned_by(&facts.site.name_any())
        .then(|| NamespaceRef { name: namespace.name.clone(), uid: live.uid.clone() })
}

#[cfg(test)]
#[path = "decide_tests.rs"]
pub(super) mod tests;
