//! What is known about one PVC and the places that may have its data.

use serde_json::Value;

use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::snapshots::SNAPSHOT;
use crate::cluster::objects::disks::volume::{Volume, policy_before_bin};
use crate::cluster::objects::disks::volumes::replaced_volumes;
use crate::cluster::{Error, describe};
use crate::data::supply::Supply;
use crate::kinds::{BackupPurpose, ClaimResult, DataSource, Reason, Time};
use crate::store::catalogue::sets::Mixed;
use crate::store::{CatalogueEntry, CataloguedData, CataloguedSnapshot};

#[derive(Clone, Debug)]
pub struct Facts {
    pub wanted: Wanted,
    pub options: Options,
    pub site_id: String,
    pub now: Time,
    pub backup: Catalogued,
    /// The PVC that has the target's name now.
    pub live: Option<LiveClaim>,
    /// The PersistentVolume that has the name of the backup's volume now.
    pub volume: Option<Volume>,
    pub cluster: Cluster,
    /// The backup's PersistentVolume, if it is missing and the backup has recorded it.
    pub recorded: Option<Recorded>,
    pub answer: Answer,
    /// Says which key the copy lacks.
    pub missing_key: Option<String>,
    /// Whether a check has found damage in the generation of the copy.
    pub is_damaged: bool,
    /// Whether a mover has begun to fill a volume for the PVC.
    pub is_filling: bool,
    /// The name and time of another backup that has data of the PVC. Read only when no source is left.
    pub other_backup: Option<(String, Time)>,
    /// The sources that were tried and did not work.
    pub failed: Vec<(Source, Unusable)>,
}

impl Facts {
    /// The facts that the catalogue `entries` give, in an empty cluster.
    pub fn new(wanted: Wanted, entries: &[CatalogueEntry], site_id: &str, now: Time) -> Self {
        Self {
            backup: Catalogued::of(entries, &wanted),
            wanted,
            options: Options::default(),
            site_id: site_id.to_owned(),
            now,
            live: None,
            volume: None,
            cluster: Cluster::default(),
            recorded: None,
            answer: Answer::NotAsked,
            missing_key: None,
            is_damaged: false,
            is_filling: false,
            other_backup: None,
            failed: vec![],
        }
    }

    /// Returns the existing volumes that the PVC has had after both the backup and its volume.
    pub fn successors(&self) -> impl Iterator<Item = &Volume> {
        // A failed mount test also releases a volume, although the PVC never had it.
        let own = self.volume.as_ref().filter(|it| it.unmountable.is_none());
        let since = self.backup.time.max(own.and_then(|it| it.released));
        let is_later = move |it: &&Volume| {
            it.may_be_kept_for(&self.site_id)
                && it.unmountable.is_none()
                && it.released.is_some()
                && it.released >= since
        };
        self.cluster.others.iter().filter(is_later)
    }

    pub fn is_unreachable(&self, volume: &str) -> bool {
        self.cluster.unreachable.iter().any(|it| it == volume)
    }

    /// Returns why the disk of the existing PVC counts as lost. Its node may only be restarting or
    /// scaled away, so a disk that is out of reach or not found counts only if the user asks for other data.
    pub fn loss(&self) -> Option<String> {
        let live = self.live.as_ref()?;
        // In a restore, the accepted loss may be that of another PVC.
        let gives_up = self.options.accepts_loss && self.wanted.operation == Operation::Rollback
            || matches!(self.options.from, DataSource::Snapshot | DataSource::Store);
        if let Some(why) = &live.disk_error
            && gives_up
        {
            return Some(format!("its disk is lost: {why}"));
        }

        let name = &live.volume.as_ref()?.name;
        (gives_up && self.is_unreachable(name))
            .then(|| format!("no ready node can reach its volume {name}"))
    }

    /// Whether a mover can test that the disk of the recorded volume exists.
    pub fn can_test_mount(&self) -> bool {
        self.cluster.has_movers && !self.recorded.iter().any(|it| Volume::of(&it.manifest).is_block)
    }

