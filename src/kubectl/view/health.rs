//! What would keep Reprieve from its work on the day when it is needed.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use super::reader::Reader;
use crate::api::words::{counted, listed};
use crate::api::{
    Backup, BackupStatus, ClaimContent, ClaimRule, Condition, ConditionStatus, ConditionType,
    Conditions as _, DeletionPolicy, Protection, Reason, RestoreDrill, Site, Time,
};
use crate::guard::{GuardKind, objects};

/// How many names stand on a line.
const NAMED: usize = 5;
/// Seconds after which a lease that nobody has renewed says that no operator works.
const LEASE: i64 = 30;
/// Seconds within which a drill must have succeeded: a month, and some days for holidays.
const DRILL: i64 = 37 * 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Good,
    Bad,
    /// The reader may not see it, or there is no evidence.
    Unknown,
}

#[derive(Debug)]
pub struct Finding {
    pub health: Health,
    pub what: String,
    pub remedy: Option<String>,
}

#[derive(Debug, Default)]
pub struct Facts {
    /// The bindings of the guard's policies. None: the reader may not see them.
    pub guard: Option<Vec<String>>,
    /// Who holds the lease. None: the reader may not see it, or nobody has ever held it.
    pub operator: Option<Option<Operator>>,
    pub sites: Vec<Site>,
    pub policies: Vec<DeletionPolicy>,
    pub backups: Vec<Backup>,
    pub drills: Vec<RestoreDrill>,
}

#[derive(Clone, Debug)]
pub struct Operator {
    pub renewed: Time,
    pub version: Option<String>,
}

pub fn findings(facts: &Facts, reader: &Reader) -> Vec<Finding> {
    let mut all = vec![operator(facts, reader), guard(facts)];
    all.extend([schedules(facts), backups(facts), encryption(facts), signatures(facts)]);
    all.extend([disks(facts), drills(facts, reader)]);
    all.extend(protection(facts));
    all.extend(policies_in_force(facts));
    all
}

fn good(what: impl Into<String>) -> Finding {
    Finding { health: Health::Good, what: what.into(), remedy: None }
}

fn bad(what: impl Into<String>, remedy: &str) -> Finding {
    Finding { health: Health::Bad, what: what.into(), remedy: Some(remedy.to_owned()) }
}

fn unknown(what: &str) -> Finding {
    let remedy = Some("Ask somebody who administers the cluster.".to_owned());
    Finding { health: Health::Unknown, what: format!("{what}: you may not see that"), remedy }
}

fn no_evidence(what: impl std::fmt::Display) -> Finding {
    let remedy = Some("Take a backup: kubectl reprieve backup ID".to_owned());
    Finding { health: Health::Unknown, what: format!("unknown {what}"), remedy }
}

