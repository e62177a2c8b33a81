//! Collects the report of a dry run within a fixed size. Pure.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::groups::Groups;
use super::sites::SitePlans;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::{counted, displayed};
use crate::kinds::{
    ClaimResult, DryRunReport, ObjectOutcome, OutcomeCount, ReportedBackup, ReportedObject,
};
use crate::restore::job;

/// The total by which warnings may exceed the limit of a message.
const MAX_WARNING_BYTES: usize = 100_000;
const MAX_OBJECTS: usize = 600;
/// One large kind must not push the others out of the report.
const MAX_PER_KIND: i64 = 20;
const MAX_MESSAGE_BYTES: usize = 400;

#[derive(Default)]
pub struct Tally {
    /// Whether the user has selected the objects, so that one kind may fill the report.
    is_selection: bool,
    counts: BTreeMap<(ObjectOutcome, String), i64>,
    /// Refusals and warnings, which come first.
    important: Vec<ReportedObject>,
    others: Vec<ReportedObject>,
    warning_bytes: usize,
    /// The sum of the hashes of the actions that overwrite, swap or remove something.
    digest: u64,
    pub backups: Vec<ReportedBackup>,
    pub older_backups: i64,
    pub interrupted_sites: i64,
    pub reduced_sites: i64,
    pub volumes: Vec<ClaimResult>,
    /// Only an undo and a restore of the whole store have these.
    pub groups: Option<Groups>,
    /// Only a plan has these.
    pub sites: Option<SitePlans>,
}

impl Tally {
    pub fn new(is_selection: bool) -> Self {
        Self { is_selection, ..Self::default() }
    }

    /// Whether the next such object would be listed. Others need no message.
    pub fn lists(&self, key: &ObjectKey, outcome: ObjectOutcome) -> bool {
        let count = self.counts.get(&(outcome, key.qualified_kind())).copied().unwrap_or(0);
        outcome != ObjectOutcome::Unchanged
            && self.others.len() < MAX_OBJECTS
            && (self.is_selection || count < MAX_PER_KIND)
    }

    pub fn add(&mut self, key: &ObjectKey, outcome: ObjectOutcome, message: &str) {
        self.record(key, outcome, message, false);
    }

    pub fn warn(&mut self, key: &ObjectKey, outcome: ObjectOutcome, message: &str) {
        self.record(key, outcome, message, true);
    }

    /// Names a restart or an event after the backup, without counting its object a second time.
    pub fn mention(
        &mut self,
        key: &ObjectKey,
        outcome: ObjectOutcome,
        message: &str,
        warning: bool,
    ) {
        self.sites.iter_mut().for_each(|it| it.add(key, outcome));

        let message = displayed(message, job::MAX_MESSAGE_BYTES);
        let object = ReportedObject { object: key.displayed(), outcome, message, warning };
        match &mut self.groups {
            Some(groups) => groups.add(key, object),
            None => self.important.extend((self.important.len() < MAX_OBJECTS).then_some(object)),
        }
    }

    fn record(&mut self, key: &ObjectKey, outcome: ObjectOutcome, message: &str, warning: bool) {
        self.sites.iter_mut().for_each(|it| it.add(key, outcome));
        if matches!(outcome, ObjectOutcome::Revert | ObjectOutcome::Remove)
            || warning && key.is_pvc()
        {
            let hash = Sha256::digest(format!("{key} {}", outcome == ObjectOutcome::Remove));
            self.digest =
                self.digest.wrapping_add(u64::from_be_bytes(std::array::from_fn(|at| hash[at])));
        }

        // A warning names everyone who gets access, and a refusal its fix, as long as the report has room.
        let is_whole =
            (warning || outcome == ObjectOutcome::Refuse) && self.warning_bytes < MAX_WARNING_BYTES;
        let message =
            if is_whole { displayed(message, job::MAX_MESSAGE_BYTES) } else { cut(message) };
        self.warning_bytes += message.len().saturating_sub(MAX_MESSAGE_BYTES);

        let object = || ReportedObject {
            object: key.displayed(),
            outcome,
            message: message.clone(),
            warning,
        };
        if let Some(groups) = self.groups.as_mut().filter(|_| outcome != ObjectOutcome::Unchanged) {
            groups.add(key, object());
        }
        if warning || outcome == ObjectOutcome::Refuse {
            self.important.extend((self.important.len() < MAX_OBJECTS).then(object));
        } else if self.lists(key, outcome) {
            self.others.push(object());
        }
        *self.counts.entry((outcome, key.qualified_kind())).or_default() += 1;
    }

    /// Sets the message of an object that is already listed.
    pub fn explain(&mut self, key: &ObjectKey, message: &str) {
        let object = key.displayed();
        self.others
            .iter_mut()
            .filter(|it| it.object == object)
            .for_each(|it| it.message = cut(message));
    }

    pub fn count(&self, outcome: ObjectOutcome) -> i64 {
        self.counts.iter().filter(|((of, _), _)| *of == outcome).map(|(_, count)| count).sum()
    }

    pub fn digest(&self) -> String {
        format!("{:016x}", self.digest)
    }

    pub fn summary(&self) -> String {
        let mut outcomes: Vec<ObjectOutcome> =
            self.counts.keys().map(|(outcome, _)| *outcome).collect();
        outcomes.dedup();
        let part = |outcome: &ObjectOutcome| format!("{outcome:?}: {}", self.count(*outcome));
        let parts = match outcomes.is_empty() {
            true if self.groups.is_some() => {
                return "nothing was changed; see status.undo".to_owned();
            }
            true => counted(self.backups.len(), "backup"),
            false => outcomes.iter().map(part).collect::<Vec<_>>().join(", "),
        };
        format!("{parts}; nothing was changed; see status.report")
    }

    pub fn finish(self) -> DryRunReport {
        let mut objects: Vec<_> =
            self.important.into_iter().chain(self.others).take(MAX_OBJECTS).collect();
        objects.sort_by(|a, b| (a.outcome, &a.object).cmp(&(b.outcome, &b.object)));
        let counts = self.counts.into_iter().map(|((outcome, kind), count)| OutcomeCount {
            kind,
            outcome,
            count,
        });
        DryRunReport {
            counts: counts.collect(),
            objects,
            backups: self.backups,
            older_backups: self.older_backups,
            digest: None,
            sites: self.sites.map(SitePlans::finish),
            interrupted_sites: self.interrupted_sites,
            reduced_sites: self.reduced_sites,
        }
    }
}

fn cut(message: &str) -> String {
    displayed(message, MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_kind_hides_neither_other_kinds_nor_warnings() {
        let key = |kind: &str, n: usize| ObjectKey::new("", kind, Some("acme"), &format!("o{n}"));
        for (is_selection, expected) in [(false, 22), (true, MAX_OBJECTS)] {
            let mut tally = Tally::new(is_selection);
            tally.add(&key("Secret", 0), ObjectOutcome::Create, "");
            (0..20_000).for_each(|n| {
                tally.add(&key("ConfigMap", n), ObjectOutcome::Create, &"é".repeat(999))
            });
            tally.warn(&key("Pod", 0), ObjectOutcome::Create, "runs again");
            assert_eq!(tally.count(ObjectOutcome::Create), 20_002);
            let report = tally.finish();
            assert_eq!(report.objects.len(), expected);
            assert!(report.objects.iter().any(|it| it.warning));
            assert!(serde_json::to_string(&report).unwrap().len() < 600 << 10);
        }
    }
}
