//! Finds the tenants of an undo that show no symptom, and the work that they have done since its events.

use std::collections::{BTreeSet, HashMap};

use kube::{Api, ResourceExt};

use super::fleet::{Undo, unavailable};
use super::request::Request;
use crate::cluster::by_name;
use crate::cluster::objects::gaps::Fault;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;
use crate::journal::timeline::entries::Entry;
use crate::journal::timeline::event::Event;
use crate::journal::timeline::parts::Part;
use crate::kinds::format::{MAX_NAME_BYTES, displayed, listed};
use crate::kinds::{ChangedValue, Site, TimelineAction};
use crate::restore::job::Unflagged;
use crate::restore::source::selection::SourceError;
use crate::restore::undo::found::{Purpose, read};

const MAX_LINES: usize = 5;
const MAX_NAMED: usize = 3;
const MAX_LINE_BYTES: usize = 300;

/// Takes the names of Sites that were not flagged a moment ago, and returns those that still are not.
pub async fn find(
    undo: &Undo<'_>,
    names: &BTreeSet<String>,
) -> Result<HashMap<String, Unflagged>, SourceError> {
    if names.is_empty() {
        return Ok(HashMap::new());
    }

    // The accident may be younger than the verdict.
    let ctx = undo.ctx;
    ctx.tenants.settled().await;
    let api = Api::<Site>::all(ctx.client.clone());
    let sites = by_name(&api, names, "Sites").await.map_err(unavailable)?;
    let sites = Vec::from_iter(sites.iter().filter(|it| !it.is_flagged()));

    let since = Some(undo.source.since_time);
    let found = Box::pin(read(undo, &sites, since, Purpose::List { until: ctx.now() })).await?;
    let mut parts: HashMap<_, Vec<_>> = HashMap::new();
    for entry in &found.entries {
        entry.parts.iter().for_each(|it| parts.entry(&it.site.name).or_default().push((entry, it)));
    }

    let mut all = HashMap::new();
    for name in sites.iter().map(|it| it.name_any()) {
        let own = parts.get(&name).map_or(&[][..], Vec::as_slice);
        let is_selected = |key: &ObjectKey| undo.is_selected(key);
        all.insert(name, describe(undo.source, is_selected, own));
    }

    let unread = found
        .gaps
        .0
        .iter()
        .filter(|(gap, _)| matches!(gap.fault, Fault::TooManyFiles | Fault::TooManyVersions));
    for name in unread.flat_map(|(_, sites)| sites) {
        let known = all.get_mut(&**name).filter(|it| it.later_work.is_empty());
        known
            .into_iter()
            .for_each(|it| it.later_work.push("more events than can be read".to_owned()));
    }
    Ok(all)
}

/// `parts` are those of one Site, oldest first.
pub fn describe(
    request: &Request,
    is_selected: impl Fn(&ObjectKey) -> bool,
    parts: &[(&Entry, &Part)],
) -> Unflagged {
    let is_undone = |event: &Event| match &request.events {
        Some(events) => events.contains(&event.hash),
        None => {
            request.covers(event.time)
                && (request.changes || event.action == TimelineAction::Deleted)
        }
    };
    let undone = || parts.iter().flat_map(|it| &it.1.events).filter(|it| is_undone(it));
    let start = undone().map(|it| (it.time, it.position)).min().unwrap_or((request.since_time, 0));

    let is_later_work = |it: &&Event| {
        it.is_open() && !it.is_controlled && !is_undone(it) && (it.time, it.position) > start
    };
    let later = parts.iter().rev().filter_map(|(entry, part)| {
        let events = Vec::from_iter(part.events.iter().filter(is_later_work));
        (!events.is_empty()).then(|| describe_work(entry, &events))
    });

    let written = undone().filter(|it| !it.is_undone && !it.is_routine && is_selected(&it.key));
    Unflagged {
        later_work: shortened(later.collect()),
        values: shortened(written.filter_map(|it| describe_undo(request, it)).collect()),
    }
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MAX_LINES {
        let rest = lines.split_off(MAX_LINES - 1).len();
        lines.push(format!("and {rest} more"));
    }
    lines.iter().map(|it| displayed(it, MAX_LINE_BYTES)).collect()
}

fn name_of(key: &ObjectKey) -> String {
    format!("{} {}", key.kind, displayed(&key.name, MAX_NAME_BYTES))
}

fn describe_work(entry: &Entry, events: &[&Event]) -> String {
    let deed = |it: &&Event| format!("{:?} {}", it.action, name_of(&it.key));
    let deeds = Vec::from_iter(BTreeSet::from_iter(events.iter().map(deed)));
    let writer = match entry.writer() {
        Writer::Manager(name) => format!(" by {name}"),
        _ => String::new(),
    };
    format!("{} at {}{writer}: {}", entry.id(), events[0].time, listed(&deeds, MAX_NAMED))
}

/// It has only the values that a timeline may show.
fn describe_undo(request: &Request, event: &Event) -> Option<String> {
    let reversed = |it: &ChangedValue| {
        ChangedValue { field: it.field.clone(), old: it.new.clone(), new: it.old.clone() }
            .to_string()
    };
    let values = Vec::from_iter(event.leaves.iter().flat_map(|it| &it.shown).map(reversed));
    let fields = Vec::from_iter(event.fields.iter().map(|it| it.path.clone()));

    let effect = match event.action {
        TimelineAction::Deleted => "comes back".to_owned(),
        TimelineAction::Added if request.remove_added => "is removed".to_owned(),
        TimelineAction::Added => return None,
        TimelineAction::Changed if values.is_empty() => {
            format!("gets the earlier {}", listed(&fields, MAX_NAMED))
        }
        TimelineAction::Changed => format!("gets {}", listed(&values, MAX_NAMED)),
    };
    Some(format!("{} {effect}", name_of(&event.key)))
}
