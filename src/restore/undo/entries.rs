//! Finds the events of the entries that an undo names.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::json;

use crate::cluster::Context;
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::journal::timeline::entries::{Entry, find};
use crate::journal::timeline::parts::{MAX_PAUSE_SECONDS, Part};
use crate::kinds::format::listed;
use crate::kinds::{
    EntryId, Reason, RestoreFailure, Site, Time, Timeline, TimelineAction, UndoSource,
};
use crate::restore::job::failure;
use crate::restore::source::selection::{Choice, SourceError};
use crate::restore::undo::fleet::{Undo, find_sites};
use crate::restore::undo::found::{Found, Purpose, read};
use crate::restore::undo::request::Request;
use crate::store::Store;

/// A gap this close to an entry may hide a part of it.
const GAP_SECONDS: i64 = 2;
/// Another entry this close may belong to the same accident.
const NEIGHBOUR_SECONDS: i64 = 120;
const MAX_NAMED: usize = 5;

struct Search<'a> {
    undo: &'a Undo<'a>,
    source: &'a UndoSource,
    missing: BTreeSet<EntryId>,
    /// The end of the journal when the confirmed plan was made.
    confirmed_position: u64,
    last_position: u64,
    events: BTreeSet<u64>,
    times: BTreeSet<Time>,
    site_ids: BTreeSet<String>,
    /// The other entries, by the hashes of their events.
    neighbours: HashMap<u64, EntryId>,
    choice: Choice,
}

fn refused(why: String) -> SourceError {
    SourceError::Refused(Reason::NothingToRestore, why)
}

/// The choice has only failures, notices and the token that confirms these events.
pub async fn resolve(
    ctx: &Context,
    store: &Store,
    source: &UndoSource,
    ids: &[String],
) -> Result<(Request, Choice), SourceError> {
    let everything = Request::for_timeline(None);
    let undo = Undo::for_timeline(ctx, store, &everything).await?;
    let confirmed = source.confirm.as_ref().and_then(|it| it.split('-').next()?.parse().ok());
    let mut search = Search {
        undo: &undo,
        source,
        missing: ids.iter().map(|it| it.parse()).collect::<Result<_, _>>().map_err(refused)?,
        confirmed_position: confirmed.unwrap_or(u64::MAX),
        last_position: 0,
        events: BTreeSet::new(),
        times: BTreeSet::new(),
        site_ids: BTreeSet::new(),
        neighbours: HashMap::new(),
        choice: Choice::default(),
    };

    // Other Sites can connect two parts of an entry, so only a single Site is read alone.
    if let Some(site @ [_]) = source.ids.as_deref() {
        search.among(&find_sites(ctx, Some(site)).await?).await?;
    }
    if !search.missing.is_empty() {
        search.among(&find_sites(ctx, None).await?).await?;
    }
    search.finish()
}

