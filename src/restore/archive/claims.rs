//! Decides whether a PVC may be restored without its data. Pure.

use crate::kinds::{ClaimContent, ClaimRule, RestoredVolume, Site, VolumeSource};

/// The rules of a Site and a Restore for PVCs whose data is lost.
#[derive(Clone, Debug, Default)]
pub struct ClaimPolicy {
    rules: Vec<ClaimRule>,
    /// Whether `afterRestore` hooks will run.
    runs_hooks: bool,
    pub accepts_loss: bool,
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

    /// Returns the content type of a PVC, given as `namespace/name`.
    pub fn content(&self, claim: &str) -> ClaimContent {
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        ClaimRule::content_of(&self.rules, namespace, name).unwrap_or(ClaimContent::Data)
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

#[cfg(test)]
mod tests {

    use super::VolumeSource::{Empty, Unknown};
    use super::*;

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
            !ClaimPolicy { runs_hooks: true, ..ClaimPolicy::default() }
                .allows("a/db", Empty, false)
        );
        assert!(
            ClaimPolicy { accepts_loss: true, ..ClaimPolicy::default() }
                .allows("a/db", Unknown, true)
        );
    }
}
