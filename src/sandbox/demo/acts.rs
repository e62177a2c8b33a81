//! Demo steps 1 to 4: create the fleet, replay the mistake of April 2022, approve a valid request,
//! and cancel it. Nothing is deleted.

use std::time::Instant;

use anyhow::Result;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::json;

use super::fleet::{self, Uids};
use super::rollout;
use super::show::{number, seconds, short_digest};
use super::stage::{Scenario, denied_by, describe, phases};
use crate::guard::policy;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions as _, DeletionPolicy, EntityPhase, Environment,
    Reason, RequestState, Site, SiteState, names,
};

/// The retention window of the request that is cancelled. It must outlast the checks during the
/// hold.
const WINDOW_SECONDS: i64 = 60;

/// Creates the fleet and takes the snapshot that later steps compare against.
pub(super) async fn fleet(stage: &mut Scenario<'_>) -> Result<()> {
    let total = stage.tenants.len();
    stage.show.step(1, &format!("Create a fleet of {total} tenants"));
    stage
        .show
        .command("admin", "kubectl apply --server-side -f deploy/samples/   # for each tenant");
    let started = Instant::now();
    let sites = stage.sites();
    let create = fleet::create(&stage.admin, &stage.tenants);
    let ready = stage.ready("sites ready", &sites);
    tokio::try_join!(create, ready)?;
    let took = started.elapsed();
    let site = stage.five_tenants()[0].site.clone();
    stage.show.command(
        "admin",
        &format!(
            "kubectl rollout pause deploy/checkout -n {site}   # one of four Pods is on version 2"
        ),
    );
    stage.rollout = rollout::pause_mid_rollout(&stage.admin, &site).await?;
    stage.before = stage.snapshot().await?;
    let (sites, objects) = (stage.before.sites(), stage.before.objects());
    stage.show.check(
        sites == total,
        format!(
            "{total} Sites are Active and {total} three-tier Apps are Ready: {} objects in {}",
            number(objects),
            seconds(took)
        ),
        total,
        sites,
    )
}

/// Passes Site IDs to a request that deletes Apps, then tries to bypass the request.
pub(super) async fn wrong_ids(stage: &mut Scenario<'_>) -> Result<()> {
    let total = stage.tenants.len();
    let name = "april-2022";
    stage
        .show
        .step(2, "Replay the April 2022 outage: a script that deletes Apps is given Site IDs");
    let ids: Vec<&str> = stage.tenants.iter().map(|t| t.id.as_str()).collect();
    let shown = format!("kind: App, ids: [{}, {}, \u{2026} {} more]", ids[0], ids[1], total - 2);
    stage.show.command("rita", &format!("kubectl create -f {name}.yaml   # {shown}"));
    let started = Instant::now();
    let spec = json!({
        "target": { "kind": "App", "ids": ids },
        "reason": "remove the legacy app from the sites that have it",
    });
    stage.create_request(name, spec).await?;
    let is_done = |s: &crate::kinds::DeletionRequestStatus| s.state == Some(RequestState::Refused);
    let status = stage.until(name, "the request is refused", is_done, |_| (0, 1)).await?;
    let took = started.elapsed();
    let scope = status.conditions.get(ConditionType::ScopeValid);
    let mismatch = Reason::EntityTypeMismatch.as_str();
    let plan = status.plan.clone().unwrap_or_default();
    let counted = plan.refusal_counts.iter().find(|c| c.reason == mismatch).map_or(0, |c| c.count);
    stage.show.check(
        scope.is_some_and(|c| c.status == ConditionStatus::False && c.reason == mismatch)
            && counted == total as i64,
        format!("Refused in {}: {mismatch} for all {total} IDs", seconds(took)),
        format!("ScopeValid=False, {mismatch} for {total} IDs"),
        describe(name, &status),
    )?;
    let first = plan.refusals.first().map(|r| r.message.clone()).unwrap_or_default();
    let named = stage.tenants.iter().any(|t| first.contains(&t.id) && first.contains(&t.site));
    stage.show.check(
        named && first.contains("Site"),
        "The error explains what the IDs refer to:",
        "an ID and the name of its Site",
        &first,
    )?;
    stage.show.quote(&first);
    check_unchanged(stage, "All Sites are unchanged").await?;

    let site = stage.tenants[0].site.clone();
    stage
        .show
        .command("admin", &format!("kubectl delete site {site}; kubectl delete namespace {site}"));
    let sites: Api<Site> = Api::all(stage.admin.clone());
    let response = sites.delete(&site, &DeleteParams::default()).await;
    let (denied, message) = denied_by(response, policy::DELETE_ENTITIES);
    stage.show.check(
        denied,
        "The guard denies deleting the Site (403), even for a user in system:masters:",
        "403 from the guard",
        &message,
    )?;
    stage.show.quote(&message);
    let namespaces: Api<Namespace> = Api::all(stage.admin.clone());
    let response = namespaces.delete(&site, &DeleteParams::default()).await;
    let (denied, message) = denied_by(response, policy::DELETE_NAMESPACES);
    stage.show.check(
        denied,
        "The guard also denies deleting its namespace (403)",
        "403 from the guard",
        &message,
    )?;
    check_unchanged(stage, "All Sites are unchanged").await
}

