//! Turns the failures, notices and warnings of a recovery into a short to-do list.

use std::collections::{BTreeMap, BTreeSet};

use super::screen::{self, Task, WIDTH};
use crate::kinds::format::listed;
use crate::kinds::{ObjectGroup, ObjectOutcome, Reason, RestoreFailure, RestoreStatus};

/// More items of one reason become one.
const MAX_ALIKE: usize = 3;
const MAX_WARNINGS: usize = 20;
const MAX_COMMANDS: usize = 6;
const MAX_OBJECTS: usize = 3;
const MAX_NOTES: usize = 3;

/// These say what a recovery has done as expected.
const DETAILS: [Reason; 17] = [
    Reason::ChangedSince,
    Reason::DiskMissing,
    Reason::Excluded,
    Reason::FieldOwnersLost,
    Reason::FullerBackup,
    Reason::NotReadyBefore,
    Reason::NotRecreated,
    Reason::NotRunAgain,
    Reason::Removed,
    Reason::Restarted,
    Reason::Restored,
    Reason::Reverted,
    Reason::RolledBack,
    Reason::RoutineDeletion,
    Reason::RunsAgain,
    Reason::StatusRestoredLate,
    Reason::VolumeRestored,
];

/// These ask for nothing, but a user should have seen them.
const NOTES: [Reason; 4] = [
    Reason::NothingToRestore,
    Reason::PurgedOnPurpose,
    Reason::ReleasedFromReprieve,
    Reason::SiteLives,
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Failure,
    /// It comes first, because a later task may delete that PVC.
    Data,
    /// A user confirms it, so only very many are left out.
    Warning,
    Action,
    Note,
}

/// What is said about one Site or object.
#[derive(Clone)]
pub struct Remark {
    weight: Weight,
    reason: String,
    site: String,
    /// As `Kind name`.
    object: Option<String>,
    message: String,
    command: Option<String>,
}

fn short_kind(qualified: &str) -> &str {
    match qualified.split('.').next().unwrap_or_default() {
        "PersistentVolumeClaim" => "PVC",
        kind => kind,
    }
}

/// For example, `PVC files` or `3 Secrets`.
pub fn objects(qualified_kind: &str, names: &[String], count: i64) -> String {
    match names {
        [name] => format!("{} {name}", short_kind(qualified_kind)),
        _ => crate::kinds::format::counted(count, short_kind(qualified_kind)),
    }
}

fn of_entry(entry: &RestoreFailure, weight: Weight) -> Remark {
    let RestoreFailure { site, object, reason, message, subject, command } = entry.clone();
    let object =
        subject.map(|it| label(&site, &it.kind, it.namespace.as_deref(), &it.name)).or(object);
    Remark { weight, reason, site, object, message, command }
}

/// Most tenants have one namespace with their own name.
fn label(site: &str, kind: &str, namespace: Option<&str>, name: &str) -> String {
    match namespace.filter(|it| *it != site) {
        Some(namespace) => format!("{} {namespace}/{name}", short_kind(kind)),
        None => format!("{} {name}", short_kind(kind)),
    }
}

/// Leaves out the details.
pub fn of_status(status: &RestoreStatus) -> Vec<Remark> {
    let has =
        |entry: &RestoreFailure, all: &[Reason]| all.iter().any(|it| entry.reason == it.as_str());
    let is_repeated = |grant: &RestoreFailure| {
        let mut revoked =
            status.notices.iter().filter(|it| has(it, &[Reason::RevokedAccessRestored]));
        has(grant, &[Reason::AccessGranted]) && revoked.any(|it| it.object == grant.object)
    };
    let weight = |it: &RestoreFailure| match () {
        // Without an object, it names the work that the backup lacks.
        () if has(it, &[Reason::ChangedSince]) && it.object.is_none() => Some(Weight::Action),
        () if has(it, &[Reason::Excluded]) && it.site.is_empty() => Some(Weight::Note),
        () if has(it, &DETAILS) || is_repeated(it) => None,
        () if has(it, &NOTES) => Some(Weight::Note),
        () if has(it, &[Reason::DataLeftBehind]) => Some(Weight::Data),
        () => Some(Weight::Action),
    };

    let failures = status.failures.iter().map(|it| of_entry(it, Weight::Failure));
    failures.chain(status.notices.iter().filter_map(|it| Some(of_entry(it, weight(it)?)))).collect()
}

