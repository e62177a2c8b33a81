//! Reads the events of many Sites within a fixed amount of memory, and groups them.

use std::collections::HashSet;
use std::sync::Arc;

use futures::{StreamExt, stream};
use kube::ResourceExt;

use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::BUSY_SECONDS;
use crate::journal::archives::Archives;
use crate::journal::facts::{Entries, Origin, Version};
use crate::journal::read::{Events, Journal, Query};
use crate::journal::reversals::hidden_by;
use crate::journal::timeline::entries::{Entry, group};
use crate::journal::timeline::event::{Event, events_of};
use crate::journal::timeline::parts::MAX_PAUSE_SECONDS;
use crate::kinds::{Site, Time};
use crate::restore::source::selection::{SourceError, store_error};
use crate::restore::undo::fleet::{Undo, unavailable};
use crate::restore::undo::observe::Disks;
use crate::restore::undo::site::SiteUndo;
use crate::store::Identity;

const MAX_IN_FLIGHT: usize = 32;
/// This bounds the memory.
const MAX_EVENTS: usize = 80_000;
/// A list shares this number of files of each sort among its Sites, within these bounds.
const LISTED_FILES: usize = 40_000;
const LISTED_FILES_OF_SITE: (usize, usize) = (10, 2000);

#[derive(Clone, Copy)]
pub enum Purpose {
    /// Reads the newest files up to this time and all later ones, and finds the routine deletions.
    List { until: Time },
    /// Reads every file up to this time, but no event after this position.
    Resolve { until: Time, last_position: u64 },
}

#[derive(Default)]
pub struct Found {
    pub entries: Vec<Entry>,
    pub gaps: Gaps,
    /// The earliest start of any Site's period.
    pub since: Option<Time>,
    pub last_position: u64,
}

/// Each gap with the names of its Sites. Most concern all of them.
#[derive(Default)]
pub struct Gaps(pub Vec<(Gap, Vec<Arc<str>>)>);

impl Gaps {
    fn add(&mut self, site: &Site, gaps: Vec<Gap>) {
        let name: Arc<str> = site.name_any().into();
        for gap in gaps {
            let is_alike = |it: &Gap| {
                it.from <= gap.to
                    && gap.from <= it.to
                    && (&it.kind, &it.cause) == (&gap.kind, &gap.cause)
            };
            match self.0.iter_mut().rfind(|(it, _)| is_alike(it)) {
                Some((known, sites)) => {
                    (known.from, known.to) = (known.from.min(gap.from), known.to.max(gap.to));
                    sites.extend((sites.last() != Some(&name)).then(|| name.clone()));
                }
                None => self.0.push((gap, vec![name.clone()])),
            }
        }
    }
}

/// Without `since`, it reads the whole window of each Site's recycle bin.
pub async fn read(
    undo: &Undo<'_>,
    sites: &[&Site],
    since: Option<Time>,
    purpose: Purpose,
) -> Result<Found, SourceError> {
    let now = undo.now;
    let files =
        (LISTED_FILES / sites.len().max(1)).clamp(LISTED_FILES_OF_SITE.0, LISTED_FILES_OF_SITE.1);
    // The work of other tenants must not push an accident out of the list.
    let is_hurt = |site: &Site| site.serving().is_some_and(|it| it.state.is_trouble());
    let files_of = |site: &Site| if is_hurt(site) { LISTED_FILES_OF_SITE.1 } else { files };
    let mut sites = sites.to_vec();
    sites.sort_by_key(|it| !is_hurt(it));
    let sites = &sites[..];
    let reads = stream::iter(0..sites.len())
        .map(|at| Box::pin(read_site(undo, sites[at], since, purpose, files_of(sites[at]))));
    let mut reads = reads.buffered(MAX_IN_FLIGHT);

    let mut gaps = Gaps::default();
    let mut all = vec![];
    let mut count = 0;
    let mut starts = vec![];
    for &site in sites {
        if count > MAX_EVENTS {
            let cause = format!(
                "only about {MAX_EVENTS} events are read at once; name a Site or choose a later sinceTime (--since)"
            );
            gaps.add(
                site,
                vec![Gap {
                    fault: Fault::TooManyVersions,
                    ..Gap::new(
                        since.unwrap_or(undo.coverage.start_of(&site.spec.policy_ref.name, now)),
                        now,
                        cause,
                    )
                }],
            );
        } else if let Some((start, events, its_gaps)) = reads.next().await.transpose()? {
            starts.push(start);
            count += events.len();
            gaps.add(site, its_gaps);
            all.push((Arc::new(Identity::of(site)), events));
        }
    }

    let last_position =
        all.iter().flat_map(|(_, events)| events).map(|it| it.position).max().unwrap_or(0);
    let earliest = starts.into_iter().min();
    Ok(Found { entries: group(all), gaps, since: earliest, last_position })
}

