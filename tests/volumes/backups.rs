//! Simulates the backup store and the movers that copy data. Reprieve's decisions choose what is saved, held
//! and expired.

use std::collections::{BTreeMap, BTreeSet};

use reprieve::backup::decisions::{
    Claim, Facts, LiveClaim, New, Past, compare, plan_copies, plan_snapshots,
};
use reprieve::cluster::ObjectVersion;
use reprieve::cluster::objects::disks::users::{ClaimUser, ClaimUsers};
use reprieve::kinds::{BackupPurpose, BackupStatus, CopyState, HeldBackup, SnapshotState, Time};
use reprieve::store::expiry::archives::{Needed, expired};
use reprieve::store::expiry::{Owner, Purges};
use reprieve::store::{
    ArchiveFile, CatalogueEntry, CataloguedData, CataloguedSnapshot, Hold, Listing, Safety,
    SiteArchives, Storage, Summary, Volumes,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::cluster::{CLAIM, Cluster, DRIVER, SITE_ID};
use super::system::Files;

/// The objects of a backup.
#[derive(Clone)]
pub struct Archive {
    pub claim: Option<Value>,
    pub volume: Option<Value>,
    pub was_in_use: bool,
    /// Whether a restore starts the Pod.
    pub runs: bool,
}

#[derive(Default)]
pub struct Store {
    pub entries: Vec<CatalogueEntry>,
    pub archives: BTreeMap<String, Archive>,
    /// The files of each copy, by its ID.
    pub copies: BTreeMap<String, Files>,
    generation: u32,
    pub damaged: BTreeSet<String>,
    /// The generations in which a check has found the damage.
    pub marked: BTreeSet<String>,
    /// When each volume was replaced.
    pub replaced: BTreeMap<String, Time>,
    holds: Vec<Hold>,
    pub purges: Purges,
}

fn parsed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a valid document")
}

impl Store {
    pub fn damage(&mut self) {
        self.damaged.insert(self.generation.to_string());
    }

    pub fn record_purge(&mut self, site_uid: String, ran: bool, now: Time) {
        let last = self.entries.last().expect("a final backup");
        self.archives.get_mut(&last.location).expect("its archive").runs = ran;
        self.purges.times.get_or_insert_default().insert(site_uid.clone(), now);
        self.purges.sites.insert(site_uid);
        self.purges.restored.clear();
    }

    /// Copies files. The check after a copy reads only a part of the packs, so it finds damage every other time.
    fn copy(&mut self, volume: Option<&str>, files: Files, now: Time) -> Option<CataloguedData> {
        self.generation += u32::from(self.marked.contains(&self.generation.to_string()));
        let (generation, id) = (self.generation.to_string(), self.copies.len().to_string());
        let count = files.len();
        self.copies.insert(id.clone(), files);
        if self.damaged.contains(&generation) && self.copies.len().is_multiple_of(2) {
            self.marked.insert(generation);
            return None;
        }
        Some(parsed(json!({
            "name": CLAIM, "volume": volume, "generation": generation, "id": id, "time": now, "sequence": 0,
            "files": count, "bytes": count * 1000, "uploadedBytes": 0, "repository": {"files": 0, "bytes": 0},
        })))
    }
}

impl Cluster {
    fn backup_facts(&self, purpose: BackupPurpose) -> Facts {
        let data = json!({"withoutSnapshot": self.setup.is_static.then_some("Live")});
        let spec = json!({"id": SITE_ID, "tenant": {"name": "Acme"}, "data": data});
        Facts {
            backup: parsed(
                json!({"metadata": {}, "spec": {"siteRef": {"name": "acme"}, "purpose": purpose}}),
            ),
            site: parsed(json!({"metadata": {"name": "acme"}, "spec": spec})),
            site_object: Value::Null.into(),
            takes_snapshots: self.setup.snapshots,
            stores_data: self.setup.store,
            saves_changes: false,
            keep_backups: Default::default(),
            has_earlier_backup: false,
            owned: vec!["acme".to_owned()],
            held_apps: vec![],
            last: None,
            attempt: String::new(),
            api_time: None,
            saved_status: None,
            keeps_base: false,
        }
    }

