//! Renders the timeline for a terminal, where the newest entry comes last.

use super::wording::{self, Item};
use crate::cli::text::printable;
use crate::kinds::{RestoreStatus, Timeline, TimelineEntry, Undone};
use crate::kubectl::view::advice::with_flags;
use crate::kubectl::view::reader::Reader;
use crate::kubectl::view::undo::notices;

const MAX_SITES: usize = 5;
const MAX_OUTAGES: usize = 10;

pub fn render(timeline: &Timeline, status: &RestoreStatus, reader: &Reader) -> String {
    let mut text = timeline
        .since_time
        .map(|it| format!("Timeline since {}\n", reader.time(it)))
        .unwrap_or_default();
    text.extend(wording::omitted(timeline).map(|it| it + "\n"));
    if timeline.entries.is_empty() && status.failures.is_empty() {
        text += "The journal has no entry, apart from routine work.\n";
    }

    for (time, item) in wording::items(timeline) {
        let time = reader.exact_time(time);
        text += &match item {
            Item::Entry(it) => entry(it, reader),
            Item::Backup(it) => format!("\nbackup    {time}  {}\n", wording::backup(it)),
            Item::Gap(it) => format!(
                "\ngap       {time} to {}, in {}\n  Events may be missing, because {}.\n",
                reader.exact_time(it.end_time),
                wording::sites(&it.sites, it.site_count, MAX_SITES),
                printable(&with_flags(&it.cause)),
            ),
        };
    }
    format!("{text}\n{}{}", notices(status), outages(timeline, reader)).trim_end().to_owned() + "\n"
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

/// Names the Sites that are down, each with its last entry and the next step.
fn outages(timeline: &Timeline, reader: &Reader) -> String {
    let mut text = String::new();
    for outage in timeline.down.iter().take(MAX_OUTAGES) {
        text += &format!("! {} is down: {}\n", outage.site, printable(&outage.message));
        if let Some(last) =
            timeline.entries.iter().find(|it| Some(&it.id) == outage.last_entry.as_ref())
        {
            let objects = crate::kinds::format::listed(
                &Vec::from_iter(last.objects.iter().map(wording::objects)),
                3,
            );
            text += &format!(
                "  Its last entry is {}, from {}: {} {objects}\n",
                last.id,
                reader.exact_time(last.end_time),
                wording::writer(last)
            );
        }
        text.extend(outage.advice.iter().map(|it| format!("  {}\n", printable(it))));
    }

    if let Some(rest) = timeline.down.get(MAX_OUTAGES..).filter(|it| !it.is_empty()) {
        let names = Vec::from_iter(rest.iter().map(|it| it.site.clone()));
        text += &format!(
            "! Also down: {}\n",
            wording::sites(&names, timeline.down_count - MAX_OUTAGES as i64, 20)
        );
    }
    text
}

/// For `status` and `explain`.
pub fn checked_outages(found: &Result<Timeline, String>, reader: &Reader) -> String {
    match found {
        Ok(timeline) if timeline.down.is_empty() => String::new(),
        Ok(timeline) => format!(
            "{}To undo an entry in all its Sites, see `{}`.\n",
            outages(timeline, reader),
            Timeline::COMMAND
        ),
        Err(why) => format!("Tenants were not checked for outages: {}.\n", printable(why)),
    }
}
