//! Renders the timeline as one HTML page, which has no script and loads nothing.
//!
//! Each entry has its own column, because entries that are seconds apart would overlap on the scale of a week.

use std::collections::BTreeMap;

use minijinja::Environment;
use minijinja::value::Serde;
use serde::Serialize;
use serde_json::json;

use super::wording::{self, Item};
use crate::cli::text::printable;
use crate::kinds::format::counted;
use crate::kinds::{RestoreStatus, Time, Timeline, TimelineAction, TimelineEntry, Undone, names};
use crate::kubectl::view::advice::with_flags;

/// With more Sites, those with the same entries and the same state share a row.
const MAX_SINGLE_ROWS: usize = 30;

#[derive(Default, Serialize)]
struct Column {
    id: String,
    day: String,
    clock: String,
    class: &'static str,
    sign: String,
    is_undone: bool,
    is_entry: bool,
    title: String,
    lines: Vec<String>,
    facts: Vec<(&'static str, String)>,
    command: String,
}

#[derive(Serialize)]
struct Row {
    names: Vec<String>,
    is_down: bool,
    columns: Vec<usize>,
}

/// Returns the page. `status` supplies the failures and notices.
pub fn render(timeline: &Timeline, status: &RestoreStatus, now: Time) -> String {
    let items = wording::items(timeline);
    let mut columns = vec![];
    for (index, (time, item)) in items.iter().enumerate() {
        let day = time.utc().format("%a %-d %b").to_string();
        let clock = time.utc().format("%T").to_string();
        columns.push(Column { day, clock, ..column(index, item) });
    }

    let messages = status
        .failures
        .iter()
        .chain(&status.notices)
        .map(|it| printable(format!("{} {}", it.site, with_flags(&it.message)).trim()));
    let down = timeline
        .down
        .iter()
        .map(|it| [&it.site, &it.message, it.advice.as_deref().unwrap_or_default()].map(printable));
    let context = json!({
        "style": include_str!("page.css"),
        "since": timeline.since_time.map(in_utc),
        "now": in_utc(now),
        "down_count": (timeline.down_count > 0).then(|| counted(timeline.down_count, "Site")),
        "down": Vec::from_iter(down),
        "notes": Vec::from_iter(wording::omitted(timeline).into_iter().chain(messages)),
        "rows": rows(timeline, &items),
        "columns": columns,
    });

    // The suffix `.html` turns on automatic escaping.
    let rendered =
        Environment::new().render_named_str("page.html", include_str!("page.html"), Serde(context));
    rendered.expect("the template is valid, and the context has its variables")
}

fn in_utc(time: Time) -> String {
    time.utc().format("%F %T UTC").to_string()
}

fn period(start: Time, end: Time) -> String {
    if start == end { in_utc(start) } else { format!("{} to {}", in_utc(start), in_utc(end)) }
}

fn column(index: usize, item: &Item<'_>) -> Column {
    let other = |class: &'static str, title: &str, line: String, facts| Column {
        id: format!("{class}-{index}"),
        sign: class.to_owned(),
        title: title.to_owned(),
        lines: vec![line],
        class,
        facts,
        ..Column::default()
    };
    match item {
        Item::Entry(entry) => of_entry(entry),
        Item::Backup(it) => {
            other("backup", "Backup", wording::backup(it), vec![("Time", in_utc(it.time))])
        }
        Item::Gap(it) => {
            let facts = vec![
                ("Time", period(it.start_time, it.end_time)),
                ("In", wording::sites(&it.sites, it.site_count, usize::MAX)),
            ];
            other(
                "gap",
                "Gap",
                format!("Events may be missing, because {}.", printable(&with_flags(&it.cause))),
                facts,
            )
        }
    }
}

fn of_entry(entry: &TimelineEntry) -> Column {
    let marks = [
        (TimelineAction::Deleted, "deleted", "−"),
        (TimelineAction::Changed, "changed", "~"),
        (TimelineAction::Added, "added", "+"),
    ];
    let marks = Vec::from_iter(
        marks.iter().filter(|(action, ..)| entry.objects.iter().any(|it| it.action == *action)),
    );
    let is_own = entry.manager.as_deref() == Some(names::FIELD_MANAGER);
    Column {
        id: entry.id.clone(),
        class: marks.first().filter(|_| !is_own).map_or("own", |(_, class, _)| class),
        sign: if is_own {
            "↺".to_owned()
        } else {
            marks.iter().map(|(.., sign)| *sign).collect()
        },
        is_undone: entry.undone == Undone::Fully,
        is_entry: true,
        title: format!("Entry {}", entry.id),
        lines: entry.objects.iter().map(wording::objects).chain(wording::refusal(entry)).collect(),
        facts: vec![
            (
                if entry.replayed { "Within" } else { "Time" },
                period(entry.start_time, entry.end_time),
            ),
            ("By", wording::writer(entry)),
            ("State", wording::state(entry)),
            ("In", wording::sites(&entry.sites, entry.site_count, usize::MAX)),
        ],
        command: if entry.refusal.is_some() { String::new() } else { printable(&entry.command) },
        ..Column::default()
    }
}

/// The Sites that are down come first.
fn rows(timeline: &Timeline, items: &[(Time, Item<'_>)]) -> Vec<Row> {
    let mut sites: BTreeMap<_, (bool, Vec<usize>)> =
        timeline.down.iter().map(|it| (&it.site, (true, vec![]))).collect();
    for (index, (_, item)) in items.iter().enumerate() {
        if let Item::Entry(entry) = item {
            entry.sites.iter().for_each(|name| sites.entry(name).or_default().1.push(index));
        }
    }

    let are_few = sites.len() <= MAX_SINGLE_ROWS;
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, history) in sites {
        alike.entry((history, are_few.then_some(name))).or_default().push(printable(name));
    }
    let mut rows = Vec::from_iter(alike.into_iter().map(|(((is_down, columns), _), names)| Row {
        names,
        is_down,
        columns,
    }));
    rows.sort_by(|a, b| (!a.is_down, &a.names).cmp(&(!b.is_down, &b.names)));
    rows
}
