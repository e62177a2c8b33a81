//! Claims whose disk is not there any more, made from a snapshot of it; and VolumeSnapshots, bound
//! to the contents that were kept. A VolumeSnapshot that was created as it is in the archive would be
//! taken anew, of a disk that is another one.
//!
//! The snapshot controller binds a VolumeSnapshot only to a content that names the snapshot in the
//! storage itself. One that names the volume, as the controller has made it, is never bound again: a
//! second one is made beside it, for the same snapshot, and the first stays as it is.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::WriteError;
use crate::api::{Reason, names};
use crate::cluster::is_conflict;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::snapshot_lists::snapshot_kind;
use crate::cluster::objects::disks::snapshots::{
    self, API_VERSION, CONTENT, Content, GROUP, SNAPSHOT,
};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::key::ObjectKey;
use crate::restore::archive::Snapshot;

/// How old a list of all contents may be in which something is found: there are as many as sites, and a
/// Restore of many sites asks for each.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The same of one in which something is not found.
const NOW: Duration = Duration::from_secs(1);

/// What becomes of a claim of which nothing is left.
const EMPTY: &str = "The PVC gets a new, empty volume";

/// Whether a Site with this id may be restored from this content: not from what was kept for another one,
/// which may have had the same name, and another tenant.
fn may_have(site_id: &str, content: &Content) -> bool {
    content.site_id.as_deref().is_none_or(|of| of == site_id)
}

/// Finds the content for a VolumeSnapshot of this Site, which had this `uid` in the archive. It prefers
/// the named content, then the newest. A content qualifies if it refers to that UID, was kept for this
/// Site, or was prepared without a UID. Any other may belong to an earlier owner of the namespace.
fn content_for<'a>(
    contents: &'a [Content],
    site_id: &str,
    uid: Option<&str>,
    key: &ObjectKey,
    named: Option<&str>,
) -> Option<&'a Content> {
    let namespace = key.namespace.as_deref().unwrap_or_default();
    let known = |c: &Content| {
        c.site_id.is_some() || c.snapshot_uid.is_none() || c.snapshot_uid.as_deref() == uid
    };
    let usable = contents
        .iter()
        .filter(|c| c.ready && c.is_of(namespace, &key.name) && known(c) && may_have(site_id, c));
    usable.max_by_key(|c| (named == Some(c.exact.name.as_str()), c.time, c.pre_provisioned))
}

/// A second content for the same snapshot in the storage, to which a VolumeSnapshot can be bound. It
/// has one name, whoever makes it, however often.
fn second(content: &Content) -> Value {
    let Content { driver, handle, namespace, snapshot, class, mode, .. } = content;
    let seed = json!([namespace, snapshot, driver, handle]).to_string();
    let digest = digest_of(seed.as_bytes());
    let short = digest.trim_start_matches("sha256:").get(..16).unwrap_or_default();
    let mut spec = json!({
        "deletionPolicy": RETAIN, "driver": driver, "source": { "snapshotHandle": handle },
        "volumeSnapshotRef": {
            "apiVersion": API_VERSION, "kind": SNAPSHOT, "namespace": namespace, "name": snapshot,
        },
    });
    for (field, value) in [("volumeSnapshotClassName", class), ("sourceVolumeMode", mode)] {
        if let Some(value) = value {
            spec[field] = json!(value);
        }
    }
    let metadata = json!({ "name": format!("reprieve-{short}") });
    json!({ "apiVersion": API_VERSION, "kind": CONTENT, "metadata": metadata, "spec": spec })
}

/// Takes out of a claim from what its lost disk was once made: a snapshot or a claim that may be gone, and
/// never has what was written since. Gives what becomes of it, in words.
pub(super) fn without_source(claim: &mut Value) -> String {
    let Some(spec) = claim["spec"].as_object_mut() else { return EMPTY.to_owned() };
    for field in ["dataSource", "dataSourceRef"] {
        let kind = spec.get(field).and_then(|source| source["kind"].as_str());
        if matches!(kind, Some(SNAPSHOT | "PersistentVolumeClaim")) {
            spec.remove(field);
        }
    }
    match spec.get("dataSourceRef") {
        Some(source) => format!(
            "The claim comes back without it and gets a new one, which is filled as the first one was, from {} {}",
            source["kind"].as_str().unwrap_or_default(),
            source["name"].as_str().unwrap_or_default()
        ),
        None => EMPTY.to_owned(),
    }
}

