//! Demo steps 5 and 6: purge five Sites and restore them.

use std::time::{Duration, Instant};

use anyhow::Result;
use kube::api::Api;

use super::acts;
use super::fleet::{self, Uids};
use super::rollout;
use super::show::{Polled, number, seconds, short_digest};
use super::stage::{Scenario, describe, phases};
use crate::kinds::{
    Backup, ConditionType, Conditions as _, DeletionRequestStatus, EntityPhase, RequestState,
    Restore, RestoreStatus, SiteState,
};

/// The retention window of the request that completes. It is the minimum of the sandbox's policy.
const WINDOW_SECONDS: i64 = 10;

/// Requests the deletion again and lets it complete.
pub(super) async fn purge(stage: &mut Scenario<'_>, name: &str) -> Result<Duration> {
    let five = stage.five.len();
    stage.show.step(5, "Request the deletion again and let it complete");
    acts::request_five(stage, name, WINDOW_SECONDS).await?;
    let (digest, _) = stage.planned(name).await?;
    stage.approved_by_two(name, &digest).await?;
    stage.held(name).await?;
    let is_purging = |s: &DeletionRequestStatus| {
        matches!(s.state, Some(RequestState::Purging | RequestState::Completed))
    };
    let passed = |s: &DeletionRequestStatus| {
        let left = s.conditions.get(ConditionType::RetentionElapsed);
        (usize::from(left.is_some() && s.retention.is_some()), 2)
    };
    stage.until(name, "waiting for the retention window", is_purging, passed).await?;

    let started = Instant::now();
    let mut max_concurrent = 0;
    let is_done = |s: &DeletionRequestStatus| s.state == Some(RequestState::Completed);
    let purged = |s: &DeletionRequestStatus| {
        max_concurrent = phases(s, EntityPhase::Purging).max(max_concurrent);
        (phases(s, EntityPhase::Purged), five)
    };
    let status = stage.until(name, "sites purged", is_done, purged).await?;
    let took = started.elapsed();
    let plan = status.plan.clone().unwrap_or_default();
    let end = status.retention.as_ref().map(|w| w.end_time);
    let first = plan.entities.iter().filter_map(|e| e.purged_time).min();
    stage.show.check(
        end.is_some() && first.is_some() && first >= end,
        format!("Nothing was purged before the {WINDOW_SECONDS} s retention window ended"),
        format!("the first purge after {end:?}"),
        format!("{first:?}"),
    )?;
    let left = fleet::survivors(&stage.admin, &stage.five).await?;
    stage.show.check(
        left.is_empty() && phases(&status, EntityPhase::Purged) == five && max_concurrent <= 1,
        format!(
            "The five Sites and their namespaces were purged one at a time in {}",
            seconds(took)
        ),
        format!("{five} purged, one at a time"),
        format!("remaining: {left:?}; {max_concurrent} at a time; {}", describe(name, &status)),
    )?;
    let others = stage.before.part(&stage.five, false);
    let now = stage.snapshot().await?;
    let text = format!(
        "All other Sites are unchanged: {} objects with the same UIDs and content",
        number(others.objects())
    );
    stage.show.no_difference(others.difference(&now, Uids::Same), text)?;
    tombstone(stage, name, &status).await?;
    Ok(took)
}

/// Checks that the completed request records the approvals and the verified backups.
async fn tombstone(
    stage: &mut Scenario<'_>,
    name: &str,
    status: &DeletionRequestStatus,
) -> Result<()> {
    let plan = status.plan.clone().unwrap_or_default();
    let backups: Api<Backup> = Api::all(stage.admin.clone());
    let mut verified = 0;
    for recorded in plan.entities.iter().filter_map(|e| e.backup.as_ref()) {
        let live = backups.get_opt(&recorded.name).await?.and_then(|b| b.status);
        verified += usize::from(live.is_some_and(|s| {
            s.conditions.is_true(ConditionType::Verified)
                && s.digest.as_ref() == Some(&recorded.digest)
        }));
    }
    let five = stage.five.len();
    stage.show.check(
        status.conditions.is_true(ConditionType::Succeeded)
            && status.approvals.len() == 2
            && verified == five,
        format!("The Completed request keeps the plan, the approvers and {five} verified backups"),
        format!("Succeeded=True, 2 approvals, {five} verified backups"),
        format!("{verified} verified backups; {}", describe(name, status)),
    )
}