/// Checks that every object has the same UID and content as in the initial snapshot.
pub(super) async fn check_unchanged(stage: &mut Scenario<'_>, what: &str) -> Result<()> {
    let now = stage.snapshot().await?;
    let text = format!("{what}: {} objects with the same UIDs and content", number(now.objects()));
    stage.show.no_difference(stage.before.difference(&now, Uids::Same), text)
}

/// Requests the deletion of the five Sites as rita, and returns the plugin's output.
pub(super) async fn request_five(
    stage: &Scenario<'_>,
    name: &str,
    window_seconds: i64,
) -> Result<String> {
    let mut args = vec!["request", "site"];
    args.extend(stage.five_tenants().into_iter().map(|tenant| tenant.id.as_str()));
    let (name, window) =
        (format!("--name={name}"), format!("--retention-seconds={window_seconds}"));
    args.extend([
        "--reason=contracts ended on 31 March",
        "--ticket=OPS-1234",
        &window,
        &name,
        "--yes",
    ]);
    stage.run_plugin("rita", &args).await
}

/// Plans, approves and holds a valid request.
pub(super) async fn valid_request(stage: &mut Scenario<'_>, name: &str) -> Result<()> {
    stage.show.step(3, "Request the deletion of five Sites");
    let message = request_five(stage, name, WINDOW_SECONDS).await?;
    for line in message.lines() {
        stage.show.line(format!("     {line}"));
    }
    let (digest, status) = stage.planned(name).await?;
    let plan = status.plan.clone().unwrap_or_default();
    let mut planned: Vec<(&str, &str)> =
        plan.entities.iter().map(|e| (e.id.as_str(), e.name.as_str())).collect();
    planned.sort_unstable();
    let mut requested: Vec<(&str, &str)> =
        stage.five_tenants().into_iter().map(|t| (t.id.as_str(), t.site.as_str())).collect();
    requested.sort_unstable();
    let (expected, seen) = (format!("{requested:?}"), format!("{planned:?}"));
    let claim = format!(
        "The plan lists exactly these five Sites and has the digest {}",
        short_digest(&digest)
    );
    stage.show.check(planned == requested, claim, expected, seen)?;
    let forged = format!("{}bob=\"{} bob\"", names::APPROVAL_PREFIX, short_digest(&digest));
    stage.show.command("mallory", &format!("kubectl annotate dreq {name} {forged}"));
    let response = stage.approve(&stage.people.mallory, name, &digest, "bob").await;
    let (denied, message) = denied_by(response, policy::APPROVALS);
    stage.show.check(
        denied,
        "The guard denies a forged approval (403):",
        "403 from the guard",
        &message,
    )?;
    stage.show.quote(&message);
    let response = stage.approve(&stage.people.rita, name, &digest, "rita").await;
    let (denied, message) = denied_by(response, policy::APPROVALS);
    stage.show.check(
        denied,
        "The guard also denies an approval by rita, the requester (403)",
        "403 from the guard",
        &message,
    )?;

    stage.run_plugin("alice", &["approve", name, &format!("--digest={digest}")]).await?;
    let counted = |n: usize| move |s: &crate::kinds::DeletionRequestStatus| s.approvals.len() >= n;
    let what = "the approval is counted";
    let status = stage.until(name, what, counted(1), |s| (s.approvals.len(), 2)).await?;
    stage.show.check(
        status.state == Some(RequestState::AwaitingApproval)
            && status.approvals_required == Some(2),
        "One of two approvals is not enough: the request is still AwaitingApproval",
        "AwaitingApproval, 1 of 2",
        describe(name, &status),
    )?;
    let own = format!("{}bob=\"{} bob\"", names::APPROVAL_PREFIX, short_digest(&digest));
    stage.show.command("bob", &format!("kubectl annotate dreq {name} {own}"));
    let started = Instant::now();
    stage.approved_by_two(name, &digest).await?;
    let status = stage.held(name).await?;
    stage.wait_for_sites(SiteState::PendingDeletion).await?;
    let mut users: Vec<&str> = status.approvals.iter().map(|a| a.user.as_str()).collect();
    users.sort_unstable();
    stage.show.check(
        users == ["alice", "bob"] && status.conditions.is_true(ConditionType::BackedUp),
        format!(
            "Approved by alice and bob. The five Sites were backed up, verified and held in {}",
            seconds(started.elapsed())
        ),
        "approved by alice and bob, BackedUp=True",
        format!("approvals by {users:?}; {}", describe(name, &status)),
    )?;
    check_unchanged(stage, "The five Sites are PendingDeletion, and nothing has been deleted")
        .await?;
    check_window(stage, &status).await
}

