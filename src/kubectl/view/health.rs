//! The checks of `doctor`, which find problems that would prevent a deletion, backup or restore.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use kube::ResourceExt;

use super::finding::{Finding, Health, MAX_LISTED, bad, good, warning};
use super::reader::Reader;
use super::volumes::{self, Storage};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::runtime::failures::Summary;
use crate::guard::{GuardKind, Mode, objects};
use crate::kinds::format::{counted, listed};
use crate::kinds::{
    Backup, BackupStatus, ClaimContent, ClaimRule, Condition, ConditionStatus, ConditionType,
    Conditions as _, DeletionPolicy, Reason, RestoreDrill, Site, Time, names,
};

/// The operator is considered down if its Lease is not renewed for this many seconds.
const LEASE_TIMEOUT_SECONDS: i64 = 30;
/// The maximum age of the last successful drill, in seconds: a month plus a margin for holidays.
const MAX_DRILL_AGE_SECONDS: i64 = 37 * 86_400;

#[derive(Debug, Default)]
pub struct Facts {
    /// The names of the guard's bindings. `None` if the user cannot list them.
    pub guard: Option<Vec<String>>,
    /// The leader. `None` if the user cannot read the Lease, and `Some(None)` if it was never held.
    pub operator: Option<Option<Operator>>,
    pub guard_mode: Option<Mode>,
    /// The Sites, apart from those that are retiring.
    pub sites: Vec<Site>,
    /// The names of the Sites that are retiring.
    pub retiring: Vec<String>,
    pub policies: Vec<DeletionPolicy>,
    pub backups: Vec<Backup>,
    pub drills: Vec<RestoreDrill>,
    pub storage: Storage,
}

#[derive(Clone, Debug)]
pub struct Operator {
    pub renewed: Time,
    pub version: Option<String>,
    /// Whether the operator gave up the Lease when it stopped.
    pub released: bool,
    /// What keeps failing. `None` if its release does not report that.
    pub failures: Option<Vec<Summary>>,
}

impl Operator {
    pub fn of(lease: &Lease) -> Option<Self> {
        let spec = lease.spec.as_ref()?;
        Some(Self {
            renewed: (&meta::Time(spec.renew_time.as_ref()?.0)).into(),
            version: lease.labels().get(names::LABEL_VERSION).cloned(),
            failures: super::failures::reported(lease),
            released: spec.holder_identity.as_deref().is_none_or(str::is_empty),
        })
    }

    pub fn is_down(&self, now: Time) -> bool {
        self.released || now.seconds_since(self.renewed) > LEASE_TIMEOUT_SECONDS
    }
}

pub fn findings(facts: &Facts, reader: &Reader) -> Vec<Finding> {
    let mut all = vec![operator(facts, reader), guard(facts)];
    all.extend([failing_backups(facts), backups(facts), encryption(facts), signatures(facts)]);
    all.extend(volume_protection(facts));
    all.push(drills(facts, reader));
    all.extend(protection(facts));
    all.extend(retiring(facts));
    all.extend(policy_readiness(facts));
    all
}

fn retiring(facts: &Facts) -> Option<Finding> {
    let first = facts.retiring.first()?;
    let names = listed(&facts.retiring, MAX_LISTED);
    Some(warning(
        format!("these Sites will retire, because their namespaces were deleted: {names}"),
        &format!(
            "If that was a mistake, run `kubectl reprieve explain site/{first}` for the undo command"
        ),
    ))
}

fn unknown(what: &str) -> Finding {
    let remedy = Some("Ask a cluster administrator to run this check.".to_owned());
    Finding {
        health: Health::Unknown,
        summary: format!("unknown {what}: you may lack the permission to check"),
        remedy,
    }
}

