//! Computes the content of each tenant page, which is also stored as `state.json`. Pure.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::kinds::{
    Audience, EntityPhase, Provider, RESTORE_STOPPED, RequestAction, TargetKind, Time,
};
use crate::notify::facts::{Facts, SiteRow, suspends_workloads};

/// The version of the HTML. Increase it when the wording or layout changes, so that existing pages
/// are rewritten.
const LAYOUT: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page {
    pub site: String,
    pub id: String,
    pub tenant: String,
    pub state: PageState,
    /// For a held site, the end of the retention window. For a purged site, the end of its backup
    /// retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// The queue position and the number of sites in the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<(i64, i64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<Time>,
    /// Whether the hold scales down the site's workloads.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The names of the held Apps, each with the end of its retention window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<(String, Time)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<Provider>,
    /// The [`LAYOUT`] with which the HTML was rendered.
    #[serde(default)]
    pub layout: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageState {
    InService,
    /// The site is held for deletion.
    Scheduled,
    Deleting,
    Deleted,
    Restoring,
    /// A restore ended before the site was complete.
    Interrupted,
    /// The Site no longer exists, although it was not purged.
    Missing,
}

/// Returns the desired pages, keyed by site ID.
pub fn pages(facts: &Facts, existing: &HashMap<String, Page>, now: Time) -> BTreeMap<String, Page> {
    let live = facts.sites.iter().map(|(name, row)| (row.id.clone(), live_site_page(name, row)));
    let mut all: BTreeMap<String, Page> = live.collect();
    // A later request overrides an earlier one.
    let mut requests: Vec<_> = facts.requests.iter().collect();
    requests.sort_by_key(|request| request.metadata.creation_timestamp.as_ref().map(Time::from));
    for request in requests {
        let Some(status) = &request.status else { continue };
        let entities = status.plan.iter().flat_map(|plan| &plan.entities);
        for entity in entities.filter(|entity| entity.kind == TargetKind::Site) {
            let is_live = facts.site(&entity.name, &entity.uid).is_some();
            let (state, until) = match entity.phase {
                // A released Site keeps running without Reprieve.
                EntityPhase::Held | EntityPhase::Released
                    if request.spec.action() == RequestAction::Release
                        && !all.contains_key(&entity.id) =>
                {
                    (PageState::InService, None)
                }
                _ if !request.spec.deletes() => continue,
                EntityPhase::Purged
                    if !all.contains_key(&entity.id) || is_deleted(&all, &entity.id) =>
                {
                    let kept = entity.backup.as_ref().and_then(|backup| backup.keep_until_time);
                    if kept.is_some_and(|until| until < now) {
                        continue;
                    }
                    (PageState::Deleted, kept)
                }
                EntityPhase::Purging if is_live => (PageState::Deleting, None),
                EntityPhase::Planned | EntityPhase::Held if is_live && !status.has_ended() => {
                    let Some(window) = &status.retention else { continue };
                    (PageState::Scheduled, Some(window.end_time))
                }
                _ => continue,
            };
            let (site, id, tenant) = (&entity.name, &entity.id, &entity.tenant);
            let suspended = state == PageState::Scheduled && suspends_workloads(status);
            all.insert(id.clone(), Page { until, suspended, ..page(site, id, tenant, state) });
        }
    }
    add_held_apps(facts, &mut all);
    for (id, old) in existing.iter().filter(|(id, _)| !all.contains_key(*id)).collect::<Vec<_>>() {
        let page = match old.state {
            PageState::Deleted => old.clone(),
            PageState::Deleting => page(&old.site, id, &old.tenant, PageState::Deleted),
            _ => page(&old.site, id, &old.tenant, PageState::Missing),
        };
        all.insert(id.clone(), page);
    }
    let mut notifiers: Vec<_> =
        facts.notifiers.iter().filter(|n| n.spec.audience == Audience::Tenants).collect();
    notifiers.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let provider = notifiers.iter().find_map(|notifier| notifier.spec.provider.as_ref());
    for (id, page) in &mut all {
        page.layout = LAYOUT;
        page.provider = match notifiers.is_empty() {
            // A replacement cluster has no Notifiers at first, just when tenants need support.
            true => existing.get(id).and_then(|old| old.provider.clone()),
            false => provider.cloned(),
        };
    }
    all
}

fn add_held_apps(facts: &Facts, all: &mut BTreeMap<String, Page>) {
    let requests = facts.requests.iter().filter(|request| request.spec.deletes());
    for status in requests.filter_map(|it| it.status.as_ref()).filter(|it| !it.has_ended()) {
        let Some(window) = &status.retention else { continue };
        let entities = status.plan.iter().flat_map(|plan| &plan.entities);
        for app in
            entities.filter(|it| matches!(it.phase, EntityPhase::Planned | EntityPhase::Held))
        {
            let site = app.site.as_ref().and_then(|site| facts.site(&site.name, &site.uid));
            if let Some(page) = site.and_then(|site| all.get_mut(&site.id)) {
                page.apps.push((app.name.clone(), window.end_time));
                page.apps.sort();
            }
        }
    }
}

fn is_deleted(all: &BTreeMap<String, Page>, id: &str) -> bool {
    all.get(id).is_some_and(|page| page.state == PageState::Deleted)
}

fn page(site: &str, id: &str, tenant: &str, state: PageState) -> Page {
    let [site, id, tenant] = [site, id, tenant].map(str::to_owned);
    Page {
        site,
        id,
        tenant,
        state,
        until: None,
        place: None,
        expected: None,
        latest: None,
        suspended: false,
        apps: vec![],
        provider: None,
        layout: LAYOUT,
    }
}

fn live_site_page(name: &str, row: &SiteRow) -> Page {
    let Some(restore) = &row.restore else {
        let state = if row.lacks_data { PageState::Interrupted } else { PageState::InService };
        return page(name, &row.id, &row.tenant, state);
    };
    if restore.stage == RESTORE_STOPPED {
        return page(name, &row.id, &row.tenant, PageState::Interrupted);
    }
    Page {
        place: restore.place.zip(restore.places),
        expected: restore.estimated_completion_time.map(next_minute),
        latest: restore.no_later_than_time.map(next_minute),
        ..page(name, &row.id, &row.tenant, PageState::Restoring)
    }
}

/// Rounds up to the next minute, so that small changes of an estimate do not rewrite the page.
fn next_minute(time: Time) -> Time {
    time.plus_seconds(60 - time.utc().timestamp().rem_euclid(60))
}
