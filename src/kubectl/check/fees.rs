//! Warns about the settings of a VolumeSnapshotClass for which a cloud charges at every backup. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::targets::{Copies, Protected};
use crate::snapshots::objects::class_of;

/// Returns one warning for each costly class that the backups of these volumes use.
pub fn warnings(volumes: &[Protected<'_>], classes: &[Value]) -> Vec<String> {
    let saved =
        volumes.iter().filter(|it| it.setup.takes_snapshots || it.setup.copies == Copies::On);
    let drivers = BTreeSet::from_iter(saved.filter_map(|it| it.volume.driver.as_deref()));

    let warning = |driver| {
        let name = class_of(driver, classes).ok()?;
        let class = classes.iter().find(|it| it["metadata"]["name"] == *name)?;
        let fee = fee(driver, &class["parameters"])?;
        Some(format!("VolumeSnapshotClass {name} {fee}. See docs/reference/volumes.md#costs"))
    };
    drivers.into_iter().filter_map(warning).collect()
}

fn fee(driver: &str, parameters: &Value) -> Option<&'static str> {
    let parameter = |name: &str| {
        let (_, value) =
            parameters.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        value.as_str().filter(|it| !it.is_empty())
    };

    Some(match driver {
        // The name of a region has a hyphen, and that of a multi-region has none.
        "pd.csi.storage.gke.io"
            if parameter("storage-locations").is_none_or(|it| !it.contains('-')) =>
        {
            "names no region. Google's default is a multi-region, with a network fee for every snapshot \
             and every clone. Set its parameter storage-locations to the cluster's region"
        }
        "ebs.csi.aws.com" if parameter("fastSnapshotRestoreAvailabilityZones").is_some() => {
            "turns on fast snapshot restore, which AWS bills by the hour for every snapshot and zone. \
             Make a class without it the default"
        }
        "disk.csi.azure.com"
            if parameter("incremental").is_some_and(|it| it.eq_ignore_ascii_case("false")) =>
        {
            "takes full snapshots, which Azure bills with all data of the disk. Remove its parameter incremental"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_costly_settings_of_each_cloud_get_a_warning() {
        for (driver, parameters, is_costly) in [
            ("pd.csi.storage.gke.io", json!(null), true),
            ("pd.csi.storage.gke.io", json!({"storage-locations": "eu"}), true),
            ("pd.csi.storage.gke.io", json!({"Storage-Locations": "europe-west3"}), false),
            ("ebs.csi.aws.com", json!(null), false),
            (
                "ebs.csi.aws.com",
                json!({"fastSnapshotRestoreAvailabilityZones": "us-east-1a"}),
                true,
            ),
            ("disk.csi.azure.com", json!({"incremental": "true"}), false),
            ("disk.csi.azure.com", json!({"incremental": "False"}), true),
        ] {
            assert_eq!(fee(driver, &parameters).is_some(), is_costly, "{driver} {parameters}");
        }
    }
}
