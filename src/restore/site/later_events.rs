//! Reads what the journal knows to have happened to a Site's objects after its backup. A restore lacks
//! the additions, and reverses the rest, apart from what [`super::access`] follows.

use std::collections::{BTreeMap, BTreeSet};

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::gaps::Fault;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::owners::controller_among;
use crate::cluster::objects::routine::{Evidence, Lifetime, classify};
use crate::journal::archives::Archives;
use crate::journal::details::Writer;
use crate::journal::facts::{Origin, SCRIPT_SECONDS, Version};
use crate::journal::read::{Events, Journal, Query};
use crate::kinds::format::listed;
use crate::kinds::{ClaimContent, ObjectOutcome, Reason, RestoreFailure, Time};
use crate::restore::action::rules::Sites;
use crate::restore::archive::access::Access;
use crate::restore::archive::plan::matches;
use crate::restore::archive::{Plan, notice};
use crate::restore::job::{Job, failure};

const MAX_FILES: usize = 1000;
const MAX_NAMED: usize = 20;
/// The objects of a deleted namespace go within this time.
const EMPTYING_SECONDS: i64 = 120;
pub const LOST: &str = "added after the last backup; deploy it again";

/// The journal does not have what a controller has created, so any custom resource may be a database.
pub fn may_run_or_store(key: &ObjectKey) -> bool {
    key.runs_or_stores() || can_be_marked(&key.group)
}

#[derive(Default)]
pub struct LaterEvents {
    /// Each object is `Missing` or `Changed`.
    pub objects: BTreeMap<ObjectKey, ObjectOutcome>,
    /// The objects that were added, and that neither the backup nor the cluster has.
    pub added: BTreeSet<ObjectKey>,
    /// The keys and permissions that come back in a version that has been given up, each with its description.
    pub outdated: BTreeMap<ObjectKey, String>,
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
        // The failure of a lost workload already asks for a new deployment.
        let added = Vec::from_iter(self.added.iter().map(ObjectKey::displayed));
        let lacking = (!added.is_empty() && !self.added.iter().any(may_run_or_store)).then(|| {
            let why =
                format!("the backup is older than the addition of {}", listed(&added, MAX_NAMED));
            failure(&plan.name, None, Reason::ChangedSince, why)
        });
        let gap = self.gap.iter().map(|why| failure(&plan.name, None, Reason::JournalGap, why));
        granted.chain(reversed).chain(lacking).chain(gap).collect()
    }

    /// A Site is not verified without a workload or a PVC that it had, or with a key that it has given up.
    pub fn failures(&self, plan: &Plan) -> Vec<RestoreFailure> {
        let lost = self.added.iter().filter(|it| may_run_or_store(it)).take(MAX_NAMED);
        let fail = |key: &ObjectKey| {
            if !key.runs_or_stores() {
                return plan.notice(key, Reason::AddedAfterBackup, LOST.to_owned());
            }
            let version = if key.is_pvc() { "v1" } else { "apps/v1" };
            notice(&plan.name, key, version, Reason::AddedAfterBackup, LOST.to_owned())
        };
        let outdated = self.outdated.iter().map(|(key, why)| {
            let reason = if key.is_rbac() || plan.index.grants.contains_key(key) {
                Reason::RevokedAccessRestored
            } else {
                Reason::RotatedKeyRestored
            };
            plan.notice(key, reason, why.clone())
        });
        lost.map(fail).chain(outdated).collect()
    }
}

