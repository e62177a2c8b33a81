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

/// The answers that a driver gives only if its storage system has no such disk. Each has the status and a part of the text.
const LOST: [(&str, &str); 3] = [
    // `ControllerPublishVolume` of the driver for Persistent Disks, after the cloud's `notFound` for the disk.
    ("NotFound", "Could not find disk"),
    // The driver for EBS passes this code of EC2 on. Its own `NotFound` can mean the instance.
    ("Internal", "InvalidVolume.NotFound"),
    // The sandbox's driver, in `tools/csi/storage.go`.
    ("NotFound", "does not exist in the storage system"),
];

/// Whether a driver's answer proves that a disk does not exist.
pub fn means_lost(warning: &str) -> bool {
    LOST.iter().any(|(status, text)| warning.contains(status) && warning.contains(text))
}

/// Drivers also answer so for a vanished node, a refused permission and an outage of their own API.
pub fn says_not_found(warning: &str) -> bool {
    warning.contains("code = NotFound") || means_lost(warning)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_about_the_disk_itself_means_that_it_is_lost() {
        for (answer, is_lost) in [
            ("NotFound desc = Volume \"vol-1\" not found", false),
            ("NotFound desc = Volume not found, failed with error: 403 AuthorizationFailed", false),
            ("NotFound desc = Could not find instance node-1", false),
            ("NotFound desc = Could not find disk pvc-1", true),
            ("Internal desc = Could not attach volume: InvalidVolume.NotFound", true),
        ] {
            let warning = format!("rpc error: code = {answer}");
            assert_eq!(
                (says_not_found(&warning), means_lost(&warning)),
                (true, is_lost),
                "{answer}"
            );
        }
    }
}
