//! The kept disks of claims that come back.

use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{Answer, WriteError, WriteOutcome, Written};
use super::snapshots::without_source;
use crate::api::{Reason, names};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots::SNAPSHOT;
use crate::cluster::objects::disks::volumes::not_its_own;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::{ObjectVersion, patch_if_unchanged};
use crate::restore::archive::{DesiredObject, Item, Snapshot};

/// What to say of a claim that is there and has another disk than in the backup: an earlier attempt,
/// or an earlier Restore, made it without its own. None: it has its own, or had none.
pub fn other_disk(expected: &Value, live: &Value) -> Option<String> {
    let disk = |claim: &Value| claim["spec"]["volumeName"].as_str().map(str::to_owned);
    let (own, has) = (disk(expected)?, disk(live));
    if expected["kind"] != "PersistentVolumeClaim" || has.as_ref() == Some(&own) {
        return None;
    }
    let has = has.map_or_else(|| "none yet".to_owned(), |name| format!("the disk {name}"));
    let from = match live["spec"]["dataSource"]["name"].as_str() {
        Some(name) if live["spec"]["dataSource"]["kind"] == SNAPSHOT => {
            format!(", made from the snapshot {name}: what was written since is not on it")
        }
        _ => String::new(),
    };
    Some(format!("it came back without its disk {own}, and has {has}{from}"))
}

/// The old disk that a claim was made for and does not have yet.
pub fn lacked_disk(claim: &Value) -> Option<&str> {
    let marked = !claim["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null();
    claim["spec"]["volumeName"]
        .as_str()
        .filter(|_| marked && claim["kind"] == "PersistentVolumeClaim")
}

/// Why a disk goes, or may go at any moment: nothing may take it. `let_go`: the claim that had it is gone.
fn going(volume: &PersistentVolume, let_go: bool) -> Option<String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    if volume.metadata.deletion_timestamp.is_some() {
        return Some(format!("its disk {name} is still being deleted"));
    }
    let policy = volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref();
    let policy = policy.filter(|policy| let_go && *policy != RETAIN)?;
    Some(format!(
        "its disk {name} is about to be deleted, by its reclaim policy {policy}, and is waited for; to keep it, set that policy to {RETAIN}"
    ))
}