    pub fn back_up(&mut self, purpose: BackupPurpose, is_safety: bool) {
        self.tick();
        let (name, files) = (self.new_id("backup"), self.content().unwrap_or_default().files);
        let mut entry: CatalogueEntry = parsed(json!({
            "format": "", "backup": name, "location": name, "purpose": purpose, "time": self.now,
            "site": {"name": "acme", "uid": self.site_uid, "id": SITE_ID}, "digest": "", "objects": 9, "bytes": 1,
            "keepUntilTime": self.now.plus_seconds(60),
        }));
        entry.safety = is_safety.then_some(Safety::Site);
        let volume = self.bound().map(|name| self.volumes[&name].clone());
        let live = self.claim.iter().map(|claim| LiveClaim {
            shared: None,
            name: CLAIM.to_owned(),
            claim: claim.clone(),
            volume: volume.clone().unwrap_or_default(),
        });
        let live: Vec<_> = live.collect();
        let claims: Vec<_> =
            live.iter().map(|it| Claim::of(it.name.clone(), &it.claim, volume.is_some())).collect();
        let data_name = claims.first().and_then(Claim::data_name);

        let mut facts = self.backup_facts(purpose);
        let classes = [json!({"metadata": {"name": "class"}, "driver": DRIVER})];
        let mut taken = plan_snapshots(&[], &live, Some(&classes));
        taken.retain(|it| it.state != SnapshotState::Failed);
        let mut snapshots = vec![];
        if self.setup.snapshots && !taken.is_empty() {
            self.snapshots.insert(name.clone(), files.clone());
            snapshots.push(CataloguedSnapshot {
                claim: CLAIM.to_owned(),
                backup_uid: Some(name.clone()),
                driver: DRIVER.to_owned(),
                handle: name.clone(),
                time: Some(self.now),
                ..CataloguedSnapshot::default()
            });
        }
        facts.backup.status = Some(BackupStatus { snapshots: taken, ..BackupStatus::default() });
        let pod = ObjectVersion::of(&facts.backup);
        let user = ClaimUser {
            recreated_by: None,
            pod,
            is_scheduled: true,
            finished: !self.runs,
            deleted: None,
            controller: None,
        };
        let users = ClaimUsers([(CLAIM.to_owned(), vec![user])].into());
        let copies = plan_copies(&facts, &live, Some(&classes), &users);
        if self.setup.store && copies.iter().any(|it| it.state == CopyState::Pending) {
            let mut copy = self.store.copy(data_name, files.clone(), self.now);
            if copy.is_none() && purpose == BackupPurpose::BeforeDeletion {
                // A deletion repeats its backup until it is complete.
                copy = self.store.copy(data_name, files, self.now);
            }
            entry.failed.extend(copy.is_none().then(|| CLAIM.to_owned()));
            let mut earlier = self.store.entries.iter().flat_map(|it| &it.data);
            entry
                .data
                .extend(copy.or(earlier.rfind(|it| it.volume.as_deref() == data_name).cloned()));
        }
        if let Some(claim) = claims.first().filter(|_| snapshots.is_empty()) {
            snapshots.extend(claim.inherited_snapshot(&entry, &self.store.entries, self.awaited()));
        }
        let (cluster, volumes) = (self.id.clone(), Volumes::Clear(BTreeMap::new()));
        entry.storage = Some(Box::new(Storage {
            cluster,
            store: String::new(),
            volumes,
            snapshots,
            bases: vec![],
        }));

        let of_claim = |value: Option<&str>| {
            value.map(|it| (CLAIM.to_owned(), it.to_owned())).into_iter().collect()
        };
        let summary = Summary {
            volumes: of_claim(data_name),
            volume_uids: of_claim(volume.as_ref().and_then(|it| it["metadata"]["uid"].as_str())),
            ..Summary::default()
        };
        entry.summary = Some(self.detect_loss(&entry, summary, &claims));
        let archive =
            Archive { claim: self.claim.clone(), volume, was_in_use: self.runs, runs: self.runs };
        self.store.archives.insert(name, archive);
        self.store.entries.push(entry);
    }

    fn detect_loss(
        &mut self,
        entry: &CatalogueEntry,
        summary: Summary,
        claims: &[Claim],
    ) -> Summary {
        let Some(last) = self.store.entries.last() else { return summary };
        let last = Past { entry: last, summary: last.summary.as_ref().expect("a summary") };
        let compared = compare(New { entry, summary: &summary, claims, rules: &[] }, last, None);
        for loss in compared.losses {
            let held: HeldBackup = parsed(json!({
                "name": loss.fuller, "time": self.now, "objects": 0, "reason": "VolumeLost", "message": loss.detail,
            }));
            self.store.holds.push(Hold::new(SITE_ID, &loss.fuller, held));
        }
        compared.summary
    }

    pub fn expire(&mut self) {
        self.now = self.now.plus_seconds(3600);
        let snapshots = self.awaited().into_iter().cloned().collect();
        let store = &mut self.store;
        let file = |it: &CatalogueEntry| ArchiveFile {
            location: it.location.clone(),
            size: it.bytes,
            modified: it.time,
        };
        let archives = SiteArchives {
            listing: Listing { entries: store.entries.clone(), refused: vec![] },
            files: store.entries.iter().map(file).collect(),
            ..SiteArchives::default()
        };
        let owner =
            Owner::of(&store.entries, self.site_uid.clone().map(|uid| (uid, None)), &store.purges);
        let mut needed = Needed { snapshots, ..Needed::default() };
        needed.extra.holds.clone_from(&store.holds);
        let expired = expired(&archives, &owner, &needed, self.now).expired;
        store.entries.retain(|it| !expired.contains(it));
        let remaining = || store.entries.iter().flat_map(CatalogueEntry::own_snapshots);
        self.snapshots.retain(|handle, _| remaining().any(|it| it.handle == *handle));
    }
}
