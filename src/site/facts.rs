//! What is known of a Site when it is decided on: the Site, its namespaces, and what was found out of
//! it besides.

use super::watch::rows::{Account, NamespaceRow};
use crate::api::{Inventory, Site, Time};
use crate::cluster::EntityRef;
use crate::hooks::Checked;

#[derive(Clone, Debug)]
pub struct Facts {
    pub site: Site,
    pub namespaces: Vec<NamespaceFacts>,
    /// Every entity that has the Site's id, the Site itself among them.
    pub holders: Vec<EntityRef>,
    /// Whether the policy that it names exists, or is the built-in default.
    pub policy_exists: bool,
    /// The policy's `backup.maxAgeSeconds`.
    pub max_backup_age: Option<i64>,
    pub role_exists: bool,
    /// Of a Site that has lost a namespace.
    pub loss: Option<Loss>,
    pub known: Known,
    pub hooks: HookCheck,
    pub count: Count,
    pub repaired: Vec<String>,
}

/// What can bring a lost namespace back, and what has failed to.
#[derive(Clone, Debug, PartialEq)]
pub struct Loss {
    /// The newest verified Backup of the Site.
    pub backup: Option<String>,
    /// What the store says, which is asked only where there is no such Backup.
    pub store: Known,
    pub failed: Option<FailedRestore>,
    /// Whether a Restore is under way, which may fail in a moment.
    pub restoring: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRestore {
    pub name: String,
    /// The object that failed, if it was one.
    pub object: Option<String>,
    pub why: String,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Count {
    /// The last count fits what is seen, or another one is under way.
    Fits,
    New(Inventory),
}

#[derive(Clone, Debug)]
pub struct NamespaceFacts {
    pub name: String,
    pub live: Option<NamespaceRow>,
    pub account: Account,
    /// What owned it and is gone, in words.
    pub gone_owner: Option<String>,
}

/// What the store says of a Site's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Known {
    /// It was not asked: the Site lives, or is another's business.
    NotAsked,
    No,
    Backups {
        /// The name that the site had.
        name: String,
        backup: String,
        time: Time,
        objects: u64,
        purge: Option<PurgeFacts>,
    },
    /// There is something of it that cannot be taken; why, in words.
    Unclear(String),
    /// Nobody can tell now; why, in words.
    Unanswered(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeFacts {
    /// The DeletionRequest by which the site was purged.
    pub request: String,
    /// Whether that one is still there, and purged nothing else.
    pub of_this_alone: bool,
}

/// What a dry run of a Site's hooks showed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookCheck {
    /// None was made: nothing has changed, or it cannot be made now.
    NotDue,
    /// Those that the API server does not take.
    Rejected(Vec<Checked>),
}
