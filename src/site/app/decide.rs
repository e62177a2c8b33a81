//! Decides which of an App's objects to apply. `status` computes the resulting status. Pure
//! functions.

use kube::ResourceExt;

use super::facts::Facts;
use super::manifest::{ToApply, objects};
use crate::fleet::rows::Account;
use crate::kinds::{
    AppState, AppliedObject, DeletionPhase, ManifestFailure, Reason, SiteState, TargetKind, Time,
    names,
};
use crate::site::decision::{duplicate_id, why_paused};
use crate::site::recreate::decide::unexpected_delete_pause;

#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// Apply nothing, because the App or its Site is held, being purged or restored, or not set up
    /// yet.
    Pause {
        state: AppState,
        reason: Reason,
        message: String,
    },
    /// Apply nothing, because the App as a whole is invalid.
    Refuse {
        reason: Reason,
        message: String,
    },
    Apply(Steps),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Steps {
    pub add_finalizer: bool,
    /// The objects of the valid manifests, and the action for each.
    pub steps: Vec<(ToApply, ObjectAction)>,
    pub failures: Vec<ManifestFailure>,
    /// Objects that were removed from the manifests and still exist.
    pub orphans: Vec<AppliedObject>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ObjectAction {
    /// The object is unchanged since it was applied.
    Keep(AppliedObject),
    /// The object is terminating, and is recreated afterwards.
    Wait(AppliedObject),
    /// The object does not exist.
    Create {
        /// The App had applied it, so another client deleted it.
        existed: bool,
    },
    /// The object is a PVC, or the owner of one, that must not be created empty, because the recycle bin has its volume. It is applied if it exists.
    AwaitVolume(Option<AppliedObject>),
    /// The object exists or may exist. It is applied if the App owns it.
    Apply {
        record: Option<AppliedObject>,
        /// Another client changed fields that the App owns.
        drifted: bool,
    },
    /// Another client keeps changing the object, so corrections are paused.
    BackOff { record: AppliedObject, until: Time, change: String },
}

impl Plan {
    pub fn writes(&self) -> bool {
        match self {
            Self::Pause { .. } | Self::Refuse { .. } => false,
            Self::Apply(steps) => {
                let writes = |(_, todo): &(ToApply, ObjectAction)| {
                    matches!(
                        todo,
                        ObjectAction::Create { .. }
                            | ObjectAction::Apply { .. }
                            | ObjectAction::AwaitVolume(_)
                    )
                };
                steps.add_finalizer || steps.steps.iter().any(writes)
            }
        }
    }
}

pub fn plan(facts: &Facts) -> Plan {
    if let Some((state, reason, message)) = paused(facts) {
        return Plan::Pause { state, reason, message };
    }
    if let Some((reason, message)) = refused(facts) {
        return Plan::Refuse { reason, message };
    }
    if facts.app.spec.service_account_name == names::APP_ACCOUNT
        && facts.account == Account::Missing
    {
        return Plan::Pause {
            state: AppState::Degraded,
            reason: Reason::Progressing,
            message: format!("waiting for ServiceAccount {} to be created", names::APP_ACCOUNT),
        };
    }
    let (valid, failures) = objects(&facts.app, &facts.kinds);
    let orphans = orphans(facts, &valid, &failures);
    let steps = valid
        .into_iter()
        .map(|object| {
            let todo = match todo(facts, &object) {
                ObjectAction::Create { .. } if has_volume_in_bin(facts, &object) => {
                    ObjectAction::AwaitVolume(object.recorded(&facts.app))
                }
                todo => todo,
            };
            (object, todo)
        })
        .collect();
    let add_finalizer = !facts.app.finalizers().iter().any(|f| f == names::FINALIZER);
    Plan::Apply(Steps { add_finalizer, steps, failures, orphans })
}

fn has_volume_in_bin(facts: &Facts, object: &ToApply) -> bool {
    let group = object.api_version.split_once('/').map_or("", |(group, _)| group);
    object.kind_key == "v1/PersistentVolumeClaim" && facts.bin_claims.contains(&object.name)
        || facts
            .bin_owners
            .iter()
            .any(|owner| owner.is(group, &object.kind) && owner.name == object.name)
}

fn paused(facts: &Facts) -> Option<(AppState, Reason, String)> {
    let app = &facts.app;
    if let Some(deletion) = app.status.as_ref().and_then(|s| s.deletion.as_ref()) {
        let request = &deletion.request_ref.name;
        let (state, message) = match deletion.phase {
            DeletionPhase::Held => {
                (AppState::PendingDeletion, format!("held by DeletionRequest {request}"))
            }
            DeletionPhase::Releasing => (
                AppState::PendingDeletion,
                format!("being released from Reprieve by DeletionRequest {request}"),
            ),
            DeletionPhase::Purging => {
                (AppState::Purging, format!("being purged by DeletionRequest {request}"))
            }
        };
        return Some((state, Reason::PendingDeletion, message));
    }
    let reported = app.status.as_ref().and_then(|s| s.unexpected_delete.as_ref());
    if let Some((reason, message)) = unexpected_delete_pause(TargetKind::App, app, reported) {
        let recreating = reason == Reason::Recreating;
        let state = if recreating { AppState::Restoring } else { AppState::PendingDeletion };
        return Some((state, reason, message));
    }
    if let Some(restore) = app.annotations().get(names::ANNOTATION_RESTORE) {
        let message = format!("being restored by Restore {restore}");
        return Some((AppState::Restoring, Reason::Restoring, message));
    }
    if let Some(paused_site) = facts.site.as_ref().and_then(why_paused) {
        let state = match paused_site.state {
            SiteState::Restoring | SiteState::AwaitingRestore => AppState::Restoring,
            SiteState::Purging => AppState::Purging,
            SiteState::PendingDeletion | SiteState::Active | SiteState::Degraded => {
                AppState::PendingDeletion
            }
        };
        return Some((state, paused_site.reason, paused_site.message));
    }
    let site = facts.awaiting.as_ref()?;
    let own = facts.site.as_ref().is_none_or(|own| own.name_any() == *site);
    own.then(|| {
        let message = format!(
            "Site {site} is awaiting a restore, which includes this App; for the next steps, run \
             kubectl describe site {site}"
        );
        (AppState::Restoring, Reason::AwaitingRestore, message)
    })
}

fn refused(facts: &Facts) -> Option<(Reason, String)> {
    let app = &facts.app;
    let namespace = app.namespace().unwrap_or_default();
    let own = app.uid().unwrap_or_default();
    if let Some(message) = duplicate_id(&app.spec.id, &own, &facts.holders) {
        return Some((Reason::DuplicateId, message));
    }
    if facts.namespace.as_ref().is_some_and(|live| live.terminating) {
        let message = format!("namespace {namespace} is being deleted");
        return Some((Reason::NamespaceTerminating, message));
    }
    let Some(site) = &facts.site else {
        let message = format!(
            "namespace {namespace} does not belong to a Site; create a Site with spec.namespaces \
             [{namespace}], or create the App in one of its Site's namespaces"
        );
        return Some((Reason::NoSite, message));
    };
    let recorded = site.status.as_ref().and_then(|s| {
        let named = s.namespaces.iter().find(|n| n.name == namespace);
        named.map(|n| &n.uid)
    });
    if let (Some(recorded), Some(live)) = (recorded, &facts.namespace)
        && *recorded != live.uid
    {
        let message = format!(
            "namespace {namespace} of Site {site} was deleted without a DeletionRequest and then \
             recreated; for restore instructions, run kubectl describe site {site}",
            site = site.name_any()
        );
        return Some((Reason::NamespaceLost, message));
    }
    let account = &app.spec.service_account_name;
    (facts.custom_account_exists == Some(false)).then(|| {
        let message = format!(
            "ServiceAccount {account} in spec.serviceAccountName does not exist; run kubectl \
             create serviceaccount {account} -n {namespace}, and grant it the permissions that \
             the manifests need"
        );
        (Reason::AccountMissing, message)
    })
}

fn todo(facts: &Facts, object: &ToApply) -> ObjectAction {
    let key = (object.kind_key.clone(), object.name.clone());
    let Some(record) = object.recorded(&facts.app) else {
        return match facts.seen.get(&key) {
            Some(_) => ObjectAction::Apply { record: None, drifted: false },
            None => ObjectAction::Create { existed: false },
        };
    };
    let applied = record.manifest.as_ref() == Some(&object.digest) && !record.orphaned;
    if !facts.synced_kinds.contains(&object.kind_key) {
        // The watch has not synced yet. The App is requeued when it has.
        return if applied {
            ObjectAction::Keep(record)
        } else {
            ObjectAction::Apply { record: Some(record), drifted: false }
        };
    }
    let Some(seen) = facts.seen.get(&key) else { return ObjectAction::Create { existed: true } };
    if seen.deleting {
        return ObjectAction::Wait(record);
    }
    if !applied || seen.uid != record.uid {
        return ObjectAction::Apply { record: Some(record), drifted: false };
    }
    if record.fields.as_ref() == Some(&seen.fields) {
        return ObjectAction::Keep(AppliedObject {
            waiting_for: seen.waiting_for.clone(),
            ..record
        });
    }
    match facts.contested.get(&key) {
        Some((until, change)) => {
            ObjectAction::BackOff { record, until: *until, change: change.clone() }
        }
        None => ObjectAction::Apply { record: Some(record), drifted: true },
    }
}

/// Returns the objects that the App applied earlier and that its manifests omit. An object stops
/// being listed when it is deleted or loses the App's label.
fn orphans(facts: &Facts, wanted: &[ToApply], failures: &[ManifestFailure]) -> Vec<AppliedObject> {
    let status = facts.app.status.iter().flat_map(|status| &status.objects);
    let removed = status.filter(|record| {
        // A different version of the same API group is the same object.
        let group = |version: &str| version.split_once('/').map_or("", |(g, _)| g).to_owned();
        let wanted = wanted.iter().any(|o| {
            (&o.kind, &o.name) == (&record.kind, &record.name)
                && group(&o.api_version) == group(&record.api_version)
        });
        let named = |f: &ManifestFailure| (&f.kind, &f.name) == (&record.kind, &record.name);
        !wanted && !failures.iter().any(named)
    });
    let exists = |record: &&AppliedObject| {
        let kind = format!("{}/{}", record.api_version, record.kind);
        let seen = facts.seen.get(&(kind.clone(), record.name.clone()));
        !facts.synced_kinds.contains(&kind) || seen.is_some_and(|seen| seen.uid == record.uid)
    };
    removed
        .filter(exists)
        .map(|record| AppliedObject { orphaned: true, waiting_for: None, ..record.clone() })
        .collect()
}

#[cfg(test)]
#[path = "decide_tests.rs"]
pub(super) mod tests;