/// One finding for each condition by which a Site reports that its data is at risk.
fn protection(facts: &Facts) -> Vec<Finding> {
    let with = |type_, reason: Option<Reason>| -> Vec<String> {
        let has = |site: &&Site| {
            let condition = site.status.as_ref().and_then(|status| status.conditions.get(type_));
            condition.is_some_and(|it| reason.is_none_or(|reason| it.reason == reason.as_str()))
        };
        facts.sites.iter().filter(has).map(ResourceExt::name_any).collect()
    };
    let current = ConditionType::BackupCurrent;
    let problems = [
        (with(current, Some(Reason::BackupOverdue)), "with an overdue backup", "backups-overdue"),
        (
            with(current, Some(Reason::NoSchedule)),
            "without a valid backup schedule",
            "backups-overdue",
        ),
        (
            with(ConditionType::BackupScheduled, Some(Reason::Suspended)),
            "with a suspended schedule",
            "backups-overdue",
        ),
        (
            with(ConditionType::LossDetected, None),
            "whose backup lacks much of an earlier one",
            "loss-detected",
        ),
        (with(ConditionType::DataRestored, None), "without the data of a PVC", "data-missing"),
        (
            with(ConditionType::Ready, Some(Reason::PolicyNotFound)),
            "whose policy does not exist, so its maximum backup age is unknown",
            "backups-overdue",
        ),
        (
            with(ConditionType::Ready, Some(Reason::NamespaceLost)),
            "with a lost namespace",
            "backups-overdue",
        ),
        (
            with(ConditionType::Ready, Some(Reason::RestoreStopped)),
            "whose restore has stopped",
            "backups-overdue",
        ),
    ];
    let problems =
        problems.iter().filter(|(names, ..)| !names.is_empty()).map(|(names, what, runbook)| {
            let what = format!("{} {what}: {}", counted(names.len(), "Site"), listed(names, NAMED));
            bad(
                what,
                &format!(
                    "kubectl reprieve explain site/{}, and docs/runbooks/{runbook}.md",
                    names[0]
                ),
            )
        });
    let mut all: Vec<Finding> = problems.collect();
    let unreadable = facts.backups.iter().filter(|backup| {
        let verified =
            backup.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Verified));
        verified.is_some_and(|it| it.reason == Reason::ArchiveInvalid.as_str())
    });
    let unreadable: Vec<String> = unreadable.map(ResourceExt::name_any).collect();
    if let Some(first) = unreadable.first() {
        let what = format!(
            "{} cannot be restored: {}",
            counted(unreadable.len(), "Backup"),
            listed(&unreadable, NAMED)
        );
        all.push(bad(what, &format!("kubectl reprieve backup show {first}")));
    }
    let unchecked = facts.sites.len() - with(current, None).len();
    if all.is_empty() && unchecked > 0 {
        let what = format!(
            "unknown whether backups are current: {} not checked",
            counted(unchecked, "Site")
        );
        let remedy = Some(
            "A Site is not checked while it is held or restored: kubectl get sites".to_owned(),
        );
        all.push(Finding { health: Health::Unknown, what, remedy });
    } else if all.is_empty() {
        all.push(good("every Site has a backup schedule, and no backup is overdue"));
    }
    all
}

/// The newest completed Backup of each Site that exists.
fn newest_of_each(facts: &Facts, wanted: impl Fn(&Backup) -> bool) -> BTreeMap<String, &Backup> {
    let sites: BTreeSet<String> = facts.sites.iter().map(ResourceExt::name_any).collect();
    let mut all: Vec<&Backup> = facts
        .backups
        .iter()
        .filter(|it| wanted(it) && sites.contains(&it.spec.site_ref.name))
        .collect();
    all.sort_by_key(|backup| backup.status.as_ref().and_then(|status| status.completion_time));
    all.into_iter().map(|backup| (backup.spec.site_ref.name.clone(), backup)).collect()
}

fn operator(facts: &Facts, reader: &Reader) -> Finding {
    let remedy = "kubectl get pods -n reprieve-system, and docs/runbooks/operator-down.md";
    let Some(lease) = &facts.operator else { return unknown("whether an operator works") };
    let Some(Operator { renewed, version }) = lease else {
        return bad("no operator has ever worked here", remedy);
    };
    if reader.now.seconds_since(*renewed) > LEASE {
        return bad(format!("no operator works since {}", reader.time(*renewed)), remedy);
    }
    let (own, version) = (env!("CARGO_PKG_VERSION"), version.as_deref().unwrap_or("unknown"));
    let this = if version == own { String::new() } else { format!(", and this plugin is {own}") };
    good(format!("an operator works: version {version}{this}"))
}

fn guard(facts: &Facts) -> Finding {
    let Some(live) = &facts.guard else { return unknown("whether the guard is in force") };
    let wanted = bindings();
    let missing: Vec<String> = wanted.iter().filter(|name| !live.contains(name)).cloned().collect();
    if missing.is_empty() {
        return good(format!("the guard is there, with {}", counted(wanted.len(), "policy")));
    }
    bad(
        format!("the guard lacks {}", listed(&missing, NAMED)),
        "Install it again: without it `kubectl delete site` deletes a site (docs/runbooks/guard-missing.md).",
    )
}

