//! A program that was written against release 66691e3. It must compile against every later release, and
//! read the objects that the release stores. `src/api/mod.rs` says what to do if it stops compiling.

/// Builds each struct from a complete literal, with the released type of every field.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type_:ty),* })*) => {
        $(const _: fn($($type_),*) -> $name = |$($field),*| $name { $($field),* };)*
    };
}

/// Matches each enum without a wildcard.
macro_rules! enums {
    ($($name:ident { $($variant:ident $(($($tuple:tt)*))?),* })*) => {
        $(const _: fn(&$name) = |value| match value { $($name::$variant $(($($tuple)*))? => {})* };)*
    };
}

mod api;
#[cfg(feature = "sandbox")]
mod sandbox;

use kube::core::object::{HasSpec, HasStatus};
use kube::{CustomResourceExt, Resource};
use reprieve::api::*;
use serde_json::json;

const _: fn(&HeldBackup) -> Reason = HeldBackup::reason;
const _: fn(HookState) -> Reason = HookState::reason;
const _: fn(&str, &str) -> &'static [Reason] = condition_reasons;
const _: &[KindConditions] = CONDITIONS;
const _: [&str; 8] = CRD_FILES;
const _: fn(kube::Client) -> kube::Api<Restore> = kube::Api::all;

#[test]
fn every_kind_installs_the_current_crd() {
    let schema = |crd: serde_json::Value| crd["spec"]["versions"][0].clone();
    let fields = |crd: &serde_json::Value, part: &str| {
        let all = &crd["schema"]["openAPIV3Schema"]["properties"][part]["properties"];
        all.as_object().expect("fields").keys().cloned().collect::<Vec<_>>()
    };
    let own = [
        Site::crd(),
        App::crd(),
        DeletionRequest::crd(),
        DeletionPolicy::crd(),
        Backup::crd(),
        Restore::crd(),
        RestoreDrill::crd(),
        Notifier::crd(),
    ];
    for (own, current) in own.into_iter().zip(crds()) {
        assert_eq!(own.spec.names, current.spec.names);
        let (own, current) = (schema(json!(own)), schema(json!(current)));
        for part in ["spec", "status"] {
            assert_eq!(fields(&own, part), fields(&current, part));
        }
    }
}

#[test]
fn a_restore_keeps_its_released_form() {
    let written = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "r"},
        "spec": {
            "source": {"store": "All"}, "parallelism": 16, "onConflict": "Fail", "cancel": false,
            "data": {"from": "Store"},
        },
    });
    let mut stored = written.clone();
    stored["spec"]["parallelism"] = json!(null);
    stored["spec"]["data"]["aFieldOfALaterRelease"] = json!(true);
    let mut restore: Restore = serde_json::from_value(stored).unwrap();
    assert_eq!(json!(restore), written);
    assert_eq!(Restore::new("r", restore.spec().clone()), restore);
    assert_eq!(Restore::url_path(&(), None), "/apis/reprieve.dev/v1alpha1/restores");
    assert!(!restore.has_ended());

    let now = Time::from(chrono::Utc::now());
    let status = restore.status_mut().get_or_insert_default();
    let (type_, reason) = (ConditionType::Verified, Reason::Verified);
    status.conditions.set(type_, ConditionStatus::True, reason, "done", None, now);
    status.completion_time = Some(now);
    assert!(status.conditions.is_true(type_) && restore.has_ended());
    assert!(condition_reasons("Restore", "Verified").contains(&reason));
    assert!(Reason::ALL.contains(&reason) && reason.to_string() == reason.as_str());
    assert!(!reason.meaning().is_empty() && reason.remedy().is_none());
}
