//! Queries the Alertmanagers that apply to a plan.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::alerts::facts::{AlertResponses, sources};
use crate::alerts::query::Sources;
use crate::cluster::Context;
use crate::deletion::facts::PolicyFacts;
use crate::kinds::Plan;

/// The maximum age of a cached response while a request waits for approvals or its retention
/// window.
const MAX_RESPONSE_AGE: Duration = Duration::from_secs(5);

/// Returns nothing if there is no plan yet, so that a dry run does not wait for them. Set
/// `starts_purge` to bypass the cache before a purge.
pub async fn query(
    known: &Sources,
    ctx: &Context,
    plan: Option<&Plan>,
    policies: &BTreeMap<String, PolicyFacts>,
    starts_purge: bool,
) -> AlertResponses {
    let Some(head) = plan.and_then(|plan| plan.head.as_ref()) else { return vec![] };
    // Use the planned policy and the current policies of the Sites.
    let now = policies.values().map(|policy| policy.spec.alerts.as_ref());
    let wanted = sources(std::iter::once(head.policy.alerts.as_ref()).chain(now));
    known.query_all(ctx, wanted, if starts_purge { Duration::ZERO } else { MAX_RESPONSE_AGE }).await
}
