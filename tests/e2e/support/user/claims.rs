//! Lets a fixture wait until Kubernetes and the recycle bin have finished with its PVCs.

use reprieve::cluster::objects::disks::claim_record::{ClaimRecord, stamp};
use reprieve::kinds::names::LABEL_SITE;
use reprieve::kinds::{DeletionPolicy, Site};
use serde_json::Value;

use super::User;
use crate::support::checks::{has_operator, text};

impl User {
    /// Waits until a PVC is bound, and until the recycle bin has recorded it if it will.
    #[track_caller]
    pub fn wait_for_claim(&self, namespace: &str, name: &str) {
        let what = format!("pvc {name} -n {namespace}");
        let claim = self.wait_until(&what, "bound", |it| it["status"]["phase"] == "Bound");

        let needs_record = has_operator(&self.sandbox_dir) && self.bin_keeps(&claim) == Some(true);
        // The PVC is read again, because a change of its labels or annotations changes the record.
        let is_recorded = |volume: &Value| {
            ClaimRecord::of(volume).is_some_and(|it| it.stamp == stamp(&self.get(&what)))
        };
        let volume = format!("pv {}", text(&claim["spec"]["volumeName"]));
        self.wait_until(&volume, "bound and recorded", |it| {
            it["status"]["phase"] == "Bound" && (!needs_record || is_recorded(it))
        });

        if needs_record {
            let uid = reprieve::kinds::names::short_uid(text(&claim["metadata"]["uid"]));
            self.wait_until(&format!("namespace {namespace}"), "the PVC in its list", |it| {
                let list = &it["metadata"]["annotations"]["reprieve.dev/decided-claims"];
                text(list).contains(uid) || it["metadata"]["labels"]["reprieve.dev/site"].is_null()
            });
        }
    }

    /// Returns `None` if the PVC has no Site with a recycle bin.
    fn bin_keeps(&self, claim: &Value) -> Option<bool> {
        let namespace = text(&claim["metadata"]["namespace"]);
        let labels = &self.get(&format!("namespace {namespace}"))["metadata"]["labels"];
        let site: Site = self.typed(&format!("site {}", labels[LABEL_SITE].as_str()?))?;
        let policy: DeletionPolicy = self.typed(&format!("dpol {}", site.spec.policy_ref.name))?;

        let name = format!("{namespace}/{}", text(&claim["metadata"]["name"]));
        let class = text(&claim["spec"]["storageClassName"]);
        let is_left_out = policy.spec.bin()?.exclude_storage_classes.iter().any(|it| it == class)
            || site.spec.is_scratch(&name)
            || site.spec.excludes(&name);
        Some(!is_left_out)
    }

    fn typed<T: serde::de::DeserializeOwned>(&self, what: &str) -> Option<T> {
        serde_json::from_value(self.try_get(what).ok()?).ok()
    }
}