fn no_evidence(what: impl std::fmt::Display) -> Finding {
    let remedy = Some("Take a backup: kubectl reprieve backup ID".to_owned());
    Finding { health: Health::Unknown, summary: format!("unknown {what}"), remedy }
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
            "whose backup lacks much of an earlier backup",
            "loss-detected",
        ),
        (with(ConditionType::DataRestored, None), "with missing PVC data", "data-missing"),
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
            let what =
                format!("{} {what}: {}", counted(names.len(), "Site"), listed(names, MAX_LISTED));
            bad(
                what,
                &format!(
                    "Run `kubectl reprieve explain site/{}`, and see docs/runbooks/{runbook}.md",
                    names[0]
                ),
            )
        });
    let mut all: Vec<Finding> = problems.collect();
    let unreadable = facts.backups.iter().filter(|backup| backup.damage().is_some());
    let unreadable: Vec<String> = unreadable.map(ResourceExt::name_any).collect();
    if let Some(first) = unreadable.first() {
        let what = format!(
            "{} cannot be restored: {}",
            counted(unreadable.len(), "Backup"),
            listed(&unreadable, MAX_LISTED)
        );
        all.push(bad(what, &format!("Run `kubectl reprieve backup show {first}`")));
    }
    let unchecked = facts.sites.len() - with(current, None).len();
    if all.is_empty() && unchecked > 0 {
        let what = format!(
            "unknown whether backups are current: {} not checked",
            counted(unchecked, "Site")
        );
        let remedy = Some(
            "Sites are not checked while they are held or being restored. Run `kubectl get sites`"
                .to_owned(),
        );
        all.push(Finding { health: Health::Unknown, summary: what, remedy });
    } else if all.is_empty() {
        all.push(good("every Site has a backup schedule, and no backup is overdue"));
    }
    all
}

/// Returns the newest matching Backup of each existing Site.
fn newest_per_site(facts: &Facts, wanted: impl Fn(&Backup) -> bool) -> BTreeMap<String, &Backup> {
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
    let remedy =
        "Run `kubectl get pods -n reprieve-system`, and see docs/runbooks/operator-down.md";
    let Some(lease) = &facts.operator else { return unknown("whether the operator is running") };
    let Some(operator @ Operator { renewed, version, .. }) = lease else {
        return bad("the operator has never run in this cluster", remedy);
    };
    if operator.is_down(reader.now) {
        return bad(format!("the operator has been down since {}", reader.time(*renewed)), remedy);
    }
    let (plugin, version) = (env!("CARGO_PKG_VERSION"), version.as_deref().unwrap_or("unknown"));
    if let Err(error) = crate::cli::version::compare(version) {
        return warning(format!("the operator is running: version {version}"), &error.to_string());
    }
    let plugin_version =
        if version == plugin { String::new() } else { format!(", plugin version {plugin}") };
    good(format!("the operator is running: version {version}{plugin_version}"))
}

fn guard(facts: &Facts) -> Finding {
    let Some(live) = &facts.guard else { return unknown("whether the guard is installed") };
    let wanted = bindings();
    let missing: Vec<String> = wanted.iter().filter(|name| !live.contains(name)).cloned().collect();
    if missing.is_empty() && facts.guard_mode == Some(Mode::Warn) {
        return warning(
            "the guard is in the mode Warn, so the namespaces of Sites can be deleted, and nothing is purged",
            "To require approvals, set the chart value guard.mode to Enforce. See docs/deletion.md#the-mode-warn",
        );
    }
    if missing.is_empty() {
        return good(format!(
            "the guard is installed with {}, in the mode Enforce",
            counted(wanted.len(), "policy")
        ));
    }
    bad(
        format!("the guard is missing the bindings {}", listed(&missing, MAX_LISTED)),
        "Reinstall the guard. Without it, `kubectl delete site` is not blocked. See \
         docs/runbooks/guard-missing.md",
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
            "every Site has a verified backup ({})",
            counted(facts.sites.len(), "Site")
        ));
    }
    bad(
        format!(
            "{} without a verified backup: {}",
            counted(names.len(), "Site"),
            listed(&names, MAX_LISTED)
        ),
        "Run `kubectl reprieve backup ID`, and give each Site a backup schedule. See \
         docs/backups.md",
    )
}

