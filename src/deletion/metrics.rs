//! Prometheus metrics for the outcomes, approvals and state durations of DeletionRequests.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::kinds::{ConditionType, Conditions, DeletionRequestStatus, Time};
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    state: String,
    /// The reason of the `Succeeded` condition.
    reason: String,
}
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VoteLabels {
    /// `approval` or `rejection`.
    what: &'static str,
}
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: String,
}

metrics! {
    pub struct RequestMetrics {
        /// Finished DeletionRequests, by state and reason
        ended: Family<OutcomeLabels, Counter> = "requests_ended",
        /// Approvals and rejections that were valid when first observed
        votes: Family<VoteLabels, Counter> = "approvals",
        /// Time that DeletionRequests spent in each state, recorded when they leave it
        state_seconds: Family<StateLabels, Histogram> = "request_state" [Seconds]
            // The buckets range from one second to about 23 days.
            (Family::new_with_constructor(|| Histogram::new(exponential_buckets(1.0, 5.0, 10)))),
    }
    {}
}

impl ControllerMetrics for RequestMetrics {}

impl RequestMetrics {
    /// Records the changes between the previous status and the one that was just written.
    pub fn record_status_change(
        &self,
        before: Option<&DeletionRequestStatus>,
        now: &DeletionRequestStatus,
    ) {
        let new = |count: usize, what: &'static str| {
            let count = u64::try_from(count).unwrap_or(u64::MAX);
            self.votes.get_or_create(&VoteLabels { what }).inc_by(count);
        };
        let approvals = before.map_or(&[][..], |before| &before.approvals);
        new(now.approvals.iter().filter(|a| !approvals.contains(a)).count(), "approval");
        let rejections = before.map_or(&[][..], |before| &before.rejections);
        new(now.rejections.iter().filter(|r| !rejections.contains(r)).count(), "rejection");
        let Some(state) = now.state else { return };
        let left = before.and_then(|before| Some((before.state?, before.state_time?)));
        if let (Some((left, since)), Some(at)) = (left.filter(|(l, _)| *l != state), now.state_time)
        {
            let label = StateLabels { state: format!("{left:?}") };
            let seconds = at.seconds_since(since).max(0) as f64;
            self.state_seconds.get_or_create(&label).observe(seconds);
        }
        if now.has_ended() && !before.is_some_and(DeletionRequestStatus::has_ended) {
            let reason = now.conditions.get(ConditionType::Succeeded);
            let reason = reason.map_or_else(String::new, |c| c.reason.clone());
            self.ended.get_or_create(&OutcomeLabels { state: format!("{state:?}"), reason }).inc();
        }
    }
}

/// Sets `stateTime` to the time at which the request entered its current state.
pub fn set_state_time(
    before: Option<&DeletionRequestStatus>,
    now: &mut DeletionRequestStatus,
    at: Time,
) {
    let same = |before: &&DeletionRequestStatus| before.state == now.state;
    now.state_time = match before.filter(same).and_then(|before| before.state_time) {
        Some(since) => Some(since),
        None => now.state.map(|_| at),
    };
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::cluster::runtime::metric_set::MetricSet;
    use crate::kinds::{Approval, RequestState};

    fn at(seconds: i64) -> Time {
        chrono::DateTime::from_timestamp(seconds, 0).unwrap().into()
    }

    #[test]
    fn records_each_change_once() {
        let mut registry = Registry::default();
        let metrics = RequestMetrics::register(&mut registry);
        let mut all: Vec<DeletionRequestStatus> = vec![];
        let approval = |user: &str| Approval { user: user.into(), digest: "d".into(), time: at(5) };
        let (ann, bob) = (approval("ann"), approval("bob"));
        for (state, approvals, time) in [
            (RequestState::AwaitingApproval, vec![], 0),
            (RequestState::AwaitingApproval, vec![ann.clone()], 40),
            (RequestState::Held, vec![ann.clone(), bob.clone()], 70),
            (RequestState::Held, vec![ann.clone(), bob.clone()], 80),
            (RequestState::Cancelled, vec![ann, bob], 100),
        ] {
            let mut now =
                DeletionRequestStatus { state: Some(state), approvals, ..Default::default() };
            set_state_time(all.last(), &mut now, at(time));
            metrics.record_status_change(all.last(), &now);
            all.push(now);
        }
        let since: Vec<Option<Time>> = all.iter().map(|status| status.state_time).collect();
        assert_eq!(since, [0, 0, 70, 70, 100].map(|time| Some(at(time))));
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            "approvals_total{what=\"approval\"} 2",
            "approvals_total{what=\"rejection\"} 0",
            "request_state_seconds_sum{state=\"AwaitingApproval\"} 70.0",
            "request_state_seconds_count{state=\"AwaitingApproval\"} 1",
            "request_state_seconds_sum{state=\"Held\"} 30.0",
            "requests_ended_total{state=\"Cancelled\",reason=\"\"} 1",
        ] {
            assert!(text.contains(line), "expected {line} in {text}");
        }
    }
}
