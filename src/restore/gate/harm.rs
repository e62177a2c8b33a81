//! Why the gate refuses a plan, and the way on. Pure.

use super::facts::{DeadDisk, ForeignAddress, Stuck, StuckPod};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::listed;
use crate::kinds::{Command, Timeline};

const MAX_NAMED: usize = 5;
const RETAIN_CLAIMS: &str =
    r#"{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Retain"}}}"#;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Harm {
    TakesAddress(ForeignAddress),
    DeletesClaim {
        claim: ObjectKey,
        cause: ObjectKey,
        /// The StatefulSet whose policy the user can change, so that the PVC stays.
        set: Option<ObjectKey>,
    },
    DropsTerminating {
        claims: Vec<ObjectKey>,
        swapped: Vec<ObjectKey>,
        /// The workload that would stop, or its custom resource.
        cause: ObjectKey,
    },
    MixesVolumes {
        claim: ObjectKey,
        newer: Vec<ObjectKey>,
        replaced: Vec<ObjectKey>,
    },
    OutdatedMember {
        claim: ObjectKey,
        newer: Vec<ObjectKey>,
    },
    Rebuilt {
        claim: ObjectKey,
        replaced: Vec<ObjectKey>,
    },
    CannotStop {
        claim: ObjectKey,
        pod: StuckPod,
    },
    CannotStart(DeadDisk),
}

/// How the user's command names a PVC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    Object,
    Claim,
}

fn names(claims: &[ObjectKey]) -> String {
    listed(&Vec::from_iter(claims.iter().map(ObjectKey::claim_name)), MAX_NAMED)
}

impl Harm {
    /// Returns the PVC whose swap is refused, if the others can go on.
    pub fn claim(&self) -> Option<&ObjectKey> {
        match self {
            Self::MixesVolumes { claim, .. }
            | Self::Rebuilt { claim, .. }
            | Self::CannotStop { claim, .. }
            | Self::CannotStart(DeadDisk { claim, .. }) => Some(claim),
            Self::DropsTerminating { claims, .. } => claims.first(),
            _ => None,
        }
    }

    /// Returns the object without whose write or restart the rest is harmless.
    pub fn object(&self) -> Option<&ObjectKey> {
        match self {
            Self::TakesAddress(ForeignAddress { route: cause, .. })
            | Self::DeletesClaim { cause, .. }
            | Self::DropsTerminating { cause, .. } => Some(cause),
            _ => None,
        }
    }

    /// Says what would happen, in words that follow "because".
    pub fn describe(&self, site: &str) -> String {
        match self {
            Self::TakesAddress(ForeignAddress { address, holder, .. }) => {
                format!(
                    "{site} would take the address {address} from {holder}, which is not in its Site"
                )
            }
            Self::DeletesClaim { claim, cause, .. } => format!(
                "{cause} would delete PVCs of {site}, such as {}, by scaling in",
                claim.claim_name()
            ),
            Self::DropsTerminating { claims, .. } => format!(
                "{site} would lose the terminating PVC {} as soon as its Pods stop",
                names(claims)
            ),
            Self::MixesVolumes { claim, newer, .. } | Self::OutdatedMember { claim, newer } => {
                format!(
                    "PVC {} of {site} would go back, while {} of the same workload would keep newer data, which an outdated member can overwrite",
                    claim.claim_name(),
                    names(newer)
                )
            }
            Self::Rebuilt { claim, .. } => format!(
                "the members beside PVC {} of {site} were rebuilt one after another, so their earlier volumes are from different times",
                claim.claim_name()
            ),
            Self::CannotStop { claim, pod: StuckPod { name, cause, .. } } => {
                let why = match cause {
                    Stuck::OnNode(node) => {
                        format!("cannot stop while its node {node} is not ready")
                    }
                    Stuck::Overdue => "is still terminating after its grace period".to_owned(),
                    Stuck::Unmanaged => {
                        "runs a task or has no controller that would recreate it".to_owned()
                    }
                };
                format!("{site} would stay down for PVC {}: Pod {name} {why}", claim.claim_name())
            }
            Self::CannotStart(DeadDisk { claim, volume, why, .. }) => format!(
                "{site} could not start on the volume {volume} of PVC {}: {why}",
                claim.claim_name()
            ),
        }
    }

    /// Returns the whole message. `by_name` says how to replace only some PVCs, if a flag does not.
    pub fn refusal(&self, site: &str, naming: Naming, by_name: Option<Command<'_>>) -> String {
        let flags = |claims: &[ObjectKey]| -> String {
            let flag = if naming == Naming::Object { "--object pvc/" } else { "--claim " };
            claims.iter().map(|it| format!(" {flag}{}", it.claim_name())).collect()
        };

        // The flag also selects, and a password must return with its volume.
        let passwords = if naming == Naming::Object { " --object secret" } else { "" };
        let way_on = match self {
            Self::TakesAddress(_) => {
                "If that address should move, give the other route another one, and try again"
                    .to_owned()
            }
            Self::DeletesClaim { set: Some(set), .. } => format!(
                "To keep those PVCs, run `kubectl patch statefulset {} -n {} -p '{RETAIN_CLAIMS}'`, and try again",
                set.name,
                set.namespace.as_deref().unwrap_or_default()
            ),
            Self::DeletesClaim { .. } => {
                "If it must shrink, save those PVCs, and edit it yourself".to_owned()
            }
            Self::DropsTerminating { claims, swapped, .. } if naming == Naming::Claim => {
                format!("Name all of these PVCs:{}{}", flags(swapped), flags(claims))
            }
            Self::DropsTerminating { .. } => {
                format!("Undo its deletion too, which `{}` lists", Timeline::COMMAND)
            }
            Self::MixesVolumes { replaced, .. } | Self::Rebuilt { replaced, .. } => format!(
                "A database that has rebuilt its member needs nothing. If the other PVCs were deleted too, undo all those entries together. To go back anyway, after the other volumes are saved, {}",
                by_name.map_or_else(
                    || format!("add{}{passwords}", flags(replaced)),
                    |it| format!("run `{it}`")
                )
            ),
            Self::OutdatedMember { .. } => {
                "If they belong to different databases, restore this PVC together with its workload. If another member has taken over, deploy this one empty, so that it copies that data. To go back anyway, after the other volumes are saved, add --accept-data-loss".to_owned()
            }
            Self::CannotStop { pod: StuckPod { cause: Stuck::OnNode(_), .. }, .. } => {
                "Try again when that node is ready or deleted".to_owned()
            }
            Self::CannotStop { .. } => "Try again when that Pod is gone".to_owned(),
            Self::CannotStart(DeadDisk { rollback: Some(command), .. }) => {
                format!(
                    "Unless other members have its data, use a backup of that volume: run `{command}`"
                )
            }
            Self::CannotStart(_) => {
                "No backup has that volume. To bind it anyway, scale its workload to zero first"
                    .to_owned()
            }
        };
        format!("refused, because {}. {way_on}", self.describe(site))
    }
}