fn bindings() -> Vec<String> {
    let objects = objects().into_iter();
    let bindings = objects.filter(|o| o.kind == GuardKind::ValidatingAdmissionPolicyBinding);
    bindings.map(|object| object.name).collect()
}

fn backups(facts: &Facts) -> Finding {
    let without =
        |site: &&Site| site.status.as_ref().is_none_or(|status| status.last_backup.is_none());
    let names: Vec<String> =
        facts.sites.iter().filter(without).map(|site| site.name_any()).collect();
    if names.is_empty() {
        return good(format!(
            "each of {} has a verified backup",
            counted(facts.sites.len(), "Site")
        ));
    }
    bad(
        format!(
            "{} without a verified backup: {}",
            counted(names.len(), "Site"),
            listed(&names, NAMED)
        ),
        "Give them `spec.backup.schedule`, or back them up now: kubectl reprieve backup ID",
    )
}

/// What keeps the operator from its store is told by the Backups that it cannot make.
fn schedules(facts: &Facts) -> Finding {
    let failing = |site: &Site| -> Option<(String, Condition)> {
        let condition = site.status.as_ref()?.conditions.get(ConditionType::BackupScheduled)?;
        (condition.reason == "BackupFailed").then(|| (site.name_any(), condition.clone()))
    };
    let stalled = |backup: &Backup| -> Option<(String, Condition)> {
        let condition = backup.status.as_ref()?.conditions.get(ConditionType::Succeeded)?;
        let fails = !backup.has_ended() && condition.status == ConditionStatus::False;
        fails.then(|| (backup.spec.site_ref.name.clone(), condition.clone()))
    };
    let sites = facts.sites.iter().filter_map(failing);
    let given_up =
        newest_of_each(facts, Backup::has_ended).into_iter().filter_map(|(site, backup)| {
            Some((site, backup.status.as_ref()?.conditions.get(ConditionType::Stalled)?.clone()))
        });
    let failing: BTreeMap<_, _> =
        given_up.chain(sites).chain(facts.backups.iter().filter_map(stalled)).collect();
    let Some(first) = failing.values().next() else { return good("no backup fails") };
    let names: Vec<String> = failing.keys().cloned().collect();
    bad(
        format!("backups fail, of {}: {}", listed(&names, NAMED), first.message),
        "docs/runbooks/backups-failing.md",
    )
}

/// The newest that was made speaks for the operator as it runs now.
fn newest(facts: &Facts) -> Option<&BackupStatus> {
    let all = facts.backups.iter().filter(|backup| backup.is_verified());
    all.filter_map(|backup| backup.status.as_ref()).max_by_key(|status| status.completion_time)
}

fn encryption(facts: &Facts) -> Finding {
    match newest(facts) {
        None => no_evidence("whether backups are encrypted: there is no verified Backup"),
        Some(status) if status.conditions.is_true(ConditionType::Encrypted) => {
            good("backups are encrypted")
        }
        Some(_) => bad(
            "backups are not encrypted: Secrets of tenants lie readable in the store",
            "Give the operator a key: docs/install.md, \"Encrypt backups\"",
        ),
    }
}

fn signatures(facts: &Facts) -> Finding {
    match newest(facts) {
        None => no_evidence("whether backups are signed: there is no verified Backup"),
        Some(BackupStatus { signed_by: Some(key), .. }) => {
            good(format!("backups are signed, with the key {key}"))
        }
        Some(_) => bad(
            "backups are not signed: whoever can write to the store can change what a restore creates",
            "Give the operator a signing key, and sign the existing archives with `reprieve sign`: docs/archive-format.md, \"Signatures\"",
        ),
    }
}

