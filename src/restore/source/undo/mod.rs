//! Turns the deletions inside Sites into one archive for each Site, which is then restored like a backup.

mod archives;
pub mod bursts;
pub mod databases;
mod decide;
pub mod facts;
mod failures;
mod fleet;
pub mod history;
mod namespaces;
mod notices;
mod observe;
mod routine;
mod site;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::{StreamExt, stream};

use self::bursts::{Bursts, Unrecorded};
use self::fleet::Undo;
use self::notices::{Outside, Skipped};
use self::site::SiteUndo;
use super::selection::{Choice, SourceError};
use crate::cluster::Context;
use crate::kinds::{Reason, RestoreSpec, UndoSource};
use crate::restore::archive::plan::matches;
use crate::restore::job::failure;
use crate::store::Store;

const MAX_IN_FLIGHT: usize = 8;

pub async fn choose(
    ctx: &Context,
    store: &Store,
    spec: &RestoreSpec,
    source: &UndoSource,
) -> Result<Choice, SourceError> {
    let (undo, sites) = Undo::observe(ctx, store, source).await?;
    let undo = &Undo {
        include: spec.include.as_deref().unwrap_or_default(),
        exclude: spec.exclude.as_deref().unwrap_or_default(),
        ..undo
    };
    let (sites, mut choice) = undo.scope(sites);
    sites.iter().try_for_each(|site| undo.check_emptied(site))?;

    let since = source.since_time;
    let mut before = Outside::default();
    let mut after = Outside::default();
    let mut gaps = vec![];
    let mut skipped = Skipped::default();
    let mut unmatched = undo.include.to_vec();
    let parts = stream::iter(sites).map(|site| SiteUndo::new(undo, site).choose());
    let mut parts = parts.buffered(MAX_IN_FLIGHT);
    while let Some(part) = parts.next().await.transpose()? {
        choice.chosen.extend(part.choice.chosen);
        choice.failures.extend(part.choice.failures);
        choice.notices.extend(part.choice.notices);
        gaps.push(part.gaps);
        skipped.add(part.routine);
        for (key, time) in part.outside {
            let side = if time < since { &mut before } else { &mut after };
            side.add(&key, time);
        }
        unmatched.retain(|selector| !part.restored.iter().any(|key| matches(selector, key)));
    }
    let mut of_fleet = notices::of_gaps(&gaps);
    of_fleet.extend(before.notice("before").into_iter().chain(after.notice("after")));
    of_fleet.extend(skipped.notices());
    choice.notices.splice(..0, of_fleet);

    if !choice.chosen.is_empty() {
        let named = unmatched.iter().filter(|it| it.name.is_some());
        choice.failures.extend(named.map(|it| failures::unmatched(it, since)));
    } else if choice.failures.is_empty() {
        let (list, what) = match undo.include {
            [] if gaps.is_empty() => {
                (&mut choice.failures, "there is no Site to check for deletions")
            }
            [] => (&mut choice.notices, "found nothing to undo"),
            _ => {
                (&mut choice.failures, "none of the selected objects is known to have been deleted")
            }
        };
        list.push(failure("", None, Reason::NothingToRestore, format!("{what} since {since}")));
    }
    Ok(choice)
}

/// Finds the bursts of deletions. The choice has only failures and notices.
pub async fn find_bursts(
    ctx: &Context,
    store: &Store,
    source: &UndoSource,
) -> Result<(Bursts, Choice), SourceError> {
    let now = ctx.now();
    let (undo, sites) = Undo::observe(ctx, store, source).await?;
    let (sites, mut choice) = undo.scope(sites);

    let mut deletions = vec![];
    let mut unrecorded = vec![];
    let mut gaps = vec![];
    let parts = stream::iter(sites).map(|site| SiteUndo::new(&undo, site).deletions());
    let mut parts = parts.buffered(MAX_IN_FLIGHT);
    while let Some((of_site, site_gaps)) = parts.next().await.transpose()? {
        deletions.extend(of_site);
        let site = Arc::new(site_gaps.site.clone());
        let periods = site_gaps.gaps.iter().map(|gap| (gap.from, gap.to));
        unrecorded.extend(periods.map(|(from, to)| Unrecorded { site: site.clone(), from, to }));
        gaps.push(site_gaps);
    }
    choice.notices.extend(notices::of_gaps(&gaps));

    let mut bursts = Bursts::new(deletions, source, now);
    bursts.unrecorded = unrecorded;
    bursts.has_failing_sites = !choice.failures.is_empty();
    Ok((bursts, choice))
}
