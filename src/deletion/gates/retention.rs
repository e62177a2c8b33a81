//! Gate 6: the retention window has elapsed. Pure.

use kube::ResourceExt;

use super::input::{GateInput, Verdict, clocks_disagree, window_end};
use crate::deletion::facts::advice::Advice;
use crate::kinds::{DeletionRequest, Reason, RequestState};

pub(super) fn retention_elapsed(input: &GateInput<'_>) -> Verdict {
    let Some(window) = &input.retention else {
        return match input.state {
            RequestState::Held | RequestState::Purging if clocks_disagree(input).is_some() => {
                Verdict::closed(Reason::ClocksDisagree, clocks_disagree(input).unwrap_or_default())
            }
            RequestState::Held | RequestState::Purging => Verdict::closed(
                Reason::WindowNotBegun,
                "the retention window starts when every entity is backed up and has stopped",
            ),
            _ => Verdict::deferred(),
        };
    };
    if let Some(skew) = clocks_disagree(input) {
        return Verdict::closed(Reason::ClocksDisagree, skew);
    }
    let end = window_end(input, window);
    if input.now < end || input.facts.api_time < end {
        return Verdict::closed(
            Reason::WindowRunning,
            Advice::new(
                format!(
                    "{} until {end}; to stop the deletion, cancel the request",
                    if input.facts.request.spec.deletes() {
                        "held"
                    } else {
                        "the backups are kept"
                    },
                ),
                DeletionRequest::how_to_cancel(&input.facts.request.name_any()),
            ),
        );
    }
    Verdict::open(Reason::WindowPassed, format!("held from {} to {end}", window.start_time))
}
