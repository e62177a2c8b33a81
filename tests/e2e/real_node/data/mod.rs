//! Volume data and dumps in the backup store. `tests/e2e/demo.rs` covers the loss of a whole cluster.

mod bad_input;
mod bases;
mod crashes;
mod damage;
mod deletion;
mod drills;
mod erasure;
mod fleet;
mod ledger;
mod live_copies;
mod lost_disks;
mod new_cluster;
mod no_harm;
mod nodes;
mod policies;
mod queue;
mod repairs;
mod sources;
mod storage;
mod zones;

use std::collections::BTreeSet;
use std::path::PathBuf;

use reprieve::store::{Options, Store};
use serde_json::{Value, json};

use super::stage::{Stage, eventually};
use crate::support::checks::{elements, text};

pub const WITH_DATA: [&str; 2] = ["--set", "data.enabled=true"];

/// The values of a new installation.
pub const WITH_BASES: [&str; 2] = ["--set", "data.enabled=true,data.keepLastSnapshot=true"];

/// The spec of a Site that copies its data and keeps no snapshots.
fn store_only() -> Value {
    json!({"data": {"snapshots": false, "store": true}})
}

impl Stage {
    /// Returns the directory with the files of the backup store.
    pub fn bucket(&self) -> PathBuf {
        self.sandbox.storage_dir().expect("a real node").join("s3/backups/reprieve")
    }

    /// Opens that directory with the operator's keys.
    pub async fn store(&self) -> Store {
        let mut options = Options::new(&format!("file://{}", self.bucket().display()));
        let keys = self.sandbox.storage_dir().expect("a real node").join("keys");
        options.keys.sign_with(&keys.join("signing.pem")).expect("the signing key");
        options.encryption.load_identities(&keys.join("identity.txt")).expect("the identity");
        Store::open_with(options).await.expect("open the store")
    }

    /// Waits until nothing is left of any mover or snapshot, and every volume in the storage system is a
    /// tenant's.
    #[track_caller]
    fn expect_no_leak(&self) {
        self.expect_only_tenant_volumes(&BTreeSet::new());
        self.expect_only_snapshots(&BTreeSet::new());
    }

    /// Waits until nothing is left of any mover, and the storage system has only the volumes of tenants and
    /// these `others`.
    #[track_caller]
    pub fn expect_only_tenant_volumes(&self, others: &BTreeSet<String>) {
        for kind in ["jobs", "pods", "secrets", "pvc"] {
            let what = format!("{kind} -n reprieve-data");
            self.admin.wait_until(&what, "none", |list| list["items"] == json!([]));
        }
        let is_tenants = |volume: &Value| {
            volume["spec"]["claimRef"]["namespace"] != "reprieve-data"
                && volume["metadata"]["labels"]["reprieve.dev/mover"].is_null()
        };
        let volumes = self.admin.wait_until("pv", "only volumes of tenants", |list| {
            elements(&list["items"]).iter().all(is_tenants)
        });
        let handle = |it: &Value| it["spec"]["csi"]["volumeHandle"].as_str().map(str::to_owned);
        let handles: BTreeSet<String> =
            elements(&volumes["items"]).iter().filter_map(handle).collect();
        eventually("the deletion of other volumes", || {
            self.stored("volumes").is_subset(&(&handles | others))
        });
    }
}

fn generation(backup: &Value) -> &str {
    text(&backup["status"]["data"]["generation"])
}

fn first_copy(backup: &Value) -> &Value {
    &backup["status"]["data"]["copies"][0]
}

/// Returns the operator's requests among these records.
fn by_operator(
    records: Vec<reprieve::sandbox::AuditRecord>,
) -> Vec<reprieve::sandbox::AuditRecord> {
    records.into_iter().filter(|it| it.user.name == reprieve::kinds::names::OPERATOR_USER).collect()
}
