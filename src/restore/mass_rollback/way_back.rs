//! Finds the volumes that an earlier rollback has kept for one Site.

use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::decide::{UNCHECKED, has_replaced};
use crate::kinds::{
    Command, Reason, Restore, RestoreFailure, RollbackClaim, Time, VerifiedSite, names,
};
use crate::restore::job::Job;
use crate::restore::plan::reads::Answer;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;

fn at_of(restore: &Restore) -> Option<Time> {
    restore.spec.source.sites.as_ref()?.at_time
}

/// Whether a rollback of several Sites has found the work on one of them done, or has done it.
fn has_passed(earlier: &Restore, site: &str) -> bool {
    let Some(status) = &earlier.status else { return false };
    let needs_check = |it: &RestoreFailure| {
        it.site == site && UNCHECKED.map(Reason::as_str).contains(&&*it.reason)
    };
    // A way back also passes the Sites that had nothing to take back.
    let is_changed =
        |it: &VerifiedSite| it.name == site && (it.objects > 0 || at_of(earlier).is_some());
    status.verified_sites.iter().any(is_changed) || status.failures.iter().any(needs_check)
}

/// Returns the rollback of a Site that `earlier` has started, or else the one that it has found done, as a repeat does.
fn stands_for(earlier: &Restore, site: &str, mut all: Vec<Restore>) -> Option<Restore> {
    let end_of = |it: &Restore| it.status.as_ref()?.completion_time;
    let is_own = |it: &Restore| {
        it.owner_references().iter().any(|it| Some(&it.uid) == earlier.metadata.uid.as_ref())
    };
    all.retain(|it| has_replaced(it) && end_of(it) <= end_of(earlier));

    let last = all.into_iter().max_by_key(|it| (is_own(it), end_of(it)))?;
    let is_repeated = at_of(&last)
        .zip(at_of(earlier))
        .is_some_and(|(own, at)| own <= at && end_of(&last) >= Some(at));
    (is_own(&last) || is_repeated && has_passed(earlier, site)).then_some(last)
}

impl RestoreContext {
    /// Returns nothing if the Restore with this name has left the Site alone.
    pub(super) async fn kept_volumes(
        &self,
        job: &Job,
        name: &str,
    ) -> Answer<Option<Vec<RollbackClaim>>> {
        let refused = |why: &str| {
            Interrupted::failed(job, Reason::RollbackRefused, format!("Restore {name} {why}"))
        };
        let api = Api::<Restore>::all(self.cluster.client.clone());
        let read = async || match api.get_opt(name).await?.filter(|it| it.spec.rollback.is_some()) {
            Some(earlier) if earlier.has_ended() => Ok(earlier),
            Some(_) => Err(refused("has not ended; cancel it first")),
            None => Err(refused("does not exist, or is not a rollback; see kubectl get restores")),
        };
        let earlier = self.undone.get_or_try_init(read).await?;

        let ids = earlier.spec.source.sites.iter().flat_map(|it| &it.ids);
        let single = earlier.status.iter().flat_map(|it| &it.rollback).map(|it| &it.site_id);
        if !ids.chain(single).any(|it| *it == job.site.id) {
            return Err(refused("does not cover this Site"));
        }

        let rollback = match earlier.leads_rollbacks() {
            true => {
                let label = format!("{}={}", names::LABEL_ROLLBACK_OF, job.name);
                stands_for(
                    earlier,
                    &job.name,
                    api.list(&ListParams::default().labels(&label)).await?.items,
                )
            }
            false => Some(earlier.clone()).filter(has_replaced),
        };
        let plan =
            rollback.and_then(|it| it.status?.rollback).filter(|it| it.site_id == job.site.id);
        if plan.is_none() && !has_passed(earlier, &job.name) {
            return Ok(None);
        }

        let kept = plan.map(|it| it.kept_claims()).unwrap_or_default();
        if kept.is_empty() {
            let bin = Command::Bin { id: &job.site.id };
            return Err(refused(&format!(
                "has no record of a kept volume of this Site; to see its volumes, run `{bin}`"
            )));
        }
        Ok(Some(kept))
    }
}
