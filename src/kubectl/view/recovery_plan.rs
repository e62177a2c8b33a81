//! Renders the plan of a restore or an undo, for any number of Sites.

use std::collections::{BTreeMap, BTreeSet};

use super::reader::Reader;
use super::recovery::{MAX_ROWS, files, manifests};
use super::screen::{self, Alike};
use super::{report, tasks};
use crate::cli::text::printable;
use crate::kinds::format::{counted, listed, size, with_command};
use crate::kinds::{
    ClaimSource, DryRunReport, ObjectGroup, ObjectOutcome, PlannedObjects, PlannedSites,
    RestoreFailure, RestoreStatus,
};

/// A longer table of objects gets one row for each kind.
const MAX_OBJECT_ROWS: usize = 30;
const MAX_NAMED: usize = 3;
/// Beyond this number, PVCs are only counted by the source of their data.
const MAX_VOLUMES: usize = 30;

pub fn render(status: &RestoreStatus, is_wide: bool, reader: &Reader) -> String {
    let report = status.report.clone().unwrap_or_default();
    let impact = impact(report.interrupted_sites, report.reduced_sites);

    let plan = match is_wide {
        true => details(status, &report.totals(), reader),
        false => summary(status, report.sites.as_deref().unwrap_or_default(), reader),
    };
    manifests(status, is_wide) + &impact + &storage(&report) + &plan + &consent(&report)
}

fn storage(report: &DryRunReport) -> String {
    match report.extra_bytes {
        0 => String::new(),
        bytes => format!(
            "It keeps the current volumes, so it needs {} of further storage.\n",
            size(bytes)
        ),
    }
}

/// Rounds to minutes, hours or days.
fn given_up(seconds: i64) -> String {
    let (unit, noun) = match seconds {
        ..7200 => (60, "minute"),
        7200..172_800 => (3600, "hour"),
        _ => (86_400, "day"),
    };
    let count = (seconds + unit / 2) / unit;
    format!("gives up {} of work", counted(count.max(1), noun))
}

/// Shows the tenants without a symptom. It comes last, so that it stands beside the question.
fn consent(report: &DryRunReport) -> String {
    let mut text = String::new();
    for it in report.consent.iter().take(MAX_NAMED) {
        text += &format!("! {} shows no symptom, and {}\n", it.site, printable(&it.cause));
        let values = it.values.iter().map(|line| ("the undo", line));
        for (label, line) in values.chain(it.later_work.iter().map(|line| ("since then", line))) {
            text += &format!("    {label}: {}\n", printable(line));
        }
    }

    let others = Vec::from_iter(report.consent.iter().skip(MAX_NAMED).map(|it| it.site.clone()));
    if !others.is_empty() {
        let count = report.consent_count as usize - MAX_NAMED;
        text += &format!(
            "! The same holds for {}. To see more, add -o json.\n",
            screen::names(&others, count, 60)
        );
    }
    text
}

/// Returns the first line of a plan.
pub fn impact(interrupted: i64, reduced: i64) -> String {
    let tenants = |count| counted::<i64>(count, "serving tenant");
    match (interrupted, reduced) {
        (0, 0) => "This plan interrupts no serving tenant.\n".to_owned(),
        (_, 0) => format!("This plan interrupts {}.\n", tenants(interrupted)),
        (0, _) => format!("This plan removes objects from {}.\n", tenants(reduced)),
        _ => format!(
            "This plan interrupts {}, and removes objects from {reduced}.\n",
            tenants(interrupted)
        ),
    }
}

/// Lists the failures and the notices in full.
pub fn entries(status: &RestoreStatus) -> String {
    section("Failures", status.failures.iter().map(of_entry))
        + &section("Notices", status.notices.iter().map(of_entry))
}

/// What destroys something comes first, because the row may be cut.
fn actions(planned: &PlannedSites) -> Vec<String> {
    let verbs = [
        (ObjectOutcome::Refuse, "refuse"),
        (ObjectOutcome::Remove, "remove"),
        (ObjectOutcome::Revert, "revert"),
        (ObjectOutcome::Restart, "restart"),
        (ObjectOutcome::Create, "create"),
    ];
    let describe = |(outcome, verb): (ObjectOutcome, &str)| {
        let all: Vec<&PlannedObjects> =
            planned.objects.iter().filter(|it| it.outcome == outcome).collect();
        let each = all.iter().map(|it| tasks::objects(&it.kind, it.name.as_slice(), it.count));
        match all.len() {
            0 => None,
            3.. if outcome == ObjectOutcome::Create => Some(format!(
                "{verb} {}",
                counted(all.iter().map(|it| it.count).sum::<i64>(), "object")
            )),
            _ => Some(format!("{verb} {}", Vec::from_iter(each).join(", "))),
        }
    };
    verbs.into_iter().filter_map(describe).collect()
}

