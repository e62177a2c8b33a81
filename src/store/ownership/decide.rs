//! Decides whether this cluster owns the store, takes it over, or only reads it.

use std::time::Duration;

use crate::kinds::names;

/// This cluster's role for the store. Clusters are identified by the UID of `kube-system`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    Owner,
    /// The owner was never seen running. This cluster takes over after this long without a
    /// heartbeat.
    Waiting {
        owner: String,
        silence: Duration,
    },
    /// An owner was seen running. This cluster takes over only if an administrator requests it.
    Standby {
        owner: String,
    },
}

impl Role {
    /// Describes the role. For a cluster that cannot write, it names the owner and the command.
    pub fn message(&self) -> String {
        let command = |owner: &str| {
            format!(
                "kubectl annotate lease {} -n {} --overwrite {}={owner}",
                names::STORE_LEASE,
                names::OPERATOR_NAMESPACE,
                names::ANNOTATION_TAKE_OVER_STORE
            )
        };
        match self {
            Self::Owner => "this cluster owns the store".to_owned(),
            Self::Waiting { owner, silence } => format!(
                "cluster {owner} owns the store, so this cluster can only restore; it takes over \
                 after {} s without a heartbeat from the owner, or immediately if you run: {}",
                silence.as_secs(),
                command(owner)
            ),
            Self::Standby { owner } => format!(
                "cluster {owner} owns the store, so this cluster can only restore; configure a \
                 separate store for it, or take over this one with: {}",
                command(owner)
            ),
        }
    }
}

pub struct Facts<'a> {
    pub cluster: &'a str,
    /// The owner that is recorded in the store.
    pub owner: Option<&'a str>,
    /// The last cluster that is known to have run as the owner. It may be this one.
    pub seen_running: Option<&'a str>,
    /// The owner that an administrator has asked to replace.
    pub command: Option<&'a str>,
    /// How long the owner's files have been unchanged, on this process's clock.
    pub silent_for: Duration,
    pub takeover_after: Duration,
}

pub fn decide(facts: &Facts<'_>) -> Role {
    // An owner that was seen running stays the owner even if its files are deleted.
    let other = facts.owner.or(facts.seen_running).filter(|owner| *owner != facts.cluster);
    match other {
        None => Role::Owner,
        Some(owner) if facts.command == Some(owner) => Role::Owner,
        Some(owner) if facts.seen_running.is_some() => Role::Standby { owner: owner.to_owned() },
        Some(_) if facts.silent_for >= facts.takeover_after => Role::Owner,
        Some(owner) => Role::Waiting { owner: owner.to_owned(), silence: facts.takeover_after },
    }
}
