//! Summarizes a PersistentVolume for decisions. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::claim_record::{ClaimRecord, recorded_owner};
use crate::cluster::objects::hold_record::without_hold;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::third_party::Controller;
use crate::kinds::{SiteHistory, Time, names};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub uid: String,
    pub created: Option<Time>,
    /// The PVC in `spec.claimRef`, as `namespace/name`.
    pub claim: Option<String>,
    /// The UID of that PVC. Unset while the volume is only reserved for it.
    pub claim_uid: Option<String>,
    /// The stamp in its record of that PVC.
    pub claim_stamp: Option<String>,
    /// The custom resource that controls that PVC, according to the record.
    pub owner: Option<Box<Controller>>,
    pub is_bound: bool,
    /// When its PVC was deleted.
    pub released: Option<Time>,
    /// When it entered its phase, unless that is `Bound`.
    pub unbound_since: Option<Time>,
    pub is_retained: bool,
    pub is_deleting: bool,
    /// The ID of the Site that it is retained for, or that its PVC belonged to.
    pub site_id: Option<String>,
    pub holders: Vec<Holder>,
    /// The announced time of its release.
    pub release_time: Option<Time>,
    /// What keeps it from being released, as far as the volume says.
    pub blocker: Option<String>,
    /// Whether a rollback or restore has given its PVC another volume.
    pub is_replaced: bool,
    /// Whether a rollback or restore has given it to its last PVC.
    pub is_restored: bool,
    pub class: String,
    pub capacity: Option<String>,
    pub is_block: bool,
    pub modes: Vec<String>,
    pub attributes_class: String,
    /// Read only if it names no PVC, because only then can a selector match it.
    pub labels: BTreeMap<String, String>,
    /// Whether a provisioner has created it.
    pub is_provisioned: bool,
    /// The CSI driver.
    pub driver: Option<String>,
    /// Identifies the disk or directory. Two PersistentVolumes with the same value share their files.
    pub storage: Option<String>,
    /// Whether it is a disk with a file system of its own, and not a directory of a shared one.
    pub is_formatted: bool,
    /// Whether a restore created it from the record in a backup.
    pub is_recreated: bool,
    /// Whether it was created from the disk ledger of another cluster, and has had no PVC since.
    pub is_taken_over: bool,
    /// Whether a user wants its disk to stay.
    pub is_pinned: bool,
    /// Whether it belongs to a mover.
    pub is_temporary: bool,
    /// The mover that has begun to fill it and has not finished.
    pub half_filled_by: Option<String>,
    /// Why it has failed its mount test.
    pub unmountable: Option<String>,
    /// Whether it has passed that test.
    pub is_tested: bool,
    /// The NodeSelector that it requires, as JSON.
    pub node_affinity: Option<Box<str>>,
}

/// The times that a volume had in another cluster. They apply until it gets a new PVC.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TakenOver {
    pub claim_uid: Value,
    pub created: Option<Time>,
    pub released: Option<Time>,
}

impl TakenOver {
    fn of(live: &Value) -> Option<Self> {
        let text = live["metadata"]["annotations"][names::ANNOTATION_TAKEN_OVER].as_str()?;
        let record: Self = serde_json::from_str(text).ok()?;
        (record.claim_uid == live["spec"]["claimRef"]["uid"]).then_some(record)
    }
}

/// Parts of the names of the drivers and provisioners that serve directories.
const DIRECTORY_DRIVERS: [&str; 7] = ["nfs", "efs", "smb", "cephfs", "file", "local", "hostpath"];

