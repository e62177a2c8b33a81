//! Restores PVCs from snapshots when their volume is gone, and binds VolumeSnapshots to their
//! retained contents. A VolumeSnapshot created as archived would take a new snapshot of a different
//! volume.
//!
//! The snapshot controller binds a new VolumeSnapshot only to a VolumeSnapshotContent with a
//! `snapshotHandle` source. A dynamically provisioned content has a `volumeHandle` source and is
//! never bound again. The restore therefore creates a second content for the same storage snapshot,
//! and leaves the first unchanged.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::WriteError;
use crate::cluster::is_conflict;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::snapshot_lists::snapshot_kind;
use crate::cluster::objects::disks::snapshots::{
    self, API_VERSION, CONTENT, Content, GROUP, SNAPSHOT,
};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Time;
use crate::kinds::{Reason, names};
use crate::restore::archive::Snapshot;
use crate::restore::volume::facts::Unusable;
use chrono::DateTime;

/// The maximum age of a cached list in which a content is found. The list grows with the number of
/// sites, and every site needs it.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The maximum age of a cached list before a content counts as missing.
const MAX_AGE_ON_MISS: Duration = Duration::from_secs(1);

/// Whether a Site with this ID may use a content. A content retained for another ID may belong to a
/// different tenant that had the same names.
fn may_use(site_id: &str, content: &Content) -> bool {
    content.site_id.as_deref().is_none_or(|of| of == site_id)
}

/// Finds the content for a VolumeSnapshot that had this `uid` in the archive. Prefers the named
/// content, then the newest. A content qualifies if it refers to that UID, was retained for this
/// Site, or was pre-provisioned without a UID. Any other may belong to an earlier owner of the
/// namespace.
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
        .filter(|c| c.ready && c.is_of(namespace, &key.name) && known(c) && may_use(site_id, c));
    usable.max_by_key(|c| (named == Some(c.precondition.name.as_str()), c.time, c.pre_provisioned))
}

