//! Reads what the verdicts need beyond the survey, but only for the Sites that may be in trouble.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use kube::ResourceExt;

use super::decide::{Verdict, has_workloads, needs_backups, verdict, wanted_backups};
use super::facts::{Facts, has_symptom, may_be_emptied};
use crate::cluster::Context;
use crate::diagnosis::timeline::describe::Refusals;
use crate::diagnosis::timeline::proposal::may_harm;
use crate::diagnosis::timeline::refusals;
use crate::journal::timeline::entries::Entry;
use crate::kinds::{Reach, Site, Time};
use crate::restore::gate::facts::Tenant;
use crate::restore::gate::observe::tenants;
use crate::restore::serving::facts::Survey;
use crate::restore::serving::memory::recall;
use crate::restore::undo::fleet::Undo;
use crate::store::{CatalogueEntry, Store, StoreError};

/// The workloads of this many Sites are in memory together.
const MAX_SITES: usize = 1000;
const MAX_CATALOGUES: usize = 200;

pub type Surveys = BTreeMap<String, Survey>;

#[derive(Default)]
pub struct Judged {
    /// By the name of the Site.
    pub verdicts: BTreeMap<String, Verdict>,
    pub refusals: Refusals,
}

/// Returns the Sites whose journal may have an accident, so that the others need not be read.
pub fn suspicious<'a>(ctx: &Context, sites: &[&'a Site], surveys: &Surveys) -> Vec<&'a Site> {
    let flagged = ctx.journal.flagged_sites();
    let is_wanted = |site: &&Site| {
        surveys.get(&site.name_any()).is_some_and(|it| is_suspicious(site, it, &flagged))
    };
    sites.iter().copied().filter(is_wanted).collect()
}

/// Only the journal shows some damage, and a new leader does not see its events again.
fn is_suspicious(site: &Site, survey: &Survey, flagged: &HashMap<String, Instant>) -> bool {
    flagged.contains_key(&site.name_any())
        || site.serving().is_some_and(|it| !it.entries.is_empty())
        || has_symptom(site, survey)
}

/// `undo` is unset if the journal cannot be read. With `checks_all`, the gate is asked about every entry.
pub async fn judge(
    ctx: &Context,
    undo: Option<&Undo<'_>>,
    (sites, surveys): (&[&Site], &Surveys),
    entries: &[Entry],
    first_seen: &HashMap<&str, Time>,
    checks_all: bool,
) -> Judged {
    let mut by_site: HashMap<_, Vec<_>> = HashMap::new();
    for entry in entries {
        for part in &entry.parts {
            by_site.entry(part.site.name.clone()).or_default().push((entry, part));
        }
    }
    let touched = Vec::from_iter(
        entries.iter().flat_map(Entry::events).filter(|it| may_harm(it)).map(|it| &it.key),
    );

    let flagged = ctx.journal.flagged_sites();
    let (idle, empty, passed) = Default::default();
    let facts_of = |site| {
        let name = ResourceExt::name_any(site);
        let survey = surveys.get(&name).unwrap_or(&idle);
        Facts {
            site,
            survey,
            is_unread: undo.is_none() && is_suspicious(site, survey, &flagged),
            first_seen: first_seen.get(&*name).copied(),
            parts: by_site.get(&name).map_or(&[], Vec::as_slice),
            tenant: &empty,
            backups: &[],
            refusals: &passed,
            now: ctx.now(),
        }
    };
    let (read, plain): (Vec<_>, Vec<_>) = sites.iter().copied().partition(|site| {
        let facts = facts_of(site);
        let may_be_refused = facts.parts.iter().flat_map(|it| &it.1.events).any(may_harm);
        facts.needs_tenant() || checks_all && may_be_refused
    });

    let mut judged = Judged::default();
    judged.verdicts.extend(plain.into_iter().map(|it| (it.name_any(), verdict(&facts_of(it)))));

    let mut catalogues = 0;
    for chunk in read.chunks(MAX_SITES) {
        // The accident may have taken the conversion webhook of a kind that it has touched.
        let found = match Box::pin(tenants(ctx, chunk, &touched)).await {
            Err(_) => Box::pin(tenants(ctx, chunk, &[])).await,
            found => found,
        };
        let log = |error: &_| tracing::warn!(%error, "cannot read the workloads of some Sites");
        let Ok(mut found) = found.inspect_err(log) else {
            let unread = |site| Facts { is_unread: true, parts: &[], ..facts_of(site) };
            judged.verdicts.extend(chunk.iter().map(|it| (it.name_any(), verdict(&unread(*it)))));
            continue;
        };
        for site in chunk {
            let name = site.name_any();
            let tenant: &Tenant = &found.remove(&name).unwrap_or_default();
            let facts = Facts { tenant, ..facts_of(site) };
            judged.refusals.extend(refusals::of_site(&name, tenant, facts.parts));

            let facts = Facts { refusals: &judged.refusals, ..facts };
            let mut result = verdict(&facts);

            let is_emptied = may_be_emptied(site, facts.survey);
            let is_needed =
                is_emptied || needs_backups(&facts, &result) && catalogues < MAX_CATALOGUES;
            if let Some(undo) = undo.filter(|_| is_needed) {
                catalogues += 1;
                let backups = &recent_backups(undo.store, &facts).await.unwrap_or_default();
                let mut survey = facts.survey.clone();
                if is_emptied
                    && CatalogueEntry::newest(backups.iter(), None).is_some_and(has_workloads)
                {
                    survey = recall(site, survey, Some(Reach::Workload), None, facts.now);
                }
                result = verdict(&Facts { backups, survey: &survey, ..facts });
            }
            judged.verdicts.insert(name, result);
        }
    }

    let in_trouble = judged.verdicts.iter().filter(|it| it.1.serving.state.is_trouble());
    in_trouble.for_each(|(site, _)| ctx.journal.keep_flag(site));
    judged
}

/// An outage is judged again and again, so the length of a Site's history must not count.
async fn recent_backups(
    store: &Store,
    facts: &Facts<'_>,
) -> Result<Vec<CatalogueEntry>, StoreError> {
    let mut catalogue = store.site_catalogue(&facts.site.spec.id).await?;
    for wanted in wanted_backups(facts) {
        catalogue.newest(|it| it.belongs_to(facts.site) && wanted.matches(it)).await?;
    }
    let mut read = catalogue.into_read();
    read.retain(|it| it.belongs_to(facts.site));
    Ok(read)
}
