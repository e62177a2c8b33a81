//! Describes what the operator reports on its two Leases: work that keeps failing, and an emptied store.

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::finding::{Finding, bad};
use super::reader::Reader;
use crate::cli::text::printable;
use crate::cluster::runtime::failures::Summary;
use crate::kinds::names;
use crate::store::emptied;

/// Returns `None` if the operator is from a release that reports no failures.
pub fn reported(leader: &Lease) -> Option<Vec<Summary>> {
    serde_json::from_str(leader.annotations().get(names::ANNOTATION_FAILURES)?).ok()
}

pub fn findings(leader: Option<&Lease>, store: Option<&Lease>, reader: &Reader) -> Vec<Finding> {
    let emptied = store.and_then(emptied::recorded_on).map(|time| {
        let summary = format!(
            "{}, as noticed at {}, so backups and the journal may be lost, and nothing expires",
            emptied::CAUSE,
            reader.time(time)
        );
        bad(summary, "See docs/runbooks/store-emptied.md")
    });

    let failures = leader.and_then(reported).unwrap_or_default();
    emptied.into_iter().chain(failures.iter().map(|it| describe(it, reader))).collect()
}

fn describe(failure: &Summary, reader: &Reader) -> Finding {
    let Summary { controller, count, subject, since, cause } = failure;
    let subjects = match count {
        _ if subject.is_empty() => String::new(),
        0 | 1 => format!(" for {subject}"),
        _ => format!(" for {subject} and {} more", count - 1),
    };
    let summary = format!(
        "the {controller} controller has been failing since {}{subjects}: {cause}",
        reader.time(*since)
    );
    bad(printable(&summary), "The operator retries. See docs/runbooks/objects-failing.md")
}
