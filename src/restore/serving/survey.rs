//! Says for many Sites at once whether they serve.

use std::collections::{BTreeMap, HashMap};

use kube::ResourceExt;

use super::decide::problems;
use super::facts::Expected;
use super::observe::observe;
use crate::cluster::{Context, Result};
use crate::kinds::Site;

/// The Pods and workloads of this many Sites are in memory together.
const MAX_SITES: usize = 1000;
/// What has not served for longer counts as switched off.
const OUTAGE_SECONDS: i64 = 7 * 86_400;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Serving,
    /// It has no running workload, and nothing that should be running.
    Idle,
    Down(String),
}

/// Returns the states by name. A Site that a DeletionRequest has stopped has none.
pub async fn survey(ctx: &Context, sites: &[Site]) -> Result<BTreeMap<String, State>> {
    let since = Some(ctx.now().plus_seconds(-OUTAGE_SECONDS));
    let mut states = BTreeMap::new();
    for chunk in sites.chunks(MAX_SITES) {
        let mut owners = HashMap::new();
        for site in chunk.iter().filter(|site| site.status.iter().all(|it| it.deletion.is_none())) {
            states.insert(site.name_any(), State::Idle);
            owners.extend(
                site.status
                    .iter()
                    .flat_map(|it| &it.namespaces)
                    .map(|it| (it.name.clone(), site.name_any())),
            );
        }
        let expected = Expected {
            namespaces: owners.keys().cloned().collect(),
            disturbed_since: since,
            served_since: since,
            covers_everything: true,
            ..Expected::default()
        };
        let facts = Box::pin(observe(ctx, &expected)).await?;

        let running = facts.workloads.iter().filter(|it| it.has_ready_pod).map(|it| &it.key);
        let serving = running
            .chain(facts.endpoints.iter().map(|(service, _)| service))
            .map(|key| (key, State::Serving));
        // The first problem of a Site is its cause, so it is inserted last.
        let problems = problems(&expected, &facts);
        let down = problems
            .iter()
            .rev()
            .filter(|it| it.is_outage)
            .map(|it| (&it.key, State::Down(it.to_string())));
        states.extend(serving.chain(down).filter_map(|(key, state)| {
            Some((owners.get(key.namespace.as_ref()?)?.clone(), state))
        }));
    }
    Ok(states)
}
