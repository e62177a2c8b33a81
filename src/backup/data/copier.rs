//! Advances the copies of one Backup, and describes the finished ones for the catalogue.

use std::collections::BTreeMap;

use tokio::sync::{Mutex, OnceCell};

use super::placement::{self, User};
use super::plan::fail;
use crate::backup::claim::Claim;
use crate::backup::claims;
use crate::backup::facts::Facts;
use crate::backup::snapshots::owner;
use crate::backup::turn;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::runtime::schedule::Schedule;
use crate::cluster::{Context, Error, EventRecord, Result};
use crate::data::generations::{Need, with_tiers};
use crate::data::mover::PARTS;
use crate::data::report::{Cause, Failure, Report};
use crate::data::{Direction, Movers, Progress, Transfer, cleanup, dumps, refusal, volumes};
use crate::kinds::format::size;
use crate::kinds::{BackupPurpose, Consistency, CopyState, DataCopy, Reason, Site, Time};
use crate::snapshots::api::storage_class;
use crate::snapshots::objects::{catalogued, quantity};
use crate::snapshots::staging::Availability;
use crate::store::{CatalogueEntry, RepositorySize, SiteCatalogue};
use crate::store::{
    CataloguedData, CataloguedSnapshot, Mark, Placement, Repository, Store, StoreError,
};
use serde_json::Value;

/// A smaller PVC may shrink without a warning.
const MIN_SHRINKING_BYTES: i64 = 1 << 20;
/// The default deadline allows for a clone that is read this slowly.
const MIN_BYTES_PER_SECOND: f64 = (5 << 20) as f64;
const MAX_TIMEOUT_SECONDS: i64 = 172_800;
/// A shorter wait for the snapshot controller is not worth a write of the status.
const USUAL_STAGING_SECONDS: i64 = 60;

/// When each copy first had its turn, by name. A restart gives a copy its full time again.
pub type Turns = BTreeMap<String, Time>;

/// The state of a copy after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advanced {
    Queued,
    Running,
    Ended,
    FoundDamage,
}

pub struct Copier<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub movers: &'a Movers,
    pub facts: &'a Facts,
    pub site: &'a Site,
    pub repository: Repository,
    pub snapshots: &'a [CataloguedSnapshot],
    /// The Site's earlier backups. Most polls never read them.
    pub earlier: OnceCell<Mutex<SiteCatalogue>>,
    pub users: OnceCell<BTreeMap<String, User>>,
}

pub fn unavailable(error: StoreError) -> Error {
    Error::other("copy data to the backup store", error)
}

