//! Fills a volume from the backup store. The PVC gets the volume only after a mover has checked it, so no
//! workload can start on half a volume.

use serde_json::{Value, json};

use super::facts::{Facts, Operation, Stop, Unusable};
use super::provider::Provider;
use super::sizes;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::request_verification;
use crate::data::handover::{Recipient, hand_over, handed_over};
use crate::data::report::{Cause, Failure, LOST_FILES, LostFiles, Report};
use crate::data::supply::Supply;
use crate::data::volumes::Filled;
use crate::data::{Direction, Movers, Progress, Transfer, cleanup, volumes};
use crate::kinds::Reason;
use crate::kinds::format::size;
use crate::restore::estimate::work_of;
use crate::snapshots::api::class_for;
use crate::snapshots::objects::{format_bytes, quantity};
use crate::store::{CataloguedData, Mark, Placement, Repository};

/// A mover gets this time, and one second for each unit of work. That is about a hundred times what it
/// usually needs.
pub(super) const BASE_TIMEOUT_SECONDS: i64 = 3600;

fn waiting(why: impl Into<String>) -> Stop {
    Stop::Wait(Reason::FillingVolumes, why.into())
}

fn bytes(size: &Value) -> i64 {
    size.as_str().and_then(quantity).unwrap_or_default() as i64
}

/// Identifies the transfer that fills the existing volume `into` for a PVC, or else a new one.
pub(super) fn subject(claim: &str, into: Option<&str>) -> String {
    into.map_or(claim.to_owned(), |name| format!("{claim} on {name}"))
}

struct Fill<'a> {
    facts: &'a Facts,
    copy: &'a CataloguedData,
    transfer: Transfer,
    /// The existing volume to fill. Without one, a new volume is provisioned.
    target: Option<Value>,
    salvages: bool,
    manifest: &'a Value,
}

