//! Computes when a drill is due and when it is overdue. Pure functions.

use kube::ResourceExt;

use crate::cluster::runtime::schedule::{Schedule, hash};
use crate::kinds::{DrillTrigger, RestoreDrill, Time, names};

/// Time after a run's timeout that is allowed for cleanup and recording before the drill is
/// overdue.
const GRACE_SECONDS: i64 = 1800;
/// Maximum length of the drill's name within a run's name.
const MAX_PREFIX_LENGTH: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    Slot(Time),
    /// A user requested a run with this annotation value.
    Requested(String),
    /// The drill has no schedule and has never run.
    Created,
}

impl Due {
    pub fn trigger(&self) -> DrillTrigger {
        match self {
            Due::Slot(_) => DrillTrigger::Schedule,
            Due::Requested(_) => DrillTrigger::Asked,
            Due::Created => DrillTrigger::Created,
        }
    }
}

/// Parses the drill's schedule. Returns `None` if it has none.
pub fn parse_schedule(drill: &RestoreDrill) -> Result<Option<Schedule>, String> {
    let zone = drill.spec.time_zone.as_deref();
    match &drill.spec.schedule {
        Some(schedule) => Schedule::new("spec", schedule, zone, None).map(Some),
        // Report an invalid time zone even if no schedule uses it.
        None => Schedule::new("spec", "@monthly", zone, None).map(|_| None),
    }
}

/// Returns the trigger of the run that is due now. After missed slots, only the latest one runs.
pub fn due(drill: &RestoreDrill, table: Option<&Schedule>, now: Time) -> Option<Due> {
    let status = drill.status.clone().unwrap_or_default();
    if let Some(requested) = drill.annotations().get(names::ANNOTATION_RUN_NOW)
        && status.last_run_now.as_ref() != Some(requested)
    {
        return Some(Due::Requested(requested.clone()));
    }
    if drill.spec.suspend {
        return None;
    }
    match table {
        Some(table) => {
            let slot = table.latest(now)?;
            (slot > since(drill, now)?).then_some(Due::Slot(slot))
        }
        None => status.runs.is_empty().then_some(Due::Created),
    }
}

/// Returns the time up to which slots are either handled or older than the drill.
fn since(drill: &RestoreDrill, now: Time) -> Option<Time> {
    let created = drill.metadata.creation_timestamp.as_ref().map(Time::from);
    let last = drill.status.as_ref().and_then(|status| status.last_schedule_time);
    // A future time, written while a clock was wrong, must not block the schedule.
    last.or(created).map(|since| since.min(now))
}

/// Returns whether a scheduled run should have succeeded by now, but none has.
pub fn is_overdue(drill: &RestoreDrill, now: Time) -> bool {
    if drill.spec.suspend {
        return false;
    }
    let table = match parse_schedule(drill) {
        Ok(Some(table)) => table,
        Ok(None) => return false,
        // A drill with an invalid schedule never runs automatically.
        Err(_) => return true,
    };
    let allowance = drill.spec.timeout_seconds + GRACE_SECONDS;
    let Some(slot) = table.latest(now.plus_seconds(-allowance)) else { return false };
    let created = drill.metadata.creation_timestamp.as_ref().map(Time::from);
    let success = drill.status.as_ref().and_then(|status| status.last_success_time);
    created.is_none_or(|created| created <= slot) && success.is_none_or(|success| success < slot)
}

/// Returns the name of a run. A scheduled run gets the same name on every reconcile.
pub fn name(drill: &RestoreDrill, due: &Due, now: Time) -> String {
    let mut prefix = drill.name_any();
    prefix.truncate(MAX_PREFIX_LENGTH);
    let uid = drill.uid().unwrap_or_default();
    let time = match due {
        Due::Slot(slot) => slot.utc().format("%Y%m%dt%H%M").to_string(),
        Due::Requested(_) | Due::Created => now.utc().format("%Y%m%dt%H%M%S").to_string(),
    };
    format!("drill-{prefix}-{time}-{:06x}", hash(&uid) & 0xff_ffff)
}

/// Returns the seed of a run. The status records it, so that the sample can be reproduced.
pub fn seed(drill: &RestoreDrill, run: &str) -> i64 {
    let text = format!("{}/{run}", drill.uid().unwrap_or_default());
    // Use 53 bits, which a JSON number represents exactly.
    i64::try_from(hash(&text) >> 11).unwrap_or_default()
}