impl Copier<'_> {
    pub fn transfer(&self, copy: &DataCopy) -> Transfer {
        Transfer {
            owner: owner(&self.facts.backup),
            subject: copy.name.clone(),
            repository: self.repository.clone(),
            direction: if copy.volume.is_some() { Direction::Backup } else { Direction::Check },
            timeout_seconds: self.site.spec.data.clone().unwrap_or_default().copy_timeout(),
            rank: turn::rank(&self.facts.backup, Some(self.site)),
        }
    }

    /// Returns the newest earlier backup that is `wanted`.
    async fn earlier(
        &self,
        wanted: impl Fn(&CatalogueEntry) -> bool,
    ) -> Result<Option<CatalogueEntry>> {
        let list = async || self.store.site_catalogue(&self.site.spec.id).await.map(Mutex::new);
        let catalogue = self.earlier.get_or_try_init(list).await.map_err(unavailable)?;
        catalogue.lock().await.newest(wanted).await.map_err(unavailable)
    }

    /// Returns the newest earlier copy of the same volume or dump.
    async fn previous(&self, copy: &DataCopy) -> Result<Option<CataloguedData>> {
        let is_same = |it: &CataloguedData| it.name == copy.name && it.volume == copy.volume;
        let entry = self.earlier(|entry| entry.data.iter().any(is_same)).await?;
        Ok(entry.and_then(|entry| entry.data.into_iter().rfind(is_same)))
    }

    /// Whether an earlier attempt at this copy may have left data in the repository.
    async fn was_interrupted(&self, copy: &DataCopy) -> Result<bool> {
        Ok(self.earlier(|_| true).await?.is_some_and(|it| it.failed.contains(&copy.name))
            || self
                .store
                .has_mark(&self.repository, Mark::Interrupted)
                .await
                .map_err(unavailable)?)
    }

    /// Returns the number of parts for the regular checks. It stays the same while the schedule does.
    fn parts(&self) -> u32 {
        let Some(backup) = &self.site.spec.schedule() else { return PARTS };
        let schedule =
            Schedule::new("spec.backup", &backup.schedule, backup.time_zone.as_deref(), None);
        let created = self.site.metadata.creation_timestamp.as_ref().map(Time::from);
        let (Ok(schedule), Some(start)) = (schedule, created) else { return PARTS };
        Need::new(Some(with_tiers(backup.keep_seconds, self.facts.keep_backups)), None, "", start)
            .parts(start, |time| schedule.next(time))
    }

    /// Returns that copy if it is in this Backup's repository.
    async fn parent(&self, copy: &DataCopy) -> Result<Option<CataloguedData>> {
        Ok(self.previous(copy).await?.filter(|it| it.generation == self.repository.generation))
    }

    async fn user(&self, copy: &DataCopy) -> Result<Option<&User>> {
        let read = || placement::read(self.ctx, &self.facts.owned);
        Ok(self.users.get_or_try_init(read).await?.get(&copy.name))
    }

    /// The PVC of a stopped workload has no Pod, so it keeps its earlier placement.
    async fn placement(&self, copy: &DataCopy) -> Result<Placement> {
        Ok(match self.user(copy).await? {
            Some(user) => user.placement.clone(),
            None => self.previous(copy).await?.map(|it| it.placement).unwrap_or_default(),
        })
    }

    fn snapshot(&self, copy: &DataCopy) -> Option<&CataloguedSnapshot> {
        // A snapshot that was taken after the copy was planned without one has another consistency.
        self.snapshots.iter().find(|it| it.claim == copy.name && copy.consistency == it.consistency)
    }

    /// Whether the mover reads a clone of a snapshot, which may be one that the PVC is waiting for.
    fn reads_clone(&self, copy: &DataCopy) -> bool {
        self.snapshot(copy).is_some() || copy.consistency == Some(Consistency::Snapshot)
    }

    /// Returns the volume to read, and the snapshot to clone it from. A pending PVC stands in for the
    /// volume that it would get.
    async fn source(
        &self,
        copy: &DataCopy,
        name: &str,
    ) -> Result<Option<(Value, Option<CataloguedSnapshot>)>> {
        if self.snapshot(copy).is_some() || !self.reads_clone(copy) {
            let volume = volumes::volume(self.ctx, name).await?;
            let Some(volume) = volume else { return Ok(None) };
            let mut snapshot = self.snapshot(copy).cloned();
            // The volume of a stopped workload has the same data as its snapshot, and needs no clone.
            if snapshot.is_some() && copy.consistency == Some(Consistency::Stopped) {
                let class = volume["spec"]["storageClassName"].as_str().unwrap_or_default();
                let class = storage_class(&self.ctx.client, class).await?;
                let class = class.map(|it| it.judged_by(&Volume::of(&volume)));
                snapshot.take_if(|_| class.is_some_and(|it| it.shares_with_mover().is_some()));
            }
            return Ok(Some((volume, snapshot)));
        }
        let content = claims::content_of(self.ctx, &copy.name, name).await?;
        let snapshot = content.and_then(|content| catalogued(&copy.name, &content));
        let (claim, _) = volumes::claim_and_volume(self.ctx, &copy.name).await?;
        Ok(claim.zip(snapshot).map(|(mut claim, snapshot)| {
            claim["spec"]["capacity"] = claim["spec"]["resources"]["requests"].clone();
            (claim, Some(snapshot))
        }))
    }

    /// Takes the next step of a pending copy.
    pub async fn advance(&self, copy: &mut DataCopy, turns: &mut Turns) -> Result<Advanced> {
        let transfer = self.transfer(copy);
        let progress = match self.movers.progress(&transfer).await {
            Ok(progress) => progress,
            Err(error) => {
                Progress::Ended(Report::Failed(refusal::of_request(&error).ok_or(error)?))
            }
        };
        let now = self.ctx.now();
        let elapsed = match progress {
            Progress::Queued => 0,
            _ => now.seconds_since(*turns.entry(copy.name.clone()).or_insert(now)),
        };
        // This limits the attempts to start. A running mover measures its own progress.
        let is_overdue = elapsed > transfer.timeout_seconds;

        let failure = match progress {
            Progress::Queued => {
                copy.message = Some("waiting for a free mover".to_owned());
                return Ok(Advanced::Queued);
            }
            Progress::Running(problem) => {
                copy.message = problem;
                return Ok(Advanced::Running);
            }
            Progress::Turn => match self.start(copy, &transfer, elapsed).await {
                Ok(Ok(())) => return Ok(Advanced::Running),
                Ok(Err(failure)) => failure,
                Err(error) if let Some(failure) = refusal::of_request(&error) => failure,
                Err(error) if is_overdue => Failure::new(Cause::Transient, error.to_string()),
                // An exhausted quota must not stop the other copies, whose end may free it.
                Err(error) if error.status().is_some_and(|it| it.code == 403) => {
                    copy.message = Some(error.to_string());
                    return Ok(Advanced::Running);
                }
                Err(error) => return Err(error),
            },
            Progress::Ended(Report::Copied(content)) => {
                (copy.state, copy.content, copy.message) = (CopyState::Stored, Some(content), None);
                copy.time.get_or_insert(now);
                return Ok(Advanced::Ended);
            }
            // The Pods of a Job that has timed out are gone, so only the status knows their problem.
            Progress::Ended(Report::Failed(failure)) => match &copy.message {
                Some(last)
                    if *last != failure.message
                        && matches!(failure.cause, Cause::Transient | Cause::Timeout) =>
                {
                    Failure::new(failure.cause, format!("{}; before that: {last}", failure.message))
                }
                _ => failure,
            },
            Progress::Ended(Report::Done | Report::Salvaged(_)) => {
                let why = "the mover's Pod was deleted with its result";
                if is_overdue {
                    Failure::new(Cause::Transient, why)
                } else {
                    copy.message = Some(format!("{why}; starting it again"));
                    return cleanup::release(self.ctx, &transfer, false)
                        .await
                        .map(|()| Advanced::Running);
                }
            }
        };
        self.movers.withdraw(&transfer);
        copy.time.get_or_insert(self.ctx.now());
        let (mark, advice) = match failure.cause {
            Cause::Damage | Cause::IndexDamage => (Some(Mark::Damaged), ""),
            Cause::Timeout => (
                Some(Mark::Interrupted),
                "; the next backup reuses its uploads; to wait longer, raise the Site's spec.data.copyTimeoutSeconds",
            ),
            _ => (None, ""),
        };
        fail(copy, &format!("{}{advice}", failure.message));
        if let Some(mark) = mark {
            self.store.mark_generation(&self.repository, mark).await.map_err(unavailable)?;
        }
        Ok(if failure.cause.is_damage() { Advanced::FoundDamage } else { Advanced::Ended })
    }

    /// `elapsed` is the number of seconds since the copy's first turn.
    async fn start(
        &self,
        copy: &mut DataCopy,
        transfer: &Transfer,
        elapsed: i64,
    ) -> Result<Result<(), Failure>> {
        let refuse = |why: String| Ok(Err(Failure::new(Cause::Permanent, why)));
        copy.message = None;
        let Some(volume) = &copy.volume else {
            let tag = dumps::tag(&transfer.owner.uid, &copy.name);
            let args = ["check-dump".to_owned(), tag, copy.name.clone()];
            return self.movers.start(transfer, &args, &Placement::default(), false).await;
        };
        let Some((source, snapshot)) = self.source(copy, volume).await? else {
            return refuse(format!("its volume or snapshot {volume} is missing or not ready"));
        };
        let mut transfer = transfer.clone();
        if self.site.spec.data.as_ref().is_none_or(|data| data.copy_timeout_seconds.is_none()) {
            let bytes = source["spec"]["capacity"]["storage"].as_str().and_then(quantity);
            let seconds = (bytes.unwrap_or_default() / MIN_BYTES_PER_SECOND) as i64;
            transfer.timeout_seconds = seconds.clamp(transfer.timeout_seconds, MAX_TIMEOUT_SECONDS);
        }
        let transfer = &transfer;
        let mut args = vec!["backup".to_owned()];
        let driver =
            source["spec"]["csi"]["driver"].as_str().or(snapshot.as_ref().map(|it| &*it.driver));
        args.extend(driver.map(|it| format!("--driver={it}")));
        let (mut node, mut affinity) = (None, Value::Null);
        if let Some(snapshot) = &snapshot {
            copy.time = snapshot.time.or(copy.time);
            let all = self.movers.volumes.cheap(&self.ctx.client).await?;
            let near;
            (near, affinity) = self.place_clone(copy, transfer, &source).await?;
            match volumes::provide_clone(
                self.ctx,
                transfer,
                &source,
                snapshot,
                all.of(None),
                near.as_deref(),
            )
            .await?
            {
                Availability::Ready => {}
                Availability::Missing(why) => return refuse(why),
                Availability::Unknown(why) => {
                    copy.message = (elapsed > USUAL_STAGING_SECONDS).then(|| why.clone());
                    return if elapsed > transfer.timeout_seconds {
                        refuse(why)
                    } else {
                        Ok(Ok(()))
                    };
                }
            }
        } else {
            match (self.user(copy).await?, copy.consistency) {
                (user, Some(Consistency::Live)) => {
                    args.push("--live".to_owned());
                    node = user.and_then(|user| user.node.as_deref());
                }
                (None, _) => {}
                (Some(_), _) => {
                    return refuse("a Pod began to use it before it could be read".to_owned());
                }
            }
            copy.time = Some(self.ctx.now());
            volumes::provide_alias(self.ctx, transfer, &source).await?;
        }
        // A backup for a deletion reads every file, and reads all of its data back.
        if self.facts.backup.spec.purpose != BackupPurpose::BeforeDeletion {
            let parent = self.parent(copy).await?;
            args.extend(parent.as_ref().map(|parent| format!("--parent={}", parent.content.id)));
            let (sequence, parts) = (parent.map_or(0, |it| it.sequence + 1), self.parts());
            args.extend([format!("--part={}", sequence % parts + 1), format!("--parts={parts}")]);
        }
        if self.was_interrupted(copy).await? {
            args.push("--resume".to_owned());
        }
        let mut placement = placement::of_mover(self.placement(copy).await?, node);
        if snapshot.is_some() {
            placement.node_affinity = affinity;
        }
        self.movers.start(transfer, &args, &placement, snapshot.is_none()).await
    }

    /// Returns the node for a clone that must be near the tenant's volume. If none accepts a mover now, returns
    /// the affinity with which the mover waits for one.
    async fn place_clone(
        &self,
        copy: &DataCopy,
        transfer: &Transfer,
        source: &Value,
    ) -> Result<(Option<String>, Value)> {
        if !self.clone_follows(&Volume::of(source)).await? {
            return Ok((None, Value::Null));
        }

        let mut wanted = placement::of_mover(self.placement(copy).await?, None);
        wanted.node_affinity = source["spec"]["nodeAffinity"]["required"].clone();
        Ok(match self.movers.node_for(transfer, &wanted).await? {
            Some(node) => (Some(node), Value::Null),
            None => (None, wanted.node_affinity),
        })
    }

    /// Whether a clone is provisioned where the tenant's volume is. Otherwise the clone places its mover.
    async fn clone_follows(&self, source: &Volume) -> Result<bool> {
        let client = &self.ctx.client;
        // A snapshot may outlive the zone of its volume.
        Ok(source.node_affinity.is_some()
            && storage_class(client, &source.class).await?.is_some_and(|it| !it.binds_immediately)
            && !self.movers.volumes.is_unreachable(client, source).await?)
    }

    /// Describes finished copies for the catalogue, or returns why the store does not have them. A
    /// skipped or failed copy keeps the data of an earlier backup, so that a restore still finds it.
    pub async fn catalogued(
        &self,
        copies: &[DataCopy],
        claims: &[Claim],
    ) -> Result<Result<Vec<CataloguedData>, String>> {
        let repository = match copies.iter().any(|it| it.content.is_some()) {
            true => self.store.record_files(&self.repository).await.map_err(unavailable)?,
            false => RepositorySize::default(),
        };
        let damage = async |data: &[CataloguedData]| {
            self.store.data_damage(&self.site.spec.id, data).await.map_err(unavailable)
        };
        let (mut own, mut inherited) = (vec![], vec![]);
        for copy in copies {
            let previous = self.previous(copy).await?;
            let Some(content) = copy.content.clone() else {
                // A partial backup keeps even a damaged copy, whose intact files can still be restored.
                if let Some(previous) = previous
                    && (copy.state == CopyState::Failed
                        || damage(std::slice::from_ref(&previous)).await?.is_none())
                {
                    inherited.push(previous);
                }
                continue;
            };
            let before = previous.map_or(0, |it| it.content.bytes);
            if before >= MIN_SHRINKING_BYTES && content.bytes < before / 2 {
                let text = format!(
                    "{} has shrunk from {} to {}",
                    copy.describe(),
                    size(before),
                    size(content.bytes)
                );
                self.ctx
                    .record_event(
                        &self.facts.backup,
                        &EventRecord::warning(Reason::VolumeShrank, text),
                    )
                    .await;
            }
            // A PVC that was waiting for the snapshot may have its volume in the archive.
            let archived = claims.iter().find(|it| it.name == copy.name).and_then(Claim::data_name);
            own.push(CataloguedData {
                name: copy.name.clone(),
                volume: archived.map(str::to_owned).or(copy.volume.clone()),
                generation: self.repository.generation.clone(),
                content,
                time: copy.time.unwrap_or(self.ctx.now()),
                consistency: copy.consistency,
                sequence: self.parent(copy).await?.map_or(0, |it| it.sequence + 1),
                repository: repository.clone(),
                placement: self.placement(copy).await?,
            });
        }
        // This also finds a gateway that writes to another store than the operator.
        Ok(damage(&own).await?.map_or(Ok([own, inherited].concat()), Err))
    }
}
