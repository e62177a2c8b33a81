//! Deletes base snapshots. A base is the snapshot of a PVC's last copy. No backup needs it, but without
//! it a cloud would upload the whole disk for the next snapshot.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use kube::api::DynamicObject;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::objects::disks::index::visit_all;
use crate::cluster::objects::disks::snapshot_lists::content_kind;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::{Context, During, Loop, Pages, Result, Shutdown, is_not_found, repeat};
use crate::fleet::Fleet;
use crate::kinds::Time;
use crate::kinds::names::{LABEL_BASE_FOR, LABEL_EXPIRED, LABEL_MOVER};
use crate::snapshots::objects::{Owner, is_deletable};
use crate::snapshots::{api, cleanup};

/// A monthly schedule keeps its base. A PVC that is no longer copied loses it.
const MAX_AGE_SECONDS: i64 = 35 * 86_400;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// How often the cache is checked for a Site that was purged.
const TICK: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(60);
const PAGE: u32 = 200;

#[derive(Clone, Debug)]
struct Base {
    content: String,
    site_uid: String,
    volume_handle: String,
    created: Time,
    is_ready: bool,
}

impl Base {
    fn of(live: &DynamicObject) -> Option<Self> {
        let object = json!(live);
        Some(Self {
            content: live.name_any(),
            site_uid: live.labels().get(LABEL_BASE_FOR)?.clone(),
            volume_handle: object["spec"]["source"]["volumeHandle"].as_str()?.to_owned(),
            created: live.metadata.creation_timestamp.as_ref()?.into(),
            is_ready: Content::of(&object).ready && !live.labels().contains_key(LABEL_EXPIRED),
        })
    }
}

/// Returns all bases except the newest ready one of each volume that may get another snapshot.
fn unneeded(all: &[Base], has_future: impl Fn(&Base) -> bool) -> Vec<&Base> {
    let mut usable = Vec::from_iter(all.iter().filter(|it| it.is_ready && has_future(it)));
    usable.sort_by_key(|it| it.created);

    let newest: HashMap<_, _> = usable.iter().map(|it| (&it.volume_handle, &it.content)).collect();
    all.iter().filter(|it| newest.get(&it.volume_handle) != Some(&&it.content)).collect()
}

/// Only the operator can set the mover's label, so no user can pass a backup's snapshot off as a base.
async fn list(ctx: &Context, selector: &str) -> Result<Vec<Base>> {
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &content_kind().resource);
    let pages = Pages::of(PAGE).labels(&format!("{selector},{LABEL_MOVER}"));
    let live =
        |it: DynamicObject| Base::of(&it).filter(|_| it.metadata.deletion_timestamp.is_none());

    let all = match pages.filter_map(&api, live).await {
        Err(error) if is_not_found(&error) => vec![],
        listed => listed.during("list the base snapshots")?,
    };
    Ok(all)
}

/// Returns whether all are deleted or pinned. A failure for one does not stop the others.
async fn delete(ctx: &Context, bases: Vec<&Base>) -> Result<bool> {
    if bases.is_empty() {
        return Ok(true);
    }

    let others = cleanup::other_contents(ctx).await?;
    let mut result = Ok(());
    let mut is_done = true;
    for base in bases {
        let Some(live) = api::content(&ctx.client, &base.content).await? else { continue };
        let Some(owner) = Owner::of(&live).filter(|_| is_deletable(&live, &[])) else { continue };

        match is_deletable(&live, &others) && !cleanup::is_running(ctx, owner).await? {
            true => result = result.and(cleanup::delete_without_event(ctx, &live).await),
            false => is_done = false,
        }
    }
    result.map(|()| is_done)
}

/// Deletes the bases of a Site that have a successor. Whatever remains is left to [`run`].
pub async fn delete_replaced(ctx: &Context, site_uid: &str) {
    let deleted = async {
        let all = list(ctx, &format!("{LABEL_BASE_FOR}={site_uid}")).await?;
        delete(ctx, unneeded(&all, |_| true)).await
    };
    let log = |error: &_| tracing::info!("cannot delete a replaced base snapshot yet: {error}");
    if !deleted.await.inspect_err(log).unwrap_or(false) {
        ctx.base_left.notify_one();
    }
}

/// Deletes the bases of purged Sites and deleted PVCs, or all bases unless they `are_kept`.
pub async fn run(ctx: Context, fleet: Fleet, are_kept: bool, down: Shutdown) {
    let sweep =
        Sweep { ctx: ctx.clone(), fleet, are_kept, sites: HashSet::new(), due: Instant::now() };
    repeat(ctx, sweep, down).await;
}

struct Sweep {
    ctx: Context,
    fleet: Fleet,
    are_kept: bool,
    /// The UIDs of the Sites at the last successful pass.
    sites: HashSet<String>,
    due: Instant,
}

impl Loop for Sweep {
    const NAME: &str = "base-snapshots";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let sites: HashSet<String> = self.fleet.sites().iter().filter_map(|it| it.uid()).collect();

        if Instant::now() >= self.due || !self.sites.is_subset(&sites) {
            self.sweep(&sites).await?;
            self.due = Instant::now() + SWEEP_INTERVAL;
        }
        self.sites = sites;
        Ok(if self.are_kept { TICK } else { SWEEP_INTERVAL })
    }

    async fn woken(&mut self) {
        self.ctx.base_left.notified().await;
        self.due = self.due.min(Instant::now() + RETRY_DELAY);
    }
}

impl Sweep {
    async fn sweep(&self, sites: &HashSet<String>) -> Result<()> {
        let all = list(&self.ctx, LABEL_BASE_FOR).await?;
        if all.is_empty() {
            return Ok(());
        }

        let mut bound = HashSet::new();
        let note = |volume: &Value| {
            let handle = volume["spec"]["csi"]["volumeHandle"].as_str();
            bound
                .extend(handle.filter(|_| volume["status"]["phase"] == "Bound").map(str::to_owned));
        };
        visit_all(&self.ctx.client, note).await?;

        let has_future = |base: &Base| {
            self.are_kept
                && sites.contains(&base.site_uid)
                && bound.contains(&base.volume_handle)
                && self.ctx.now().seconds_since(base.created) < MAX_AGE_SECONDS
        };
        delete(&self.ctx, unneeded(&all, has_future)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_stays_until_its_successor_is_ready() {
        let now = Time::from(chrono::Utc::now());
        let base = |(volume, second, is_ready): (&str, i64, bool)| Base {
            content: format!("{volume}{second}"),
            site_uid: String::new(),
            volume_handle: volume.to_owned(),
            created: now.plus_seconds(second),
            is_ready,
        };
        let all =
            [("a", 2, true), ("a", 1, true), ("b", 1, true), ("b", 2, false), ("purged", 1, true)]
                .map(base);

        let found = unneeded(&all, |it| it.volume_handle != "purged");
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it.content)), ["a1", "b2", "purged1"]);
    }
}
