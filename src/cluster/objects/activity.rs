//! Decides what the operator may do with a Site by itself: back it up, or retire it. Pure.

use kube::ResourceExt;

use crate::kinds::{Condition, ConditionType, Conditions, Reason, Site, SiteState, names};

/// Returns why such backups are paused, as a phrase that follows "the Site".
pub fn not_active(site: &Site) -> Option<String> {
    let restore = site.annotations().get(names::ANNOTATION_RESTORE);
    if let Some(restore) = restore {
        return Some(format!("is being restored by Restore {restore}"));
    }
    if site.metadata.deletion_timestamp.is_some()
        || site.annotations().contains_key(names::ANNOTATION_RECREATE)
    {
        return Some("is being deleted or recreated".to_owned());
    }
    let status = site.status.as_ref();
    if let Some(deletion) = status.and_then(|s| s.deletion.as_ref()) {
        return Some(format!("is held by DeletionRequest {}", deletion.request_ref.name));
    }
    match status.and_then(|s| s.state) {
        Some(SiteState::Active) => None,
        Some(SiteState::Degraded) if has_its_namespaces(site) => None,
        Some(state) => Some(format!("is {state:?}")),
        None => Some("has not been reconciled yet".to_owned()),
    }
}

/// Returns whether a degraded Site still has its namespaces, so that a backup is useful.
fn has_its_namespaces(site: &Site) -> bool {
    let Some(status) = &site.status else { return false };
    let unsettled = [Reason::NamespaceLost, Reason::NamespaceTerminating, Reason::Progressing];
    let ready = status.conditions.get(ConditionType::Ready);
    !status.namespaces.is_empty()
        && ready.is_some_and(|ready| unsettled.iter().all(|reason| ready.reason != reason.as_str()))
}

/// Returns the condition `Retiring` of a Site.
pub fn retiring(site: &Site) -> Option<&Condition> {
    site.status.as_ref()?.conditions.get(ConditionType::Retiring)
}

/// Whether a Site has been without namespaces for the whole window of its recycle bin.
pub fn is_due_to_retire(site: &Site) -> bool {
    retiring(site).is_some_and(|it| it.reason == Reason::RetirementDue.as_str())
}