/// Checks for failing backups, which also reveal an unreachable backup store.
fn failing_backups(facts: &Facts) -> Finding {
    let failing = |site: &Site| -> Option<(String, Condition)> {
        let condition = site.status.as_ref()?.conditions.get(ConditionType::BackupScheduled)?;
        (condition.reason == "BackupFailed").then(|| (site.name_any(), condition.clone()))
    };
    let stalled = |backup: &Backup| -> Option<(String, Condition)> {
        let conditions = &backup.status.as_ref()?.conditions;
        let condition = conditions
            .get(ConditionType::Reconciled)
            .or(conditions.get(ConditionType::Succeeded))?;
        let fails = !backup.has_ended() && condition.status == ConditionStatus::False;
        fails.then(|| (backup.spec.site_ref.name.clone(), condition.clone()))
    };
    let sites = facts.sites.iter().filter_map(failing);
    let failed =
        newest_per_site(facts, Backup::has_ended).into_iter().filter_map(|(site, backup)| {
            Some((site, backup.status.as_ref()?.conditions.get(ConditionType::Stalled)?.clone()))
        });
    let failing: BTreeMap<_, _> =
        failed.chain(sites).chain(facts.backups.iter().filter_map(stalled)).collect();
    let Some(first) = failing.values().next() else { return good("no backups are failing") };
    let names: Vec<String> = failing.keys().cloned().collect();
    bad(
        format!("backups are failing for {}: {}", listed(&names, MAX_LISTED), first.message),
        "docs/runbooks/backups-failing.md",
    )
}

/// Returns the newest verified Backup, which reflects the operator's current configuration.
fn newest(facts: &Facts) -> Option<&BackupStatus> {
    let all = facts.backups.iter().filter(|backup| backup.is_verified());
    all.filter_map(|backup| backup.status.as_ref()).max_by_key(|status| status.completion_time)
}

fn encryption(facts: &Facts) -> Finding {
    match newest(facts) {
        None => no_evidence(
            "whether backups are encrypted: this cluster has no verified Backup object yet",
        ),
        Some(status) if status.conditions.is_true(ConditionType::Encrypted) => {
            good("backups are encrypted")
        }
        Some(_) => bad(
            "backups are not encrypted, so anyone who can read the backup store can read tenant \
             Secrets",
            "Configure an encryption key for the operator. See docs/install.md",
        ),
    }
}

fn signatures(facts: &Facts) -> Finding {
    match newest(facts) {
        None => no_evidence(
            "whether backups are signed: this cluster has no verified Backup object yet",
        ),
        Some(BackupStatus { signed_by: Some(key), .. }) => {
            good(format!("backups are signed with the key {key}"))
        }
        Some(_) => bad(
            "backups are not signed, so anyone who can write to the backup store can change what \
             a restore creates",
            "Configure a signing key for the operator, and sign the existing archives with \
             `reprieve sign`. See docs/reference/store.md",
        ),
    }
}

/// Checks the PVCs of each Site's newest backup, and those that were bound since.
fn volume_protection(facts: &Facts) -> [Finding; 2] {
    let newest = newest_per_site(facts, |it| it.is_verified() && it.safety_of().is_none());
    let mut bound: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for (claim, volume) in &facts.storage.volumes {
        // The bin leaves out ephemeral volumes, which a volume alone does not reveal.
        if volume.is_retained {
            bound.entry(split_claim(claim).0).or_default().push(claim);
        }
    }

    let mut all = vec![];
    for site in &facts.sites {
        let backup = newest.get(&site.name_any()).copied();
        // A restored Site has backups that this cluster has no object for.
        if backup.is_none() && site.status.iter().any(|it| it.last_restore.is_some()) {
            continue;
        }
        let recorded = backup.iter().flat_map(|it| &it.status).flat_map(|it| &it.volumes);
        let mut claims: BTreeSet<&String> = recorded.map(|it| &it.claim).collect();
        for namespace in site.namespace_names() {
            claims.extend(bound.get(namespace.as_str()).into_iter().flatten());
        }

        claims.retain(|claim| {
            let (namespace, name) = split_claim(claim);
            let content = ClaimRule::content_of(&site.spec.claims, namespace, name);
            content.is_none_or(|it| it == ClaimContent::Data) && facts.storage.may_be_bound(claim)
        });
        all.extend(claims.into_iter().map(|claim| facts.storage.survival(claim, backup)));
    }

    let unchecked = facts.sites.len() - newest.len();
    let mut findings = volumes::findings(&all);
    for (finding, event) in findings.iter_mut().zip(["a deletion", "the loss of their disks"]) {
        if finding.health == Health::Good && unchecked > 0 {
            let sites = counted(unchecked, "Site");
            *finding = no_evidence(format!(
                "whether volumes survive {event}: {sites} without a verified Backup object"
            ));
        }
    }
    findings
}

