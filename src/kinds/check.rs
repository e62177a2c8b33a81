//! The scratch Sites of `kubectl reprieve check`. The plugin creates one with an [`Order`]. The
//! operator writes a [`Report`] to it, and removes it afterwards.

use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use super::site::Site;
use super::time::Time;

/// The label of a scratch Site and its Restore, and the annotation with the Site's [`Order`].
pub const KEY: &str = "reprieve.dev/check";
/// The annotation with the [`Report`].
pub const REPORT: &str = "reprieve.dev/check-report";
/// The annotation by which the plugin asks for the cleanup.
pub const DONE: &str = "reprieve.dev/check-done";

pub const NAME_PREFIX: &str = "reprieve-check-";
/// No namespace or label has a colon, so an adoption cannot produce such an ID by accident.
pub const ID_PREFIX: &str = "reprieve-check:";
pub const MAX_SECONDS: u64 = 3600;

/// Whether the operator may remove a Site without a DeletionRequest. A Site's name and ID are
/// immutable, so a tenant's Site cannot become one.
pub fn is_scratch(site: &Site) -> bool {
    let Some(suffix) = site.spec.id.strip_prefix(ID_PREFIX) else { return false };
    let name = format!("{NAME_PREFIX}{suffix}");
    site.name_any() == name && site.namespace_names() == [name]
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    pub storage_class: String,
    pub test: Test,
    pub size: String,
    pub timeout_seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Test {
    /// Deletes a PVC and a Secret, and undoes that.
    Undo,
    /// Restores a volume from its CSI snapshot.
    Snapshot,
    /// Restores a volume from its copy in the backup store.
    Copy,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Unset while the test runs.
    pub result: Option<Outcome>,
    /// The current step, and then the result or the cause of a failure.
    pub message: String,
    pub fix: Option<String>,
    pub seconds: u64,
    pub completion_time: Option<Time>,
    /// True if it has failed only for lack of time, which says nothing about the protection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Passed,
    Failed,
    /// The test could have touched a tenant's storage.
    Skipped,
}

impl Report {
    pub fn of(site: &Site) -> Option<Self> {
        serde_json::from_str(site.annotations().get(REPORT)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_site_that_was_created_for_a_check_is_scratch() {
        for (name, id, namespaces, expected) in [
            ("reprieve-check-a", "reprieve-check:a", json!(null), true),
            ("reprieve-check-a", "reprieve-check-a", json!(null), false),
            ("acme", "reprieve-check:a", json!(["reprieve-check-a"]), false),
            ("reprieve-check-a", "reprieve-check:a", json!(["reprieve-check-a", "acme"]), false),
        ] {
            let spec = json!({"id": id, "tenant": {"name": "x"}, "namespaces": namespaces});
            let site = Site::new(name, serde_json::from_value(spec).unwrap());
            assert_eq!(is_scratch(&site), expected, "{name} {id} {namespaces}");
        }
    }
}
