//! Retains each volume of a Site while its PVC exists, so that it outlives the PVC even if the operator is down.
//!
//! This runs beside the Site controller, because that pauses during a deletion or a restore.

mod decide;
mod decided;
pub mod metrics;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Api;
use tokio::sync::{OnceCell, watch};

use self::decide::{Facts, Step, decide};
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, During, Error, EventRecord, Loop, Result, Shutdown, repeat};
use crate::fleet::index::Rows;
use crate::fleet::rows::ClaimRow;
use crate::fleet::{Fleet, read_namespace};
use crate::hold::gate::Action;
use crate::hold::volumes::{edit_for, held, with_claim};
use crate::hold::write::apply_edit;
use crate::kinds::{DeletionPolicy, Reason, Site};

const MAX_IN_FLIGHT: usize = 8;
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// After a scan of the cache, pause for this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
const RETRY: Duration = Duration::from_secs(5);

/// Without a watch event, nothing needs to be done.
const IDLE: Duration = Duration::from_secs(600);

pub(crate) const NAME: &str = "bin";

struct Bin {
    ctx: Context,
    fleet: Fleet,
    changes: watch::Receiver<()>,
    min_pause: Duration,
}

pub async fn run(ctx: Context, fleet: Fleet, down: Shutdown) {
    let bin = Bin { ctx: ctx.clone(), changes: fleet.changes(), fleet, min_pause: MIN_PAUSE };
    repeat(ctx, bin, down).await;
}

impl Loop for Bin {
    const NAME: &str = NAME;
    const MAX_BACKOFF: Duration = RETRY;

    async fn reconcile(&mut self) -> Result<Duration> {
        let Self { ctx, fleet, min_pause, .. } = self;
        fleet.wait_for_sync().await;

        let started = Instant::now();
        let due: HashSet<String> = outdated(fleet).into_iter().collect();
        ctx.metrics
            .of::<metrics::BinMetrics>()
            .count(fleet.rows().volumes.iter().map(|(_, volume)| volume));
        *min_pause = MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR);

        // A volume or a namespace that fails waits for its retry, and delays no other.
        let failed = ctx.failures().attempts(NAME);
        let may_try =
            |name: &str| failed.get(name).is_none_or(|attempt| attempt.elapsed() >= RETRY);
        let mut subjects = due.clone();

        let disks = OnceCell::new();
        let tried = Vec::from_iter(due.iter().filter(|it| may_try(it)).cloned());
        let marks = stream::iter(tried).map(|name| reconcile_and_report(ctx, fleet, &disks, name));
        let marked: Vec<_> = marks.buffer_unordered(MAX_IN_FLIGHT).collect().await;

        // The caches may have got new volumes meanwhile, and may not show the marks yet.
        let marked: HashSet<_> = marked.into_iter().flatten().collect();
        let is_decided =
            |rows: &Rows, it: &Volume| marked.contains(&it.name) || step(fleet, rows, it).is_none();
        let updates = decided::updates(fleet, is_decided).into_iter();
        let mut updates =
            Vec::from_iter(updates.map(|it| (format!("namespace/{}", it.namespace), it)));
        subjects.extend(updates.iter().map(|(subject, _)| subject.clone()));
        ctx.failures().retain(NAME, |name, _| subjects.contains(name));

        updates.retain(|(subject, _)| may_try(subject));
        let ctx = &*ctx;
        stream::iter(updates)
            .for_each_concurrent(MAX_IN_FLIGHT, |(subject, update)| async move {
                ctx.failures().record(
                    NAME,
                    &subject,
                    decided::write(ctx, &update).await.err().as_ref(),
                );
            })
            .await;
        Ok(IDLE)
    }

    async fn woken(&mut self) {
        tokio::time::sleep(self.min_pause).await;
        // This cannot fail, because the fleet owns the sender.
        _ = self.changes.changed().await;
    }
}

fn step(fleet: &Fleet, rows: &Rows, volume: &Volume) -> Option<Step> {
    let claim = volume.claim.as_ref()?;
    let (namespace, is_listed) =
        (rows.namespaces.get(split_claim(claim).0), rows.is_listed(split_claim(claim).0));
    let site = namespace.and_then(|it| fleet.shared_site(it.site.as_ref().or(it.adopt.as_ref())?));
    let site = site.as_ref().and_then(|it| it.0.as_ref().ok());
    let policy = site.and_then(|it| rows.policies.get(&it.spec.policy_ref.name)?.as_ref());
    decide(Facts { volume, claim: rows.pvcs.get(claim), namespace, is_listed, site, policy })
}

