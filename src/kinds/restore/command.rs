//! The plugin commands that messages advise. A rollback cannot be built without its backup and its PVCs, because the
//! newest backup often has the damage.

use std::fmt;

use crate::kinds::format::site_argument;
use crate::kinds::time::Time;

/// The start of every command.
pub(crate) const PLUGIN: &str = "kubectl reprieve";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command<'a> {
    /// Restores what is missing, by default from the newest backup.
    Restore {
        id: &'a str,
        at: Option<Time>,
    },
    /// Gives these PVCs the data of the backup with this time.
    Rollback {
        id: &'a str,
        at: Time,
        claims: Vec<String>,
    },
    /// Binds the volumes that these PVCs had in that backup. A terminating PVC keeps its own, and needs no time.
    Rebind {
        id: &'a str,
        at: Option<Time>,
        claims: Vec<String>,
    },
    Undo {
        restore: &'a str,
    },
    /// Requests the deletion of a Site.
    Request {
        id: &'a str,
    },
    /// Gives these retained volumes back to their PVCs.
    FromBin {
        id: &'a str,
        volumes: Vec<String>,
    },
}

impl fmt::Display for Command<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, id, at, names, flag) = match self {
            Self::Restore { id, at } => ("restore site", id, *at, &[][..], ""),
            Self::Rollback { id, at, claims } => ("rollback", id, Some(*at), &claims[..], ""),
            Self::Rebind { id, at, claims } => ("rollback", id, *at, &claims[..], " --from=volume"),
            Self::FromBin { id, volumes } => ("bin restore", id, None, &volumes[..], ""),
            Self::Request { id } => {
                return write!(f, "{PLUGIN} request site {} --reason TEXT", site_argument(id));
            }
            Self::Undo { restore } => return write!(f, "{PLUGIN} rollback --undo {restore}"),
        };
        write!(f, "{PLUGIN} {verb} {}", site_argument(id))?;
        at.iter().try_for_each(|at| write!(f, " --at {at}"))?;
        let option = if matches!(self, Self::FromBin { .. }) { "volume" } else { "claim" };
        names.iter().try_for_each(|name| write!(f, " --{option} {name}"))?;
        f.write_str(flag)
    }
}
