//! Simulates the volume controller, a CSI driver and the tenant's Pod.

use std::collections::BTreeMap;

use reprieve::cluster::objects::disks::identity::Disks;
use reprieve::cluster::objects::disks::volume::Volume;
use reprieve::cluster::objects::hold_record::merge;
use reprieve::hold::gate::Action;
use reprieve::hold::volumes::{edit_for, held, retain, with_claim};
use reprieve::kinds::{BackupPurpose, Time, names};
use serde_json::{Value, json};

use super::backups::Store;
use super::system::{Claim, Event, Files, Outcome, Request, Seen, Setup, System};

pub const CLAIM: &str = "acme/files";
pub const SITE_ID: &str = "site-acme";
pub const DRIVER: &str = "csi.example.com";
const STATIC: &str = "static";

pub struct Cluster {
    pub setup: Setup,
    pub now: Time,
    last_id: u32,
    pub id: String,
    /// Unset while the Site does not exist.
    pub site_uid: Option<String>,
    pub has_namespace: bool,
    pub runs: bool,
    pub claim: Option<Value>,
    pub volumes: BTreeMap<String, Value>,
    /// The handle of each VolumeSnapshot that a Restore has staged.
    pub staged: BTreeMap<String, String>,
    pub disks: BTreeMap<String, Files>,
    pub snapshots: BTreeMap<String, Files>,
    pub store: Store,
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Cluster {
    pub fn new(setup: Setup) -> Self {
        let mut cluster = Self {
            setup,
            now: serde_json::from_value(json!("2026-01-01T00:00:00Z")).expect("a time"),
            last_id: 0,
            id: "first".to_owned(),
            site_uid: Some("first".to_owned()),
            has_namespace: true,
            runs: true,
            claim: None,
            volumes: BTreeMap::new(),
            staged: BTreeMap::new(),
            disks: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            store: Store::default(),
        };
        cluster.apply(&Event::CreateClaim);
        cluster
    }

    pub fn new_id(&mut self, prefix: &str) -> String {
        self.last_id += 1;
        format!("{prefix}-{}", self.last_id)
    }

    pub fn tick(&mut self) {
        self.now = self.now.plus_seconds(10);
    }

    pub fn create_claim(&mut self, mut manifest: Value) {
        manifest["metadata"]["uid"] = json!(self.new_id("claim"));
        manifest["status"] = json!({"phase": "Pending"});
        self.claim = Some(manifest);
    }

    pub fn create_volume(&mut self, mut manifest: Value) {
        let metadata = json!({"uid": self.new_id("volume"), "creationTimestamp": self.now});
        merge(&mut manifest, json!({"kind": "PersistentVolume", "metadata": metadata}));
        self.volumes.insert(text(&manifest["metadata"]["name"]), manifest);
    }

    /// Creates a disk and a PersistentVolume that is reserved for the PVC. Returns the latter's name.
    pub fn provision(&mut self, files: Files) -> String {
        let disk = self.new_id("disk");
        let policy = if self.setup.retains { "Retain" } else { "Delete" };
        let mut manifest = json!({
            "metadata": {"name": disk, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}},
            "spec": {
                "claimRef": {"namespace": "acme", "name": "files"}, "persistentVolumeReclaimPolicy": policy,
                "csi": {"driver": DRIVER, "volumeHandle": disk}, "storageClassName": "standard",
            },
        });
        if self.setup.is_static {
            let spec = json!({"csi": null, "storageClassName": "", "hostPath": {"path": disk}});
            merge(
                &mut manifest,
                json!({"metadata": {"name": STATIC, "annotations": null}, "spec": spec}),
            );
        }
        let name = text(&manifest["metadata"]["name"]);
        self.disks.insert(disk, files);
        self.create_volume(manifest);
        name
    }

    pub fn disk_of(volume: &Value) -> String {
        text(&volume["spec"]["csi"]["volumeHandle"]) + &text(&volume["spec"]["hostPath"]["path"])
    }

    /// The name of the volume that is bound to the PVC.
    pub fn bound(&self) -> Option<String> {
        let claim = self.claim.as_ref().filter(|it| it["status"]["phase"] == "Bound")?;
        Some(text(&claim["spec"]["volumeName"]))
    }

    /// The handle of the snapshot that the PVC is waiting for.
    pub fn awaited(&self) -> Option<&String> {
        let claim = self.claim.as_ref().filter(|_| self.bound().is_none())?;
        self.staged.get(claim["spec"]["dataSource"]["name"].as_str()?)
    }

    pub fn content(&self) -> Option<Claim> {
        self.claim.as_ref()?;
        let disk = self.bound().map(|name| Self::disk_of(&self.volumes[&name]));
        let files = match &disk {
            Some(disk) => self.disks.get(disk),
            None => self.awaited().and_then(|handle| self.snapshots.get(handle)),
        };
        Some(Claim { files: files.cloned().unwrap_or_default(), disk })
    }

    /// Retains the PVC's volume as a rollback, a DeletionRequest or the recycle bin does.
    pub fn keep_volume(&mut self, holder: &str) {
        let Some(volume) = self.bound().and_then(|name| self.volumes.get_mut(&name)) else {
            return;
        };
        let edit = held(volume, SITE_ID).keep(&holder.to_owned().into(), "acme");
        if let Some(edit) = with_claim(edit, volume, self.claim.as_ref().expect("a PVC"), SITE_ID) {
            merge(volume, edit.patch);
        }
    }

