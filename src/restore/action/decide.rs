//! Decides what a recovery does with one object. Pure.

use serde_json::Value;

use super::Action;
use super::facts::{Disk, Existing, Place, Reverted, Subject};
use super::rules::{Differing, Rules};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers;
use crate::cluster::objects::managers::{created_by_us, is_controlled, is_record};
use crate::cluster::objects::routine::changes::{
    Content, can_overwrite, copy_field, fingerprint, with_routine_fields,
};
use crate::cluster::objects::routine::fields::ChangedField;
use crate::cluster::objects::routine::{PULL_SECRET, fields};
use crate::cluster::objects::third_party::{rules_of, suspensions};
use crate::cluster::objects::transient::{has_recorded_changes, is_undoable};
use crate::journal::facts::HELM_RELEASE;
use crate::kinds::Reason;
use crate::kinds::format::listed;
use crate::restore::archive::transform::without_addresses;
use crate::restore::objects::diff::is_edited_since_restore;
use crate::restore::objects::differences;
use crate::restore::removal::is_removable;

const HEALTH_PORT: &str = "healthCheckNodePort";
pub const CHANGED_AGAIN: &str =
    "has changed again during the recovery; stop whatever changes it, then run the command again";

pub fn decide(rules: &Rules, key: &ObjectKey, subject: Subject<'_>) -> Action {
    let keep = |reason, why: &str| Action::Keep(reason, why.to_owned());

    match subject {
        Subject::Missing { place: Place::Running | Place::Retried, has_ended: true, .. } => keep(
            Reason::NotRunAgain,
            "not recreated, because it had finished and the site is still running",
        ),
        Subject::Missing { place: Place::Running | Place::Retried, is_derived: true, .. } => keep(
            Reason::NotRecreated,
            "left to the controller of its owner, which is still running",
        ),
        Subject::Missing { would_run: true, .. } => keep(
            Reason::JobLeftOut,
            "had not finished at the time of the backup, and may have since. To run it again, run",
        ),
        Subject::Missing { obstacle: Some(why), .. } => Action::Refuse(Reason::DiskMissing, why),
        Subject::Missing { .. } => Action::Create,

        Subject::Existing(object) => existing(rules, key, object),

        Subject::Added { live, fingerprint: planned } => match live.filter(|it| !is_deleting(it)) {
            None => Action::Nothing,
            Some(live) if is_removable(key, live) && fingerprint(live, true) == planned => {
                Action::Remove
            }
            Some(_) => conflict("it has changed during the undo"),
        },

        Subject::Outdated { can_roll: true, .. } => Action::Restart,
        Subject::Outdated { is_awaited: true, advice, .. } => {
            Action::Refuse(Reason::RestartNeeded, advice.to_owned())
        }
        Subject::Outdated { advice, .. } => keep(Reason::RestartNeeded, advice),
    }
}

fn conflict(why: impl Into<String>) -> Action {
    Action::Refuse(Reason::Conflict, why.into())
}

