//! Advances the copies of one Backup, and describes the finished ones for the catalogue.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tokio::sync::OnceCell;

use super::placement::{self, User};
use super::plan::fail;
use crate::backup::facts::Facts;
use crate::backup::snapshots::owner;
use crate::cluster::{Context, Error, EventRecord, Result};
use crate::data::mover::PARTS;
use crate::data::report::{Cause, Failure, Report};
use crate::data::{Direction, Movers, Progress, Rank, Transfer, cleanup, dumps, volumes};
use crate::kinds::format::size;
use crate::kinds::{BackupPurpose, Consistency, CopyState, DataCopy, Reason, Site, Time};
use crate::snapshots::staging::Availability;
use crate::store::{
    CataloguedData, CataloguedSnapshot, Mark, Placement, Repository, Store, StoreError,
};

/// A smaller PVC may shrink without a warning.
const MIN_SHRINKING_BYTES: i64 = 1 << 20;

pub struct Copier<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub movers: &'a Movers,
    pub facts: &'a Facts,
    pub site: &'a Site,
    pub repository: Repository,
    pub snapshots: &'a [CataloguedSnapshot],
    /// The data in the Site's earlier backups, oldest first. Most polls never read it.
    pub earlier: OnceCell<Vec<CataloguedData>>,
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
            rank: Rank {
                is_backup: true,
                priority: Reverse(self.site.spec.priority),
                ..Rank::default()
            },
        }
    }

    /// Returns the newest earlier copy of the same volume or dump.
    async fn previous(&self, copy: &DataCopy) -> Result<Option<&CataloguedData>> {
        let read = async || {
            let entries = self.store.backups_of(&self.site.spec.id).await.map_err(unavailable)?;
            Ok::<_, Error>(entries.into_iter().flat_map(|entry| entry.data).collect())
        };
        let earlier = self.earlier.get_or_try_init(read).await?;
        Ok(earlier.iter().rfind(|it| it.name == copy.name && it.volume == copy.volume))
    }

    /// Returns that copy if it is in this Backup's repository.
    async fn parent(&self, copy: &DataCopy) -> Result<Option<&CataloguedData>> {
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
            None => self.previous(copy).await?.map(|it| it.placement.clone()).unwrap_or_default(),
        })
    }

    fn snapshot(&self, copy: &DataCopy) -> Option<&CataloguedSnapshot> {
        // A snapshot that was taken after the copy was planned without one has another consistency.
        self.snapshots.iter().find(|it| it.claim == copy.name && copy.consistency == it.consistency)
    }

    /// Takes the next step of a pending copy. Returns whether it has found damage in the repository.
    pub async fn advance(&self, copy: &mut DataCopy) -> Result<bool> {
        let transfer = self.transfer(copy);
        let failure = match self.movers.progress(&transfer).await? {
            Progress::Queued => {
                copy.message = Some("waiting for a free mover".to_owned());
                return Ok(false);
            }
            Progress::Running(problem) => {
                copy.message = problem;
                return Ok(false);
            }
            Progress::Turn => match self.start(copy, &transfer).await? {
                Ok(()) => return Ok(false),
                Err(failure) => failure,
            },
            Progress::Ended(Report::Copied(content))
                if self.snapshot(copy).is_none()
                    || volumes::has_read_clone(self.ctx, &transfer).await? =>
            {
                (copy.state, copy.content, copy.message) = (CopyState::Stored, Some(content), None);
                copy.time.get_or_insert(self.ctx.now());
                return Ok(false);
            }
            // The Pods of a Job that has timed out are gone, so only the status knows their problem.
            Progress::Ended(Report::Failed(failure)) => match &copy.message {
                Some(last) if *last != failure.message && failure.cause == Cause::Transient => {
                    Failure::new(failure.cause, format!("{}; before that: {last}", failure.message))
                }
                _ => failure,
            },
            Progress::Ended(Report::Done) => {
                let why = "the mover's Pod was deleted with its result";
                if self.is_overdue(&transfer) {
                    Failure::new(Cause::Transient, why)
                } else {
                    copy.message = Some(format!("{why}; starting it again"));
                    return cleanup::release(self.ctx, &transfer, false).await.map(|()| false);
                }
            }
            Progress::Ended(Report::Copied(_)) => Failure::new(
                Cause::Permanent,
                "its clone was bound to an existing PersistentVolume instead of a new one; remove the \
                 available volumes of its StorageClass",
            ),
        };
        self.movers.withdraw(&transfer).await;
        fail(copy, &failure.message);
        if failure.cause == Cause::Damage {
            self.store
                .mark_generation(&self.repository, Mark::Damaged)
                .await
                .map_err(unavailable)?;
        }
        Ok(failure.cause == Cause::Damage)
    }

    /// Limits repeated Jobs, each of which has its own deadline.
    fn is_overdue(&self, transfer: &Transfer) -> bool {
        let created = self.facts.backup.metadata.creation_timestamp.as_ref().map(Time::from);
        created.is_some_and(|time| self.ctx.now().seconds_since(time) > transfer.timeout_seconds)
    }

    async fn start(&self, copy: &mut DataCopy, transfer: &Transfer) -> Result<Result<(), Failure>> {
        let refuse = |why: String| Ok(Err(Failure::new(Cause::Permanent, why)));
        copy.message = None;
        let Some(volume) = &copy.volume else {
            let tag = dumps::tag(&transfer.owner.uid, &copy.name);
            let args = ["check-dump".to_owned(), tag, copy.name.clone()];
            return self.movers.start(transfer, &args, &Placement::default(), false).await;
        };
        let Some(source) = volumes::volume(self.ctx, volume).await? else {
            return refuse(format!("its volume {volume} was deleted during the backup"));
        };
        let mut args = vec!["backup".to_owned()];
        let mut node = None;
        if let Some(snapshot) = self.snapshot(copy) {
            match volumes::provide_clone(self.ctx, transfer, &source, snapshot).await? {
                Availability::Ready => {}
                Availability::Missing(why) => return refuse(why),
                Availability::Unknown(why) => {
                    let waited = copy.time.map_or(0, |time| self.ctx.now().seconds_since(time));
                    copy.message = Some(why.clone());
                    return if waited > transfer.timeout_seconds {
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
            args.extend(parent.map(|parent| format!("--parent={}", parent.content.id)));
            args.push(format!("--part={}", parent.map_or(0, |it| it.sequence + 1) % PARTS + 1));
        }
        let placement = placement::of_mover(self.placement(copy).await?, &source, node);
        self.movers.start(transfer, &args, &placement, self.snapshot(copy).is_none()).await
    }

    /// Describes finished copies for the catalogue, or returns why the store does not have them. A
    /// skipped copy keeps the data of an earlier backup, so that a restore still finds it.
    pub async fn catalogued(
        &self,
        copies: &[DataCopy],
    ) -> Result<Result<Vec<CataloguedData>, String>> {
        let repository = self.store.repository_size(&self.repository).await.map_err(unavailable)?;
        let damage = async |data: &[CataloguedData]| {
            self.store.data_damage(&self.site.spec.id, data).await.map_err(unavailable)
        };
        let (mut own, mut inherited) = (vec![], vec![]);
        for copy in copies {
            let previous = self.previous(copy).await?;
            let Some(content) = copy.content.clone() else {
                if let Some(previous) = previous
                    && damage(std::slice::from_ref(previous)).await?.is_none()
                {
                    inherited.push(previous.clone());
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
            own.push(CataloguedData {
                name: copy.name.clone(),
                volume: copy.volume.clone(),
                generation: self.repository.generation.clone(),
                content,
                time: copy.time.unwrap_or(self.ctx.now()),
                consistency: copy.consistency,
                sequence: self.parent(copy).await?.map_or(0, |it| it.sequence + 1),
                repository,
                placement: self.placement(copy).await?,
            });
        }
        // This also finds a gateway that writes to another store than the operator.
        Ok(damage(&own).await?.map_or(Ok([own, inherited].concat()), Err))
    }
}