/// Returns the refusals, warnings and later work among the objects of a plan.
pub fn of_plan(status: &RestoreStatus) -> Vec<Remark> {
    let groups = || status.undo.iter().flat_map(|it| &it.groups);
    // The warning about revoked access includes the one about the grant.
    let revoked = groups().filter(|it| it.warning && is_later(it));
    let revoked = BTreeSet::from_iter(
        revoked
            .flat_map(|it| it.namespaces.iter().map(move |of| (&it.kind, &it.name, of.as_str()))),
    );

    let mut all = vec![];
    for it in groups() {
        let weight = match it.outcome {
            ObjectOutcome::Refuse => Weight::Failure,
            _ if it.warning => Weight::Warning,
            _ if is_later(it) || it.command.is_some() => Weight::Action,
            _ => continue,
        };
        let no_namespace = it.namespaces.is_empty().then_some("");
        for namespace in it.namespaces.iter().map(String::as_str).chain(no_namespace) {
            if weight == Weight::Warning
                && !is_later(it)
                && revoked.contains(&(&it.kind, &it.name, namespace))
            {
                continue;
            }
            all.push(Remark {
                reason: format!("{:?} {}", it.outcome, if it.warning { &it.kind } else { "" }),
                site: namespace.to_owned(),
                object: Some(label("", &it.kind, None, &it.name)),
                message: it.message.clone(),
                command: it.command.clone(),
                weight,
            });
        }
    }
    all
}

fn is_later(group: &ObjectGroup) -> bool {
    matches!(group.outcome, ObjectOutcome::Missing | ObjectOutcome::Changed)
}

#[derive(Default)]
struct Group {
    sites: BTreeSet<String>,
    objects: BTreeSet<String>,
    /// Those of a Site keep their order, on which a quorum can depend.
    commands: BTreeMap<String, Vec<String>>,
}

/// Joins the remarks that differ only in their tenant and object. `more` says where the rest is.
pub fn render(remarks: &[Remark], others: Vec<Task>, more: &str) -> String {
    let mut reasons: BTreeMap<_, BTreeMap<String, Group>> = BTreeMap::new();
    for it in remarks {
        // Tenants whose messages differ only in their own name share a task. A command needs that name.
        let text = match it.site.is_empty() || it.message.contains('`') {
            true => it.message.clone(),
            false => it
                .message
                .replace(&format!("/{}/", it.site), " ")
                .replace(&format!(" {}/", it.site), " "),
        };

        let group = reasons.entry((it.weight, &it.reason)).or_default().entry(text).or_default();
        group.sites.extend((!it.site.is_empty()).then(|| it.site.clone()));
        group.objects.extend(it.object.clone());
        group.commands.entry(it.site.clone()).or_default().extend(it.command.clone());
    }

    let mut tasks = vec![];
    let mut notes = vec![];
    for ((weight, _), groups) in reasons {
        let mut alike = Vec::from_iter(groups.into_iter().map(|(text, it)| task(&text, it, more)));
        // One revoked RoleBinding must not hide among those of a chart.
        alike.sort_by_key(|it| it.count);
        let limit = if weight == Weight::Warning { MAX_WARNINGS } else { MAX_ALIKE };
        if alike.len() > limit {
            let rest = alike.split_off(limit - 1);
            let text = format!("for {} more like that, {more}", rest.len());
            let sites = BTreeSet::from_iter(rest.into_iter().flat_map(|it| it.sites));
            alike.push(Task {
                count: sites.len(),
                sites: Vec::from_iter(sites),
                text,
                commands: vec![],
            });
        }
        if weight == Weight::Note { &mut notes } else { &mut tasks }.append(&mut alike);
    }
    tasks.extend(others);

    let note = |it: &Task| {
        let text = format!("{}: {}", screen::names(&it.sites, it.count, 30), it.text);
        screen::cut(&format!("Note: {}", text.trim_start_matches(": ")), WIDTH) + "\n"
    };
    String::from_iter(notes.iter().take(MAX_NOTES).map(note)) + &screen::numbered(&tasks)
}

fn task(text: &str, Group { sites, objects, commands }: Group, more: &str) -> Task {
    let objects = listed(&Vec::from_iter(objects), MAX_OBJECTS);
    let mut seen = BTreeSet::new();
    let mut commands = Vec::from_iter(commands.into_values().flatten());
    commands.retain(|it| seen.insert(it.clone()));
    if commands.len() > MAX_COMMANDS {
        let rest = commands.split_off(2).len();
        commands.push(format!("# for {rest} more, {more}"));
    }
    Task {
        text: if objects.is_empty() { text.to_owned() } else { format!("{objects}: {text}") },
        count: sites.len(),
        sites: Vec::from_iter(sites),
        commands,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_a_site_keep_their_order() {
        let remark = |(site, command): (&str, &str)| Remark {
            weight: Weight::Failure,
            reason: Reason::ReplicasMayDiverge.to_string(),
            site: site.to_owned(),
            object: None,
            message: "rebuild".to_owned(),
            command: Some(command.to_owned()),
        };
        let remarks = [("bolt", "db-0"), ("acme", "db-2"), ("acme", "db-1"), ("bolt", "db-2")];

        let text = render(&remarks.map(remark), vec![], "");
        assert_eq!(Vec::from_iter(text.lines().skip(2).map(str::trim)), ["db-2", "db-1", "db-0"]);
    }
}
