//! Records each volume that is retained for a Site, or that a drill has, whenever its state changes.
//!
//! The recycle bin never waits for this, because a volume must be retained even while the store is down.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use serde_json::json;
use tokio::sync::{OnceCell, watch};

use super::observe::failed;
use super::vanished;
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::{Context, Loop, Result, Shutdown, repeat};
use crate::data::volumes;
use crate::fleet::Fleet;
use crate::kinds::Time;
use crate::store::Store;
use crate::store::disks::{Disk, DiskEntry, DiskFile, manifest_of};
use crate::store::layout::segment;

const MAX_IN_FLIGHT: usize = 8;
/// A pass ends after this many writes, long before its timeout.
const MAX_WRITES: usize = 1000;
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// After a scan of the cache, pause for this multiple of its duration.
const PAUSE_FACTOR: u32 = 50;
/// The store may have been emptied or replaced, so its list is read again after this time.
const LIST_MAX_AGE: Duration = Duration::from_secs(3600);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let changes = fleet.changes();
    let mirror = Mirror {
        ctx: ctx.clone(),
        store,
        fleet,
        changes,
        known: None,
        pause: MIN_PAUSE,
        term: Some(ctx.now()),
    };
    repeat(ctx, mirror, down).await;
}

struct Mirror {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    changes: watch::Receiver<()>,
    /// This cluster's files, and when they were listed.
    known: Option<(HashSet<DiskFile>, Instant)>,
    pause: Duration,
    /// The start of the leader's term, until the vanished disks are recorded.
    term: Option<Time>,
}

/// A volume that belongs in the ledger.
struct Wanted {
    name: String,
    /// The path segment of its Site's ID.
    site: String,
    is_copy: bool,
    is_shared: bool,
}

impl Wanted {
    /// Only a change that affects the fate of the volume changes its file.
    fn file(&self, volume: &Volume, cluster: &str, store: &str) -> DiskFile {
        let Volume { uid, claim_uid, holders, is_bound, is_pinned, is_retained, .. } = volume;
        let flags = [*is_bound, *is_pinned, *is_retained, self.is_copy, self.is_shared];
        DiskFile::of_state(&self.site, cluster, &json!([store, uid, claim_uid, holders, flags]))
    }
}

/// Another driver for the same disk has another prefix. A false match only keeps a disk.
fn short_handle(volume: &Volume) -> Option<&str> {
    volume.storage.as_deref()?.rsplit('/').next()
}

fn wanted(fleet: &Fleet, cluster: &str, store: &str) -> HashMap<DiskFile, Wanted> {
    let rows = fleet.rows();
    let volumes = || rows.volumes.iter().map(|(_, it)| it).filter(|it| !it.is_temporary);
    let mut users = HashMap::<&str, usize>::new();
    for handle in volumes().filter_map(short_handle) {
        *users.entry(handle).or_default() += 1;
    }

    let select = |volume: &Volume| {
        let namespace =
            volume.claim.as_deref().and_then(|it| rows.namespaces.get(split_claim(it).0));
        let is_shared = short_handle(volume).is_some_and(|it| users[it] > 1);
        let copy_of = namespace.and_then(|it| it.copy_of.as_ref());
        // A volume that has left the bin while it is in use is its owner's business.
        let is_kept = !volume.holders.is_empty() || !volume.is_bound;
        let id = copy_of.or(volume.site_id.as_ref().filter(|_| is_kept))?;

        let is_copy = copy_of.is_some() && !is_shared;
        let it = Wanted { name: volume.name.clone(), site: segment(id), is_copy, is_shared };
        Some((it.file(volume, cluster, store), it))
    };
    volumes().filter_map(select).collect()
}

/// Records the volume as it is now, which may be newer than the cache.
async fn record(
    ctx: &Context,
    store: &Store,
    cluster: &str,
    disks: &OnceCell<Disks>,
    wanted: Wanted,
) -> Result<Option<DiskFile>> {
    let Some(live) = volumes::volume(ctx, &wanted.name).await? else { return Ok(None) };
    let volume = Volume::of(&live);
    let file = wanted.file(&volume, cluster, &store.url_digest());

    // The cache lacks what the full comparison needs, and a list is too costly for each new PVC.
    let mut is_shared = wanted.is_shared;
    if !volume.is_bound && volume.is_retained && !is_shared {
        let list = || async { Disks::list(&ctx.client).await.map(Disks::without_temporary) };
        is_shared = disks.get_or_try_init(list).await?.shared_with(&live).is_some();
    }
    let disk = match wanted.is_copy {
        true => Disk::Copy(manifest_of(live)),
        false => Disk::Volume { manifest: manifest_of(live), is_shared },
    };

    let entry = DiskEntry::new(cluster, &store.url_digest(), ctx.now(), vec![disk]);
    store.record_disks(&file, &entry).await.map_err(failed)?;
    Ok(Some(file))
}

impl Loop for Mirror {
    const NAME: &str = "disk-ledger";

    async fn reconcile(&mut self) -> Result<Duration> {
        let Self { ctx, store, fleet, known, pause, term, .. } = self;
        fleet.wait_for_sync().await;
        // Another owner may change the ledger.
        if store.check_writable().is_err() {
            *known = None;
            return Ok(*pause);
        }

        let cluster = &ctx.cluster_id().await?;
        known.take_if(|(_, listed)| listed.elapsed() >= LIST_MAX_AGE);
        let (known, _) = match known {
            Some(known) => known,
            none => {
                let files = store.disk_files(None).await.map_err(failed)?;
                if let Some(start) = *term {
                    let current = wanted(fleet, cluster, &store.url_digest());
                    let others =
                        files.iter().filter(|it| it.is_of(cluster) && !current.contains_key(it));
                    vanished::keep(ctx, store, others.cloned().collect(), start).await?;
                    *term = None;
                }

                let own = files.into_iter().filter(|it| it.is_state_in(cluster)).collect();
                none.insert((own, Instant::now()))
            }
        };

        let started = Instant::now();
        let mut missing = wanted(fleet, cluster, &store.url_digest());
        let outdated = Vec::from_iter(known.iter().filter(|it| !missing.contains_key(it)).cloned());
        missing.retain(|file, _| !known.contains(file));
        *pause = MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR);

        // An entry goes only after its successor was written.
        if missing.is_empty() {
            store.forget_disks(&outdated).await.map_err(failed)?;
            outdated.iter().for_each(|it| _ = known.remove(it));
            return Ok(LIST_MAX_AGE);
        }

        let disks = &OnceCell::new();
        let writes =
            missing.into_values().take(MAX_WRITES).map(|it| record(ctx, store, cluster, disks, it));
        let writes = stream::iter(Vec::from_iter(writes)).buffer_unordered(MAX_IN_FLIGHT);
        let written: Vec<_> = writes.collect().await;
        known.extend(written.iter().flatten().flatten().cloned());
        written.into_iter().try_for_each(|it| it.map(drop))?;
        Ok(*pause)
    }

    async fn woken(&mut self) {
        tokio::time::sleep(self.pause).await;
        // This cannot fail, because the fleet owns the sender.
        _ = self.changes.changed().await;
    }
}
