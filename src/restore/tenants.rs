//! Reads the verdicts on the tenants of a Restore that has done its work, and ends their recoveries.

use std::collections::{BTreeSet, HashMap};

use kube::{Api, ResourceExt};

use super::ending::{Ending, Tenant, answers_for_tenant, ending};
use super::job::{SitePhase, SiteReport};
use crate::cluster::{Context, Result, by_name};
use crate::kinds::{Reason, Restore, RestoreFailure, Serving, Site, Time};

pub struct Verdicts {
    /// Unset unless the Restore answers for its tenants.
    by_site: Option<HashMap<String, Serving>>,
    is_current: bool,
    seconds: i64,
}

impl Verdicts {
    /// Whoever sees the end of a Restore also finds its result in the Sites' verdicts. `since` is when it made its last write.
    pub async fn read(
        ctx: &Context,
        restore: &Restore,
        sites: &BTreeSet<String>,
        since: Time,
    ) -> Result<Self> {
        let is_last = restore.spec.source.drill.is_none() && restore.owner_references().is_empty();
        let is_current = !is_last || ctx.tenants.settled().await;

        let mut by_site = None;
        if answers_for_tenant(restore) {
            by_site = Some(serving(ctx, sites).await?);
        }
        // A cancellation ends the wait, and the verdict stands.
        let seconds = if restore.spec.cancel { i64::MAX } else { ctx.now().seconds_since(since) };
        Ok(Self { by_site, is_current, seconds })
    }

    /// Returns the verdict on a Site in which a recovery has nothing to do.
    pub async fn of_untouched(ctx: &Context, site: &str) -> Result<Self> {
        let is_current = ctx.tenants.settled().await;
        let by_site = Some(serving(ctx, &BTreeSet::from([site.to_owned()])).await?);
        Ok(Self { by_site, is_current, seconds: i64::MAX })
    }

    pub fn ending(&self, site: &str, remainder: &[RestoreFailure]) -> Ending {
        let Self { is_current, seconds, .. } = *self;
        let tenant =
            self.by_site.as_ref().map(|all| Tenant { serving: all.get(site), is_current, seconds });
        ending(site, remainder, tenant)
    }
}

async fn serving(ctx: &Context, sites: &BTreeSet<String>) -> Result<HashMap<String, Serving>> {
    let all = by_name(&Api::<Site>::all(ctx.client.clone()), sites, "Sites").await?;
    Ok(all.iter().filter_map(|it| Some((it.name_any(), it.serving()?.clone()))).collect())
}

/// Ends the Sites whose objects are back.
pub async fn conclude(
    ctx: &Context,
    restore: &Restore,
    reports: &mut [SiteReport],
    since: Time,
) -> Result<()> {
    let is_verified = |it: &SiteReport| matches!(it.phase, SitePhase::Verified(_));
    // The name of an App has its namespace.
    let verified = reports.iter().filter(|it| is_verified(it) && !it.name.contains('/'));
    let sites = BTreeSet::from_iter(verified.map(|it| it.name.clone()));
    let verdicts = Verdicts::read(ctx, restore, &sites, since).await?;

    for report in reports.iter_mut().filter(|it| is_verified(it) && sites.contains(&it.name)) {
        match verdicts.ending(&report.name, &[]) {
            Ending::Verified => {}
            Ending::Waiting(why) => {
                report.phase = SitePhase::Restoring(Some((Reason::WaitingForReady, why)))
            }
            Ending::Failed(failures) => report.phase = SitePhase::Failed(failures),
        }
    }
    Ok(())
}
