//! Volumes that outlive their PVCs.

mod lifetime;
mod moved;
mod overwritten;
mod reports;
mod retained;
mod undo;

use serde_json::{Value, json};

use super::stage::Stage;

impl Stage {
    /// Deletes the Deployment `files` and its PVC, and returns the PVC's volume once that is `Released`.
    fn delete_files(&self, site: &str) -> String {
        let volume = self.volume_of(site, "files").0;
        self.admin
            .kubectl(&format!("delete deployment/files pvc/files -n {site} --ignore-not-found"))
            .expect_ok();
        self.wait_for_volume(&volume, "/status/phase", json!("Released"));
        volume
    }

    #[track_caller]
    fn wait_for_volume(&self, name: &str, pointer: &str, value: Value) -> Value {
        self.admin.wait_until(&format!("pv {name}"), &format!("{pointer} = {value}"), |it| {
            *it.pointer(pointer).unwrap_or(&Value::Null) == value
        })
    }
}

const POLICY: &str = "/spec/persistentVolumeReclaimPolicy";
