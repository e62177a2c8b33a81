//! What the page of each tenant says. Pure.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::api::{EntityPhase, RESTORE_STOPPED, TargetKind, Time};
use crate::notify::facts::{Facts, SiteRow};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page {
    pub site: String,
    pub id: String,
    pub tenant: String,
    pub state: PageState,
    /// Of what is held, when it goes; of what is gone, until when it can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// Its place in a restore, of how many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<(i64, i64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageState {
    InService,
    /// It is out of service, and will be deleted.
    Scheduled,
    Deleting,
    Deleted,
    Restoring,
    /// A restore has ended before all of it was back.
    Interrupted,
    /// It is not there, and nobody has asked for that.
    Missing,
}

/// The pages as they should be, by the ids of their sites. `known`: those that there are.
pub fn pages(facts: &Facts, known: &HashMap<String, Page>, now: Time) -> BTreeMap<String, Page> {
    let live = facts.sites.iter().map(|(name, row)| (row.id.clone(), of_site(name, row)));
    let mut all: BTreeMap<String, Page> = live.collect();
    // Later requests count.
    let mut requests: Vec<_> = facts.requests.iter().collect();
    requests.sort_by_key(|request| request.metadata.creation_timestamp.as_ref().map(Time::from));
    for request in requests {
        let Some(status) = &request.status else { continue };
        let entities = status.plan.iter().flat_map(|plan| &plan.entities);
        for entity in entities.filter(|entity| entity.kind == TargetKind::Site) {
            let is_live = facts.site(&entity.name, &entity.uid).is_some();
            let (state, until) = match entity.phase {
                EntityPhase::Purged
                    if !all.contains_key(&entity.id) || is_gone(&all, &entity.id) =>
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
            all.insert(id.clone(), Page { until, ..page(site, id, tenant, state) });
        }
    }
    for (id, old) in known.iter().filter(|(id, _)| !all.contains_key(*id)).collect::<Vec<_>>() {
        let page = match old.state {
            PageState::Deleted => old.clone(),
            PageState::Deleting => page(&old.site, id, &old.tenant, PageState::Deleted),
            _ => page(&old.site, id, &old.tenant, PageState::Missing),
        };
        all.insert(id.clone(), page);
    }
    all
}

fn is_gone(all: &BTreeMap<String, Page>, id: &str) -> bool {
    all.get(id).is_some_and(|page| page.state == PageState::Deleted)
}

fn page(site: &str, id: &str, tenant: &str, state: PageState) -> Page {
    let [site, id, tenant] = [site, id, tenant].map(str::to_owned);
    Page { site, id, tenant, state, until: None, place: None, expected: None, latest: None }
}

fn of_site(name: &str, row: &SiteRow) -> Page {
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

/// An estimate moves by seconds all the time, which nobody needs to know.
fn next_minute(time: Time) -> Time {
    time.plus_seconds(60 - time.utc().timestamp().rem_euclid(60))
}
