//! Deletes expired backups from the backup store.

mod act;
pub mod decide;
pub(super) mod erase;
mod generations;
mod history_limit;
mod observe;
pub(super) mod trim;

use futures::future::join_all;
use futures::{StreamExt, stream};

use self::decide::{Purges, decide, may_have_expired};
pub use self::observe::time;
use self::observe::{Open, expiry_error};
use crate::cluster::{Context, Error, Result};
use crate::kinds::Time;
use crate::store::{CatalogueEntry, SiteArchives, Store};

/// Number of Sites that share one read of the clock and of open requests and Restores. They expire
/// concurrently, so the shared read is as fresh as a separate one would be.
const SITES_PER_BATCH: usize = 32;
/// Number of Site directories that are read concurrently, each with many requests in flight.
const MAX_CONCURRENT_READS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub expired: Vec<CatalogueEntry>,
    pub left_over: Vec<String>,
}

/// Scans the whole store once. Stops if the clocks disagree. Skips the rest of a Site after a read
/// or a delete fails for it.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<Swept> {
    let mut swept = Swept::default();
    // Reading the purges once is safe. A purge is permanent, and a Site that is purged during the
    // sweep keeps its last backup until the next one.
    let purged = observe::purges(ctx, store).await?;
    for directories in store.site_directories().await.map_err(expiry_error)?.chunks(SITES_PER_BATCH)
    {
        let sweep = Sweep { ctx, store, purged: &purged, now: time(ctx, "expire backups").await? };
        let due: Vec<_> = directories.iter().map(|directory| sweep.due(directory)).collect();
        let due: Vec<_> = stream::iter(due).buffered(MAX_CONCURRENT_READS).collect().await;
        if due.iter().all(Option::is_none) {
            continue;
        }
        // Read this after the store, which may be slow, so that the dependencies are current.
        let open = observe::open(ctx).await?;
        let sites = due.iter().flatten().map(|due| sweep.expire(due, &open));
        for Swept { expired, left_over } in join_all(sites).await {
            swept.expired.extend(expired);
            swept.left_over.extend(left_over);
        }
    }
    generations::sweep(ctx, store).await?;
    Ok(swept)
}

struct Sweep<'a> {
    ctx: &'a Context,
    store: &'a Store,
    purged: &'a Purges,
    now: Time,
}

/// A Site with archives that expire unless something in the cluster needs them.
struct Due<'a> {
    directory: &'a str,
    archives: SiteArchives,
}

impl Sweep<'_> {
    /// Checks a Site using only the store. Most Sites have nothing to delete and cause no API
    /// request.
    async fn due<'f>(&self, directory: &'f str) -> Option<Due<'f>> {
        let bin = act::delete_bin_files(self.ctx, self.store, directory, |it| it.expiry < self.now);
        if let Err(error) = bin.await {
            self.report_failure(directory, &error);
        }
        let read = async {
            let archives = self.store.site_archives(directory).await.map_err(expiry_error)?;
            if archives.is_empty() {
                act::delete_newer_apps(self.ctx, self.store, directory, |_| true).await?;
            }
            Ok(archives)
        };
        let archives =
            read.await.inspect_err(|error| self.report_failure(directory, error)).ok()?;
        for refused in &archives.listing.refused {
            self.report_failure(directory, &expiry_error(refused));
        }
        may_have_expired(&archives, self.purged, self.now).then_some(Due { directory, archives })
    }

    async fn expire(&self, Due { directory, archives }: &Due<'_>, open: &Open) -> Swept {
        let Self { ctx, store, purged, now } = *self;
        let mut swept = Swept::default();
        let expired = async {
            let mut facts =
                observe::site(ctx, &archives.listing.entries, purged, open, now).await?;
            // Read this after the Backups, because a Backup is deleted only after its extended time
            // is in the store.
            facts.needed.extra = store.extra_retention(directory).await.map_err(expiry_error)?;
            if let Some(entry) = archives.listing.entries.first() {
                let hold = store.legal_hold(&entry.site.id).await.map_err(expiry_error)?;
                facts.needed.legal_hold |= hold.is_some();
            }
            let verdict = decide(archives, &facts.owner, &facts.needed, now);
            for location in verdict.leftovers {
                act::delete_leftover(store, &location).await?;
                swept.left_over.push(location);
            }
            for entry in verdict.expired {
                let remains = |it: &&CatalogueEntry| **it != entry && !swept.expired.contains(it);
                let remaining: Vec<_> = archives.listing.entries.iter().filter(remains).collect();
                act::expire(ctx, store, &facts, &entry, &remaining).await?;
                swept.expired.push(entry);
            }
            Ok(())
        };
        if let Err(error) = expired.await {
            self.report_failure(directory, &error);
        }
        swept
    }

    fn report_failure(&self, directory: &str, error: &Error) {
        self.ctx.metrics.expiry_failures.inc();
        tracing::error!(
            folder = directory,
            "cannot expire this Site's backups; retrying in the next sweep: {error}"
        );
    }
}
