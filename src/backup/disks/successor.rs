//! Takes over a Site's disks soon after its restore. The sweep would do that only hours later.

use std::collections::BTreeSet;
use std::time::Duration;

use super::observe::failed;
use super::settle;
use crate::cluster::runtime::own_lists::open_restores;
use crate::cluster::{Context, Loop, Result, Shutdown, repeat};
use crate::fleet::Fleet;
use crate::kinds::SiteState;
use crate::store::Store;
use crate::store::layout::segment;

const TICK: Duration = Duration::from_secs(10);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    repeat(ctx.clone(), Successor { ctx, store, fleet, waiting: None }, down).await;
}

struct Successor {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    /// The path segments of the IDs that have entries of another cluster, and that were not tried yet.
    waiting: Option<BTreeSet<String>>,
}

impl Loop for Successor {
    const NAME: &str = "disk-takeover";
    const MAX_BACKOFF: Duration = Duration::from_secs(600);

    async fn reconcile(&mut self) -> Result<Duration> {
        let Self { ctx, store, fleet, waiting } = self;
        if store.check_writable().is_err() {
            *waiting = None;
            return Ok(TICK);
        }

        let cluster = ctx.cluster_id().await?;
        let foreign = async || {
            let mut files = store.disk_files(None).await.map_err(failed)?;
            files.retain(|it| !it.is_of(&cluster));
            Result::Ok(files)
        };
        let waiting = match waiting {
            Some(waiting) => waiting,
            none => none.insert(foreign().await?.into_iter().map(|it| it.site).collect()),
        };
        if waiting.is_empty() {
            return Ok(TICK);
        }

        let mut due = BTreeSet::new();
        for site in fleet.sites().iter().flat_map(|it| &it.0) {
            if site.status.iter().any(|it| it.state == Some(SiteState::Active)) {
                due.extend(waiting.get(&segment(&site.spec.id)).cloned());
            }
        }
        if due.is_empty() || !open_restores(ctx).await?.is_empty() {
            return Ok(TICK);
        }

        let mut files = foreign().await?;
        files.retain(|it| due.contains(&it.site));
        settle(ctx, store, files).await?;
        waiting.retain(|it| !due.contains(it));
        Ok(TICK)
    }
}
