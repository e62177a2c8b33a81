//! Renders the plan of `restore all`. Whatever needs a decision is listed in full.

use std::collections::BTreeMap;

use super::advice::with_flags;
use super::reader::Reader;
use super::{report, undo};
use crate::cli::text::printable;
use crate::kinds::ObjectOutcome::{Changed, Missing, Refuse, Revert};
use crate::kinds::format::counted;
use crate::kinds::{ObjectGroup, RestoreFailure, RestoreStatus, UndoReport};

/// Beyond this number, PVCs are only counted by the source of their data.
const MAX_VOLUMES: usize = 30;

/// A subject and what is said about it.
type Line<'a> = (String, &'a str);

pub fn render(plan: &UndoReport, status: &RestoreStatus, reader: &Reader) -> String {
    let lines = |is_wanted: fn(&ObjectGroup) -> bool| {
        plan.groups.iter().filter(move |it| is_wanted(it)).map(of_group)
    };
    let failures = status.failures.iter().map(of_entry).chain(lines(|it| it.outcome == Refuse));
    let mut text = section("Failures", failures);

    let mut rest = plan.clone();
    rest.groups.retain(|it| it.outcome != Refuse && !is_later(it));
    text += &undo::table(&rest, status, reader);
    if plan.omitted > 0 {
        text += &format!("The plan has no room for {}.\n", counted(plan.omitted, "more object"));
    }
    text += "Objects are checked against admission only if their namespace exists.\n";
    text += &volumes(status, reader);
    text += &undo::warnings(
        rest.groups.iter().filter(|it| it.warning && it.outcome != Revert).collect(),
    );

    text + &section("Notices", status.notices.iter().map(of_entry))
        + &section("Later work that the backups lack", lines(|it| is_later(it) && !it.warning))
        + &section(
            "Revoked access that would be granted again",
            lines(|it| is_later(it) && it.warning),
        )
        + &section("Replacements", lines(|it| it.outcome == Revert))
}

fn is_later(group: &ObjectGroup) -> bool {
    matches!(group.outcome, Missing | Changed)
}

fn of_group(group: &ObjectGroup) -> Line<'_> {
    let namespaces = match &group.namespaces[..] {
        [] => String::new(),
        [only] => format!("/{only}"),
        all => format!("/{{{}}}", all.join(", ")),
    };
    (format!("{}{namespaces}/{}", group.kind, group.name), &group.message)
}

fn of_entry(entry: &RestoreFailure) -> Line<'_> {
    let subject = format!("{} {}", entry.site, entry.object.as_deref().unwrap_or_default());
    (subject.trim().to_owned(), &entry.message)
}

/// Subjects with the same message share a line.
fn section<'a>(title: &str, lines: impl Iterator<Item = Line<'a>>) -> String {
    let mut subjects: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (subject, message) in lines {
        subjects.entry(message).or_default().push(subject);
    }
    if subjects.is_empty() {
        return String::new();
    }

    let mut text = format!("{title}:\n");
    for (message, all) in subjects {
        let line = printable(&format!("{}: {}", all.join(", "), with_flags(message)));
        text += &format!("! {}\n", line.trim_start_matches(": "));
    }
    text
}

fn volumes(status: &RestoreStatus, reader: &Reader) -> String {
    if status.volumes.len() <= MAX_VOLUMES {
        return report::volumes(&status.volumes, reader);
    }

    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for volume in &status.volumes {
        *counts.entry(volume.source).or_default() += 1;
    }
    let counts =
        Vec::from_iter(counts.iter().map(|(source, count)| format!("{source:?}: {count}")));
    format!(
        "The sources of {} PVCs are {}. To list them, add -o json.\n",
        status.volumes.len(),
        counts.join(", ")
    )
}
