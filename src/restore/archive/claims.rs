//! Decides whether a PVC has the tenant's data, and whether it may be restored without it. Pure.

use serde_json::Value;

use crate::cluster::objects::disks::snapshots::{SNAPSHOT, is_reserved_name};
use crate::cluster::objects::disks::volumes;
use crate::kinds::{ClaimContent, ClaimRule, RestoredVolume, Site, VolumeSource, names};

/// The rules of a Site and a Restore for PVCs whose data is lost.
#[derive(Clone, Debug, Default)]
pub struct ClaimPolicy {
    rules: Vec<ClaimRule>,
    /// Whether `afterRestore` hooks will run.
    runs_hooks: bool,
    accepts_loss: bool,
    /// The volumes that earlier Restores reported as missing.
    missing: Vec<RestoredVolume>,
}

impl ClaimPolicy {
    pub fn new(site: &Site, runs_hooks: bool, accepts_loss: bool) -> Self {
        Self {
            rules: site.spec.claims.clone(),
            runs_hooks: runs_hooks && !site.hooks().after_restore.is_empty(),
            accepts_loss,
            missing: site.status.iter().flat_map(|status| status.missing_volumes.clone()).collect(),
        }
    }

    /// Returns the content type of a PVC, given as `namespace/name`. A Site with hooks but no rules
    /// predates the rules, and may rely on its hooks.
    pub fn content(&self, claim: &str) -> ClaimContent {
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        match ClaimRule::content_of(&self.rules, namespace, name) {
            Some(content) => content,
            None if self.rules.is_empty() && self.runs_hooks => ClaimContent::FilledByHook,
            None => ClaimContent::Data,
        }
    }

    /// Whether the volume lacks data that the tenant needs, and the loss has not been accepted.
    pub fn lacks_data(&self, claim: &str, source: VolumeSource) -> bool {
        !source.has_data() && !self.accepts_loss && self.content(claim) != ClaimContent::Scratch
    }

    /// Whether an earlier Restore reported this PVC as empty.
    pub fn was_empty(&self, claim: &str) -> bool {
        self.missing.iter().any(|it| it.claim == claim && it.source == VolumeSource::Empty)
    }

    /// Whether the hooks should fill the volume. A volume that is `in_use` and has unknown content
    /// never qualifies, because its data may be newer than what the hooks would load.
    pub fn hooks_fill(&self, claim: &str, source: VolumeSource, in_use: bool) -> bool {
        self.runs_hooks
            && self.content(claim) == ClaimContent::FilledByHook
            && (source == VolumeSource::Empty || !in_use)
    }

    /// Whether a restore may continue with this volume.
    pub fn allows(&self, claim: &str, source: VolumeSource, in_use: bool) -> bool {
        !self.lacks_data(claim, source) || self.hooks_fill(claim, source, in_use)
    }
}

/// Finds where the data of a live PVC comes from. In the backup, the PVC had the volume `old`,
/// provisioned from `seed`. `is_ours` means that a restore created the PVC and nothing has filled
/// it since.
pub fn source_of(live: &Value, old: &str, seed: Option<&str>, is_ours: bool) -> VolumeSource {
    let (spec, from) = (&live["spec"], &live["spec"]["dataSource"]);
    let replaces = volumes::replaces(live, old);
    // A PVC that was restored from one of the operator's snapshots lists every volume it replaces.
    let is_users_choice = from["name"].as_str() != seed && !is_reserved_name(&from["name"]);
    if live["status"]["phase"] == "Lost" {
        VolumeSource::Unknown
    } else if spec["volumeName"] == old {
        VolumeSource::Original
    } else if from["kind"] == SNAPSHOT && (replaces || is_users_choice) {
        VolumeSource::Snapshot
    } else if replaces {
        VolumeSource::Supplied
    } else if is_ours {
        VolumeSource::Empty
    } else {
        VolumeSource::Unknown
    }
}

/// Explains a live PVC that does not have its old volume.
pub fn describe(live: &Value, old: &str) -> String {
    match live["spec"]["volumeName"].as_str() {
        Some(now) if now == old => format!("the PVC has lost its volume {old}"),
        Some(now) => format!("the PVC had the volume {old} in the backup, and now has {now}"),
        None => format!("the PVC had the volume {old} in the backup, and now has none"),
    }
}

/// Lists the ways to continue with a live PVC whose data is not known to be the tenant's.
pub fn advice(claim: &str, old: &str) -> String {
    let (namespace, name) = claim.split_once('/').unwrap_or_default();
    format!(
        "If {old} still exists or the backup has a snapshot of it, run `kubectl reprieve rollback SITE_ID --claim {claim} --backup BACKUP` with a backup that has {old}. If you have copied the data, run `kubectl annotate pvc {name} -n {namespace} {}={old} --overwrite` and restore again. To continue without the data, restore with --accept-data-loss",
        names::ANNOTATION_REPLACES_VOLUME
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::VolumeSource::{Empty, Original, Snapshot, Supplied, Unknown};
    use super::*;

    #[test]
    fn finds_the_source_of_a_volume() {
        let snapshot =
            |name| json!({"volumeName": "new", "dataSource": {"kind": SNAPSHOT, "name": name}});
        let other = json!({"volumeName": "new"});
        for (spec, replaces, phase, is_ours, expected) in [
            (json!({"volumeName": "old"}), "", "Bound", false, Original),
            (json!({"volumeName": "old"}), "", "Lost", false, Unknown),
            (other.clone(), "", "Bound", false, Unknown),
            (other.clone(), "", "Bound", true, Empty),
            (other.clone(), "old", "Bound", false, Supplied),
            (other, "older", "Bound", false, Unknown),
            (snapshot("nightly"), "", "Bound", false, Snapshot),
            (snapshot("seed"), "", "Bound", false, Unknown),
            (snapshot("seed"), "old", "Bound", true, Snapshot),
        ] {
            let annotations = json!({ (names::ANNOTATION_REPLACES_VOLUME): replaces });
            let live = json!({"metadata": {"annotations": annotations}, "spec": spec, "status": {"phase": phase}});
            assert_eq!(source_of(&live, "old", Some("seed"), is_ours), expected, "{live}");
        }
    }

    #[test]
    fn allows_an_empty_pvc_only_if_declared_or_accepted() {
        let rule = |name: &str, content| ClaimRule { name: name.into(), namespace: None, content };
        let rules =
            vec![rule("cache-*", ClaimContent::Scratch), rule("db", ClaimContent::FilledByHook)];
        let declared = ClaimPolicy { rules, runs_hooks: true, ..ClaimPolicy::default() };
        assert!(!ClaimPolicy::default().allows("a/db", Empty, false));
        assert!(
            declared.allows("a/cache-0", Unknown, true) && declared.allows("a/db", Empty, true)
        );
        assert!(
            !declared.allows("a/uploads", Empty, false),
            "with rules, hooks are not assumed to fill other PVCs"
        );
        assert!(!declared.allows("a/db", Unknown, true), "the hook would overwrite newer data");
        assert!(!ClaimPolicy { runs_hooks: false, ..declared }.allows("a/db", Empty, false));
        assert!(
            ClaimPolicy { runs_hooks: true, ..ClaimPolicy::default() }.allows("a/db", Empty, false)
        );
        assert!(
            ClaimPolicy { accepts_loss: true, ..ClaimPolicy::default() }
                .allows("a/db", Unknown, true)
        );
    }
}
