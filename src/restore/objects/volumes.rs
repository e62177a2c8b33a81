//! Binds restored PVCs to their retained volumes.

use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{WriteError, WriteOutcome, WriteResponse, Written};
use super::recorded::Recorded;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots::{SNAPSHOT, is_reserved_name};
use crate::cluster::objects::disks::volumes::volume_mismatch;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::{ObjectVersion, patch_if_unchanged};
use crate::kinds::{DataSource, Reason, names};
use crate::restore::archive::{DesiredObject, Item, Snapshot};

/// Returns a notice for an existing PVC that an earlier attempt or Restore created without its
/// original volume. Returns `None` if it has that volume or never had one.
pub fn describe_replaced_volume(expected: &Value, live: &Value) -> Option<String> {
    let volume_name = |claim: &Value| claim["spec"]["volumeName"].as_str().map(str::to_owned);
    let (original, has) = (volume_name(expected)?, volume_name(live));
    if expected["kind"] != "PersistentVolumeClaim" || has.as_ref() == Some(&original) {
        return None;
    }
    let has = has.map_or_else(|| "no volume yet".to_owned(), |name| format!("volume {name}"));
    let from = match live["spec"]["dataSource"]["name"].as_str() {
        Some(name) if live["spec"]["dataSource"]["kind"] == SNAPSHOT => {
            format!(
                ", provisioned from snapshot {name}; data written after the snapshot is not \
                 included"
            )
        }
        _ => String::new(),
    };
    Some(format!("restored without its volume {original}; it has {has}{from}"))
}

/// Returns the retained volume that a restored PVC is still waiting to be bound to.
pub fn awaited_volume(claim: &Value) -> Option<&str> {
    let marked = !claim["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null();
    claim["spec"]["volumeName"]
        .as_str()
        .filter(|_| marked && claim["kind"] == "PersistentVolumeClaim")
}

/// Returns why a volume is being deleted, or may be at any moment, and must not be bound.
/// `released` means that its former PVC is gone.
fn pending_deletion(volume: &PersistentVolume, released: bool) -> Option<String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    if volume.metadata.deletion_timestamp.is_some() {
        return Some(format!("its volume {name} is still being deleted"));
    }
    let policy = volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref();
    let policy = policy.filter(|policy| released && *policy != RETAIN)?;
    Some(format!(
        "waiting for volume {name} to be deleted under its reclaim policy {policy}; to keep the \
         volume, set the policy to {RETAIN}"
    ))
}