impl Volume {
    pub fn of(live: &Value) -> Self {
        let (metadata, spec) = (&live["metadata"], &live["spec"]);
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let time = |value: &Value| serde_json::from_value(value.clone()).ok();
        let (reference, record) = (&spec["claimRef"], OriginalState::of(live).unwrap_or_default());
        let claim = text(&reference["namespace"]).zip(text(&reference["name"]));
        let is_released = live["status"]["phase"] == "Released";
        let is_bound = live["status"]["phase"] == "Bound";
        let transition = time(&live["status"]["lastPhaseTransitionTime"]);
        let last_claim = ClaimRecord::of(live);
        let earlier = TakenOver::of(live);
        Self {
            name: text(&metadata["name"]).unwrap_or_default(),
            uid: text(&metadata["uid"]).unwrap_or_default(),
            created: earlier
                .as_ref()
                .and_then(|it| it.created)
                .or(time(&metadata["creationTimestamp"])),
            claim: claim.map(|(namespace, name)| format!("{namespace}/{name}")),
            claim_uid: text(&reference["uid"]),
            released: earlier
                .as_ref()
                .and_then(|it| it.released)
                .or(transition)
                .filter(|_| is_released),
            unbound_since: transition.filter(|_| !is_bound),
            is_retained: spec["persistentVolumeReclaimPolicy"] == RETAIN,
            is_deleting: !metadata["deletionTimestamp"].is_null(),
            is_bound,
            owner: recorded_owner(live)
                .and_then(|owner| Controller::named_by(&owner, reference["namespace"].as_str()))
                .map(Box::new),
            claim_stamp: last_claim.as_ref().map(|it| it.stamp.clone()),
            is_restored: last_claim.as_ref().is_some_and(|it| it.is_restored),
            site_id: record.site_id.or(last_claim.map(|it| it.site_id)),
            is_replaced: record.holders.iter().any(|it| matches!(it, Holder::Rollback(_)))
                || reference["uid"].is_string()
                    && metadata["annotations"][names::ANNOTATION_REPLACED_FOR] == reference["uid"],
            holders: record.holders,
            release_time: record.release_time,
            blocker: match metadata["annotations"].get(names::ANNOTATION_KEEP_DISK) {
                Some(_) => Some(format!("it has the annotation {}", names::ANNOTATION_KEEP_DISK)),
                None => text(&metadata["annotations"][names::ANNOTATION_KEPT_BECAUSE]),
            },
            class: text(&spec["storageClassName"]).unwrap_or_default(),
            capacity: text(&spec["capacity"]["storage"]),
            is_block: spec["volumeMode"] == "Block",
            modes: serde_json::from_value(spec["accessModes"].clone()).unwrap_or_default(),
            attributes_class: text(&spec["volumeAttributesClassName"]).unwrap_or_default(),
            labels: reference
                .is_null()
                .then(|| serde_json::from_value(metadata["labels"].clone()).ok())
                .flatten()
                .unwrap_or_default(),
            is_provisioned: metadata["annotations"]["pv.kubernetes.io/provisioned-by"].is_string(),
            driver: text(&spec["csi"]["driver"]),
            storage: storage_of(spec),
            is_formatted: matches!(
                spec["csi"]["fsType"].as_str(),
                Some("ext2" | "ext3" | "ext4" | "xfs" | "btrfs")
            ),
            is_recreated: metadata["annotations"][names::ANNOTATION_RECREATED_FROM].is_string(),
            is_taken_over: earlier.is_some(),
            is_pinned: !metadata["annotations"][names::ANNOTATION_KEEP_DISK].is_null(),
            half_filled_by: text(&metadata["annotations"][names::ANNOTATION_HALF_FILLED]),
            unmountable: text(&metadata["annotations"][names::ANNOTATION_UNMOUNTABLE]),
            is_tested: metadata["annotations"][names::ANNOTATION_MOUNTED].is_string(),
            node_affinity: spec["nodeAffinity"].get("required").map(|it| it.to_string().into()),
            is_temporary: metadata["labels"][names::LABEL_MOVER].is_string(),
        }
    }

    /// Whether it is storage of one node, or a shared file system. Such storage often has no snapshots at all.
    pub fn is_local_or_shared(&self) -> bool {
        let is_directory = self.storage.as_ref().is_some_and(|it| !it.starts_with("csi://"));
        let driver = self.driver.as_deref().unwrap_or_default();
        let affinity = self.node_affinity.as_deref().unwrap_or_default();
        // The topology key of a driver for a node's disks names the node.
        let is_on_one_node = ["/hostname\"", "/node\"", "/nodename\"", "/nodeid\""];

        is_directory
            || self.modes.iter().any(|it| it.ends_with("Many"))
            || DIRECTORY_DRIVERS.iter().any(|it| driver.contains(it))
            || is_on_one_node.iter().any(|it| affinity.contains(it))
    }

