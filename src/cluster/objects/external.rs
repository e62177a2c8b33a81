//! Kinds of custom resources that own data outside the cluster, and how to make their controllers keep
//! that data when the object is deleted. Pure.

use std::cell::LazyCell;

use serde_json::{Value, json};

use crate::cluster::objects::finalizers;
use crate::cluster::objects::hold_record::{Mark, can_be_marked, value_at};
use crate::cluster::objects::third_party::{Keep, rules_for};
use crate::kinds::ExternalKind;

/// A way to make a controller keep the external data of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// An annotation or a field. Each of the values has the effect, and the hold sets the first.
    Setting { path: Vec<String>, values: Vec<Value> },
    /// Crossplane's `spec.managementPolicies` without `Delete`. In v1 the default `*` defers to
    /// `spec.deletionPolicy`, but an explicit `Delete` overrides it.
    ManagementPolicies { default_deletes: bool },
    /// No mechanism is known.
    Unknown,
}

/// Whether objects of this kind own data outside the cluster, according to the built-in table.
pub fn owns_external_data(group: &str, kind: &str) -> bool {
    rules_for(group, kind).is_external
}

/// Whether the deletion of an object may take data that none of its own PVCs has, as that of a topic in a broker does.
/// For a kind that nothing describes, its name or a finalizer is the evidence.
pub fn takes_data(
    (group, kind): (&str, &str),
    entries: &[ExternalKind],
    object: impl FnOnce() -> Value,
) -> bool {
    let known = mechanisms(group, kind, entries);
    let object = LazyCell::new(object);
    let is_suspect = || {
        is_named_after_data(kind) || can_be_marked(group) && finalizers::has_third_party(&object)
    };

    let has_data = !known.is_empty() || !rules_for(group, kind).is_listed() && is_suspect();
    has_data && !keeps_data(&known, &object)
}

/// Whether the hold of a deletion can make the controller of this kind keep its data.
pub fn hold_keeps_data(group: &str, kind: &str, entries: &[ExternalKind]) -> bool {
    let known = mechanisms(group, kind, entries);
    !known.is_empty() && !known.contains(&Mechanism::Unknown)
}

fn is_named_after_data(kind: &str) -> bool {
    const NOUNS: [&str; 8] =
        ["Bucket", "BucketClaim", "Database", "Keyspace", "Queue", "Stream", "Table", "Topic"];
    NOUNS.iter().any(|it| kind.ends_with(it)) && !kind.ends_with("RouteTable")
}

fn keeps_data(known: &[Mechanism], object: &Value) -> bool {
    if !known.is_empty() {
        return known.iter().all(|it| *it != Mechanism::Unknown && it.missing(object).is_none());
    }

    let mut fields = object["spec"].as_object().into_iter().flatten();
    fields.any(|(name, value)| {
        let keeps = |it: &str| ["retain", "orphan", "skip"].contains(&&*it.to_lowercase());
        name.ends_with("Policy") && value.as_str().is_some_and(keeps)
    })
}

/// All mechanisms that apply to a kind: the built-in ones and those of the matching policy entries. Empty
/// if the kind owns no external data. An entry never replaces another, so adding one removes no protection.
pub fn mechanisms(group: &str, kind: &str, entries: &[ExternalKind]) -> Vec<Mechanism> {
    let mut all: Vec<_> = rules_for(group, kind).keep.iter().map(from_table).collect();
    for entry in entries.iter().filter(|it| describes(it, group, kind)) {
        let mechanism = if can_be_marked(group) {
            Mechanism::declared(&entry.annotation, &entry.field, entry.value.as_ref())
        } else {
            Mechanism::Unknown
        };
        if !all.contains(&mechanism) {
            all.push(mechanism);
        }
    }
    all
}

fn describes(entry: &ExternalKind, group: &str, kind: &str) -> bool {
    let in_group = match entry.group.strip_prefix("*.") {
        Some(parent) => is_below(group, parent),
        None => entry.group == group,
    };
    in_group && entry.kind.as_deref().is_none_or(|named| named == kind)
}

fn from_table(keep: &Keep) -> Mechanism {
    match *keep {
        Keep::Set(setting) => Mechanism::Setting { path: setting.path(), values: setting.values() },
        Keep::ManagementPolicies { default_deletes } => {
            Mechanism::ManagementPolicies { default_deletes }
        }
        Keep::Impossible => Mechanism::Unknown,
    }
}

fn is_below(group: &str, parent: &str) -> bool {
    group.strip_suffix(parent).is_some_and(|rest| rest.ends_with('.'))
}

