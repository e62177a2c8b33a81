//! Decides whether a PVC has data. Copies, conditions, loss detection and the purge gate all
//! use this definition. Pure.

use serde_json::Value;

use super::snapshots::SNAPSHOT;

/// Where the data of a PVC is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimData {
    /// On this PersistentVolume, which may have been lost.
    Volume(String),
    /// In this VolumeSnapshot. The PVC has no volume until a Pod uses it.
    Snapshot(String),
    /// In another data source, such as a PVC that is being cloned.
    Source(String),
}

impl ClaimData {
    /// Returns `None` for a PVC that has never had a volume and will get an empty one. A PVC that only
    /// asks for a volume has no data yet, because the volume may be another tenant's.
    pub fn of(claim: &Value) -> Option<Self> {
        let spec = &claim["spec"];
        let name = |value: &Value| value.as_str().filter(|it| !it.is_empty()).map(str::to_owned);
        if matches!(claim["status"]["phase"].as_str(), Some("Bound" | "Lost")) {
            return name(&spec["volumeName"]).map(Self::Volume);
        }
        let source =
            [&spec["dataSource"], &spec["dataSourceRef"]].into_iter().find(|it| it.is_object())?;
        let variant = if source["kind"] == SNAPSHOT { Self::Snapshot } else { Self::Source };
        name(&source["name"]).map(variant)
    }

    /// The name of the object that has the data. It identifies the data from one backup to the next.
    pub fn name(&self) -> &str {
        let (Self::Volume(name) | Self::Snapshot(name) | Self::Source(name)) = self;
        name
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ClaimData::{Snapshot, Source, Volume};
    use super::*;

    #[test]
    fn a_pvc_with_a_data_source_has_data_before_it_is_bound() {
        let source = |kind: &str| json!({"kind": kind, "name": "s"});
        for (spec, phase, expected) in [
            (json!({}), "Pending", None),
            (json!({"volumeName": "v"}), "Pending", None),
            (json!({"volumeName": "v"}), "Lost", Some(Volume("v".into()))),
            (
                json!({"volumeName": "v", "dataSource": source(SNAPSHOT)}),
                "Bound",
                Some(Volume("v".into())),
            ),
            (json!({"dataSource": source(SNAPSHOT)}), "Pending", Some(Snapshot("s".into()))),
            (json!({"dataSourceRef": source("Dataset")}), "Pending", Some(Source("s".into()))),
        ] {
            assert_eq!(ClaimData::of(&json!({"spec": spec, "status": {"phase": phase}})), expected);
        }
    }
}
