//! Reads from the journal how the permissions and keys of a backup have changed since.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::journal::archives::Archives;
use crate::journal::facts::{Origin, Version};
use crate::journal::read::{Events, Journal, Query, settle};
use crate::kinds::Time;
use crate::restore::action::rules::Sites;
use crate::restore::archive::access::{Access, Last, SLACK_SECONDS, is_access, last};
use crate::restore::archive::grants;
use crate::restore::job::{Earlier, Job};

use crate::restore::undo::changes::state::Workload;
use crate::store::{RawEntry, journal};

const MAX_FILES: usize = 1000;

const OPENS_DATA: &str = "a workload with a PVC reads it, whose data may need the earlier one";
const EARLIER_STATE: &str = "you have asked for an earlier state";

impl RestoreContext {
    /// Returns nothing for a Restore that names its objects. `since` is the time of the backup.
    pub async fn later_access(
        &self,
        job: &Job,
        earlier: &[Earlier],
        since: Time,
    ) -> Result<Access, Interrupted> {
        let mut access = Access::default();
        if !job.is_site() || self.is_partial() {
            return Ok(access);
        }

        let mut archives = Archives::default();
        access.outages = self.journal_outages(job, since).await;
        let (events, gaps) = self.access_events(job, &mut archives, since).await?;
        access.gap = gaps.iter().chain(&access.outages).next().map(|it| it.cause.clone());
        let is_unread = |it: &Gap| it.fault != Fault::Unrecorded && it.to >= since;
        access.unread = gaps.into_iter().find(is_unread).map(|it| it.cause);

        let deletions = Vec::from_iter(events.iter().filter(|it| it.origin == Origin::Deletion));
        access.deleted = deletions.iter().map(|it| it.key.clone()).collect();
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for event in events.iter().filter(|it| is_access(&it.key) && it.release.is_none()) {
            by_key.entry(&event.key).or_default().push(event);
        }
        if by_key.is_empty() {
            return Ok(access);
        }

        let (saved, workloads) =
            self.saved_access(job, earlier, &by_key.keys().copied().collect()).await?;
        for entry in saved {
            let (key, own) = (&entry.key, &by_key[&entry.key]);
            let Some(latest) = last(own, &deletions) else { continue };

            // An operator issues its own again. An App grants whatever its archived manifest says.
            if latest.event.is_controlled {
                let is_granted_again =
                    latest.is_revoked && latest.event.app.is_some() && key.is_rbac();
                access
                    .outdated
                    .extend(is_granted_again.then(|| (key.clone(), "its App grants it")));
                continue;
            }
            if latest.is_revoked && grants::of_entry(&entry).is_some() {
                access.revoked.insert(key.clone());
                continue;
            }

            // A restore leaves an existing object as it is, and reports how it differs from the backup.
            let keeps_existing = self.options.wants_latest && !self.rules.overwrites_newcomers();
            if keeps_existing && latest.event.origin != Origin::Deletion {
                let live = self.cluster.read_object(key).await?;
                if live.is_some_and(|it| it.1["metadata"]["uid"] == *latest.event.instance.uid) {
                    continue;
                }
            }

            let archived = entry.object();
            let opens_data =
                workloads.iter().any(|it| it.has_data() && it.has_password(key, &archived));
            let (wanted, obstacle) = match self.options.at {
                _ if key.is_rbac() => (Some(latest), ""),
                _ if opens_data => (None, OPENS_DATA),
                _ if self.options.wants_latest => (Some(latest), ""),
                at => {
                    let earlier = own.partition_point(|it| Some(it.seen) <= at);
                    (last(&own[..earlier], &deletions), EARLIER_STATE)
                }
            };

            let wanted = self.state_of(&archives, wanted).await?.unwrap_or(archived.clone());
            let newest = self.state_of(&archives, Some(latest)).await?;
            if newest.is_none_or(|it| {
                ["data", "rules", "subjects"].iter().any(|field| it[field] != wanted[field])
            }) {
                let obstacle = if obstacle.is_empty() {
                    "the journal lacks the later version"
                } else {
                    obstacle
                };
                access.outdated.insert(key.clone(), obstacle);
            }
            if Content::of(&wanted) != Content::of(&archived) {
                let later = journal::entry_of(wanted).map(|it| RawEntry::from(&it));
                access.advanced.extend(later.map(|it| (key.clone(), it)));
            }
        }
        Ok(access)
    }

