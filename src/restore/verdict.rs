//! Decides whether a restore, a rollback or a restore into a new PVC has succeeded. Pure.

use serde_json::Value;

use crate::kinds::{ClaimResult, Reason};

/// A PVC that the operation writes, or that one of its workloads uses.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The PVC, as `namespace/name`.
    pub name: String,
    pub asked: Asked,
    pub got: Got,
    /// Whether it has no volume yet, although it names one or a Pod needs one.
    pub is_binding: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// It had no data, or the user has chosen to leave it as it is.
    Nothing,
    /// It must exist with the tenant's data, which may be newer than the backup.
    Data,
    /// This operation must give it the data.
    Replacement,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Got {
    Missing,
    /// It is being deleted. Holds the description.
    Terminating(String),
    /// This operation has not given it any data.
    Untouched,
    /// It is untouched, and is known to lack files of the backup. Holds the description.
    Diminished(String),
    /// It has an old volume that nothing has mounted since.
    Unconfirmed,
    Restored(ClaimResult),
}

impl Claim {
    pub fn of(name: &str, asked: Asked, live: Option<&Value>, restore_uid: &str) -> Self {
        let got = match live.filter(|it| it["status"]["phase"] != "Lost") {
            None => Got::Missing,
            Some(live) if !live["metadata"]["deletionTimestamp"].is_null() => {
                Got::Terminating(format!("PVC {name} is being deleted"))
            }
            Some(live) => {
                let own = ClaimResult::recorded_on(live).filter(|(by, _)| by == restore_uid);
                own.map_or(Got::Untouched, |(_, result)| Got::Restored(result))
            }
        };
        let is_binding = live.is_some_and(|it| {
            it["spec"]["volumeName"].is_string() && it["status"]["phase"] == "Pending"
        });
        Self { name: name.to_owned(), asked, got, is_binding }
    }

    fn problem(&self, accepts_loss: bool) -> Option<Problem> {
        let name = &self.name;
        let (reason, message) = match (self.asked, &self.got) {
            (_, Got::Terminating(why)) => (Reason::ClaimTerminating, why.clone()),
            (_, Got::Unconfirmed) => {
                let why = "its volume is unconfirmed, because nothing has mounted it; its disk may not exist. Mount \
               the PVC in a Pod, and restore the Site again if that fails";
                (Reason::VolumeUnconfirmed, why.to_owned())
            }
            (Asked::Nothing, _) => return None,
            (_, Got::Missing) => {
                (Reason::DiskMissing, format!("PVC {name} or its volume does not exist"))
            }
            (Asked::Replacement, Got::Untouched | Got::Diminished(_)) => {
                (Reason::DiskMissing, format!("PVC {name} does not have the data of the backup"))
            }
            (_, Got::Diminished(why)) if !accepts_loss => (Reason::FilesLost, why.clone()),
            (_, Got::Restored(it)) if it.lost_files > 0 && !accepts_loss => {
                (Reason::FilesLost, it.message.clone())
            }
            _ => return None,
        };
        Some(Problem { claim: name.clone(), reason, message })
    }
}

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub claims: Vec<Claim>,
    /// A workload that the operation has created or started, and that is not ready.
    pub not_ready: Option<String>,
    /// Whether an object was refused, or did not become ready in time.
    pub lacks_objects: bool,
    pub accepts_loss: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub claim: String,
    pub reason: Reason,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Verified,
    Waiting(String),
    /// Holds the PVCs that are at fault, if any.
    Failed(Vec<Problem>),
}

pub fn verdict(outcome: &Outcome) -> Verdict {
    let problems: Vec<_> =
        outcome.claims.iter().filter_map(|it| it.problem(outcome.accepts_loss)).collect();
    if outcome.lacks_objects || !problems.is_empty() {
        return Verdict::Failed(problems);
    }
    let binding = outcome.claims.iter().find(|it| it.is_binding && it.asked != Asked::Nothing);
    let binding = binding.map(|it| format!("PVC {} is not bound", it.name));
    outcome.not_ready.clone().or(binding).map_or(Verdict::Verified, Verdict::Waiting)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(asked: Asked, got: &Got) -> Outcome {
        let claim = Claim { name: "a/data".into(), asked, got: got.clone(), is_binding: false };
        Outcome { claims: vec![claim], ..Outcome::default() }
    }

    #[test]
    fn a_pvc_must_have_what_was_asked_for() {
        let salvaged = Got::Restored(ClaimResult { lost_files: 1, ..ClaimResult::default() });
        // The columns are Nothing, Data, Data with an accepted loss, and Replacement.
        for (got, expected) in [
            (Got::Restored(ClaimResult::default()), [true; 4]),
            (Got::Untouched, [true, true, true, false]),
            (Got::Diminished(String::new()), [true, false, true, false]),
            (salvaged, [true, false, true, false]),
            (Got::Missing, [true, false, false, false]),
            (Got::Terminating(String::new()), [false; 4]),
        ] {
            let columns = [
                (Asked::Nothing, false),
                (Asked::Data, false),
                (Asked::Data, true),
                (Asked::Replacement, false),
            ];
            let found = columns.map(|(asked, accepts_loss)| {
                verdict(&Outcome { accepts_loss, ..outcome(asked, &got) })
            });
            assert_eq!(found.map(|it| it == Verdict::Verified), expected, "{got:?}");
        }
    }

    #[test]
    fn the_right_data_is_not_enough_until_the_tenant_runs() {
        let mut good = outcome(Asked::Data, &Got::Untouched);
        assert_eq!(
            verdict(&Outcome { lacks_objects: true, ..good.clone() }),
            Verdict::Failed(vec![])
        );
        assert_eq!(
            verdict(&Outcome { not_ready: Some("db".into()), ..good.clone() }),
            Verdict::Waiting("db".into())
        );
        good.claims[0].is_binding = true;
        assert!(matches!(verdict(&good), Verdict::Waiting(_)));
    }
}
