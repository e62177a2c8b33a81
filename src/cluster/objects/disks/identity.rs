//! Finds the PersistentVolumes that name the same disk, whatever their drivers are.
//!
//! A false match keeps a disk, and a missed one destroys it, so the comparison is generous.

use std::collections::BTreeSet;

use kube::Client;
use serde_json::Value;

use super::index::visit_all;
use super::volume::Volume;
use crate::cluster::client::error::Result;

/// The fields of a volume's spec that identify its disk in the storage system.
const ID_FIELDS: [&str; 12] = [
    "/csi/volumeHandle",
    "/csi/volumeAttributes/imageName",
    "/csi/volumeAttributes/subvolumePath",
    "/csi/volumeAttributes/rootPath",
    "/awsElasticBlockStore/volumeID",
    "/azureDisk/diskURI",
    "/cephfs/path",
    "/cinder/volumeID",
    "/gcePersistentDisk/pdName",
    "/portworxVolume/volumeID",
    "/rbd/image",
    "/vsphereVolume/volumePath",
];

/// The ways in which one PersistentVolume names its storage.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Disk {
    volume: String,
    is_temporary: bool,
    ids: BTreeSet<String>,
    /// A directory on a server or a node, with a trailing slash.
    directory: Option<String>,
    /// The host names to which a local directory is limited. It is empty if any node may have it.
    hosts: BTreeSet<String>,
}

impl Disk {
    fn of(live: &Value) -> Self {
        let volume = Volume::of(live);
        let spec = &live["spec"];

        let local = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str());
        let share = volume.storage.as_deref().filter(|it| !it.starts_with("csi://"));
        let directory = local.or(share).map(|path| {
            let steps = path.split('/').filter(|step| !matches!(*step, "" | "."));
            steps.flat_map(|step| [step, "/"]).collect()
        });

        Self {
            volume: volume.name,
            is_temporary: volume.is_temporary,
            ids: ids_of(spec),
            directory,
            hosts: local.map(|_| hosts_of(spec)).unwrap_or_default(),
        }
    }

    /// Whether deleting this disk would delete the storage of `other`.
    fn contains(&self, other: &Self) -> bool {
        let directories = self.directory.as_ref().zip(other.directory.as_ref());
        let is_inside = directories.is_some_and(|(outer, inner)| inner.starts_with(outer));
        let may_share_host = self.hosts.is_empty()
            || other.hosts.is_empty()
            || !self.hosts.is_disjoint(&other.hosts);

        !self.ids.is_disjoint(&other.ids) || is_inside && may_share_host
    }
}

fn ids_of(spec: &Value) -> BTreeSet<String> {
    let text = |field: &str| spec.pointer(field)?.as_str().filter(|it| !it.is_empty());
    let mut ids: BTreeSet<String> = ID_FIELDS.into_iter().filter_map(text).map(short_id).collect();

    let azure_share = text("/csi/volumeHandle")
        .filter(|_| spec["csi"]["driver"] == "file.csi.azure.com")
        .and_then(|handle| text("/csi/volumeAttributes/shareName").or(handle.split('#').nth(2)));
    ids.extend(azure_share.or(text("/azureFile/shareName")).map(short_id));

    for target in [&spec["iscsi"], &spec["csi"]["volumeAttributes"]] {
        let lun = target["lun"].to_string();
        ids.extend(target["iqn"].as_str().map(|iqn| format!("{iqn}/{}", lun.trim_matches('"'))));
    }
    ids
}

/// Removes the zone or project, which only some drivers put before the name of a cloud disk.
fn short_id(id: &str) -> String {
    let id = id.to_lowercase();
    match id.rsplit_once('/') {
        Some((place, name)) if place.starts_with("aws:") || place.ends_with("/disks") => {
            name.to_owned()
        }
        _ => id,
    }
}

