//! Turns the deletions and changes inside Sites into one archive for each Site, which is then restored like a backup.

pub mod bursts;
pub(crate) mod changes;
pub mod databases;
mod decide;
pub(crate) mod deletions;
mod failures;
mod fleet;
mod namespaces;
mod notices;
pub mod observe;
mod routine;
mod site;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::Instant;

use self::bursts::{Bursts, Unrecorded};
use self::fleet::Undo;
use self::notices::{Outside, Skipped};
use self::site::SiteUndo;
use super::selection::{Choice, SourceError};
use crate::cluster::Context;
use crate::kinds::{Reason, RestoreSpec, UndoReport, UndoSource};
use crate::restore::archive::plan::matches;
use crate::restore::job::failure;
use crate::store::Store;

const MAX_IN_FLIGHT: usize = 8;
/// Changes delay the list of deletions by no more than this.
const CHANGES_TIMEOUT: Duration = Duration::from_secs(20);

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
    let mut changed = vec![];
    let mut skipped = Skipped::default();
    let mut unmatched = undo.include.to_vec();
    let parts = stream::iter(sites)
        .map(|site| async move { SiteUndo::open(undo, site).await?.choose().await });
    let mut parts = parts.buffered(MAX_IN_FLIGHT);
    while let Some(part) = parts.next().await.transpose()? {
        choice.chosen.extend(part.choice.chosen);
        choice.failures.extend(part.choice.failures);
        choice.notices.extend(part.choice.notices);
        changed.extend((part.has_changes && !source.changes).then(|| part.gaps.site.name.clone()));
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
    of_fleet.extend(skipped.notices().chain(notices::changed(&changed)));
    of_fleet.extend(source.changes.then(|| notices::remaining(&choice.notices)));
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
            _ if source.changes => (
                &mut choice.failures,
                "none of the selected objects has a deletion or change to undo",
            ),
            _ => {
                (&mut choice.failures, "none of the selected objects is known to have been deleted")
            }
        };
        list.push(failure("", None, Reason::NothingToRestore, format!("{what} since {since}")));
    }
    Ok(choice)
}

/// The bursts of changes are separate, so that a rollout never joins the command for a deletion.
pub struct Found {
    pub deletions: Bursts,
    changes: Bursts,
}

impl Found {
    pub fn report(&self) -> UndoReport {
        let UndoReport { bursts: mut change_bursts, omitted, .. } = self.changes.report();
        change_bursts.iter_mut().for_each(|it| it.command += " --changes");

        let report = self.deletions.report();
        UndoReport { change_bursts, omitted: report.omitted + omitted, ..report }
    }
}

/// Finds the bursts of deletions, and those of changes if the source asks for them. The choice has
/// only failures and notices.
pub async fn find_bursts(
    ctx: &Context,
    store: &Store,
    source: &UndoSource,
) -> Result<(Found, Choice), SourceError> {
    let now = ctx.now();
    let (undo, sites) = Undo::observe(ctx, store, source).await?;
    let (sites, mut choice) = undo.scope(sites);

    let has_unrecorded_sites =
        sites.iter().any(|it| !undo.coverage.changes.since.contains_key(&it.spec.policy_ref.name));
    let deadline = Instant::now() + CHANGES_TIMEOUT;
    let mut changes = vec![];
    let mut incomplete = vec![];
    let mut deletions = vec![];
    let mut unrecorded = vec![];
    let mut gaps = vec![];
    let undo = &undo;
    let parts = stream::iter(sites)
        .map(|site| async move { SiteUndo::open(undo, site).await?.suspects(deadline).await });
    let mut parts = parts.buffered(MAX_IN_FLIGHT);
    while let Some(of_site) = parts.next().await.transpose()? {
        let site_gaps = of_site.gaps;
        deletions.extend(of_site.deletions);
        changes.extend(of_site.changes);
        incomplete.extend((!of_site.has_all_changes).then(|| site_gaps.site.name.clone()));
        let site = Arc::new(site_gaps.site.clone());
        let periods =
            site_gaps.gaps.iter().filter(|gap| gap.object.is_none()).map(|gap| (gap.from, gap.to));
        unrecorded.extend(periods.map(|(from, to)| Unrecorded { site: site.clone(), from, to }));
        gaps.push(site_gaps);
    }
    choice.notices.extend(notices::of_gaps(&gaps));
    choice.notices.extend(notices::unlisted_changes(&incomplete));

    let mut bursts = Bursts::new(bursts::without_repetitions(deletions), source, now);
    bursts.unrecorded = unrecorded;
    bursts.has_failing_sites = !choice.failures.is_empty();

    let mut changes = Bursts::new(changes, source, now);
    changes.has_failing_sites = bursts.has_failing_sites || has_unrecorded_sites;
    Ok((Found { deletions: bursts, changes }, choice))
}
