//! Turns the failures, notices and warnings of a recovery into a short to-do list.

use std::collections::{BTreeMap, BTreeSet};

use super::advice::with_flags;
use super::screen::{self, Task, WIDTH};
use crate::kinds::format::listed;
use crate::kinds::{ObjectOutcome, Reason, RestoreFailure, RestoreStatus};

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
    let object =
        entry.object.as_ref().map(|label| match label.splitn(3, ' ').collect::<Vec<_>>()[..] {
            [_, kind, path] => format!("{} {path}", short_kind(kind)),
            _ => label.clone(),
        });
    let RestoreFailure { site, reason, message, .. } = entry.clone();
    Remark { weight, reason, site, object, message }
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
    let mut all = vec![];
    let mut add = |outcome, is_warning: bool, [kind, namespace, name]: [&str; 3], message: &str| {
        let weight = match outcome {
            ObjectOutcome::Refuse => Weight::Failure,
            _ if is_warning => Weight::Warning,
            ObjectOutcome::Missing | ObjectOutcome::Changed => Weight::Action,
            _ => return,
        };
        all.push(Remark {
            reason: format!("{outcome:?} {}", if is_warning { kind } else { "" }),
            site: namespace.to_owned(),
            object: Some(format!("{} {name}", short_kind(kind))),
            message: message.to_owned(),
            weight,
        });
    };

    for it in status.undo.iter().flat_map(|it| &it.groups) {
        let no_namespace = it.namespaces.is_empty().then_some("");
        for namespace in it.namespaces.iter().map(String::as_str).chain(no_namespace) {
            add(it.outcome, it.warning, [&it.kind, namespace, &it.name], &it.message);
        }
    }
    for it in status.report.iter().filter(|_| status.undo.is_none()).flat_map(|it| &it.objects) {
        let (kind, path) = it.object.split_once('/').unwrap_or((&it.object, ""));
        let (namespace, name) = path.split_once('/').unwrap_or(("", path));
        add(it.outcome, it.warning, [kind, namespace, name], &it.message);
    }
    for it in status.volumes.iter().filter(|it| it.source.is_saved() && it.message.ends_with('`')) {
        let (namespace, name) = it.claim.split_once('/').unwrap_or_default();
        add(ObjectOutcome::Create, true, ["PersistentVolumeClaim", namespace, name], &it.message);
    }

    // The warning about revoked access ends with the one about the grant.
    let is_repeated = |it: &Remark| {
        let mut same = all.iter().filter(|of| (&of.site, &of.object) == (&it.site, &it.object));
        same.any(|of| of.message.len() > it.message.len() && of.message.ends_with(&it.message))
    };
    Vec::from_iter(
        all.iter().filter(|it| it.weight != Weight::Warning || !is_repeated(it)).cloned(),
    )
}

/// A command at the end of a message gets its own line.
fn without_command(message: &str) -> (&str, Option<&str>) {
    match message.strip_suffix('`').and_then(|it| it.rsplit_once('`')) {
        Some((text, command)) => (text.trim_end(), Some(command)),
        None => (message, None),
    }
}

#[derive(Default)]
struct Group {
    sites: BTreeSet<String>,
    objects: BTreeSet<String>,
    commands: BTreeSet<String>,
}

/// Joins the remarks that differ only in their tenant and object. `more` says where the rest is.
pub fn render(remarks: &[Remark], others: Vec<Task>, more: &str) -> String {
    let mut reasons: BTreeMap<_, BTreeMap<String, Group>> = BTreeMap::new();
    for it in remarks {
        let message = with_flags(&it.message);
        let (text, command) = without_command(&message);
        // Most tenants have one namespace with their own name. A command needs it.
        let plain = |text: &str| match text.contains("kubectl ") || it.site.is_empty() {
            true => text.to_owned(),
            false => {
                text.replace(&format!("/{}/", it.site), " ").replace(&format!(" {}/", it.site), " ")
            }
        };

        let group =
            reasons.entry((it.weight, &it.reason)).or_default().entry(plain(text)).or_default();
        group.sites.extend((!it.site.is_empty()).then(|| it.site.clone()));
        group.objects.extend(it.object.as_deref().map(plain));
        group.commands.extend(command.map(str::to_owned));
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
        let first_sentence = it.text.split(". ").next().unwrap_or_default();
        let text = format!("{}: {first_sentence}", screen::names(&it.sites, it.count, 30));
        screen::cut(&format!("Note: {}", text.trim_start_matches(": ")), WIDTH) + "\n"
    };
    String::from_iter(notes.iter().take(MAX_NOTES).map(note)) + &screen::numbered(&tasks)
}

fn task(text: &str, Group { sites, objects, commands }: Group, more: &str) -> Task {
    let objects = listed(&Vec::from_iter(objects), MAX_OBJECTS);
    let mut commands = Vec::from_iter(commands);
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
