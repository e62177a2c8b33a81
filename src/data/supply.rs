//! Decides which volume the PVC of a mover gets, before that PVC is created. Pure.
//!
//! Kubernetes prefers an available volume to a new one, and then ignores the PVC's data source. Such a volume may have
//! another tenant's files.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde_json::{Value, json};

use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::volume::Volume;
use crate::snapshots::objects::quantity;

const EXCLUSIVE: &str = "ReadWriteOncePod";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Supply {
    /// No volume is available, so the class must provision one.
    #[default]
    New,
    /// A new volume, because the PVC asks for an access mode that no available volume has.
    Exclusive,
    /// An available volume that was created for any PVC to use. The mover checks that it is empty.
    Spare,
    /// The class would give it storage that is in use, for this reason.
    Shared(String),
    /// Kubernetes would bind it to this volume, which may have data.
    Taken(String),
}

impl Supply {
    /// `spec` is that of the PVC, and `unbound` has the volumes that name no PVC.
    pub fn of(spec: &Value, class: Option<&Class>, unbound: &[Volume]) -> Self {
        if let Some(why) = class.and_then(Class::shares_with_mover) {
            return Self::Shared(why);
        }
        let mut spec = spec.clone();
        spec["accessModes"] = writable(&spec["accessModes"]);
        let matching = || unbound.iter().filter(|it| matches(it, &spec, class));
        let is_clone = spec["dataSource"].is_object();
        // A filled volume must suit its tenant's access modes later. Only CSI drivers know the exclusive one.
        let can_avoid = class.is_some_and(Class::provisions)
            && spec["selector"].is_null()
            && (is_clone || spec["accessModes"] == json!(["ReadWriteOnce"]))
            && matching()
                .all(|it| it.driver.is_some() && !it.modes.iter().any(|mode| mode == EXCLUSIVE));
        match matching().find(|it| is_clone || !is_spare(it, class)) {
            _ if matching().next().is_none() => Self::New,
            _ if can_avoid => Self::Exclusive,
            Some(volume) => Self::Taken(volume.name.clone()),
            None => Self::Spare,
        }
    }

    /// Returns the access modes for the mover's PVC, or why it must not be created.
    pub fn modes(&self, wanted: &Value) -> Result<Value, String> {
        match self {
            Self::New | Self::Spare => Ok(writable(wanted)),
            Self::Exclusive => Ok(json!([EXCLUSIVE])),
            Self::Shared(why) => Err(why.clone()),
            Self::Taken(volume) => Err(describe_taken(volume)),
        }
    }
}

pub fn describe_taken(volume: &str) -> String {
    format!(
        "Kubernetes prefers the existing PersistentVolume {volume} to a new one; that volume may have data, so reserve it \
         for another PVC by setting the namespace and name in its spec.claimRef"
    )
}

/// Returns access modes with which a mover can write.
fn writable(modes: &Value) -> Value {
    let is_writable = modes.as_array().into_iter().flatten().any(|mode| mode != "ReadOnlyMany");
    if is_writable { modes.clone() } else { json!(["ReadWriteOnce"]) }
}

/// Whether a mover may fill an existing volume. One that its class has provisioned was another PVC's before.
pub fn is_spare(volume: &Volume, class: Option<&Class>) -> bool {
    volume.holders.is_empty() && !(volume.is_provisioned && class.is_some_and(Class::provisions))
}

/// Whether Kubernetes could bind a PVC with this spec to the volume. It ignores node affinity, which needs a Pod.
pub fn matches(volume: &Volume, spec: &Value, class: Option<&Class>) -> bool {
    let class = spec["storageClassName"].as_str().or(class.map(|it| &*it.name)).unwrap_or_default();
    let requested = spec["resources"]["requests"]["storage"].as_str().and_then(quantity);
    let selector = serde_json::from_value::<LabelSelector>(spec["selector"].clone()).ok();
    let mut modes = spec["accessModes"].as_array().into_iter().flatten();
    volume.claim.is_none()
        && !volume.is_deleting
        && volume.class == class
        && volume.is_block == (spec["volumeMode"] == "Block")
        && volume.capacity.as_deref().and_then(quantity) >= requested
        && volume.attributes_class == spec["volumeAttributesClassName"].as_str().unwrap_or_default()
        && modes.all(|mode| volume.modes.iter().any(|it| mode == it))
        && selector
            .and_then(|it| Selector::try_from(it).ok())
            .is_none_or(|it| it.matches(&volume.labels))
}

#[cfg(test)]
mod tests {
    use super::Supply::{Exclusive, New, Spare, Taken};
    use super::*;
    use crate::cluster::objects::hold_record::merge;

    /// Decides for a PVC whose class has one available volume from an earlier PVC, with these changes.
    fn supply(changes: &Value) -> Supply {
        let (size, modes) = (json!({"storage": "1Gi"}), ["ReadWriteOnce", "ReadWriteMany"]);
        let mut it = json!({
            "claim": {"storageClassName": "c", "accessModes": [modes[0]], "resources": {"requests": size}},
            "class": {"metadata": {"name": "c"}, "provisioner": "d"},
            "metadata": {"name": "pv", "labels": {"a": "b"}, "annotations": {"pv.kubernetes.io/provisioned-by": "d"}},
            "spec": {"storageClassName": "c", "accessModes": modes, "capacity": size, "csi": {"driver": "d"}},
        });
        merge(&mut it, changes.clone());
        Supply::of(&it["claim"], Some(&Class::of(&it["class"])), &[Volume::of(&it)])
    }

    #[test]
    fn a_mover_never_asks_for_a_volume_that_another_pvc_has_had() {
        let (taken, many) = (|| Taken("pv".into()), json!(["ReadWriteMany"]));
        for (changes, expected) in [
            (json!({}), Exclusive),
            (json!({"claim": {"storageClassName": null}}), Exclusive),
            (json!({"claim": {"accessModes": many, "dataSource": {}}}), Exclusive),
            (json!({"claim": {"accessModes": many}}), taken()),
            (json!({"claim": {"selector": {"matchLabels": {"a": "b"}}}}), taken()),
            (json!({"spec": {"csi": null}}), taken()),
            (
                json!({"spec": {"accessModes": [EXCLUSIVE]}, "claim": {"accessModes": [EXCLUSIVE]}}),
                taken(),
            ),
            (
                json!({"spec": {"csi": null}, "metadata": {"annotations": null}, "claim": {"dataSource": {}}}),
                taken(),
            ),
            (json!({"spec": {"csi": null}, "metadata": {"annotations": null}}), Spare),
            (json!({"class": {"provisioner": "kubernetes.io/no-provisioner"}}), Spare),
            // Kubernetes ignores these volumes.
            (json!({"spec": {"accessModes": ["ReadOnlyMany"]}}), New),
            (json!({"spec": {"capacity": {"storage": "1Mi"}}}), New),
            (json!({"spec": {"volumeAttributesClassName": "fast"}}), New),
            (json!({"spec": {"volumeMode": "Block"}}), New),
            (json!({"claim": {"selector": {"matchLabels": {"a": "other"}}}}), New),
        ] {
            assert_eq!(supply(&changes), expected, "{changes}");
        }
        let shared = supply(&json!({"class": {"parameters": {"subDir": "uploads"}}}));
        assert!(shared.modes(&many).unwrap_err().contains("subDir"));
    }
}
