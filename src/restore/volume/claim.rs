//! Makes the manifest of a PVC ask for the data that was provided for it. Pure.

use serde_json::{Value, json};

use crate::cluster::objects::disks::snapshots::SNAPSHOT;
use crate::kinds::{ClaimResult, ClaimSource, Reason, names};
use crate::snapshots::objects::provision_from;

/// Data that is ready for a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provided {
    pub binding: Binding,
    pub result: ClaimResult,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Binding {
    /// A PersistentVolume that is reserved for the PVC's name.
    Volume(String),
    /// A PersistentVolume that still names its former PVC by UID. It must be bound once the PVC exists.
    Released(String),
    /// A VolumeSnapshot beside the PVC, and the minimum size of its volumes.
    Snapshot(String, Option<i64>),
    Empty,
}

impl Provided {
    /// Changes the manifest. `old` is the volume or data source that the PVC had in the backup.
    pub fn apply(&mut self, claim: &mut Value, old: Option<&str>, restore_uid: &str) {
        let note = match &self.binding {
            Binding::Volume(name) | Binding::Released(name) => {
                if !matches!(self.result.source, ClaimSource::Volume | ClaimSource::Reattached) {
                    without_source(claim);
                }
                claim["spec"]["volumeName"] = json!(name);
                None
            }
            Binding::Snapshot(name, bytes) => provision_from(claim, name, *bytes),
            Binding::Empty => {
                claim["spec"].as_object_mut().map(|spec| spec.remove("volumeName"));
                without_source(claim)
            }
        };
        self.result.message += &note.map(|note| format!(". {note}")).unwrap_or_default();
        let annotations = &mut claim["metadata"]["annotations"];
        annotations[names::ANNOTATION_RESTORED_FROM] = json!(self.result.annotation(restore_uid));
        // The original volume replaces none, and an empty one is accepted only when the restore ends.
        if let Some(old) = old.filter(|_| self.result.source != ClaimSource::Empty)
            && !(self.result.source == ClaimSource::Volume
                && self.binding == Binding::Released(old.to_owned()))
        {
            annotations[names::ANNOTATION_REPLACES_VOLUME] = json!(old);
        }
    }
}

/// Returns the reason for a notice about a PVC that a restore has created, if it needs one.
pub fn notice_reason(result: &ClaimResult) -> Option<Reason> {
    match result.source {
        _ if result.lost_files > 0 => Some(Reason::FilesLost),
        ClaimSource::Volume | ClaimSource::Reattached => {
            result.newer.then_some(Reason::VolumeNewer)
        }
        _ => Some(Reason::DiskMissing),
    }
}

/// Removes the snapshot or PVC from which a lost volume was first provisioned. That source may be gone, and
/// it lacks all later writes. Returns a note if the PVC still has a volume populator.
pub fn without_source(claim: &mut Value) -> Option<String> {
    let spec = claim["spec"].as_object_mut()?;
    for field in ["dataSource", "dataSourceRef"] {
        let kind = spec.get(field).and_then(|source| source["kind"].as_str());
        if matches!(kind, Some(SNAPSHOT | "PersistentVolumeClaim")) {
            spec.remove(field);
        }
    }
    let source = spec.get("dataSourceRef")?;
    Some(format!(
        "It is populated from its original data source {} {}",
        source["kind"].as_str()?,
        source["name"].as_str()?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_the_original_snapshot_source_of_a_lost_volume() {
        for (kind, is_kept) in
            [(SNAPSHOT, false), ("PersistentVolumeClaim", false), ("Dataset", true)]
        {
            let source = json!({"kind": kind, "name": "seed"});
            let mut claim =
                json!({"spec": {"volumeName": "v", "dataSource": source, "dataSourceRef": source}});
            let mut provided = Provided { binding: Binding::Empty, result: ClaimResult::default() };
            provided.apply(&mut claim, Some("v"), "r");
            assert_eq!(
                claim["spec"].as_object().unwrap().len(),
                if is_kept { 2 } else { 0 },
                "{claim}"
            );
            assert_eq!(provided.result.message.contains("Dataset seed"), is_kept);
            assert_eq!(ClaimResult::recorded_on(&claim), Some(("r".to_owned(), provided.result)));
        }
    }
}