/// Also returns the start of its period.
async fn read_site(
    undo: &Undo<'_>,
    site: &Site,
    since: Option<Time>,
    purpose: Purpose,
    files: usize,
) -> Result<(Time, Vec<Event>, Vec<Gap>), SourceError> {
    let journals = undo.journals_of(site).await?;
    let own_since = Undo::own_since(site, &journals.0, undo.source.since_time);
    let window = undo.coverage.start_of(&site.spec.policy_ref.name, undo.now);
    let start = since.or(journals.0.inherited_since()).unwrap_or(window).max(own_since);
    // The events before the period decide where its first entries begin.
    let since = start.plus_seconds(-MAX_PAUSE_SECONDS).max(own_since);
    let query = match purpose {
        Purpose::List { until } => {
            Query { last_files: Some((files, until)), ..Query::deletions(since) }
        }
        Purpose::Resolve { until, .. } => Query { until: Some(until), ..Query::deletions(since) },
    };
    let namespaces = site.namespace_names();
    let is_own = |key: &ObjectKey| key.namespace.iter().all(|it| namespaces.contains(it));

    let mut all = Entries::default();
    for events in [Events::Deletions, Events::Changes, Events::Creations] {
        let read = journals
            .0
            .read(&mut Archives::for_timeline(), Query { events, ..query }, &is_own)
            .await;
        let Entries { versions, mut gaps } = read.map_err(|it| store_error(&it))?;
        gaps.retain(|gap| {
            events == Events::Deletions
                || undo.records_changes(site)
                || gap.fault != Fault::Unrecorded
        });
        all.versions.extend(versions);
        all.gaps.extend(gaps);
    }
    all.gaps.extend(
        all.versions.iter().filter(|it| it.starts_pause).map(|it| pause_after(it, undo.ctx.now())),
    );
    let reversals = journals.0.reversals(since, &mut all.gaps).await;
    let hidden = &hidden_by(&reversals.map_err(|it| store_error(&it))?);
    all.gaps.retain(|gap| gap.needs_backup() && gap.to > start);
    all.gaps.iter_mut().for_each(|gap| gap.from = gap.from.max(start));

    let events = match purpose {
        Purpose::List { .. } => {
            let suspects =
                suspects(undo, site, journals, &all.versions).await.map_err(unavailable)?;
            events_of(&all.versions, hidden, |it| suspects.contains(&it.instance.uid))
        }
        Purpose::Resolve { last_position, .. } => {
            all.versions.retain(|it| it.position() <= last_position);
            events_of(&all.versions, hidden, |_| true)
        }
    };
    Ok((start, events, all.gaps))
}

fn pause_after(version: &Version, now: Time) -> Gap {
    let object = ObjectKey { namespace: None, ..version.key.clone() }.displayed();
    let gap = Gap::new(
        version.seen,
        version.seen.plus_seconds(BUSY_SECONDS).min(now),
        format!("{object} changes too often"),
    );
    Gap { object: Some(object), ..gap }
}

/// Returns the UIDs of the deleted objects that an undo would bring back.
async fn suspects(
    undo: &Undo<'_>,
    site: &Site,
    journals: (Journal, Journal),
    versions: &[Version],
) -> crate::cluster::Result<HashSet<String>> {
    let deleted: Vec<_> =
        versions.iter().filter(|it| it.origin == Origin::Deletion).cloned().collect();
    if deleted.iter().all(|it| it.is_prunable) {
        return Ok(HashSet::new());
    }
    let undo = undo.with_disks(Disks::read_beside(undo.ctx, &deleted).await?);
    SiteUndo::new(&undo, site.clone(), journals).suspects(deleted).await
}
