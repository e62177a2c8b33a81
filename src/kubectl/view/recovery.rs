//! Renders a result as one row for each tenant, and then a to-do list.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::ResourceExt as _;

use super::reader::Reader;
use super::screen::{self, Alike};
use super::{tasks, tenants};
use crate::kinds::format::{counted, printable};
use crate::kinds::{
    ClaimResult, ClaimSource, Command, ConditionType, Conditions as _, HealthState, Restore,
    RestoreStatus, Site, TenantHealth, Time,
};

pub const MAX_ROWS: usize = 8;
const MAX_MANIFEST_BYTES: usize = 8000;

/// Says where the files of some tenants come from. `time` is that of the oldest copy or snapshot.
pub fn files(
    sources: &BTreeSet<ClaimSource>,
    time: Option<Time>,
    reader: &Reader,
) -> Option<String> {
    let describe = |source: &ClaimSource| match source {
        ClaimSource::Existing | ClaimSource::Primary => None,
        ClaimSource::Empty => Some("an EMPTY volume".to_owned()),
        _ if source.is_saved() => {
            Some(format!("files from {}", time.map_or("a backup".to_owned(), |it| reader.time(it))))
        }
        _ => Some("files from their disk".to_owned()),
    };
    let all = Vec::from_iter(BTreeSet::from_iter(sources.iter().filter_map(describe)));
    (!all.is_empty()).then(|| all.join("; "))
}

/// A Site or an App that a Restore has worked on.
pub struct Recovered {
    pub name: String,
    pub site: Option<Site>,
    pub verdict: Option<TenantHealth>,
}

impl Recovered {
    fn may_have_failed(&self) -> bool {
        let last = self.site.as_ref().and_then(|it| it.status.as_ref()?.last_restore.as_ref());
        last.is_some_and(|it| it.left_out > 0)
            || self.verdict.iter().any(|it| it.state == HealthState::Down)
    }
}

fn headline(restore: &Restore, status: &RestoreStatus) -> String {
    let is_single = restore.spec.rollback.is_some() && !restore.leads_rollbacks()
        || restore.spec.volume.is_some();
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
            screen::wrapped("", summary.map_or("", |it| &it.message))
        }
    }
}

/// Returns the table of a result.
pub fn rows(status: &RestoreStatus, recovered: &[Recovered], reader: &Reader) -> String {
    let mut volumes: HashMap<&str, Vec<&ClaimResult>> = HashMap::new();
    for it in &status.volumes {
        volumes.entry(it.claim.split('/').next().unwrap_or_default()).or_default().push(it);
    }
    let mut failed = BTreeSet::from_iter(status.failures.iter().map(|it| &it.site));
    // A rollback says in its condition why it has failed.
    failed.extend(
        status
            .rollback
            .iter()
            .map(|it| &it.site)
            .filter(|_| !status.conditions.is_true(ConditionType::Succeeded)),
    );
    // The status has room for the failures of only some Sites.
    let is_cut = status.sites.as_ref().is_some_and(|it| it.failed > failed.len() as i64);

    let mut alike: BTreeMap<_, (Vec<String>, Option<Time>)> = BTreeMap::new();
    for it in recovered {
        let namespaces = it.site.iter().flat_map(Site::namespace_names);
        let own = Vec::from_iter(namespaces.filter_map(|name| volumes.get(&*name)).flatten());
        let sources = BTreeSet::from_iter(own.iter().map(|it| it.source));
        let (state, cause) =
            it.verdict.as_ref().map_or((HealthState::Unknown, ""), |it| (it.state, &it.cause));

        let is_incomplete =
            status.verified_sites.iter().any(|of| of.name == it.name && of.left_out > 0);
        let is_verified =
            !(failed.contains(&it.name) || is_incomplete || is_cut && it.may_have_failed());
        let (sites, time) = alike.entry((is_verified, state, cause, sources)).or_default();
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

/// Shows the manifests of the missing cluster-scoped objects, unless they would hide the result.
pub fn manifests(status: &RestoreStatus, is_wide: bool) -> String {
    let text = status.missing.as_ref().map_or("", |it| &it.manifests);
    if text.is_empty() {
        String::new()
    } else if is_wide || text.len() <= MAX_MANIFEST_BYTES {
        let lines = String::from_iter(text.lines().map(|line| printable(line) + "\n"));
        format!("Manifests for an administrator:\n{lines}---\n")
    } else {
        "To see the manifests of the missing objects, add -o wide.\n".to_owned()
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