/// Checks the retention window, and that a Production policy cannot set one this short.
async fn check_window(
    stage: &mut Scenario<'_>,
    status: &crate::kinds::DeletionRequestStatus,
) -> Result<()> {
    let policies: Api<DeletionPolicy> = Api::all(stage.admin.clone());
    let live = policies.get(names::DEFAULT_POLICY).await?;
    let length = status.retention.as_ref().map_or(0, |w| w.end_time.seconds_since(w.start_time));
    let environment = live.spec.environment;
    stage.show.check(
        environment == Environment::Development && length == WINDOW_SECONDS,
        format!(
            "The retention window is {length} s, which the sandbox's Development policy allows"
        ),
        format!("Development, {WINDOW_SECONDS} s"),
        format!("{environment:?}, {length} s"),
    )?;
    let production: DeletionPolicy = serde_json::from_value(json!({
        "apiVersion": names::API_VERSION, "kind": "DeletionPolicy",
        "metadata": { "name": "too-short" },
        "spec": { "environment": "Production", "retention": { "minimumSeconds": 86_399 } },
    }))?;
    let dry = PostParams { dry_run: true, ..PostParams::default() };
    let (is_invalid, message) = match policies.create(&dry, &production).await {
        Ok(_) => (false, "the request was allowed".to_owned()),
        Err(kube::Error::Api(status)) => (status.code == 422, status.message.clone()),
        Err(error) => (false, error.to_string()),
    };
    stage.show.check(
        is_invalid && message.contains("86400"),
        "A Production policy with a window of less than 24 hours is rejected",
        "422 for retention.minimumSeconds below 86400",
        message,
    )
}

/// Cancels the request and checks that the Sites are released.
pub(super) async fn cancel(stage: &mut Scenario<'_>, name: &str) -> Result<()> {
    stage.show.step(4, "Cancel the deletion");
    let started = Instant::now();
    stage.run_plugin("rita", &["cancel", name]).await?;
    let five = stage.five.len();
    let is_done =
        |s: &crate::kinds::DeletionRequestStatus| s.state == Some(RequestState::Cancelled);
    let released =
        |s: &crate::kinds::DeletionRequestStatus| (phases(s, EntityPhase::Released), five);
    let status = stage.until(name, "sites released", is_done, released).await?;
    stage.wait_for_sites(SiteState::Active).await?;
    let released = status.progress.clone().unwrap_or_default().released;
    stage.show.check(
        released == five as i64,
        format!(
            "Cancelled: the five Sites were released and became Active in {}",
            seconds(started.elapsed())
        ),
        format!("{five} released"),
        describe(name, &status),
    )?;
    check_unchanged(stage, "All Sites are unchanged").await
}