    /// Returns its CSI handle, unless the driver is known to serve a share.
    pub fn handle(&self) -> Option<&str> {
        Some(self.storage.as_ref()?.strip_prefix("csi://")?.split_once('/')?.1)
    }

    /// Whether it is a whole disk, which no other volume can be.
    pub fn is_disk(&self) -> bool {
        (self.is_formatted || self.is_block) && self.handle().is_some()
    }

    /// Returns why no workload may start on it.
    pub fn half_filled(&self) -> Option<String> {
        let (name, annotation) = (&self.name, names::ANNOTATION_HALF_FILLED);
        self.half_filled_by.is_some().then(|| format!(
            "the volume {name} may have only a part of a restored copy; if its root has no file .reprieve-restore-*, run \
             `kubectl annotate pv {name} {annotation}-`"
        ))
    }

    /// How long the recycle bin keeps it after its PVC.
    pub fn bin_seconds(&self) -> Option<i64> {
        self.holders.iter().find_map(Holder::bin_seconds)
    }

    /// The end of its window, if it is in the recycle bin.
    pub fn bin_end(&self) -> Option<Time> {
        Some(self.unbound_since?.plus_seconds(self.bin_seconds()?))
    }

    /// The earliest time of its release. It is unknown while that depends on backups.
    pub fn expiry(&self) -> Option<Time> {
        self.release_time.max(self.bin_end().filter(|_| self.holders.len() == 1))
    }

    /// Whether it names a tenant's PVC and is not bound to it.
    pub fn has_lost_claim(&self) -> bool {
        self.claim.is_some() && !self.is_bound && !self.is_temporary
    }

    /// The annotation of a DeletionPolicy that releases it early. It ceases to apply when the volume is bound again.
    pub fn empty_order(&self) -> (String, String) {
        (
            format!("{}{}", names::EMPTY_PREFIX, self.uid),
            format!("{}/{}", self.name, self.claim_uid.as_deref().unwrap_or_default()),
        )
    }

    /// Whether it outlives a PVC that it has had, and is not known to be another Site's.
    pub fn may_be_kept_for(&self, site_id: &str) -> bool {
        self.claim_uid.is_some()
            && self.is_retained
            && !self.is_temporary
            && self.site_id.as_ref().is_none_or(|id| id == site_id)
    }

    /// Whether its last PVC belonged to this history of a Site's ID.
    pub fn is_of_history(&self, history: &SiteHistory) -> bool {
        self.released.is_none_or(|time| history.owns(time))
    }

    /// Whether a user has reserved it for a PVC that has not taken it yet.
    pub fn is_reserved(&self) -> bool {
        self.claim.is_some() && self.claim_uid.is_none() && !self.is_deleting && !self.is_temporary
    }
}

/// Returns a volume with the reclaim policy that a backup can rely on. Only a DeletionRequest retains it until its backups expire.
/// An annotation shows that the recycle bin has retained it, so that its disk may outlive the cluster.
pub fn with_lasting_policy(mut live: Value) -> Value {
    let volume = Volume::of(&live);
    if volume.holders.iter().all(|holder| holder.request_uid().is_none()) {
        without_hold(&mut live);
    }

    let lasting = live["spec"]["persistentVolumeReclaimPolicy"].clone();
    if volume.is_retained && volume.bin_seconds().is_some() && lasting != RETAIN {
        live["metadata"]["annotations"][names::ANNOTATION_POLICY_BEFORE_BIN] = lasting;
    }
    live
}

/// Returns the own reclaim policy of a recorded or recreated volume that the recycle bin had retained.
pub fn policy_before_bin(volume: &Value) -> Option<&str> {
    volume["metadata"]["annotations"][names::ANNOTATION_POLICY_BEFORE_BIN].as_str()
}