/// Returns one row for each tenant, and then a to-do list.
fn summary(status: &RestoreStatus, planned: &[PlannedSites], reader: &Reader) -> String {
    let group = |it: &PlannedSites| {
        let mut parts = actions(it);
        let files = files(&it.sources.iter().copied().collect(), it.data_time, reader);
        let is_empty = it.sources.contains(&ClaimSource::Empty);
        files.into_iter().for_each(|it| parts.insert(if is_empty { 0 } else { parts.len() }, it));
        parts.splice(..0, it.given_up_seconds.map(given_up));
        Alike {
            sites: it.sites.clone(),
            count: it.site_count as usize,
            needs_attention: is_empty
                || it.objects.iter().any(|of| of.outcome != ObjectOutcome::Create),
            cells: vec![if parts.is_empty() {
                "change nothing".to_owned()
            } else {
                parts.join("; ")
            }],
        }
    };
    // The exceptions come first.
    let mut groups = Vec::from_iter(planned.iter().map(group));
    groups.sort_by_key(|it| (!it.needs_attention, it.count));

    let mut text = String::new();
    if !groups.is_empty() {
        // No part of a rollback's row may be cut.
        let is_rollback = planned.iter().any(|it| it.given_up_seconds.is_some());
        let table = if is_rollback { screen::wrapping_table } else { screen::table };
        text += &table(reader, &["SITE", "PLAN"], screen::rows(&groups, MAX_ROWS));
    }
    let mut remarks = tasks::of_status(status);
    remarks.extend(tasks::of_plan(status));
    text += &tasks::render(&remarks, vec![], "add -o wide");
    text + if planned.is_empty() { "" } else { "To see each object and field, add -o wide.\n" }
}

/// Returns the objects, and in full whatever needs a decision.
fn details(status: &RestoreStatus, totals: &str, reader: &Reader) -> String {
    let plan = status.undo.clone().unwrap_or_default();
    let refused = plan.groups.iter().filter(|it| it.outcome == ObjectOutcome::Refuse);
    let mut text =
        section("Failures", status.failures.iter().map(of_entry).chain(refused.map(of_group)));

    text += format!("{}. {totals}", counted(plan.sites, "Site")).trim_end();
    text += &format!("\n{}", objects(&plan.groups, reader));
    if plan.omitted > 0 {
        let omitted = counted(plan.omitted, "object");
        text += &format!(
            "Only in the totals: {omitted}. To list them, name fewer Sites, or add --object.\n"
        );
    }
    text += &volumes(status, reader);

    let is_access = |it: &&ObjectGroup| {
        matches!(&*it.kind, "Secret" | "App.reprieve.dev") && it.outcome != ObjectOutcome::Revert
            || it.kind.ends_with(".rbac.authorization.k8s.io")
    };
    let (access, others): (Vec<_>, Vec<_>) =
        plan.groups.iter().filter(|it| it.warning).partition(is_access);
    text + &section("Access that would be granted again", access.into_iter().map(of_group))
        + &section("Warnings", others.into_iter().map(of_group))
        + &section("Notices", status.notices.iter().map(of_entry))
}

fn objects(groups: &[ObjectGroup], reader: &Reader) -> String {
    // The changes of different writers or fields never share a row, so that none hides behind another.
    let change = |it: &ObjectGroup| {
        (it.outcome == ObjectOutcome::Revert && !it.warning).then(|| it.message.clone())
    };
    let mut rows = merged(groups, |it| (it.outcome, &it.kind, &it.name, change(it)));
    if rows.len() > MAX_OBJECT_ROWS {
        rows = merged(groups, |it| (it.outcome, &it.kind, change(it)));
    }

    let cells = |row: Vec<&ObjectGroup>| {
        let count: usize = row.iter().map(|it| it.namespaces.len().max(1)).sum();
        let notes = BTreeSet::from_iter(
            row.iter().map(|it| with_command(&it.message, it.command.as_deref())),
        );
        let example = notes.iter().find(|it| !it.is_empty()).map(|it| printable(it));
        let note = match (row[0].outcome, notes.len()) {
            (ObjectOutcome::Refuse, _) => "see above".to_owned(),
            _ if row.iter().all(|it| it.warning) => "see below".to_owned(),
            (_, 1) => example.unwrap_or_default(),
            _ => format!("for example: {}", example.unwrap_or_default()),
        };
        vec![
            format!("{:?}", row[0].outcome),
            count.to_string(),
            printable(&names(&row, MAX_NAMED)),
            note,
        ]
    };
    match rows.is_empty() {
        true => String::new(),
        false => reader
            .table(&["ACTION", "COUNT", "OBJECT", "NOTE"], rows.into_iter().map(cells).collect()),
    }
}