fn existing(rules: &Rules, key: &ObjectKey, object: &Existing<'_>) -> Action {
    let Existing { live, planned, ref disk, .. } = *object;
    if is_deleting(live) {
        return terminating(rules, key, object);
    }

    // The software has maintained its state since it started on the earlier volumes.
    if *disk == Disk::HasReturned && planned.is_some_and(|it| !it.volumes.is_empty()) {
        return Action::Nothing;
    }

    let target = &target(rules, key, object);
    if let Some(reverted) = object.written {
        let is_incidental = planned.is_none() && !object.is_named;
        let has_password = key.is("", "Secret") && live["data"] == target["data"];
        // A controller may renew its own Secret, but the value that was made for another disk locks the clients out.
        let has_wrong_password = *disk != Disk::Unaffected
            && fields::changed(target, live)
                .iter()
                .any(|it| it.is_value() && reverted.get(&it.path) == Some(&Some(it.after)));
        return if is_incidental && (is_controlled(live) && !has_wrong_password || has_password) {
            Action::Nothing
        } else {
            written(key, reverted, target, live)
        };
    }
    let is_exact = rules.differing == Differing::OverwriteNamed && object.is_named;
    if Content::of(target) == Content::of(live)
        && (!is_exact || differences(target, live).is_empty())
    {
        return Action::Nothing;
    }
    if !must_go_back(rules, key, object, target) {
        return Action::Keep(Reason::ChangedSince, "exists and differs".to_owned());
    }

    let has_consent = rules.differing != Differing::RefuseStandIn
        || planned.is_some_and(|it| !it.is_stand_in)
        || matches!(disk, Disk::Returns(_));

    match disk {
        Disk::ReturnsWithState => Action::Swap("its state goes back with its volumes".to_owned()),
        Disk::Stays(claim, why) => conflict(format!(
            "not changed back, because it opens or describes the data of {claim}, which cannot get its earlier volume: {why}"
        )),
        _ if key.is_pvc() => conflict(
            "a PVC cannot be reverted; to get its data back, use kubectl reprieve rollback",
        ),
        _ if let Some(why) = &object.obstacle => conflict(why),
        _ if planned.is_some_and(|it| it.fingerprint != fingerprint(live, it.is_autoscaled)) => {
            conflict(CHANGED_AGAIN)
        }
        _ if !has_consent => conflict(format!(
            "was recreated with another value in {}; to get the original back, undo again with spec.revert (--revert)",
            paths(&fields::changed(target, live))
        )),
        _ => Action::Overwrite,
    }
}

fn terminating(rules: &Rules, key: &ObjectKey, object: &Existing<'_>) -> Action {
    // The restore of a lost namespace waits for its end. Volumes have their own verdict.
    if object.place == Place::Lost {
        return Action::Create;
    }
    let is_bystander = rules.has_backup() && !object.is_named && object.written.is_none();
    if key.is_pvc() || is_bystander || !is_undoable(key, object.live) {
        return Action::Keep(Reason::ChangedSince, "exists, but is being deleted".to_owned());
    }

    let finalizers = &object.live["metadata"]["finalizers"];
    let why = format!(
        "is still being deleted, because of its finalizers {finalizers}; restore or undo again when it is gone"
    );
    Action::Refuse(Reason::StillTerminating, why)
}

/// Returns the fields that overwriting `live` with `target` takes back.
pub fn reverted(target: &Value, live: &Value) -> Reverted {
    fields::changed(target, live).into_iter().map(|it| (it.path, Some(it.after))).collect()
}

/// A third value is later work, except in a Secret, because a chart generates a new password each time.
fn written(key: &ObjectKey, reverted: &Reverted, target: &Value, live: &Value) -> Action {
    let mut again = fields::changed(target, live);
    again.retain(|field| {
        let is_bad = |bad: u32| bad == field.after || key.is("", "Secret");
        reverted.is_empty() && !is_new_metadata(field)
            || reverted.get(&field.path).is_some_and(|bad| bad.is_none_or(is_bad))
    });
    if again.is_empty() {
        return Action::Nothing;
    }

    let last = managers::entries(live)
        .filter(|it| it["subresource"].is_null())
        .max_by_key(|it| managers::time_of(it));
    let writer = last.and_then(|it| it["manager"].as_str()).unwrap_or("its writer");
    let why = format!(
        "has changed again in {}; stop {writer}, then repair that write too",
        paths(&again)
    );
    Action::Refuse(Reason::VerifyFailed, why)
}

fn is_new_metadata(field: &ChangedField) -> bool {
    field.is_new() && field.path.starts_with("metadata.")
}

fn paths(fields: &[ChangedField]) -> String {
    listed(&Vec::from_iter(fields.iter().map(|it| it.path.clone())), 5)
}

