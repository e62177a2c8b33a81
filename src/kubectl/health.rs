//! Gets the verdicts on tenants from the operator, because no role of Reprieve may read their workloads.

use anyhow::Result;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::session::Session;
use super::timeline::timeline_in;
use super::{Interrupted, dry_run};
use crate::cli::version;
use crate::kinds::{
    FleetHealth, HealthState, Site, TenantHealth, TimelineScope, UndoSource, names,
};

/// `status` must answer even if the operator hangs.
const MAX_CHECKS: u32 = 6;
/// A Restore can name this many Sites.
const MAX_IDS: usize = 1000;

/// The error says why there is no answer.
pub type Checked = Result<FleetHealth, String>;

/// Returns the state and the cause for a Site that was checked, unless the list had no room for it.
pub fn verdict(health: &FleetHealth, site: &str) -> Option<TenantHealth> {
    let is_whole = health.count(|it| it != HealthState::Serving) == health.tenants.len() as i64
        && health.count(|it| it == HealthState::Serving) > 0;
    let serving = || TenantHealth {
        site: site.to_owned(),
        state: HealthState::Serving,
        cause: String::new(),
        entries: vec![],
        next_step: None,
    };
    health.tenants.iter().find(|it| it.site == site).cloned().or_else(|| is_whole.then(serving))
}

/// Reads the result of the operator's last check, which every role may do.
pub async fn published(session: &Session) -> Checked {
    let (name, key) = FleetHealth::PUBLISHED;
    let api = Api::<ConfigMap>::namespaced(session.client.clone(), names::OPERATOR_NAMESPACE);
    let live = api.get_opt(name).await.map_err(|_| format!("cannot read the ConfigMap {name}"))?;

    let text = live.and_then(|it| it.data?.remove(key));
    let health: Option<FleetHealth> = text.and_then(|it| serde_json::from_str(&it).ok());
    Ok(health.ok_or("the operator has published no result yet")?)
}

/// Checks these Sites, or all, right now. Returns nothing if the user may not ask, or gets no answer.
pub async fn live(session: &Session, sites: Option<&[Site]>) -> Result<Option<FleetHealth>> {
    if !session.may_create("restores").await || session.operator_down().await.is_some() {
        return Ok(None);
    }
    if version::require_same(&session.client).await.is_err() {
        return Ok(None);
    }

    let ids = sites.filter(|it| it.len() <= MAX_IDS).map(|all| {
        let ids = std::collections::BTreeSet::from_iter(all.iter().map(|it| it.spec.id.clone()));
        Vec::from_iter(ids)
    });
    let source =
        UndoSource { ids, timeline: Some(TimelineScope::Outages), ..UndoSource::default() };
    let spec = json!({ "source": { "recycleBin": source } });
    let status = match dry_run::run_within(session, spec, Some(MAX_CHECKS)).await {
        Err(error) if error.is::<Interrupted>() => return Err(error),
        status => status.ok(),
    };
    let timeline = status.as_ref().and_then(|it| timeline_in(it).ok());
    Ok(timeline.map(|it| it.verdicts()))
}

/// Prefers a live check.
pub async fn check(session: &Session, site: Option<&Site>) -> Result<Checked> {
    if let Some(found) = live(session, site.map(std::slice::from_ref)).await? {
        return Ok(Ok(found));
    }
    if session.operator_down().await.is_some() {
        return Ok(Err("no operator is running".to_owned()));
    }

    let found = published(session).await;
    let Some(site) = site else { return Ok(found) };
    Ok(found.and_then(|all| {
        let own =
            verdict(&all, &site.name_any()).ok_or("the operator's list has no room for it")?;
        Ok(FleetHealth::of([&own]))
    }))
}