    /// Waits for the journal, because a revocation in this cluster may be seconds old.
    async fn journal_outages(&self, job: &Job, since: Time) -> Vec<Gap> {
        if self.rules.sites != Sites::Named || self.store.check_writable().is_err() {
            return vec![];
        }

        let settled =
            || async { settle(&self.cluster, &self.store, Events::Changes).await.ok().flatten() };
        let Some(coverage) = self.journal_settled.get_or_init(settled).await else { return vec![] };
        let mut outages = coverage.interruptions(&job.site.name, since, self.created);
        let has_access =
            |kind: &str| kind == "Secret" || kind.ends_with(".rbac.authorization.k8s.io");
        outages.retain(|it| it.needs_backup() && it.kind.as_deref().is_none_or(has_access));
        outages
    }

    /// Returns the events of permissions and keys, and the deletions that show an accident, oldest first, and what could not be read.
    async fn access_events(
        &self,
        job: &Job,
        archives: &mut Archives,
        since: Time,
    ) -> Result<(Vec<Version>, Vec<Gap>), Interrupted> {
        let unavailable = |error| Interrupted::unreadable(job, &error);
        let journal = Journal::open(&self.store, &job.site, "", None, self.created)
            .await
            .map_err(unavailable)?;
        let (mut all, mut unread) = (vec![], vec![]);
        for events in [Events::Deletions, Events::Changes, Events::Creations] {
            let query =
                Query { events, since, until: None, last_files: Some((MAX_FILES, self.created)) };
            let is_wanted = |key: &ObjectKey| {
                let is_evidence =
                    key.group == "apps" || key.group.contains('.') || key.is("", "Namespace");
                is_access(key) || events == Events::Deletions && is_evidence
            };
            let read = journal.read(archives, query, is_wanted).await.map_err(unavailable)?;
            all.extend(read.versions);
            unread.extend(read.gaps.into_iter().filter(|it| it.fault != Fault::StalledWriter));
        }

        // This Restore's own writes change nothing. Resource versions differ between clusters, so the time comes first.
        all.retain(|it| {
            it.details.writer.restore() != Some(&self.restore)
                && it.seen <= self.created.plus_seconds(SLACK_SECONDS)
        });
        all.sort_by_key(|it| (it.seen, it.position()));
        Ok((all, unread))
    }

    /// Returns the archived versions of these objects, and the workloads that may read them.
    async fn saved_access(
        &self,
        job: &Job,
        earlier: &[Earlier],
        wanted: &BTreeSet<&ObjectKey>,
    ) -> Result<(Vec<RawEntry>, Vec<Workload>), Interrupted> {
        let mut saved = vec![];
        let mut workloads = vec![];
        let mut reader = self.read(job, earlier).await?;
        while let Some(entry) = reader.next().await? {
            if entry.key.group == "apps" {
                workloads.extend(Workload::of(&entry.object()));
            }
            saved.extend((wanted.contains(&entry.key) && !entry.derived).then_some(entry));
        }
        Ok((saved, workloads))
    }

    /// Returns nothing for a change whose result the journal lacks.
    async fn state_of(
        &self,
        archives: &Archives,
        last: Option<Last<'_>>,
    ) -> Result<Option<Value>, Interrupted> {
        let Some(Last { event, .. }) = last else { return Ok(None) };
        let (object, details) = archives.load_event(&self.store, event).await?;
        Ok(if event.is_change() { details.version_after(object) } else { Some(object) })
    }
}
