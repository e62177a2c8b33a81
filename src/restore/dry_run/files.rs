//! Lists or finds files in the copies of a Site's PVCs, through one mover.

use std::collections::BTreeMap;

use super::catalogue;
use crate::cluster::describe;
use crate::data::report::{Failure, Report};
use crate::data::search::{self, Found, Query, Search, SearchedCopy};
use crate::data::{Direction, Movers, Progress, Rank, Transfer};
use crate::kinds::format::listed;
use crate::kinds::{FileQuery, Reason, RestoreIds, Time};
use crate::restore::site::context::RestoreContext;
use crate::restore::source::selection::{SourceError, store_error};
use crate::snapshots::objects::Owner;
use crate::store::{CatalogueEntry, Repository};

const TIMEOUT_SECONDS: i64 = 3000;
/// The copies of one search must fit into a Secret.
const MAX_COPIES: usize = 1000;

type Copies = BTreeMap<Repository, BTreeMap<String, SearchedCopy>>;

fn refuse(why: impl Into<String>) -> SourceError {
    SourceError::Refused(Reason::NothingToRestore, why.into())
}

fn wait(why: impl ToString) -> SourceError {
    SourceError::Waiting(Reason::Progressing, why.to_string())
}

/// Advances the search, and returns its encrypted result once the mover has ended.
pub async fn search(
    context: &RestoreContext,
    sites: &RestoreIds,
    query: &FileQuery,
) -> Result<String, SourceError> {
    let Some(movers) = &context.movers else {
        return Err(refuse("a search needs movers; set the chart value data.enabled"));
    };
    if context.spec.cancel {
        return Err(SourceError::Refused(Reason::CancelledByUser, "it was cancelled".to_owned()));
    }
    let transfer = Transfer {
        owner: Owner::restore(&context.restore, &context.uid),
        subject: "search".to_owned(),
        repository: Repository::new("", ""),
        direction: Direction::Search,
        timeout_seconds: TIMEOUT_SECONDS,
        rank: Rank::default(),
    };

    match movers.progress(&transfer).await.map_err(wait)? {
        Progress::Queued => Err(wait("a free mover")),
        Progress::Turn => {
            start(context, movers, &transfer, sites, query).await?;
            Err(wait("the mover"))
        }
        Progress::Running(None) => Err(wait("the mover")),
        Progress::Running(Some(problem)) => Err(wait(format!("the mover: {problem}"))),
        Progress::Ended(Report::Failed(failure)) => Err(failed(&failure)),
        Progress::Ended(_) => movers.search_result(&transfer).await.map_err(refuse),
    }
}

fn failed(failure: &Failure) -> SourceError {
    SourceError::Refused(Reason::DryRunFailed, format!("the search failed: {}", failure.message))
}

async fn start(
    context: &RestoreContext,
    movers: &Movers,
    transfer: &Transfer,
    sites: &RestoreIds,
    query: &FileQuery,
) -> Result<(), SourceError> {
    search::recipient(&query.recipient).map_err(refuse)?;
    let entries = own_entries(context, &sites.ids[0]).await?;
    let (copies, known) = choose(&entries, sites.at_time, query)?;

    let search = Search {
        query: match &query.pattern {
            Some(pattern) => Query::Pattern(pattern.clone()),
            None => Query::Directory(query.directory.clone().unwrap_or_default()),
        },
        recipient: query.recipient.clone(),
        repositories: vec![],
        known,
    };
    movers.start_search(transfer, search, copies).await.map_err(wait)?.map_err(|it| failed(&it))
}

/// Returns the backups of the tenant that has the ID, or else of the last one that had it.
async fn own_entries(
    context: &RestoreContext,
    id: &str,
) -> Result<Vec<CatalogueEntry>, SourceError> {
    let mut entries = catalogue::entries(&context.store, id).await?;
    let Some(last) = entries.last().cloned() else { return Ok(entries) };

    let live = crate::cluster::find_by_id(&context.cluster.client, &last.site.id).await;
    let live = match live.map_err(wait)?.first() {
        Some(it) => context.sites().get_opt(&it.name).await.map_err(|it| wait(describe(&it)))?,
        None => None,
    };
    let lineage = context.store.lineage(&last.site.id, live.as_ref()).await;
    let lineage = lineage.map_err(|error| store_error(&error))?;

    let history = if live.is_some() { lineage.current() } else { lineage.of(last.time) };
    entries.retain(|entry| history.owns(entry.time));
    Ok(entries)
}

/// Chooses the copies among the entries, which are oldest first.
fn choose(
    entries: &[CatalogueEntry],
    at: Option<Time>,
    query: &FileQuery,
) -> Result<(Copies, Found), SourceError> {
    let newest = |at| CatalogueEntry::newest(entries.iter(), at);
    let backups = match query.pattern {
        // The printed commands name a backup by its time.
        Some(_) => Vec::from_iter(entries.iter().rev().filter(|it| {
            at.is_none_or(|at| it.time <= at)
                && newest(Some(it.time)).is_some_and(|other| other.location == it.location)
        })),
        None => Vec::from_iter(newest(at)),
    };

    let mut copies = Copies::new();
    let mut found = Found::default();
    let mut count = 0;
    for entry in &backups {
        let of_claims = entry.data.iter().filter(|it| it.volume.is_some());
        let wanted = of_claims.filter(|it| query.claim.as_ref().is_none_or(|of| *of == it.name));
        let wanted = Vec::from_iter(wanted);

        count += wanted.len();
        if count > MAX_COPIES && found.backups > 0 {
            found.problems.push(format!(
                "only the newest {MAX_COPIES} copies were searched. To continue, add --at {}",
                entry.time
            ));
            break;
        }
        found.backups += usize::from(!wanted.is_empty());
        found.site_id.clone_from(&entry.site.id);

        // A partial backup repeats an earlier copy, which then replaces it here.
        for data in wanted {
            let copy = SearchedCopy {
                claim: data.name.clone(),
                backup: entry.backup.clone(),
                backup_time: entry.time,
            };
            let repository = Repository::new(&entry.site.id, &data.generation);
            copies.entry(repository).or_default().insert(data.content.id.clone(), copy);
        }
    }

    if copies.is_empty() {
        return Err(refuse(nothing_to_search(&backups, query)));
    }
    let uncopied = backups.iter().flat_map(|entry| {
        let claims = entry.summary.iter().flat_map(|it| it.volumes.keys());
        claims.filter(|claim| entry.copy_of(claim).is_none())
    });
    found.without_copy = std::collections::BTreeSet::from_iter(uncopied.cloned());
    found.without_copy.retain(|claim| query.claim.as_ref().is_none_or(|of| of == claim));
    Ok((copies, found))
}

fn nothing_to_search(backups: &[&CatalogueEntry], query: &FileQuery) -> String {
    let Some(newest) = backups.first() else {
        return "this Site has no backup up to that time".to_owned();
    };
    let copied = newest.data.iter().filter(|it| it.volume.is_some());
    let copied = Vec::from_iter(copied.map(|it| it.name.clone()));

    match &query.claim {
        Some(claim) if !copied.is_empty() => format!(
            "backup {} has no copy of the PVC {claim}; it has: {}",
            newest.backup,
            listed(&copied, 10)
        ),
        _ => format!(
            "backup {} has no copy of a PVC in the backup store. To look into a snapshot, use kubectl reprieve inspect",
            newest.backup
        ),
    }
}