fn annotation(key: &str, values: &[&str]) -> Mechanism {
    Mechanism::Setting {
        path: ["metadata", "annotations", key].map(str::to_owned).into(),
        values: values.iter().map(|value| json!(value)).collect(),
    }
}

fn field(path: &str, value: Value) -> Mechanism {
    Mechanism::Setting { path: path.split('.').map(str::to_owned).collect(), values: vec![value] }
}

impl Mechanism {
    /// Reads a setting of a DeletionPolicy, which has the key of an annotation or the path of a field.
    pub fn declared(key: &Option<String>, path: &Option<String>, value: Option<&String>) -> Self {
        match (key, path, value) {
            (Some(key), None, Some(value)) => annotation(key, &[value.as_str()]),
            (None, Some(path), Some(value)) => {
                field(path, value.parse::<bool>().map_or_else(|_| json!(value), Value::Bool))
            }
            _ => Self::Unknown,
        }
    }

    /// The path of the annotation or field that this mechanism changes.
    pub fn path(&self) -> Option<Vec<String>> {
        match self {
            Self::Setting { path, .. } => Some(path.clone()),
            Self::ManagementPolicies { .. } => {
                Some(vec!["spec".to_owned(), "managementPolicies".to_owned()])
            }
            Self::Unknown => None,
        }
    }

    /// The mark that this object still needs. None if there is nothing to set.
    pub fn missing(&self, object: &Value) -> Option<Mark> {
        let path = self.path()?;
        let was = value_at(object, &path).clone();
        let set = match self {
            Self::Setting { values, .. } if values.contains(&was) => None,
            Self::Setting { values, .. } => values.first().cloned(),
            Self::ManagementPolicies { default_deletes } => without_delete(&was, *default_deletes),
            Self::Unknown => None,
        };
        Some(Mark { path, was, set: set? })
    }
}

