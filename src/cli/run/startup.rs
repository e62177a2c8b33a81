//! Keeps the operator from reporting ready until the installation has taken effect.

use std::sync::Arc;
use std::time::Duration;

use kube::Client;

use super::health::Readiness;
use super::initial::Initial;
use crate::cluster::Metrics;
use crate::cluster::runtime::guard::unenforced;
use crate::guard::Mode;

/// The API server also loads new admission policies at this interval.
const RETRY: Duration = Duration::from_secs(1);

pub struct Installation {
    /// The mode of the guard that must be enforced, if any.
    pub guard: Option<Mode>,
    pub policy: Initial,
    pub metrics: Arc<Metrics>,
}

impl Installation {
    /// Ends at the first success. Later problems have conditions and alerts.
    pub async fn confirm(self, client: Client, ready: Readiness) {
        while let Err(lacking) = self.check(&client).await {
            ready.set_lacking(Some(lacking));
            tokio::time::sleep(RETRY).await;
        }
        ready.set_lacking(None);
    }

    async fn check(&self, client: &Client) -> Result<(), String> {
        if let Some(mode) = self.guard {
            let problem = unenforced(client, mode, &self.metrics).await;
            if let Some(why) = problem.unwrap_or_else(|error| Some(error.to_string())) {
                return Err(format!(
                    "the guard is not enforced: {why}. Install the admission policies of this \
                     version; see docs/runbooks/guard-missing.md"
                ));
            }
            // The probe shows only one policy at work. The others exist, and are loaded by then.
            tokio::time::sleep(RETRY).await;
        }

        self.policy.check(client).await.map_err(|error| {
            format!(
                "the chart value policy.spec cannot take effect: {error}. Remove that field from \
                 the values, and set it with kubectl after the installation"
            )
        })
    }
}
