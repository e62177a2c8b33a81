//! The settings of a DeletionPolicy for the everyday backups of its Sites.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Keeps the last sound backup of each day, week and month for longer than the Site's `keepSeconds`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KeepBackups {
    /// For how many days the last sound backup of each day in UTC is kept, at most 366. Defaults to 0.
    #[schemars(range(min = 0, max = 366))]
    pub days: i32,
    /// For how many weeks the last sound backup of each week is kept, at most 260. A week starts on Monday. Defaults to 0.
    #[schemars(range(min = 0, max = 260))]
    pub weeks: i32,
    /// For how many months the last sound backup of each month is kept, at most 120. Defaults to 0.
    #[schemars(range(min = 0, max = 120))]
    pub months: i32,
}

impl KeepBackups {
    /// Returns about how long the longest tier lasts.
    pub fn longest_seconds(self) -> i64 {
        i64::from(self.days.max(self.weeks * 7).max(self.months * 30)) * 86_400
    }
}

/// Backs up a Site when its Kubernetes objects differ from its last backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupOnChange {
    /// How long a changed Site waits after its last backup, in seconds, from 60 to 86400. 0 turns these backups off.
    /// Defaults to 3600.
    #[schemars(range(min = 0, max = 86400))]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self == 0 || self >= 60",
        "message": "intervalSeconds must be at least 60, or 0 for no backups on change",
    }]))]
    pub interval_seconds: i64,
}

impl BackupOnChange {
    /// Returns the interval in seconds if these backups are on.
    pub fn interval(self) -> Option<i64> {
        (self.interval_seconds > 0).then_some(self.interval_seconds)
    }
}

impl Default for BackupOnChange {
    fn default() -> Self {
        Self { interval_seconds: 3600 }
    }
}