fn storage_of(spec: &Value) -> Option<String> {
    let path = |parts: &[&Value]| {
        let steps = parts.iter().filter_map(|it| it.as_str()).flat_map(|it| it.split('/'));
        steps.filter(|step| !step.is_empty() && *step != ".").collect::<Vec<_>>().join("/")
    };
    let (csi, nfs, attributes) = (&spec["csi"], &spec["nfs"], &spec["csi"]["volumeAttributes"]);
    if let Some(server) = nfs["server"].as_str() {
        return Some(format!("nfs://{server}/{}", path(&[&nfs["path"]])));
    }
    // The handles of the NFS driver differ even for the same directory.
    if let (Some(server), true) = (attributes["server"].as_str(), attributes["share"].is_string()) {
        let parts = [&attributes["share"], &attributes["subdir"], &attributes["subDir"]];
        return Some(format!("nfs://{server}/{}", path(&parts)));
    }
    if let Some((driver, handle)) = csi["driver"].as_str().zip(csi["volumeHandle"].as_str()) {
        // These drivers add the volume's name to the handle of a share that their class names.
        let fields = match driver {
            "file.csi.azure.com" | "blob.csi.azure.com" => 3,
            "smb.csi.k8s.io" => 2,
            _ => return Some(format!("csi://{driver}/{handle}")),
        };
        let share: Vec<&str> = handle.split('#').take(fields).collect();
        return Some(format!("share://{driver}/{}", share.join("/")));
    }
    let local = [&spec["local"]["path"], &spec["hostPath"]["path"]];
    let nodes = &spec["nodeAffinity"]["required"];
    local.iter().any(|it| it.is_string()).then(|| format!("file://{nodes}/{}", path(&local)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cloud_disk_is_neither_local_nor_shared() {
        let csi = |driver: &str, key: &str, mode: &str| {
            let terms =
                json!([{"matchExpressions": [{"key": key, "operator": "In", "values": ["a"]}]}]);
            json!({
                "csi": {"driver": driver, "volumeHandle": "h"}, "accessModes": [mode],
                "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
            })
        };
        let zone = "topology.kubernetes.io/zone";
        for (spec, expected) in [
            (json!({"hostPath": {"path": "/x"}}), true),
            (json!({"local": {"path": "/x"}}), true),
            (json!({"nfs": {"server": "n", "path": "/x"}}), true),
            (csi("efs.csi.aws.com", zone, "ReadWriteOnce"), true),
            (csi("driver.longhorn.io", zone, "ReadWriteMany"), true),
            (csi("topolvm.io", "topology.topolvm.io/node", "ReadWriteOnce"), true),
            (csi("ebs.csi.aws.com", zone, "ReadWriteOnce"), false),
            (csi("rbd.csi.ceph.com", zone, "ReadWriteOncePod"), false),
            (json!({"iscsi": {}}), false),
        ] {
            let volume = Volume::of(&json!({"spec": spec}));
            assert_eq!(volume.is_local_or_shared(), expected, "{spec}");
        }
    }

    #[test]
    fn two_volumes_for_one_directory_have_the_same_storage() {
        let nfs = |path: &str| json!({"nfs": {"server": "n", "path": path}});
        let driver = |handle: &str, directory: &str| json!({"csi": {"driver": "d", "volumeHandle": handle, "volumeAttributes": {"server": "n", "share": "/x", "subdir": directory}}});
        let csi = |handle: &str| json!({"csi": {"driver": "d", "volumeHandle": handle}});
        let local =
            |node: &str| json!({"local": {"path": "/x"}, "nodeAffinity": {"required": node}});
        let azure =
            |handle: &str| json!({"csi": {"driver": "file.csi.azure.com", "volumeHandle": handle}});
        for (one, other, is_same) in [
            (azure("g#a#share##pvc-1"), azure("g#a#share##pvc-2"), true),
            (azure("g#a#pvc-1##"), azure("g#a#pvc-2##"), false),
            (nfs("/x/a"), nfs("/x//a/"), true),
            (nfs("/x/a"), nfs("/x/b"), false),
            (driver("1", "a"), driver("2", "a"), true),
            (driver("1", "a"), nfs("/x/a"), true),
            (driver("1", "a"), driver("2", "b"), false),
            (csi("1"), csi("1"), true),
            (csi("1"), csi("2"), false),
            (local("a"), local("a"), true),
            (local("a"), local("b"), false),
        ] {
            assert_eq!(
                storage_of(&one).unwrap() == storage_of(&other).unwrap(),
                is_same,
                "{one} {other}"
            );
        }
    }
}