impl Search<'_> {
    async fn among(&mut self, sites: &[Site]) -> Result<(), SourceError> {
        let now = self.undo.ctx.now();
        let mut by_period: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.missing.iter().for_each(|id| by_period.entry(id.period(now)).or_default().push(*id));

        for ((start, end), ids) in by_period {
            let found = self.read_whole(sites, &ids, start, end).await?;
            self.last_position = self.last_position.max(found.last_position);
            for id in ids {
                let Some(entry) = find(&found.entries, id) else { continue };
                self.missing.remove(&id);
                self.add(id, entry, &found);
            }
        }
        Ok(())
    }

    /// Reads on until these entries have ended.
    async fn read_whole(
        &self,
        sites: &[Site],
        ids: &[EntryId],
        start: Time,
        mut end: Time,
    ) -> Result<Found, SourceError> {
        let sites = Vec::from_iter(sites);
        loop {
            let until = end.plus_seconds(MAX_PAUSE_SECONDS);
            let purpose = Purpose::Resolve { until, last_position: self.confirmed_position };
            let is_last = until >= self.undo.ctx.now();
            let found = read(self.undo, &sites, Some(start), purpose).await?;
            if is_last
                || ids.iter().filter_map(|id| find(&found.entries, *id)).all(|it| it.end() <= end)
            {
                return Ok(found);
            }
            end = end.plus_seconds(end.seconds_since(start));
        }
    }

    fn add(&mut self, id: EntryId, entry: &Entry, found: &Found) {
        let is_named = |part: &&Part| self.source.ids.iter().all(|ids| ids.contains(&part.site.id));
        let parts = Vec::from_iter(entry.parts.iter().filter(is_named));
        for event in parts.iter().flat_map(|it| &it.events) {
            self.events.insert(event.hash);
            self.times.extend(event.earliest.into_iter().chain([event.time]));
        }
        self.site_ids.extend(parts.iter().map(|it| it.site.id.clone()));

        let keys: HashSet<_> = entry.events().map(|it| &it.key).collect();
        let (start, end) = (entry.start(), entry.end());
        let distance = |from: Time, to: Time| start.seconds_since(to).max(from.seconds_since(end));
        for other in found.entries.iter().filter(|it| {
            !it.writer().is_reprieve() && distance(it.start(), it.end()) <= NEIGHBOUR_SECONDS
        }) {
            let events = other
                .parts
                .iter()
                .filter(|it| self.site_ids.contains(&it.site.id))
                .flat_map(|it| &it.events);
            let open = events.filter(|it| {
                !it.is_undone
                    && !it.is_routine
                    && (it.action != TimelineAction::Added
                        || it.time >= start && keys.contains(&it.key))
            });
            self.neighbours.extend(open.map(|it| (it.hash, other.id())));
        }

        let near = found.gaps.0.iter().filter(|(gap, _)| distance(gap.from, gap.to) <= GAP_SECONDS);
        let mut causes = BTreeSet::new();
        for (gap, sites) in near {
            let mut inside = parts
                .iter()
                .filter(|part| sites.iter().any(|it| **it == part.site.name))
                .peekable();
            if gap.object.is_some() && inside.peek().is_none() {
                continue;
            }
            let is_certain =
                gap.fault != Fault::Unrecorded || inside.any(|part| follows(part, gap));
            let list =
                if is_certain { &mut self.choice.failures } else { &mut self.choice.notices };
            list.extend(
                causes.insert((is_certain, &gap.cause)).then(|| incomplete(id, gap, sites)),
            );
        }
    }

    fn finish(mut self) -> Result<(Request, Choice), SourceError> {
        if let Some(id) = self.missing.first() {
            return Err(refused(format!(
                "the journal has no entry {id}. It may have left the recycle bin's window, or its first Site may be gone. Run `{}`",
                Timeline::COMMAND
            )));
        }
        let Some((since_time, until_time)) =
            self.times.first().copied().zip(self.times.last().copied())
        else {
            return Err(refused(format!(
                "these entries have no event in the named Sites. Run `{}`",
                Timeline::COMMAND
            )));
        };

        let digest = object_digest(&json!(self.events));
        let digest = &digest[digest.len() - 12..];
        if self.source.confirm.as_ref().is_some_and(|it| !it.ends_with(digest)) {
            return Err(refused("the entries have other events than the confirmed plan, so nothing was changed. Review the plan again".to_owned()));
        }
        self.choice.confirm = Some(format!("{}-{digest}", self.last_position));

        self.neighbours.retain(|event, _| !self.events.contains(event));
        if !self.neighbours.is_empty() {
            let ids: BTreeSet<_> = self.neighbours.values().map(EntryId::to_string).collect();
            let ids = listed(&Vec::from_iter(ids), MAX_NAMED);
            let why = format!(
                "these Sites have other entries from about the same time, which stay: {ids}"
            );
            self.choice.notices.push(failure("", None, Reason::Excluded, why));
        }

        let request = Request {
            since_time,
            until_time: Some(until_time),
            ids: Some(self.site_ids.into_iter().collect()),
            changes: true,
            neighbours: self.neighbours,
            events: Some(self.events.into_iter().collect()),
            ..Request::of(self.source)
        };
        Ok((request, self.choice))
    }
}

/// Whether a part has an event that the gap could have hidden too. A gap begins at the last event
/// that was seen, so that one proves nothing.
fn follows(part: &Part, gap: &Gap) -> bool {
    part.events.iter().any(|it| {
        gap.concerns(&it.key)
            && it.time.seconds_since(gap.to) <= GAP_SECONDS
            && (gap.from < it.time || gap.site.is_some())
    })
}

fn incomplete(id: EntryId, gap: &Gap, sites: &[std::sync::Arc<str>]) -> RestoreFailure {
    let Gap { from, to, cause, .. } = gap;
    let why = format!(
        "entry {id} may lack events between {from} and {to} in {}, because {cause}. To see what backups have for that time, run `{} --until {to} --dry-run`",
        listed(&Vec::from_iter(sites.iter().map(ToString::to_string)), MAX_NAMED),
        format_args!("kubectl reprieve undo --since {from}"),
    );
    failure("", None, Reason::JournalGap, why)
}
