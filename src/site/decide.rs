//! What to do about a Site: pure, from facts and the time.

use std::str::FromStr;
use std::time::Duration;

use kube::ResourceExt;

use super::awaiting_restore::{awaits, is_told_to};
use super::decision::{Decision, Effect, Problem, WAITING, duplicate_id, why_paused};
use super::facts::{Count, Facts, NamespaceFacts};
use super::hook_validation;
use super::lost_namespace::{begins_empty, lost};
use super::protection::decide as protection;
use super::watch::rows::{Account, NamespaceRow};
use crate::api::words::counted;
use crate::api::{
    Condition, ConditionStatus, ConditionType, Conditions, Contact, NamespaceRef, Reason, Site,
    SiteState, Time, names,
};
use crate::cluster::EventRecord;

/// How soon to look again at a Site that has lost something while a Restore may be about to say more.
const RESTORING: Duration = Duration::from_secs(5);

pub fn decide(facts: &Facts, now: Time) -> Decision {
    let mut status = facts.site.status.clone().unwrap_or_default();
    let generation = facts.site.metadata.generation;
    status.observed_generation = generation;
    if let Count::New(inventory) = &facts.count {
        status.inventory = Some(inventory.clone());
    }
    if restore_is_about_to_say(&facts.site) {
        let status = facts.site.status.clone().unwrap_or_default();
        return Decision { effects: vec![], status, notes: vec![], requeue: Some(WAITING) };
    }
    // To start empty is to accept the loss.
    if is_told_to(&facts.site) && !status.started_empty && why_paused(&facts.site).is_none() {
        status.missing_volumes.clear();
    }
    protection::losses(&facts.site, &mut status, now);
    // It is set again below, for a Site that can be backed up.
    let current = status.conditions.clone();
    status.conditions.unset(ConditionType::BackupCurrent);
    if let Some(still) = why_paused(&facts.site) {
        // Not one write but the status: what is held, purged or restored is another room's.
        return still.decision(status, generation, now);
    }

    let mut effects = vec![];
    let mut problems: Vec<Problem> = duplicate(facts).into_iter().collect();
    // One that shares its id and never had a namespace stays without our finalizer: no request can
    // name it, and the guard lets it be deleted only while there is none.
    let owns = !status.namespaces.is_empty();
    let fenced = facts.site.finalizers().iter().any(|f| f == names::FINALIZER);
    if !fenced && (problems.is_empty() || owns) {
        effects.push(Effect::AddFinalizer);
    }
    if problems.is_empty()
        && let Some((reason, message)) = facts.known.waits(&facts.site)
    {
        return awaits(facts, effects, status, (reason, message), now);
    }
    status.conditions = current;
    // An id that two entities have must not lead to a second set of namespaces.
    if problems.is_empty() {
        for namespace in &facts.namespaces {
            match judge(facts, namespace) {
                Ok(mut more) => effects.append(&mut more),
                Err(refused) => problems.push(refused),
            }
        }
        // Backups pause by the first reason, so a lost namespace must not be hidden behind another problem.
        problems.sort_by_key(|it| {
            !matches!(it.reason, Reason::NamespaceLost | Reason::NamespaceTerminating)
        });
        let missing = protection::missing_data(&facts.site, &status);
        problems.extend(missing.map(|message| Problem { reason: Reason::DiskMissing, message }));
        problems.extend(missing_policy(facts));
        problems.extend(missing_role(facts));
    }

    status.namespaces = facts.namespaces.iter().filter_map(|n| record(facts, n)).collect();
    let (state, ready, reason, message) = match problems.first() {
        Some(first) => {
            let all: Vec<&str> = problems.iter().map(|p| p.message.as_str()).collect();
            (SiteState::Degraded, ConditionStatus::False, first.reason, all.join("; "))
        }
        None if effects.is_empty() => {
            let message = format!("every namespace and account is there{}", unprotected(facts));
            let (reason, message) = match owned_by_what_is_gone(facts) {
                Some(danger) => (Reason::OwnerGone, format!("{message}; but {danger}")),
                None => (Reason::Ready, message),
            };
            (SiteState::Active, ConditionStatus::True, reason, message)
        }
        None => (
            SiteState::Degraded,
            ConditionStatus::False,
            Reason::Progressing,
            "setting up namespaces and accounts".to_owned(),
        ),
    };
    status.state = Some(state);
    let followed = status.started_empty || state == SiteState::Active;
    status.started_empty = followed && is_told_to(&facts.site);
    let conditions = &mut status.conditions;
    let old_reason = conditions.get(ConditionType::Ready).map(|c| c.reason.clone());
    conditions.set(ConditionType::Ready, ready, reason, message.clone(), generation, now);
    let why = |present: bool| present.then_some((reason, message.as_str()));
    let (working, stalled) = (problems.is_empty() && !effects.is_empty(), !problems.is_empty());
    conditions.set_abnormal(ConditionType::Reconciling, why(working), generation, now);
    conditions.set_abnormal(ConditionType::Stalled, why(stalled), generation, now);

    let mut notes: Vec<EventRecord> = facts.repaired.iter().map(|what| repaired(what)).collect();
    let (told, look) = hook_validation::say(facts, &mut status, now);
    notes.extend(told);
    let (overdue, deadline) =
        protection::backup_current(&facts.site, facts.max_backup_age, &mut status, now);
    notes.extend(overdue);
    notes.extend(judge_contacts(&facts.site, &mut status.conditions, now));
    let changed = old_reason.as_deref() != Some(reason.as_str());
    // That a Site which is new, or was restored, became ready, its conditions tell: an event for each of a
    // fleet is noise.
    let expected = [Reason::Progressing, Reason::Restoring].map(Reason::as_str);
    let first = old_reason.as_deref().is_none_or(|reason| expected.contains(&reason));
    if changed && (stalled || reason == Reason::OwnerGone) {
        notes.push(EventRecord::warning(reason, message));
    } else if changed && reason == Reason::Ready && !first {
        notes.push(EventRecord::normal(reason, message));
    }
    // Nothing tells when what owns a namespace goes.
    let owned = |n: &NamespaceFacts| n.live.as_ref().is_some_and(|live| !live.owners.is_empty());
    let waits = stalled || facts.namespaces.iter().any(owned);
    let was_restored = old_reason.as_deref() == Some(Reason::Restoring.as_str());
    let restoring = facts.loss.as_ref().filter(|loss| loss.restoring || was_restored);
    let restoring = restoring.map(|_| RESTORING);
    let requeue =
        waits.then_some(WAITING).into_iter().chain(look).chain(restoring).chain(deadline).min();
    Decision { effects, status, notes, requeue }
}

