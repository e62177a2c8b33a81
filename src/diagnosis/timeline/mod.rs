//! Lists the entries of the journal, together with the state of their Sites.

pub(crate) mod describe;
pub(crate) mod proposal;
pub(crate) mod refusals;

use futures::future::BoxFuture;
use kube::ResourceExt;

use self::describe::Describer;
use crate::cluster::Context;
use crate::diagnosis::health::accidents;
use crate::diagnosis::health::observe::{Judged, judge, suspicious};
use crate::journal::timeline::entries::Entry;
use crate::kinds::{
    FleetHealth, HealthState, RestoreStatus, Site, Time, Timeline, TimelineBackup, TimelineScope,
    UndoReport, UndoSource,
};
use crate::restore::job::failure;
use crate::restore::serving;
use crate::restore::source::selection::{Choice, SourceError};
use crate::restore::undo::fleet::{Undo, find_sites, unavailable};
use crate::restore::undo::found::{Found, Purpose, read};
use crate::restore::undo::notices;
use crate::restore::undo::request::Request;
use crate::store::Store;

const MAX_BACKUPS: usize = 200;

/// Returns the entries of all Sites since this time.
pub(super) async fn entries_since(
    ctx: &Context,
    store: &Store,
    since: Time,
) -> Result<Vec<Entry>, SourceError> {
    let request = Request::for_timeline(None);
    let undo = Undo::for_timeline(ctx, store, &request).await?;
    let sites = find_sites(ctx, None).await?;
    let sites = Vec::from_iter(&sites);
    Ok(read(&undo, &sites, Some(since), Purpose::List { until: ctx.now() }).await?.entries)
}

/// Answers the Restore that asks for a timeline.
pub fn status<'a>(
    ctx: &'a Context,
    store: &'a Store,
    source: &'a UndoSource,
) -> BoxFuture<'a, RestoreStatus> {
    Box::pin(async move {
        let (undo, failures, notices) = match report(ctx, store, source).await {
            Ok((report, choice)) => (Some(report), choice.failures, choice.notices),
            Err(SourceError::Refused(reason, why) | SourceError::Waiting(reason, why)) => {
                (None, vec![failure("", None, reason, why)], vec![])
            }
        };
        RestoreStatus { undo, failures, notices, ..RestoreStatus::default() }
    })
}

/// The choice has only failures and notices. The Sites get their verdicts even without the store.
async fn report(
    ctx: &Context,
    store: &Store,
    source: &UndoSource,
) -> Result<(UndoReport, Choice), SourceError> {
    let only_outages = source.timeline == Some(TimelineScope::Outages);
    let sites = find_sites(ctx, source.ids.as_deref()).await?;
    let sites = Vec::from_iter(&sites);
    let request = Request::for_timeline(source.ids.clone().filter(|_| !only_outages));
    let until = source.until_time.unwrap_or(ctx.now().plus_seconds(86_400));
    if let Some(since) = source.since_time {
        crate::restore::undo::fleet::check_period(since, Some(until))?;
    }

    // The journal flags a Site when it sees a deletion, so it must catch up first.
    let undo = Undo::for_timeline(ctx, store, &request).await;
    let surveys = serving::survey(ctx, &sites).await.map_err(unavailable)?;
    let suspects = only_outages.then(|| suspicious(ctx, &sites, &surveys));
    let listed = match undo {
        Ok(undo) => list(undo, suspects.as_ref().unwrap_or(&sites), source.since_time, until).await,
        Err(error) => Err(error),
    };
    let (undo, found, choice) = match listed {
        Ok((undo, found, choice)) => (Some(undo), found, choice),
        Err(SourceError::Refused(reason, why) | SourceError::Waiting(reason, why)) => (
            None,
            Found::default(),
            Choice { failures: vec![failure("", None, reason, why)], ..Choice::default() },
        ),
    };

    let unseen = Default::default();
    // A period only narrows the list. A verdict needs the whole window.
    let mut earlier = None;
    if let Some(undo) = undo.as_ref().filter(|_| source.since_time.is_some()) {
        let suspects = suspicious(ctx, &sites, &surveys);
        let whole = read(undo, &suspects, None, Purpose::List { until }).await?.entries;
        let judged =
            Box::pin(judge(ctx, Some(undo), (&suspects, &surveys), &whole, &unseen, false)).await;
        earlier = Some(judged.verdicts);
    }
    let judged =
        judge(ctx, undo.as_ref(), (&sites, &surveys), &found.entries, &unseen, !only_outages);
    let Judged { mut verdicts, refusals } = Box::pin(judged).await;
    for (site, whole) in earlier.into_iter().flatten() {
        if let Some(it) = verdicts.get_mut(&site) {
            // A tenant with a suspect outside the period keeps its own command.
            if it.suspects.len() != whole.suspects.len() {
                it.suspects.clear();
            }
            it.serving = whole.serving;
        }
    }
    let health = Vec::from_iter(verdicts.iter().map(|(site, it)| it.serving.health(site)));
    let health = FleetHealth::of(&health);
    let histories = verdicts.iter().map(|(site, it)| (site, &it.serving));
    let outages = describe::outages(histories, found.since, until);
    let is_partial = only_outages || source.ids.is_some();

    let mut entries = Vec::from_iter(
        found.entries.iter().filter(|it| !it.is_routine() && Some(it.end()) >= found.since),
    );
    entries.retain(|it| it.start() <= until);

    let backups = match (&undo, &sites[..]) {
        (Some(undo), [site])
            if source.ids.is_some() && source.timeline == Some(TimelineScope::All) =>
        {
            backups(undo, site, (found.since, until)).await?
        }
        _ => vec![],
    };
    let describer = Describer {
        states: &verdicts.iter().map(|(name, it)| (name, it.serving.state)).collect(),
        refusals: &refusals,
        is_partial,
        now: ctx.now(),
    };
    let newest = describer.newest(&entries);
    let timeline = Timeline {
        since_time: found.since,
        omitted: (entries.len() - newest.len()) as i64,
        entries: newest,
        down_count: health.count(|it| it == HealthState::Down),
        accidents: accidents::find(&verdicts, &found.entries, is_partial),
        health: Some(health),
        outages,
        gaps: describe::gaps(
            found.gaps.0.into_iter().filter(|(gap, _)| gap.from <= until).collect(),
        ),
        backups,
    };
    Ok((UndoReport { timeline: Some(timeline), ..UndoReport::default() }, choice))
}

async fn list<'a>(
    undo: Undo<'a>,
    sites: &[&Site],
    since: Option<Time>,
    until: Time,
) -> Result<(Undo<'a>, Found, Choice), SourceError> {
    let found = read(&undo, sites, since, Purpose::List { until }).await?;

    let mut choice = undo.limits(sites);
    choice.failures.extend(
        sites
            .iter()
            .copied()
            .filter(|it| !undo.has_bin(it))
            .map(crate::restore::undo::failures::bin_off),
    );
    let without = sites.iter().copied().filter(|it| undo.has_bin(it) && !undo.records_changes(it));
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
            has_files: !it.saved_claims().is_empty(),
        })
        .collect())
}
