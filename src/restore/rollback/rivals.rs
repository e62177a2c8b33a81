//! Lets one rollback at a time act on a PVC. Pure.
//!
//! A rollback records the stage `Preparing` before it looks for others, and leaves that stage only if it finds none. Of
//! two rollbacks, at least one therefore sees the other.

use kube::ResourceExt;

use crate::kinds::{Restore, RollbackStage, RollbackStatus};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    Own,
    /// Another rollback is about to end.
    Wait(String),
    /// The rollback with this UID only waits for its workloads, and makes way for this one.
    Follow(String, String),
    /// Another rollback comes first.
    Yield(String),
}

/// Returns the plan of a rollback that is confirmed and has not ended.
pub fn running(restore: &Restore) -> Option<&RollbackStatus> {
    let plan = restore.status.as_ref()?.rollback.as_ref();
    plan.filter(|plan| plan.stage != RollbackStage::Planned && !restore.has_ended())
}

/// `all` comes from a watch. It is complete for this decision once it shows that `own` is running.
pub fn turn(own: &Restore, plan: &RollbackStatus, all: &[Restore]) -> Turn {
    use RollbackStage::{Preparing, Starting};
    let order = |it: &Restore| (it.status.as_ref().and_then(|it| it.start_time), it.name_any());
    let mut turn = match all.iter().any(|it| it.uid() == own.uid() && running(it).is_some()) {
        true => Turn::Own,
        false => Turn::Wait("checking for other rollbacks".to_owned()),
    };
    for other in all.iter().filter(|it| it.uid() != own.uid()) {
        let Some(theirs) = running(other) else { continue };
        let mut claims = plan.volumes.iter().map(|it| &it.claim);
        let Some(claim) = claims.find(|claim| theirs.volumes.iter().any(|it| it.claim == **claim))
        else {
            continue;
        };
        let why = format!("Restore {} is rolling back PVC {claim}", other.name_any());
        let yields = match (plan.stage, theirs.stage) {
            (Preparing, Preparing) => order(other) < order(own),
            // A rollback that only waits for its workloads makes way for a new one. Until that one
            // says that it waits, it may be about to be refused, and both would fail.
            (Starting, Preparing) => theirs.follows.is_some() && theirs.follows == own.uid(),
            (_, stage) => stage != Starting,
        };
        if yields {
            return Turn::Yield(why);
        }
        turn = match theirs.stage {
            Starting => {
                let why = format!("waiting for the earlier rollback {} to end", other.name_any());
                Turn::Follow(other.uid().unwrap_or_default(), why)
            }
            _ => Turn::Wait(format!("{why}; waiting for it to end")),
        };
    }
    turn
}
