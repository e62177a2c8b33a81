//! The `unfreeze` command: resets the circuit breaker.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use kube::ResourceExt as _;
use serde_json::json;

use super::Exit;
use super::output::{print, say};
use super::session::{Session, with_operation};
use crate::cli::permissions::require;
use crate::cli::times;
use crate::kinds::names::{ANNOTATION_UNFREEZE, DEFAULT_POLICY, VERB_WEAKEN};
use crate::kinds::{Condition, ConditionType, Conditions as _, DeletionPolicy, Reason, Unfreeze};

const OPERATOR_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Why deletions are safe again. It is recorded in an event.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Also keep the breaker from tripping for this long, at most 24h. Use it before a planned removal.
    #[arg(long = "for", value_name = "DURATION", value_parser = times::seconds)]
    pause: Option<i64>,
}

pub async fn unfreeze(session: &Session, args: &Args) -> Result<Exit> {
    let order =
        Unfreeze { reason: args.reason.trim().to_owned(), seconds: args.pause.unwrap_or(0) };
    ensure!(order.seconds <= Unfreeze::MAX_SECONDS, "--for can be at most 24h");
    ensure!(
        (1..=500).contains(&order.reason.chars().count()),
        "--reason must have 1 to 500 characters"
    );
    require::<DeletionPolicy>(
        &session.client,
        VERB_WEAKEN,
        DEFAULT_POLICY,
        "reprieve-policy-admin",
    )
    .await?;
    if let Some(down) = session.operator_down().await {
        bail!("{down}. See docs/runbooks/breaker.md");
    }
    let policy = with_operation(
        session.all::<DeletionPolicy>().get_opt(DEFAULT_POLICY).await,
        "read the DeletionPolicy default",
    )?;
    ensure!(
        policy.is_some(),
        "the DeletionPolicy default is missing. Apply it again, or restart the operator, which creates it"
    );
    let patch = json!({ "metadata": { "annotations": { (ANNOTATION_UNFREEZE): json!(order).to_string() } } });
    session
        .patch::<DeletionPolicy>(DEFAULT_POLICY, &patch, "annotate the DeletionPolicy default")
        .await?;
    let expected = if order.seconds > 0 { Reason::BreakerPaused } else { Reason::Armed };
    let is_done = |it: &DeletionPolicy| {
        !it.annotations().contains_key(ANNOTATION_UNFREEZE)
            && state(it).is_none_or(|it| it.reason == expected.as_str())
    };
    let policy = session.wait_until(DEFAULT_POLICY, OPERATOR_TIMEOUT, is_done).await?;
    let message = state(&policy).map_or("the circuit breaker is off", |it| &it.message);
    ensure!(is_done(&policy), "the operator has not confirmed the reset: {message}");
    if !print(std::slice::from_ref(&policy))? {
        say!("Deletions are allowed, and {message}.");
    }
    Ok(Exit::Success)
}

fn state(policy: &DeletionPolicy) -> Option<&Condition> {
    policy.status.as_ref()?.conditions.get(ConditionType::Tripped)
}

/// Describes the current trip, if there is one.
pub async fn trip(session: &Session) -> Option<String> {
    let policy = session.all::<DeletionPolicy>().get(DEFAULT_POLICY).await.ok()?;
    state(&policy)
        .filter(|it| it.status == crate::kinds::ConditionStatus::True)
        .map(|it| it.message.clone())
}
