//! Lists the entries of the journal, together with the state of their Sites.

pub(super) mod describe;
mod outages;
pub(super) mod proposal;
pub(super) mod read;
mod refusals;

use kube::ResourceExt;

use self::describe::{Describer, is_destructive};
use self::read::{Found, Purpose, read};
use super::undo::fleet::{Undo, find_sites, unavailable};
use super::undo::notices;
use super::undo::request::Request;
use crate::cluster::Context;
use crate::journal::timeline::entries::Entry;
use crate::kinds::{Site, Time, Timeline, TimelineBackup, TimelineScope, UndoReport, UndoSource};
use crate::restore::job::failure;
use crate::restore::serving::{self, State};
use crate::restore::source::selection::{Choice, SourceError};
use crate::store::Store;

const MAX_OUTAGES: usize = 100;
const MAX_BACKUPS: usize = 200;

/// Returns the entries of all Sites since this time.
pub async fn entries_since(
    ctx: &Context,
    store: &Store,
    since: Time,
) -> Result<Vec<Entry>, SourceError> {
    let request = Request::for_timeline(None);
    let undo = Undo::for_timeline(ctx, store, &request).await?;
    let sites = find_sites(ctx, None).await?;
    Ok(read(&undo, &sites, Some(since), Purpose::List { until: ctx.now() }).await?.entries)
}

/// The choice has only failures and notices. The Sites that are down are named even without the store.
pub async fn report(
    ctx: &Context,
    store: &Store,
    source: &UndoSource,
) -> Result<(UndoReport, Choice), SourceError> {
    let only_outages = source.timeline == Some(TimelineScope::Outages);
    let sites = find_sites(ctx, source.ids.as_deref()).await?;
    let mut states = serving::survey(ctx, &sites).await.map_err(unavailable)?;

    let mut unserved = vec![];
    if only_outages {
        let is_down = |it: &&Site| matches!(states.get(&it.name_any()), Some(State::Down(_)));
        let is_idle = |it: &&Site| states.get(&it.name_any()) == Some(&State::Idle);
        unserved.extend(
            sites
                .iter()
                .filter(is_down)
                .chain(sites.iter().filter(is_idle))
                .take(MAX_OUTAGES)
                .cloned(),
        );
        if unserved.is_empty() {
            return Ok((
                UndoReport { timeline: Some(Timeline::default()), ..UndoReport::default() },
                Choice::default(),
            ));
        }
    }

    let request = Request::for_timeline(source.ids.clone().filter(|_| !only_outages));
    let until = source.until_time.unwrap_or(ctx.now().plus_seconds(86_400));
    let listed = list(
        ctx,
        store,
        &request,
        if only_outages { &unserved } else { &sites },
        (source.since_time, until),
    )
    .await;
    let (undo, found, choice) = match listed {
        Ok((undo, found, choice)) => (Some(undo), found, choice),
        Err(SourceError::Refused(reason, why) | SourceError::Waiting(reason, why)) => (
            None,
            Found::default(),
            Choice { failures: vec![failure("", None, reason, why)], ..Choice::default() },
        ),
    };

    let mut entries = Vec::from_iter(
        found.entries.iter().filter(|it| !it.is_routine() && Some(it.end()) >= found.since),
    );
    outages::add_deleted(&mut states, &entries);
    // The undo itself asks the gate, so the entries are listed even if this fails.
    let refusals = Box::pin(refusals::find(ctx, &sites, &found.entries)).await;
    let refusals = &refusals
        .inspect_err(|error| tracing::warn!(%error, "cannot check the entries of the timeline"))
        .unwrap_or_default();
    let down = outages::list(undo.as_ref(), &sites, &states, &entries, refusals).await;
    entries.retain(|it| it.start() <= until && (!source.list_bursts || is_destructive(it)));

    let backups = match (&undo, &sites[..]) {
        (Some(undo), [site])
            if source.ids.is_some() && source.timeline == Some(TimelineScope::All) =>
        {
            backups(undo, site, (found.since, until)).await?
        }
        _ => vec![],
    };
    let describer = Describer {
        states: &states,
        refusals,
        is_partial: only_outages || source.ids.is_some(),
        offers_removal: !source.list_bursts,
        now: ctx.now(),
    };
    let newest = describer.newest(&entries);
    let timeline = Timeline {
        since_time: found.since,
        omitted: (entries.len() - newest.len()) as i64,
        entries: newest,
        down_count: states.values().filter(|it| matches!(it, State::Down(_))).count() as i64,
        gaps: describe::gaps(
            found.gaps.0.into_iter().filter(|(gap, _)| gap.from <= until).collect(),
        ),
        down,
        backups,
    };
    let bursts =
        if source.list_bursts { describer.bursts(&entries) } else { UndoReport::default() };
    Ok((UndoReport { timeline: Some(timeline), ..bursts }, choice))
}

async fn list<'a>(
    ctx: &'a Context,
    store: &'a Store,
    request: &'a Request,
    sites: &[Site],
    (since, until): (Option<Time>, Time),
) -> Result<(Undo<'a>, Found, Choice), SourceError> {
    if let Some(since) = since {
        super::undo::fleet::check_period(since, Some(until))?;
    }
    let undo = Undo::for_timeline(ctx, store, request).await?;
    let found = read(&undo, sites, since, Purpose::List { until }).await?;

    let mut choice = undo.limits(sites);
    choice
        .failures
        .extend(sites.iter().filter(|it| !undo.has_bin(it)).map(super::undo::failures::bin_off));
    let without = sites.iter().filter(|it| undo.has_bin(it) && !undo.records_changes(it));
    choice
        .notices
        .extend(notices::unlisted_changes(&Vec::from_iter(without.map(ResourceExt::name_any))));
    Ok((undo, found, choice))
}

async fn backups(
    undo: &Undo<'_>,
    site: &Site,
    (since, until): (Option<Time>, Time),
) -> Result<Vec<TimelineBackup>, SourceError> {
    let mut all = undo.backups_of(site).await?;
    all.retain(|it| Some(it.time) >= since && it.time <= until);

    let last = &all[all.len().saturating_sub(MAX_BACKUPS)..];
    Ok(last
        .iter()
        .map(|it| TimelineBackup {
            name: it.backup.clone(),
            time: it.time,
            has_files: outages::has_files(it),
        })
        .collect())
}
