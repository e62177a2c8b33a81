//! Determines which namespaces an existing Site has lost, and whether a restore may change the
//! Site. Pure.

pub mod adopted;
mod rules;
pub mod terminating;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;

use crate::kinds::{DeletionPhase, DeletionRequest, NamespaceRef, Reason, Site, names};
use crate::restore::archive::Plan;
use crate::restore::job::Job;

#[derive(Clone, Debug, PartialEq)]
pub enum NamespaceState {
    /// The namespace that the Site recorded still exists. Only its missing objects are restored.
    Present,
    /// The namespace is gone or was replaced by another of the same name. Its content is restored.
    Missing,
    Terminating(Box<Namespace>),
}

pub type NamespaceStates = BTreeMap<String, NamespaceState>;

/// Returns the namespaces that the Site had recorded before the restore, or `None` if it was lost
/// entirely. The restore saves them in `status.restore.before`, because restored namespaces are
/// later recorded as the Site's own.
pub fn recorded(site: &Site) -> Option<&Vec<NamespaceRef>> {
    let status = site.status.as_ref()?;
    if is_marked(site) {
        return status.restore.as_ref()?.before.as_ref();
    }
    Some(&status.namespaces).filter(|namespaces| !namespaces.is_empty())
}

/// Whether the Site has a record of its namespaces from before the restore. A Site that a GitOps
/// tool recreated has none until a restore annotates it.
pub fn existed_before(site: &Site) -> bool {
    recorded(site).is_some()
}

/// Whether the Site has served in this cluster.
pub fn is_in_service(site: &Site) -> bool {
    recorded(site).is_some_and(|all| !all.is_empty())
}

/// Returns the value for `status.restore.before`. For a Site without the restore annotation, this
/// is its recorded namespaces, or an empty list.
pub fn namespaces_before(site: &Site) -> Option<Vec<NamespaceRef>> {
    if is_marked(site) {
        return recorded(site).cloned();
    }
    Some(recorded(site).cloned().unwrap_or_default())
}

/// Returns why an existing Site without recorded namespaces must not be treated as a lost one.
pub fn why_not_restorable(site: &Site, namespaces: &[Option<Namespace>]) -> Option<&'static str> {
    let start_empty = site.annotations().get(names::ANNOTATION_START_EMPTY);
    if start_empty.is_some_and(|value| value == "true") {
        return Some("the Site has the annotation reprieve.dev/start-empty");
    }
    let own = |namespace: &Option<Namespace>| {
        namespace.as_ref().is_some_and(|live| {
            live.metadata.deletion_timestamp.is_none() && belongs_to(live, &site.name_any())
        })
    };
    namespaces.iter().all(own).then_some("the Site exists and has all its namespaces")
}

pub fn is_marked(site: &Site) -> bool {
    site.annotations().contains_key(names::ANNOTATION_RESTORE)
}

pub fn namespace_state(site: &Site, name: &str, live: Option<Namespace>) -> NamespaceState {
    let Some(live) = live else { return NamespaceState::Missing };
    if live.metadata.deletion_timestamp.is_some() {
        return NamespaceState::Terminating(Box::new(live));
    }
    let uid = live.uid();
    let same = |n: &NamespaceRef| n.name == name && Some(&n.uid) == uid.as_ref();
    if recorded(site).is_some_and(|all| all.iter().any(same)) {
        NamespaceState::Present
    } else {
        NamespaceState::Missing
    }
}

/// Returns the namespaces to which a plan writes.
pub fn used_by(plan: &Plan) -> Vec<String> {
    let all: BTreeSet<_> = plan.items().filter_map(|(key, _)| key.home()).collect();
    all.into_iter().cloned().collect()
}

pub fn surviving(states: &NamespaceStates) -> BTreeSet<String> {
    let kept = states.iter().filter(|(_, state)| **state == NamespaceState::Present);
    kept.map(|(name, _)| name.clone()).collect()
}

/// Returns why this Site cannot be restored from the job's backup, regardless of what it has lost.
pub fn refusal(site: &Site, job: &Job) -> Option<(Reason, String)> {
    let name = &job.site.name;
    if site.spec.id != job.site.id {
        let message = format!(
            "Site {name} exists with the ID {}, but the backup has the ID {}; a backup can only \
             be restored into its own site",
            site.spec.id, job.site.id
        );
        return Some((Reason::SiteLives, message));
    }
    let deletion = site.status.as_ref()?.deletion.as_ref()?;
    let request = &deletion.request_ref.name;
    let message = match deletion.phase {
        DeletionPhase::Held => format!(
            "the Site is held by DeletionRequest {request}; to keep the Site, {}, then create a \
             new Restore",
            DeletionRequest::how_to_cancel(request)
        ),
        DeletionPhase::Releasing => {
            format!("the Site is being released from Reprieve by DeletionRequest {request}")
        }
        DeletionPhase::Purging => format!(
            "the Site is being purged by DeletionRequest {request}; when the purge has ended, \
             restore it using source.deletionRequestRef.name: {request}, or run `kubectl reprieve restore request {request}`"
        ),
    };
    Some((Reason::EntityNotActive, message))
}

/// Returns the namespaces for the Site to record, in spec order. Restored namespaces get their new
/// UIDs. The others keep their old records, and so still count as lost.
pub fn namespaces_after(site: &Site, restored: &[NamespaceRef]) -> Vec<NamespaceRef> {
    let status = site.status.as_ref();
    // If `status.restore` is gone, an earlier attempt has already written the namespaces.
    let old = recorded(site).or(status.map(|status| &status.namespaces));
    let of = |all: &[NamespaceRef], name: &str| all.iter().find(|n| n.name == name).cloned();
    let names = site.namespace_names();
    let find = |name: &String| of(restored, name).or_else(|| of(old?, name));
    names.iter().filter_map(find).collect()
}