/// Returns the groups that share a row. Each row has at least one.
fn merged<'a, K: Ord>(
    groups: &'a [ObjectGroup],
    key: impl Fn(&'a ObjectGroup) -> K,
) -> Vec<Vec<&'a ObjectGroup>> {
    let mut rows: BTreeMap<K, Vec<_>> = BTreeMap::new();
    for group in groups {
        rows.entry(key(group)).or_default().push(group);
    }
    rows.into_values().collect()
}

/// For example, `Secret/{acme, bolt}/db`.
fn names(row: &[&ObjectGroup], limit: usize) -> String {
    let part = |names: BTreeSet<&String>| match &Vec::from_iter(names.into_iter().cloned())[..] {
        [] => String::new(),
        [name] => format!("/{name}"),
        names => format!("/{{{}}}", listed(names, limit)),
    };
    let namespaces = part(row.iter().flat_map(|it| &it.namespaces).collect());
    format!("{}{namespaces}{}", row[0].kind, part(row.iter().map(|it| &it.name).collect()))
}

/// A subject, the number of objects that it stands for, and what is said about it.
type Line = (String, usize, String);

fn of_group(group: &ObjectGroup) -> Line {
    let message = with_command(&group.message, group.command.as_deref());
    (names(&[group], group.namespaces.len()), group.namespaces.len().max(1), message)
}

fn of_entry(entry: &RestoreFailure) -> Line {
    let subject = format!("{} {}", entry.site, entry.object.as_deref().unwrap_or_default());
    (subject.trim().to_owned(), 1, entry.in_words())
}

/// Subjects with the same message share a line. The rarest come first, because one revoked RoleBinding
/// must not hide among those of a chart.
fn section(title: &str, lines: impl Iterator<Item = Line>) -> String {
    let mut by_message: BTreeMap<_, (usize, Vec<_>)> = BTreeMap::new();
    for (subject, count, message) in lines {
        let (total, subjects) = by_message.entry(message).or_default();
        *total += count;
        subjects.push(subject);
    }
    let mut all = Vec::from_iter(by_message);
    all.sort_by_key(|(_, (total, _))| *total);

    let mut text = if all.is_empty() { String::new() } else { format!("{title}:\n") };
    for (message, (_, subjects)) in all {
        let line = printable(&format!("{}: {}", subjects.join(", "), message));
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_details_of_400_sites_have_few_lines_and_show_the_exception_first() {
        let binding = "RoleBinding.rbac.authorization.k8s.io";
        let group = |kind: &str, name: &str, site: usize, message: &str| {
            json!({
                "outcome": "Create", "kind": kind, "name": name, "namespaces": [format!("t{site}")],
                "message": message, "warning": kind == binding,
            })
        };
        let mut groups = vec![group(binding, "revoked\u{1b}", 399, "grants edit")];
        for site in 0..400 {
            groups.push(group(binding, "app", site, "grants admin"));
            groups.push(group("PersistentVolumeClaim", "data", site, &format!("pv-{site}")));
            groups.push(group("Secret", &format!("key-{site}"), site, ""));
        }
        let status: RestoreStatus = serde_json::from_value(json!({
            "undo": {"sites": 400, "omitted": 0, "groups": groups},
            "report": {"counts": [{"kind": "Secret", "outcome": "Create", "count": 1201}]},
            "notices": vec![json!({"site": "t1", "reason": "WasBeingDeleted", "message": "a"}); 100],
        }))
        .unwrap();

        let text = render(&status, true, &Reader::from_environment());
        assert!(text.contains("400 Sites. Create: 1201\n") && text.lines().count() <= 24, "{text}");
        assert!(text.contains(&format!("granted again:\n! {binding}/t399/revoked")), "{text}");
        assert!(!text.contains('\u{1b}'));
    }
}