fn hosts_of(spec: &Value) -> BTreeSet<String> {
    fn items(list: &Value) -> &[Value] {
        list.as_array().map_or(&[], Vec::as_slice)
    }
    items(&spec["nodeAffinity"]["required"]["nodeSelectorTerms"])
        .iter()
        .flat_map(|term| items(&term["matchExpressions"]))
        .filter(|rule| rule["key"] == "kubernetes.io/hostname" && rule["operator"] == "In")
        .flat_map(|rule| items(&rule["values"]))
        .filter_map(|host| host.as_str().map(str::to_owned))
        .collect()
}

/// The disks of all PersistentVolumes in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disks(Vec<Disk>);

impl Disks {
    pub fn of<'a>(volumes: impl IntoIterator<Item = &'a Value>) -> Self {
        Self(volumes.into_iter().map(Disk::of).collect())
    }

    pub fn add(&mut self, volume: &Value) {
        self.0.push(Disk::of(volume));
    }

    /// Reads the volumes from the API server, and not from a cache.
    pub async fn list(client: &Client) -> Result<Self> {
        let mut all = vec![];
        visit_all(client, |live| all.push(Disk::of(live))).await?;
        Ok(Self(all))
    }

    /// Leaves out the volumes through which movers read, which exist only for one backup.
    pub fn without_temporary(mut self) -> Self {
        self.0.retain(|disk| !disk.is_temporary);
        self
    }

    /// Returns another PersistentVolume that would lose its data if this one's disk were deleted.
    pub fn shared_with(&self, volume: &Value) -> Option<String> {
        let own = Disk::of(volume);
        let other =
            self.0.iter().find(|other| other.volume != own.volume && own.contains(other))?;
        Some(other.volume.clone())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn csi(driver: &str, handle: &str) -> Value {
        json!({"csi": {"driver": driver, "volumeHandle": handle}})
    }

    fn nfs(path: &str) -> Value {
        json!({"nfs": {"server": "files", "path": path}})
    }

    fn local(host: &str) -> Value {
        let rule = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
        let required = json!({"nodeSelectorTerms": [{"matchExpressions": [rule]}]});
        json!({"local": {"path": "/mnt/a"}, "nodeAffinity": {"required": required}})
    }

    #[test]
    fn finds_the_same_disk_under_another_driver() {
        let iscsi = json!({"csi": {"volumeAttributes": {"iqn": "iqn.a", "lun": "1"}}});
        let rows = [
            (csi("old", "vol-1"), csi("new", "vol-1"), true),
            (csi("old", "vol-1"), csi("old", "vol-10"), false),
            (csi("old", "one/data"), csi("old", "two/data"), false),
            (
                json!({"awsElasticBlockStore": {"volumeID": "aws://z/vol-1"}}),
                csi("ebs", "vol-1"),
                true,
            ),
            (
                csi("pd", "projects/p/zones/z/disks/d"),
                json!({"gcePersistentDisk": {"pdName": "d"}}),
                true,
            ),
            (
                csi("disk", "/GROUP/disks/D"),
                json!({"azureDisk": {"diskURI": "/group/disks/d"}}),
                true,
            ),
            (csi("file.csi.azure.com", "g#a#s##1"), json!({"azureFile": {"shareName": "s"}}), true),
            (iscsi.clone(), json!({"iscsi": {"iqn": "iqn.a", "lun": 1}}), true),
            (iscsi, json!({"iscsi": {"iqn": "iqn.a", "lun": 2}}), false),
            (nfs("/x/a"), nfs("/x//a/uploads"), true),
            (nfs("/x/a"), nfs("/x/ab"), false),
            (nfs("/x/a"), nfs("/x"), false),
            (local("one"), json!({"hostPath": {"path": "/mnt/a/"}}), true),
            (local("one"), local("one"), true),
            (local("one"), local("two"), false),
            (json!({}), json!({}), false),
        ];
        for (deleted, other, is_shared) in rows {
            let deleted = json!({"metadata": {"name": "deleted"}, "spec": deleted});
            let other = json!({"metadata": {"name": "other"}, "spec": other});
            let found = Disks::of([&deleted, &other]).shared_with(&deleted);
            assert_eq!(found.as_deref(), is_shared.then_some("other"), "{deleted} {other}");
        }
    }
}