    /// Whether the recorded volume must pass that test in order to come before the backup's data. Nobody has chosen to
    /// keep a disk that only the recycle bin retained, so it is often deleted with its cluster.
    pub fn needs_mount_test(&self) -> bool {
        let is_only_binned = |it: &Recorded| !Volume::of(&it.manifest).is_retained;
        self.options.from != DataSource::Volume
            && self.backup.has_data()
            && self.recorded.as_ref().is_some_and(is_only_binned)
    }

    /// Returns the last of those volumes.
    pub fn successor(&self) -> Option<&Volume> {
        self.successors().max_by_key(|it| (it.released, !it.is_replaced))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// Creates a missing PVC, and leaves an existing one alone.
    #[default]
    Restore,
    /// Gives an existing PVC another volume.
    Rollback,
    /// Provides a confirmed rollback with a snapshot or copy. `is_stopped` means that no Pod uses the PVC.
    ConfirmedRollback { is_stopped: bool },
    /// Creates a PVC in a scratch namespace.
    Drill,
    /// Creates a PVC beside the one in the backup.
    NewClaim,
}

/// The options of a Restore.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub from: DataSource,
    /// Whether the user asked for the latest state, and not for a time or a backup.
    pub wants_latest: bool,
    /// The time that the user has asked for.
    pub at: Option<Time>,
    /// Whether the archive has the PVC as it was deleted, so that the volume which it names is the right one.
    pub trusts_volume_name: bool,
    pub accepts_loss: bool,
    pub skips_safety: bool,
    /// Whether the user has said that no Pod of a lost cluster runs any more.
    pub attaches_disks: bool,
    /// The only paths to restore.
    pub paths: Vec<String>,
}

/// A PVC of the backup.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub operation: Operation,
    /// Its name in the backup, as `namespace/name`.
    pub claim: String,
    /// The PVC that gets the data.
    pub target: String,
    /// The volume that it had or asked for.
    pub volume: Option<String>,
    /// The data source that it was provisioned from, or was waiting for.
    pub seed: Option<String>,
    pub uid: Option<String>,
    pub was_bound: bool,
    /// Whether no Pod used it at the time of the backup.
    pub was_unused: bool,
    /// The time of the archive.
    pub time: Option<Time>,
    pub may_be_empty: bool,
    /// The custom resource whose controller is about to get the volume together with older objects.
    pub controller: Option<String>,
    /// The newest of its VolumeSnapshots in the archive that can be used, with its time.
    pub archived_snapshot: Option<Result<(String, Option<Time>), Unusable>>,
}

impl Wanted {
    /// The volume or data source that had its data.
    pub fn data_name(&self) -> Option<&str> {
        self.volume.as_deref().or(self.seed.as_deref())
    }
}

/// What the catalogue has about a PVC.
#[derive(Clone, Debug, Default)]
pub struct Catalogued {
    pub name: String,
    pub time: Option<Time>,
    /// Whether it is the last backup before a purge.
    pub is_final: bool,
    /// Whether the backup has failed to save the PVC, so that any data is from an earlier one.
    pub has_failed: bool,
    pub volume_uid: Option<String>,
    /// The ID of the cluster that took the backup.
    pub cluster: Option<String>,
    pub snapshot: Option<CataloguedSnapshot>,
    pub copy: Option<CataloguedData>,
    pub snapshot_is_older: bool,
    /// The command that loads the backup's dumps, if it has any.
    pub load_dumps: Option<String>,
    /// The PVC, and the others of its Pods that have data.
    pub set: Vec<String>,
    pub mixed: Mixed,
    /// For a replica, the PVC of the primary from which it can be rebuilt.
    pub primary: Option<String>,
    /// Describes that set if it is not from one instant.
    pub saved_separately: Option<String>,
    /// Why the catalogue cannot be read.
    pub unreadable: Option<String>,
}

