//! Compares the protection that a policy asks for with what is in force. Pure.

use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::format::listed;
use crate::kinds::{BreakerMode, DeletionPolicySpec, KeepBackups, Reason, names};

const MAX_NAMED: usize = 5;

/// The work that a Site's policy asks for, and that keeps failing.
#[derive(Debug, Default)]
pub struct Failing {
    /// The volumes that the recycle bin cannot update, each with the cause.
    pub volumes: Vec<(Volume, String)>,
    /// Why the Site's deleted objects are not in the store.
    pub journal: Option<String>,
}

/// Returns the reason and the message of `Protected=False`, if the failures put data at risk.
pub fn shortfall(failing: &Failing) -> Option<(Reason, String)> {
    let exposed: Vec<_> =
        failing.volumes.iter().filter(|(volume, _)| !volume.is_retained).collect();
    let mut problems = vec![];

    if let Some((_, cause)) = exposed.first() {
        let claims: Vec<_> =
            exposed.iter().filter_map(|(volume, _)| volume.claim.clone()).collect();
        let message = format!(
            "deleting PVC {} would destroy its disk, because the recycle bin has {cause}",
            listed(&claims, MAX_NAMED)
        );
        problems.push((Reason::VolumeNotRetained, message));
    }
    if let Some(cause) = &failing.journal {
        let message = format!("the latest deletions cannot be undone yet: {cause}");
        problems.push((Reason::JournalStalled, message));
    }

    problems
        .into_iter()
        .reduce(|(reason, first), (_, second)| (reason, format!("{first}; {second}")))
}

/// Names the settings of a policy that turn a protection on.
pub fn protections(name: &str, policy: &DeletionPolicySpec) -> Vec<&'static str> {
    let is_default = name == names::DEFAULT_POLICY;
    let breaker = policy.breaker().filter(|_| is_default);
    let all = [
        ("spec.recycleBin", policy.bin().is_some()),
        ("spec.recycleBin.changes", policy.bin().is_some_and(|bin| bin.changes)),
        ("spec.protectCrds", is_default && policy.protect_crds),
        ("spec.adoption", !policy.adoption.is_empty()),
        ("spec.keepBackups", policy.keep_backups.is_some_and(|it| it != KeepBackups::default())),
        ("spec.backupOnChange", policy.backup_on_change.interval().is_some()),
        ("spec.copyVolumes", policy.copy_volumes),
        ("spec.breaker", breaker.is_some()),
        (
            "the breaker's mode Freeze",
            breaker.is_some_and(|it| it.mode != Some(BreakerMode::Alert)),
        ),
    ];
    all.into_iter().filter_map(|(setting, is_on)| is_on.then_some(setting)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_can_cost_data_is_a_shortfall() {
        for (is_retained, journal, expected) in [
            (true, None, None),
            (false, None, Some(Reason::VolumeNotRetained)),
            (true, Some("the store is down"), Some(Reason::JournalStalled)),
            (false, Some("the store is down"), Some(Reason::VolumeNotRetained)),
        ] {
            let volume =
                Volume { is_retained, claim: Some("acme/files".into()), ..Volume::default() };
            let failing = Failing {
                volumes: vec![(volume, "failed".into())],
                journal: journal.map(str::to_owned),
            };

            let (reason, message) = shortfall(&failing).unzip();
            let message = message.unwrap_or_default();
            assert_eq!(reason, expected);
            assert_eq!(message.contains("acme/files"), !is_retained);
            assert!(message.contains(journal.unwrap_or_default()));
        }
    }
}
