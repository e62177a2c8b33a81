//! The DeletionPolicy controller. It reports whether a policy is usable and copies it to the backup
//! store.

use std::sync::Arc;
use std::time::Duration;

use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Resource, ResourceExt};

use super::gates::alerts::Matchers;
use crate::adoption::plan::Rules;
use crate::adoption::shadow;
use crate::cluster::{Context, During, Error, Result, Shutdown, drive, write_status};
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionPolicy, DeletionPolicySpec,
    DeletionPolicyStatus, Environment, Reason, Time,
};
use crate::store::{Store, StoredPolicy, policies};

const TIMEOUT: Duration = Duration::from_secs(30);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let policies: Api<DeserializeGuard<DeletionPolicy>> = Api::all(ctx.client.clone());
    let controller = Controller::new(policies, watcher::Config::default());
    let context = ctx.clone();
    let deletions = super::deleted_policies::run(ctx.clone(), store.clone(), down.clone());
    let policies = drive("policy", controller, ctx, TIMEOUT, down, move |policy| {
        reconcile(context.clone(), store.clone(), policy)
    });
    tokio::join!(policies, deletions);
}

async fn reconcile(ctx: Context, store: Store, policy: Arc<DeletionPolicy>) -> Result<Action> {
    let api: Api<DeletionPolicy> = Api::all(ctx.client.clone());
    let name = policy.name_any();
    let operation = format!("read DeletionPolicy {name}");
    if let Some(policy) = api.get_opt(&name).await.during(operation)? {
        let status = status(&policy, ctx.now());
        match write_status(&api, &policy, policy.status.as_ref(), &status, true).await {
            // The circuit breaker writes conditions too. Its change causes another reconcile.
            Err(error) if error.is_conflict() => {}
            written => drop(written?),
        }
        save_to_store(&ctx, &store, &policy).await?;
    }
    Ok(Action::await_change())
}

/// Saves the policy in the backup store, so that it survives the loss of the cluster.
async fn save_to_store(ctx: &Context, store: &Store, policy: &DeletionPolicy) -> Result<()> {
    let name = policy.name_any();
    let stored = StoredPolicy {
        format: policies::FORMAT.to_owned(),
        name: name.clone(),
        uid: policy.uid().unwrap_or_default(),
        time: ctx.now(),
        cluster: Some(ctx.cluster_id().await?.to_string()),
        deletion_time: None,
        spec: policy.spec.clone(),
    };
    let saved = store.record_policy(&stored).await;
    saved.map_err(|error| {
        Error::other(format!("save DeletionPolicy {name} in the backup store"), error)
    })
}

/// Computes the status. A policy takes effect as soon as it exists, because requests read it live.
fn status(policy: &DeletionPolicy, now: Time) -> DeletionPolicyStatus {
    let mut status = policy.status.clone().unwrap_or_default();
    let generation = policy.meta().generation;
    status.observed_generation = generation;
    let (holds, reason, message) = match &policy.spec {
        DeletionPolicySpec { alerts: Some(alerts), .. } => match Matchers::of(alerts).1 {
            None => (ConditionStatus::True, Reason::Ready, "the policy is active".to_owned()),
            Some(why) => (
                ConditionStatus::False,
                Reason::InvalidMatcher,
                format!("purges under this policy are blocked: {why}"),
            ),
        },
        DeletionPolicySpec { environment: Environment::Production, .. } => (
            ConditionStatus::True,
            Reason::NotConfigured,
            "the policy is active, but purges are blocked until you configure an Alertmanager in \
             spec.alerts"
                .to_owned(),
        ),
        DeletionPolicySpec { .. } => {
            (ConditionStatus::True, Reason::Ready, "the policy is active".to_owned())
        }
    };
    let rules = Rules::of(policy);
    let (holds, reason, message) = match (0..rules.len()).find_map(|it| shadow::problem(&rules, it))
    {
        Some(why) if holds == ConditionStatus::True => {
            (ConditionStatus::False, Reason::RuleShadowed, why)
        }
        _ => (holds, reason, message),
    };
    let is_ignored = (policy.spec.breaker != Default::default() || !policy.spec.protect_crds)
        && policy.name_any() != crate::kinds::names::DEFAULT_POLICY;
    let message = message
        + if is_ignored {
            "; breaker and protectCrds are read only from the policy default"
        } else {
            ""
        };
    status.conditions.set(ConditionType::Ready, holds, reason, message, generation, now);
    status
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_reports_what_blocks_purges() {
        let alerts = |matcher: &str| json!({ "alertmanager": { "url": "http://am" }, "matchers": [matcher] });
        for (spec, holds, reason, keyword) in [
            (json!({ "environment": "Production" }), true, "NotConfigured", "spec.alerts"),
            (json!({ "environment": "Development" }), true, "Ready", "active"),
            (
                json!({ "environment": "Development", "adoption": [{"selector": "a"}, {"selector": "a,!b"}] }),
                false,
                "RuleShadowed",
                "/spec/adoption/0",
            ),
            (
                json!({ "environment": "Production", "alerts": alerts("a=~\"b|c\"") }),
                true,
                "Ready",
                "active",
            ),
            (
                json!({ "environment": "Development", "alerts": alerts("a=~\"(\"") }),
                false,
                "InvalidMatcher",
                "spec.alerts.matchers",
            ),
        ] {
            let policy = DeletionPolicy::new("default", serde_json::from_value(spec).unwrap());
            let status = status(&policy, chrono::DateTime::from_timestamp(0, 0).unwrap().into());
            let ready = &status.conditions[0];
            assert_eq!(
                (status.conditions.is_true(ConditionType::Ready), &*ready.reason),
                (holds, reason)
            );
            assert!(ready.message.contains(keyword), "{}", ready.message);
        }
    }
}
