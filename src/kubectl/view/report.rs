//! Renders the report of a dry run: a diff or a list of backups.

use super::reader::Reader;
use crate::cli::text::printable;
use crate::kinds::format::{counted, size};
use crate::kinds::{ClaimResult, ClaimSource};
use crate::kinds::{DryRunReport, ObjectOutcome, ReportedBackup, ReportedObject};

pub fn diff(report: &DryRunReport, reader: &Reader) -> String {
    let side =
        |backup: &ReportedBackup| format!("backup {} of {}", backup.name, reader.time(backup.time));
    let sides: Vec<String> =
        report.backups.iter().map(side).chain(["the Site as it is now".to_owned()]).collect();
    let head = format!("From {} to {}:\n", sides[0], sides.get(1).unwrap_or(&sides[0]));
    head + &objects(report, reader) + &report.totals() + "\n"
}

fn objects(report: &DryRunReport, reader: &Reader) -> String {
    let row = |it: &ReportedObject| {
        vec![format!("{:?}", it.outcome), printable(&it.object), printable(&it.message)]
    };
    let mut text = match report.objects.is_empty() {
        true => String::new(),
        false => {
            reader.table(&["CHANGE", "OBJECT", "FIELDS"], report.objects.iter().map(row).collect())
        }
    };
    for count in report.counts.iter().filter(|it| it.outcome != ObjectOutcome::Unchanged) {
        let is_listed = |it: &&ReportedObject| {
            it.outcome == count.outcome && it.object.split('/').next() == Some(&count.kind)
        };
        let more = count.count - report.objects.iter().filter(is_listed).count() as i64;
        if more > 0 {
            text += &format!(
                "{:?}: {more} more {}. To list more, add --object {}\n",
                count.outcome, count.kind, count.kind
            );
        }
    }
    text
}

/// Renders the newest `limit` backups, and says how to see older ones.
pub fn backups(report: &DryRunReport, limit: usize, reader: &Reader) -> String {
    let all = &report.backups;
    // The next page starts one second earlier, so backups of the same second stay together.
    let shown = (limit.max(1)..all.len())
        .find(|at| all[*at].time != all[*at - 1].time)
        .unwrap_or(all.len());
    let row = |it: &ReportedBackup| {
        let until = it.keep_until_time.map(|time| reader.time(time)).unwrap_or_default();
        vec![
            it.name.clone(),
            it.time.to_string(),
            it.objects.to_string(),
            data_size(it),
            if it.held { "held".to_owned() } else { until },
            printable(&it.kept_for.join(",")),
            remarks(it),
        ]
    };
    let head = ["NAME", "TIME", "OBJECTS", "DATA", "KEPT UNTIL", "KEPT FOR", "LOST SINCE PREVIOUS"];
    let mut text = reader.table(&head, all[..shown].iter().map(row).collect());
    text += &damage(&all[..shown]);
    if let Some(bytes) = all.first().and_then(|it| it.site_bytes) {
        text += &format!("This Site takes {} in the store.\n", size(bytes));
    }
    let older = report.older_backups + (all.len() - shown) as i64;
    if let Some(last) = all[..shown].last().filter(|_| older > 0) {
        text += &format!(
            "{}. To continue, add --before {}\n",
            counted(older, "older backup"),
            last.time
        );
    }
    text
}

/// Renders the newest backup of each Site.
pub fn newest_backups(all: &[ReportedBackup], reader: &Reader) -> String {
    let row = |it: &ReportedBackup| {
        vec![
            it.site.clone(),
            printable(&it.site_id),
            it.name.clone(),
            it.time.to_string(),
            it.objects.to_string(),
            data_size(it),
            it.site_bytes.map_or_else(|| "unknown".to_owned(), size),
            remarks(it),
        ]
    };
    let head = ["SITE", "ID", "NEWEST BACKUP", "TIME", "OBJECTS", "DATA", "STORED", "NOTE"];
    reader.table(&head, all.iter().map(row).collect()) + &damage(all)
}

fn data_size(backup: &ReportedBackup) -> String {
    if backup.data_bytes == 0 { "none".to_owned() } else { size(backup.data_bytes) }
}

fn remarks(backup: &ReportedBackup) -> String {
    let mark = backup.damage.as_ref().map(|_| "(DAMAGED)");
    printable(&Vec::from_iter(mark.into_iter().chain(backup.loss.as_deref())).join(" "))
}

fn damage(all: &[ReportedBackup]) -> String {
    let causes = std::collections::BTreeSet::from_iter(all.iter().flat_map(|it| &it.damage));
    causes.into_iter().map(|why| format!("Damaged: {}\n", printable(why))).collect()
}

/// Lists the source and the time of the data of each PVC.
pub fn volumes(all: &[ClaimResult], reader: &Reader) -> String {
    let row = |it: &ClaimResult| {
        let mut time = it.time.map_or("unknown".to_owned(), |time| reader.time(time));
        if it.source == ClaimSource::Empty {
            time = "-".to_owned();
        } else if it.newer {
            time += " (newer than the backup)";
        }
        let lost = if it.lost_files > 0 {
            format!(", without {} damaged", it.lost_files)
        } else {
            String::new()
        };
        vec![printable(&it.claim), format!("{:?}{lost}", it.source), time]
    };
    match all.is_empty() {
        true => String::new(),
        false => reader.table(&["PVC", "SOURCE", "DATA FROM"], all.iter().map(row).collect()),
    }
}
