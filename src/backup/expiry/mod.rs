//! Takes out of the store what has expired.

mod act;
pub mod decide;
mod history_limit;
mod observe;
pub(super) mod trim;

use futures::future::join_all;
use futures::{StreamExt, stream};

use self::decide::{Purges, decide, may_have_expired};
pub use self::observe::time;
use self::observe::{Open, cannot};
use crate::api::Time;
use crate::cluster::{Context, Error, Result};
use crate::store::{CatalogueEntry, SiteArchives, Store};

/// So many sites share one look at the clock and at what is open, and expire side by side: for none of them that
/// look is older than if it had its own.
const TOGETHER: usize = 32;
/// Sites whose part of the store is read at a time, each with many files in flight.
const READING: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub expired: Vec<CatalogueEntry>,
    pub left_over: Vec<String>,
}

/// Looks through the whole store once. Where clocks disagree, nothing more is taken away; where something of a site
/// cannot be read or taken away, nothing more of that site.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<Swept> {
    let mut swept = Swept::default();
    // Once for all: a purge stays one, and a Site that is purged meanwhile keeps its last backup until the next sweep.
    let purged = observe::purges(ctx, store).await?;
    for folders in store.site_folders().await.map_err(cannot)?.chunks(TOGETHER) {
        let sweep = Sweep { ctx, store, purged: &purged, now: time(ctx, "expire backups").await? };
        let due: Vec<_> = folders.iter().map(|folder| sweep.due(folder)).collect();
        let due: Vec<_> = stream::iter(due).buffered(READING).collect().await;
        if due.iter().all(Option::is_none) {
            continue;
        }
        // After the store, which may be slow: what something depends on now must not come from a memory.
        let open = observe::open(ctx).await?;
        let sites = due.iter().flatten().map(|due| sweep.expire(due, &open));
        for Swept { expired, left_over } in join_all(sites).await {
            swept.expired.extend(expired);
            swept.left_over.extend(left_over);
        }
    }
    Ok(swept)
}

struct Sweep<'a> {
    ctx: &'a Context,
    store: &'a Store,
    purged: &'a Purges,
    now: Time,
}

/// A site of which something goes, unless the cluster says otherwise.
struct Due<'a> {
    folder: &'a str,
    archives: SiteArchives,
}

impl Sweep<'_> {
    /// Most sites have nothing to give away, and cost the API server nothing.
    async fn due<'f>(&self, folder: &'f str) -> Option<Due<'f>> {
        let read = async {
            let archives = self.store.site_archives(folder).await.map_err(cannot)?;
            if archives.is_empty() {
                act::delete_newer_apps(self.ctx, self.store, folder).await?;
            }
            Ok(archives)
        };
        let archives = read.await.inspect_err(|error| self.failed(folder, error)).ok()?;
        for refused in &archives.listing.refused {
            self.failed(folder, &cannot(refused));
        }
        may_have_expired(&archives, self.purged, self.now).then_some(Due { folder, archives })
    }

    async fn expire(&self, Due { folder, archives }: &Due<'_>, open: &Open) -> Swept {
        let Self { ctx, store, purged, now } = *self;
        let mut swept = Swept::default();
        let expired = async {
            let mut facts =
                observe::site(ctx, &archives.listing.entries, purged, open, now).await?;
            // After the Backups: one is deleted only once its raised time is in the store.
            facts.needed.extra = store.extra_retention(folder).await.map_err(cannot)?;
            let verdict = decide(archives, &facts.owner, &facts.needed, now);
            for location in verdict.left_over {
                act::take_left_over(store, &location).await?;
                swept.left_over.push(location);
            }
            for entry in verdict.expired {
                act::expire(ctx, store, &facts, &entry).await?;
                swept.expired.push(entry);
            }
            Ok(())
        };
        if let Err(error) = expired.await {
            self.failed(folder, &error);
        }
        swept
    }

    fn failed(&self, folder: &str, error: &Error) {
        self.ctx.metrics.expiry_failures.inc();
        tracing::error!(folder, "no more backups of this site expire for now: {error}");
    }
}
