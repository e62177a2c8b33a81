//! The observed state that a Site decision is based on.

use crate::cluster::EntityRef;
use crate::cluster::objects::disks::volume::Volume;
use crate::fleet::facts::Count;
use crate::fleet::rows::{Account, NamespaceRow};
use crate::hold::workload::Edit;
use crate::hooks::RejectedHook;
use crate::kinds::{Site, Time};

#[derive(Clone, Debug)]
pub struct Facts {
    pub site: Site,
    pub namespaces: Vec<NamespaceFacts>,
    /// Every Site and App with the Site's ID, including the Site itself.
    pub holders: Vec<EntityRef>,
    /// Whether the referenced policy exists or is the built-in default.
    pub policy_exists: bool,
    /// The policy's `backup.maxAgeSeconds`.
    pub max_backup_age: Option<i64>,
    /// The window of the recycle bin, if the guard is in the mode `Warn`.
    pub retirement_seconds: Option<i64>,
    pub role_exists: bool,
    /// Set if the Site has lost a namespace.
    pub loss: Option<Loss>,
    pub store_lookup: StoreLookup,
    /// The Site's history according to the ledger, if that was read.
    pub history: Option<crate::kinds::SiteHistory>,
    pub hooks: HookCheck,
    pub count: Count,
    pub repaired: Vec<String>,
    pub terminating: Vec<TerminatingClaim>,
    /// The volumes of its deleted PVCs that are in the recycle bin.
    pub binned: Vec<Volume>,
    /// The reason and the message of `Protected=False`.
    pub unprotected: Option<(crate::kinds::Reason, String)>,
    /// The condition `DeletionScheduled` or its absence, once that is known.
    pub scheduled: Option<Option<(crate::kinds::Reason, String)>>,
}

/// A bound PVC that is being deleted.
#[derive(Clone, Debug)]
pub struct TerminatingClaim {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    pub volume: String,
    pub since: Time,
    /// Whether a Pod that is not being deleted uses it.
    pub is_in_use: bool,
    /// The edit that retains its volume, if that is still needed.
    pub retain: Option<Edit>,
}

/// The backups that can restore a lost namespace, and the last failed attempt.
#[derive(Clone, Debug, PartialEq)]
pub struct Loss {
    /// The newest verified Backup of the Site.
    pub backup: Option<String>,
    /// The result of the store lookup, which runs only if there is no such Backup.
    pub store: StoreLookup,
    pub failed: Option<FailedRestore>,
    /// Whether a Restore is running, and may be about to fail.
    pub restoring: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRestore {
    pub name: String,
    /// The object that failed, if the failure concerns one.
    pub object: Option<String>,
    pub why: String,
}

#[derive(Clone, Debug)]
pub struct NamespaceFacts {
    pub name: String,
    pub live: Option<NamespaceRow>,
    pub account: Account,
    /// A description of the namespace's owners, if all of them were deleted.
    pub deleted_owner: Option<String>,
}

/// The result of looking up a Site's ID in the backup store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLookup {
    /// No lookup ran, because the Site is not new or another controller is working on it.
    Skipped,
    NoBackups,
    Backups {
        /// The Site's name in the backup.
        name: String,
        backup: String,
        time: Time,
        objects: u64,
    },
    /// The ID has backups only from histories that have ended.
    Ended {
        /// The DeletionRequest that purged the last Site, if one did.
        request: Option<String>,
    },
    /// A catalogue entry exists but is unreadable. Contains the error.
    Unreadable(String),
    /// The store is unavailable. Contains the error.
    Unavailable(String),
}

/// The result of a dry run of a Site's hooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookCheck {
    /// No dry run took place, because nothing changed or it is not possible yet.
    NotDue,
    /// The hooks that the API server rejected. Empty if all are valid.
    Rejected(Vec<RejectedHook>),
}
