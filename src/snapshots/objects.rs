//! Builds and interprets the operator's VolumeSnapshots and VolumeSnapshotContents. Pure.

use chrono::DateTime;
use serde_json::{Value, json};

use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::snapshots::{API_VERSION, CONTENT, Content, GROUP, SNAPSHOT};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::RETAIN;
use crate::kinds::format::listed;
use crate::kinds::names;
use crate::store::CataloguedSnapshot;

/// The annotation that names the [`Owner`], as `Backup/NAME` or `Restore/NAME`.
pub const OWNER: &str = "reprieve.dev/snapshot-owner";
/// The sidecar acts on a deleted content only if it has this annotation.
pub const BEING_DELETED: &str = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted";
/// This finalizer keeps a content until the sidecar has deleted its snapshot.
pub const BOUND_PROTECTION: &str =
    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";
/// This finalizer keeps a VolumeSnapshot while a volume is provisioned from it.
const SOURCE_PROTECTION: &str =
    "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
/// The prefix of the annotations that name the driver's Secret.
const SECRET_ANNOTATIONS: &str = "snapshot.storage.kubernetes.io/deletion-secret-";
/// The label by which the sidecar of a node-local driver finds its contents.
const NODE_LABEL: &str = "snapshot.storage.kubernetes.io/managed-by";

/// The Backup or Restore that a snapshot object is created for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub kind: &'static str,
    pub name: String,
    pub uid: String,
}

impl Owner {
    pub const BACKUP: &str = "Backup";
    pub const RESTORE: &str = "Restore";

    pub fn backup(name: &str, uid: &str) -> Self {
        Self { kind: Self::BACKUP, name: name.to_owned(), uid: uid.to_owned() }
    }

    pub fn restore(name: &str, uid: &str) -> Self {
        Self { kind: Self::RESTORE, ..Self::backup(name, uid) }
    }

    pub fn of(object: &Value) -> Option<Self> {
        Self::in_label(object, names::LABEL_SNAPSHOT_FOR)
    }

    /// Returns the owner of an object that has the owner's UID in this label.
    pub fn in_label(object: &Value, label: &str) -> Option<Self> {
        let uid = object["metadata"]["labels"][label].as_str()?;
        match object["metadata"]["annotations"][OWNER].as_str()?.split_once('/')? {
            (Self::BACKUP, name) => Some(Self::backup(name, uid)),
            (Self::RESTORE, name) => Some(Self::restore(name, uid)),
            _ => None,
        }
    }

    /// Whether an object names an owner, even if someone has removed its labels.
    pub fn is_named_by(object: &Value) -> bool {
        !object["metadata"]["annotations"][OWNER].is_null()
    }

    /// Returns the name of this owner's VolumeSnapshot for a PVC. It is the same after a restart.
    pub fn snapshot_name(&self, claim: &str) -> String {
        let digest = digest_of(format!("{}/{claim}", self.uid).as_bytes());
        format!("{}{}", names::SNAPSHOT_PREFIX, &digest["sha256:".len()..][..32])
    }

    /// Returns the labels and annotations of this owner's objects for a PVC.
    pub fn metadata(&self, claim: &str) -> Value {
        let mut metadata = self.marks(names::LABEL_SNAPSHOT_FOR);
        metadata["annotations"][names::ANNOTATION_SNAPSHOT_OF] = json!(split_claim(claim).1);
        metadata
    }

    /// Returns the metadata from which [`Owner::in_label`] finds this owner.
    pub fn marks(&self, label: &str) -> Value {
        let name = format!("{}/{}", self.kind, self.name);
        json!({ "labels": { (label): self.uid }, "annotations": { (OWNER): name } })
    }

    /// Builds this owner's VolumeSnapshot for a PVC.
    pub fn snapshot(&self, claim: &str, spec: &Value) -> Value {
        let mut metadata = self.metadata(claim);
        metadata["name"] = json!(self.snapshot_name(claim));
        metadata["namespace"] = json!(split_claim(claim).0);
        add_finalizer_for_mover(&mut metadata, claim, SOURCE_PROTECTION);
        json!({ "apiVersion": API_VERSION, "kind": SNAPSHOT, "metadata": metadata, "spec": spec })
    }

    /// Builds a content for an existing storage snapshot, reserved for [`Owner::snapshot`].
    pub fn content(&self, name: &str, snapshot: &CataloguedSnapshot) -> Value {
        let CataloguedSnapshot { claim, driver, handle, class_name, volume_mode, .. } = snapshot;
        let mut metadata = self.metadata(claim);
        metadata["name"] = json!(name);
        add_finalizer_for_mover(&mut metadata, claim, BOUND_PROTECTION);
        for (key, value) in &snapshot.annotations {
            metadata["annotations"][key] = json!(value);
        }
        if let Some(node) = &snapshot.node {
            metadata["labels"][NODE_LABEL] = json!(node);
        }
        json!({
            "apiVersion": API_VERSION, "kind": CONTENT, "metadata": metadata,
            "spec": {
                "deletionPolicy": RETAIN, "driver": driver, "source": { "snapshotHandle": handle },
                "volumeSnapshotClassName": class_name, "sourceVolumeMode": volume_mode,
                "volumeSnapshotRef": { "namespace": split_claim(claim).0, "name": self.snapshot_name(claim) },
            },
        })
    }
}

