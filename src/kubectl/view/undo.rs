//! Renders the plan of an undo for any number of Sites.

use std::collections::{BTreeMap, BTreeSet};

use super::advice::with_flags;
use super::reader::Reader;
use super::report;
use crate::cli::text::printable;
use crate::kinds::format::{counted, listed, site_argument};
use crate::kinds::{
    ObjectGroup, ObjectOutcome, ObjectSelector, Restore, RestoreStatus, Time, UndoReport,
    UndoSource,
};

/// A longer table gets one row for each kind.
const MAX_ROWS: usize = 15;
/// How many warnings, or notices of one reason, are shown.
const MAX_ALIKE: usize = 3;
const MAX_NAMED: usize = 3;
/// The journal sees a write within this time.
const WATCH_DELAY_SECONDS: i64 = 2;

/// Echoes the resolved times.
pub fn period(source: &UndoSource, since: Time, reader: &Reader) -> String {
    let time = |time: Time| match time > reader.now {
        true => format!("{time} (in the future)"),
        false => format!("{time} ({})", reader.ago(time)),
    };
    let until = source.until_time.map_or("now".to_owned(), time);
    let what = if source.changes { "Deletions and changes" } else { "Deletions" };
    format!("{what} from {} until {until}:", time(since))
}

/// Returns the command that reverses an undo of changes, whose writes are in the journal too.
pub fn reversal(restore: &Restore) -> Option<String> {
    // The undo of entries is an entry itself.
    let source =
        restore.spec.source.recycle_bin.as_ref().filter(|it| it.changes && it.entries.is_none())?;
    let status = restore.status.as_ref().filter(|it| it.objects.iter().any(|all| all.total > 0))?;
    let until = status.completion_time?.plus_seconds(WATCH_DELAY_SECONDS);
    let mut command = format!(
        "kubectl reprieve undo --since {} --until {until} --changes --repairs",
        status.start_time?
    );

    let failed = status.failures.iter().map(|it| &it.site).filter(|it| !it.is_empty());
    let ended: BTreeSet<_> =
        status.verified_sites.iter().map(|it| &it.name).chain(failed).collect();
    let are_all = status.sites.as_ref().is_some_and(|it| it.total <= ended.len() as i64);
    match are_all {
        true => command.extend(ended.iter().map(|name| format!(" --site=site/{name}"))),
        false => command
            .extend(source.ids.iter().flatten().map(|id| format!(" --site={}", site_argument(id)))),
    }
    for (flag, selectors) in [("object", &restore.spec.include), ("exclude", &restore.spec.exclude)]
    {
        let objects = selectors.iter().flatten().filter_map(ObjectSelector::as_argument);
        command.extend(objects.map(|object| format!(" --{flag}={object}")));
    }
    if restore.spec.restart {
        command += " --restart";
    }
    Some(format!("To reverse what this undo has overwritten, run:\n  {command}\n"))
}

/// The changes of different writers or fields never share a row, so that none hides behind another.
fn change_of(group: &ObjectGroup) -> Option<&String> {
    (group.outcome == ObjectOutcome::Revert && !group.warning).then_some(&group.message)
}

/// Returns the totals, and a row for each group.
pub(super) fn table(plan: &UndoReport, status: &RestoreStatus, reader: &Reader) -> String {
    let totals = status.report.as_ref().map(report::totals).unwrap_or_default();
    let mut text =
        format!("{}. {totals}", counted(plan.sites, "Site")).trim_end().to_owned() + "\n";

    let mut rows = merged(&plan.groups, |it| (it.outcome, &it.kind, &it.name, change_of(it)));
    if rows.len() > MAX_ROWS {
        rows = merged(&plan.groups, |it| (it.outcome, &it.kind, change_of(it)));
    }
    let cells = |row: &Row<'_>| {
        let note =
            if row.0.iter().all(|it| it.warning) { "see below".to_owned() } else { row.note() };
        vec![format!("{:?}", row.0[0].outcome), row.count().to_string(), row.objects(), note]
    };
    if !rows.is_empty() {
        text +=
            &reader.table(&["ACTION", "COUNT", "OBJECT", "NOTE"], rows.iter().map(cells).collect());
    }
    text
}

pub fn plan(plan: &UndoReport, status: &RestoreStatus, reader: &Reader) -> String {
    let mut text = table(plan, status, reader);
    if plan.omitted > 0 {
        let omitted = counted(plan.omitted, "object");
        text += &format!("Only in the totals: {omitted}. To list them, add --site or --object.\n");
    }
    if plan.sites == 1 {
        text += &report::volumes(&status.volumes, reader);
    }

    let is_access = |it: &&ObjectGroup| {
        matches!(&*it.kind, "Secret" | "App.reprieve.dev")
            || it.kind.ends_with(".rbac.authorization.k8s.io")
    };
    let (access, others) = plan.groups.iter().filter(|it| it.warning).partition(is_access);
    text + &grants(access) + &warnings(others) + &notices(status)
}

/// Groups of one kind that share a line. It has at least one.
struct Row<'a>(Vec<&'a ObjectGroup>);

