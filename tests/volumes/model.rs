//! Knows which bytes the PVC should have, and checks the system after each step. It uses none of Reprieve's
//! decisions.

use std::collections::{BTreeMap, BTreeSet};

use reprieve::kinds::{ClaimSource, DataSource, Time};

use super::system::{Claim, Event, Outcome, Request, Seen, Setup, System};

#[derive(Clone, Debug)]
struct Backup {
    time: Time,
    /// The PVC at that time.
    claim: Option<Claim>,
    is_partial: bool,
    /// Whether it follows a rollback to the default backup or to its files, so that this may stay the default.
    is_repetition: bool,
    has_snapshot: bool,
    has_intact_copy: bool,
    /// Whether the next backup lacks most of its files.
    is_last_before_loss: bool,
}

pub struct Model<S> {
    system: S,
    pub setup: Setup,
    pub seen: Seen,
    pub is_in_service: bool,
    is_purged: bool,
    backups: Vec<Backup>,
    /// The disks that Reprieve has taken the PVC away from.
    replaced: BTreeSet<String>,
    /// The disks that the PVC has had in this cluster, in order.
    history: Vec<String>,
    /// The disk that the PVC had when its cluster was lost, until the Site is restored.
    last_of_lost_cluster: Option<String>,
    /// Whether Reprieve has given the current PVC its data.
    is_claim_recovered: bool,
    /// The disks of such PVCs, each with whether the PVC had it when the Restore ended.
    recovered: BTreeMap<String, bool>,
    /// Whether new copies may share a damaged pack.
    has_damage: bool,
    has_recovered_since_backup: bool,
    pub log: Vec<String>,
}

impl<S: System> Model<S> {
    pub fn new(mut system: S, setup: Setup) -> Self {
        let seen = system.see();
        Self {
            history: seen.disks.keys().cloned().collect(),
            system,
            setup,
            seen,
            is_in_service: true,
            is_purged: false,
            last_of_lost_cluster: None,
            backups: vec![],
            replaced: BTreeSet::new(),
            is_claim_recovered: false,
            recovered: BTreeMap::new(),
            has_damage: false,
            has_recovered_since_backup: false,
            log: vec![format!("{setup:?}")],
        }
    }

    pub fn into_system(self) -> S {
        self.system
    }

    pub fn backup_times(&self) -> Vec<Time> {
        self.backups.iter().map(|it| it.time).collect()
    }

    #[track_caller]
    fn check(&self, holds: bool, rule: &str) {
        assert!(holds, "{rule}\n{}\n{:?}\n{:?}", self.log.join("\n"), self.seen, self.backups);
    }

    pub fn apply(&mut self, event: &Event) {
        self.log.push(format!("{event:?}"));
        self.system.apply(event);
        let before = std::mem::replace(&mut self.seen, self.system.see());
        match event {
            Event::Write(files) => self.check(
                self.seen.claim.as_ref().is_some_and(|it| it.files == *files),
                "the files were not written",
            ),
            Event::Scale { .. } => {
                let files = |seen: &Seen| seen.claim.clone().map(|it| it.files);
                self.check(files(&before) == files(&self.seen), "the Pod has found other files");
            }
            Event::BackUp
            | Event::Expire
            | Event::StopOperator
            | Event::Purge
            | Event::DeleteClaim { is_in_use: true } => {
                self.check_disks(&before);
            }
            Event::DeleteClaim { .. } | Event::LoseNamespace if self.setup.bin => {
                self.check_disks(&before)
            }
            Event::LoseCluster { with_storage } => {
                self.history.clear();
                self.last_of_lost_cluster = before.claim.as_ref().and_then(|it| it.disk.clone());
                self.backups.iter_mut().for_each(|it| it.has_snapshot &= !with_storage);
            }
            Event::ExpireBin if self.setup.retains => self.check_disks(&before),
            Event::ExpireBin => {
                self.check(self.seen.claim == before.claim, "the bin has released a disk in use")
            }
            Event::CreateClaim => self.is_claim_recovered = false,
            Event::DamagePack => {
                self.has_damage = true;
                self.backups.iter_mut().for_each(|it| it.has_intact_copy = false);
            }
            _ => {}
        }
        self.is_purged |= matches!(event, Event::Purge);
        self.is_in_service &=
            !matches!(event, Event::LoseNamespace | Event::LoseCluster { .. } | Event::Purge);
        let count = self.backups.len();
        self.record(before.claim, None);
        if matches!(event, Event::BackUp) {
            self.check(self.backups.len() > count, "the backup is not in the store");
        }
        self.check_expiry();
    }

    /// Reprieve may fill an empty disk, and changes no other.
    fn check_disks(&self, before: &Seen) {
        for (disk, files) in before.disks.iter().filter(|(_, files)| !files.is_empty()) {
            self.check(self.seen.disks.get(disk) == Some(files), &format!("{disk} was destroyed"));
        }
    }

