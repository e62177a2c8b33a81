//! Reads for many Sites at once whether their workloads and Services answer.

use std::collections::{BTreeMap, HashMap};

use kube::ResourceExt;

use super::decide::survey_of;
use super::facts::{Expected, Survey};
use super::observe::observe;
use crate::cluster::{Context, Result};
use crate::kinds::Site;

/// What has not served for longer counts as switched off.
const OUTAGE_SECONDS: i64 = 7 * 86_400;
/// A new workload may take this long for its first Pod.
const START_SECONDS: i64 = 120;

/// Lists each kind once, and returns the result by the name of the Site.
pub async fn survey(ctx: &Context, sites: &[&Site]) -> Result<BTreeMap<String, Survey>> {
    let mut owners = HashMap::new();
    for site in sites.iter().filter(|site| site.status.iter().all(|it| it.deletion.is_none())) {
        let namespaces = site.status.iter().flat_map(|it| &it.namespaces);
        owners.extend(namespaces.map(|it| (it.name.clone(), site.name_any())));
    }

    let since = Some(ctx.now().plus_seconds(-OUTAGE_SECONDS));
    let expected = Expected {
        namespaces: owners.keys().cloned().collect(),
        disturbed_since: since,
        served_since: since,
        starting_since: Some(ctx.now().plus_seconds(-START_SECONDS)),
        covers_everything: true,
        ..Expected::default()
    };
    let facts = Box::pin(observe(ctx, &expected)).await?;

    let by_site = facts.split(|key| owners.get(key.namespace.as_ref()?));
    Ok(by_site.into_iter().map(|(site, it)| (site.clone(), survey_of(&expected, &it))).collect())
}
