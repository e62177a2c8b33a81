//! Creates objects in two phases. A workload starts with the revision that was serving, a
//! custom resource with its controller paused, and a quota without its object counts. Once the rest of the
//! site exists, they get their archived spec.
//! In between they carry the restore annotation, so that a later attempt can
//! resume.

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{LiveObject, WriteError, WriteOutcome, WriteResponse, Written};
use super::owners::OwnerPatch;
use crate::cluster::merge_diff;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::{Reason, names};
use crate::restore::archive::rules;
use crate::restore::archive::{DesiredObject, Item, transform};

fn mark(body: &mut Value, restore: &str) {
    body["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(restore);
}

/// Sets a workload to the template and replica count of the revision that was serving.
pub fn use_initial_revision(body: &mut Value, item: &Item, template: &Value, restore: &str) {
    let Some(first) = &item.initial_revision else { return };
    body["spec"]["template"] = template.clone();
    if let Some(replicas) = first.replicas {
        body["spec"]["replicas"] = json!(replicas);
    }
    mark(body, restore);
}

/// Pauses the controller of a custom resource until the status is restored, if the kind supports
/// that.
pub fn pause_controller(key: &ObjectKey, body: &mut Value, restore: &str) {
    // An object that was already paused stays paused.
    if rules_of(key).pauses().any(|pause| pause.is_set_on(body)) && !rules::is_job(key) {
        return;
    }
    for pause in rules_of(key).pauses() {
        *pause.path().iter().fold(&mut *body, |field, step| &mut field[step]) = pause.value();
        mark(body, restore);
    }
}

/// Removes the limits of a ResourceQuota that could refuse objects of the backup. A quota can be lower than
/// what a site already has. The limits on Pods stay, because controllers create Pods right away.
pub fn lift_object_counts(body: &mut Value, restore: &str) {
    let Some(limits) = body.pointer_mut("/spec/hard").and_then(Value::as_object_mut) else {
        return;
    };
    let all = limits.len();
    limits.retain(|resource, _| !counts_objects(resource));
    if limits.len() < all {
        mark(body, restore);
    }
}

fn counts_objects(resource: &str) -> bool {
    let name = resource.split('.').next().unwrap_or_default();
    let core = [
        "configmaps",
        "persistentvolumeclaims",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "services",
    ];
    resource.starts_with("count/") && resource != "count/pods"
        || core.contains(&name)
        || resource == "requests.storage"
        || resource.contains(".storageclass.storage.k8s.io/")
}

/// Returns what the second phase is waiting for, or `None` if it can start.
pub fn waits_for(item: &Item, live: &Value) -> Option<String> {
    // The controller's first status write would overwrite the restored status.
    if live["kind"] == "Job" && live["status"]["conditions"].is_null() {
        return Some("its controller has not observed it yet".to_owned());
    }
    let first = item.initial_revision.as_ref()?;
    let status = &live["status"];
    if status["observedGeneration"] != live["metadata"]["generation"] {
        return Some("its controller has not observed it yet".to_owned());
    }
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let (current, wanted) = match first.replicas {
        Some(replicas) => (count("currentReplicas"), replicas),
        None => (count("currentNumberScheduled"), count("desiredNumberScheduled")),
    };
    let revision = &first.revision.name;
    (current < wanted)
        .then(|| format!("{current} of {wanted} Pods of the serving revision {revision} exist"))
}

/// Builds the merge patch that reverts the fields that the first phase changed.
fn second_phase_patch(desired: &DesiredObject<'_>, live: &Value, body: &Value) -> Value {
    let mut patch = json!({ "metadata": {
        "uid": live["metadata"]["uid"], "resourceVersion": live["metadata"]["resourceVersion"],
        "annotations": { (names::ANNOTATION_RESTORE): null },
    } });
    if desired.item.initial_revision.is_some() {
        let (now, wanted) = (&live["spec"]["template"], &body["spec"]["template"]);
        if let Some(template) = merge_diff(now, wanted) {
            patch["spec"]["template"] = template;
        }
        if !body["spec"]["replicas"].is_null() {
            patch["spec"]["replicas"] = body["spec"]["replicas"].clone();
        }
    }
    if desired.key().is("", "ResourceQuota") {
        patch["spec"]["hard"] = body["spec"]["hard"].clone();
    }
    for path in rules_of(desired.key()).pauses().map(|pause| pause.path()) {
        let paused = path.iter().fold(body, |field, step| &field[step]);
        let field = path.iter().fold(&mut patch, |field, step| &mut field[step]);
        *field = paused.clone();
    }
    patch
}

impl ObjectWriter<'_> {
    /// Restores the status, applies the second phase, and then restores the `managedFields`.
    pub async fn finish(&self, kind: &Kind, desired: &DesiredObject<'_>, live: &Value) -> Written {
        let key = desired.key();
        // If the second phase changes the spec, it increments the generation.
        let changes = desired.item.initial_revision.is_some()
            || rules_of(key).pause.is_some_and(|pause| pause.path()[0] == "spec");
        let generation = live["metadata"]["generation"].as_i64().unwrap_or(1);
        if let Some(status) = desired.status(generation + i64::from(changes)) {
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
            let failure = self.restore_status(kind, key, uid, &status).await?;
            // A Job must not run without its status.
            if let Some(why) = failure.as_ref().filter(|_| rules::is_job(key)) {
                let why = format!("{why}; the Job stays suspended, so that no work is repeated");
                return Err(WriteError::Failed(Reason::StatusNotRestored, why));
            }
            if let Some(why) = failure.filter(|_| rules_of(key).replication.is_some()) {
                let why = format!("{why}; it stays paused, so that no replica becomes the primary");
                return Err(WriteError::Failed(Reason::StatusNotRestored, why));
            }
        }
        let live = &match self.read(kind, key).await? {
            Some(now) if now["metadata"]["uid"] == live["metadata"]["uid"] => now,
            _ => return Err(WriteError::just_deleted()),
        };
        Box::pin(self.adopt_orphans(key, live)).await?;
        let body = desired.body(self.restore);
        let patch = second_phase_patch(desired, live, &body).to_string().into_bytes();
        let answer: WriteResponse =
            match self.send(Method::PATCH, &self.path(kind, key), patch).await {
                Ok(answer) => answer,
                Err(error) => {
                    return Err(WriteError::of(Some("could not apply its archived spec"), &error));
                }
            };
        let now = LiveObject { lacks_owners: false, ..answer.into_live_object() };
        match transform::managed_fields(&desired.entry) {
            None => Ok(WriteOutcome::Matches(now)),
            fields => {
                self.patch_owners(kind, key, &now, &OwnerPatch { owners: None, fields }).await
            }
        }
    }

    /// Writes the status through the status subresource. Returns a notice if the write is rejected.
    pub async fn restore_status(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        uid: &str,
        status: &Value,
    ) -> Result<Option<String>, WriteError> {
        let path = self.path(kind, key).replacen('?', "/status?", 1);
        let patch = json!({ "metadata": { "uid": uid }, "status": status });
        let sent =
            self.send::<WriteResponse>(Method::PATCH, &path, patch.to_string().into_bytes()).await;
        match sent.map_err(|error| WriteError::of(Some("could not restore its status"), &error)) {
            Ok(_) => Ok(None),
            Err(WriteError::Failed(_, why)) => Ok(Some(why)),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::fixtures::{entry, item};
    use crate::restore::objects::is_unfinished;

    fn first(replicas: Option<i64>) -> Option<Box<crate::restore::archive::InitialRevision>> {
        let revision = "ControllerRevision.apps/acme/db-old".parse().unwrap();
        Some(Box::new(crate::restore::archive::InitialRevision {
            revision,
            replicas,
            mismatched_pods: vec![],
        }))
    }

    #[test]
    fn restores_a_canary_in_two_phases() {
        let object = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "acme"}, "spec": {
            "replicas": 3, "template": {"metadata": {"annotations": {"v": "2"}}, "spec": {"image": "2"}},
        }});
        let entry = entry(&object);
        let mut item = item(&entry);
        item.initial_revision = first(Some(2));
        let old =
            json!({"metadata": {"annotations": {"v": "1", "only": "1"}}, "spec": {"image": "1"}});
        let mut body = object.clone();
        use_initial_revision(&mut body, &item, &old, "r");
        assert_eq!((&body["spec"]["replicas"], &body["spec"]["template"]), (&json!(2), &old));
        assert!(is_unfinished(&body));

        let mut live = body;
        live["metadata"]["generation"] = json!(1);
        assert!(waits_for(&item, &live).unwrap().contains("observed"));
        live["status"] = json!({"observedGeneration": 1, "currentReplicas": 1});
        assert!(waits_for(&item, &live).unwrap().contains("1 of 2"));
        live["status"]["currentReplicas"] = json!(2);
        assert_eq!(waits_for(&item, &live), None);

        let desired = DesiredObject::new(&item, entry, "acme");
        let patch = second_phase_patch(&desired, &live, &desired.body("r"));
        let expected =
            json!({"metadata": {"annotations": {"v": "2", "only": null}}, "spec": {"image": "2"}});
        assert_eq!(patch["spec"], json!({"replicas": 3, "template": expected}));
        assert!(patch["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null());
    }

    #[test]
    fn a_quota_counts_objects_only_after_they_are_restored() {
        let quota = |hard: &Value| json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "acme"}, "spec": {"hard": hard}});
        let of_pods = json!({"pods": "1", "count/pods": "1", "requests.cpu": "1", "requests.nvidia.com/gpu": "1"});
        let mut all = of_pods.clone();
        for resource in [
            "count/deployments.apps",
            "count/kafkas.x.io",
            "services.nodeports",
            "requests.storage",
        ] {
            all[resource] = json!("1");
        }
        let mut body = quota(&all);
        lift_object_counts(&mut body, "r");
        assert!(body["spec"]["hard"] == of_pods && is_unfinished(&body));
        let archived = entry(&quota(&all));
        let item = item(&archived);
        let desired = DesiredObject::new(&item, archived, "acme");
        assert_eq!(second_phase_patch(&desired, &body, &desired.body("r"))["spec"]["hard"], all);
        let mut body = quota(&of_pods);
        lift_object_counts(&mut body, "r");
        assert_eq!(body, quota(&of_pods));
    }

    #[test]
    fn pauses_the_controller_until_the_status_is_restored() {
        let object = |spec: Value| json!({"apiVersion": "k8s.mariadb.com/v1alpha1", "kind": "MariaDB", "metadata": {"name": "db", "namespace": "acme"}, "spec": spec});
        let key = ObjectKey::of(&object(json!({}))).unwrap();
        let mut body = object(json!({"replicas": 1}));
        pause_controller(&key, &mut body, "r");
        assert!(body["spec"]["suspend"] == true && is_unfinished(&body));
        let archived = entry(&object(json!({"replicas": 1})));
        let item = item(&archived);
        let desired = DesiredObject::new(&item, archived, "acme");
        let patch = second_phase_patch(&desired, &body, &desired.body("r"));
        assert_eq!(patch["spec"], json!({"suspend": null}));
        // An object that a user suspended stays suspended, and needs no second phase.
        let mut paused = object(json!({"suspend": true}));
        pause_controller(&key, &mut paused, "r");
        assert!(!is_unfinished(&paused));
    }
}
