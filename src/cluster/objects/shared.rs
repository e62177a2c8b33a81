//! Turns the cluster-scoped objects that a Site refers to into manifests that are safe to create in another
//! cluster. Pure.

use serde_json::{Map, Value, json};

use super::bindings::ByNamespace;
use super::discovery::Kind;
use super::key::ObjectKey;
use super::references::into_namespaces;
use super::untyped::api_kind;
use crate::kinds::names;

const RBAC: &str = "rbac.authorization.k8s.io";
const EXTENSIONS: &str = "apiextensions.k8s.io";
const CRD: &str = "CustomResourceDefinition";

/// The group, the kind and the plural of what is saved. Other kinds, such as an issuer, can have credentials.
const KINDS: [(&str, &str, &str); 5] = [
    (EXTENSIONS, CRD, "customresourcedefinitions"),
    (RBAC, "ClusterRole", "clusterroles"),
    ("networking.k8s.io", "IngressClass", "ingressclasses"),
    ("scheduling.k8s.io", "PriorityClass", "priorityclasses"),
    ("storage.k8s.io", "StorageClass", "storageclasses"),
];

/// Returns the kind of an object, if backups save such objects.
pub fn kind_of(key: &ObjectKey) -> Option<Kind> {
    let (group, kind, plural) = KINDS.iter().find(|(group, kind, _)| key.is(group, kind))?;
    Some(api_kind(&format!("{group}/v1"), kind, plural, false))
}

pub fn crd(name: &str) -> ObjectKey {
    ObjectKey::new(EXTENSIONS, CRD, None, name)
}

pub fn role_of(binding: &Value) -> ObjectKey {
    let name = binding["roleRef"]["name"].as_str().unwrap_or_default();
    ObjectKey::new(RBAC, "ClusterRole", None, name)
}

fn metadata(live: &Value, keeps_annotation: impl Fn(&str) -> bool) -> Value {
    let kept = |field: &str, keeps: &dyn Fn(&str) -> bool| -> Map<String, Value> {
        let all = live["metadata"][field].as_object().into_iter().flatten();
        all.filter(|(key, _)| keeps(key)).map(|(key, it)| (key.clone(), it.clone())).collect()
    };
    let labels = kept("labels", &|key| key != names::LABEL_IN_USE);
    let annotations = kept("annotations", &keeps_annotation);

    let mut metadata = json!({ "name": live["metadata"]["name"] });
    for (field, values) in [("labels", labels), ("annotations", annotations)] {
        if !values.is_empty() {
            metadata[field] = values.into();
        }
    }
    metadata
}

/// Leaves out what the cluster has written, and what would make a class the default of another cluster.
pub fn manifest(live: &Value) -> Value {
    let mut manifest = live.as_object().cloned().unwrap_or_default();
    manifest.retain(|field, _| match field.as_str() {
        "status" | "globalDefault" => false,
        "rules" => live["aggregationRule"].is_null(),
        _ => true,
    });

    let is_kept = |key: &str| {
        !key.ends_with("/is-default-class") && !key.ends_with("/last-applied-configuration")
    };
    manifest.insert("metadata".to_owned(), metadata(live, is_kept));
    manifest.into()
}

/// Returns the manifest of a ClusterRoleBinding with only the subjects in these namespaces. If it has others, the part
/// gets a name of its own, so that it neither replaces nor blocks the rest.
pub fn part_of_binding(live: &Value, site: &str, namespaces: &[String]) -> Value {
    let all = live["subjects"].as_array().map_or(&[][..], Vec::as_slice);
    let is_own =
        |it: &&Value| into_namespaces(it).iter().any(|it| namespaces.contains(&it.namespace));
    let own = Vec::from_iter(all.iter().filter(is_own));

    // The catalogue is not encrypted, and an annotation can name other subjects.
    let part = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding",
        "metadata": metadata(live, |key| key.starts_with("meta.helm.sh/")),
        "roleRef": live["roleRef"], "subjects": own,
    });
    if own.len() == all.len() { part } else { renamed(part, site) }
}

/// Gives a binding the Site's name as a suffix. Whatever has deployed the original does not own this one.
pub fn renamed(mut binding: Value, site: &str) -> Value {
    let name = binding["metadata"]["name"].as_str().unwrap_or_default();
    binding["metadata"] = json!({ "name": format!("{name}-{site}") });
    binding
}

/// Whether each subject of a binding has its role, through any ClusterRoleBinding.
pub fn is_granted(binding: &Value, live: &ByNamespace) -> bool {
    binding["subjects"].as_array().into_iter().flatten().all(|subject| {
        let namespaces = into_namespaces(subject);
        let candidates = namespaces.iter().filter_map(|it| live.get(&it.namespace));
        candidates.flat_map(|all| all.values().flatten()).any(|other| {
            other["roleRef"] == binding["roleRef"]
                && other["subjects"].as_array().is_some_and(|all| all.contains(subject))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_class_becomes_the_default() {
        let annotations =
            json!({"storageclass.beta.kubernetes.io/is-default-class": "true", "team": "a"});
        let live = json!({"metadata": {"name": "x", "uid": "u", "annotations": annotations}, "globalDefault": true, "value": 1});

        let expected = json!({"metadata": {"name": "x", "annotations": {"team": "a"}}, "value": 1});
        assert_eq!(manifest(&live), expected);
    }

    #[test]
    fn a_binding_keeps_only_the_subjects_of_the_site() {
        let account =
            |namespace| json!({"kind": "ServiceAccount", "namespace": namespace, "name": "app"});
        let group = json!({"kind": "Group", "name": "system:serviceaccounts:acme"});
        let part = |subjects: Value| {
            let live = json!({"metadata": {"name": "read"}, "subjects": subjects});
            let part = part_of_binding(&live, "acme", &["acme".to_owned()]);
            json!([part["metadata"]["name"], part["subjects"]])
        };

        let own = json!([account("acme"), group]);
        assert_eq!(part(own.clone()), json!(["read", own]));
        let mixed =
            json!([account("acme"), account("bolt"), group, {"kind": "User", "name": "eve"}]);
        assert_eq!(part(mixed), json!(["read-acme", own]));
    }
}
