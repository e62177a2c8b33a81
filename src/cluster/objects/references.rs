//! Finds references that cross the boundary of a namespace. The rules follow the Kubernetes API
//! conventions, so they also cover custom resources. Pure.

use std::collections::BTreeSet;

use serde_json::Value;
use url::Url;

use super::key::{ObjectKey, group_of};

/// Fields that name a cluster-scoped object without its kind: the field, the group and the kind.
const NAME_FIELDS: [(&str, &str, &str); 9] = [
    ("cert-manager.io/cluster-issuer", "cert-manager.io", "ClusterIssuer"),
    ("deviceClassName", "resource.k8s.io", "DeviceClass"),
    ("gatewayClassName", "gateway.networking.k8s.io", "GatewayClass"),
    ("ingressClassName", "networking.k8s.io", "IngressClass"),
    ("priorityClassName", "scheduling.k8s.io", "PriorityClass"),
    ("runtimeClassName", "node.k8s.io", "RuntimeClass"),
    ("storageClassName", "storage.k8s.io", "StorageClass"),
    ("volumeAttributesClassName", "storage.k8s.io", "VolumeAttributesClass"),
    ("volumeSnapshotClassName", "snapshot.storage.k8s.io", "VolumeSnapshotClass"),
];
/// Annotations with which CA injectors name a source as `namespace/name`.
const SOURCE_ANNOTATIONS: [&str; 2] =
    ["cert-manager.io/inject-ca-from", "cert-manager.io/inject-ca-from-secret"];

/// A namespace, or an object in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub namespace: String,
    pub name: Option<String>,
}

impl Target {
    fn new(namespace: &str, name: Option<&str>) -> Self {
        Self { namespace: namespace.to_owned(), name: name.map(str::to_owned) }
    }
}

/// Returns what an object refers to in namespaces other than its own.
pub fn into_namespaces(object: &Value) -> BTreeSet<Target> {
    let mut found = BTreeSet::new();
    each_value(object, "", &mut |field, value| {
        if let Some(namespace) = value["namespace"].as_str() {
            found.insert(Target::new(namespace, value["name"].as_str()));
        }
        let Some(text) = value.as_str() else { return };
        let source = text.split_once('/').filter(|_| SOURCE_ANNOTATIONS.contains(&field));
        found.extend(source.map(|(namespace, name)| Target::new(namespace, Some(name))));
        found.extend(service_accounts(text).or_else(|| service_at(text)));
    });
    found.retain(|target| object["metadata"]["namespace"] != *target.namespace);
    found
}

/// Parses the user name of a ServiceAccount, or the group of a namespace's ServiceAccounts.
fn service_accounts(subject: &str) -> Option<Target> {
    match subject.split(':').collect::<Vec<_>>()[..] {
        ["system", "serviceaccount", namespace, name] => Some(Target::new(namespace, Some(name))),
        ["system", "serviceaccounts", namespace] => Some(Target::new(namespace, None)),
        _ => None,
    }
}

