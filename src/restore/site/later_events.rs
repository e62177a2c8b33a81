//! Reads what the journal knows to have happened to a Site's objects after its backup. A restore of
//! the whole store reverses all of that, including the revocation of access.

use std::collections::BTreeMap;

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::gaps::Fault;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Evidence, classify};
use crate::journal::archives::Archives;
use crate::journal::read::{Journal, Query};
use crate::kinds::format::listed;
use crate::kinds::{ObjectOutcome, Reason, RestoreFailure};
use crate::restore::action::rules::Sites;
use crate::restore::archive::Plan;
use crate::restore::job::{Job, failure};

const MAX_FILES: usize = 1000;
const MAX_NAMED: usize = 20;

#[derive(Default)]
pub struct LaterEvents {
    /// Each object is `Missing` or `Changed`.
    pub objects: BTreeMap<ObjectKey, ObjectOutcome>,
    /// Why some recorded events could not be read.
    pub gap: Option<String>,
}

impl LaterEvents {
    pub fn describe(&self, plan: &Plan, key: &ObjectKey) -> String {
        let verb = if self.objects[key] == ObjectOutcome::Missing { "deleted" } else { "changed" };
        match plan.index.grants.get(key) {
            Some(grant) => format!("was {verb} after the backup, and {grant}"),
            None => format!("was {verb} after the backup"),
        }
    }

    /// Returns a notice for each object that grants access, and one for all others.
    pub fn notices(&self, plan: &Plan) -> Vec<RestoreFailure> {
        let (access, others): (Vec<_>, Vec<_>) =
            self.objects.keys().partition(|key| plan.index.grants.contains_key(key));
        let granted = access
            .into_iter()
            .map(|key| plan.notice(key, Reason::RevokedAccessRestored, self.describe(plan, key)));

        let others = Vec::from_iter(others.into_iter().map(ObjectKey::displayed));
        let reversed = (!others.is_empty()).then(|| {
            let why = format!(
                "the backup is older than the deletion or change of {}",
                listed(&others, MAX_NAMED)
            );
            failure(&plan.name, None, Reason::ChangedSince, why)
        });
        let gap = self.gap.iter().map(|why| failure(&plan.name, None, Reason::JournalGap, why));
        granted.chain(reversed).chain(gap).collect()
    }
}

impl RestoreContext {
    pub async fn later_events(&self, job: &Job, plan: &Plan) -> Result<LaterEvents, Interrupted> {
        let mut found = LaterEvents::default();
        let Some(since) = plan.index.time.filter(|_| self.rules.sites == Sites::Lost) else {
            return Ok(found);
        };
        let unavailable = |error| Interrupted::waiting(Reason::StoreUnavailable, error);

        // What the journal covered was recorded in the lost cluster.
        let journal = Journal::open(&self.store, &job.site, "", None, self.created)
            .await
            .map_err(unavailable)?;
        for (query, outcome) in [
            (Query::changes(since), ObjectOutcome::Changed),
            (Query::deletions(since), ObjectOutcome::Missing),
        ] {
            let query = Query {
                until: Some(self.created),
                last_files: Some((MAX_FILES, self.created)),
                ..query
            };
            let read =
                journal.read(&mut Archives::default(), query, |key| plan.item(key).is_some()).await;
            let entries = read.map_err(unavailable)?;

            for version in entries.versions {
                let is_routine = outcome == ObjectOutcome::Missing
                    && classify(version.lifetime, Evidence::usual(version.lifetime)).is_some()
                    && !plan.index.grants.contains_key(&version.key);
                if version.seen >= since && !is_routine {
                    found.objects.insert(version.key, outcome);
                }
            }
            if let Some(gap) = entries.gaps.iter().find(|it| it.fault != Fault::StalledWriter) {
                found.gap =
                    Some(format!("more may have changed after the backup, because {}", gap.cause));
            }
        }
        Ok(found)
    }
}
