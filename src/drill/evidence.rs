//! Builds the records of a finished run: the evidence for the store, and the results for Sites and
//! Backups. Pure functions.

use kube::ResourceExt;

use super::facts::Facts;
use crate::kinds::format::counted;
use crate::kinds::{DrillRun, DrillSource, DrilledArchive, Reason, Restore, Time};
use crate::store::{DrillEvidence, DrilledSite, Identity, drills};

pub fn evidence(facts: &Facts, run: &DrillRun, now: Time) -> DrillEvidence {
    let drill = &facts.drill;
    let restore = facts.restore.as_ref();
    let source = restore.and_then(|restore| restore.spec.source.drill.as_ref());
    let sample = &drill.spec.sample;
    DrillEvidence {
        format: drills::FORMAT.to_owned(),
        operator: env!("CARGO_PKG_VERSION").to_owned(),
        drill: drill.name_any(),
        drill_uid: drill.uid().unwrap_or_default(),
        restore_uid: restore.and_then(ResourceExt::uid),
        strategy: (!sample.is_explicit()).then_some(sample.strategy),
        requester: drill.requester_of(run),
        is_inspection: drill.spec.keep_seconds.is_some(),
        time: now,
        run: run.clone(),
        sites: source.map(|source| sites(source, restore)).unwrap_or_default(),
    }
}

fn sites(source: &DrillSource, restore: Option<&Restore>) -> Vec<DrilledSite> {
    let status = restore.and_then(|restore| restore.status.clone()).unwrap_or_default();
    let site = |(name, archive): (String, &DrilledArchive)| {
        let verified = status.verified_sites.iter().find(|site| site.name == name);
        let drill = verified.and_then(|site| site.drill.clone());
        // A failure of an object has the original Site name, not the name of the restore job.
        let failures = status.failures.iter().filter(|f| f.site == name || f.site == archive.site);
        DrilledSite {
            site: Identity {
                name: archive.site.clone(),
                uid: archive.site_uid.clone(),
                id: archive.site_id.clone(),
            },
            backup: archive.backup.clone(),
            location: archive.location.clone(),
            digest: archive.digest.clone(),
            archived_objects: archive.objects,
            verified: verified.is_some(),
            compared_objects: verified.map_or(0, |site| site.objects),
            create_milliseconds: drill.as_ref().map(|drill| drill.create_milliseconds),
            verify_milliseconds: drill.as_ref().map(|drill| drill.verify_milliseconds),
            not_proved: drill.map(|drill| drill.not_proved).unwrap_or_default(),
            failures: match verified {
                Some(_) => vec![],
                None => failures.cloned().collect(),
            },
        }
    };
    source.named().into_iter().map(site).collect()
}

/// The result of a run for one Site and its Backup.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteResult {
    /// The Site, which is matched by name and ID. Its UID differs if it was restored after the
    /// backup.
    pub site: Identity,
    pub drill: String,
    pub backup: String,
    /// The drilled archive. It distinguishes the Backup from a later one with the same name.
    pub location: String,
    pub verified: bool,
    pub reason: Reason,
    pub message: String,
    pub time: Time,
}

/// Returns the result for each Site of a run. Omits Sites that the run did not reach before it was
/// stopped.
pub fn site_results(evidence: &DrillEvidence) -> Vec<SiteResult> {
    let (drill, run) = (&evidence.drill, &evidence.run.name);
    let result = |site: &DrilledSite| {
        let failure =
            site.failures.iter().find(|failure| failure.reason != Reason::CancelledByUser.as_str());
        let (reason, message) = match (site.verified, failure) {
            (true, _) => {
                let objects = counted(site.compared_objects, "object");
                let message = format!(
                    "RestoreDrill {drill} (run {run}) restored this backup into scratch \
                     namespaces and verified {objects}"
                );
                (Reason::Drilled, message)
            }
            (false, Some(failure)) => {
                let object = failure.object.as_ref().map(|o| format!("{o}: ")).unwrap_or_default();
                let message = format!(
                    "RestoreDrill {drill} (run {run}) could not restore this backup: {object}{}",
                    failure.message
                );
                (Reason::DrillFailed, message)
            }
            (false, None) => return None,
        };
        Some(SiteResult {
            site: site.site.clone(),
            drill: drill.clone(),
            backup: site.backup.clone(),
            location: site.location.clone(),
            verified: site.verified,
            reason,
            message,
            time: evidence.time,
        })
    };
    evidence.sites.iter().filter_map(result).collect()
}
