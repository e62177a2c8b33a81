//! Finds Sites that still carry the restore annotation of a Restore that has ended or was deleted.
//! A Site that existed before returns to service. Any other reports how to continue.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};

use super::job::Job;
use super::registry::Reconciler;
use super::site::status::{give_up, unmark};
use crate::cluster::{Context, During, Loop, Pages, Result, Shutdown, repeat};
use crate::kinds::{RESTORE_STOPPED, Restore, Site, names};

/// How often to check whether a running Restore was deleted.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_secs(600);
const PAGE: u32 = 500;

/// Checks all Sites at startup, after a running Restore was deleted, and periodically.
pub async fn run(reconciler: Reconciler, down: Shutdown) {
    repeat(reconciler.ctx.clone(), Orphans(reconciler), down).await;
}

struct Orphans(Reconciler);

impl Loop for Orphans {
    const NAME: &str = "deleted-restores";
    const MAX_BACKOFF: Duration = RETRY;

    async fn reconcile(&mut self) -> Result<Duration> {
        self.0.restores.wait_until_ready().await.ok();
        sweep(&self.0).await?;
        Ok(PERIOD)
    }

    async fn woken(&mut self) {
        wait_for_deleted_restore(&self.0).await;
    }
}

/// Returns once a running Restore has been deleted and its work has stopped.
async fn wait_for_deleted_restore(reconciler: &Reconciler) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut lost = false;
        reconciler.runs.lock().await.retain(|uid, state| {
            let live = reconciler.restores.get(&ObjectRef::new(&state.name));
            let exists = live.is_some_and(|live| live.uid().as_deref() == Some(uid));
            // The lock is held while a reconcile is still working on the Restore.
            let gone = !exists && state.sites.try_lock().is_ok();
            lost |= gone;
            !gone
        });
        if lost {
            reconciler.update_gauges().await;
            return;
        }
    }
}

async fn sweep(reconciler: &Reconciler) -> Result<()> {
    let sites: Api<Site> = Api::all(reconciler.ctx.bulk.clone());
    let restores: Api<Restore> = Api::all(reconciler.ctx.client.clone());
    let mut open: HashMap<String, bool> = HashMap::new();
    for (site, by) in marked_sites(&sites).await? {
        if !open.contains_key(&by) {
            let found = restores.get_opt(&by).await.during(format!("read Restore {by}"))?;
            let found = found.is_some_and(|restore| !restore.has_ended());
            open.insert(by.clone(), found);
        }
        if open.get(&by) == Some(&false) {
            let why =
                format!("Restore {by} was deleted or ended before the site was fully restored");
            mark_stopped(&sites, &site, &by, &why).await?;
        }
    }
    Ok(())
}

/// Abandons the Sites that this Restore started but that are not in `jobs`, because their
/// DeletionRequest or Backup was deleted. Any read or write error is returned, so that the Restore
/// does not end before every such Site reports how to continue.
pub async fn abandon_other_sites(
    ctx: &Context,
    restore: &str,
    jobs: &[Job],
    why: &str,
) -> Result<()> {
    let sites: Api<Site> = Api::all(ctx.bulk.clone());
    let known: HashSet<&str> = jobs.iter().map(|job| job.site.name.as_str()).collect();
    for (site, by) in marked_sites(&sites).await? {
        if by == restore && !known.contains(site.as_str()) {
            let why = format!("Restore {restore} cannot continue: {why}");
            mark_stopped(&sites, &site, restore, &why).await?;
        }
    }
    Ok(())
}

async fn marked_sites(sites: &Api<Site>) -> Result<Vec<(String, String)>> {
    let mut all = vec![];
    let listed = Pages::of(PAGE).visit_metadata(sites, |site| {
        let by = site.annotations().get(names::ANNOTATION_RESTORE);
        all.extend(by.map(|by| (site.name_any(), by.clone())));
    });
    listed.await.during("list Sites")?;
    Ok(all)
}

async fn mark_stopped(sites: &Api<Site>, name: &str, restore: &str, why: &str) -> Result<()> {
    let operation = format!("stop restoring Site {name}");
    let Some(live) = sites.get_opt(name).await.during(operation.clone())? else { return Ok(()) };
    let status = live.status.clone().unwrap_or_default();
    // The Restore verified the Site, but stopped before it removed the annotation.
    if status.restore.is_none()
        && status.last_restore.is_some_and(|last| last.restore_ref.name == restore)
    {
        let is_its_mark =
            live.annotations().get(names::ANNOTATION_RESTORE).is_some_and(|by| by == restore);
        return if is_its_mark { unmark(sites, &live).await.during(operation) } else { Ok(()) };
    }
    let stage = status.restore.map(|restore| restore.stage);
    if stage.as_deref() == Some(RESTORE_STOPPED) {
        return Ok(());
    }
    give_up(sites, name, restore, why, None, None).await.during(operation)
}
