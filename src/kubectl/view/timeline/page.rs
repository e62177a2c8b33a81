//! Renders the timeline as one HTML page, which has no script and loads nothing.

use std::collections::BTreeMap;

use minijinja::Environment;
use minijinja::value::Serde;
use serde::Serialize;
use serde_json::json;

use super::axis::Axis;
use super::wording::{self, Item};
use crate::cli::text::printable;
use crate::kinds::{
    FleetHealth, HealthState, RestoreStatus, Time, Timeline, TimelineAction, TimelineEntry,
    TimelineOutage, Undone, names,
};
use crate::kubectl::view::{screen, tenants};

/// With more Sites, those with the same entries and the same state share a row.
const MAX_SINGLE_ROWS: usize = 30;
/// Marks that are closer than this many pixels get different lanes, as long as there is one.
const MARK_WIDTH: i64 = 30;
const MAX_LANES: usize = 4;
const MIN_BAR_WIDTH: i64 = 3;
const NAMES_WIDTH: usize = 60;
/// No Site has such a name.
const GAPS: &str = "(gaps)";
const BACKUPS: &str = "(backups)";

#[derive(Default, Serialize)]
struct Mark {
    id: String,
    /// Its middle on the axis.
    left: i64,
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
    /// The position of each of its marks, with its lane.
    marks: Vec<(usize, usize)>,
    lanes: usize,
    outages: Vec<Bar>,
}

#[derive(Serialize)]
struct Bar {
    left: i64,
    width: i64,
    title: String,
}

/// Returns the page. `status` supplies the failures and notices.
pub fn render(timeline: &Timeline, status: &RestoreStatus, now: Time) -> String {
    let items = wording::items(timeline);
    let suspected = wording::suspected(timeline);
    let is_suspect =
        |item: &Item<'_>| matches!(item, Item::Entry(it) if suspected.contains(&it.id));
    let outages = || timeline.outages.iter();
    let first = items.iter().map(|it| it.0).chain(outages().map(|it| it.start_time)).min();
    let suspects = items.iter().filter(|it| is_suspect(&it.1)).map(|it| it.0);
    let open = outages().filter(|it| it.end_time.is_none()).map(|it| it.start_time);
    let axis = Axis::new(first, suspects.chain(open).min(), now);

    let mut marks = vec![];
    for (index, (time, item)) in items.iter().enumerate() {
        let is_suspected = is_suspect(item);
        marks.push(Mark { left: axis.left(*time), is_suspected, ..mark(index, item) });
    }

    let health = timeline.verdicts();
    let tasks = tenants::tasks(&health, &timeline.accidents).into_iter().map(|it| {
        let sites = screen::names(&it.sites, it.count, NAMES_WIDTH);
        [sites, printable(&it.text), printable(&it.commands.concat())]
    });
    let causes = tenants::groups(&health, in_utc).into_iter().map(|it| {
        [
            screen::names(&it.sites, it.count, NAMES_WIDTH),
            it.cells[0].clone(),
            it.cells[1].clone(),
            printable(&it.cells[2]),
        ]
    });
    let messages = status
        .failures
        .iter()
        .chain(&status.notices)
        .map(|it| printable(format!("{} {}", it.site, it.message).trim()));
    let context = json!({
        "style": include_str!("page.css"),
        "since": timeline.since_time.map(in_utc),
        "now": in_utc(now),
        "summary": tenants::summary(&health),
        "tasks": Vec::from_iter(tasks),
        "causes": Vec::from_iter(causes),
        "notes": Vec::from_iter(wording::omitted(timeline).into_iter().chain(messages)),
        "rows": rows(&health, &items, &timeline.outages, &axis, now),
        "width": axis.width(),
        "ticks": axis.ticks(),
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

/// Gives each mark of a row the first lane in which it covers no other. A suspect is drawn on top anyway.
fn lanes(lefts: impl Iterator<Item = i64>) -> Vec<usize> {
    let mut free = [i64::MIN; MAX_LANES];
    let place = |left: i64| {
        let oldest = (0..MAX_LANES).min_by_key(|it| free[*it]).unwrap_or(0);
        let lane = free.iter().position(|it| *it <= left).unwrap_or(oldest);
        free[lane] = left + MARK_WIDTH;
        lane
    };
    lefts.map(place).collect()
}

fn bar(outage: &TimelineOutage, axis: &Axis, now: Time) -> Bar {
    let end = outage.end_time.unwrap_or(now);
    let left = axis.left(outage.start_time);
    Bar {
        left,
        width: (axis.left(end) - left).max(MIN_BAR_WIDTH),
        title: format!("Down {}: {}", period(outage.start_time, end), printable(&outage.cause)),
    }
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
        sign: if class == "gap" { "?" } else { "•" }.to_owned(),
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
                format!("Events may be missing, because {}.", printable(&it.cause)),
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
fn rows(
    health: &FleetHealth,
    items: &[(Time, Item<'_>)],
    outages: &[TimelineOutage],
    axis: &Axis,
    now: Time,
) -> Vec<Row> {
    let unmarked = || (HealthState::Serving, vec![]);
    let mut sites: BTreeMap<&str, (HealthState, Vec<usize>)> =
        health.in_trouble().map(|it| (&*it.site, (it.state, vec![]))).collect();
    for (index, (_, item)) in items.iter().enumerate() {
        for name in row_names(item) {
            sites.entry(name).or_insert_with(unmarked).1.push(index);
        }
    }
    let mut bars: BTreeMap<&str, Vec<Bar>> = BTreeMap::new();
    for outage in outages {
        sites.entry(&outage.site).or_insert_with(unmarked);
        bars.entry(&outage.site).or_default().push(bar(outage, axis, now));
    }

    // Outages that begin and end within the width of a mark look the same.
    let are_few = sites.len() <= MAX_SINGLE_ROWS;
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, history) in sites {
        let own = bars.get(name).into_iter().flatten();
        let shape = Vec::from_iter(own.map(|it| [it.left, it.width].map(|px| px / MARK_WIDTH)));
        alike.entry((history, shape, are_few.then_some(name))).or_default().push(name);
    }
    let mut alike = Vec::from_iter(
        alike.into_iter().map(|(((state, marks), ..), names)| (state, names, marks)),
    );
    alike.sort();

    let row = |(state, names, marks): (HealthState, Vec<&str>, Vec<usize>)| {
        let lanes = lanes(marks.iter().map(|it| axis.left(items[*it].0)));
        Row {
            state: state.is_trouble().then(|| tenants::word(state)),
            outages: bars.remove(names[0]).unwrap_or_default(),
            names: names.into_iter().map(printable).collect(),
            lanes: lanes.iter().max().map_or(1, |it| it + 1),
            marks: marks.into_iter().zip(lanes).collect(),
        }
    };
    alike.into_iter().map(row).collect()
}
