//! Finds Sites that are still marked by a Restore which has ended or was deleted. A Site that existed
//! before goes back into service. Any other reports how to continue.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};

use super::job::Job;
use super::registry::Reconciler;
use super::site::status::{give_up, unmark};
use crate::api::{RESTORE_STOPPED, Restore, Site, names};
use crate::cluster::{Context, During, Pages, Result, Shutdown};

/// How often to look whether a Restore was deleted under way.
const LOOK: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_secs(600);
const PAGE: u32 = 500;

/// Checks all Sites at the start, after a running Restore was deleted, and periodically.
pub async fn run(reconciler: Reconciler, down: Shutdown) {
    let looking = async {
        reconciler.restores.wait_until_ready().await.ok();
        loop {
            while let Err(error) = sweep(&reconciler).await {
                tracing::warn!("cannot look for Sites whose Restore was deleted: {error}");
                tokio::time::sleep(RETRY).await;
            }
            let _ = tokio::time::timeout(PERIOD, wait_for_loss(&reconciler)).await;
        }
    };
    tokio::select! {
        () = looking => {}
        () = down.wait() => {}
    }
}

/// Ends once a Restore that was under way is gone and nothing of it runs any more.
async fn wait_for_loss(reconciler: &Reconciler) {
    loop {
        tokio::time::sleep(LOOK).await;
        let mut lost = false;
        reconciler.runs.lock().await.retain(|uid, state| {
            let live = reconciler.restores.get(&ObjectRef::new(&state.name));
            let there = live.is_some_and(|live| live.uid().as_deref() == Some(uid));
            // While it is locked, somebody is still at work on it.
            let gone = !there && state.sites.try_lock().is_ok();
            lost |= gone;
            !gone
        });
        if lost {
            reconciler.count().await;
            return;
        }
    }
}

async fn sweep(reconciler: &Reconciler) -> Result<()> {
    let sites: Api<Site> = Api::all(reconciler.ctx.bulk.clone());
    let restores: Api<Restore> = Api::all(reconciler.ctx.client.clone());
    let mut open: HashMap<String, bool> = HashMap::new();
    for (site, by) in marked(&sites).await? {
        if !open.contains_key(&by) {
            let found = restores.get_opt(&by).await.during(format!("read the Restore {by}"))?;
            let found = found.is_some_and(|restore| !restore.has_ended());
            open.insert(by.clone(), found);
        }
        if open.get(&by) == Some(&false) {
            let why = format!("the Restore {by} was deleted or ended before the site was whole");
            mark_stopped(&sites, &site, &by, &why).await?;
        }
    }
    Ok(())
}

/// Gives up the Sites that this Restore has begun with and that are in none of these jobs: the
/// DeletionRequest or the Backup by which it knew them was deleted meanwhile.
/// Fails with any read or write: the Restore must not end before all of them say how to go on.
pub async fn give_up_others(ctx: &Context, restore: &str, jobs: &[Job], why: &str) -> Result<()> {
    let sites: Api<Site> = Api::all(ctx.bulk.clone());
    let known: HashSet<&str> = jobs.iter().map(|job| job.site.name.as_str()).collect();
    for (site, by) in marked(&sites).await? {
        if by == restore && !known.contains(site.as_str()) {
            let why = format!("the Restore {restore} cannot go on with it: {why}");
            mark_stopped(&sites, &site, restore, &why).await?;
        }
    }
    Ok(())
}

async fn marked(sites: &Api<Site>) -> Result<Vec<(String, String)>> {
    let (mut pages, mut all) = (Pages::of(PAGE), vec![]);
    while let Some(params) = pages.next() {
        let list = sites.list_metadata(params).await.during("list the Sites")?;
        pages.turn(&list.metadata);
        all.extend(list.iter().filter_map(|site| {
            let by = site.annotations().get(names::ANNOTATION_RESTORE)?;
            Some((site.name_any(), by.clone()))
        }));
    }
    Ok(all)
}

async fn mark_stopped(sites: &Api<Site>, name: &str, restore: &str, why: &str) -> Result<()> {
    let doing = format!("give up the Site {name}");
    let Some(live) = sites.get_opt(name).await.during(doing.clone())? else { return Ok(()) };
    let status = live.status.clone().unwrap_or_default();
    // The Restore verified it, and stopped before it removed the mark.
    if status.restore.is_none()
        && status.last_restore.is_some_and(|last| last.restore_ref.name == restore)
    {
        let is_its_mark =
            live.annotations().get(names::ANNOTATION_RESTORE).is_some_and(|by| by == restore);
        return if is_its_mark { unmark(sites, &live).await.during(doing) } else { Ok(()) };
    }
    let said = status.restore.map(|restore| restore.stage);
    if said.as_deref() == Some(RESTORE_STOPPED) {
        return Ok(());
    }
    give_up(sites, name, restore, why, None).await.during(doing)
}
