//! Compares a live object with its archived version, and finds the cause of each difference. Pure.

use std::fmt;

use kube::core::Status;
use serde_json::Value;

use crate::cluster::objects::canonical::{canonical_form, differing_fields};
use crate::cluster::objects::key::group_of;
use crate::cluster::objects::managers::{created_by_us, entries, is_ours, was_restored};
use crate::kinds::{Reason, names};
use crate::restore::archive::transform::without_addresses;
use crate::snapshots::objects::quantity;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The field path, such as `spec.replicas`.
    pub path: String,
    /// The path segments, kept separately because label and data keys can contain dots.
    steps: Vec<String>,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    Manager(String),
    /// The cluster assigned a different address or volume.
    Reassigned,
    /// An admission policy or webhook changes every such object on creation.
    Admission,
    /// The cluster drops the field, because its definition of the kind differs.
    Dropped,
    /// The field was removed after creation. The cluster would accept it.
    Removed,
    /// The cause is unknown.
    Unexplained,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Manager(manager) => write!(f, "{} (changed by {manager})", self.path),
            Cause::Admission => write!(f, "{} (changed by admission control)", self.path),
            Cause::Dropped => write!(
                f,
                "{} (dropped, because this cluster has a different version of the kind)",
                self.path
            ),
            Cause::Removed => write!(f, "{} (removed after the restore)", self.path),
            Cause::Reassigned | Cause::Unexplained => f.write_str(&self.path),
        }
    }
}

impl Difference {
    /// Whether the difference is unintended, so that verification fails.
    pub fn is_damage(&self) -> bool {
        matches!(self.cause, Cause::Dropped | Cause::Unexplained)
    }

    /// Attributes an unexplained label difference to admission control, which rejected the label.
    pub fn explain_rejected_label(&mut self) {
        let label = self.steps.starts_with(&["metadata".to_owned(), "labels".to_owned()]);
        if label && self.cause == Cause::Unexplained {
            self.cause = Cause::Admission;
        }
    }
}

/// Returns the differences between a live object and its expected state.
pub fn differences(expected: &Value, live: &Value) -> Vec<Difference> {
    let mut form = canonical_form(live.clone());
    // The cluster may serve the kind in another version.
    form["apiVersion"] = expected["apiVersion"].clone();
    let explain = |path: Vec<String>| {
        let cause = if is_reassigned(expected, &form, &path) {
            Cause::Reassigned
        } else {
            other_manager(live, &path).map_or(Cause::Unexplained, Cause::Manager)
        };
        Difference { path: path.join("."), steps: path, cause }
    };
    differing_fields(expected, &form).into_iter().map(explain).collect()
}

/// Explains the remaining differences by comparing with a dry-run create. Admission may add or
/// change fields, but a lost field always counts as damage.
pub fn explain_by_admission(
    found: &mut [Difference],
    expected: &Value,
    live: &Value,
    created_now: &Value,
) {
    let (live, now) = (canonical_form(live.clone()), canonical_form(created_now.clone()));
    for difference in found.iter_mut().filter(|d| d.cause == Cause::Unexplained) {
        let steps = &difference.steps;
        let [old, current, dry_run] = [expected, &live, &now].map(|of| at(of, steps));
        if current == dry_run {
            let absent = &Value::Null;
            let dropped = loses(old.unwrap_or(absent), current.unwrap_or(absent));
            difference.cause = if dropped { Cause::Dropped } else { Cause::Admission };
        } else if current.is_none() && dry_run == old {
            difference.cause = Cause::Removed;
        }
    }
}

/// Whether any field of the old value, at any depth, is missing from the new one.
fn loses(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Null, _) => false,
        (_, Value::Null) => true,
        (Value::Object(old), Value::Object(new)) => {
            old.iter().any(|(key, value)| loses(value, new.get(key).unwrap_or(&Value::Null)))
        }
        // Items may have been inserted at any position.
        (Value::Array(old), Value::Array(new)) => {
            old.iter().any(|item| new.iter().all(|other| loses(item, other)))
        }
        _ => false,
    }
}

