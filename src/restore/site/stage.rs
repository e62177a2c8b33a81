//! Tracks the stage that each site of a Restore has reached.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// A stage of a site that is being restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteStage {
    Queued,
    Creating,
    FillingVolumes,
    Verifying,
    WaitingForReady,
    RunningHooks,
}

impl SiteStage {
    /// The value of `status.restore.stage` on the Site. These values are part of the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "Queued",
            Self::Creating => "Creating",
            Self::FillingVolumes => "FillingVolumes",
            Self::Verifying => "Verifying",
            Self::WaitingForReady => "WaitingForReady",
            Self::RunningHooks => "RunningHooks",
        }
    }
}

/// The current stage of each site in progress. Most sites finish too quickly for a status update to
/// be useful, so the scheduler writes the stage only to slow ones.
#[derive(Clone, Debug, Default)]
pub struct Stages(Arc<Mutex<HashMap<String, SiteStage>>>);

impl Stages {
    fn all(&self) -> MutexGuard<'_, HashMap<String, SiteStage>> {
        self.0.lock()
    }

    pub fn set(&self, site: &str, stage: SiteStage) {
        self.all().insert(site.to_owned(), stage);
    }

    pub fn get(&self, site: &str) -> Option<SiteStage> {
        self.all().get(site).copied()
    }

    pub fn remove(&self, site: &str) {
        self.all().remove(site);
    }
}