impl Catalogued {
    /// `entries` are the backups of the Restore, newest first. One counts only if it has the same volume.
    pub fn of(entries: &[CatalogueEntry], wanted: &Wanted) -> Self {
        let (claim, name) = (&wanted.claim, wanted.data_name());
        let volume = |entry: &CatalogueEntry| entry.summary.as_ref()?.volumes.get(claim).cloned();
        let same = || {
            entries
                .iter()
                .enumerate()
                .filter(|(_, it)| volume(it).is_none_or(|it| Some(&*it) == name))
        };
        let snapshot =
            same().find_map(|(age, it)| Some((age, it.storage.as_ref()?.snapshot_of(claim)?)));
        let copy = same().find_map(|(age, entry)| {
            Some((
                age,
                entry
                    .copy_of(claim)
                    .filter(|it| it.volume.is_some() && it.volume.as_deref() == name)?,
            ))
        });
        let first =
            same().find(|(_, it)| volume(it).is_some()).or(entries.iter().enumerate().next());
        let Some((age, entry)) = first else {
            return Self { time: wanted.time, ..Self::default() };
        };
        let has_failed = entry.failed.contains(claim);
        Self {
            name: entry.backup.clone(),
            time: Some(entry.time),
            is_final: age == 0 && entry.purpose == BackupPurpose::BeforeDeletion,
            has_failed,
            volume_uid: entry
                .summary
                .as_ref()
                .filter(|_| volume(entry).as_deref() == name)
                .and_then(|it| it.volume_uids.get(claim))
                .cloned(),
            cluster: entry.storage.as_ref().map(|storage| storage.cluster.clone()),
            snapshot_is_older: snapshot.zip(copy).is_some_and(
                |((of_snapshot, snapshot), (of_copy, copy))| {
                    of_snapshot > of_copy || has_failed && snapshot.time < Some(copy.time)
                },
            ),
            snapshot: snapshot.map(|(_, it)| it.clone()),
            copy: copy.map(|(_, it)| it.clone()),
            set: Vec::from_iter(entry.set_of(claim)),
            mixed: entry.mixed(claim),
            primary: entry.primary_of(claim).cloned(),
            load_dumps: entry.load_dumps(),
            saved_separately: entry.saved_separately(claim),
            unreadable: None,
        }
    }

    pub fn own_snapshot(&self) -> Option<&CataloguedSnapshot> {
        self.snapshot.as_ref().filter(|it| it.backup_uid.is_some())
    }

    /// Whether the backup itself has saved the data.
    pub fn has_data(&self) -> bool {
        self.own_snapshot().is_some() || self.copy.is_some()
    }
}

#[derive(Clone, Debug, Default)]
pub struct LiveClaim {
    pub uid: String,
    /// The name of the volume that it has or asks for.
    pub volume_name: Option<String>,
    /// The volume that is bound to it.
    pub volume: Option<Volume>,
    pub is_deleting: bool,
    pub is_lost: bool,
    /// The driver's report that it cannot find the disk.
    pub disk_error: Option<String>,
    /// Whether a restore has created it, and is about to bind its volume.
    pub awaits_binding: bool,
    /// The volumes that it declares to replace.
    pub replaces: Vec<String>,
    pub data_source: Option<String>,
    pub is_from_snapshot: bool,
    /// Whether a restore created it, and nothing has filled it since.
    pub is_ours: bool,
    /// What this Restore has put into it.
    pub restored: Option<ClaimResult>,
}

impl LiveClaim {
    pub fn of(live: &Value, volume: Option<&Value>, restore_uid: &str) -> Self {
        let (spec, text) = (&live["spec"], |value: &Value| value.as_str().map(str::to_owned));
        let restored = ClaimResult::recorded_on(live).filter(|(by, _)| by == restore_uid);
        Self {
            uid: text(&live["metadata"]["uid"]).unwrap_or_default(),
            volume_name: text(&spec["volumeName"]),
            volume: volume.map(Volume::of),
            is_deleting: !live["metadata"]["deletionTimestamp"].is_null(),
            is_lost: live["status"]["phase"] == "Lost",
            replaces: replaced_volumes(live).map(str::to_owned).collect(),
            data_source: text(&spec["dataSource"]["name"]),
            is_from_snapshot: spec["dataSource"]["kind"] == SNAPSHOT,
            is_ours: false,
            disk_error: None,
            awaits_binding: live["metadata"]["annotations"]
                [crate::kinds::names::ANNOTATION_RESTORE]
                .is_string(),
            restored: restored.map(|(_, result)| result),
        }
    }
}

