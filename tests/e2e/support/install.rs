//! The common set-up of the tests: Reprieve with the protections that the README's policy turns on.

use super::checks::text;
use super::user::User;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

/// Installs Reprieve with the default protections, and the retention that `init` chooses.
pub async fn install(sandbox: &Sandbox) {
    sandbox.install().await.expect("install Reprieve");
    sandbox.keep_backups_for_a_year().await.expect("set the retention");
}

/// For a test of what protects a volume when the bin does not.
pub fn turn_off_bin(sandbox: &Sandbox) {
    let patch = r#"patch dpol default --type=merge -p {"spec":{"recycleBin":{"keepSeconds":0}}}"#;
    User::admin(sandbox).kubectl(patch).expect_ok();
}

pub fn turn_on_bin(sandbox: &Sandbox) {
    let patch = r#"patch dpol default --type=merge -p {"spec":{"recycleBin":null}}"#;
    User::admin(sandbox).kubectl(patch).expect_ok();
}

/// Deletes a CRD on purpose. The guard refuses a plain deletion once the inventory has found the kind in a Site.
pub fn delete_crd(admin: &User, name: &str) {
    admin.kubectl(&format!("annotate crd {name} reprieve.dev/allow-deletion=true")).expect_ok();
    admin.kubectl(&format!("delete crd {name}")).expect_ok();
}

/// Returns the reclaim policy that a volume would have without the recycle bin.
pub fn policy_without_bin(volume: &Value) -> Value {
    let record = text(&volume["metadata"]["annotations"]["reprieve.dev/former"]);
    match serde_json::from_str::<Value>(record) {
        Ok(mut record) if record["requests"] == json!(["bin"]) => record["reclaimPolicy"].take(),
        _ => volume["spec"]["persistentVolumeReclaimPolicy"].clone(),
    }
}
