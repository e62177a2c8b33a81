//! The kind Site of release 66691e3.

#![allow(missing_docs, reason = "the CRD describes the fields")]

use serde::{Deserialize, Serialize};

use crate::kinds::{
    Condition, Deletion, HeldBackup, Hooks, Inventory, LastBackup, LastDrill, LastRestore,
    LegalHoldStatus, NamespaceRef, RestoreHooks, RestoredVolume, SiteRestore, SiteSpec, SiteState,
    StoredVolume, Time, UnexpectedDelete,
};

frozen_kind! {
    /// A tenant and its namespaces.
    Site, SiteSpec, SiteStatus
}

current_schema!(SiteStatus);

impl Site {
    /// Returns the Site's hooks.
    pub fn hooks(&self) -> Hooks {
        self.spec.hooks.clone().unwrap_or_default()
    }

    /// Returns the names of the Site's namespaces: `spec.namespaces`, or the Site's name if that is
    /// unset.
    pub fn namespace_names(&self) -> Vec<String> {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        crate::kinds::Site::new(name, self.spec.clone()).namespace_names()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<SiteState>,
    #[serde(default)]
    pub conditions: Vec<Condition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<LegalHoldStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unexpected_delete: Option<UnexpectedDelete>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<SiteRestore>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restore: Option<LastRestore>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_volumes: Vec<RestoredVolume>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_backups: Vec<HeldBackup>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_hooks: Option<RestoreHooks>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_volumes: Vec<StoredVolume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill: Option<LastDrill>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_backup_time: Option<Time>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub started_empty: bool,
}