fn merged<'a, K: Ord>(
    groups: impl IntoIterator<Item = &'a ObjectGroup>,
    key: impl Fn(&'a ObjectGroup) -> K,
) -> Vec<Row<'a>> {
    let mut rows: BTreeMap<K, Vec<_>> = BTreeMap::new();
    for group in groups {
        rows.entry(key(group)).or_default().push(group);
    }
    rows.into_values().map(Row).collect()
}

impl Row<'_> {
    fn count(&self) -> usize {
        self.0.iter().map(|it| it.namespaces.len().max(1)).sum()
    }

    /// For example, `Secret/{acme, bolt}/db`.
    fn objects(&self) -> String {
        let part = |names: BTreeSet<&String>| match &Vec::from_iter(names.into_iter().cloned())[..]
        {
            [] => String::new(),
            [name] => format!("/{name}"),
            names => format!("/{{{}}}", listed(names, MAX_NAMED)),
        };
        let namespaces = part(self.0.iter().flat_map(|it| &it.namespaces).collect());
        let names = part(self.0.iter().map(|it| &it.name).collect());
        printable(&format!("{}{namespaces}{names}", self.0[0].kind))
    }

    fn note(&self) -> String {
        let notes: BTreeSet<_> = self.0.iter().map(|it| &it.message).collect();
        let example = notes.iter().find(|it| !it.is_empty()).map(|it| printable(&with_flags(it)));
        let prefix = if notes.len() > 1 { "for example: " } else { "" };
        format!("{prefix}{}", example.unwrap_or_default())
    }
}

/// Leaves nobody out. The rarest come first, because one revoked RoleBinding must not hide among those of a chart.
fn grants(groups: Vec<&ObjectGroup>) -> String {
    let rows = merged(groups, |it| (&it.kind, &it.name, &it.message));
    rarest_first("Access that would be granted again", rows, usize::MAX)
}

pub(super) fn warnings(groups: Vec<&ObjectGroup>) -> String {
    let mut rows = vec![];
    for row in merged(groups, |it| (&it.kind, &it.name)) {
        match row.0.len() > MAX_ALIKE {
            true => rows.push(row),
            false => rows.extend(row.0.into_iter().map(|it| Row(vec![it]))),
        }
    }
    rarest_first("Warnings", rows, 2 * MAX_ALIKE)
}

fn rarest_first(title: &str, mut rows: Vec<Row<'_>>, limit: usize) -> String {
    rows.sort_by_key(Row::count);

    let lines =
        Vec::from_iter(rows.iter().map(|row| format!("! {}: {}", row.objects(), row.note())));
    if lines.is_empty() {
        String::new()
    } else {
        format!("{title}:\n{}", first_lines(&lines, limit))
    }
}

pub(super) fn notices(status: &RestoreStatus) -> String {
    let mut text = String::new();
    for entries in [&status.failures, &status.notices] {
        let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for it in entries {
            let message = printable(&with_flags(&it.message));
            match it.site.as_str() {
                "" => text += &format!("{message}\n"),
                site => by_reason.entry(&it.reason).or_default().push(format!("{site}: {message}")),
            }
        }
        text.extend(by_reason.values().map(|lines| first_lines(lines, MAX_ALIKE)));
    }
    text
}

fn first_lines(lines: &[String], limit: usize) -> String {
    let mut text: String = lines.iter().take(limit).map(|line| format!("{line}\n")).collect();
    if lines.len() > limit {
        text += &format!("For {} more like these, add -o json.\n", lines.len() - limit);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_plan_of_400_sites_fits_on_a_screen_and_shows_the_exception() {
        let binding = "RoleBinding.rbac.authorization.k8s.io";
        let group = |kind: &str, name: &str, site: usize| {
            json!({
                "outcome": "Create", "kind": kind, "name": name, "namespaces": [format!("t{site}")],
                "message": format!("about t{}", if kind == binding { site / 399 } else { site }), "warning": kind == binding,
            })
        };
        let mut groups = vec![group(binding, "revoked\u{1b}", 399)];
        for site in 0..400 {
            groups.push(group(binding, "app", site));
            groups.push(group("PersistentVolumeClaim", "data", site));
            groups.push(group("Secret", &format!("key-{site}"), site));
        }
        let status: RestoreStatus = serde_json::from_value(json!({
            "undo": {"sites": 400, "omitted": 0, "groups": groups},
            "report": {"counts": [{"kind": "Secret", "outcome": "Create", "count": 1201}]},
            "notices": vec![json!({"site": "t1", "reason": "WasBeingDeleted", "message": "a"}); 100],
        }))
        .unwrap();

        let text = plan(status.undo.as_ref().unwrap(), &status, &Reader::from_environment());
        assert!(
            text.starts_with("400 Sites. Create: 1201\n") && text.lines().count() <= 24,
            "{text}"
        );
        assert!(text.contains(&format!("about t1\n! {binding}/t399/revoked")), "{text}");
        assert!(
            text.contains(&format!("granted again:\n! {binding}/t399/app: about t1")),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
    }
}
