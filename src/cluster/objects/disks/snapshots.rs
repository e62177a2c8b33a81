//! Parses CSI snapshots and selects the one that a PVC can be restored from.

use serde_json::Value;

use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::kinds::names;

pub(crate) const GROUP: &str = "snapshot.storage.k8s.io";
pub(crate) const API_VERSION: &str = "snapshot.storage.k8s.io/v1";
pub(crate) const SNAPSHOT: &str = "VolumeSnapshot";
/// The kind that represents a snapshot in the storage system.
pub(crate) const CONTENT: &str = "VolumeSnapshotContent";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Content {
    pub precondition: ObjectVersion,
    pub namespace: String,
    pub snapshot: String,
    /// The UID of its VolumeSnapshot, once it is bound.
    pub snapshot_uid: Option<String>,
    pub driver: String,
    /// The driver's snapshot handle. `None` until the snapshot is taken.
    pub handle: Option<String>,
    /// Whether the spec names the snapshot handle instead of the source volume. Only such a content
    /// can be bound to a new VolumeSnapshot.
    pub pre_provisioned: bool,
    /// Whether it is ready to use and not being deleted.
    pub ready: bool,
    /// Whether its deletion policy is `Retain`, so that it outlives its VolumeSnapshot.
    pub kept: bool,
    /// The creation time in nanoseconds since the Unix epoch, or 0 if unknown.
    pub time: i64,
    /// The minimum size of a volume that is restored from it.
    pub bytes: Option<i64>,
    pub class: Option<String>,
    pub mode: Option<String>,
    /// The ID of the Site that it was retained for.
    pub site_id: Option<String>,
}

impl Content {
    pub fn of(live: &Value) -> Self {
        let (metadata, spec, status) = (&live["metadata"], &live["spec"], &live["status"]);
        let reference = &spec["volumeSnapshotRef"];
        let text = |value: &Value| value.as_str().filter(|w| !w.is_empty()).map(str::to_owned);
        let spec_handle = text(&spec["source"]["snapshotHandle"]);
        let handle = text(&status["snapshotHandle"]).or_else(|| spec_handle.clone());
        Self {
            precondition: ObjectVersion {
                name: text(&metadata["name"]).unwrap_or_default(),
                uid: text(&metadata["uid"]).unwrap_or_default(),
                resource_version: text(&metadata["resourceVersion"]).unwrap_or_default(),
            },
            namespace: text(&reference["namespace"]).unwrap_or_default(),
            snapshot: text(&reference["name"]).unwrap_or_default(),
            snapshot_uid: text(&reference["uid"]),
            driver: text(&spec["driver"]).unwrap_or_default(),
            pre_provisioned: spec_handle.is_some(),
            ready: handle.is_some()
                && status["readyToUse"] == true
                && metadata["deletionTimestamp"].is_null(),
            handle,
            kept: spec["deletionPolicy"] == RETAIN,
            time: status["creationTime"].as_i64().unwrap_or_default(),
            bytes: status["restoreSize"].as_i64(),
            class: text(&spec["volumeSnapshotClassName"]),
            mode: text(&spec["sourceVolumeMode"]),
            site_id: OriginalState::of(live).and_then(|former| former.site_id),
        }
    }

