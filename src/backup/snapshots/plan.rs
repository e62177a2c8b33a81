//! Decides which PVCs get a snapshot, and of which class. Pure.

use serde_json::Value;

use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::disks::snapshots::API_VERSION;
use crate::kinds::{SnapshotState, SnapshotStatus};
use crate::snapshots::objects::class_of;

/// Maximum number of PVCs that a message names.
pub const MAX_NAMED: usize = 3;

#[derive(Clone)]
pub struct LiveClaim {
    /// The PVC, as `namespace/name`.
    pub name: String,
    pub claim: Value,
    /// Its PersistentVolume, or null.
    pub volume: Value,
    /// Why a clone in its StorageClass would overwrite storage that is in use.
    pub shared: Option<String>,
}

impl LiveClaim {
    pub fn data(&self) -> Option<ClaimData> {
        ClaimData::of(&self.claim)
    }

    pub fn has_volume(&self) -> bool {
        matches!(self.data(), Some(ClaimData::Volume(_)))
    }

    pub fn is_block(&self) -> bool {
        self.claim["spec"]["volumeMode"] == "Block"
    }

    /// Returns why the data of the PVC cannot be read in any way.
    pub fn problem(&self) -> Option<String> {
        let Self { claim, volume, .. } = self;
        if claim["status"]["phase"] == "Lost"
            || self.has_volume() && volume["spec"]["claimRef"]["uid"] != claim["metadata"]["uid"]
        {
            let name = claim["spec"]["volumeName"].as_str().unwrap_or_default();
            return Some(format!(
                "it has lost its volume {name}; delete the PVC, then restore the Site"
            ));
        }
        let is_deleted = !claim["metadata"]["deletionTimestamp"].is_null();
        is_deleted.then(|| {
            "it is being deleted; wait until it is gone, or see the Site's condition Ready"
                .to_owned()
        })
    }
}

/// Returns a snapshot for each bound PVC. One that is impossible is `Failed`, and has no class. A snapshot
/// in `old` that has started stays in the plan. `classes` is `None` if the cluster does not serve the
/// snapshot API.
pub fn plan(
    old: &[SnapshotStatus],
    claims: &[LiveClaim],
    classes: Option<&[Value]>,
) -> Vec<SnapshotStatus> {
    let mut all: Vec<SnapshotStatus> =
        old.iter().filter(|it| it.start_time.is_some()).cloned().collect();
    for live in claims.iter().filter(|it| it.has_volume()) {
        match all.iter_mut().find(|it| it.claim == live.name) {
            Some(started) if live.claim["spec"]["volumeName"] == *started.volume => {}
            Some(started) => {
                started.state = SnapshotState::Failed;
                started.message =
                    Some("the PVC was bound to another volume during the backup".to_owned());
            }
            None => all.push(snapshot_of(live, classes).unwrap_or_else(|why| SnapshotStatus {
                claim: live.name.clone(),
                volume: live.claim["spec"]["volumeName"].as_str().unwrap_or_default().to_owned(),
                state: SnapshotState::Failed,
                message: Some(why),
                ..SnapshotStatus::default()
            })),
        }
    }
    all
}

pub fn snapshot_of(live: &LiveClaim, classes: Option<&[Value]>) -> Result<SnapshotStatus, String> {
    let LiveClaim { name, claim, volume, .. } = live;
    let volume_name = claim["spec"]["volumeName"].as_str().unwrap_or_default();
    if let Some(why) = live.problem() {
        return Err(why);
    }
    let csi = &volume["spec"]["csi"];
    let (Some(driver), Some(handle)) = (csi["driver"].as_str(), csi["volumeHandle"].as_str())
    else {
        return Err(format!("its volume {volume_name} is not a CSI volume; move the data to one"));
    };
    let Some(classes) = classes else {
        return Err(format!(
            "this cluster does not serve {API_VERSION}; install the snapshot CRDs and controller"
        ));
    };
    Ok(SnapshotStatus {
        claim: name.clone(),
        volume: volume_name.to_owned(),
        volume_handle: handle.to_owned(),
        class_name: class_of(driver, classes)?,
        ..SnapshotStatus::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::hold_record::merge;
    use crate::snapshots::objects::DEFAULT_CLASS;

    fn claim(changes: Value) -> LiveClaim {
        let mut both = json!({
            "claim": {"metadata": {"uid": "u"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}},
            "volume": {"spec": {"claimRef": {"uid": "u"}, "csi": {"driver": "d", "volumeHandle": "h"}}},
        });
        merge(&mut both, changes);
        LiveClaim {
            name: "acme/data".to_owned(),
            claim: both["claim"].take(),
            volume: both["volume"].take(),
            shared: None,
        }
    }

    fn class(name: &str, driver: &str, default: &str) -> Value {
        json!({"metadata": {"name": name, "annotations": {DEFAULT_CLASS: default}}, "driver": driver})
    }

    #[test]
    fn selects_the_only_class_or_the_default() {
        for classes in [
            [class("a", "d", "false"), class("b", "other", "true")],
            [class("b", "d", "false"), class("a", "d", "true")],
        ] {
            assert_eq!(plan(&[], &[claim(json!({}))], Some(&classes))[0].class_name, "a");
        }
    }

    #[test]
    fn names_the_pvc_and_the_fix() {
        let one = Some(vec![class("a", "d", "true")]);
        let two = |default| Some(vec![class("a", "d", default), class("b", "d", default)]);
        for (changes, classes, fix) in [
            (json!({}), None, "install the snapshot CRDs"),
            (json!({}), Some(vec![class("a", "other", "true")]), "create one"),
            (json!({}), two("false"), "a, b; annotate exactly one"),
            (json!({}), two("true"), "a, b; annotate exactly one"),
            (json!({"volume": {"spec": {"csi": null}}}), one.clone(), "not a CSI volume"),
            (
                json!({"volume": {"spec": {"claimRef": {"uid": "x"}}}}),
                one.clone(),
                "lost its volume",
            ),
            (json!({"claim": {"status": {"phase": "Lost"}}}), one.clone(), "lost its volume"),
            (json!({"claim": {"metadata": {"deletionTimestamp": "t"}}}), one, "being deleted"),
        ] {
            let [failed] = &plan(&[], &[claim(changes)], classes.as_deref())[..] else {
                panic!("{fix}")
            };
            assert_eq!((&*failed.claim, failed.state), ("acme/data", SnapshotState::Failed));
            assert!(failed.message.as_ref().unwrap().contains(fix), "{failed:?}");
        }
    }

    #[test]
    fn an_unbound_pvc_needs_no_snapshot_api() {
        assert_eq!(
            plan(&[], &[claim(json!({"claim": {"status": {"phase": "Pending"}}}))], None),
            []
        );
    }

    #[test]
    fn a_started_snapshot_stays_and_fails_if_its_pvc_gets_another_volume() {
        let classes = [class("a", "d", "true")];
        let mut old = plan(&[], &[claim(json!({}))], Some(&classes));
        assert_eq!(plan(&old, &[], None), []);
        old[0].start_time = Some(chrono::Utc::now().into());
        assert_eq!(plan(&old, &[], None), old);
        let moved = claim(json!({"claim": {"spec": {"volumeName": "other"}}}));
        assert_eq!(plan(&old, &[moved], None)[0].state, SnapshotState::Failed);
    }
}
