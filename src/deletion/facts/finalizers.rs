//! Objects with third-party finalizers. Their deletion blocks until a controller removes the
//! finalizer, which never happens if the hold has stopped that controller. Pure.

use super::advice::Advice;
use crate::cluster::objects::finalizers::is_built_in;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

/// An object with at least one finalizer that belongs to neither Kubernetes nor Reprieve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithFinalizers {
    pub kind: String,
    /// The resource name for kubectl, for example `kafkatopics.kafka.strimzi.io`.
    pub resource: String,
    pub namespace: Option<String>,
    pub name: String,
    pub uid: String,
    pub owners: Vec<String>,
    /// The third-party finalizers.
    pub third_party: Vec<String>,
    /// The finalizers of Kubernetes and Reprieve, which need no intervention.
    pub built_in: Vec<String>,
    /// Whether the finalizers are in the `spec` of a Namespace, which only a subresource can change.
    pub in_spec: bool,
}

impl WithFinalizers {
    /// Returns `None` if the object has no third-party finalizer. `resource` is the resource name
    /// for kubectl.
    pub fn of(kind: &str, resource: String, meta: &ObjectMeta) -> Option<Self> {
        let all = meta.finalizers.iter().flatten().cloned();
        let (own, others): (Vec<String>, Vec<String>) = all.partition(|name| is_built_in(name));
        let owners = meta.owner_references.iter().flatten();
        (!others.is_empty()).then(|| Self {
            kind: kind.to_owned(),
            resource,
            namespace: meta.namespace.clone(),
            name: meta.name.clone().unwrap_or_default(),
            uid: meta.uid.clone().unwrap_or_default(),
            owners: owners.map(|owner| owner.uid.clone()).collect(),
            third_party: others,
            built_in: own,
            in_spec: false,
        })
    }

    /// Returns the third-party finalizers in the metadata and in the spec of a Namespace.
    pub fn of_namespace(namespace: &Namespace) -> Vec<Self> {
        let of = |meta: &ObjectMeta| Self::of("Namespace", "namespace".to_owned(), meta);
        let finalizers = namespace.spec.as_ref().and_then(|spec| spec.finalizers.clone());
        let in_spec = of(&ObjectMeta { finalizers, ..namespace.metadata.clone() });
        of(&namespace.metadata)
            .into_iter()
            .chain(in_spec.map(|it| Self { in_spec: true, ..it }))
            .collect()
    }

    /// Formats the object for the plan: `KafkaTopic/acme/orders: strimzi.io/topic-operator`.
    pub(crate) fn describe(&self) -> String {
        format!("{}: {}", self.object("/"), self.third_party.join(", "))
    }

    fn object(&self, separator: &str) -> String {
        let Self { kind, name, .. } = self;
        match &self.namespace {
            Some(namespace) => format!("{kind}{separator}{namespace}/{name}"),
            None => format!("{kind}{separator}{name}"),
        }
    }

    fn removal_command(&self) -> String {
        let left = if self.built_in.is_empty() { json!(null) } else { json!(self.built_in) };
        let patch = json!({ "metadata": { "finalizers": left } });
        let Self { resource, name, .. } = self;
        let namespace: String = self.namespace.iter().map(|it| format!(" -n {it}")).collect();
        match self.in_spec {
            true => format!(
                "kubectl get namespace {name} -o json | jq '.spec.finalizers -= {}' | kubectl replace \
                 --raw /api/v1/namespaces/{name}/finalize -f -",
                json!(self.third_party)
            ),
            false => {
                format!("kubectl patch {resource} {name}{namespace} --type=merge -p '{patch}'")
            }
        }
    }

    /// Describes the blocking finalizers and gives the command that removes them.
    pub(crate) fn removal_advice(&self) -> Advice {
        self.removal_advice_with(&[])
    }

