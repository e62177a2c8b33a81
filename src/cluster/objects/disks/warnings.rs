//! Reads the events in which Kubernetes reports that a volume cannot be provisioned or mounted. No
//! status has this information.

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

const REASONS: [&str; 3] = ["ProvisioningFailed", "FailedAttachVolume", "FailedMount"];

/// The events of one namespace, oldest first.
#[derive(Clone, Debug, Default)]
pub struct VolumeWarnings(Vec<Event>);

/// A failed read returns no warnings, because they only add detail to a wait.
pub async fn volume_warnings(client: &Client, namespace: &str) -> VolumeWarnings {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let listed = api.list(&ListParams::default().fields("type=Warning").limit(500)).await;
    let mut events = listed.map(|list| list.items).unwrap_or_default();
    events.retain(|event| event.reason.as_deref().is_some_and(|reason| REASONS.contains(&reason)));
    events.sort_by(|a, b| a.last_timestamp.cmp(&b.last_timestamp));
    VolumeWarnings(events)
}

/// Whether a warning has the CSI status for a disk that does not exist.
pub fn means_lost(warning: &str) -> bool {
    warning.contains("code = NotFound")
}

impl VolumeWarnings {
    /// Returns the newest warning about attaching or mounting this volume.
    pub fn about_volume(&self, volume: &str) -> Option<String> {
        self.about("", Some(volume))
    }

    /// Returns the newest warning about the PVC with this name, or about its volume.
    pub fn about(&self, claim: &str, volume: Option<&str>) -> Option<String> {
        let concerns = |event: &&Event| {
            let (object, message) =
                (&event.involved_object, event.message.as_deref().unwrap_or_default());
            object.kind.as_deref() == Some("PersistentVolumeClaim")
                && object.name.as_deref() == Some(claim)
                || volume.is_some_and(|volume| message.contains(&format!("\"{volume}\"")))
        };
        let message = self.0.iter().rfind(concerns)?.message.as_deref()?;
        Some(message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(400).collect())
    }
}
