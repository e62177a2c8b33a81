//! Decides whether the storage of a temporary volume is Reprieve's own. Pure.
//!
//! A provisioner can give the same directory to several PVCs, and deletes it with any of them.

use serde_json::Value;

use crate::cluster::objects::disks::class::{Class, Sharing, places, sharing};
use crate::cluster::objects::disks::volume::Volume;

/// What is known about the volume of a mover or a drill.
#[derive(Clone, Debug, Default)]
pub struct Provenance {
    /// The UID of the PVC that a provisioner created the volume for. Unset if the volume may be older.
    pub provisioned_for: Option<String>,
    /// A name that only that PVC has had: its own, or that of its scratch namespace.
    pub unique_name: String,
    pub class: Option<Class>,
    /// Whether it was requested empty, for a mover to fill.
    pub is_fill: bool,
    /// That mover's report. `None` if it has made none.
    pub was_empty: Option<bool>,
    /// Another PersistentVolume for the same storage.
    pub shared_with: Option<String>,
}

impl Provenance {
    fn is_own_name(&self, text: &str) -> bool {
        let mut names = self.provisioned_for.iter().chain([&self.unique_name]);
        names.any(|name| !name.is_empty() && text.contains(name))
    }

    /// Whether no other volume can have the storage: it is a whole disk, or is named after the PVC.
    pub fn is_unique(&self, volume: &Volume) -> bool {
        let is_named = volume.storage.as_ref().is_some_and(|it| self.is_own_name(it));
        volume.is_disk() || is_named && self.doubt(volume).is_none()
    }

    /// Returns a sign that the storage may have files of anyone else. Such a volume is kept, whatever its class says.
    pub fn risk(&self, live: &Value) -> Option<String> {
        if self.provisioned_for.is_none() {
            return Some("it may have existed before".to_owned());
        }
        if let Some(other) = &self.shared_with {
            return Some(format!("it shares its storage with PersistentVolume {other}"));
        }
        if let Some(why) = self.class.as_ref().and_then(Class::shares_with_mover) {
            return Some(why);
        }
        // The class may have been replaced since it has provisioned the volume.
        let is_fixed = |place: &str| sharing(place) == Sharing::Any && !self.is_own_name(place);
        let mut named = places(&live["spec"]["csi"]["volumeAttributes"]);
        if let Some((key, _)) = named.find(|(_, place)| is_fixed(place)) {
            return Some(format!("its attribute {key} names storage that other volumes can have"));
        }
        match self.was_empty {
            Some(false) => Some("it was not empty".to_owned()),
            None if self.is_fill && !self.is_unique(&Volume::of(live)) => {
                Some("no mover has reported that it was empty".to_owned())
            }
            _ => None,
        }
    }

    /// Returns what is missing from the proof that the storage is its own. A handle that has the volume's name proves
    /// nothing, because a driver can add that name to a place that the class has chosen.
    pub fn doubt(&self, volume: &Volume) -> Option<String> {
        if volume.is_disk() {
            return None;
        }
        let Some((class, storage)) = self.class.as_ref().zip(volume.storage.as_ref()) else {
            return Some("its StorageClass or its storage is unknown".to_owned());
        };
        let Some(handle) = volume.handle() else {
            return (!self.is_own_name(storage))
                .then(|| format!("{storage} is not named after its PVC"));
        };
        let (_, place) = class.parameters_in(handle).next()?;
        Some(format!(
            "its handle has {place:?} from StorageClass {}, which may be a shared place",
            class.name
        ))
    }
}