    /// One command also frees the `others` that wait for the same finalizers, as many as fit a message.
    pub(crate) fn removal_advice_with(&self, others: &[Self]) -> Advice {
        const MAX_NAMES_BYTES: usize = 400;
        let likeness = |it: &Self| {
            (it.resource.clone(), it.namespace.clone(), it.third_party.clone(), it.built_in.clone())
        };
        let mut all = self.clone();
        for other in others
            .iter()
            .filter(|it| !self.in_spec && !it.in_spec && likeness(it) == likeness(self))
        {
            if all.name.len() + other.name.len() < MAX_NAMES_BYTES {
                all.name += &format!(" {}", other.name);
            }
        }

        let text = format!(
            "{} is waiting for the removal of finalizer {}; if the responsible controller is not \
             running, remove it manually",
            self.object(" "),
            self.third_party.join(", "),
        );
        Advice::new(text, all.removal_command())
    }
}

/// Derives the resource name for kubectl from a namespaced URL path.
pub(crate) fn resource_at(path: &str) -> String {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "apis", group, _, "namespaces", _, plural] => format!("{plural}.{group}"),
        _ => path.rsplit('/').next().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_has_finalizers_in_two_places() {
        let advice = |metadata: &[&str], spec: &[&str]| -> Vec<String> {
            let namespace = json!({ "metadata": { "name": "a", "finalizers": metadata }, "spec": { "finalizers": spec } });
            let found = WithFinalizers::of_namespace(&serde_json::from_value(namespace).unwrap());
            found.iter().map(|it| it.removal_advice().to_string()).collect()
        };
        assert_eq!(advice(&[], &["kubernetes"]), [""; 0]);
        let both = advice(&["a.example/auth"], &["kubernetes", "b.example/net"]);
        assert!(
            both[0].contains("a.example/auth") && both[0].contains("kubectl patch namespace a --")
        );
        assert!(both[1].contains(r#"-= ["b.example/net"]"#) && both[1].contains("/a/finalize"));
    }

    #[test]
    fn reports_third_party_finalizers_with_the_removal_command() {
        let found = |finalizers: &[&str]| {
            let meta = json!({ "name": "orders", "namespace": "acme", "finalizers": finalizers });
            let meta = serde_json::from_value(meta).unwrap();
            WithFinalizers::of("KafkaTopic", "kafkatopics.kafka.strimzi.io".to_owned(), &meta)
        };
        for own in [
            "foregroundDeletion",
            "orphan",
            "kubernetes.io/pvc-protection",
            "service.kubernetes.io/load-balancer-cleanup",
            "reprieve.dev/retention",
        ] {
            assert_eq!(found(&[own]), None, "{own}");
        }
        for (finalizers, patch) in [
            (&["strimzi.io/topic-operator"][..], r#"{"metadata":{"finalizers":null}}"#),
            (
                &["kubernetes.io/pvc-protection", "strimzi.io/topic-operator"],
                r#"{"metadata":{"finalizers":["kubernetes.io/pvc-protection"]}}"#,
            ),
        ] {
            let found = found(finalizers).expect("a third-party finalizer");
            assert_eq!(found.describe(), "KafkaTopic/acme/orders: strimzi.io/topic-operator");
            let other = WithFinalizers { name: "events".to_owned(), ..found.clone() };
            let elsewhere = WithFinalizers { namespace: Some("bolt".to_owned()), ..found.clone() };
            assert!(
                found
                    .removal_advice_with(&[other, elsewhere])
                    .to_string()
                    .contains(" orders events -n acme ")
            );

            let advice = found.removal_advice().to_string();
            let command = format!(
                ": kubectl patch kafkatopics.kafka.strimzi.io orders -n acme --type=merge -p '{patch}'"
            );
            assert!(advice.starts_with("KafkaTopic acme/orders"), "{advice}");
            assert!(advice.ends_with(&command), "{advice}");
        }
        let path = "/apis/kafka.strimzi.io/v1/namespaces/acme/kafkatopics";
        assert_eq!(resource_at(path), "kafkatopics.kafka.strimzi.io");
        assert_eq!(resource_at("/api/v1/namespaces/acme/configmaps"), "configmaps");
        for other in ["x", "notkubernetes.io/x", "kueue.x-k8s.io/managed"] {
            assert!(found(&[other]).is_some(), "{other}");
        }
    }
}