/// The management policies without `Delete`. None if they do not delete.
fn without_delete(policies: &Value, default_deletes: bool) -> Option<Value> {
    let actions: Vec<&str> = match policies.as_array() {
        Some(actions) => actions.iter().filter_map(Value::as_str).collect(),
        None => vec!["*"],
    };
    let (all, explicit) = (actions.contains(&"*"), actions.contains(&"Delete"));
    if all && (default_deletes || explicit) {
        return Some(json!(["Observe", "Create", "Update", "LateInitialize"]));
    }
    let others: Vec<&str> = actions.into_iter().filter(|action| *action != "Delete").collect();
    explicit.then(|| json!(others))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_table_identifies_external_kinds() {
        for (group, kind, expected) in [
            ("rds.services.k8s.aws", "DBInstance", true),
            ("services.k8s.aws", "FieldExport", false),
            ("sql.cnrm.cloud.google.com", "SQLInstance", true),
            ("core.cnrm.cloud.google.com", "ConfigConnectorContext", false),
            ("customize.core.cnrm.cloud.google.com", "NamespacedControllerResource", false),
            ("dbforpostgresql.azure.com", "FlexibleServer", true),
            ("acn.azure.com", "NodeNetworkConfig", false),
            ("s3.aws.m.upbound.io", "Bucket", true),
            ("aws.m.upbound.io", "ProviderConfig", false),
            ("database.aws.crossplane.io", "RDSInstance", true),
            ("protection.crossplane.io", "Usage", false),
            ("notazure.com", "Server", false),
            ("", "ConfigMap", false),
        ] {
            assert_eq!(owns_external_data(group, kind), expected, "{kind}.{group}");
        }
    }

    #[test]
    fn a_deletion_takes_the_data_unless_the_object_keeps_it() {
        let entries = [serde_json::from_value(json!(
            {"group": "example.com", "kind": "Stack", "field": "spec.destroy", "value": "false"}
        ))
        .unwrap()];

        for (group, kind, spec, expected) in [
            ("kafka.strimzi.io", "KafkaTopic", json!({}), true),
            ("kafka.strimzi.io", "KafkaUser", json!({}), false),
            ("kueue.x-k8s.io", "LocalQueue", json!({}), false),
            ("postgresql.cnpg.io", "Database", json!({"databaseReclaimPolicy": "delete"}), true),
            ("postgresql.cnpg.io", "Database", json!({"databaseReclaimPolicy": "retain"}), false),
            ("s3.aws.upbound.io", "Bucket", json!({}), true),
            ("s3.aws.upbound.io", "Bucket", json!({"deletionPolicy": "Orphan"}), false),
            ("example.com", "Stack", json!({}), true),
            ("example.com", "Stack", json!({"destroy": false}), false),
            ("example.com", "Widget", json!({}), false),
        ] {
            let object = json!({"spec": spec});
            let is_lost = takes_data((group, kind), &entries, || object.clone());
            assert_eq!(is_lost, expected, "{kind} {object}");
        }
    }

    #[test]
    fn a_finalizer_of_an_unlisted_kind_may_take_data() {
        for (group, kind, finalizer, spec, expected) in [
            ("example.com", "Index", "example.com/drop", json!({}), true),
            (
                "example.com",
                "Index",
                "example.com/drop",
                json!({"deletionPolicy": "Retain"}),
                false,
            ),
            ("example.com", "Index", "foregroundDeletion", json!({}), false),
            (
                "external-secrets.io",
                "ExternalSecret",
                "external-secrets.io/clean",
                json!({}),
                false,
            ),
            ("source.toolkit.fluxcd.io", "Bucket", "finalizers.fluxcd.io", json!({}), false),
            ("rabbitmq.com", "Vhost", "rabbitmq.com/vhost", json!({}), true),
            ("networking.k8s.io", "Ingress", "example.com/balancer", json!({}), false),
            ("reprieve.dev", "App", "example.com/slow", json!({}), false),
        ] {
            let object = json!({"metadata": {"finalizers": [finalizer]}, "spec": spec});
            assert_eq!(
                takes_data((group, kind), &[], || object.clone()),
                expected,
                "{kind} {object}"
            );
        }
    }

    #[test]
    fn crossplane_loses_only_the_permission_to_delete() {
        let (v1, v2) = ("s3.aws.upbound.io", "s3.aws.m.upbound.io");
        let all = json!(["Observe", "Create", "Update", "LateInitialize"]);
        for (group, policies, expected) in [
            (v2, json!(null), json!([all])),
            (v2, json!(["*"]), json!([all])),
            (v2, json!(["Observe", "Create", "Delete"]), json!([["Observe", "Create"]])),
            (v2, json!(["Observe"]), json!([])),
            (v2, json!([]), json!([])),
            (v1, json!(["*"]), json!(["Orphan"])),
            (v1, json!(["Observe", "Create", "Delete"]), json!(["Orphan", ["Observe", "Create"]])),
        ] {
            let object = json!({ "spec": { "managementPolicies": policies } });
            let found = mechanisms(group, "Bucket", &[]);
            let set: Value = found.iter().filter_map(|m| Some(m.missing(&object)?.set)).collect();
            assert_eq!(set, expected, "{group} {policies}");
        }
    }

    #[test]
    fn operators_are_told_to_keep_databases_and_topics() {
        for (group, kind, expected) in [
            ("postgresql.cnpg.io", "Database", "spec databaseReclaimPolicy=\"retain\""),
            ("k8s.mariadb.com", "Database", "spec cleanupPolicy=\"Skip\""),
            ("kafka.strimzi.io", "KafkaTopic", "metadata annotations strimzi.io/managed=\"false\""),
        ] {
            let mark = mechanisms(group, kind, &[])[0].missing(&json!({})).unwrap();
            assert_eq!(format!("{}={}", mark.path.join(" "), mark.set), expected);
        }
        assert_eq!(
            mechanisms("pxc.percona.com", "PerconaXtraDBClusterBackup", &[]),
            [Mechanism::Unknown]
        );
        assert_eq!(mechanisms("postgresql.cnpg.io", "Cluster", &[]), []);
    }

    #[test]
    fn policy_entries_add_to_the_table() {
        let entries: Vec<ExternalKind> = serde_json::from_value(json!([
            { "group": "*.example.com", "kind": "Stack", "field": "spec.destroy", "value": "false" },
            { "group": "rds.services.k8s.aws", "annotation": "a/b", "value": "true" },
            { "group": "legacy.example.com" },
            { "group": "networking.k8s.io", "field": "spec.keep", "value": "yes" },
        ]))
        .unwrap();
        let of = |group, kind| mechanisms(group, kind, &entries);
        assert_eq!(of("infra.example.com", "Stack"), [field("spec.destroy", json!(false))]);
        assert!(
            of("infra.example.com", "Other").is_empty() && of("example.com", "Stack").is_empty()
        );
        assert_eq!(of("legacy.example.com", "Queue"), [Mechanism::Unknown]);
        assert_eq!(of("networking.k8s.io", "Ingress"), [Mechanism::Unknown]);
        let retain = annotation("services.k8s.aws/deletion-policy", &["retain"]);
        assert_eq!(
            of("rds.services.k8s.aws", "DBInstance"),
            [retain, annotation("a/b", &["true"])]
        );
    }
}
