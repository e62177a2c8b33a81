//! Decides whether a StorageClass gives each PVC its own storage. Pure.
//!
//! Some classes name a share or a directory. Their drivers accept one that exists, copy a snapshot over it, and
//! delete it with any of its volumes.

use serde_json::Value;

use crate::kinds::names::ANNOTATION_SHARED_STORAGE;

/// The annotation that makes a StorageClass the default.
pub const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
/// The provisioner of a StorageClass whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The parameters that name the place of a volume, in lower case. They are matched for every provisioner, because
/// an installation can choose the provisioner's name.
const PLACES: [&str; 6] =
    ["sharename", "containername", "subdir", "sub-dir", "pathpattern", "subpathpattern"];
/// The placeholders in such a parameter, in lower case.
const VOLUME_NAME: [&str; 4] = ["pv.metadata.name", ".pv.name", ".pvname", ".pvc.uid"];
const CLAIM_NAME: [&str; 2] = ["pvc.metadata.name", ".pvc.name"];
const CLAIM_NAMESPACE: [&str; 2] = ["pvc.metadata.namespace", ".pvc.namespace"];

/// The PVCs of a class that get the same storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sharing {
    #[default]
    None,
    SameNamespaceAndName,
    SameName,
    Any,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Class {
    pub name: String,
    pub provisioner: String,
    pub sharing: Sharing,
    /// The parameter or annotation that causes the sharing.
    pub cause: String,
    /// The values of all parameters.
    pub values: Vec<String>,
    /// Whether a volume is provisioned without regard to its Pod, in a zone that the provisioner chooses.
    pub binds_immediately: bool,
}

impl Class {
    pub fn of(live: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let parameters = &live["parameters"];
        let by_place = |(key, value)| (sharing(value), format!("the parameter {key}"));
        let (sharing, cause) = match &live["metadata"]["annotations"][ANNOTATION_SHARED_STORAGE] {
            Value::String(value) if value != "false" => {
                (Sharing::Any, format!("the annotation {ANNOTATION_SHARED_STORAGE}"))
            }
            _ => places(parameters).map(by_place).max().unwrap_or_default(),
        };
        Self {
            name: text(&live["metadata"]["name"]),
            provisioner: text(&live["provisioner"]),
            binds_immediately: live["volumeBindingMode"] != "WaitForFirstConsumer",
            sharing,
            cause,
            values: parameters.as_object().into_iter().flatten().map(|(_, it)| text(it)).collect(),
        }
    }

    pub fn provisions(&self) -> bool {
        self.provisioner != NO_PROVISIONER
    }

    /// Returns why a new PVC could get storage that is in use. Sharing up to `harmless` cannot affect it, because
    /// no other PVC has had its name.
    pub fn shares(&self, harmless: Sharing) -> Option<String> {
        let Self { name, cause, .. } = self;
        (self.sharing > harmless).then(|| {
            format!(
                "StorageClass {name} does not give each PVC its own storage, because of {cause}"
            )
        })
    }

    /// Like [`Class::shares`], for the PVC of a mover, whose name is unique.
    pub fn shares_with_mover(&self) -> Option<String> {
        self.shares(Sharing::SameName)
    }
}

/// Returns the parameters of a class, or the attributes of a volume, that name a place.
pub fn places(parameters: &Value) -> impl Iterator<Item = (&str, &str)> {
    // The EFS driver adds a unique suffix to its pattern, unless that is turned off.
    let has_suffix = parameters["ensureUniqueDirectory"].as_str().is_none_or(|it| it == "true");
    let all = parameters.as_object().into_iter().flatten();
    all.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).filter(
        move |(key, value)| {
            let key = key.to_lowercase();
            PLACES.contains(&&*key) && !value.is_empty() && !(key == "subpathpattern" && has_suffix)
        },
    )
}

/// Interprets the name of a place, which may have placeholders such as `${pvc.metadata.name}`.
pub fn sharing(place: &str) -> Sharing {
    let place = place.to_lowercase().replace(' ', "");
    let has = |all: &[&str]| all.iter().any(|it| place.contains(&format!("{{{it}}}")));
    match (has(&VOLUME_NAME), has(&CLAIM_NAME), has(&CLAIM_NAMESPACE)) {
        (true, ..) => Sharing::None,
        (_, true, true) => Sharing::SameNamespaceAndName,
        (_, true, false) => Sharing::SameName,
        _ => Sharing::Any,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_named_place_is_shared_unless_its_name_differs_for_each_volume() {
        for (parameters, expected) in [
            (json!(null), Sharing::None),
            (json!({"server": "n", "share": "/export", "subDir": ""}), Sharing::None),
            (json!({"shareNamePrefix": "company"}), Sharing::None),
            (json!({"subDir": "a/${pv.metadata.name}"}), Sharing::None),
            (json!({"pathPattern": "{{ .PVName }}"}), Sharing::None),
            (json!({"subPathPattern": "a"}), Sharing::None),
            (
                json!({"pathPattern": "${.PVC.namespace}/${.PVC.name}"}),
                Sharing::SameNamespaceAndName,
            ),
            (json!({"subdir": "${pvc.metadata.name}"}), Sharing::SameName),
            (json!({"subDir": "${pvc.metadata.namespace}"}), Sharing::Any),
            (json!({"SHARENAME": "company", "folderName": "${pv.metadata.name}"}), Sharing::Any),
            (json!({"pathPattern": "${.PVC.annotations.path}"}), Sharing::Any),
            (json!({"subPathPattern": "a", "ensureUniqueDirectory": "false"}), Sharing::Any),
        ] {
            assert_eq!(
                Class::of(&json!({"parameters": parameters})).sharing,
                expected,
                "{parameters}"
            );
        }
        let declared = json!({"metadata": {"annotations": {ANNOTATION_SHARED_STORAGE: "true"}}});
        assert!(Class::of(&declared).shares_with_mover().is_some());
    }
}