/// What this cluster offers to the PVC.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Its ID. Read only for a backup that has not recorded the UID of the volume.
    pub id: Option<String>,
    /// The other PersistentVolumes that name the target in their `claimRef`.
    pub others: Vec<Volume>,
    /// A volume without a PVC that Kubernetes would bind to it, instead of provisioning one.
    pub available: Option<String>,
    /// The PVC's StorageClass. Without one, it gets the default class.
    pub class: Option<String>,
    /// That class, if it exists.
    pub storage_class: Option<Class>,
    /// The volume that a mover's PVC would get.
    pub supply: Supply,
    pub has_movers: bool,
    /// The volumes of the PVC that no ready node can use.
    pub unreachable: Vec<String>,
    /// The CSI drivers whose volumes can have snapshots. Read only if a controller gets the volume.
    pub snapshot_drivers: Vec<String>,
}

impl Cluster {
    pub fn provisioner(&self) -> Option<&str> {
        self.storage_class.as_ref().map(|it| it.provisioner.as_str())
    }
}

/// A PersistentVolume that could be created again from the backup's record.
#[derive(Clone, Debug)]
pub struct Recorded {
    pub manifest: Value,
    pub has_its_store: bool,
    pub is_of_this_cluster: bool,
    pub other_cluster: crate::store::OtherCluster,
    pub has_driver: bool,
    /// Another PersistentVolume for the same storage.
    pub shared_with: Option<String>,
    /// Whether a rollback or restore has replaced it since the backup.
    pub was_replaced: bool,
}

impl Recorded {
    /// Whether the reclaim policy in force at the time of the backup was `Retain`.
    pub fn was_retained(&self) -> bool {
        Volume::of(&self.manifest).is_retained || policy_before_bin(&self.manifest).is_some()
    }
}

/// What the driver says about the backup's snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Answer {
    /// A dry run cannot ask, because that takes a write.
    #[default]
    NotAsked,
    Confirmed,
    /// The driver cannot list snapshots, or has not responded for a while.
    Unconfirmed,
    Awaited(String),
    Missing(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The PVC as it is.
    Existing,
    /// The PersistentVolume that the backup names.
    Original,
    /// That volume, through a new PersistentVolume.
    Reattach,
    /// This volume, which a rollback or restore has given to the PVC after the backup.
    Later(String),
    /// The snapshot in the catalogue.
    Snapshot,
    /// The copy in the store, written to a new volume or to this empty one.
    Store(Option<String>),
    /// This volume, which a user has reserved for the PVC.
    Reserved(String),
    /// A user's VolumeSnapshot in the archive.
    ArchivedSnapshot,
    /// Nothing, because the database copies the data of this other PVC.
    Primary(String),
    Empty,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub source: Source,
    pub data: Result<Data, Unusable>,
    /// Why the source comes later than it otherwise would.
    pub doubt: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Data {
    /// Unset if it is unknown.
    pub time: Option<Time>,
    /// Whether it may have been written after the backup.
    pub is_newer: bool,
    /// How it must be saved before a controller gets it.
    pub safety: Option<Safety>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safety {
    Snapshot,
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unusable {
    /// The source does not have the data. The next one is tried.
    Absent(String),
    /// The data exists but cannot be used. Another copy of it may be, but nothing less.
    Blocked(Reason, String),
    /// No later source is tried.
    Stop(Stop),
}

/// Why a PVC does not get its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    Wait(Reason, String),
    Failed(Reason, String),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Wait(Reason::Progressing, error.to_string())
    }
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        Self::Wait(Reason::Progressing, describe(&error))
    }
}
