//! The rules by which the operator adopts namespaces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::site::BackupSchedule;

/// Selects namespaces, and names the Sites that they become.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdoptionRule {
    /// A label selector for namespaces, in kubectl's syntax. Example: `tenant,env=production`.
    #[schemars(length(max = 1024), regex(pattern = r"\S"))]
    pub selector: String,
    /// The label whose value is the Site's name. If unset, each namespace becomes a Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub site_label: Option<String>,
    /// The label or annotation that contains the Site's ID. If unset, the ID is the Site's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub id_from: Option<String>,
    /// The label or annotation that contains the tenant's name. If unset, the Site's name is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub tenant_from: Option<String>,
    /// The namespace annotation that lists the tenant's contacts, separated by commas or as JSON. The operator keeps
    /// them current in the Sites of this policy, unless you have set a Site's contacts yourself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub contacts_from: Option<String>,
    /// The backup schedule of the Sites in cron syntax and UTC, or `none`. If unset, it is `@daily`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub schedule: Option<String>,
    /// The `spec.backup.keepSeconds` of the Sites, from one hour to ten years. If unset, it is 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3600, max = 315_360_000))]
    pub keep_seconds: Option<i64>,
    /// If true, the namespaces of well-known add-ons, such as `cert-manager`, are adopted too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub include_system: Option<bool>,
}

impl AdoptionRule {
    /// Returns the value for the Sites' `spec.backup.schedule`.
    pub fn backup_schedule(&self) -> &str {
        self.schedule.as_deref().unwrap_or(BackupSchedule::DEFAULT).trim()
    }
}