fn at<'a>(object: &'a Value, steps: &[String]) -> Option<&'a Value> {
    steps.iter().try_fold(object, |place, step| place.get(step))
}

/// Returns a manager other than the operator that has written the field, or a parent of it, since
/// the object was created. An entry without a time was restored, and that manager has not written
/// since. The API server timestamps every write except those to `/scale`, whose entries are never
/// restored.
fn other_manager(live: &Value, path: &[String]) -> Option<String> {
    let entries = live["metadata"]["managedFields"].as_array()?;
    entries
        .iter()
        .filter(|entry| {
            entry["manager"] != names::FIELD_MANAGER
                && entry["subresource"] != "status"
                && !was_restored(entry)
        })
        .find(|entry| owns(&entry["fieldsV1"], path))
        .and_then(|entry| entry["manager"].as_str().map(str::to_owned))
}

fn owns(fields: &Value, path: &[String]) -> bool {
    let mut fields = fields;
    for step in path {
        match fields.get(format!("f:{step}")) {
            Some(inner) => fields = inner,
            None => return false,
        }
        // A leaf owns everything below it.
        if fields.as_object().is_some_and(serde_json::Map::is_empty) {
            return true;
        }
    }
    true
}

/// Whether a live object is waiting for its second phase. PVCs, Sites and Apps carry the restore
/// annotation for other reasons.
pub fn is_unfinished(live: &Value) -> bool {
    !live["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null()
        && group_of(live) != names::GROUP
        && live["kind"] != "PersistentVolumeClaim"
}

/// Whether someone has changed the data of a Secret since the operator restored it.
pub fn is_edited_since_restore(live: &Value) -> bool {
    let is_edit = |entry: &Value| {
        let has_data =
            ["f:data", "f:stringData"].iter().any(|it| entry["fieldsV1"][it].is_object());
        has_data && !is_ours(entry) && !was_restored(entry)
    };
    created_by_us(live, "") && entries(live).any(is_edit)
}

/// Whether the operator created the object and has not restored its `managedFields` yet.
pub fn lacks_managed_fields(live: &Value) -> bool {
    entries(live).any(is_ours) && !entries(live).any(was_restored)
}

/// Whether the object has only a name, like the defaults that controllers create.
pub fn is_default_object(live: &Value) -> bool {
    let form = canonical_form(live.clone());
    form.as_object().is_some_and(|root| {
        root.iter().all(|(field, value)| match field.as_str() {
            "apiVersion" | "kind" => true,
            "metadata" => value.as_object().is_some_and(|metadata| {
                metadata.keys().all(|field| field == "name" || field == "namespace")
            }),
            _ => false,
        })
    })
}

/// Returns a copy of a Service without the address that the API server rejected as allocated or out
/// of range. Returns `None` for any other error.
pub fn without_rejected_address(service: &Value, status: &Status) -> Option<Value> {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let fields: Vec<&str> = causes.map(|cause| cause.field.as_str()).collect();
    let mut without = service.clone();
    let spec = without.get_mut("spec")?.as_object_mut()?;
    if fields.iter().any(|field| field.starts_with("spec.clusterIP")) {
        spec.remove("clusterIP");
        spec.remove("clusterIPs");
    }
    // The cluster is not dual-stack.
    if fields.iter().any(|field| field.starts_with("spec.ipFamil")) {
        for field in ["clusterIP", "clusterIPs", "ipFamilies"] {
            spec.remove(field);
        }
        if spec.get("ipFamilyPolicy").is_some_and(|policy| policy == "RequireDualStack") {
            spec.insert("ipFamilyPolicy".to_owned(), "PreferDualStack".into());
        }
    }
    // This error arrives as plain text with status 500.
    if status.message.contains("HealthCheck NodePort") {
        spec.remove("healthCheckNodePort");
    }
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for (n, port) in ports.enumerate() {
        if let Some(port) = port.as_object_mut()
            && fields.contains(&&*format!("spec.ports[{n}].nodePort"))
        {
            port.remove("nodePort");
        }
    }
    (without != *service).then_some(without)
}

/// Whether the field is one that the cluster or the restore may assign a new value to.
fn is_reassigned(expected: &Value, live: &Value, path: &[String]) -> bool {
    let steps: Vec<&str> = path.iter().map(String::as_str).collect();
    match (expected["kind"].as_str(), steps.as_slice()) {
        (Some("Service"), ["spec", "ipFamilies" | "ipFamilyPolicy", ..]) => true,
        (
            Some("Service"),
            ["spec", "clusterIP" | "clusterIPs" | "healthCheckNodePort" | "ports", ..],
        ) => {
            let field = &steps[1];
            let strip = |service: &Value| {
                without_addresses(service).unwrap_or_else(|| service.clone())["spec"][field].clone()
            };
            strip(expected) == strip(live)
        }
        // This annotation counts template changes.
        (
            Some("DaemonSet"),
            ["metadata", "annotations", "deprecated.daemonset.template.generation"],
        ) => true,
        // These fields are immutable, so a different value is one that the restore chose.
        (
            Some("PersistentVolumeClaim"),
            ["spec", "volumeName" | "dataSource" | "dataSourceRef" | "selector", ..],
        ) => true,
        // A PVC grows to the size of its snapshot.
        (Some("PersistentVolumeClaim"), ["spec", "resources", "requests", "storage"]) => {
            let size = |claim: &Value| at(claim, path).and_then(Value::as_str).and_then(quantity);
            live["spec"]["dataSource"] != expected["spec"]["dataSource"]
                && size(live) > size(expected)
        }
        (
            Some("VolumeSnapshot"),
            ["spec", "source", "persistentVolumeClaimName" | "volumeSnapshotContentName"],
        ) => true,
        _ => false,
    }
}

pub fn check_unchanged(expected: &Value, live: &Value) -> Result<(), (Reason, String)> {
    let why = if live["metadata"]["deletionTimestamp"].is_null() {
        let found = differences(expected, live);
        if found.is_empty() {
            return Ok(());
        }
        let fields: Vec<String> = found.iter().take(5).map(|d| d.path.clone()).collect();
        format!("exists and was kept, but has changed since the backup in {}", fields.join(", "))
    } else {
        "exists, but is being deleted".to_owned()
    };
    Err((Reason::ChangedSince, why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::merge_diff;
    use serde_json::json;

    fn live(spec: Value, managed: Value) -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "uid": "u", "managedFields": managed, "creationTimestamp": "2026-11-22T17:00:00Z"}, "spec": spec, "status": {}})
    }

    fn expected(spec: Value) -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
    }

    #[test]
    fn attributes_differences_to_field_managers() {
        let scaled = json!([{"manager": "hpa", "operation": "Update", "subresource": "scale", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
        let restored = json!([{"manager": "flux", "operation": "Apply", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
        let own = json!([{"manager": "reprieve", "operation": "Update", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
        let (two, three) = (json!({"replicas": 2}), json!({"replicas": 3}));
        let rows = [
            (two.clone(), json!([]), None),
            (three.clone(), scaled, Some(Cause::Manager("hpa".into()))),
            (three.clone(), own, Some(Cause::Unexplained)),
            (three.clone(), restored, Some(Cause::Unexplained)),
            (three, json!([]), Some(Cause::Unexplained)),
            (json!({"replicas": 2, "more": 1}), json!([]), Some(Cause::Unexplained)),
            (json!({}), json!([]), Some(Cause::Unexplained)),
        ];
        for (spec, managed, cause) in rows {
            let found = differences(&expected(two.clone()), &live(spec, managed));
            assert_eq!(found.into_iter().next().map(|d| d.cause), cause);
        }
    }

    #[test]
    fn attributes_differences_to_admission() {
        let of = |labels: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "labels": labels}});
        let (plain, injected) = (of(json!({"a": "b"})), of(json!({"a": "b", "x.y/z": "1"})));
        let cause = |live: &Value, now: &Value| {
            let mut found = differences(&plain, live);
            explain_by_admission(&mut found, &plain, live, now);
            found.into_iter().map(|d| d.cause).collect::<Vec<_>>()
        };
        assert_eq!(cause(&injected, &injected), [Cause::Admission]);
        assert_eq!(cause(&injected, &plain), [Cause::Unexplained]);
        assert_eq!(cause(&of(json!({})), &plain), [Cause::Removed]);
        assert_eq!(cause(&of(json!({"a": "c"})), &plain), [Cause::Unexplained]);
        assert_eq!(cause(&of(json!({})), &of(json!({}))), [Cause::Dropped]);
    }

    #[test]
    fn detects_lost_fields_at_any_depth() {
        let containers = |all: Value| json!({ "containers": all });
        let (web, proxy) = (json!({"name": "web", "tty": true}), json!({"name": "proxy"}));
        let old = containers(json!([web]));
        assert!(!loses(&old, &containers(json!([proxy, web]))), "an added item is not a loss");
        assert!(!loses(&old, &containers(json!([{"name": "web", "tty": false}]))), "changed");
        assert!(loses(&old, &containers(json!([proxy, {"name": "web"}]))));
        assert!(loses(&old, &containers(json!([]))) && loses(&old, &json!({})));
    }

    #[test]
    fn drops_only_the_rejected_address() {
        let service = json!({"spec": {
            "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "healthCheckNodePort": 30009,
            "ports": [{"port": 80, "nodePort": 30001}, {"port": 81, "nodePort": 30002}],
        }});
        let without = |field: &str, message: &str| {
            let status =
                json!({"message": message, "code": 422, "details": {"causes": [{"field": field}]}});
            let new = without_rejected_address(&service, &serde_json::from_value(status).unwrap())?;
            Some(merge_diff(&service, &new)?["spec"].clone())
        };
        let ip = json!({"clusterIP": null, "clusterIPs": null});
        assert_eq!(without("spec.clusterIPs", "taken"), Some(ip));
        let ports = json!({"ports": [{"port": 80, "nodePort": 30001}, {"port": 81}]});
        assert_eq!(without("spec.ports[1].nodePort", "taken"), Some(ports));
        let health = "failed to allocate requested HealthCheck NodePort 30009: taken";
        assert_eq!(without("", health), Some(json!({"healthCheckNodePort": null})));
        assert_eq!(without("spec.ports[0].port", "must be between 1 and 65535"), None);
    }

    #[test]
    fn new_addresses_are_not_damage() {
        let service = |ip: &str, port: i32, node: i32| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": {"clusterIP": ip, "clusterIPs": [ip], "ports": [{"port": port, "nodePort": node}]}});
        let found = differences(&service("10.0.0.1", 80, 30001), &service("10.0.0.2", 80, 30002));
        assert_eq!(found.len(), 3);
        assert!(found.iter().all(|d| d.cause == Cause::Reassigned), "{found:?}");
        let found = differences(&service("10.0.0.1", 80, 30001), &service("10.0.0.1", 81, 30001));
        assert_eq!(found[0].cause, Cause::Unexplained);
        let found = differences(&service("None", 80, 1), &service("10.0.0.1", 80, 1));
        assert!(found.iter().any(|d| d.cause == Cause::Unexplained), "{found:?}");
    }

    #[test]
    fn recognizes_objects_that_a_restore_created() {
        let own = json!([{"manager": "reprieve", "operation": "Update", "time": "t"}]);
        let object = live(json!({}), own);
        assert!(created_by_us(&object, "2026-11-22T16:00:00Z"));
        assert!(!created_by_us(&object, "2026-11-22T18:00:00Z"));
        assert!(lacks_managed_fields(&object));
        let applied = json!([{"manager": "reprieve", "operation": "Apply", "time": "t"}]);
        assert!(!created_by_us(&live(json!({}), applied), "2026-11-22T16:00:00Z"));
        // An object with restored `managedFields` was also created by a restore.
        let restored = live(json!({}), json!([{"manager": "flux", "operation": "Apply"}]));
        assert!(created_by_us(&restored, "2026-11-22T16:00:00Z"));
        assert!(!lacks_managed_fields(&restored));
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": "a", "uid": "u"}});
        assert!(is_default_object(&account));
        let mut kept = account;
        kept["metadata"]["labels"] = json!({"a": "b"});
        assert!(!is_default_object(&kept));
    }
}
