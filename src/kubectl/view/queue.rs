//! Reports a queue that makes backups late.

use super::finding::{Finding, bad};
use crate::kinds::format::{counted, duration};
use crate::kinds::{Backup, Time};

pub fn finding(backups: &[Backup], now: Time) -> Option<Finding> {
    let waits = Vec::from_iter(backups.iter().filter_map(|it| it.queued_seconds(now)));
    let longest = waits.iter().copied().max().filter(|it| *it > Backup::MAX_QUEUED_SECONDS)?;

    let summary = format!(
        "backups are late, because the queue for snapshots and movers has {}, for up to {}",
        counted(waits.len(), "Backup"),
        duration(longest)
    );
    Some(bad(
        summary,
        "Allow more movers, or back up less often. See docs/runbooks/backups-queued.md",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_wait_of_more_than_an_hour_is_reported() {
        let created = Time::from(chrono::Utc::now());
        for (type_, seconds, is_late) in
            [("Queued", 3600, false), ("Queued", 3601, true), ("Reconciling", 9000, false)]
        {
            let condition = json!({"type": type_, "status": "True", "reason": "CopyingData", "message": "", "lastTransitionTime": created});
            let backup = json!({
                "metadata": {"creationTimestamp": created}, "spec": {"siteRef": {"name": "acme"}},
                "status": {"conditions": [condition]},
            });

            let found =
                finding(&[serde_json::from_value(backup).unwrap()], created.plus_seconds(seconds));
            assert_eq!(found.is_some(), is_late, "{type_} for {seconds} s");
        }
    }
}
