//! Rewrites objects for a restore. Objects that are not in this table are sent exactly as archived.
//! `rules.rs` decides which objects are restored. Pure.
//!
//! | Object | Rewrite |
//! |---|---|
//! | Namespace | Gets the site label, by which the guard identifies it |
//! | Site, App | Get the finalizer. A Site also gets the restore annotation |
//! | PVC | Gets a new volume and source if its volume is gone. Otherwise it has the restore annotation until it is bound (`objects/volumes.rs`) |
//! | VolumeSnapshot | Gets the retained VolumeSnapshotContent as its source (`objects/snapshots.rs`) |
//! | Service | Loses addresses that are already allocated (`objects/create.rs`) |
//! | Object with owners | Gets the new owner UIDs, in the owner pass if an owner does not exist yet |
//! | StatefulSet or DaemonSet with Pods of an older revision | Starts with that revision, then gets its own (`objects/two_phase.rs`) |
//! | Custom resource | Gets its status in a separate request (`objects/two_phase.rs`) |
//! | ResourceQuota | Gets its object counts after the other objects (`objects/two_phase.rs`) |
//! | Pod | Loses the fields that the API server computes (`rules.rs`) |
//! | Object of an API version that is not served | Gets a served version |
//! | Object managed by server-side apply | Gets its `managedFields` in a patch |
//! | Any object in a drill | Is made inert (`drill_transform.rs`) |
//!
//! Job selectors are already removed at backup time.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::rules;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::is_ours;
use crate::kinds::names;
use crate::store::RawEntry;

/// Returns the possible keys of an owner, which is either in the dependent's namespace or
/// cluster-scoped.
pub fn owner_keys(namespace: Option<&str>, reference: &Value) -> [Option<ObjectKey>; 2] {
    [namespace, None].map(|namespace| {
        let metadata = json!({ "name": reference["name"], "namespace": namespace });
        ObjectKey::of(&json!({
            "apiVersion": reference["apiVersion"], "kind": reference["kind"], "metadata": metadata,
        }))
    })
}

/// Adds the site label to a Namespace, unless it is a drill's scratch namespace.
pub fn mark_namespace(object: &mut Value, site: &str) {
    let drill = !object["metadata"]["labels"][names::LABEL_DRILL].is_null();
    if is(object, "", "Namespace") && !drill {
        object["metadata"]["labels"][names::LABEL_SITE] = json!(site);
    }
}

/// Returns the expected state of an archived object after the restore, with these owners.
pub fn expected(entry: &RawEntry, site: &str, owners: &[Value]) -> Value {
    let mut object = entry.object();
    rules::without_forbidden(&mut object);
    mark_namespace(&mut object, site);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
        if !owners.is_empty() {
            metadata.insert("ownerReferences".to_owned(), json!(owners));
        }
    }
    object
}

/// Returns the base of a create request. Owner references are removed, because the garbage
/// collector would immediately delete an object whose owner does not exist.
pub fn body(mut object: Value, restore: &str) -> Value {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
    }
    let (site, app) = (is(&object, names::GROUP, "Site"), is(&object, names::GROUP, "App"));
    if site || app {
        let finalizers = &mut object["metadata"]["finalizers"];
        match finalizers.as_array_mut() {
            Some(finalizers) => finalizers.push(json!(names::FINALIZER)),
            None => *finalizers = json!([names::FINALIZER]),
        }
    }
    if site {
        object["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(restore);
    }
    object
}

/// Returns an object's owner references with current UIDs. Returns `None` if it has no owners, or
/// if one does not exist.
pub fn owner_references(
    key: &ObjectKey,
    owners: &[Value],
    uids: &HashMap<ObjectKey, String>,
) -> Option<Vec<Value>> {
    if owners.is_empty() {
        return None;
    }
    let with_uid = |owner: &Value| {
        let keys = owner_keys(key.namespace.as_deref(), owner).into_iter().flatten();
        let uid = keys.into_iter().find_map(|key| uids.get(&key))?;
        let mut owner = owner.clone();
        owner["uid"] = json!(uid);
        Some(owner)
    };
    owners.iter().map(with_uid).collect()
}

/// Returns the `managedFields` to restore. The archive has them for objects that are managed by
/// server-side apply. Without them, the operator would own every field, and the next apply of a
/// change would conflict. Timestamps are removed, which is how `objects/diff.rs` recognizes
/// restored entries.
pub fn managed_fields(entry: &RawEntry) -> Option<Vec<Value>> {
    let mut all: Vec<Value> = serde_json::from_str(entry.owners.as_ref()?.get()).ok()?;
    // An autoscaler reclaims `replicas` the next time it scales.
    all.retain(|owner| owner["subresource"].is_null());
    for owner in all.iter_mut().filter_map(Value::as_object_mut) {
        owner.remove("time");
    }
    Some(all).filter(|all| !all.is_empty())
}