fn disks(facts: &Facts) -> Finding {
    let newest = newest_of_each(facts, Backup::is_verified);
    let is_exposed = |site: &&Site| {
        let status = newest.get(&site.name_any()).and_then(|backup| backup.status.as_ref());
        status.iter().flat_map(|status| &status.volumes).any(|volume| {
            let (namespace, name) = volume.claim.split_once('/').unwrap_or_default();
            let content = ClaimRule::content_of(&site.spec.claims, namespace, name);
            volume.protection == Protection::None
                && content.is_none_or(|it| it == ClaimContent::Data)
        })
    };
    let names: Vec<String> =
        facts.sites.iter().filter(is_exposed).map(ResourceExt::name_any).collect();
    if names.is_empty() {
        return match facts.sites.len() - newest.len() {
            0 => good(
                "every volume in the newest Backups is retained or has a snapshot; the store has no volume data",
            ),
            n => no_evidence(format!(
                "whether volumes are protected: {} without a verified Backup object",
                counted(n, "Site")
            )),
        };
    }
    bad(
        format!("disks that go with their claims, of {}", listed(&names, NAMED)),
        "Set their volumes to Retain, or take CSI snapshots: docs/backups.md",
    )
}

fn drills(facts: &Facts, reader: &Reader) -> Finding {
    let last = |drill: &RestoreDrill| drill.status.as_ref()?.last_success_time;
    match facts.drills.iter().filter_map(last).max() {
        Some(time) if reader.now.seconds_since(time) <= DRILL => {
            good(format!("restores were proved {}", reader.ago(time)))
        }
        Some(time) => bad(
            format!("restores were last proved {}", reader.ago(time)),
            "Run a drill, and see why the last ones failed: kubectl reprieve drill",
        ),
        None => bad(
            "no drill has ever proved that backups can be restored",
            "Run one: kubectl reprieve drill",
        ),
    }
}

fn policies_in_force(facts: &Facts) -> Vec<Finding> {
    let told = |policy: &DeletionPolicy| {
        let status = policy.status.clone().unwrap_or_default();
        let name = policy.name_any();
        match status.conditions.get(ConditionType::Ready) {
            Some(ready) if status.conditions.is_true(ConditionType::Ready) => {
                good(format!("DeletionPolicy {name}: {}", ready.message))
            }
            Some(ready) => bad(
                format!("DeletionPolicy {name}: {}", ready.message),
                "Nothing under it can be purged until that is so: docs/operating.md, \"Alerts\"",
            ),
            None => unknown(&format!("whether DeletionPolicy {name} is in force")),
        }
    };
    facts.policies.iter().map(told).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_bad_has_a_remedy_and_what_nobody_may_see_is_not_good() {
        let reader = Reader::of_test("2026-12-21T12:00:00Z", None);
        let nothing = findings(&Facts::default(), &reader);
        let health: Vec<Health> = nothing.iter().map(|finding| finding.health).collect();
        use Health::{Bad, Good, Unknown};
        assert_eq!(health, [Unknown, Unknown, Good, Good, Unknown, Unknown, Good, Bad, Good]);
        assert!(nothing.iter().all(|f| (f.health == Good) == f.remedy.is_none()), "{nothing:?}");

        let renewed = serde_json::from_value(json!("2026-12-21T11:59:50Z")).expect("a time");
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"id": "a", "tenant": {"name": "A"}}, "status": {"conditions": [{"type": "BackupScheduled", "status": "False", "reason": "BackupFailed", "message": "the store is away", "lastTransitionTime": "2026-12-21T09:00:00Z"}]}});
        let facts = Facts {
            guard: Some(bindings().split_off(1)),
            operator: Some(Some(Operator { renewed, version: Some("0.0.9".to_owned()) })),
            sites: vec![serde_json::from_value(site).expect("a Site")],
            ..Facts::default()
        };
        let found = findings(&facts, &reader);
        let health: Vec<Health> = found.iter().map(|finding| finding.health).collect();
        assert_eq!(health, [Good, Bad, Bad, Bad, Unknown, Unknown, Unknown, Bad, Unknown]);
        assert!(found[0].what.contains("version 0.0.9, and this plugin is "), "{found:?}");
        assert!(found[1].what.contains(&bindings()[0]), "{found:?}");
        assert_eq!(found[2].what, "backups fail, of acme: the store is away");
        assert!(found[3].what.ends_with("backup: acme"), "{found:?}");
    }
}
