//! Renders the timeline for a terminal. It ends with the tenants in trouble, because that is what stays on the screen.

use super::wording::{self, Item};
use crate::cli::text::printable;
use crate::kinds::format::counted;
use crate::kinds::{RestoreStatus, Time, Timeline, TimelineEntry, Undone};
use crate::kubectl::view::reader::Reader;
use crate::kubectl::view::recovery_plan;
use crate::kubectl::view::{screen, tasks, tenants};

const MAX_SITES: usize = 5;
/// The entries get the rest of this many lines, but at least the minimum.
const MAX_LINES: usize = 30;
const MIN_ROWS: usize = 6;
const MAX_VALUES: usize = 2;
const SITES_WIDTH: usize = 16;
const WRITER_WIDTH: usize = 13;

const EMPTY: &str = "The journal has no entry, apart from routine work.\n";

fn title(timeline: &Timeline, status: &RestoreStatus, reader: &Reader) -> String {
    let since = timeline.since_time.map(|it| format!("Timeline since {}\n", reader.time(it)));
    let is_empty = timeline.entries.is_empty() && status.failures.is_empty();
    since.unwrap_or_default() + if is_empty { EMPTY } else { "" }
}

fn verdicts(timeline: &Timeline, reader: &Reader) -> String {
    tenants::render(&timeline.verdicts(), &timeline.accidents, "add -o json", reader)
}

/// Gives each entry one line, and counts those that do not fit.
pub fn render(timeline: &Timeline, status: &RestoreStatus, reader: &Reader) -> String {
    let title = title(timeline, status, reader);
    let remarks = status.failures.iter().chain(&status.notices).take(MAX_SITES).map(|it| {
        let text = format!("{}: {}", it.site, it.in_words());
        screen::wrapped("Note: ", text.trim_start_matches(": "))
    });
    let end = format!("{}\n{}", String::from_iter(remarks), verdicts(timeline, reader));

    // The table has a head and a last line.
    let suspected = wording::suspected(timeline);
    let suspects = timeline.entries.iter().filter(|it| suspected.contains(&it.id));
    let taken = title.lines().count() + end.lines().count() + 2 + suspects.flat_map(values).count();
    let is_suspected =
        |item: &Item<'_>| matches!(item, Item::Entry(it) if suspected.contains(&it.id));
    let items = wording::items(timeline);
    let mut shown = Vec::from_iter((0..items.len()).rev());
    shown.sort_by_key(|at| !is_suspected(&items[*at].1));
    shown.truncate(MAX_LINES.saturating_sub(taken).max(MIN_ROWS));
    shown.sort_unstable();

    let shown = shown.iter().map(|at| &items[*at]);
    let listed = shown.clone().filter(|it| matches!(it.1, Item::Entry(_))).count();
    let mut rows = vec![];
    for (time, item) in shown {
        rows.push(row(*time, item, is_suspected(item), reader));
        if let Item::Entry(entry) = item
            && is_suspected(item)
        {
            rows.extend(values(entry).map(|it| [vec![String::new(); 4], vec![it]].concat()));
        }
    }
    let mut text = title;
    if !rows.is_empty() {
        let time = format!("TIME ({})", reader.zone_name());
        text += &screen::table(reader, &["ID", &time, "SITES", "BY", "WHAT"], rows);
        text += &last_line(timeline, listed, !suspected.is_empty());
    }
    (text + &end).trim_end().to_owned() + "\n"
}

fn last_line(timeline: &Timeline, listed: usize, has_suspects: bool) -> String {
    let hidden = timeline.omitted + (timeline.entries.len() - listed) as i64;
    let others = (hidden > 0).then(|| format!("{} and ", counted(hidden, "older entry")));
    format!(
        "{}For {}each entry's undo command, add -o wide.\n",
        if has_suspects { "! marks a suspect. " } else { "" },
        others.unwrap_or_default()
    )
}

fn row(time: Time, item: &Item<'_>, is_suspected: bool, reader: &Reader) -> Vec<String> {
    let sites = |all: &[String], count: i64| screen::names(all, count as usize, SITES_WIDTH);
    let [id, sites, writer, what] = match item {
        Item::Entry(it) => [
            format!("{}{}", it.id, if is_suspected { " !" } else { "" }),
            sites(&it.sites, it.site_count),
            screen::cut(it.manager.as_deref().unwrap_or("-"), WRITER_WIDTH),
            summary(it),
        ],
        Item::Backup(it) => ["backup".into(), String::new(), String::new(), wording::backup(it)],
        Item::Gap(it) => [
            "gap".into(),
            sites(&it.sites, it.site_count),
            String::new(),
            format!("events may be missing: {}", it.cause),
        ],
    };
    vec![id, reader.short_time(time), sites, writer, what]
}

/// Returns the lines below a suspect.
fn values(entry: &TimelineEntry) -> impl Iterator<Item = String> {
    let all = entry.objects.iter().flat_map(|it| &it.values);
    all.take(MAX_VALUES).map(|it| format!("  {it}"))
}

/// For example, `changed ConfigMap settings; added 2 Deployments`.
fn summary(entry: &TimelineEntry) -> String {
    let actions = entry.objects.chunk_by(|a, b| a.action == b.action).map(|alike| {
        let each = alike.iter().map(|it| tasks::objects(&it.kind, &it.names, it.count));
        let verb = format!("{:?}", alike[0].action).to_lowercase();
        format!("{verb} {}", Vec::from_iter(each).join(", "))
    });
    let state = match entry.undone {
        Undone::Fully => "(undone) ",
        _ if entry.ongoing => "(ongoing) ",
        _ => "",
    };
    format!("{state}{}", Vec::from_iter(actions).join("; "))
}

/// Lists every entry with its objects, fields and command.
pub fn render_wide(timeline: &Timeline, status: &RestoreStatus, reader: &Reader) -> String {
    let mut text = title(timeline, status, reader);
    text.extend(wording::omitted(timeline).map(|it| it + "\n"));

    for (time, item) in wording::items(timeline) {
        let time = reader.exact_time(time);
        text += &match item {
            Item::Entry(it) => entry(it, reader),
            Item::Backup(it) => format!("\nbackup    {time}  {}\n", wording::backup(it)),
            Item::Gap(it) => format!(
                "\ngap       {time} to {}, in {}\n  Events may be missing, because {}.\n",
                reader.exact_time(it.end_time),
                wording::sites(&it.sites, it.site_count, MAX_SITES),
                printable(&it.cause),
            ),
        };
    }
    format!("{text}\n{}{}", recovery_plan::entries(status), verdicts(timeline, reader))
        .trim_end()
        .to_owned()
        + "\n"
}

fn entry(entry: &TimelineEntry, reader: &Reader) -> String {
    let [start, end] = [entry.start_time, entry.end_time].map(|it| reader.exact_time(it));
    let time = match entry.replayed {
        true => format!("between {start} and {end}"),
        false if start == end => start,
        false => format!("{start} to {end}"),
    };

    let mut text = format!(
        "\n{}  {time}, in {}\n",
        entry.id,
        wording::sites(&entry.sites, entry.site_count, MAX_SITES)
    );
    text.extend(entry.objects.iter().map(|it| format!("  {}\n", wording::objects(it))));
    text += &format!("  by {}; {}\n", wording::writer(entry), wording::state(entry));
    text.extend((entry.undone != Undone::Fully).then(|| {
        format!("  {}\n", wording::refusal(entry).unwrap_or_else(|| printable(&entry.command)))
    }));
    text
}
