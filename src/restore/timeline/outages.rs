//! Connects the Sites that are down with their entries, and finds the next step for each.

use std::collections::{BTreeMap, HashMap};

use kube::ResourceExt;

use super::describe::{Refusal, Refusals, command, is_destructive, undone};
use crate::journal::timeline::entries::Entry;
use crate::kinds::format::{displayed, site_argument};
use crate::kinds::{Outage, Site, Timeline, TimelineAction, Undone};
use crate::restore::serving::State;
use crate::restore::undo::fleet::Undo;
use crate::store::CatalogueEntry;

const MAX_LISTED: usize = 500;
const MAX_ADVISED: usize = 10;
const MAX_MESSAGE_BYTES: usize = 200;
/// An older entry is an unlikely cause.
const RECENT_SECONDS: i64 = 86_400;

/// The cluster cannot show that a tenant has lost all its workloads.
pub fn add_deleted(states: &mut BTreeMap<String, State>, entries: &[&Entry]) {
    let parts = entries.iter().filter(|it| is_destructive(it)).flat_map(|it| &it.parts);
    for part in parts {
        let mut lost = part
            .events
            .iter()
            .filter(|it| it.action == TimelineAction::Deleted && !it.is_undone && !it.is_routine);
        let workload = lost.find(|it| it.key.group == "apps" || it.key.is("", "Namespace"));
        if let Some((event, state @ State::Idle)) = workload.zip(states.get_mut(&part.site.name)) {
            *state = State::Down(format!(
                "{} was deleted, and no workload is running",
                event.key.displayed()
            ));
        }
    }
}

/// `undo` is unset if the journal cannot be read.
pub async fn list(
    undo: Option<&Undo<'_>>,
    sites: &[Site],
    states: &BTreeMap<String, State>,
    entries: &[&Entry],
    refusals: &Refusals,
) -> Vec<Outage> {
    let mut open: HashMap<&String, Vec<&Entry>> = HashMap::new();
    for entry in entries.iter().filter(|it| !it.writer().is_reprieve()) {
        for part in entry.parts.iter().filter(|it| undone(it.events.iter()) != Undone::Fully) {
            open.entry(&part.site.name).or_default().push(entry);
        }
    }

    let mut all = vec![];
    for site in sites {
        let name = site.name_any();
        let Some(State::Down(why)) = states.get(&name).filter(|_| all.len() < MAX_LISTED) else {
            continue;
        };
        let its = open.get(&name).map_or(&[][..], Vec::as_slice);
        let advice = match undo.filter(|_| all.len() < MAX_ADVISED) {
            Some(undo) => Some(advise(undo, site, its, refusals).await),
            None => None,
        };
        let last_entry = its.last().map(|it| it.id().to_string());
        all.push(Outage {
            site: name,
            message: displayed(why, MAX_MESSAGE_BYTES),
            last_entry,
            advice,
        });
    }
    all
}

async fn advise(undo: &Undo<'_>, site: &Site, entries: &[&Entry], refusals: &Refusals) -> String {
    let refusal = |entry: &Entry| {
        refusals.get(&entry.parts.iter().find(|it| it.site.id == site.spec.id)?.first().hash)
    };
    let is_cause =
        |it: &Entry| is_destructive(it) && undo.ctx.now().seconds_since(it.end()) <= RECENT_SECONDS;
    if let Some(last) =
        entries.last().filter(|it| is_cause(it) && !matches!(refusal(it), Some(Refusal::Whole(_))))
    {
        let command = command(last, &[&site.spec.id], refusal(last).is_none());
        return format!("If that is the cause, run `{command}`");
    }
    if entries.iter().any(|it| is_cause(it)) {
        return format!(
            "For the earlier entries, run `{} {}`",
            Timeline::COMMAND,
            site_argument(&site.spec.id)
        );
    }

    let files = match undo.backups_of(site).await.as_deref().map(|all| newest_files(site, all)) {
        Ok(Some(backup)) => {
            let copied =
                backup.data.iter().filter(|it| it.volume.is_some()).map(|it| it.name.clone());
            let claims = copied.chain(backup.own_snapshots().map(|it| it.claim.clone()));
            let command = backup.rollback(std::collections::BTreeSet::from_iter(claims));
            format!(
                "The newest copy of its files is from {}. If they were damaged since, run `{command}`",
                backup.time
            )
        }
        Ok(None) => "No backup has a copy of its files".to_owned(),
        Err(_) => "Its backups cannot be listed".to_owned(),
    };
    let is_recent =
        entries.last().is_some_and(|it| undo.ctx.now().seconds_since(it.end()) <= RECENT_SECONDS);
    let objects = match undo.records_changes(site) {
        false => {
            "Changes to its objects are not recorded, so compare them with `kubectl reprieve diff`"
        }
        true if is_recent => {
            "Check what that has added. No recorded change or deletion from the last day is in effect"
        }
        true => "No recorded change or deletion from the last day is in effect",
    };
    format!("{objects}. {files}")
}

pub fn has_files(backup: &CatalogueEntry) -> bool {
    backup.data.iter().any(|it| it.volume.is_some()) || backup.own_snapshots().next().is_some()
}

/// Loss detection holds a backup because the later ones lack something.
fn newest_files<'a>(site: &Site, all: &'a [CatalogueEntry]) -> Option<&'a CatalogueEntry> {
    let is_held = |backup: &&CatalogueEntry| {
        site.status.iter().flat_map(|it| &it.held_backups).any(|it| it.name == backup.backup)
    };
    let with_files = all.iter().filter(|it| has_files(it));
    with_files.clone().rfind(is_held).or(CatalogueEntry::newest(with_files, None))
}
