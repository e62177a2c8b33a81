//! Keeps the operator from reporting ready until the installation has taken effect.

use std::time::Duration;

use kube::Client;

use super::health::Readiness;
use super::initial::Initial;

const RETRY: Duration = Duration::from_secs(1);

/// Ends at the first success. Later problems have conditions and alerts.
pub async fn confirm(client: Client, policy: Initial, ready: Readiness) {
    while let Err(lacking) = check(&client, &policy).await {
        ready.set_lacking(Some(lacking));
        tokio::time::sleep(RETRY).await;
    }
    ready.set_lacking(None);
}

async fn check(client: &Client, policy: &Initial) -> Result<(), String> {
    policy.check(client).await.map_err(|error| {
        format!(
            "the chart value policy.spec cannot take effect: {error}. Remove that field from the \
             values, and set it with kubectl after the installation"
        )
    })
}