/// Returns the Service that a URL names by its DNS name in the cluster.
pub fn service_at(url: &str) -> Option<Target> {
    let url = Url::parse(url).ok()?;
    let labels: Vec<&str> = url.host_str()?.split('.').collect();
    let (name, namespace) = match labels[..] {
        // A Pod of a headless Service has one more label in front.
        [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => (name, namespace),
        _ => return None,
    };
    Some(Target::new(namespace, Some(name)))
}

/// Returns the cluster-scoped objects that an object names. `group_of_kind` returns the group of a
/// cluster-scoped kind, given the kind and the group that the reference states, if any.
pub fn to_cluster_scoped(
    object: &Value,
    group_of_kind: impl Fn(&str, Option<&str>) -> Option<String>,
) -> BTreeSet<ObjectKey> {
    let mut found = BTreeSet::new();
    each_value(object, "", &mut |field, value| {
        if let Some(name) = value.as_str().filter(|name| !name.is_empty()) {
            let known = NAME_FIELDS.iter().find(|(known, ..)| *known == field);
            found.extend(known.map(|(_, group, kind)| ObjectKey::new(group, kind, None, name)));
        } else if let (Some(kind), Some(name)) = (value["kind"].as_str(), value["name"].as_str())
            // The restore reports missing owners itself.
            && field != "ownerReferences"
        {
            let stated = value["apiGroup"].as_str().or(value["group"].as_str());
            let stated = stated.or(value["apiVersion"].is_string().then(|| group_of(value)));
            let group = group_of_kind(kind, stated);
            found.extend(group.map(|group| ObjectKey::new(&group, kind, None, name)));
        }
    });
    found
}

/// Visits every value with the name of its field. Skips the data of ConfigMaps and Secrets, and the status.
fn each_value(value: &Value, field: &str, visit: &mut impl FnMut(&str, &Value)) {
    visit(field, value);
    match value {
        Value::Array(items) => items.iter().for_each(|item| each_value(item, field, visit)),
        Value::Object(fields) => {
            for (name, inner) in fields {
                if !["data", "stringData", "managedFields", "status"].contains(&name.as_str()) {
                    each_value(inner, name, visit);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_references_into_other_namespaces() {
        let user = |name: &str| json!({"subjects": [{"kind": "User", "name": name}]});
        let url = |url: &str| json!({"webhooks": [{"clientConfig": {"url": url}}]});
        for (object, expected) in [
            (
                json!({"subjects": [{"kind": "ServiceAccount", "namespace": "a", "name": "x"}]}),
                "a/x",
            ),
            (user("system:serviceaccount:a:x"), "a/x"),
            (user("system:serviceaccounts:a"), "a/"),
            (user("system:serviceaccounts"), ""),
            (url("https://x.a.svc:8443/check"), "a/x"),
            (url("https://x-0.x.a.svc.cluster.local./"), "a/x"),
            (url("https://x.a.example.com/"), ""),
            (json!({"spec": {"auth": {"secretRef": {"namespace": "a", "name": "x"}}}}), "a/x"),
            (
                json!({"metadata": {"annotations": {"cert-manager.io/inject-ca-from": "a/x"}}}),
                "a/x",
            ),
            (json!({"metadata": {"namespace": "a"}, "subjects": [{"namespace": "a"}]}), ""),
            (json!({"status": {"results": [{"namespace": "a"}]}}), ""),
        ] {
            let found = into_namespaces(&object).into_iter();
            let found = found.map(|it| format!("{}/{}", it.namespace, it.name.unwrap_or_default()));
            assert_eq!(found.collect::<String>(), expected, "{object}");
        }
    }

    #[test]
    fn finds_references_to_cluster_scoped_objects() {
        let group_of_kind = |kind: &str, stated: Option<&str>| {
            (kind.starts_with("Cluster") && stated.is_none_or(|it| it == "g.io"))
                .then(|| "g.io".into())
        };
        for (object, expected) in [
            (
                json!({"roleRef": {"apiGroup": "g.io", "kind": "ClusterRole", "name": "x"}}),
                "ClusterRole.g.io/x",
            ),
            (json!({"roleRef": {"apiGroup": "g.io", "kind": "Role", "name": "x"}}), ""),
            (
                json!({"spec": {"storeRef": {"kind": "ClusterStore", "name": "x"}}}),
                "ClusterStore.g.io/x",
            ),
            (
                json!({"spec": {"ref": {"apiVersion": "h.io/v1", "kind": "ClusterStore", "name": "x"}}}),
                "",
            ),
            (
                json!({"spec": {"template": {"spec": {"runtimeClassName": "x"}}}}),
                "RuntimeClass.node.k8s.io/x",
            ),
            (json!({"spec": {"storageClassName": ""}}), ""),
            (json!({"data": {"storageClassName": "x"}}), ""),
        ] {
            let found = to_cluster_scoped(&object, group_of_kind);
            assert_eq!(
                found.iter().map(ToString::to_string).collect::<String>(),
                expected,
                "{object}"
            );
        }
    }
}