/// Saves the snapshot controller a request, of which it sends only five a second by default. Outside the
/// movers' namespace, the finalizer could block a tenant if no controller runs.
fn add_finalizer_for_mover(metadata: &mut Value, claim: &str, finalizer: &str) {
    if split_claim(claim).0 == names::DATA_NAMESPACE {
        metadata["finalizers"] = json!([finalizer]);
    }
}

/// Describes a ready content for the catalogue. Returns `None` if it is not ready.
pub fn catalogued(claim: &str, live: &Value) -> Option<CataloguedSnapshot> {
    taken(claim, live).filter(|_| Content::of(live).ready)
}

/// Describes a content that has a handle, even if its snapshot is still being uploaded.
pub fn taken(claim: &str, live: &Value) -> Option<CataloguedSnapshot> {
    let content = Content::of(live);
    let annotations = live["metadata"]["annotations"].as_object().into_iter().flatten();
    let annotations = annotations.filter(|(key, _)| key.starts_with(SECRET_ANNOTATIONS));
    Some(CataloguedSnapshot {
        claim: claim.to_owned(),
        backup_uid: None,
        content: content.precondition.name,
        driver: content.driver,
        handle: content.handle?,
        class_name: content.class,
        volume_mode: content.mode,
        node: live["metadata"]["labels"][NODE_LABEL].as_str().map(str::to_owned),
        time: (content.time > 0).then(|| DateTime::from_timestamp_nanos(content.time).into()),
        bytes: content.bytes,
        consistency: None,
        annotations: annotations
            .filter_map(|(k, v)| Some((k.clone(), v.as_str()?.to_owned())))
            .collect(),
    })
}

/// Returns the last error of a VolumeSnapshot or content, on one line and of bounded length.
pub fn error_of(live: &Value) -> Option<String> {
    let message = live["status"]["error"]["message"].as_str()?;
    // The sidecar quotes the driver's gRPC error inside several messages of its own.
    let drivers = message.split_once("rpc error: code = ").map_or(message, |(_, rest)| rest);
    let text = drivers.trim_end_matches(['"', '\\']).replacen(" desc = ", ": ", 1);
    Some(text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(400).collect())
}

/// Whether the driver has reported that a content's snapshot does not exist. Other errors may pass.
pub fn is_missing_in_storage(content: &Value) -> bool {
    let message = content["status"]["error"]["message"].as_str().unwrap_or_default();
    ["can not find snapshot", "code = NotFound"].iter().any(|text| message.contains(text))
}

/// Whether an expired snapshot can be deleted from the storage system. `others` are the contents that may share it.
pub fn is_deletable(live: &Value, others: &[Content]) -> bool {
    let (content, metadata) = (Content::of(live), &live["metadata"]);
    let is_shared = others.iter().any(|other| {
        other.precondition.uid != content.precondition.uid
            && other.handle.is_some()
            && (&other.driver, &other.handle) == (&content.driver, &content.handle)
    });
    let is_pinned = !metadata["annotations"][names::ANNOTATION_KEEP_DISK].is_null();
    // The sidecar deletes only a snapshot that it has found.
    let is_unconfirmed = content.pre_provisioned
        && live["status"]["snapshotHandle"].is_null()
        && !is_missing_in_storage(live);
    metadata["deletionTimestamp"].is_null() && !is_shared && !is_pinned && !is_unconfirmed
}

/// Makes a new PVC start from a VolumeSnapshot. Returns a note if the PVC had to grow to `bytes`.
pub fn provision_from(claim: &mut Value, snapshot: &str, bytes: Option<i64>) -> Option<String> {
    let spec = claim["spec"].as_object_mut()?;
    // A selector rules out dynamic provisioning.
    for field in ["volumeName", "dataSourceRef", "selector"] {
        spec.remove(field);
    }
    spec.insert(
        "dataSource".to_owned(),
        json!({ "apiGroup": GROUP, "kind": SNAPSHOT, "name": snapshot }),
    );
    let request = claim.pointer_mut("/spec/resources/requests/storage")?;
    let (requested, bytes) = (request.as_str()?.to_owned(), bytes?);
    (quantity(&requested)? < bytes as f64).then(|| {
        let size = format_bytes(bytes);
        *request = json!(size);
        format!(
            "The PVC requests {size} instead of {requested}, because the snapshot is that large; \
             update the size in its manifest"
        )
    })
}