impl RestoreContext {
    pub async fn later_events(&self, job: &Job, plan: &Plan) -> Result<LaterEvents, Interrupted> {
        let mut found = LaterEvents::default();
        let is_whole = job.is_site() && !self.is_partial();
        let Some(since) = plan.index.time.filter(|_| is_whole) else { return Ok(found) };
        let unavailable = |error| Interrupted::waiting(Reason::StoreUnavailable, error);

        // What the journal covered was recorded in the lost cluster.
        let journal = Journal::open(&self.store, &job.site, "", None, self.created)
            .await
            .map_err(unavailable)?;
        found.added = Box::pin(self.lost_additions(&journal, plan, since)).await?;
        found.outdated = self.access_from_unread_files(plan, since).await?;
        found.outdated.extend(self.outdated_access(plan).await?);

        // Whoever names a Site wants its later deletions reversed.
        if self.rules.sites == Sites::Named {
            found.outdated.extend(self.grants_from_outages(plan).await?);
            found.gap = plan.index.access.gap.as_ref().map(|cause| {
                format!("access may have been revoked after the backup, because {cause}")
            });
            return Ok(found);
        }

        let Access { advanced, revoked, outdated, .. } = &plan.index.access;
        let is_reversed = |key: &ObjectKey| {
            plan.item(key).is_some()
                && !advanced.contains_key(key)
                && !revoked.contains(key)
                && !outdated.contains_key(key)
        };
        for (query, outcome) in [
            (Query::changes(since), ObjectOutcome::Changed),
            (Query::deletions(since), ObjectOutcome::Missing),
        ] {
            let query = Query {
                until: Some(self.created),
                last_files: Some((MAX_FILES, self.created)),
                ..query
            };
            let read = journal.read(&mut Archives::default(), query, is_reversed).await;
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

    /// An object that has got another value than the archive's is no concern of this Restore.
    async fn outdated_access(
        &self,
        plan: &Plan,
    ) -> Result<BTreeMap<ObjectKey, String>, Interrupted> {
        let mut all = BTreeMap::new();
        for (key, cause) in plan.index.access.outdated.iter().filter(|it| plan.item(it.0).is_some())
        {
            let live = self.cluster.read_object(key).await?;
            let why = match key.is_rbac() {
                true => format!("was revoked after the backup, but {cause}. Revoke it again"),
                false => format!(
                    "was rotated after the backup, but has its earlier value, because {cause}. Rotate it again"
                ),
            };
            all.extend(
                live.is_none_or(|(_, it)| plan.is_equal(key, it, false))
                    .then(|| (key.clone(), why)),
            );
        }
        Ok(all)
    }

    /// Returns the keys and grants that a restore creates, although their last state may be in a part of
    /// the journal that it has not read.
    async fn access_from_unread_files(
        &self,
        plan: &Plan,
        since: Time,
    ) -> Result<BTreeMap<ObjectKey, String>, Interrupted> {
        let mut all = BTreeMap::new();
        let access = &plan.index.access;
        let Some(cause) = &access.unread else { return Ok(all) };

        for (key, item) in plan.items() {
            // An operator issues its own again.
            let is_controlled = controller_among(&item.owners).is_some();
            let is_harmless = key.is_rbac() && !plan.index.grants.contains_key(key);
            if is_controlled || is_harmless || !access.went_unseen(key) {
                continue;
            }

            // An earlier Restore may have created it.
            let is_restored = self.cluster.read_object(key).await?.is_some_and(|(_, it)| {
                created_by_us(&it, &since.to_string()) && plan.is_equal(key, it, false)
            });
            if is_restored || !self.will_stay(key).await? {
                let (done, verb) =
                    if key.is_rbac() { ("revoked", "revoke") } else { ("rotated", "rotate") };
                let why = format!(
                    "may have been {done} after the backup, because {cause}. If so, {verb} it again"
                );
                all.insert(key.clone(), why);
            }
        }
        Ok(all)
    }

    /// Returns the grants that a restore creates, and that were deleted while the journal recorded nothing.
    async fn grants_from_outages(
        &self,
        plan: &Plan,
    ) -> Result<BTreeMap<ObjectKey, String>, Interrupted> {
        let mut all = BTreeMap::new();
        // The grants of a Site that was purged, or lost with its cluster, went with it.
        if plan.recorded_namespaces.is_empty() {
            return Ok(all);
        }

        for (key, grant) in plan.index.grants.iter().filter(|it| plan.item(it.0).is_some()) {
            let Some(outage) = plan.index.access.outage_of(key) else { continue };
            let live = self.cluster.read_object(key).await?;
            // An earlier Restore may have created it, and then failed for another cause.
            if live.is_none_or(|(_, it)| created_by_us(&it, &outage.from.to_string())) {
                let why = format!(
                    "{grant}, but may have been revoked while the journal had a gap, because {}. If so, delete it again",
                    outage.cause
                );
                all.insert(key.clone(), why);
            }
        }
        Ok(all)
    }

    /// A user who has chosen a time wants no later work.
    async fn lost_additions(
        &self,
        journal: &Journal,
        plan: &Plan,
        since: Time,
    ) -> Result<BTreeSet<ObjectKey>, Interrupted> {
        let mut last: BTreeMap<ObjectKey, Version> = BTreeMap::new();
        for query in [Query::creations(since), Query::deletions(since)] {
            let is_needed = query.events == Events::Creations || !last.is_empty();
            if !is_needed || !self.options.wants_latest {
                break;
            }

            let query = Query { until: Some(self.created), ..query };
            let is_saved =
                |key: &ObjectKey| plan.index.items.contains_key(key) || key.is("", "Namespace");
            let is_wanted = |key: &ObjectKey| query.events == Events::Deletions || !is_saved(key);
            let read = journal.read(&mut Archives::without_bodies(), query, is_wanted).await;
            let read =
                read.map_err(|error| Interrupted::waiting(Reason::StoreUnavailable, error))?;
            let (saved, mut versions): (Vec<_>, Vec<_>) =
                read.versions.into_iter().partition(|it| is_saved(&it.key));

            // What has gone together with something that this restore brings back was not meant to go.
            versions.retain(|it| {
                !saved.iter().any(|other| {
                    let seconds = other.seen.seconds_since(it.seen).abs();
                    if other.key.is("", "Namespace") {
                        it.key.home() == Some(&other.key.name) && seconds <= EMPTYING_SECONDS
                    } else {
                        self.rules.sites == Sites::Named
                            && other.lifetime == Lifetime::Lasting
                            && seconds <= SCRIPT_SECONDS
                    }
                })
            });
            for version in versions {
                if last
                    .get(&version.key)
                    .is_none_or(|it| (it.seen, it.position()) <= (version.seen, version.position()))
                {
                    last.insert(version.key.clone(), version);
                }
            }
        }

        let is_work = |it: &Version| {
            it.origin == Origin::Creation
                && it.lifetime == Lifetime::Lasting
                && !it.is_controlled
                && !it.is_by_reprieve()
                && it.owners.is_empty()
                // A StatefulSet creates the PVC of a new replica again.
                && it.details.writer != Writer::Manager("kube-controller-manager".into())
                && !(it.key.is_pvc() && plan.claims.content(&it.key.claim_name()) == ClaimContent::Scratch)
        };
        let mut added = Vec::from_iter(last.into_values().filter(is_work).map(|it| it.key));
        added.retain(|key| !self.selection.exclude.iter().any(|it| matches(it, key)));
        added.sort_by_key(|it| !may_run_or_store(it));

        // The tenant may have been deployed again.
        let mut lost = BTreeSet::new();
        for key in added.into_iter().take(2 * MAX_NAMED) {
            lost.extend((!self.will_stay(&key).await?).then_some(key));
        }
        Ok(lost)
    }

    /// A dry run can still see the objects of a terminating namespace.
    async fn will_stay(&self, key: &ObjectKey) -> Result<bool, Interrupted> {
        let home = key.namespace.iter().map(|it| ObjectKey::new("", "Namespace", None, it));
        for key in [key.clone()].into_iter().chain(home) {
            let live = self.cluster.read_object(&key).await?;
            if live.is_none_or(|(_, it)| it["metadata"]["deletionTimestamp"].is_string()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
