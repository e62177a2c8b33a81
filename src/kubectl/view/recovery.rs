//! Renders a plan or a result as one row for each tenant, and then a to-do list.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::ResourceExt as _;

use super::advice::with_flags;
use super::reader::Reader;
use super::screen::{self, Alike};
use super::{tasks, tenants};
use crate::kinds::format::counted;
use crate::kinds::{
    ClaimResult, ClaimSource, Command, ConditionType, Conditions as _, HealthState, ObjectOutcome,
    PlannedObjects, PlannedSites, Restore, RestoreStatus, Site, TenantHealth, Time,
};

const MAX_ROWS: usize = 8;

/// Says where the files of some tenants come from. `time` is that of the oldest copy or snapshot.
fn files(sources: &BTreeSet<ClaimSource>, time: Option<Time>, reader: &Reader) -> Option<String> {
    let describe = |source: &ClaimSource| match source {
        ClaimSource::Existing => None,
        ClaimSource::Empty => Some("an EMPTY volume".to_owned()),
        _ if source.is_saved() => {
            Some(format!("files from {}", time.map_or("a backup".to_owned(), |it| reader.time(it))))
        }
        _ => Some("files from their disk".to_owned()),
    };
    let all = Vec::from_iter(BTreeSet::from_iter(sources.iter().filter_map(describe)));
    (!all.is_empty()).then(|| all.join("; "))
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

pub fn plan(status: &RestoreStatus, planned: &[PlannedSites], reader: &Reader) -> String {
    let group = |it: &PlannedSites| {
        let mut parts = actions(it);
        let files = files(&it.sources.iter().copied().collect(), it.data_time, reader);
        let is_empty = it.sources.contains(&ClaimSource::Empty);
        files.into_iter().for_each(|it| parts.insert(if is_empty { 0 } else { parts.len() }, it));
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
        text += &screen::table(reader, &["SITE", "PLAN"], screen::rows(&groups, MAX_ROWS));
    }
    let mut remarks = tasks::of_status(status);
    remarks.extend(tasks::of_plan(status));
    text += &tasks::render(&remarks, vec![], "add -o wide");
    text + if planned.is_empty() { "" } else { "To see each object and field, add -o wide.\n" }
}

/// A Site or an App that a Restore has worked on.
pub struct Recovered {
    pub name: String,
    pub site: Option<Site>,
    pub verdict: Option<TenantHealth>,
}

fn headline(restore: &Restore, status: &RestoreStatus) -> String {
    let is_single = restore.spec.rollback.is_some() || restore.spec.volume.is_some();
    let counts = status.sites.as_ref().filter(|it| it.total > 0);
    match counts.filter(|_| !is_single || !status.failures.is_empty()) {
        Some(it) => format!(
            "{} of {} verified. For details: {}\n",
            it.verified,
            counted(it.total, "Site"),
            Command::Explain { restore: &restore.name_any() }
        ),
        None => {
            let summary = status.conditions.get(ConditionType::Succeeded);
            let message = summary.map(|it| with_flags(&it.message)).unwrap_or_default();
            let (text, command) =
                message.split_at(message.find("kubectl ").unwrap_or(message.len()));
            screen::wrapped("", text.trim_end())
                + &Some(command)
                    .filter(|it| !it.is_empty())
                    .map(|it| format!("  {it}\n"))
                    .unwrap_or_default()
        }
    }
}

/// Returns the table of a result.
pub fn rows(status: &RestoreStatus, recovered: &[Recovered], reader: &Reader) -> String {
    let mut volumes: HashMap<&str, Vec<&ClaimResult>> = HashMap::new();
    for it in &status.volumes {
        volumes.entry(it.claim.split('/').next().unwrap_or_default()).or_default().push(it);
    }
    let failed = BTreeSet::from_iter(status.failures.iter().map(|it| &it.site));

    let mut alike: BTreeMap<_, (Vec<String>, Option<Time>)> = BTreeMap::new();
    for it in recovered {
        let namespaces = it.site.iter().flat_map(Site::namespace_names);
        let own = Vec::from_iter(namespaces.filter_map(|name| volumes.get(&*name)).flatten());
        let sources = BTreeSet::from_iter(own.iter().map(|it| it.source));
        let (state, cause) =
            it.verdict.as_ref().map_or((HealthState::Unknown, ""), |it| (it.state, &it.cause));

        let (sites, time) =
            alike.entry((!failed.contains(&it.name), state, cause, sources)).or_default();
        sites.push(it.name.clone());
        *time = own
            .iter()
            .filter(|it| it.source.is_saved())
            .filter_map(|it| it.time)
            .chain(*time)
            .min();
    }

    let groups = alike.into_iter().map(|((is_verified, state, cause, sources), (sites, time))| {
        let mut parts = vec![if is_verified { "verified" } else { "FAILED" }.to_owned()];
        parts.extend((!cause.is_empty()).then(|| cause.to_owned()));
        parts.extend(files(&sources, time, reader));
        Alike {
            count: sites.len(),
            needs_attention: !is_verified
                || state.is_trouble()
                || sources.contains(&ClaimSource::Empty),
            cells: vec![tenants::word(state).to_owned(), parts.join("; ")],
            sites,
        }
    });
    match screen::rows(&Vec::from_iter(groups), MAX_ROWS) {
        rows if rows.is_empty() => String::new(),
        rows => screen::wrapping_table(reader, &["SITE", "STATE", "RESULT"], rows),
    }
}

pub fn result(restore: &Restore, recovered: &[Recovered], reader: &Reader) -> String {
    let status = &restore.status.clone().unwrap_or_default();
    let more = format!("run `{}`", Command::Explain { restore: &restore.name_any() });

    // A failure has its own advice.
    let has_failed = |it: &Recovered| status.failures.iter().any(|of| of.site == it.name);
    let verdicts =
        recovered.iter().filter(|it| !has_failed(it)).filter_map(|it| it.verdict.as_ref());
    let others = verdicts.filter_map(tenants::task_of).take(MAX_ROWS).collect();

    headline(restore, status)
        + &rows(status, recovered, reader)
        + &tasks::render(&tasks::of_status(status), others, &more)
}
