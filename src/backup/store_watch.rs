//! Notices that the store was emptied, from two files that Reprieve would not delete: the claim of its owner, and the
//! archive of one verified Backup.

use std::time::{Duration, Instant};

use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use crate::cluster::{Context, During, Error, Loop, Pages, Result, Shutdown, repeat};
use crate::kinds::Backup;
use crate::store::{Store, StoreError, emptied};

const INTERVAL: Duration = Duration::from_secs(15);
const PAGE: u32 = 50;
/// After a search for a Backup, the next one waits this multiple of its duration.
const PAUSE_FACTOR: u32 = 50;

struct StoreWatch {
    ctx: Context,
    store: Store,
    /// The name and the archive of a verified Backup.
    sample: Option<(String, String)>,
    search_due: Instant,
}

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let watch = StoreWatch { ctx: ctx.clone(), store, sample: None, search_due: Instant::now() };
    repeat(ctx, watch, down).await;
}

fn failed(error: StoreError) -> Error {
    Error::other("check the backup store", error)
}

impl Loop for StoreWatch {
    const NAME: &str = "store-contents";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn reconcile(&mut self) -> Result<Duration> {
        if self.store.has_lost_claim().await.map_err(failed)? {
            emptied::record(&self.ctx, emptied::CLAIM_VANISHED).await?;
            return Ok(INTERVAL);
        }
        let recorded = emptied::recorded(&self.ctx).await?;
        emptied::publish(&self.ctx, recorded);

        // Another cluster that owns the store expires its archives.
        if recorded.is_some() || self.store.check_writable().is_err() {
            self.sample = None;
            return Ok(INTERVAL);
        }

        if self.sample.is_none() && Instant::now() >= self.search_due {
            let started = Instant::now();
            self.sample = self.find_sample().await?;
            self.search_due = Instant::now() + started.elapsed() * PAUSE_FACTOR;
        }
        self.check_sample().await?;
        Ok(INTERVAL)
    }
}

impl StoreWatch {
    async fn find_sample(&self) -> Result<Option<(String, String)>> {
        let api: Api<DeserializeGuard<Backup>> = Api::all(self.ctx.client.clone());
        let mut pages = Pages::of(PAGE);
        while let Some(page) = pages.read(&api).await.during("list Backups")? {
            let mut backups = page.into_iter().filter_map(|backup| backup.0.ok());
            if let Some(backup) = backups.find(Backup::is_verified) {
                let name = backup.name_any();
                return Ok(backup.status.and_then(|status| Some((name, status.location?))));
            }
        }
        Ok(None)
    }

    async fn check_sample(&mut self) -> Result<()> {
        let Some((name, location)) = &self.sample else { return Ok(()) };
        // A single file that is lost or damaged is a matter for the verification of that Backup.
        let is_gone = self.store.size_of(location).await.is_none()
            && matches!(self.store.entry_of(location).await, Ok(None));
        if !is_gone {
            return Ok(());
        }
        self.store.check_available().await.map_err(failed)?;

        // Read the Backup last, because expiry deletes it before its files.
        let live = Api::<Backup>::all(self.ctx.client.clone()).get_opt(name).await;
        let live = live.during(format!("read Backup {name}"))?;
        if live.and_then(|it| it.status?.location).as_ref() == Some(location) {
            emptied::record(&self.ctx, &format!("the files of Backup {name} have vanished"))
                .await?;
        }
        self.sample = None;
        Ok(())
    }
}