    /// Binds the PVC, and reclaims the volumes whose PVC is gone.
    pub fn run_controllers(&mut self) {
        if let Some(claim) = self.claim.clone().filter(|_| self.bound().is_none()) {
            let (uid, asked) = (&claim["metadata"]["uid"], &claim["spec"]["volumeName"]);
            let is_for_it = |(name, volume): &(&String, &Value)| {
                let holder = &volume["spec"]["claimRef"]["uid"];
                (holder.is_null() || holder == uid) && (asked.is_null() || asked == *name)
            };
            let mut name = self.volumes.iter().find(is_for_it).map(|(name, _)| name.clone());
            if name.is_none() && asked.is_null() && (self.runs || !self.setup.waits_for_pod) {
                name = Some(self.provision(self.content().unwrap_or_default().files));
            }
            if let Some((name, claim)) = name.zip(self.claim.as_mut()) {
                let bound =
                    json!({"spec": {"claimRef": {"uid": uid}}, "status": {"phase": "Bound"}});
                merge(self.volumes.get_mut(&name).expect("a volume"), bound);
                merge(claim, json!({"spec": {"volumeName": name}, "status": {"phase": "Bound"}}));
            }
        }
        if self.setup.bin {
            self.keep_volume("bin");
        }
        let bound = self.bound();
        self.volumes.retain(|name, volume| {
            if volume["status"]["phase"] == "Bound" && Some(name) != bound.as_ref() {
                volume["status"] =
                    json!({"phase": "Released", "lastPhaseTransitionTime": self.now});
            }
            let is_reclaimed = volume["status"]["phase"] == "Released"
                && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
            self.disks.retain(|disk, _| !is_reclaimed || *disk != Self::disk_of(volume));
            !is_reclaimed
        });
    }

    /// Offers every volume of the bin to the gate, also the one that is bound.
    fn expire_bin(&mut self) {
        let disks = Disks::of(self.volumes.values());
        for volume in self.volumes.values_mut() {
            let summary = Volume::of(volume);
            if summary.bin_seconds().is_none() || summary.holders.len() > 1 {
                continue;
            }

            let mut announced = volume.clone();
            let annotation = &mut announced["metadata"]["annotations"][names::ANNOTATION_FORMER];
            let mut record: Value = serde_json::from_str(&text(annotation)).expect("a record");
            record["releaseTime"] = json!(self.now);
            *annotation = json!(record.to_string());

            let other = disks.shared_with(volume);
            let action =
                Action::Expire { disk: &announced, shared_with: other.as_deref(), now: self.now };
            if let Some(edit) = edit_for(action) {
                merge(volume, edit.patch);
            }
        }
    }

    fn replace_disk(&mut self) {
        self.disks.clear();
        self.provision(Files::new());
    }

    fn lose_namespace(&mut self) {
        (self.claim, self.runs, self.has_namespace) = (None, false, false);
    }
}

impl System for Cluster {
    fn apply(&mut self, event: &Event) {
        self.tick();
        match event {
            Event::Write(files) => {
                let disk = self.content().and_then(|it| it.disk).expect("a running Pod has a disk");
                self.disks.insert(disk, files.clone());
            }
            Event::BackUp => self.back_up(BackupPurpose::Manual, false),
            Event::Scale { runs } => self.runs = *runs,
            Event::DeleteClaim { is_in_use } => {
                let volume = self.bound().and_then(|name| self.volumes.get_mut(&name));
                if let Some(volume) = volume.filter(|_| *is_in_use)
                    && let Some(edit) =
                        retain(volume, self.claim.as_ref().expect("a PVC"), "acme", SITE_ID)
                {
                    merge(volume, edit.patch);
                }
                (self.claim, self.runs) = (None, false);
            }
            Event::CreateClaim => {
                if self.setup.is_static {
                    self.replace_disk();
                }
                let class = if self.setup.is_static { "" } else { "standard" };
                let metadata = json!({"namespace": "acme", "name": "files"});
                self.create_claim(
                    json!({"metadata": metadata, "spec": {"storageClassName": class}}),
                );
            }
            Event::ReplaceDisk => self.replace_disk(),
            Event::LoseNamespace => self.lose_namespace(),
            Event::LoseCluster { with_storage } => {
                self.lose_namespace();
                (self.id, self.site_uid) = (self.new_id("cluster"), None);
                self.volumes.clear();
                if *with_storage {
                    self.disks.clear();
                }
                self.snapshots.retain(|_, _| !with_storage);
            }
            Event::Purge => {
                self.keep_volume("request");
                let ran = std::mem::take(&mut self.runs);
                self.back_up(BackupPurpose::BeforeDeletion, false);
                self.store.record_purge(self.site_uid.take().expect("a Site"), ran, self.now);
                self.lose_namespace();
            }
            Event::ExpireBin => self.expire_bin(),
            Event::Expire => self.expire(),
            // The guard holds the PVC until the operator returns, and only a real cluster has a guard.
            Event::StopOperator => {}
            Event::DamagePack => self.store.damage(),
        }
        self.run_controllers();
    }

    fn recover(&mut self, request: Request, is_dry_run: bool) -> Outcome {
        self.tick();
        match request.is_rollback {
            true => self.roll_back(request, is_dry_run),
            false => self.restore(request, is_dry_run),
        }
    }

    fn see(&mut self) -> Seen {
        let backups = self.store.entries.iter().map(|it| (it.time, !it.failed.is_empty()));
        Seen {
            claim: self.content(),
            runs: self.runs,
            disks: self.disks.clone(),
            backups: backups.collect(),
        }
    }
}
