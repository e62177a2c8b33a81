//! Reads the events in which Kubernetes reports that a volume cannot be provisioned or mounted. No
//! status has this information.

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

use super::users::is_mounted;
use super::volumes::split_claim;
use crate::cluster::client::error::Result;
use crate::cluster::objects::untyped;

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

/// Whether a driver cannot find a disk. That proves no loss: drivers also answer so for a vanished node, a refused
/// permission and an outage of their own API. The one for EBS passes EC2's code on, even if it concerns another volume.
pub fn says_not_found(warning: &str) -> bool {
    warning.contains("code = NotFound") || warning.contains("InvalidVolume.NotFound")
}

/// Returns the driver's error if it cannot find the disk of a PVC, and a Pod is still waiting for it.
pub async fn lost_disk(client: &Client, claim: &str, volume: &str) -> Result<Option<String>> {
    let namespace = split_claim(claim).0;
    let warnings = volume_warnings(client, namespace).await;
    let why = warnings.about_volume(volume).filter(|it| says_not_found(it));
    let Some((why, event)) = why.zip(warnings.newest("", Some(volume))) else { return Ok(None) };

    // An event outlives its Pod, which may have mounted the disk later.
    let subject = &event.involved_object;
    let pod =
        untyped::get(client, "Pod", Some(namespace), subject.name.as_deref().unwrap_or_default())
            .await?;
    let is_waiting = pod.is_some_and(|it| it["metadata"]["uid"].as_str() == subject.uid.as_deref());
    Ok((is_waiting && !is_mounted(client, claim).await?).then_some(why))
}

impl VolumeWarnings {
    /// Returns the newest warning about attaching or mounting this volume.
    pub fn about_volume(&self, volume: &str) -> Option<String> {
        self.about("", Some(volume))
    }

    /// Returns the newest warning about the PVC with this name, or about its volume.
    pub fn about(&self, claim: &str, volume: Option<&str>) -> Option<String> {
        let message = self.newest(claim, volume)?.message.as_deref()?;
        Some(message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(600).collect())
    }

    fn newest(&self, claim: &str, volume: Option<&str>) -> Option<&Event> {
        let concerns = |event: &&Event| {
            let (object, message) =
                (&event.involved_object, event.message.as_deref().unwrap_or_default());
            object.kind.as_deref() == Some("PersistentVolumeClaim")
                && object.name.as_deref() == Some(claim)
                || volume.is_some_and(|volume| message.contains(&format!("\"{volume}\"")))
        };
        self.0.iter().rfind(concerns)
    }
}