/// Whether the recovery is incomplete while this object differs.
fn must_go_back(rules: &Rules, key: &ObjectKey, object: &Existing<'_>, target: &Value) -> bool {
    let Existing { live, place, is_named, .. } = *object;
    // An undo has already left out the pull Secrets that were renewed, so a person has recreated this one.
    let is_handmade = !rules.has_backup()
        && live["type"] == PULL_SECRET
        && !managers::entries(live).any(|it| managers::program(it).is_some());
    let is_other_password = key.is("", "Secret")
        && live["type"] != HELM_RELEASE
        && (is_named || is_handmade || !is_issued(live))
        && !is_edited_since_restore(live)
        && live["data"] != target["data"];

    match rules.differing {
        _ if object.planned.is_some() => true,
        Differing::Keep => false,
        Differing::OverwriteNamed => is_named,
        _ if object.is_state => false,
        Differing::OverwriteNewcomer if place == Place::Retried => {
            is_other_password || is_authored(key, live)
        }
        // Git has the newer manifests, and would write them again.
        Differing::OverwriteNewcomer => place == Place::Redeployed && is_other_password,
        Differing::RefuseStandIn | Differing::OverwriteStandIn if key.is("", "Secret") => {
            is_other_password
        }
        Differing::RefuseStandIn | Differing::OverwriteStandIn => {
            place == Place::Running
                && !created_by_us(live, "")
                && is_wrong_stand_in(key, target, live)
        }
    }
}

/// Returns the content that an overwrite writes.
pub fn target(rules: &Rules, key: &ObjectKey, object: &Existing<'_>) -> Value {
    let Existing { wanted, live, is_named, .. } = *object;

    // A revert of a named object is exact, but a Service cannot change its cluster IP.
    if rules.differing == Differing::OverwriteNamed && is_named && !key.is("", "Service") {
        return wanted.clone();
    }

    let mut target = with_routine_fields(wanted, live, object.is_autoscaled);
    // A recreated load balancer has got another port, which cannot be changed.
    if key.is("", "Service") && [wanted, live].iter().all(|it| it["spec"][HEALTH_PORT].is_i64()) {
        copy_field(live, &mut target, &["spec", HEALTH_PORT]);
    }
    if object.planned.is_none() && !is_named {
        suspensions(key, live).iter().for_each(|field| copy_field(live, &mut target, field));
    }
    target
}

/// Whether an object that has taken the name of a deleted one lacks something of the original. The
/// cluster assigns addresses, and controllers add labels and annotations.
pub fn is_wrong_stand_in(key: &ObjectKey, original: &Value, stand_in: &Value) -> bool {
    let [old, new] =
        [original, stand_in].map(|it| without_addresses(it).unwrap_or_else(|| it.clone()));

    is_authored(key, stand_in) && fields::changed(&old, &new).iter().any(|it| !is_new_metadata(it))
}

/// Whether the tenant's people decide its content, as opposed to a controller or running software.
fn is_authored(key: &ObjectKey, live: &Value) -> bool {
    can_overwrite(key)
        && key.kind != "VolumeSnapshot"
        && has_recorded_changes(key, live)
        && rules_of(key).pods.is_none()
        && !(is_controlled(live) || is_issued(live) || is_record(live))
}

/// Whether a Secret has a token or a certificate that its issuer renews, so that an older one may have expired.
fn is_issued(live: &Value) -> bool {
    let types = [PULL_SECRET, "kubernetes.io/dockercfg", "kubernetes.io/service-account-token"];
    let is_authority =
        live["data"]["ca.crt"].is_string() && live["data"]["ca.crt"] == live["data"]["tls.crt"];
    types.iter().any(|it| live["type"] == *it)
        || live["metadata"]["annotations"]["cert-manager.io/certificate-name"].is_string()
            && !is_authority
}

pub fn is_deleting(live: &Value) -> bool {
    live["metadata"]["deletionTimestamp"].is_string()
}