impl ObjectWriter<'_> {
    pub(super) fn source(&self) -> DataSource {
        self.recorded.as_ref().map(Recorded::source).unwrap_or_default()
    }

    async fn volume(&self, name: &str) -> Result<Option<PersistentVolume>, WriteError> {
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        Ok(api.get_opt(name).await?)
    }

    /// Returns why a volume may belong to another Site. The name of its former PVC proves nothing,
    /// because another tenant may have had the same names, and any PVC can name a volume.
    fn foreign_owner(&self, volume: &PersistentVolume, item: &Item) -> Option<String> {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        match OriginalState::of(&json!(volume)).and_then(|former| former.site_id) {
            Some(of) if of == self.site_id => None,
            Some(of) => Some(format!("its volume {name} is retained for the Site with ID {of}")),
            None if item.state == ObjectState::Ready => None,
            None => {
                volume.spec.as_ref()?.claim_ref.as_ref()?.uid.as_ref()?;
                Some(format!(
                    "the PVC was not bound to volume {name} in the backup, and that volume \
                     belongs to another PVC of the same name, possibly in another Site"
                ))
            }
        }
    }

    /// Finds the volume for a PVC that is about to be created. Returns the name of a retained
    /// volume, which [`ObjectWriter::bind_volume`] binds once the PVC exists.
    ///
    /// If the volume is gone, the PVC gets a replacement, for example from one of these snapshots.
    pub async fn find_volume(
        &self,
        desired: &DesiredObject<'_>,
        snapshots: &[Snapshot],
        body: &mut Value,
        notice: &mut Option<String>,
    ) -> Result<Option<String>, WriteError> {
        let key = desired.key();
        let Some(name) = desired.item.volume_name.as_deref() else {
            if is_reserved_name(&body["spec"]["dataSource"]["name"]) {
                let gone = "the PVC was still waiting for a restored volume";
                *notice = self.replace_volume(desired, None, gone, snapshots, body).await?;
            }
            return Ok(None);
        };
        if let from @ (DataSource::Snapshot | DataSource::Store) = self.source() {
            let gone = format!(
                "the Restore does not use the volume {name}, because spec.data.from is {from:?}"
            );
            *notice =
                self.replace_volume(desired, Some((name, false)), &gone, snapshots, body).await?;
            return Ok(None);
        }
        let volume = self.volume(name).await?;
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let claim_ref = |v: &PersistentVolume| v.spec.as_ref().and_then(|s| s.claim_ref.clone());
        let reference = volume.as_ref().and_then(claim_ref).filter(|of| {
            of.namespace.as_deref() == Some(namespace) && of.name.as_ref() == Some(&key.name)
        });
        let another = volume.as_ref().and_then(|volume| self.foreign_owner(volume, desired.item));
        let (Some(volume), Some(reference), None) = (&volume, reference, &another) else {
            let why =
                another.or_else(|| volume_mismatch(name, volume.as_ref(), namespace, &key.name));
            let why = why.unwrap_or_default();
            *notice = self
                .replace_volume(desired, Some((name, volume.is_none())), &why, snapshots, body)
                .await?;
            return Ok(None);
        };
        // Read the PVC instead of trusting the volume's phase, which can lag behind a deletion.
        if let Some(former) = &reference.uid {
            let claims: Api<PersistentVolumeClaim> =
                Api::namespaced(self.client.clone(), namespace);
            let live = claims.get_opt(&key.name).await?;
            if live.is_some_and(|live| live.metadata.uid.as_ref() == Some(former)) {
                return Ok(None);
            }
        }
        if let Some(why) = pending_deletion(volume, reference.uid.is_some()) {
            return Err(WriteError::Retry(Reason::StillTerminating, why));
        }
        // The volume is reserved for any PVC of this name.
        if reference.uid.is_none() {
            return Ok(None);
        }
        body["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(self.restore);
        Ok(Some(name.to_owned()))
    }

    /// Binds a retained volume to a restored PVC by writing the PVC's UID to `claimRef`. Until then
    /// `claimRef` keeps the former UID, so that no other PVC can bind the volume if the restore is
    /// interrupted. The PVC's restore annotation lets a later attempt resume.
    pub async fn bind_volume(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        volume_name: &str,
        claim: &str,
    ) -> Written {
        let key = desired.key();
        let volume = self.volume(volume_name).await?;
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let missing = volume_mismatch(volume_name, volume.as_ref(), namespace, &key.name)
            .or_else(|| self.foreign_owner(volume.as_ref()?, desired.item));
        let (Some(volume), None) = (volume, &missing) else {
            let why = format!(
                "{}; delete the PVC, then create a new Restore",
                missing.unwrap_or_default()
            );
            return Err(WriteError::Failed(Reason::DiskMissing, why));
        };
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        let patch = json!({ "spec": { "claimRef": { "uid": claim, "resourceVersion": null } } });
        patch_if_unchanged(&api, &ObjectVersion::of(&volume), patch).await?;
        // This change also triggers the volume binder, which otherwise resyncs every 15 seconds.
        let unmarked = json!({ "metadata": {
            "uid": claim, "annotations": { (names::ANNOTATION_RESTORE): null },
        } });
        let (path, unmarked) = (self.path(kind, key), unmarked.to_string().into_bytes());
        let answer: WriteResponse = self.send(Method::PATCH, &path, unmarked).await?;
        Ok(WriteOutcome::Matches(answer.into_live_object()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::discovery::discover;
    use crate::restore::fixtures::{Server, entry, item};

    #[test]
    fn does_not_bind_a_volume_that_is_being_deleted() {
        let volume = |deleted: Value, policy: &str| -> PersistentVolume {
            let metadata = json!({"name": "d", "deletionTimestamp": deleted});
            let spec = json!({"persistentVolumeReclaimPolicy": policy});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
        };
        let time = json!("2026-11-22T17:00:00Z");
        let rows = [
            (volume(json!(null), "Retain"), true, None),
            (volume(json!(null), "Delete"), true, Some("Retain")),
            // Reserved for a PVC that never existed.
            (volume(json!(null), "Delete"), false, None),
            (volume(time.clone(), "Retain"), true, Some("being deleted")),
            (volume(time, "Retain"), false, Some("being deleted")),
        ];
        for (volume, released, fact) in rows {
            let why = pending_deletion(&volume, released);
            assert_eq!(why.is_some(), fact.is_some(), "{volume:?}");
            assert!(why.is_none_or(|why| why.contains(fact.unwrap())), "{volume:?}");
        }
    }

    #[tokio::test]
    async fn does_not_bind_a_volume_of_another_site() {
        let client = Server::default().client();
        let kinds = discover(&client).await.unwrap();
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-2", "");
        let volume = |record: &str, uid: Value| -> PersistentVolume {
            let metadata =
                json!({"name": "d", "uid": "v", "annotations": {"reprieve.dev/former": record}});
            let claim = json!({"namespace": "acme", "name": "data", "uid": uid});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"claimRef": claim}}))
                .unwrap()
        };
        let of = |id: &str| format!(r#"{{"uid":"v","requests":["r"],"siteId":"{id}"}}"#);
        let (old, none) = (json!("u"), json!(null));
        let rows = [
            ("ours", volume(&of("s-2"), old.clone()), ObjectState::NotReady, None),
            ("theirs", volume(&of("s-1"), old.clone()), ObjectState::Ready, Some("s-1")),
            (
                "no record, but bound in the backup",
                volume("", old.clone()),
                ObjectState::Ready,
                None,
            ),
            ("unbound in the backup", volume("", old), ObjectState::NotReady, Some("PVC")),
            ("reserved by name", volume("", none), ObjectState::NotReady, None),
        ];
        for (what, volume, state, fact) in rows {
            let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "acme"}});
            let mut item = item(&entry(&claim));
            item.state = state;
            let why = writer.foreign_owner(&volume, &item);
            assert_eq!(why.is_some(), fact.is_some(), "{what}: {why:?}");
            assert!(why.is_none_or(|why| why.contains(fact.unwrap())), "{what}");
        }
    }

    #[test]
    fn reports_a_pvc_with_a_different_volume() {
        let claim = |volume_name: Value, source: Value| json!({"kind": "PersistentVolumeClaim", "spec": {"volumeName": volume_name, "dataSource": source}});
        let (none, snapshot) = (json!(null), json!({"kind": "VolumeSnapshot", "name": "data-1"}));
        let own = claim(json!("old"), none.clone());
        let rows = [
            (&own, claim(json!("old"), none.clone()), None),
            (&own, claim(json!("new"), none.clone()), Some("new")),
            (&own, claim(none.clone(), none.clone()), Some("old")),
            (&own, claim(json!("new"), snapshot), Some("data-1")),
            (&claim(none.clone(), none.clone()), claim(json!("new"), none.clone()), None),
        ];
        for (expected, live, fact) in rows {
            let notice = describe_replaced_volume(expected, &live);
            let right = match fact {
                Some(fact) => notice.as_ref().is_some_and(|notice| notice.contains(fact)),
                None => notice.is_none(),
            };
            assert!(right, "{live}: {notice:?}");
        }
    }
}