    /// Adds the PVC's disk and the new backups, which must have saved `claim`.
    fn record(&mut self, claim: Option<Claim>, rollback: Option<Request>) {
        let disk = self.seen.claim.as_ref().and_then(|it| it.disk.clone());
        if let Some(disk) = disk.clone().filter(|_| self.is_claim_recovered) {
            self.recovered.entry(disk).or_default();
        }
        self.history.extend(disk.filter(|it| self.history.last() != Some(it)));
        let newest = self.backups.last().map(|it| it.time);
        for (time, is_partial) in
            self.seen.backups.clone().into_iter().filter(|it| Some(it.0) > newest)
        {
            self.check(!is_partial || self.has_damage, "the backup is partial without a cause");
            let count = |claim: &Option<Claim>| claim.as_ref().map_or(0, |it| it.files.len());
            let has_same = |it: &&Backup| {
                it.claim.as_ref().map(|it| &it.files) == claim.as_ref().map(|it| &it.files)
            };
            let is_repetition = rollback.is_some_and(|request| {
                self.candidates(None)
                    .iter()
                    .any(|it| has_same(it) || request.at.is_none_or(|at| at == it.time))
            });
            if let Some(last) = self.backups.last_mut().filter(|it| !it.is_partial && !is_partial) {
                // Without a copy, nothing shows what a volume contains.
                let is_visible = self.setup.store || self.setup.snapshots && claim.is_none();
                last.is_last_before_loss = is_visible
                    && !self.has_recovered_since_backup
                    && count(&claim) * 2 < count(&last.claim);
            }
            let has_data =
                claim.as_ref().is_some_and(|it| it.disk.is_some() || !it.files.is_empty());
            self.backups.push(Backup {
                time,
                claim: claim.clone(),
                is_partial,
                is_repetition,
                has_snapshot: has_data && self.setup.snapshots,
                has_intact_copy: has_data && self.setup.store && !self.has_damage,
                is_last_before_loss: false,
            });
            self.has_recovered_since_backup = false;
        }
    }

    fn check_expiry(&mut self) {
        let last_complete = self.backups.iter().rposition(|it| !it.is_partial && !it.is_repetition);
        for (at, backup) in self.backups.iter().enumerate() {
            // An approved purge ends all protection when its own backup expires.
            if !self.seen.backups.contains_key(&backup.time) && !self.is_purged {
                let is_repeated = self.backups[at + 1..]
                    .iter()
                    .any(|it| !it.is_partial && self.seen.backups.contains_key(&it.time));
                self.check(
                    Some(at) != last_complete || is_repeated,
                    "the last complete backup has expired",
                );
                self.check(
                    !backup.is_last_before_loss,
                    "the last backup with the files has expired",
                );
            }
        }
        let remaining = &self.seen.backups;
        self.backups.retain(|it| remaining.contains_key(&it.time));
    }

    /// Returns the backup that a request for this time means. A partial one or a repetition also stands for
    /// those before it.
    fn candidates(&self, at: Option<Time>) -> Vec<&Backup> {
        let mut all = vec![];
        for backup in self.backups.iter().rev().filter(|it| at.is_none_or(|at| it.time <= at)) {
            all.push(backup);
            if !backup.is_partial && (!backup.is_repetition || at == Some(backup.time)) {
                break;
            }
        }
        all
    }

    pub fn recover(&mut self, request: Request) {
        self.log.push(format!("{request:?}"));
        let predicted = self.system.recover(request, true);
        let after = self.system.see();
        self.check(
            after.claim == self.seen.claim && after.disks == self.seen.disks,
            "the dry run has changed something",
        );
        let outcome = self.system.recover(request, false);
        self.log.push(format!("    predicted {predicted:?}\n    got {outcome:?}"));
        let before = std::mem::replace(&mut self.seen, self.system.see());
        self.check_disks(&before);
        let is_asking = self.has_asked(request, &outcome, &before);
        if !is_asking {
            self.check_prediction(request, &predicted, &outcome);
        }
        let Ok(result) = &outcome else {
            self.check(self.seen.claim == before.claim, "a failed Restore has changed the PVC");
            self.check(
                is_asking || !self.must_succeed(request, &before),
                "the data exists, but was not restored",
            );
            return;
        };
        self.check_bytes(request, result.as_ref().map(|it| (it.source, it.newer)), &before);
        let former = match request.is_rollback {
            true => before.claim.and_then(|it| it.disk),
            false => self
                .candidates(request.at)
                .iter()
                .filter_map(|it| it.claim.as_ref()?.disk.clone())
                .next_back(),
        };
        self.replaced.extend(former);
        self.last_of_lost_cluster = None;
        self.is_claim_recovered = result.as_ref().is_some_and(|it| it.source != ClaimSource::Empty);
        if self.is_claim_recovered {
            self.replaced.extend(self.history.clone());
            self.recovered
                .extend(self.seen.claim.as_ref().and_then(|it| Some((it.disk.clone()?, true))));
        }
        if let Some(disk) = self.seen.claim.as_ref().and_then(|it| it.disk.as_ref()) {
            self.replaced.remove(disk);
        }
        (self.is_in_service, self.is_purged, self.has_recovered_since_backup) = (true, false, true);
        self.record(self.seen.claim.clone(), request.is_rollback.then_some(request));
        self.check_expiry();
    }

