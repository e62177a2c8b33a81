//! Gate 3: the guard is enforced and unchanged since planning. Pure.

use super::input::{GateInput, Verdict};
use crate::deletion::facts::advice::Advice;
use crate::guard::Mode;
use crate::kinds::format::counted;
use crate::kinds::{Reason, RequestAction};

pub(super) fn guard_in_place(input: &GateInput<'_>) -> Verdict {
    let guard = &input.facts.guard;
    if let Some(first) = guard.problems.first() {
        return Verdict::closed(
            Reason::GuardMissing,
            Advice::new(
                format!(
                    "{first} ({}); reinstall the guard",
                    counted(guard.problems.len(), "problem")
                ),
                format!(
                    "kubectl apply --server-side -f deploy/admission/{}",
                    if guard.mode == Mode::Warn { " -f deploy/admission/warn/" } else { "" }
                ),
            ),
        );
    }
    if guard.mode == Mode::Warn && input.facts.request.spec.action() != RequestAction::Release {
        return Verdict::closed(
            Reason::GuardInWarnMode,
            "the guard is in the mode Warn, in which nothing is purged or erased; see docs/deletion.md#the-mode-warn",
        );
    }
    if guard.fingerprint != input.head.guard {
        return Verdict::closed(
            Reason::GuardChanged,
            "the guard has changed since the plan was created",
        );
    }
    if guard.frozen {
        return Verdict::closed(
            Reason::Frozen,
            Advice::new(
                "the circuit breaker has frozen deletions; to lift that",
                "kubectl reprieve unfreeze --reason TEXT",
            ),
        );
    }
    Verdict::open(Reason::GuardInPlace, "all admission policies are enforced")
}