impl ObjectWriter<'_> {
    async fn volume(&self, name: &str) -> Result<Option<PersistentVolume>, WriteError> {
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        Ok(api.get_opt(name).await?)
    }

    /// That the volume which a claim names may be another Site's, in words. The name of its former claim
    /// does not tell: another tenant may have had the same names before, and anybody can name a volume.
    fn of_another(&self, volume: &PersistentVolume, item: &Item) -> Option<String> {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        match OriginalState::of(&json!(volume)).and_then(|former| former.site_id) {
            Some(of) if of == self.site_id => None,
            Some(of) => Some(format!(
                "its disk {name} is kept for the Site with the id {of}, and is left to it"
            )),
            None if item.state == ObjectState::Ready => None,
            None => {
                volume.spec.as_ref()?.claim_ref.as_ref()?.uid.as_ref()?;
                Some(format!(
                    "it was not bound to the disk {name} in the backup, and that is of another claim of the same name, perhaps of another Site"
                ))
            }
        }
    }

    /// Looks for the disk of a claim that is about to come back. Gives its name where it was kept: it is the
    /// claim's once that is there, see [`ObjectWriter::take_disk`].
    ///
    /// Where the disk is not there any more, the claim gets a new one: from one of these snapshots,
    /// where something is left of one.
    pub async fn find_disk(
        &self,
        desired: &DesiredObject<'_>,
        snapshots: &[Snapshot],
        body: &mut Value,
        notice: &mut Option<String>,
    ) -> Result<Option<String>, WriteError> {
        let key = desired.key();
        let Some(name) = desired.item.disk.as_deref() else { return Ok(None) };
        let volume = self.volume(name).await?;
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let claim_ref = |v: &PersistentVolume| v.spec.as_ref().and_then(|s| s.claim_ref.clone());
        let reference = volume.as_ref().and_then(claim_ref).filter(|of| {
            of.namespace.as_deref() == Some(namespace) && of.name.as_ref() == Some(&key.name)
        });
        let another = volume.as_ref().and_then(|volume| self.of_another(volume, desired.item));
        let (Some(volume), Some(reference), None) = (&volume, reference, &another) else {
            let why = another.or_else(|| not_its_own(name, volume.as_ref(), namespace, &key.name));
            let why = why.unwrap_or_default();
            *notice = Some(self.replace_disk(desired, name, &why, snapshots, body).await?);
            return Ok(None);
        };
        // Not by its phase: that the former claim is gone may not have been seen yet.
        if let Some(former) = &reference.uid {
            let claims: Api<PersistentVolumeClaim> =
                Api::namespaced(self.client.clone(), namespace);
            let live = claims.get_opt(&key.name).await?;
            if live.is_some_and(|live| live.metadata.uid.as_ref() == Some(former)) {
                return Ok(None);
            }
        }
        if let Some(why) = going(volume, reference.uid.is_some()) {
            return Err(WriteError::Retry(Reason::StillTerminating, why));
        }
        // Somebody has made it for a claim of this name, whichever comes.
        if reference.uid.is_none() {
            return Ok(None);
        }
        body["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(self.restore);
        Ok(Some(name.to_owned()))
    }

    /// Prepares a PVC whose volume `old` is unavailable for the reason `gone`, and returns the notice
    /// for it. It fails rather than create an empty PVC that should have data.
    async fn replace_disk(
        &self,
        desired: &DesiredObject<'_>,
        old: &str,
        gone: &str,
        snapshots: &[Snapshot],
        body: &mut Value,
    ) -> Result<String, WriteError> {
        let key = desired.key();
        if let Some(spec) = body["spec"].as_object_mut() {
            spec.remove("volumeName");
        }
        let found = match self.reserved.find(self.client, key).await? {
            Some(volume) => {
                without_source(body);
                body["spec"]["volumeName"] = json!(volume);
                Ok(format!("{gone}: the PVC gets the volume {volume}, which was reserved for it"))
            }
            None => self.use_snapshot(key, gone, snapshots, body).await?,
        };
        match found {
            Ok(notice) => {
                body["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME] = json!(old);
                Ok(notice)
            }
            Err(why) if desired.may_be_empty => Ok(format!("{why}. {}", without_source(body))),
            Err(why) => {
                let claim =
                    format!("{}/{}", key.namespace.as_deref().unwrap_or_default(), key.name);
                let why = format!(
                    "{why}. The PVC would lack its data, so neither it nor the workloads were created. Create a PersistentVolume with the data and with spec.claimRef {claim}, then restore again. To continue without the data, restore with --accept-data-loss"
                );
                Err(WriteError::Failed(Reason::DiskMissing, why))
            }
        }
    }

    /// Gives a claim that a restore has made its old disk: that names the claim by its UID from now on. Until
    /// then it names the former one, so that no other claim can take it, whatever ends the restore in
    /// between; the claim is marked, and this is gone on with.
    pub async fn take_disk(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        disk: &str,
        claim: &str,
    ) -> Written {
        let key = desired.key();
        let volume = self.volume(disk).await?;
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let missing = not_its_own(disk, volume.as_ref(), namespace, &key.name)
            .or_else(|| self.of_another(volume.as_ref()?, desired.item));
        let (Some(volume), None) = (volume, &missing) else {
            let why = format!(
                "{}: delete the claim, then make another Restore",
                missing.unwrap_or_default()
            );
            return Err(WriteError::Failed(Reason::DiskMissing, why));
        };
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        let patch = json!({ "spec": { "claimRef": { "uid": claim, "resourceVersion": null } } });
        patch_if_unchanged(&api, &ObjectVersion::of(&volume), patch).await?;
        // The volume binder looks at a claim again when that changes, or after 15 seconds.
        let unmarked = json!({ "metadata": {
            "uid": claim, "annotations": { (names::ANNOTATION_RESTORE): null },
        } });
        let (path, unmarked) = (self.path(kind, key), unmarked.to_string().into_bytes());
        let answer: Answer = self.send(Method::PATCH, &path, unmarked).await?;
        Ok(WriteOutcome::There(answer.created()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::discovery::discover;
    use crate::restore::fixtures::{Server, entry, item};

    #[test]
    fn a_disk_that_goes_is_not_taken() {
        let volume = |deleted: Value, policy: &str| -> PersistentVolume {
            let metadata = json!({"name": "d", "deletionTimestamp": deleted});
            let spec = json!({"persistentVolumeReclaimPolicy": policy});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
        };
        let time = json!("2026-11-22T17:00:00Z");
        let rows = [
            (volume(json!(null), "Retain"), true, None),
            (volume(json!(null), "Delete"), true, Some("set that policy to Retain")),
            // Made for a claim that never was there.
            (volume(json!(null), "Delete"), false, None),
            (volume(time.clone(), "Retain"), true, Some("still being deleted")),
            (volume(time, "Retain"), false, Some("still being deleted")),
        ];
        for (volume, let_go, words) in rows {
            let why = going(&volume, let_go);
            assert_eq!(why.is_some(), words.is_some(), "{volume:?}");
            assert!(why.is_none_or(|why| why.contains(words.unwrap())), "{volume:?}");
        }
    }

    #[tokio::test]
    async fn no_disk_of_another_site_is_taken() {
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
            ("theirs", volume(&of("s-1"), old.clone()), ObjectState::Ready, Some("the id s-1")),
            ("not recorded, and was ours", volume("", old.clone()), ObjectState::Ready, None),
            ("never ours", volume("", old), ObjectState::NotReady, Some("another claim")),
            ("made for the name", volume("", none), ObjectState::NotReady, None),
        ];
        for (what, volume, state, words) in rows {
            let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "acme"}});
            let mut item = item(&entry(&claim));
            item.state = state;
            let why = writer.of_another(&volume, &item);
            assert_eq!(why.is_some(), words.is_some(), "{what}: {why:?}");
            assert!(why.is_none_or(|why| why.contains(words.unwrap())), "{what}");
        }
    }

    #[test]
    fn a_claim_with_another_disk_is_told_of() {
        let claim = |disk: Value, source: Value| json!({"kind": "PersistentVolumeClaim", "spec": {"volumeName": disk, "dataSource": source}});
        let (none, snapshot) = (json!(null), json!({"kind": "VolumeSnapshot", "name": "data-1"}));
        let own = claim(json!("old"), none.clone());
        let rows = [
            (&own, claim(json!("old"), none.clone()), None),
            (&own, claim(json!("new"), none.clone()), Some("has the disk new")),
            (&own, claim(none.clone(), none.clone()), Some("has none yet")),
            (&own, claim(json!("new"), snapshot), Some("made from the snapshot data-1")),
            (&claim(none.clone(), none.clone()), claim(json!("new"), none.clone()), None),
        ];
        for (expected, live, words) in rows {
            let said = other_disk(expected, &live);
            let right = match words {
                Some(words) => said.as_ref().is_some_and(|said| said.contains(words)),
                None => said.is_none(),
            };
            assert!(right, "{live}: {said:?}");
        }
    }
}
