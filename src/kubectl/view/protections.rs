//! The findings of `doctor` about the recycle bin and the guard for CRDs. One that is off is no failure, because
//! somebody has chosen that.

use std::collections::BTreeSet;

use kube::ResourceExt as _;

use super::finding::{Finding, MAX_LISTED, bad, good, warning};
use super::health::Facts;
use crate::cli::text::printable;
use crate::cluster::runtime::failures::Summary;
use crate::guard::Mode;
use crate::kinds::format::listed;
use crate::kinds::{ConditionType, Conditions as _, Site, Time, names};

const RUNBOOK: &str = "See docs/runbooks/protection-failing.md";

pub fn findings(facts: &Facts, now: Time) -> [Finding; 2] {
    let operator = facts.operator.iter().flatten().find(|it| !it.is_down(now));
    let failures = operator.and_then(|it| it.failures.as_deref());
    [recycle_bin(facts, failures), crd_guard(facts, failures)]
}

/// Judges a protection that is on by the loops that provide it.
fn measured(failures: Option<&[Summary]>, is_on: &str, loops: &[&str]) -> Finding {
    let Some(failures) = failures else {
        let summary = format!("{is_on}, but no operator reports whether that works");
        return warning(summary, "Check that the operator runs, and has the version of the plugin");
    };
    match failures.iter().find(|it| loops.contains(&it.controller.as_str())) {
        Some(failure) => {
            bad(format!("{is_on}, but the {} controller is failing", failure.controller), RUNBOOK)
        }
        None => good(is_on),
    }
}

fn recycle_bin(facts: &Facts, failures: Option<&[Summary]>) -> Finding {
    let shortfall = |site: &Site| {
        let condition = site.status.as_ref()?.conditions.get(ConditionType::Protected)?;
        Some((site.name_any(), printable(&condition.message).to_string()))
    };
    let (sites, messages): (Vec<_>, Vec<_>) = facts.sites.iter().filter_map(shortfall).unzip();
    if let Some(first) = messages.first() {
        let sites = listed(&sites, MAX_LISTED);
        return bad(format!("the recycle bin does not protect {sites}: {first}"), RUNBOOK);
    }

    let used = BTreeSet::from_iter(facts.sites.iter().map(|it| &it.spec.policy_ref.name));
    let off = facts.policies.iter().filter(|it| it.spec.bin().is_none()).map(|it| it.name_any());
    let off = Vec::from_iter(off.filter(|name| used.contains(name)));
    if off.is_empty() {
        let loops = ["bin", "journal", "journal-position", "journal-watches"];
        return measured(failures, "the recycle bin is on for every Site", &loops);
    }

    let summary = format!(
        "the recycle bin is off in DeletionPolicy {}, so deleting a PVC may destroy its disk",
        listed(&off, MAX_LISTED)
    );
    let remedy = "Remove spec.recycleBin.keepSeconds from each policy. See docs/reference/retention.md#recycle-bin";
    match facts.guard_mode {
        // Only the bin can reverse the deletions that this mode allows.
        Some(Mode::Warn) => bad(summary, remedy),
        _ => warning(summary, remedy),
    }
}

fn crd_guard(facts: &Facts, failures: Option<&[Summary]>) -> Finding {
    let policy = facts.policies.iter().find(|it| it.name_any() == names::DEFAULT_POLICY);
    if policy.is_none_or(|it| it.spec.protect_crds) {
        return measured(failures, "protectCrds is on", &["crd-guard", "inventory"]);
    }
    warning(
        "protectCrds is off, so deleting a CRD deletes its objects in all Sites".to_owned(),
        "Remove spec.protectCrds from the policy default. See docs/gitops.md",
    )
}