/// Builds a second, bindable content for the same storage snapshot. Its name is deterministic, so
/// creating it is idempotent.
fn rebindable_content(content: &Content) -> Value {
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

fn join_names(snapshots: &[Snapshot]) -> String {
    snapshots.iter().map(|s| s.name.as_str()).collect::<Vec<_>>().join(", ")
}

impl ObjectWriter<'_> {
    /// Returns the newest snapshot of a PVC that has a usable content, and its creation time.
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
                None => proven.filter(|_| snapshot.is_restored),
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
                            && may_use(self.site_id, c)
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

    /// Finds the newest usable one among the archived VolumeSnapshots of a PVC, with its time. Returns `None`
    /// if there are none.
    pub async fn archived_snapshot(
        &self,
        key: &ObjectKey,
        snapshots: &[Snapshot],
    ) -> Result<Option<Result<(String, Option<Time>), Unusable>>, WriteError> {
        if snapshots.is_empty() {
            return Ok(None);
        }
        let mut best = None;
        let mut served = false;
        for max_age in [MAX_AGE, MAX_AGE_ON_MISS] {
            let listed = self.contents.list(self.client, max_age).await?;
            served = listed.is_some();
            if let Some(listed) = listed {
                best = self.newest(key, snapshots, &listed).await?;
            }
            if best.is_some() {
                break;
            }
        }
        let names = join_names(snapshots);
        Ok(Some(match best {
            Some((time, snapshot)) => Ok((
                snapshot.name.clone(),
                (time > 0).then(|| DateTime::from_timestamp_nanos(time).into()),
            )),
            None if served => Err(Unusable::Absent(format!(
                "none of its snapshots ({names}) has a VolumeSnapshotContent that is ready and known to \
                 belong to this site"
            ))),
            None => Err(Unusable::Blocked(
                Reason::KindMissing,
                format!(
                    "its volume cannot be used, and this cluster does not serve {API_VERSION}, which is needed to use its \
                 snapshots ({names}). The PVC and the workloads were not created, so that no empty volume \
                 replaces it. Install the snapshot CRDs and controller, then create a new Restore"
                ),
            )),
        }))
    }

    async fn live_snapshot(&self, key: &ObjectKey) -> Result<Option<Value>, WriteError> {
        Ok(self.read(&snapshot_kind(), key).await?)
    }

    async fn content_of(
        &self,
        key: &ObjectKey,
        uid: Option<&str>,
        named: Option<&str>,
    ) -> Result<Option<Content>, WriteError> {
        for max_age in [MAX_AGE, MAX_AGE_ON_MISS] {
            let listed = self.contents.list(self.client, max_age).await?.unwrap_or_default();
            if let Some(found) = content_for(&listed, self.site_id, uid, key, named) {
                return Ok(Some(found.clone()));
            }
        }
        Ok(None)
    }

    /// Whether [`Self::bind_snapshot`] would let a missing VolumeSnapshot be created.
    pub async fn can_bind_snapshot(
        &self,
        key: &ObjectKey,
        uid: Option<&str>,
        object: &Value,
    ) -> Result<bool, WriteError> {
        let is_named = object["spec"]["source"]["volumeSnapshotContentName"].is_string();
        Ok(is_named || self.content_of(key, uid, None).await?.is_some())
    }

    /// Binds a VolumeSnapshot that had this `uid` to its content. Returns false if it must not be
    /// created, because it would take a new snapshot of different data under the old name.
    pub async fn bind_snapshot(
        &self,
        key: &ObjectKey,
        uid: Option<&str>,
        body: &mut Value,
        notice: &mut Option<String>,
    ) -> Result<bool, WriteError> {
        // An existing VolumeSnapshot is already bound.
        if self.live_snapshot(key).await?.is_some() {
            return Ok(true);
        }
        let source = &body["spec"]["source"];
        let named = source["volumeSnapshotContentName"].as_str().map(str::to_owned);
        let found = self.content_of(key, uid, named.as_deref()).await?;
        let Some(content) = &found else {
            *notice = named.map(|content| {
                format!(
                    "VolumeSnapshotContent {content} is missing or not ready; the snapshot is \
                     unusable until that is fixed"
                )
            });
            return Ok(notice.is_some());
        };
        let name = match content.pre_provisioned {
            true => {
                self.free_content(content, key).await?;
                content.precondition.name.clone()
            }
            false => self.create_rebindable_content(content, key).await?,
        };
        // Record the source PVC, so that the snapshot still counts as protection for its volume.
        if let Some(claim) = snapshots::claim_of(body).map(str::to_owned) {
            body["metadata"]["annotations"][names::ANNOTATION_SNAPSHOT_OF] = json!(claim);
        }
        body["spec"]["source"] = json!({ "volumeSnapshotContentName": name });
        Ok(true)
    }

    /// Creates a second content for the same storage snapshot, and returns its name.
    async fn create_rebindable_content(
        &self,
        content: &Content,
        key: &ObjectKey,
    ) -> Result<String, WriteError> {
        let second = rebindable_content(content);
        let name = second["metadata"]["name"].as_str().unwrap_or_default();
        let of = ObjectKey::new(GROUP, CONTENT, None, name);
        let kind = self.kind(API_VERSION, &of)?;
        let path = format!("{}?fieldManager={}", kind.path(None), names::FIELD_MANAGER);
        let created =
            self.send::<Value>(Method::POST, &path, second.to_string().into_bytes()).await;
        match created {
            Ok(_) => Ok(of.name),
            Err(error) if is_conflict(&error) => {
                let live = self.read(kind, &of).await?.ok_or_else(WriteError::just_deleted)?;
                let existing = Content::of(&live);
                let same = existing.handle == content.handle
                    && existing.driver == content.driver
                    && existing.is_of(&content.namespace, &content.snapshot);
                if !same {
                    let why = format!(
                        "VolumeSnapshotContent {} already exists for a different snapshot; free \
                         that name, then create a new Restore",
                        of.name
                    );
                    return Err(WriteError::Failed(Reason::Conflict, why));
                }
                self.free_content(&existing, key).await?;
                Ok(of.name)
            }
            Err(error) => {
                Err(WriteError::of(Some("could not create its VolumeSnapshotContent"), &error))
            }
        }
    }

    /// Lets the restored VolumeSnapshot bind to a content. As with volumes, the reference loses its
    /// UID but keeps the name, so that no other snapshot can bind to it.
    async fn free_content(&self, content: &Content, key: &ObjectKey) -> Result<(), WriteError> {
        if content.snapshot_uid.is_none() || self.live_snapshot(key).await?.is_some() {
            return Ok(());
        }
        let of = ObjectKey::new(GROUP, CONTENT, None, &content.precondition.name);
        let patch = json!({
            "metadata": { "uid": content.precondition.uid, "resourceVersion": content.precondition.resource_version },
            "spec": { "volumeSnapshotRef": { "uid": null, "resourceVersion": null } },
        });
        let path = self.path(self.kind(API_VERSION, &of)?, &of);
        let sent = self.send::<Value>(Method::PATCH, &path, patch.to_string().into_bytes()).await;
        sent.map(|_| ()).map_err(|error| {
            WriteError::of(Some("could not update its VolumeSnapshotContent"), &error)
        })
    }
}

#[cfg(test)]
#[path = "snapshots_tests.rs"]
mod tests;
