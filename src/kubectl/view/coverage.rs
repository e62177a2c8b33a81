//! The `doctor` check for volumes that no Site protects.

use std::collections::BTreeSet;

use super::finding::{Finding, MAX_LISTED, good, warning};
use super::health::Facts;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::format::{counted, listed};
use crate::kinds::{check, names};

/// It is only a warning, because a cluster usually has volumes that belong to no tenant.
pub fn finding(facts: &Facts) -> Finding {
    if !facts.storage.has_volumes {
        return warning(
            "unknown whether every namespace with PVCs belongs to a Site",
            "Run this check with the role reprieve-viewer, which may list PersistentVolumes",
        );
    }

    let mut outside: BTreeSet<&str> =
        facts.storage.volumes.keys().map(|claim| split_claim(claim).0).collect();
    for owned in facts.sites.iter().flat_map(|site| &site.status).flat_map(|it| &it.namespaces) {
        outside.remove(owned.name.as_str());
    }
    outside.retain(|name| {
        !names::is_system_namespace(name)
            && !is_of_drill(name)
            && !name.starts_with(check::NAME_PREFIX)
    });
    if outside.is_empty() {
        return good("every namespace with PVCs belongs to a Site, apart from system namespaces");
    }

    let outside: Vec<String> = outside.into_iter().map(str::to_owned).collect();
    let summary = format!(
        "no Site protects the PVCs of {}: {}",
        counted(outside.len(), "namespace"),
        listed(&outside, MAX_LISTED)
    );
    warning(summary, "Run `kubectl reprieve adopt -l SELECTOR --auto`. See docs/adopt.md")
}

/// Recognizes a drill's scratch namespace by its name, because a viewer cannot read its labels.
fn is_of_drill(namespace: &str) -> bool {
    let digest = namespace.strip_prefix("drill-").and_then(|rest| rest.get(..10));
    digest.is_some_and(|digest| digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