/// Returns the volumes that need a write, according to the caches.
pub fn outdated(fleet: &Fleet) -> Vec<String> {
    let rows = fleet.rows();
    rows.volumes
        .iter()
        .filter(|(_, volume)| step(fleet, &rows, volume).is_some())
        .map(|(name, _)| name.clone())
        .collect()
}

/// Returns the name unless the volume needs another attempt.
async fn reconcile_and_report(
    ctx: &Context,
    fleet: &Fleet,
    disks: &OnceCell<Disks>,
    name: String,
) -> Option<String> {
    let error = reconcile(ctx, fleet, disks, &name).await.err();
    ctx.failures().record(NAME, &name, error.as_ref());
    let Some(error) = error else { return Some(name) };
    if error.is_conflict() {
        return None;
    }

    let note = format!(
        "the recycle bin cannot update this volume, so a deletion of its PVC waits or may delete it: {error}"
    );
    let volume = ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("PersistentVolume".into()),
        name: Some(name),
        ..Default::default()
    };
    ctx.record_event_of(&volume, &EventRecord::warning(Reason::VolumeNotRetained, note)).await;
    None
}

/// `disks` is read once for all volumes that leave the bin together.
async fn reconcile(
    ctx: &Context,
    fleet: &Fleet,
    disks: &OnceCell<Disks>,
    name: &str,
) -> Result<()> {
    let Some(live) = &untyped::get(&ctx.client, "PersistentVolume", None, name).await? else {
        return Ok(());
    };
    let volume = &Volume::of(live);
    let Some((namespace, claim)) = volume.claim.as_deref().map(split_claim) else { return Ok(()) };
    let claim = untyped::get(&ctx.client, "PersistentVolumeClaim", Some(namespace), claim).await?;
    let claim = claim.filter(|it| it["metadata"]["uid"].as_str() == volume.claim_uid.as_deref());
    let is_listed = fleet.rows().is_listed(namespace);
    let namespace = read_namespace(ctx, namespace).await?;
    let (mut site, mut policy) = (None, None);
    if let Some(name) = namespace.as_ref().and_then(|it| it.site.as_ref().or(it.adopt.as_ref())) {
        site = Api::<Site>::all(ctx.client.clone()).get_opt(name).await.during("read the Site")?;
    }
    if let Some(name) = site.as_ref().map(|it| &it.spec.policy_ref.name) {
        policy = Api::<DeletionPolicy>::all(ctx.client.clone())
            .get_opt(name)
            .await
            .during("read the DeletionPolicy")?;
    }
    let (row, policy) = (
        claim.as_ref().map(|it| ClaimRow::of(&it["metadata"])),
        policy.as_ref().map(|it| &it.spec),
    );
    let edit = match decide(Facts {
        volume,
        claim: row.as_ref(),
        namespace: namespace.as_ref(),
        is_listed,
        site: site.as_ref(),
        policy,
    }) {
        None => None,
        Some(Step::Unmark) => {
            let list = || async { Disks::list(&ctx.client).await.map(Disks::without_temporary) };
            let is_shared = disks.get_or_try_init(list).await?.shared_with(live).is_some();
            edit_for(Action::LeaveBin { volume: live, claim: claim.as_ref(), is_shared })
        }
        Some(Step::Mark { site, site_id, seconds }) => {
            let edit = held(live, &site_id).keep(&Holder::Bin(seconds), &site);
            claim.as_ref().map_or(edit.clone(), |claim| with_claim(edit, live, claim, &site_id))
        }
    };
    let Some(edit) = edit else { return Ok(()) };
    apply_edit(ctx, &edit).await?;

    // A mutating admission policy can accept the write and still set its own reclaim policy.
    if !volume.is_retained
        && let Some(written) = untyped::get(&ctx.client, "PersistentVolume", None, name).await?
    {
        let written = Volume::of(&written);
        if written.bin_seconds().is_some() && !written.is_retained {
            let why = "an admission policy or a controller resets its reclaim policy";
            return Err(Error::other(format!("retain the volume {name}"), why));
        }
    }
    Ok(())
}