/// Restores the five Sites and compares them with the initial snapshot.
pub(super) async fn restore(stage: &mut Scenario<'_>, request: &str) -> Result<Duration> {
    let name = "bring-them-back";
    let five = stage.five.len();
    stage.show.step(6, "Restore the purged Sites");
    let started = Instant::now();
    let named = format!("--name={name}");
    stage.run_plugin("carol", &["restore", "request", request, &named, "--no-wait"]).await?;
    let restores: Api<Restore> = Api::all(stage.people.carol.clone());
    let status = stage
        .show
        .wait("objects restored and verified", async || {
            let live = restores.get(name).await?.status.unwrap_or_default();
            let succeeded = live.conditions.get(ConditionType::Succeeded);
            let counts = live.objects.clone().unwrap_or_default();
            Ok(match succeeded.map(|c| (c.status, c.reason.as_str())) {
                Some((crate::kinds::ConditionStatus::True, _)) => Polled::Done(live),
                _ if live.completion_time.is_some() => {
                    Polled::Failed(describe_restore(name, &live))
                }
                _ => Polled::Pending(
                    count(counts.done),
                    count(counts.total),
                    describe_restore(name, &live),
                ),
            })
        })
        .await?;
    let took = started.elapsed();
    let sites = status.sites.clone().unwrap_or_default();
    let objects = status.objects.clone().unwrap_or_default();
    stage.show.check(
        count(sites.verified) == five && count(sites.failed) == 0 && objects.done == objects.total,
        format!(
            "Restored and verified {five} of {five} sites ({} of {} objects) in {}",
            objects.done,
            objects.total,
            seconds(took)
        ),
        format!("{five} sites verified, none failed"),
        describe_restore(name, &status),
    )?;
    stage.wait_for_sites(SiteState::Active).await?;
    stage.ready("apps ready", &stage.five).await?;
    stage.show.check(true, "The five Sites are Active and their Apps are Ready", "", "")?;

    let now = stage.snapshot().await?;
    let (before, after) = (stage.before.part(&stage.five, true), now.part(&stage.five, true));
    let text = format!(
        "All {} objects have their original content and a new UID",
        number(after.objects())
    );
    stage.show.no_difference(before.difference(&after, Uids::New), text)?;
    let site = stage.five_tenants()[0].site.clone();
    let serving = rollout::serving(&stage.admin, &site).await?;
    let pods: Vec<String> =
        serving.iter().map(|(image, pods)| format!("{pods} × {image}")).collect();
    stage.show.check(
        serving == stage.rollout,
        format!("The paused rollout has the same Pods as before: {}", pods.join(", ")),
        format!("{:?}", stage.rollout),
        format!("{serving:?}"),
    )?;
    let roots = stage.five.iter().filter(|site| before.root(site) == after.root(site)).count();
    let example = stage.five_tenants()[0].site.clone();
    stage.show.check(
        roots == five,
        format!(
            "The root digests match the originals, for example {example}: {}",
            short_digest(&after.root(&example))
        ),
        five,
        roots,
    )?;
    let (before, after) = (stage.before.part(&stage.five, false), now.part(&stage.five, false));
    let text = format!(
        "All other Sites are still unchanged: {} objects with the same UIDs and content",
        number(before.objects())
    );
    stage.show.no_difference(before.difference(&after, Uids::Same), text)?;
    Ok(took)
}

fn count(n: i64) -> usize {
    usize::try_from(n).unwrap_or(0)
}

/// Summarizes a Restore in one line.
pub(super) fn describe_restore(name: &str, status: &RestoreStatus) -> String {
    let sites = status.sites.clone().unwrap_or_default();
    let objects = status.objects.clone().unwrap_or_default();
    let conditions: Vec<String> = status
        .conditions
        .iter()
        .map(|c| format!("{}={:?} {}: {}", c.type_, c.status, c.reason, c.message))
        .collect();
    let failure = status.failures.first().map_or(String::new(), |f| {
        format!("; {} {}: {}", f.site, f.object.clone().unwrap_or_default(), f.message)
    });
    format!(
        "Restore {name}: {} of {} sites verified, {} failed, {} of {} objects; {}{failure}",
        sites.verified,
        sites.total,
        sites.failed,
        objects.done,
        objects.total,
        conditions.join("; ")
    )
}