/// Merges the archived `managedFields` with those of managers that have written to the object since
/// its creation.
pub fn with_later_writers(archived: &[Value], live: &Value) -> Vec<Value> {
    let mut all = archived.to_vec();
    for entry in live["metadata"]["managedFields"].as_array().into_iter().flatten() {
        if is_ours(entry) {
            continue;
        }
        let same = |o: &&mut Value| {
            ["manager", "operation", "subresource"].iter().all(|f| o[f] == entry[f])
        };
        match all.iter_mut().find(same) {
            Some(known) => {
                let mut fields = known["fieldsV1"].take();
                merge(&mut fields, &entry["fieldsV1"]);
                known.clone_from(entry);
                known["fieldsV1"] = fields;
            }
            None => all.push(entry.clone()),
        }
    }
    all
}

fn merge(into: &mut Value, other: &Value) {
    let Some(other) = other.as_object() else { return };
    if !into.is_object() {
        *into = Value::Object(Map::new());
    }
    for (field, inner) in other {
        merge(&mut into[field], inner);
    }
}

/// Returns a copy of a Service without its allocated addresses, or `None` if it has none.
pub fn without_addresses(service: &Value) -> Option<Value> {
    let mut without = service.clone();
    let spec = without.get_mut("spec")?.as_object_mut()?;
    // A headless Service keeps `clusterIP: None`.
    if spec.get("clusterIP").is_some_and(|ip| ip != "None") {
        spec.remove("clusterIP");
        spec.remove("clusterIPs");
    }
    spec.remove("healthCheckNodePort");
    if let Some(ports) = spec.get_mut("ports").and_then(Value::as_array_mut) {
        for port in ports.iter_mut().filter_map(Value::as_object_mut) {
            port.remove("nodePort");
        }
    }
    (without != *service).then_some(without)
}

pub fn is(object: &Value, group: &str, kind: &str) -> bool {
    ObjectKey::of(object).is_some_and(|key| key.is(group, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> ObjectKey {
        text.parse().unwrap()
    }

    fn entry(object: &Value, owners: Value) -> RawEntry {
        let line = json!({
            "key": ObjectKey::of(object).unwrap(), "digest": "", "state": "Ready",
            "object": object, "owners": owners,
        });
        serde_json::from_str(&line.to_string()).unwrap()
    }

    #[test]
    fn owners_get_their_new_uids() {
        let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "a", "ownerReferences": [{"name": "gone"}, web]}});
        let owners = [web];
        let expected = expected(&entry(&object, Value::Null), "a", &owners);
        assert_eq!(expected["metadata"]["ownerReferences"], json!(owners));
        assert!(body(expected, "r")["metadata"]["ownerReferences"].is_null());
        let of = key("ConfigMap/a/c");
        let uids = HashMap::from([(key("Deployment.apps/a/web"), "u1".to_owned())]);
        assert_eq!(
            owner_references(&of, &owners, &uids).unwrap(),
            [
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true, "uid": "u1"})
            ]
        );
        assert_eq!(owner_references(&of, &owners, &HashMap::new()), None);
        assert_eq!(owner_references(&of, &[], &uids), None);
    }

    #[test]
    fn adds_the_finalizer_annotation_and_site_label() {
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "a"}});
        let sent = body(site, "r");
        assert_eq!(sent["metadata"]["annotations"]["reprieve.dev/restore"], "r");
        assert_eq!(sent["metadata"]["finalizers"], json!(["reprieve.dev/retention"]));
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}});
        let expected = expected(&entry(&namespace, Value::Null), "acme", &[]);
        assert_eq!(expected["metadata"]["labels"]["reprieve.dev/site"], "acme");
    }

    #[test]
    fn restores_managed_fields_except_for_subresources() {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
        let of = |owners: Value| managed_fields(&entry(&object, owners));
        assert_eq!(of(Value::Null), None);
        let applied = json!({"manager": "flux", "operation": "Apply", "time": "t"});
        let status = json!({"manager": "flux", "operation": "Apply", "subresource": "status"});
        let scale = json!({"manager": "hpa", "operation": "Update", "subresource": "scale"});
        let put_back = json!([{"manager": "flux", "operation": "Apply"}]);
        assert_eq!(json!(of(json!([applied, status, scale])).unwrap()), put_back);
        assert_eq!(of(json!([status])), None);
    }

    #[test]
    fn keeps_the_entries_of_later_writers() {
        let archived =
            [json!({"manager": "flux", "operation": "Apply", "fieldsV1": {"f:data": {"f:a": {}}}})];
        let live = json!({"metadata": {"managedFields": [
            {"manager": "reprieve", "operation": "Update", "fieldsV1": {"f:data": {}}},
            {"manager": "hpa", "operation": "Update", "subresource": "scale", "fieldsV1": {}, "time": "t"},
            {"manager": "flux", "operation": "Apply", "fieldsV1": {"f:data": {"f:b": {}}}, "time": "t"},
        ]}});
        let expected = json!([
            {"manager": "flux", "operation": "Apply", "fieldsV1": {"f:data": {"f:a": {}, "f:b": {}}}, "time": "t"},
            {"manager": "hpa", "operation": "Update", "subresource": "scale", "fieldsV1": {}, "time": "t"},
        ]);
        assert_eq!(json!(with_later_writers(&archived, &live)), expected);
    }
}