pub fn belongs_to(namespace: &Namespace, site: &str) -> bool {
    namespace.labels().get(names::LABEL_SITE).is_some_and(|owner| owner == site)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::fixtures;
    use serde_json::{Value, json};

    fn site(id: &str, status: Value) -> Site {
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme", "uid": "s"},
            "spec": {"id": id, "tenant": {"name": "Acme"}, "namespaces": ["acme", "acme-jobs"]}, "status": status,
        }))
        .unwrap()
    }

    fn namespace(metadata: Value) -> Namespace {
        let all = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        serde_json::from_value(all).unwrap()
    }

    #[test]
    fn classifies_namespaces() {
        let site = site("site-1", json!({"namespaces": [{"name": "acme", "uid": "n"}]}));
        let live = |uid: &str| Some(namespace(json!({"name": "acme", "uid": uid})));
        assert_eq!(namespace_state(&site, "acme", live("n")), NamespaceState::Present);
        assert_eq!(namespace_state(&site, "acme", live("other")), NamespaceState::Missing);
        assert_eq!(namespace_state(&site, "acme", None), NamespaceState::Missing);
        assert_eq!(namespace_state(&site, "acme-jobs", live("n")), NamespaceState::Missing);
        let terminating =
            json!({"name": "acme", "uid": "n", "deletionTimestamp": "2026-11-22T17:00:00Z"});
        let terminating = namespace(terminating);
        let state = namespace_state(&site, "acme", Some(terminating.clone()));
        assert_eq!(state, NamespaceState::Terminating(Box::new(terminating)));

        // During a restore, `status.restore.before` takes precedence over the recorded namespaces.
        let mut marked = site.clone();
        marked.metadata.annotations = Some([(names::ANNOTATION_RESTORE.into(), "r".into())].into());
        assert!(existed_before(&site) && !existed_before(&marked));
        assert_eq!(namespace_state(&marked, "acme", live("n")), NamespaceState::Missing);
        let restore = json!({"restoreRef": {"name": "r"}, "stage": "Queued", "objectsDone": 0, "objectsTotal": 0, "before": [{"name": "acme", "uid": "old"}]});
        let status = json!({"namespaces": [{"name": "acme", "uid": "n"}], "restore": restore});
        marked.status = serde_json::from_value(status).unwrap();
        assert!(existed_before(&marked));
        assert_eq!(namespace_state(&marked, "acme", live("n")), NamespaceState::Missing);
        assert_eq!(namespace_state(&marked, "acme", live("old")), NamespaceState::Present);
    }

    #[test]
    fn treats_a_site_recreated_by_gitops_as_lost() {
        let empty = site("site-1", json!({}));
        let own = |owner: &str| {
            Some(namespace(
                json!({"name": "acme", "uid": "n", "labels": {"reprieve.dev/site": owner}}),
            ))
        };
        assert_eq!(why_not_restorable(&empty, &[None, own("acme")]), None);
        assert_eq!(why_not_restorable(&empty, &[own("other"), own("acme")]), None);
        assert!(why_not_restorable(&empty, &[own("acme"), own("acme")]).is_some());
        let mut annotated = empty.clone();
        let start_empty = (names::ANNOTATION_START_EMPTY.to_owned(), "true".to_owned());
        annotated.metadata.annotations = Some([start_empty].into());
        assert!(why_not_restorable(&annotated, &[None, None]).unwrap().contains("start-empty"));

        // The empty list is kept for later attempts, and means that no namespace survived.
        assert_eq!(namespaces_before(&empty), Some(vec![]));
        let mut marked = empty.clone();
        marked.metadata.annotations = Some([(names::ANNOTATION_RESTORE.into(), "r".into())].into());
        assert_eq!(namespaces_before(&marked), None, "a restore created this Site");
        let restore = json!({"restoreRef": {"name": "r"}, "stage": "Queued", "objectsDone": 0, "objectsTotal": 0, "before": []});
        marked.status = serde_json::from_value(json!({ "restore": restore })).unwrap();
        assert_eq!((existed_before(&marked), namespaces_before(&marked)), (true, Some(vec![])));
    }

    #[test]
    fn records_new_uids_and_keeps_lost_namespaces() {
        let all = |of: Value| serde_json::from_value::<Vec<NamespaceRef>>(of).unwrap();
        let old = json!([{"name": "acme", "uid": "a"}, {"name": "acme-jobs", "uid": "j"}]);
        let site = site("site-1", json!({ "namespaces": old }));
        let restored =
            all(json!([{"name": "acme-jobs", "uid": "new"}, {"name": "foreign", "uid": "f"}]));
        let now = namespaces_after(&site, &restored);
        let expected = json!([{"name": "acme", "uid": "a"}, {"name": "acme-jobs", "uid": "new"}]);
        assert_eq!(json!(now), expected);
    }

    #[test]
    fn refuses_sites_with_another_id_or_a_pending_deletion() {
        let job = fixtures::job("acme");
        let deletion = |phase: &str| json!({"deletion": {"requestRef": {"name": "r"}, "requestUid": "u", "phase": phase}});
        let rows = [
            // The ID ties a backup to a site. The UID may differ.
            (site("site-1", json!({})), None),
            (site("site-2", json!({})), Some(Reason::SiteLives)),
            (site("site-1", deletion("Held")), Some(Reason::EntityNotActive)),
            (site("site-1", deletion("Purging")), Some(Reason::EntityNotActive)),
        ];
        for (site, reason) in rows {
            assert_eq!(refusal(&site, &job).map(|(reason, _)| reason), reason, "{site:?}");
        }
    }
}
