//! Counts objects, and collects a diff or a list of backups within a fixed size. Pure.

use std::collections::BTreeMap;

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::displayed;
use crate::kinds::{DryRunReport, ObjectOutcome, OutcomeCount, ReportedBackup, ReportedObject};

const MAX_OBJECTS: usize = 600;
/// One large kind must not push the others out of the report.
const MAX_PER_KIND: i64 = 20;
const MAX_MESSAGE_BYTES: usize = 400;

/// The number of objects by outcome and kind.
#[derive(Default)]
pub struct Counts(BTreeMap<(ObjectOutcome, String), i64>);

impl Counts {
    pub fn add(&mut self, key: &ObjectKey, outcome: ObjectOutcome) {
        *self.0.entry((outcome, key.qualified_kind())).or_default() += 1;
    }

    pub fn listed(&self) -> Vec<OutcomeCount> {
        let count = |((outcome, kind), count): (&(_, String), &i64)| OutcomeCount {
            kind: kind.clone(),
            outcome: *outcome,
            count: *count,
        };
        self.0.iter().map(count).collect()
    }
}

#[derive(Default)]
pub struct Tally {
    /// Whether the user has selected the objects, so that one kind may fill the report.
    is_selection: bool,
    counts: Counts,
    objects: Vec<ReportedObject>,
    pub backups: Vec<ReportedBackup>,
    pub older_backups: i64,
}

impl Tally {
    pub fn new(is_selection: bool) -> Self {
        Self { is_selection, ..Self::default() }
    }

    /// Whether the next such object would be listed. Others need no message.
    pub fn lists(&self, key: &ObjectKey, outcome: ObjectOutcome) -> bool {
        let count = self.counts.0.get(&(outcome, key.qualified_kind())).copied().unwrap_or(0);
        outcome != ObjectOutcome::Unchanged
            && self.objects.len() < MAX_OBJECTS
            && (self.is_selection || count < MAX_PER_KIND)
    }

    pub fn add(&mut self, key: &ObjectKey, outcome: ObjectOutcome) {
        if self.lists(key, outcome) {
            self.objects.push(ReportedObject {
                object: key.displayed(),
                outcome,
                message: String::new(),
            });
        }
        self.counts.add(key, outcome);
    }

    /// Sets the message of an object that is already listed.
    pub fn explain(&mut self, key: &ObjectKey, message: &str) {
        let object = key.displayed();
        for it in self.objects.iter_mut().filter(|it| it.object == object) {
            it.message = displayed(message, MAX_MESSAGE_BYTES);
        }
    }

    pub fn finish(mut self) -> DryRunReport {
        self.objects.sort_by(|a, b| (a.outcome, &a.object).cmp(&(b.outcome, &b.object)));
        DryRunReport {
            counts: self.counts.listed(),
            objects: self.objects,
            backups: self.backups,
            older_backups: self.older_backups,
            ..DryRunReport::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_kind_hides_no_other_kind() {
        let key = |kind: &str, n: usize| ObjectKey::new("", kind, Some("acme"), &format!("o{n}"));
        for (is_selection, expected) in [(false, 21), (true, MAX_OBJECTS)] {
            let mut tally = Tally::new(is_selection);
            (0..20_000).for_each(|n| tally.add(&key("ConfigMap", n), ObjectOutcome::Missing));
            tally.add(&key("Secret", 0), ObjectOutcome::Missing);

            let report = tally.finish();
            assert_eq!(report.counts.iter().map(|it| it.count).sum::<i64>(), 20_001);
            assert_eq!(report.objects.len(), expected);
        }
    }
}
