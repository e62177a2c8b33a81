//! Selects the current hook and its next step. Pure functions.

use super::job::{LiveJob, describe};
use crate::kinds::{Hook, HookState, HookStatus, OnHookError, Time};

/// Extra time for the Job to report its own timeout. The Job's deadline counts from when it was
/// resumed, which is later than the hook's start time.
pub const GRACE_SECONDS: i64 = 5;

#[derive(Clone, Debug, PartialEq)]
pub enum Turn<'a> {
    /// All hooks have finished, and none with `onError: Fail` has failed.
    Done,
    /// This hook failed with `onError: Fail`, so no later hook runs.
    Stopped(&'a HookStatus),
    /// The hook to work on, and its recorded status.
    Current(&'a Hook, Option<&'a HookStatus>),
}

/// Selects the current hook. Hooks run one at a time, in list order.
pub fn turn<'a>(hooks: &'a [Hook], records: &'a [HookStatus]) -> Turn<'a> {
    for hook in hooks {
        match records.iter().find(|record| record.name == hook.name) {
            None => return Turn::Current(hook, None),
            Some(record) if !record.state.has_ended() => return Turn::Current(hook, Some(record)),
            Some(record) if record.state.is_error() && hook.on_error == OnHookError::Fail => {
                return Turn::Stopped(record);
            }
            Some(_) => {}
        }
    }
    Turn::Done
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the Job in a suspended state.
    Create,
    /// Record the Job's UID, which allows the Job to run.
    Begin {
        uid: String,
    },
    /// Resume the Job if it still has this UID.
    Resume {
        uid: String,
    },
    Wait,
    /// Stop the Job with this UID, and record the timeout.
    Stop {
        uid: String,
    },
    /// Record the result.
    End(HookState, String),
}

/// Returns the next step for a hook. `subject` must match the Job's `reprieve.dev/hook-of`
/// annotation.
pub fn next(
    hook: &Hook,
    record: Option<&HookStatus>,
    live: Option<&LiveJob>,
    subject: &str,
    now: Time,
) -> Step {
    let Some(record) = record else {
        // Without a record, an existing Job was never resumed, so it is safe to use.
        return match live {
            None => Step::Create,
            Some(live) if live.subject.as_deref() == Some(subject) => {
                Step::Begin { uid: live.uid.clone() }
            }
            Some(_) => Step::End(HookState::Refused, name_taken_message()),
        };
    };
    let same = |live: &&LiveJob| Some(&live.uid) == record.job_uid.as_ref();
    let Some(live) = live.filter(same) else {
        let message =
            "the Job was deleted before it finished; the hook is not run again".to_owned();
        return Step::End(HookState::Lost, message);
    };
    if let Some(end) = &live.end {
        return Step::End(end.state(), describe(end));
    }
    let limit = hook.timeout_seconds.saturating_add(GRACE_SECONDS);
    if record.start_time.is_some_and(|start| now.seconds_since(start) >= limit) {
        return Step::Stop { uid: live.uid.clone() };
    }
    // A finished Job can be suspended too, but that case has returned above.
    match live.suspended {
        true => Step::Resume { uid: live.uid.clone() },
        false => Step::Wait,
    }
}

fn name_taken_message() -> String {
    "another Job already has this name; delete that Job or rename the hook".to_owned()
}

pub fn timeout_message(hook: &Hook, why: &str) -> String {
    format!("timed out after {} s: {why}", hook.timeout_seconds)
}

/// Formats a hook's status, such as `hook dump (TimedOut): …`.
pub fn describe_hook(record: &HookStatus) -> String {
    let hook_state = format!("hook {} ({:?})", record.name, record.state);
    match &record.message {
        Some(message) => format!("{hook_state}: {message}"),
        None => hook_state,
    }
}
