//! Per-site timings of each Restore and the accuracy of its estimates. Later estimates are based on
//! them, also in another cluster.

use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::Time;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/timings/v1";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunTimings {
    pub format: String,
    pub restore: String,
    pub restore_uid: String,
    /// Whether the run was a drill. Drills do not wait for workloads.
    pub drill: bool,
    pub start_time: Time,
    pub parallelism: i32,
    /// All verified sites, or an evenly drawn sample of them.
    pub sites: Vec<SiteTiming>,
    /// The volumes that were filled from the store, or an evenly drawn sample of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fills: Vec<FillTiming>,
    /// Estimates from several points of the run, with the actual durations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub estimates: Vec<CheckedEstimate>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteTiming {
    pub objects: u64,
    /// The time from the creation of the first object to that of the last.
    pub create_milliseconds: u64,
    /// The further time until the workloads were ready. Unset if the Restore did not wait for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_milliseconds: Option<u64>,
    pub verify_milliseconds: u64,
    /// The further time until the hooks succeeded. Unset if no hook ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hooks_milliseconds: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillTiming {
    /// The size in MiB, plus one for every 38 files.
    pub work: u64,
    pub milliseconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckedEstimate {
    /// The percentage of objects that had been restored at the time of the estimate.
    pub at_percent: u8,
    /// The number of sites from earlier runs that the estimate was based on.
    #[serde(default)]
    pub earlier_sites: u64,
    /// Equal to the expected time, unless the operator has corrected that with the errors of earlier runs.
    pub model_milliseconds: u64,
    pub expected_milliseconds: u64,
    pub no_later_milliseconds: u64,
    pub actual_milliseconds: u64,
}

impl Store {
    /// Records the timings of a Restore, once.
    pub async fn record_timings(&self, run: &RunTimings) -> Result<(), StoreError> {
        let location = layout::timings(run.start_time, &run.restore_uid, run.drill);
        self.put_once(&location, run).await.map(drop)
    }

    /// Returns up to `limit` of the latest timings of drills, or of other Restores, newest first.
    pub async fn last_timings(
        &self,
        drill: bool,
        limit: usize,
    ) -> Result<Documents<RunTimings>, StoreError> {
        let mut locations = self.document_locations(layout::TIMINGS).await?;
        locations.retain(|location| location.ends_with(layout::DRILL_SUFFIX) == drill);
        // Each file name starts with its timestamp.
        locations.sort_by(|a, b| b.cmp(a));
        locations.truncate(limit);
        self.documents_at(locations).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store::fixtures::memory;

    fn run(uid: &str, start: &str) -> RunTimings {
        RunTimings {
            format: FORMAT.to_owned(),
            restore: "r".into(),
            restore_uid: uid.into(),
            drill: false,
            start_time: serde_json::from_value(json!(start)).unwrap(),
            parallelism: 16,
            sites: vec![],
            fills: vec![],
            estimates: vec![],
        }
    }

    #[tokio::test]
    async fn returns_the_newest_timings() {
        let store = memory();
        assert!(store.last_timings(false, 2).await.unwrap().good.is_empty());
        for (uid, start) in [("c", "2026-11-22T09:00:00Z"), ("a", "2026-11-22T10:00:00Z")] {
            store.record_timings(&run(uid, start)).await.unwrap();
        }
        store.record_timings(&run("b", "2025-11-22T17:00:00Z")).await.unwrap();
        // A second write does not replace the first.
        let again = RunTimings { parallelism: 1, ..run("a", "2026-11-22T10:00:00Z") };
        store.record_timings(&again).await.unwrap();
        // Frequent drills must not displace the timings of real restores.
        for (uid, start) in [("d", "2026-11-23T10:00:00Z"), ("e", "2026-11-24T10:00:00Z")] {
            store.record_timings(&RunTimings { drill: true, ..run(uid, start) }).await.unwrap();
        }
        assert_eq!(store.last_timings(true, 1).await.unwrap().good[0].restore_uid, "e");
        let found = store.last_timings(false, 2).await.unwrap();
        let uids: Vec<(&str, i32)> =
            found.good.iter().map(|run| (&*run.restore_uid, run.parallelism)).collect();
        assert_eq!(uids, [("a", 16), ("c", 16)]);
    }
}
