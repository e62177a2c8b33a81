//! An auditor learns from `doctor` and from the alerts' metrics that a protection has stopped working.

mod denied_writes;
mod emptied_store;

use std::time::{Duration, Instant};

use super::Office;
use crate::real_node::stage::eventually;
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, metric};

impl Office {
    /// Waits until `doctor` has a failed check with all these fragments, or until it has none.
    #[track_caller]
    fn wait_for_doctor(&self, fragments: &[&str], is_expected: bool) {
        let started = Instant::now();
        loop {
            let findings = self.json("auditor", "doctor");
            let mut failed = elements(&findings).iter().filter(|it| it["health"] == "Bad");
            let matches =
                |summary: &str| fragments.iter().all(|fragment| summary.contains(fragment));
            if failed.any(|it| matches(text(&it["summary"]))) == is_expected {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "{fragments:?}: {is_expected}: {findings:#}");
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    #[track_caller]
    fn wait_for_metric(&self, series: &str, is_raised: bool) {
        let is_as_expected =
            || metric(&self.operator, series).is_some_and(|it| (it > 0.0) == is_raised);
        eventually(&format!("{series} > 0 to be {is_raised}"), is_as_expected);
    }

    fn patch_policy(&self, spec: &str) {
        self.kubectl(&format!(r#"patch dpol default --type=merge -p {{"spec":{spec}}}"#));
    }
}