fn named(snapshots: &[Snapshot]) -> String {
    snapshots.iter().map(|s| s.name.as_str()).collect::<Vec<_>>().join(", ")
}

impl ObjectWriter<'_> {
    /// The newest of a claim's snapshots of which something is left among these contents, and when it was
    /// taken.
    async fn newest<'a>(
        &self,
        claim: &ObjectKey,
        snapshots: &'a [Snapshot],
        contents: &[Content],
    ) -> Result<Option<(i64, &'a Snapshot)>, WriteError> {
        let mut best: Option<(i64, &Snapshot)> = None;
        for snapshot in snapshots {
            let of = ObjectKey::new(GROUP, SNAPSHOT, claim.namespace.as_deref(), &snapshot.name);
            let proven = content_for(contents, self.site_id, snapshot.uid.as_deref(), &of, None);
            let content = match self.live_snapshot(&of).await? {
                None => proven.filter(|_| snapshot.comes),
                // The PVC will use the VolumeSnapshot that exists, which may have been taken again since.
                Some(live) => {
                    let is_usable = live["status"]["readyToUse"] == true
                        && live["metadata"]["deletionTimestamp"].is_null();
                    let uid = live["metadata"]["uid"].as_str();
                    let is_same = |c: &Content| {
                        snapshot.uid.is_none()
                            || snapshot.uid.as_deref() == uid
                            || proven.is_some_and(|it| it.handle == c.handle)
                    };
                    contents.iter().find(|c| {
                        is_usable
                            && c.snapshot_uid.as_deref() == uid
                            && c.ready
                            && may_have(self.site_id, c)
                            && is_same(c)
                    })
                }
            };
            let Some(content) = content else { continue };
            if best.is_none_or(|(time, _)| time < content.time) {
                best = Some((content.time, snapshot));
            }
        }
        Ok(best)
    }

    /// Has a claim whose disk is not there made from the newest of its snapshots of which something
    /// is left. `gone` says what happened to the disk. Returns the notice, or why there is no snapshot.
    pub async fn use_snapshot(
        &self,
        key: &ObjectKey,
        gone: &str,
        snapshots: &[Snapshot],
        body: &mut Value,
    ) -> Result<Result<String, String>, WriteError> {
        if snapshots.is_empty() {
            return Ok(Err(format!("{gone}, and the backup has no snapshot of it")));
        }
        let mut best = None;
        let mut served = false;
        for max_age in [MAX_AGE, NOW] {
            let listed = self.contents.list(self.client, max_age).await?;
            served = listed.is_some();
            if let Some(listed) = listed {
                best = self.newest(key, snapshots, &listed).await?;
            }
            if best.is_some() {
                break;
            }
        }
        if !served {
            let why = format!(
                "{gone}, and this cluster does not serve {API_VERSION}, by which it could be made from its snapshots ({}): install the CRDs and the controller of snapshots, then make another Restore; until then neither the claim nor what needs it is made, so that nothing empty takes its place",
                named(snapshots)
            );
            return Err(WriteError::Failed(Reason::KindMissing, why));
        }
        let Some((time, snapshot)) = best else {
            return Ok(Err(format!(
                "{gone}, and none of its snapshots ({}) has a content that is ready and known to be this site's",
                named(snapshots)
            )));
        };
        if let Some(spec) = body["spec"].as_object_mut() {
            spec.remove("dataSourceRef");
            spec.insert(
                "dataSource".to_owned(),
                json!({ "apiGroup": GROUP, "kind": SNAPSHOT, "name": snapshot.name }),
            );
        }
        let taken = match chrono::DateTime::from_timestamp_nanos(time) {
            _ if time == 0 => String::new(),
            at => format!(" of {}", at.format("%FT%TZ")),
        };
        Ok(Ok(format!(
            "{gone}: the claim gets a new one, made from the snapshot {}{taken}; what was written since is not on it",
            snapshot.name
        )))
    }

    async fn live_snapshot(&self, key: &ObjectKey) -> Result<Option<Value>, WriteError> {
        Ok(self.read(&snapshot_kind(), key).await?)
    }

    /// Binds a VolumeSnapshot that had this `uid` to its content. Returns false if it must not be created:
    /// that would take a new snapshot, of other data, under the old name.
    pub async fn bind_snapshot(
        &self,
        key: &ObjectKey,
        uid: Option<&str>,
        body: &mut Value,
        notice: &mut Option<String>,
    ) -> Result<bool, WriteError> {
        // What lives is bound already, and is left alone.
        if self.live_snapshot(key).await?.is_some() {
            return Ok(true);
        }
        let source = &body["spec"]["source"];
        let named = source["volumeSnapshotContentName"].as_str().map(str::to_owned);
        let mut found = None;
        for max_age in [MAX_AGE, NOW] {
            let listed = self.contents.list(self.client, max_age).await?.unwrap_or_default();
            found = content_for(&listed, self.site_id, uid, key, named.as_deref()).cloned();
            if found.is_some() {
                break;
            }
        }
        let Some(content) = &found else {
            *notice = named.map(|content| format!("its content {content} is not there, or is not ready: the snapshot is of no use until it is"));
            return Ok(notice.is_some());
        };
        let name = match content.pre_provisioned {
            true => {
                self.free_content(content, key).await?;
                content.exact.name.clone()
            }
            false => self.second_content(content, key).await?,
        };
        // By its claim it is known as what protects the claim's disk.
        if let Some(claim) = snapshots::claim_of(body).map(str::to_owned) {
            body["metadata"]["annotations"][names::ANNOTATION_SNAPSHOT_OF] = json!(claim);
        }
        body["spec"]["source"] = json!({ "volumeSnapshotContentName": name });
        Ok(true)
    }

    /// Makes a second content for the same snapshot in the storage. Gives its name.
    async fn second_content(
        &self,
        content: &Content,
        key: &ObjectKey,
    ) -> Result<String, WriteError> {
        let second = second(content);
        let name = second["metadata"]["name"].as_str().unwrap_or_default();
        let of = ObjectKey::new(GROUP, CONTENT, None, name);
        let kind = self.kind(API_VERSION, &of)?;
        let path = format!("{}?fieldManager={}", kind.path(None), names::FIELD_MANAGER);
        let made = self.send::<Value>(Method::POST, &path, second.to_string().into_bytes()).await;
        match made {
            Ok(_) => Ok(of.name),
            Err(error) if is_conflict(&error) => {
                let live = self.read(kind, &of).await?.ok_or_else(WriteError::just_gone)?;
                let there = Content::of(&live);
                let same = there.handle == content.handle
                    && there.driver == content.driver
                    && there.is_of(&content.namespace, &content.snapshot);
                if !same {
                    let why = format!(
                        "the VolumeSnapshotContent {} is there, and is of another snapshot: move it away, then make another Restore",
                        of.name
                    );
                    return Err(WriteError::Failed(Reason::Conflict, why));
                }
                self.free_content(&there, key).await?;
                Ok(of.name)
            }
            Err(error) => Err(WriteError::of(Some("its VolumeSnapshotContent"), &error)),
        }
    }

    /// Lets a content be bound to the VolumeSnapshot that is about to come back. As with volumes, it
    /// keeps the name and loses the UID: without the name, any other could take it.
    async fn free_content(&self, content: &Content, key: &ObjectKey) -> Result<(), WriteError> {
        if content.snapshot_uid.is_none() || self.live_snapshot(key).await?.is_some() {
            return Ok(());
        }
        let of = ObjectKey::new(GROUP, CONTENT, None, &content.exact.name);
        let patch = json!({
            "metadata": { "uid": content.exact.uid, "resourceVersion": content.exact.resource_version },
            "spec": { "volumeSnapshotRef": { "uid": null, "resourceVersion": null } },
        });
        let path = self.path(self.kind(API_VERSION, &of)?, &of);
        let sent = self.send::<Value>(Method::PATCH, &path, patch.to_string().into_bytes()).await;
        sent.map(|_| ()).map_err(|error| WriteError::of(Some("its VolumeSnapshotContent"), &error))
    }
}

#[cfg(test)]
#[path = "snapshots_tests.rs"]
mod tests;