/// Says whether the tenant can be told what happens, where somebody is named. Gives what to tell.
fn judge_contacts(site: &Site, conditions: &mut Vec<Condition>, now: Time) -> Option<EventRecord> {
    let (type_, contacts) = (ConditionType::ContactsValid, &site.spec.tenant.contacts);
    if contacts.is_empty() {
        conditions.unset(type_);
        return None;
    }
    let wrong = |(index, text): (usize, &String)| {
        let why = Contact::from_str(text).err()?;
        Some(format!("spec.tenant.contacts[{index}]: {why}"))
    };
    let wrong: Vec<String> = contacts.iter().enumerate().filter_map(wrong).collect();
    let (holds, reason, message) = match wrong.len() {
        0 => {
            let message = format!("{} can be told", counted(contacts.len(), "contact"));
            (ConditionStatus::True, Reason::ContactsValid, message)
        }
        _ => (ConditionStatus::False, Reason::InvalidContact, wrong.join("; ")),
    };
    let told = conditions.get(type_).is_some_and(|condition| condition.message == message);
    let note = (!wrong.is_empty() && !told).then(|| EventRecord::warning(reason, message.clone()));
    conditions.set(type_, holds, reason, message, site.metadata.generation, now);
    note
}

fn repaired(what: &str) -> EventRecord {
    EventRecord::warning(
        Reason::AccountRestored,
        format!("{what} of the account {} was gone, and was made again", names::APP_ACCOUNT),
    )
}

/// Whether the Restore that has marked a Site is about to say where it stands: one write is enough
/// for both.
fn restore_is_about_to_say(site: &Site) -> bool {
    let status = site.status.as_ref();
    let marked = site.annotations().contains_key(names::ANNOTATION_RESTORE);
    marked && status.is_none_or(|s| s.restore.is_none() && s.deletion.is_none())
}

fn duplicate(facts: &Facts) -> Option<Problem> {
    let own = facts.site.uid().unwrap_or_default();
    let message = duplicate_id(&facts.site.spec.id, &own, &facts.holders)?;
    Some(Problem { reason: Reason::DuplicateId, message })
}