    pub fn is_of(&self, namespace: &str, snapshot: &str) -> bool {
        self.namespace == namespace && self.snapshot == snapshot
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClaimSnapshot {
    #[default]
    None,
    /// The PVC has snapshots, including the named one, but none is ready.
    NotReady(String),
    /// The snapshot to restore from. Retained snapshots are preferred, then the newest.
    Ready {
        name: String,
        /// Whether its content has the deletion policy `Retain`.
        kept: bool,
    },
}

/// Whether this is the name of a VolumeSnapshot that only the operator can have created.
pub(crate) fn is_reserved_name(name: &Value) -> bool {
    let digits = name.as_str().and_then(|name| name.strip_prefix(names::SNAPSHOT_PREFIX));
    digits.is_some_and(|it| it.len() == 32 && it.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns the source PVC of a VolumeSnapshot, or `None` if it was manually bound to a content.
pub(crate) fn claim_of(snapshot: &Value) -> Option<&str> {
    let source = &snapshot["spec"]["source"];
    let annotated = &snapshot["metadata"]["annotations"][names::ANNOTATION_SNAPSHOT_OF];
    source["persistentVolumeClaimName"].as_str().or_else(|| annotated.as_str())
}

/// Returns the snapshot state of a PVC, given the VolumeSnapshots of its namespace and all
/// contents. A snapshot is ready only if its content is ready and refers back to it.
pub(super) fn of_claim(
    namespace: &str,
    claim: &str,
    snapshots: &[Value],
    contents: &[Content],
) -> ClaimSnapshot {
    let mut pending = ClaimSnapshot::None;
    let mut best: Option<((bool, i64), &str)> = None;
    for snapshot in snapshots.iter().filter(|s| claim_of(s) == Some(claim)) {
        let metadata = &snapshot["metadata"];
        let Some(name) = metadata["name"].as_str() else { continue };
        let reports_ready = snapshot["status"]["readyToUse"] == true
            && metadata["deletionTimestamp"].is_null()
            && metadata["namespace"] == namespace;
        let bound = &snapshot["status"]["boundVolumeSnapshotContentName"];
        let content = contents.iter().find(|c| {
            c.is_of(namespace, name)
                && *bound == c.precondition.name.as_str()
                && c.snapshot_uid.as_deref() == metadata["uid"].as_str()
        });
        match content.filter(|content| reports_ready && content.ready) {
            Some(content) => {
                let found = ((content.kept, content.time), name);
                best = best.max(Some(found));
            }
            None => pending = ClaimSnapshot::NotReady(name.to_owned()),
        }
    }
    match best {
        Some(((kept, _), name)) => ClaimSnapshot::Ready { name: name.to_owned(), kept },
        None => pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::hold_record::merge;
    use serde_json::json;

    fn content(name: &str, snapshot: &str, more: Value) -> Value {
        let mut live = json!({
            "metadata": {"name": name, "uid": format!("u-{name}"), "resourceVersion": "3"},
            "spec": {
                "deletionPolicy": "Delete", "driver": "d", "source": {"volumeHandle": "v"},
                "volumeSnapshotRef": {"namespace": "a", "name": snapshot, "uid": format!("s-{snapshot}")},
            },
            "status": {"readyToUse": true, "snapshotHandle": format!("h-{name}"), "creationTime": 5},
        });
        merge(&mut live, more);
        live
    }

    fn snapshot(name: &str, content: &str, more: Value) -> Value {
        let mut live = json!({
            "metadata": {"name": name, "namespace": "a", "uid": format!("s-{name}")},
            "spec": {"source": {"persistentVolumeClaimName": "data"}},
            "status": {"readyToUse": true, "boundVolumeSnapshotContentName": content},
        });
        merge(&mut live, more);
        live
    }

    #[test]
    fn snapshot_is_usable_only_if_ready_and_bound() {
        let ready = |name: &str, kept| ClaimSnapshot::Ready { name: name.to_owned(), kept };
        let not = ClaimSnapshot::NotReady("s".to_owned());
        let of = |name: &str, c: Value, s: Value| {
            (vec![content(name, "s", c)], vec![snapshot("s", "c", s)])
        };
        let none = || json!({});
        let rows = [
            ("ready", of("c", none(), none()), ready("s", false)),
            (
                "kept",
                of("c", json!({"spec": {"deletionPolicy": "Retain"}}), none()),
                ready("s", true),
            ),
            ("not ready", of("c", none(), json!({"status": {"readyToUse": false}})), not.clone()),
            ("no status", of("c", none(), json!({"status": null})), not.clone()),
            (
                "the content is not ready",
                of("c", json!({"status": {"readyToUse": false}}), none()),
                not.clone(),
            ),
            ("no handle", of("c", json!({"status": {"snapshotHandle": ""}}), none()), not.clone()),
            (
                "the content is being deleted",
                of("c", json!({"metadata": {"deletionTimestamp": "t"}}), none()),
                not.clone(),
            ),
            ("the content does not exist", of("other", none(), none()), not.clone()),
            (
                "the content belongs to another snapshot with the same name",
                of("c", json!({"spec": {"volumeSnapshotRef": {"uid": "x"}}}), none()),
                not.clone(),
            ),
            (
                "the content belongs to another namespace",
                of("c", json!({"spec": {"volumeSnapshotRef": {"namespace": "b"}}}), none()),
                not.clone(),
            ),
            (
                "the snapshot is being deleted",
                of("c", none(), json!({"metadata": {"deletionTimestamp": "t"}})),
                not,
            ),
            (
                "restored",
                of(
                    "c",
                    none(),
                    json!({
                        "metadata": {"annotations": {names::ANNOTATION_SNAPSHOT_OF: "data"}},
                        "spec": {"source": {"persistentVolumeClaimName": null, "volumeSnapshotContentName": "c"}},
                    }),
                ),
                ready("s", false),
            ),
            (
                "a snapshot of another PVC",
                of("c", none(), json!({"spec": {"source": {"persistentVolumeClaimName": "x"}}})),
                ClaimSnapshot::None,
            ),
        ];
        for (case, (contents, snapshots), expected) in rows {
            let contents: Vec<Content> = contents.iter().map(Content::of).collect();
            assert_eq!(of_claim("a", "data", &snapshots, &contents), expected, "{case}");
        }
    }

    #[test]
    fn prefers_the_newest_retained_snapshot() {
        let kept = |name: &str, time: i64| json!({"spec": {"deletionPolicy": name}, "status": {"creationTime": time}});
        let contents = [
            content("c1", "s1", kept("Retain", 1)),
            content("c2", "s2", kept("Retain", 2)),
            content("c3", "s3", kept("Delete", 3)),
        ]
        .map(|live| Content::of(&live));
        let snapshots = [("s1", "c1"), ("s2", "c2"), ("s3", "c3"), ("s4", "c4")]
            .map(|(name, content)| snapshot(name, content, json!({})));
        let found = of_claim("a", "data", &snapshots, &contents);
        assert_eq!(found, ClaimSnapshot::Ready { name: "s2".into(), kept: true });
    }

    #[test]
    fn reads_the_handle_of_a_pre_provisioned_content_from_its_spec() {
        let live = content(
            "c",
            "s",
            json!({"spec": {"source": {"volumeHandle": null, "snapshotHandle": "h"}}, "status": {"snapshotHandle": null}}),
        );
        let content = Content::of(&live);
        assert!(content.pre_provisioned && content.ready);
        assert_eq!(content.handle.as_deref(), Some("h"));
    }
}
