//! The key of an object: group, kind, namespace and name. Pure.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Identifies an object. The API version is omitted, because a cluster upgrade can change it for
/// the same object.
///
/// Examples: `Deployment.apps/acme/web`, `ConfigMap/acme/settings`, `Namespace/acme`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ObjectKey {
    /// The API group. Empty for the core group.
    pub group: String,
    pub kind: String,
    /// `None` for a cluster-scoped object.
    pub namespace: Option<String>,
    pub name: String,
}

/// Returns the API group of an object. Empty for the core group.
pub(crate) fn group_of(object: &Value) -> &str {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    api_version.split_once('/').map_or("", |(group, _)| group)
}

impl ObjectKey {
    /// Returns the namespace that this object is in, or that it is.
    pub fn home(&self) -> Option<&String> {
        self.namespace.as_ref().or(self.is("", "Namespace").then_some(&self.name))
    }

    /// Returns the key for a message or a report.
    pub fn displayed(&self) -> String {
        crate::kinds::format::displayed(&self.to_string(), crate::kinds::format::MAX_NAME_BYTES)
    }

    pub fn new(group: &str, kind: &str, namespace: Option<&str>, name: &str) -> Self {
        let (group, kind, name) = (group.to_owned(), kind.to_owned(), name.to_owned());
        Self { group, kind, namespace: namespace.map(str::to_owned), name }
    }

    /// Returns the key of the PVC `namespace/name`.
    pub fn of_claim(claim: &str) -> Self {
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        Self::new("", "PersistentVolumeClaim", Some(namespace), name)
    }

    /// Returns the key of an object, or `None` if it lacks `apiVersion`, `kind` or a name.
    pub fn of(object: &Value) -> Option<Self> {
        object["apiVersion"].as_str()?;
        let text = |value: &Value| value.as_str().filter(|s| !s.is_empty()).map(str::to_owned);
        Some(Self {
            group: group_of(object).to_owned(),
            kind: text(&object["kind"])?,
            namespace: text(&object["metadata"]["namespace"]),
            name: text(&object["metadata"]["name"])?,
        })
    }

    pub fn is(&self, group: &str, kind: &str) -> bool {
        self.group == group && self.kind == kind
    }

    /// Returns the kind with its API group, such as `Deployment.apps`.
    pub fn qualified_kind(&self) -> String {
        format!("{}.{}", self.kind, self.group).trim_end_matches('.').to_owned()
    }

    pub fn is_rbac(&self) -> bool {
        self.group == "rbac.authorization.k8s.io"
    }

    /// Whether it is a built-in workload or a PVC.
    pub fn runs_or_stores(&self) -> bool {
        self.is_pvc()
            || self.group == "apps"
                && matches!(&*self.kind, "Deployment" | "StatefulSet" | "DaemonSet")
    }

    pub fn is_pvc(&self) -> bool {
        self.is("", "PersistentVolumeClaim")
    }

    /// Returns `namespace/name`, by which statuses and the catalogue refer to a PVC.
    pub fn claim_name(&self) -> String {
        format!("{}/{}", self.namespace.as_deref().unwrap_or_default(), self.name)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        if let Some(namespace) = &self.namespace {
            write!(f, "/{namespace}")?;
        }
        write!(f, "/{}", self.name)
    }
}

impl FromStr for ObjectKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split('/').collect();
        let (kind, namespace, name) = match parts.as_slice() {
            [kind, name] => (*kind, None, *name),
            [kind, namespace, name] => (*kind, Some(*namespace), *name),
            _ => {
                return Err(format!(
                    "{text:?} is not a valid object key; expected Kind[.group][/namespace]/name"
                ));
            }
        };
        if [kind, name, namespace.unwrap_or("x")].iter().any(|part| part.is_empty()) {
            return Err(format!(
                "{text:?} is not a valid object key; expected Kind[.group][/namespace]/name"
            ));
        }
        let (kind, group) = kind.split_once('.').unwrap_or((kind, ""));
        Ok(Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.map(str::to_owned),
            name: name.to_owned(),
        })
    }
}

/// Keys sort by their string form, so printed lists appear sorted.
impl Ord for ObjectKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.to_string().cmp(&other.to_string())
    }
}

impl PartialOrd for ObjectKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for ObjectKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ObjectKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_keys_and_rejects_invalid_ones() {
        for text in ["Deployment.apps/acme/web", "ConfigMap/acme/system:x", "Namespace/acme"] {
            assert_eq!(text.parse::<ObjectKey>().unwrap().to_string(), text);
        }
        for text in ["", "ConfigMap", "A/b/c/d", "A//c", "/a/b"] {
            assert!(text.parse::<ObjectKey>().is_err(), "{text}");
        }
    }
}