/// What to add of a site that nothing could bring back.
fn unprotected(facts: &Facts) -> &'static str {
    let (spec, status) = (&facts.site.spec, facts.site.status.as_ref());
    match status.and_then(|status| status.last_backup.as_ref()) {
        Some(_) => "",
        None if spec.backup.is_some() => {
            "; it has no verified backup yet: what is lost before the first one cannot be restored"
        }
        None => {
            "; it has no verified backup: what is lost cannot be restored; set spec.backup, or create a Backup"
        }
    }
}

/// A namespace that the garbage collector wants to delete, and how to keep it from that.
fn owned_by_what_is_gone(facts: &Facts) -> Option<String> {
    let owned = |n: &NamespaceFacts| Some((n.name.clone(), n.gone_owner.clone()?));
    let (name, owner) = facts.namespaces.iter().find_map(owned)?;
    Some(format!(
        "namespace {name} is owned by {owner}, which is gone: the garbage collector tries to delete it, and only the guard keeps it; take the reference off: kubectl patch namespace {name} --type=json -p '[{{\"op\":\"remove\",\"path\":\"/metadata/ownerReferences\"}}]'"
    ))
}

fn missing_policy(facts: &Facts) -> Option<Problem> {
    (!facts.policy_exists).then(|| Problem {
        reason: Reason::PolicyNotFound,
        message: format!(
            "DeletionPolicy {:?} does not exist: create it, or name another in spec.policyRef",
            facts.site.spec.policy_ref.name
        ),
    })
}

fn missing_role(facts: &Facts) -> Option<Problem> {
    (!facts.role_exists).then(|| Problem {
        reason: Reason::AccountChanged,
        message: format!(
            "ClusterRole {} does not exist, so that no App can be applied: kubectl apply --server-side -f deploy/rbac/operator.yaml",
            names::APP_ACCOUNT
        ),
    })
}

/// The UID at which this namespace was recorded as the site's.
fn recorded<'a>(facts: &'a Facts, name: &str) -> Option<&'a NamespaceRef> {
    facts.site.status.as_ref()?.namespaces.iter().find(|n| n.name == name)
}

fn judge(facts: &Facts, namespace: &NamespaceFacts) -> Result<Vec<Effect>, Problem> {
    let refuse = |message| Err(Problem { reason: Reason::NamespaceNotAdoptable, message });
    let name = &namespace.name;
    let site = facts.site.name_any();
    if names::is_system_namespace(name) {
        return refuse(format!(
            "namespace {name} belongs to the system: name another in spec.namespaces"
        ));
    }
    if let Some(before) = recorded(facts, name) {
        let own =
            namespace.live.as_ref().filter(|live| live.uid == before.uid && !live.terminating);
        if let Some(live) = own {
            return judge_own(namespace, live, &site);
        }
        if !begins_empty(facts, namespace) {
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
            message: format!("namespace {name} is being deleted: it is made anew when it is gone"),
        });
    }
    match &live.site {
        Some(owner) if *owner == site => judge_own(namespace, live, &site),
        Some(owner) => refuse(format!(
            "namespace {name} belongs to Site {owner}: a namespace has one Site; name another in spec.namespaces"
        )),
        None if live.adopt.as_ref() == Some(&site) => {
            Ok(vec![Effect::AdoptNamespace(name.clone()), Effect::CreateAccount(name.clone())])
        }
        None => refuse(format!(
            "namespace {name} exists and did not consent: kubectl annotate namespace {name} {}={site}",
            names::ANNOTATION_ADOPT
        )),
    }
}

fn judge_own(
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
                    "namespace {name} is labelled as one of Site {owner} now: kubectl label --overwrite namespace {name} {}={site}",
                    names::LABEL_SITE
                ),
            });
        }
        // The guard knows the namespace by it.
        None => return Ok(vec![Effect::AdoptNamespace(name.clone())]),
    }
    match &namespace.account {
        Account::There(_) => Ok(vec![]),
        Account::Missing => Ok(vec![Effect::CreateAccount(name.clone())]),
        Account::Unbound => Ok(vec![Effect::BindAccount(name.clone())]),
        Account::WrongRole(role) => Err(Problem {
            reason: Reason::AccountChanged,
            message: format!(
                "the RoleBinding {account} in namespace {name} is to {role}, not to ClusterRole {account}: kubectl delete rolebinding {account} -n {name}; it is made again at once",
                account = names::APP_ACCOUNT
            ),
        }),
    }
}

fn record(facts: &Facts, namespace: &NamespaceFacts) -> Option<NamespaceRef> {
    match recorded(facts, &namespace.name) {
        // Until there is another one, it stays known.
        Some(before) if begins_empty(facts, namespace) => {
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
