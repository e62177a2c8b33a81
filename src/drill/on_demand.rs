//! Creates a RestoreDrill for each verified Backup that has the label that requests a drill.
//!
//! Users can set the label. The deletion controller sets it if the DeletionPolicy requires a drill.
//! The Backup owns the RestoreDrill, so both are deleted together.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Resource, ResourceExt};

use crate::cluster::{Context, Shutdown, create_if_absent, drive};
use crate::kinds::{
    Backup, ConditionType, Conditions, DrillSample, ObjectRef, RestoreDrill, RestoreDrillSpec,
    names,
};

const TIMEOUT_SECONDS: i64 = 3600;
const DATA_TIMEOUT_SECONDS: i64 = 86_400;
const TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(ctx: Context, down: Shutdown) {
    let backups: Api<DeserializeGuard<Backup>> = Api::all(ctx.client.clone());
    let labelled = watcher::Config::default().labels(&format!("{}=true", names::LABEL_DRILL_ASKED));
    // Recreate a deleted drill until its Backup has passed a drill.
    let owned: Api<DeserializeGuard<RestoreDrill>> = Api::all(ctx.client.clone());
    let controller = Controller::new(backups, labelled).owns(owned, watcher::Config::default());
    let drills: Api<RestoreDrill> = Api::all(ctx.client.clone());
    drive("drill-asked", controller, ctx, TIMEOUT, down, move |backup| {
        let drills = drills.clone();
        async move {
            if let Some(drill) = drill(&backup) {
                create_if_absent(&drills, &drill).await?;
            }
            Ok(Action::await_change())
        }
    })
    .await;
}

/// Builds the drill for a Backup. Returns `None` if the Backup is not verified or has passed a
/// drill.
fn drill(backup: &Backup) -> Option<RestoreDrill> {
    let conditions = &backup.status.as_ref()?.conditions;
    if !backup.is_verified() || conditions.is_true(ConditionType::Drilled) {
        return None;
    }
    let name = backup.name_any();
    let data = backup.status.as_ref()?.data.as_ref().is_some_and(|data| !data.copies.is_empty());
    let owner = OwnerReference {
        api_version: Backup::api_version(&()).into_owned(),
        kind: Backup::kind(&()).into_owned(),
        name: name.clone(),
        uid: backup.uid()?,
        ..OwnerReference::default()
    };
    let metadata = ObjectMeta {
        name: Some(RestoreDrill::name_of_backup(&name)),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let spec = RestoreDrillSpec {
        schedule: None,
        time_zone: None,
        suspend: false,
        sample: DrillSample {
            backup_refs: Some(vec![ObjectRef { name }]),
            ..DrillSample::default()
        },
        timeout_seconds: if data { DATA_TIMEOUT_SECONDS } else { TIMEOUT_SECONDS },
        data,
        keep_seconds: None,
    };
    Some(RestoreDrill { metadata, spec, status: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn backup(conditions: Value) -> Backup {
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "acme-1", "uid": "b"},
            "spec": {"siteRef": {"name": "acme"}}, "status": {"conditions": conditions},
        }))
        .unwrap()
    }

    #[test]
    fn drills_a_verified_backup_until_it_passes() {
        let is = |type_: &str, status: &str| json!({"type": type_, "status": status, "reason": "X", "lastTransitionTime": "2026-12-01T00:00:00Z"});
        assert_eq!(drill(&backup(json!([]))), None);
        assert_eq!(drill(&backup(json!([is("Verified", "False")]))), None);
        let created = drill(&backup(json!([is("Verified", "True")]))).unwrap();
        assert_eq!(created.name_any(), "of-acme-1");
        assert_eq!(json!(created.spec.sample.backup_refs), json!([{"name": "acme-1"}]));
        assert_eq!(created.owner_references()[0].uid, "b");
        let drilled = |status| backup(json!([is("Verified", "True"), is("Drilled", status)]));
        assert_eq!(drill(&drilled("True")), None);
        // The failed drill still exists unless a user deleted it, so creating it again has no
        // effect.
        assert_eq!(drill(&drilled("False")), Some(created));
    }
}
