//! Renders the timeline as one HTML page, which has no script and loads nothing.
//!
//! Only the order within a row is true to time. Entries of different Sites share a column, so that the newest ones of every
//! Site are on the first screen.

use std::collections::{BTreeMap, HashMap};

use minijinja::Environment;
use minijinja::value::Serde;
use serde::Serialize;
use serde_json::json;

use super::wording::{self, Item};
use crate::cli::text::printable;
use crate::kinds::{
    FleetHealth, HealthState, RestoreStatus, Time, Timeline, TimelineAction, TimelineEntry, Undone,
    names,
};
use crate::kubectl::view::advice::with_flags;
use crate::kubectl::view::{screen, tenants};

/// With more Sites, those with the same entries and the same state share a row.
const MAX_SINGLE_ROWS: usize = 30;
const NAMES_WIDTH: usize = 60;
/// No Site has such a name.
const GAPS: &str = "(gaps)";
const BACKUPS: &str = "(backups)";

#[derive(Default, Serialize)]
struct Mark {
    id: String,
    /// Counted from the newest.
    column: usize,
    time: String,
    class: &'static str,
    sign: String,
    is_undone: bool,
    is_suspected: bool,
    title: String,
    lines: Vec<String>,
    facts: Vec<(&'static str, String)>,
    command: String,
}

#[derive(Serialize)]
struct Row {
    names: Vec<String>,
    /// Set for tenants in trouble.
    state: Option<&'static str>,
    /// The positions of its marks.
    marks: Vec<usize>,
}

/// Returns the page. `status` supplies the failures and notices.
pub fn render(timeline: &Timeline, status: &RestoreStatus, now: Time) -> String {
    let items = wording::items(timeline);
    let columns = columns(&items);
    let suspected = wording::suspected(timeline);
    let mut marks = vec![];
    for (index, (time, item)) in items.iter().enumerate() {
        let is_today = time.utc().date_naive() == now.utc().date_naive();
        let time = time.utc().format(if is_today { "%H:%M" } else { "%-d %b" }).to_string();
        let mark = mark(index, item);
        let is_suspected = suspected.contains(&mark.id);
        marks.push(Mark { column: columns[index], time, is_suspected, ..mark });
    }

    let health = timeline.verdicts();
    let tasks = tenants::tasks(&health, &timeline.accidents).into_iter().map(|it| {
        let sites = screen::names(&it.sites, it.count, NAMES_WIDTH);
        [sites, printable(&it.text), printable(&it.commands.concat())]
    });
    let causes = tenants::groups(&health).into_iter().map(|it| {
        [
            screen::names(&it.sites, it.count, NAMES_WIDTH),
            it.cells[0].clone(),
            printable(&it.cells[1]),
        ]
    });
    let messages = status
        .failures
        .iter()
        .chain(&status.notices)
        .map(|it| printable(format!("{} {}", it.site, with_flags(&it.message)).trim()));
    let context = json!({
        "style": include_str!("page.css"),
        "since": timeline.since_time.map(in_utc),
        "now": in_utc(now),
        "summary": tenants::summary(&health),
        "tasks": Vec::from_iter(tasks),
        "causes": Vec::from_iter(causes),
        "notes": Vec::from_iter(wording::omitted(timeline).into_iter().chain(messages)),
        "rows": rows(&health, &items),
        "columns": columns.iter().max().map_or(1, |it| it + 1),
        "marks": marks,
    });

    // The suffix `.html` turns on automatic escaping.
    let rendered =
        Environment::new().render_named_str("page.html", include_str!("page.html"), Serde(context));
    rendered.expect("the template is valid, and the context has its variables")
}

fn row_names<'a>(item: &Item<'a>) -> Vec<&'a str> {
    match item {
        Item::Entry(it) => it.sites.iter().map(String::as_str).collect(),
        Item::Gap(_) => vec![GAPS],
        Item::Backup(_) => vec![BACKUPS],
    }
}

/// Gives each item the newest column that is free in all its rows.
fn columns(items: &[(Time, Item<'_>)]) -> Vec<usize> {
    let mut free: HashMap<&str, usize> = HashMap::new();
    let mut all = vec![];
    for (_, item) in items.iter().rev() {
        let rows = row_names(item);
        let column = rows.iter().filter_map(|it| free.get(it)).copied().max().unwrap_or(0);
        free.extend(rows.into_iter().map(|it| (it, column + 1)));
        all.push(column);
    }
    all.reverse();
    all
}

fn in_utc(time: Time) -> String {
    time.utc().format("%F %T UTC").to_string()
}

fn period(start: Time, end: Time) -> String {
    if start == end { in_utc(start) } else { format!("{} to {}", in_utc(start), in_utc(end)) }
}

fn mark(index: usize, item: &Item<'_>) -> Mark {
    let other = |class: &'static str, title: &str, line: String, facts| Mark {
        id: format!("{class}-{index}"),
        title: title.to_owned(),
        lines: vec![line],
        class,
        facts,
        ..Mark::default()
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

fn of_entry(entry: &TimelineEntry) -> Mark {
    let signs = [
        (TimelineAction::Deleted, "deleted", "−"),
        (TimelineAction::Changed, "changed", "~"),
        (TimelineAction::Added, "added", "+"),
    ];
    let signs = Vec::from_iter(
        signs.iter().filter(|(action, ..)| entry.objects.iter().any(|it| it.action == *action)),
    );
    let is_own = entry.manager.as_deref() == Some(names::FIELD_MANAGER);
    Mark {
        id: entry.id.clone(),
        class: signs.first().filter(|_| !is_own).map_or("own", |(_, class, _)| class),
        sign: if is_own {
            "↺".to_owned()
        } else {
            signs.iter().map(|(.., sign)| *sign).collect()
        },
        is_undone: entry.undone == Undone::Fully,
        title: format!("Entry {}", entry.id),
        lines: entry.objects.iter().map(wording::objects).chain(wording::refusal(entry)).collect(),
        facts: vec![
            (
                if entry.replayed { "Within" } else { "Time" },
                period(entry.start_time, entry.end_time),
            ),
            ("By", wording::writer(entry)),
            ("State", wording::state(entry).to_owned()),
            ("In", wording::sites(&entry.sites, entry.site_count, usize::MAX)),
        ],
        command: if entry.refusal.is_some() { String::new() } else { printable(&entry.command) },
        ..Mark::default()
    }
}

/// The tenants in trouble come first.
fn rows(health: &FleetHealth, items: &[(Time, Item<'_>)]) -> Vec<Row> {
    let mut sites: BTreeMap<&str, (HealthState, Vec<usize>)> =
        health.in_trouble().map(|it| (&*it.site, (it.state, vec![]))).collect();
    for (index, (_, item)) in items.iter().enumerate() {
        for name in row_names(item) {
            sites.entry(name).or_insert((HealthState::Serving, vec![])).1.push(index);
        }
    }

    let are_few = sites.len() <= MAX_SINGLE_ROWS;
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, history) in sites {
        alike.entry((history, are_few.then_some(name))).or_default().push(printable(name));
    }
    let mut alike =
        Vec::from_iter(alike.into_iter().map(|(((state, marks), _), names)| (state, names, marks)));
    alike.sort();

    let row = |(state, names, marks): (HealthState, _, _)| Row {
        state: state.is_trouble().then(|| tenants::word(state)),
        names,
        marks,
    };
    alike.into_iter().map(row).collect()
}
