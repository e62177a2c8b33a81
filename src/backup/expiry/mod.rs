//! Removes what has expired or is to be erased: archives, files of the recycle bin, repositories and snapshots.

mod act;
#[cfg(test)]
mod archives_tests;
mod decide;
mod facts;
mod history_limit;
mod observe;
pub mod trim;

use std::collections::BTreeSet;

use futures::future::join_all;
use futures::{StreamExt, stream};

use self::decide::{Removal, Target, decide, may_remove};
use self::facts::Kept;
use self::observe::{Fleet, Open, Pass, expiry_error};
use crate::cluster::{Context, Error, Result};
use crate::kinds::Time;
use crate::store::expiry::time;
use crate::store::usage::Usage;
use crate::store::{CatalogueEntry, Store};

/// The loop under whose name the failures of a sweep are recorded.
pub(super) const NAME: &str = "expiry";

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

impl Swept {
    /// Returns whether the removals have marked a generation or a snapshot.
    fn add(&mut self, done: &[Removal]) -> bool {
        let mut has_marked = false;
        for removal in done {
            match removal.target() {
                Target::Backup { entry, snapshots, generations } => {
                    self.expired.push((**entry).clone());
                    has_marked |= !snapshots.is_empty() || !generations.is_empty();
                }
                Target::Archive(location) => self.left_over.push(location.clone()),
                Target::Retire(_) => has_marked = true,
                Target::NewerApps(_)
                | Target::BinFile(_)
                | Target::Repository(_)
                | Target::Snapshot(_) => {}
            }
        }
        has_marked
    }
}

/// Scans the whole store. Stops if the clocks disagree. A failure for one Site does not stop the others.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<Swept> {
    sweep_where(ctx, store, |_, _| true).await
}

/// Scans only the IDs that have an erase order.
pub async fn sweep_ordered(ctx: &Context, store: &Store) -> Result<Swept> {
    sweep_where(ctx, store, |fleet, directory| fleet.orders.contains_key(directory)).await
}

async fn sweep_where(
    ctx: &Context,
    store: &Store,
    select: fn(&Fleet, &str) -> bool,
) -> Result<Swept> {
    // Reading the purges once is safe. A purge is permanent, and a Site that is purged during the
    // sweep keeps its last backup until the next one.
    let purges = &observe::purges(ctx, store).await?;
    let mut swept = Swept::default();
    let fleet = &observe::fleet(ctx, store).await?;
    let mut directories = fleet.directories(store).await?;
    ctx.metrics.of::<Usage>().retain(&directories);
    directories.retain(|it| select(fleet, it));
    let marked = Pass { ctx, store, purges, fleet }.run(directories, &mut swept).await?;
    if !marked.is_empty() {
        let fleet = &observe::fleet(ctx, store).await?;
        Pass { ctx, store, purges, fleet }.run(marked, &mut swept).await?;
    }
    Ok(swept)
}

impl Pass<'_> {
    /// Returns the directories in which it has marked something, which a second pass can delete.
    async fn run(
        &self,
        directories: BTreeSet<String>,
        swept: &mut Swept,
    ) -> Result<BTreeSet<String>> {
        let mut marked = BTreeSet::new();
        for batch in Vec::from_iter(directories).chunks(SITES_PER_BATCH) {
            let now = time(self.ctx, "expire backups").await?;
            let due: Vec<_> = batch.iter().map(|directory| self.due(directory, now)).collect();
            let due: Vec<_> = stream::iter(due).buffered(MAX_CONCURRENT_READS).collect().await;
            let due: Vec<_> = due.into_iter().flatten().collect();
            if due.is_empty() {
                continue;
            }
            // Read this after the store, which may be slow, so that the dependencies are current.
            let has_snapshots = due.iter().any(|(_, kept)| !kept.snapshots.is_empty());
            let open = observe::open(self.ctx, self.store, has_snapshots).await?;
            let sites: Vec<_> = due
                .iter()
                .map(|(directory, kept)| self.remove(directory, kept, &open, now))
                .collect();
            for (done, (directory, _)) in join_all(sites).await.iter().zip(&due) {
                if swept.add(done) {
                    marked.insert((*directory).to_owned());
                }
            }
        }
        Ok(marked)
    }

    /// Checks a Site using only the store. Most Sites have nothing to delete and cause no API request.
    async fn due<'d>(&self, directory: &'d str, now: Time) -> Option<(&'d str, Kept)> {
        let kept = observe::kept(self.store, self.fleet, directory).await;
        let kept = kept.inspect_err(|error| self.report_failure(directory, error)).ok()?;
        self.ctx.metrics.of::<Usage>().measure(directory, &kept.archives, &kept.bin);
        for refused in &kept.archives.listing.refused {
            self.report_failure(directory, &expiry_error(refused));
        }
        (self.fleet.orders.contains_key(directory) || may_remove(&kept, self.purges, now))
            .then_some((directory, kept))
    }

    /// Returns the removals that it has carried out.
    async fn remove(&self, directory: &str, kept: &Kept, open: &Open, now: Time) -> Vec<Removal> {
        let facts = observe::site(self, directory, kept, open, now).await;
        let Ok(facts) = facts.inspect_err(|error| self.report_failure(directory, error)) else {
            return vec![];
        };
        let mut done = vec![];
        for removal in decide(kept, &facts.needs, now) {
            match act::remove(self.ctx, self.store, &facts, &removal).await {
                Ok(()) => done.push(removal),
                Err(error) => {
                    self.report_failure(directory, &error);
                    if matches!(removal.target(), Target::Backup { .. }) {
                        break;
                    }
                }
            }
        }
        done
    }

    fn report_failure(&self, directory: &str, error: &Error) {
        self.ctx.metrics.expiry_failures.inc();
        self.ctx.failures().record(NAME, directory, Some(error));
    }
}
