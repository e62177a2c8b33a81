//! The phrases that the terminal and the page share. Every result is printable.

use std::collections::BTreeSet;

use crate::cli::text::printable;
use crate::kinds::format::counted;
use crate::kinds::{
    Time, Timeline, TimelineBackup, TimelineEntry, TimelineGap, TimelineObjects, Undone,
};

pub enum Item<'a> {
    Entry(&'a TimelineEntry),
    Gap(&'a TimelineGap),
    Backup(&'a TimelineBackup),
}

/// Returns everything that has a time, oldest first.
pub fn items(timeline: &Timeline) -> Vec<(Time, Item<'_>)> {
    // The start of a range can be long before the events.
    let entries = timeline
        .entries
        .iter()
        .map(|it| (if it.replayed { it.end_time } else { it.start_time }, Item::Entry(it)));
    let gaps = timeline.gaps.iter().map(|it| (it.start_time, Item::Gap(it)));
    let backups = timeline.backups.iter().map(|it| (it.time, Item::Backup(it)));

    let mut all = Vec::from_iter(entries.chain(gaps).chain(backups));
    all.sort_by_key(|(time, _)| *time);
    all
}

/// For example, `5 Sites: acme, bolt and 3 more`.
pub fn sites(names: &[String], count: i64, limit: usize) -> String {
    let shown = &names[..names.len().min(limit)];
    let more =
        Some(count - shown.len() as i64).filter(|it| *it > 0).map(|it| format!(" and {it} more"));
    printable(&format!(
        "{}: {}{}",
        counted(count, "Site"),
        shown.join(", "),
        more.unwrap_or_default()
    ))
}

/// For example, `changed 2 ConfigMap settings: data.DB_HOST`.
pub fn objects(group: &TimelineObjects) -> String {
    let TimelineObjects { action, kind, count, names, fields, values, truncated } = group;
    let values = String::from_iter(values.iter().map(|it| format!("; {it}")));
    let verb = format!("{action:?}").to_lowercase();
    let fields = if fields.is_empty() { String::new() } else { format!(": {}", fields.join(", ")) };
    printable(&format!(
        "{verb} {count} {kind} {}{fields}{}{values}",
        names.join(", "),
        if *truncated { " (and others)" } else { "" }
    ))
}

pub fn writer(entry: &TimelineEntry) -> String {
    match (&entry.restore, &entry.manager) {
        (Some(restore), _) => printable(&format!("Reprieve (restore/{restore})")),
        (None, Some(manager)) => printable(manager),
        (None, None) => "an unknown client".to_owned(),
    }
}

/// Returns the IDs of the entries that a verdict or an accident names.
pub fn suspected(timeline: &Timeline) -> BTreeSet<&String> {
    let tenants = timeline.health.iter().flat_map(|it| &it.tenants).flat_map(|it| &it.entries);
    tenants.chain(timeline.accidents.iter().flat_map(|it| &it.entries)).collect()
}

pub fn state(entry: &TimelineEntry) -> &'static str {
    match entry.undone {
        Undone::None if entry.ongoing => "not undone, and may not be over",
        Undone::None => "not undone",
        Undone::Partly => "partly undone",
        Undone::Fully => "undone",
    }
}

pub fn backup(backup: &TimelineBackup) -> String {
    printable(&format!(
        "{}, {} files",
        backup.name,
        if backup.has_files { "with" } else { "without" }
    ))
}

pub fn omitted(timeline: &Timeline) -> Option<String> {
    let first = timeline.entries.first().filter(|_| timeline.omitted > 0)?;
    Some(format!(
        "Earlier entries that are not listed: {}. To see them, add --until {}.",
        timeline.omitted, first.start_time
    ))
}

pub fn refusal(entry: &TimelineEntry) -> Option<String> {
    entry.refusal.as_ref().map(|why| printable(&format!("Its undo is refused, because {why}.")))
}