    /// Whether a recovery has stopped at a disk that is really missing or empty. Only a user may give that one up.
    fn has_asked(&self, request: Request, outcome: &Outcome, before: &Seen) -> bool {
        let backups = self.candidates(request.at);
        let mut disks = backups.iter().filter_map(|it| it.claim.as_ref()?.disk.as_ref());
        matches!(request.from, DataSource::Best | DataSource::Volume)
            && outcome.as_ref().is_err_and(|why| why.contains("failed a mount test"))
            && disks.any(|it| before.disks.get(it).is_none_or(BTreeSet::is_empty))
    }

    /// A dry run reads no data and cannot ask the driver, so it misses only what the model has broken.
    fn check_prediction(&self, request: Request, predicted: &Outcome, outcome: &Outcome) {
        let summary = |it: &Outcome| it.clone().ok().map(|it| it.map(|it| (it.source, it.time)));
        let backups = self.candidates(request.at);
        let is_hidden = match summary(predicted).flatten() {
            Some((ClaimSource::Reattached, _)) => {
                let mut disks = backups.iter().filter_map(|it| it.claim.as_ref()?.disk.as_ref());
                disks.any(|it| self.seen.disks.get(it).is_none_or(BTreeSet::is_empty))
            }
            Some((ClaimSource::Snapshot, _)) => backups.iter().any(|it| !it.has_snapshot),
            Some((ClaimSource::Store, _)) => {
                self.setup.is_static || backups.iter().any(|it| !it.has_intact_copy)
            }
            _ => false,
        };
        self.check(is_hidden || summary(predicted) == summary(outcome), "the dry run was wrong");
    }

    fn must_succeed(&self, request: Request, before: &Seen) -> bool {
        let allows = |from| [DataSource::Best, from].contains(&request.from);
        let has_room = !self.setup.is_static
            || !before.disks.is_empty() && before.disks.values().all(BTreeSet::is_empty);
        let backups = self.candidates(request.at);
        !backups.is_empty()
            && backups.iter().all(|it| {
                allows(DataSource::Snapshot) && it.has_snapshot
                    || allows(DataSource::Store) && it.has_intact_copy && has_room
            })
    }

    /// `Verified` must mean the bytes of the backup, or those of a disk that may stand for it.
    fn check_bytes(&self, request: Request, result: Option<(ClaimSource, bool)>, before: &Seen) {
        let backups = self.candidates(request.at);
        let claims = || backups.iter().filter_map(|it| it.claim.as_ref());
        let (Some(claim), Some((source, is_newer))) = (&self.seen.claim, result) else {
            let is_right = self.seen.claim.is_none() && backups.iter().any(|it| it.claim.is_none());
            return self.check(is_right, "the PVC or its result is missing");
        };
        let wants_latest = request.at.is_none() && !request.is_rollback;
        let is_current = |disk: &String| !self.replaced.contains(disk);
        if !matches!(source, ClaimSource::Volume | ClaimSource::Reattached) {
            self.check(claims().any(|it| it.files == claim.files), "Verified with other bytes");
            // Otherwise the writes since the backup would be left behind.
            let saved = claims().next().and_then(|it| it.disk.as_ref());
            let own = self.history.last().filter(|disk| {
                saved.is_some_and(|it| it == *disk || self.recovered.get(*disk) == Some(&true))
                    && before.disks.contains_key(*disk)
                    && is_current(disk)
            });
            let is_plain = wants_latest && request.from == DataSource::Best && backups.len() == 1;
            let has_survived = |disk: &&String| {
                (self.setup.bin || self.setup.retains)
                    && self.last_of_lost_cluster.as_ref() == Some(*disk)
                    && before.disks.get(*disk).is_some_and(|files| !files.is_empty())
            };
            let own = own.or(saved.filter(has_survived));
            return self.check(!is_plain || own.is_none(), "the PVC did not get its own disk");
        }
        let disk = claim.disk.clone().unwrap_or_default();
        self.check(before.disks.get(&disk) == Some(&claim.files), "the disk is not as it was");
        let is_last = self.history.iter().rfind(|it| before.disks.contains_key(*it)) == Some(&disk);
        let is_its = claims().any(|it| it.disk == claim.disk)
            || wants_latest && is_last && self.recovered.contains_key(&disk);
        let is_right = match request.from {
            DataSource::Volume => is_its || self.setup.is_static,
            _ => {
                let has_copy = backups.iter().all(|it| it.has_snapshot || it.has_intact_copy);
                is_its && is_current(&disk) && (wants_latest || !has_copy)
            }
        };
        self.check(is_right, "Verified with the wrong disk");
        let is_same = claims().any(|it| it.files == claim.files);
        self.check(
            is_same || is_newer,
            "the disk is newer than the backup, but not reported as such",
        );
    }
}
