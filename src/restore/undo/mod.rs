//! Turns the deletions and changes inside Sites into one archive for each Site, which is then restored like a backup.

pub(crate) mod changes;
pub mod databases;
pub(super) mod decide;
pub(crate) mod deletions;
mod entries;
pub(crate) mod failures;
pub(crate) mod fleet;
pub(crate) mod found;
mod meant;
mod namespaces;
pub(crate) mod notices;
pub mod observe;
mod other_entries;
mod replayed;
pub(crate) mod request;
mod requested;
mod routine;
pub(super) mod site;

#[cfg(test)]
mod tests;
pub(super) mod unflagged;

use std::collections::BTreeSet;

use futures::{StreamExt, stream};

use self::fleet::Undo;
use self::notices::{Outside, Skipped};
use self::request::Request;
use self::site::SiteUndo;
use super::source::selection::{Choice, SourceError};
use crate::cluster::Context;
use crate::journal::archives::write_reversal;
use crate::journal::reversals::Reversal;
use crate::kinds::{Reason, RestoreSpec, UndoSource};
use crate::restore::archive::plan::matches;
use crate::restore::job::failure;
use crate::restore::source::selection::{SiteReversal, store_error};
use crate::store::Store;

/// Most of the time for a Site is spent waiting for the store.
const MAX_IN_FLIGHT: usize = 32;

pub async fn choose(
    ctx: &Context,
    store: &Store,
    spec: &RestoreSpec,
    source: &UndoSource,
) -> Result<Choice, SourceError> {
    let (request, mut choice) = match &source.entries {
        Some(ids) => Box::pin(entries::resolve(ctx, store, source, ids)).await?,
        None => (Request::of(source), Choice::default()),
    };
    let source = &Request { revert: spec.revert, ..request };
    let (undo, sites) = Undo::observe(ctx, store, source).await?;
    let undo = &Undo {
        include: spec.include.as_deref().unwrap_or_default(),
        exclude: spec.exclude.as_deref().unwrap_or_default(),
        ..undo
    };
    let sites = undo.scope(sites, &mut choice);
    sites.iter().try_for_each(|site| undo.check_emptied(site))?;

    let since = source.since_time;
    let mut before = Outside::default();
    let mut after = Outside::default();
    let mut gaps = vec![];
    let mut changed = vec![];
    let mut newer = vec![];
    let mut skipped = Skipped::default();
    let mut unmatched = undo.include.to_vec();
    let mut to_review = BTreeSet::new();
    let parts = stream::iter(sites)
        .map(|site| async move { SiteUndo::open(undo, site).await?.choose().await });
    let mut parts = parts.buffered(MAX_IN_FLIGHT);
    while let Some(part) = parts.next().await.transpose()? {
        to_review.extend(part.may_need_consent.then(|| part.gaps.site.name.clone()));
        choice.chosen.extend(part.choice.chosen);
        choice.reversals.extend(part.choice.reversals);
        choice.failures.extend(part.choice.failures);
        choice.notices.extend(part.choice.notices);
        changed.extend((part.has_changes && !source.changes).then(|| part.gaps.site.name.clone()));
        newer.extend(
            (part.since > since && !source.has_entries())
                .then(|| (part.gaps.site.name.clone(), part.since)),
        );
        gaps.push(part.gaps);
        skipped.add(part.routine);
        for (key, time) in part.outside {
            let side = if time < since { &mut before } else { &mut after };
            side.add(&key, time);
        }
        unmatched.retain(|selector| !part.restored.iter().any(|key| matches(selector, key)));
    }
    let mut unflagged = Box::pin(unflagged::find(undo, &to_review)).await?;
    for chosen in &mut choice.chosen {
        chosen.follow_up.unflagged = unflagged.remove(&chosen.site.name);
    }

    let mut of_fleet = notices::of_gaps(&gaps);
    of_fleet.extend(before.notice("before").into_iter().chain(after.notice("after")));
    of_fleet.extend(skipped.notices().chain(notices::changed(&changed)));
    of_fleet.extend(notices::newer(newer.into_iter()));
    of_fleet.extend(notices::remaining(&choice.notices));
    choice.notices.splice(..0, of_fleet);

    if !choice.chosen.is_empty() {
        let named = unmatched.iter().filter(|it| it.name.is_some());
        choice.failures.extend(named.map(|it| failures::unmatched(it, since)));
    } else if choice.failures.is_empty() {
        let (list, what) = match undo.include {
            [] if gaps.is_empty() => {
                (&mut choice.failures, "there is no Site to check for deletions")
            }
            [] if source.ids.is_some() && undo.exclude.is_empty() => {
                (&mut choice.notices, "none of these Sites is down, and there is nothing to undo")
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

/// Stores the reversals for the Sites in which a Restore has nothing to write.
pub async fn record(
    ctx: &Context,
    store: &Store,
    restore: &str,
    choice: &Choice,
) -> Result<(), SourceError> {
    for SiteReversal { site, keep_seconds, reversal } in &choice.reversals {
        let reversal = Reversal { restore: restore.to_owned(), ..reversal.clone() };
        write_reversal(store, site, &reversal, ctx.now(), *keep_seconds)
            .await
            .map_err(|it| store_error(&it))?;
    }
    Ok(())
}
