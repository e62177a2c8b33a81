//! Renders the period of an undo, and the command that reverses it.

use std::collections::BTreeSet;

use super::reader::Reader;
use crate::kinds::format::site_argument;
use crate::kinds::{Command, ObjectSelector, Restore, Time, UndoSource};
use kube::ResourceExt as _;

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

/// Returns the command that reverses a rollback, or an undo of changes, whose writes are in the journal too.
pub fn reversal(restore: &Restore) -> Option<String> {
    if restore.leads_rollbacks() {
        let status = restore.status.as_ref()?;
        let has_changed = !status.volumes.is_empty() || !status.verified_sites.is_empty();
        let command = Command::Undo { restore: &restore.name_any() };
        return has_changed.then(|| format!("To give these Sites their previous volumes, or only those that you name, run:\n  {command}\n"));
    }

    // Without a failure, the summary of a single rollback is shown, and has this command.
    if let Some(status) = restore.status.as_ref().filter(|it| !it.failures.is_empty())
        && let Some(plan) = status.rollback.as_ref().filter(|it| it.revert_cause.is_none())
        && plan.volumes.iter().any(|it| it.kept_volume.is_some())
    {
        let command = Command::Undo { restore: &restore.name_any() };
        return Some(format!("To give the Site its previous volumes, run:\n  {command}\n"));
    }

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
    Some(format!("To reverse what this undo has overwritten, run:\n  {command}\n"))
}