fn drills(facts: &Facts, reader: &Reader) -> Finding {
    let last = |drill: &RestoreDrill| drill.status.as_ref()?.last_success_time;
    match facts.drills.iter().filter_map(last).max() {
        Some(time) if reader.now.seconds_since(time) <= MAX_DRILL_AGE_SECONDS => {
            good(format!("the last successful restore drill was {}", reader.ago(time)))
        }
        Some(time) => bad(
            format!("the last successful restore drill is too old: {}", reader.ago(time)),
            "Run `kubectl reprieve drill`, and check why recent drills failed or did not run",
        ),
        None => bad("no restore drill has succeeded yet", "Run `kubectl reprieve drill`"),
    }
}

fn policy_readiness(facts: &Facts) -> Vec<Finding> {
    let check = |policy: &DeletionPolicy| {
        let status = policy.status.clone().unwrap_or_default();
        let name = policy.name_any();
        match status.conditions.get(ConditionType::Ready) {
            Some(ready) if ready.reason == Reason::NotConfigured.as_str() => warning(
                format!("DeletionPolicy {name}: {}", ready.message),
                "Backups and undo work without it. See docs/deletion.md#connect-alertmanager",
            ),
            Some(ready) if status.conditions.is_true(ConditionType::Ready) => {
                good(format!("DeletionPolicy {name}: {}", ready.message))
            }
            Some(ready) => bad(
                format!("DeletionPolicy {name}: {}", ready.message),
                "Nothing under this policy can be purged until this is fixed. See \
                 docs/deletion.md#connect-alertmanager",
            ),
            None => Finding {
                health: Health::Unknown,
                summary: format!(
                    "unknown whether DeletionPolicy {name} is ready: it has no status yet"
                ),
                remedy: Some("Run `kubectl get pods -n reprieve-system`".to_owned()),
            },
        }
    };
    let mut findings: Vec<Finding> = facts.policies.iter().map(check).collect();
    let is_default = |name: &str| name == names::DEFAULT_POLICY;
    if facts.sites.iter().any(|site| is_default(&site.spec.policy_ref.name))
        && !facts.policies.iter().any(|policy| is_default(&policy.name_any()))
    {
        findings.push(bad(
            "Sites use the built-in policy, which has no Alertmanager, so they cannot be deleted",
            "Create a DeletionPolicy named default with spec.alerts. See docs/deletion.md#connect-alertmanager",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn problems_have_fixes_and_unreadable_state_is_unknown() {
        let reader = Reader::for_test("2026-12-21T12:00:00Z", None);
        let nothing = findings(&Facts::default(), &reader);
        let health: Vec<Health> = nothing.iter().map(|finding| finding.health).collect();
        use Health::{Bad, Good, Unknown};
        assert_eq!(health, [Unknown, Unknown, Good, Good, Unknown, Unknown, Good, Good, Bad, Good]);
        assert!(nothing.iter().all(|f| (f.health == Good) == f.remedy.is_none()), "{nothing:?}");

        let renewed = serde_json::from_value(json!("2026-12-21T11:59:50Z")).expect("a time");
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"id": "a", "tenant": {"name": "A"}}, "status": {"conditions": [{"type": "BackupScheduled", "status": "False", "reason": "BackupFailed", "message": "store unavailable", "lastTransitionTime": "2026-12-21T09:00:00Z"}]}});
        let facts = Facts {
            guard: Some(bindings().split_off(1)),
            operator: Some(Some(Operator {
                renewed,
                version: Some("0.0.9".to_owned()),
                released: false,
                failures: None,
            })),
            sites: vec![serde_json::from_value(site).expect("a Site")],
            ..Facts::default()
        };
        let found = findings(&facts, &reader);
        let health: Vec<Health> = found.iter().map(|finding| finding.health).collect();
        assert_eq!(
            health,
            [Unknown, Bad, Bad, Bad, Unknown, Unknown, Unknown, Unknown, Bad, Unknown, Bad]
        );
        assert!(found[0].remedy.as_ref().unwrap().contains(env!("CARGO_PKG_VERSION")));
        let binding = bindings().remove(0);
        for (index, fact) in [
            (0, "0.0.9"),
            (1, binding.as_str()),
            (2, "acme"),
            (2, "store unavailable"),
            (3, "acme"),
        ] {
            assert!(found[index].summary.contains(fact), "{fact}: {found:?}");
        }
    }
}