impl Provider<'_> {
    pub(super) fn transfer(&self, subject: &str, copy: &CataloguedData) -> Transfer {
        Transfer {
            owner: self.owner.clone(),
            subject: subject.to_owned(),
            repository: Repository::new(self.site_id, &copy.generation),
            direction: Direction::Restore,
            timeout_seconds: BASE_TIMEOUT_SECONDS
                .saturating_add_unsigned(work_of(copy.content.bytes, copy.content.files)),
            rank: self.fills.rank(copy.content.bytes),
        }
    }

    /// Takes the next step towards a filled volume, which is the existing one `into` or else a new one.
    pub(super) async fn fill(
        &self,
        facts: &Facts,
        into: Option<&str>,
        salvages: bool,
        manifest: &Value,
    ) -> Result<Result<Filled, Unusable>, Stop> {
        let copy = facts.backup.copy.as_ref().expect("the store is a source only with a copy");
        let claim = &facts.wanted.target;
        let transfer = self.transfer(&subject(claim, into), copy);
        let (target, done) = match into {
            None => (None, handed_over(self.ctx, &transfer).await?),
            Some(name) => {
                let Some(live) = volumes::volume(self.ctx, name).await? else {
                    return Ok(Err(Unusable::Absent(format!(
                        "the volume {name} no longer exists"
                    ))));
                };
                let done = volumes::filled(&live, &transfer);
                (Some(live), done)
            }
        };
        let fill = Fill { facts, copy, transfer, target, salvages, manifest };
        let ended = match done {
            Some(filled) => Ok(filled),
            None => self.advance(&fill).await?,
        };
        self.fills.record(
            &fill.transfer,
            work_of(copy.content.bytes, copy.content.files),
            &Progress::Ended(Report::Done),
        );
        self.movers
            .iter()
            .for_each(|it| _ = it.larger_volumes.lock().remove(&fill.transfer.name()));
        // A new volume's PVC stays until the Restore ends, because it leads to the volume.
        if ended.is_ok() {
            let _ = cleanup::release(self.ctx, &fill.transfer, into.is_some()).await;
        }
        let is_damaged = match &ended {
            Ok(filled) => filled.lost.count > 0,
            Err(failure) => failure.cause.is_damage(),
        };
        // A cluster that does not own the store cannot mark it.
        if is_damaged
            && !facts.is_damaged
            && self.store.mark_generation(&fill.transfer.repository, Mark::Damaged).await.is_ok()
        {
            request_verification(&self.ctx.client, &facts.backup.name).await;
        }
        Ok(ended.map_err(|failure| {
            let volume = into.map(|name| format!(" into the volume {name}")).unwrap_or_default();
            let why = format!(
                "the PVC cannot be restored from the backup store{volume}: {}",
                failure.message
            );
            match failure.cause {
                Cause::Damage if salvages => Unusable::Absent(why),
                Cause::Damage => {
                    let why =
                        format!("{why}; to get all files that are intact, add --accept-data-loss");
                    Unusable::Blocked(Reason::DiskMissing, why)
                }
                _ => Unusable::Blocked(Reason::DiskMissing, why),
            }
        }))
    }

    async fn advance(&self, fill: &Fill<'_>) -> Result<Result<Filled, Failure>, Stop> {
        let (Fill { transfer, copy, .. }, movers) =
            (fill, self.movers.expect("the store is a source only with movers"));
        let mut placement = self.placement(fill.facts, copy).await?;
        let progress = movers.progress(transfer).await?;
        if matches!(&progress, Progress::Ended(Report::Failed(it)) if it.cause == Cause::Full) {
            self.retry_larger(fill, movers).await?;
        }
        self.fills.record(transfer, work_of(copy.content.bytes, copy.content.files), &progress);
        let filling =
            format!("filling a volume with {} from the backup store", size(copy.content.bytes));
        let lost = match progress {
            Progress::Queued => return Err(waiting("waiting for a free mover")),
            Progress::Running(None) => return Err(waiting(filling)),
            Progress::Running(Some(problem)) => {
                return Err(waiting(format!("{filling}: {problem}")));
            }
            Progress::Turn => {
                let started = match self.provide_volume(fill, movers, &mut placement).await? {
                    Ok(()) => movers.start(transfer, &arguments(fill), &placement, false).await?,
                    Err(why) => Err(Failure::new(Cause::Permanent, why)),
                };
                let Err(failure) = started else {
                    return Err(waiting(filling));
                };
                movers.withdraw(transfer);
                return Ok(Err(failure));
            }
            Progress::Ended(Report::Failed(failure)) => {
                if let Some(target) = fill.target.as_ref().filter(|_| failure.is_clean) {
                    volumes::set_half_filled(self.ctx, target, None).await?;
                }
                return Ok(Err(failure));
            }
            Progress::Ended(Report::Salvaged(lost)) => lost,
            // The Pod was deleted with its result.
            Progress::Ended(_) if fill.salvages => LostFiles {
                count: 1,
                first: vec![format!("unknown; the volume is complete unless it has {LOST_FILES}")],
            },
            Progress::Ended(_) => LostFiles::default(),
        };
        if let Some(target) = &fill.target {
            volumes::mark_filled(self.ctx, transfer, target, &lost).await?;
            return Ok(Ok(Filled {
                volume: target["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
                lost,
            }));
        }
        let (operation, entry) =
            (fill.facts.wanted.operation, self.entries().await?.iter().flatten().next());
        let recipient = Recipient {
            manifest: fill.manifest,
            site: &entry.expect("a copy is in a catalogue entry").site.name,
            site_id: self.site_id,
            replaces_claim: matches!(operation, Operation::ConfirmedRollback { .. }),
            is_drill: operation == Operation::Drill,
        };
        let filled = hand_over(self.ctx, transfer, &recipient, &lost).await?;
        Ok(filled.ok_or_else(|| {
            Failure::new(
                Cause::Permanent,
                "its new volume was deleted or taken; create a new Restore",
            )
        }))
    }

    /// Discards a new volume that is full, and stops the attempt. Does nothing if no larger one can help.
    async fn retry_larger(&self, fill: &Fill<'_>, movers: &Movers) -> Result<(), Stop> {
        let class = class_for(&self.ctx.client, &fill.manifest["spec"]).await?;
        if fill.target.is_some() || !class.is_some_and(|it| it.provisions()) {
            return Ok(());
        }
        let claim = volumes::own_claim(self.ctx, &fill.transfer).await?.unwrap_or_default();
        let first = bytes(&self.first_size(fill).await?);
        let full = bytes(&claim["spec"]["resources"]["requests"]["storage"]);
        let Some(next) = sizes::larger(first, full, &fill.copy.content) else { return Ok(()) };

        movers.larger_volumes.lock().insert(fill.transfer.name(), next);
        cleanup::discard_attempt(movers, &fill.transfer).await?;
        Err(waiting(format!(
            "the files do not fit in {}; retrying with {}",
            size(full),
            size(next)
        )))
    }

    /// The volume that was copied can be larger than its PVC has requested.
    async fn first_size(&self, fill: &Fill<'_>) -> Result<Value, Stop> {
        let recorded = self.manifest(&fill.copy.name, fill.copy.volume.as_deref()).await?;
        let capacity =
            recorded.map(|(it, _)| it["spec"]["capacity"]["storage"].clone()).unwrap_or_default();
        let requested = &fill.manifest["spec"]["resources"]["requests"]["storage"];
        Ok(if bytes(&capacity) > bytes(requested) { capacity } else { requested.clone() })
    }

    /// Returns a node for a new volume that follows another one, or whose class ignores the mover because it binds
    /// immediately. The bound volume then places the mover.
    async fn node_for_volume(
        &self,
        fill: &Fill<'_>,
        movers: &Movers,
        placement: &mut Placement,
    ) -> Result<Option<String>, Stop> {
        let follows = placement.node_affinity != fill.copy.placement.node_affinity;
        let is_free = placement.node_selector.is_null() && placement.node_affinity.is_null();
        let needs_node = |class: Class| {
            class.provisions()
                && (class.binds_immediately
                    || follows && fill.facts.cluster.supply != Supply::Spare)
        };
        if is_free
            || !class_for(&self.ctx.client, &fill.manifest["spec"]).await?.is_some_and(needs_node)
        {
            return Ok(None);
        }

        // Without a node, the mover keeps all constraints, so that it cannot fill a volume in the wrong zone.
        let node = movers.node_for(&fill.transfer, placement).await?;
        if follows && node.is_some() {
            placement.node_affinity = Value::Null;
        }
        Ok(node)
    }

    async fn provide_volume(
        &self,
        fill: &Fill<'_>,
        movers: &Movers,
        placement: &mut Placement,
    ) -> Result<Result<(), String>, Stop> {
        if let Some(target) = &fill.target {
            placement.node_affinity = Value::Null;
            return Ok(volumes::provide_alias(self.ctx, &fill.transfer, target).await.map(Ok)?);
        }
        let modes = match fill.facts.cluster.supply.modes(&fill.manifest["spec"]["accessModes"]) {
            Ok(modes) => modes,
            Err(why) => return Ok(Err(why)),
        };
        let earlier = volumes::own_claim(self.ctx, &fill.transfer).await?;
        if earlier.is_some_and(|it| it["metadata"]["deletionTimestamp"].is_string()) {
            return Err(waiting("waiting for the deletion of the volume that was too small"));
        }

        let node = self.node_for_volume(fill, movers, placement).await?;
        let larger = movers.larger_volumes.lock().get(&fill.transfer.name()).copied();
        let size = match larger {
            Some(bytes) => json!(format_bytes(bytes)),
            None => self.first_size(fill).await?,
        };
        volumes::provide_empty(
            self.ctx,
            &fill.transfer,
            fill.manifest,
            &modes,
            &size,
            node.as_deref(),
        )
        .await?;
        Ok(Ok(()))
    }

    /// Places the mover as the PVC's Pod was, so that a class with `WaitForFirstConsumer` provisions the
    /// volume where that Pod can run. The later PVCs of one Pod wait for the first, and follow it.
    /// If the PVC already has a volume that a node can reach, its Pod runs where that one is.
    async fn placement(&self, facts: &Facts, copy: &CataloguedData) -> Result<Placement, Stop> {
        let current = facts.live.as_ref().and_then(|live| live.volume.clone());
        let followed =
            match (current.filter(|it| !facts.is_unreachable(&it.name)), &copy.placement.beside) {
                (None, Some(first)) => {
                    self.volume_of_first(&self.restored_name(first), copy).await?
                }
                (current, _) => current,
            };

        let mut placement = copy.placement.clone();
        if let Some(required) = followed.and_then(|it| it.node_affinity) {
            placement.node_affinity = serde_json::from_str(&required).unwrap_or_default();
        }
        Ok(placement)
    }

    /// Returns the volume that the first PVC of a Pod keeps or gets.
    async fn volume_of_first(
        &self,
        first: &str,
        copy: &CataloguedData,
    ) -> Result<Option<Volume>, Stop> {
        let (claim, volume) = volumes::claim_and_volume(self.ctx, first).await?;
        if let Some(volume) = volume.as_ref().map(Volume::of)
            && !self.index.is_unreachable(&self.ctx.client, &volume).await?
        {
            return Ok(Some(volume));
        }
        if let Some(filled) = handed_over(self.ctx, &self.transfer(first, copy)).await? {
            return Ok(volumes::volume(self.ctx, &filled.volume).await?.as_ref().map(Volume::of));
        }

        match self.fills.is_open(first) || claim.is_none() && self.fills.may_follow(first) {
            true => Err(waiting(format!("waiting for PVC {first}, which the same Pod uses"))),
            false => Ok(None),
        }
    }
}

fn arguments(Fill { facts, copy, transfer, salvages, target, .. }: &Fill<'_>) -> Vec<String> {
    let mut args =
        vec!["restore".to_owned(), copy.content.id.clone(), format!("--token={}", transfer.name())];
    args.extend(copy.content.inventory.iter().map(|digest| format!("--inventory={digest}")));
    // Kubernetes would expand `$(NAME)`, and put the mover's credentials into a message.
    args.extend(
        facts.options.paths.iter().map(|path| format!("--path={}", path.replace('$', "$$"))),
    );
    let driver = target
        .as_ref()
        .map_or(facts.cluster.provisioner(), |it| it["spec"]["csi"]["driver"].as_str());
    args.extend(driver.map(|it| format!("--driver={it}")));
    if *salvages {
        args.extend(["--salvage".to_owned(), format!("--files={}", copy.content.files)]);
    }
    args
}
