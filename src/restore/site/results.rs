//! Reads what each PVC of a site has got, for the Restore's status.

use super::attempt::Interrupted;
use super::context::RestoreContext;
use super::volumes::terminating;
use crate::hold::volumes::release_bound;
use crate::kinds::{ClaimResult, ClaimSource, Reason, RestoreFailure, Time};
use crate::restore::archive::Plan;
use crate::restore::job::Job;

/// Describes a PVC that a Restore leaves as it is.
pub fn existing(claim: String, live: &serde_json::Value, now: Time) -> ClaimResult {
    let volume = live["spec"]["volumeName"].as_str().map(str::to_owned);
    ClaimResult {
        claim,
        source: ClaimSource::Existing,
        time: Some(now),
        newer: volume.is_some(),
        volume,
        message: "the PVC exists, and keeps the data that it has".to_owned(),
        ..ClaimResult::default()
    }
}

impl RestoreContext {
    /// Returns the result of every PVC that exists, and a failure for each one that is being deleted.
    pub async fn results(
        &self,
        job: &Job,
        plan: &Plan,
    ) -> Result<(Vec<ClaimResult>, Vec<RestoreFailure>), Interrupted> {
        let (mut results, mut failures, provider) = (vec![], vec![], self.provider(job));
        for key in
            plan.items().map(|(key, _)| key).filter(|key| key.is_pvc()).chain(&plan.kept_claims)
        {
            let Some(live) = self.read_claim(&key.claim_name()).await? else { continue };
            if let Some(why) = terminating(&provider, &job.site.name, key, &live).await? {
                failures.push(plan.notice(key, Reason::ClaimTerminating, why));
                continue;
            }
            let restored = ClaimResult::recorded_on(&live).filter(|(by, _)| *by == self.uid);
            let result = restored.map_or_else(
                || existing(key.claim_name(), &live, self.cluster.now()),
                |(_, it)| it,
            );
            if matches!(
                result.source,
                ClaimSource::Volume | ClaimSource::Reserved | ClaimSource::Store
            ) {
                release_bound(&self.cluster, &live, &self.uid).await?;
            }
            results.push(result);
        }
        results.sort_by(|a, b| a.claim.cmp(&b.claim));
        Ok((results, failures))
    }
}
