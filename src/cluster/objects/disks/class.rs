//! Decides whether a StorageClass gives each PVC its own storage. Pure.
//!
//! Some classes name a share or a directory. Their drivers accept one that exists, copy a snapshot over it, and
//! delete it with any of its volumes.

use serde_json::Value;

use super::volume::Volume;
use crate::kinds::names::ANNOTATION_SHARED_STORAGE;

/// The annotation that makes a StorageClass the default.
pub const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
/// The provisioner of a StorageClass whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The parameters that name the place of a volume, in lower case. They are matched for every provisioner, because
/// an installation can choose the provisioner's name.
const PLACES: [&str; 6] =
    ["sharename", "containername", "subdir", "sub-dir", "pathpattern", "subpathpattern"];
/// The parameters that drivers put into a handle although each volume gets its own place there, in lower case.
const CONTAINERS: [&str; 9] = [
    "server",
    "share",
    "source",
    "ondelete",
    "filesystemid",
    "resourcegroup",
    "storageaccount",
    "secretnamespace",
    "subscriptionid",
];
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
    pub parameters: Vec<(String, String)>,
    /// Whether a user has said that each PVC gets its own storage.
    pub is_declared_unshared: bool,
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
            parameters: parameters
                .as_object()
                .into_iter()
                .flatten()
                .map(|(key, it)| (key.clone(), text(it)))
                .collect(),
            is_declared_unshared: live["metadata"]["annotations"][ANNOTATION_SHARED_STORAGE]
                == "false",
        }
    }

    /// Returns the parameters whose value is a part of a volume's handle.
    pub fn parameters_in<'a>(&'a self, handle: &str) -> impl Iterator<Item = &'a (String, String)> {
        let fields =
            |text: &str| format!("/{}/", text.replace(['#', ':', '|', '@'], "/").trim_matches('/'));
        let handle = fields(handle);
        self.parameters.iter().filter(move |(_, it)| !it.is_empty() && handle.contains(&fields(it)))
    }

    /// Adds what a volume of the class shows. If its handle has an unknown parameter, that may name its place.
    pub fn judged_by(mut self, volume: &Volume) -> Self {
        let is_unknown = |key: &str| !CONTAINERS.contains(&key) && !PLACES.contains(&key);
        let is_in_doubt =
            volume.class == self.name && !self.is_declared_unshared && !volume.is_disk();
        let found = volume
            .handle()
            .and_then(|it| self.parameters_in(it).find(|(key, _)| is_unknown(&key.to_lowercase())));

        if let Some((key, _)) = found.cloned()
            && is_in_doubt
            && self.sharing < Sharing::Any
        {
            self.sharing = Sharing::Any;
            self.cause = format!(
                "the unknown parameter {key}; if it does, annotate it with {ANNOTATION_SHARED_STORAGE}=false"
            );
        }
        self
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

    #[test]
    fn an_unknown_parameter_in_a_handle_may_name_a_share() {
        let is_shared = |parameters: Value, annotation: Value, fs_type: &str| {
            let metadata =
                json!({"name": "c", "annotations": {ANNOTATION_SHARED_STORAGE: annotation}});
            let csi =
                json!({"driver": "d", "volumeHandle": "nas#company#pvc-1", "fsType": fs_type});
            let volume = Volume::of(&json!({"spec": {"storageClassName": "c", "csi": csi}}));
            let class = Class::of(&json!({"metadata": metadata, "parameters": parameters}));
            class.judged_by(&volume).shares_with_mover().is_some()
        };

        assert!(is_shared(json!({"folder": "company"}), Value::Null, ""));
        assert!(!is_shared(json!({"folder": "company"}), json!("false"), ""));
        assert!(!is_shared(json!({"folder": "company"}), Value::Null, "ext4"));
        assert!(!is_shared(
            json!({"server": "nas", "share": "/company", "tier": "com"}),
            Value::Null,
            ""
        ));
    }
}