/// Explains why a StorageClass cannot restore a driver's snapshot. `provisioner` is `None` if the
/// class does not exist. Another provisioner might ignore the snapshot and create an empty volume.
pub fn class_problem(class: &str, provisioner: Option<&str>, driver: &str) -> Option<String> {
    let problem = match provisioner {
        Some(provisioner) if provisioner == driver => return None,
        Some(other) => format!("its StorageClass {class} has the provisioner {other}"),
        None if class.is_empty() => "it has no StorageClass".to_owned(),
        None => format!("its StorageClass {class} does not exist"),
    };
    Some(format!(
        "{problem}, and the snapshot needs one of the driver {driver}; to use another class, add \
         --storage-class={class}=NEW"
    ))
}

/// Parses a Kubernetes quantity.
pub fn quantity(text: &str) -> Option<f64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = |unit: &str| {
        ["", "k", "M", "G", "T", "P", "E"].iter().position(|it| it.eq_ignore_ascii_case(unit))
    };
    let factor = match &text[number.len()..] {
        "m" => 0.001,
        unit => match unit.strip_suffix('i') {
            Some(unit) => 1024_f64.powi(power(unit)? as i32),
            None => 1000_f64.powi(power(unit)? as i32),
        },
    };
    Some(number.parse::<f64>().ok()? * factor)
}

pub fn format_bytes(bytes: i64) -> String {
    let exact = [(30, "Gi"), (20, "Mi"), (10, "Ki")]
        .into_iter()
        .find(|(shift, _)| bytes % (1 << shift) == 0);
    exact.map_or_else(|| bytes.to_string(), |(shift, unit)| format!("{}{unit}", bytes >> shift))
}

pub const DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";

/// Selects the only VolumeSnapshotClass of a driver, or its default class.
pub fn class_of(driver: &str, classes: &[Value]) -> Result<String, String> {
    let names = |only_default: bool| -> Vec<String> {
        let is_default = |it: &Value| it["metadata"]["annotations"][DEFAULT_CLASS] == "true";
        let matching =
            classes.iter().filter(|it| it["driver"] == driver && (!only_default || is_default(it)));
        matching.filter_map(|it| it["metadata"]["name"].as_str()).map(str::to_owned).collect()
    };
    match (names(false).as_slice(), names(true).as_slice()) {
        ([name], _) | (_, [name]) => Ok(name.clone()),
        ([], _) => Err(format!("the driver {driver} has no VolumeSnapshotClass; create one")),
        (all, _) => Err(format!(
            "the driver {driver} has the VolumeSnapshotClasses {}; annotate exactly one with \
             {DEFAULT_CLASS}=true",
            listed(all, 3)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::disks::snapshots::is_reserved_name;

    #[test]
    fn names_are_reserved_and_differ_by_owner_and_pvc() {
        let (one, other) = (Owner::backup("b", "1"), Owner::restore("b", "2"));
        let names =
            [one.snapshot_name("a/x"), one.snapshot_name("a/y"), other.snapshot_name("a/x")];
        assert!(names.iter().all(|name| is_reserved_name(&json!(name)) && name.len() <= 63));
        assert!(names[0] != names[1] && names[0] != names[2]);
        assert!(!is_reserved_name(&json!("reprieve-snapshot-of-mine")));
        assert_eq!(Owner::of(&other.snapshot("a/x", &json!({}))), Some(other));
    }

    #[test]
    fn a_pvc_grows_to_the_size_of_its_snapshot() {
        for (requested, bytes, expected) in [
            ("1Gi", 1 << 30, "1Gi"),
            ("1G", 1 << 30, "1Gi"),
            ("500Mi", 5 << 30, "5Gi"),
            ("1.5Gi", 1 << 30, "1.5Gi"),
            ("1e3", 1001, "1001"),
            ("1288490188800m", 2 << 30, "2Gi"),
            ("2Ti", 0, "2Ti"),
        ] {
            let mut claim = json!({"spec": {"volumeName": "v", "resources": {"requests": {"storage": requested}}}});
            let note = provision_from(&mut claim, "s", Some(bytes));
            assert_eq!(claim["spec"]["resources"]["requests"]["storage"], expected);
            assert_eq!(note.is_some(), requested != expected, "{requested}");
            assert!(
                claim["spec"]["volumeName"].is_null() && claim["spec"]["dataSource"]["name"] == "s"
            );
        }
    }

    #[test]
    fn only_a_definite_answer_means_that_a_snapshot_is_missing() {
        let content = |message: &str| json!({"status": {"error": {"message": message}}});
        let limited = content("failed: \"rpc error: code = ResourceExhausted desc = too\nmany\"");
        assert!(!is_missing_in_storage(&limited));
        assert_eq!(error_of(&limited).as_deref(), Some("ResourceExhausted: too many"));
        assert!(is_missing_in_storage(&content("failed: can not find snapshot for snapshotID s")));
    }
}
