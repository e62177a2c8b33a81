//! Checks whether a site may be restored, and creates or annotates its Site before any other
//! object.

use std::collections::{HashMap, HashSet};

use kube::ResourceExt;

use super::attempt::{Interrupted, Preparation, Prepared, Seen};
use super::context::RestoreContext;
use super::namespaces::{self, NamespaceState};
use super::{replacements, verify};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{During, EntityRef, Pages, Result, lookup, patch_site_status};
use crate::kinds::format::listed;
use crate::kinds::{DataSource, RESTORE_STOPPED, Reason, Site, Time, VerifiedSite, names};
use crate::restore::action::rules::{Differing, Sites};
use crate::restore::archive::{Item, Plan};
use crate::restore::estimate::work_of;
use crate::restore::job::{Job, JobScope};
use crate::restore::objects::WriteError;
use crate::restore::verdict::{Verdict, verdict};

const PAGE: u32 = 500;
/// Whoever restores a whole Site later than this wants more than it has.
const REPEAT_SECONDS: i64 = 86_400;

/// What an intact Site has of a backup that it lacks no object of.
struct Complete {
    changed: Vec<ObjectKey>,
    /// Whether an earlier Restore has brought some of the selected objects back.
    is_restored: bool,
}

/// Returns the result of a Site that needs no write.
fn unchanged(job: &Job, live: &Site, objects: i64) -> VerifiedSite {
    let uid = live.uid().unwrap_or_default();
    VerifiedSite {
        name: job.name.clone(),
        uid,
        namespaces: vec![],
        objects,
        left_out: 0,
        unchecked: 0,
        drill: None,
    }
}

pub struct ExistingSites {
    pub sites: HashMap<String, Site>,
    holders: HashMap<String, Vec<EntityRef>>,
}

impl RestoreContext {
    pub async fn existing_sites(&self, jobs: &[&Job]) -> Result<ExistingSites> {
        // Apps are read individually, and drills do not involve live Sites.
        let jobs: Vec<&Job> = jobs
            .iter()
            .copied()
            .filter(|job| matches!(job.scope, JobScope::Site | JobScope::Rollback))
            .collect();
        if jobs.is_empty() {
            return Ok(ExistingSites { sites: HashMap::new(), holders: HashMap::new() });
        }
        let wanted: HashSet<&str> = jobs.iter().map(|j| &*j.name).collect();
        let mut sites = HashMap::new();
        let keep = |mut site: Site| {
            if wanted.contains(site.name_any().as_str()) {
                site.metadata.managed_fields = None;
                sites.insert(site.name_any(), site);
            }
        };
        Pages::of(PAGE).visit(&self.sites(), keep).await.during("list Sites")?;
        let absent = jobs.iter().filter(|job| !sites.contains_key(&job.name));
        let ids: Vec<String> = absent.map(|job| job.site.id.clone()).collect();
        let holders = match ids.is_empty() {
            true => HashMap::new(),
            false => lookup(&self.cluster.client, &ids).await?,
        };
        Ok(ExistingSites { sites, holders })
    }

    /// Creates the Site with the restore annotation, once its archive has been verified.
    pub async fn prepare(
        &self,
        job: &Job,
        live: Option<Site>,
        existing: &ExistingSites,
    ) -> Result<Preparation, Interrupted> {
        let mut preparation = match &job.scope {
            JobScope::Site => self.prepare_site(job, live, existing).await?,
            JobScope::App(app) => self.prepare_app(job, app).await?,
            JobScope::Drill { .. } => self.prepare_drill(job).await?,
            JobScope::Rollback => self.prepare_rollback(job, live.as_ref()).await?,
        };
        if let Preparation::Ready(prepared) = &mut preparation
            && self.may_fill(job)
        {
            // This is only for the estimate. The attempt reports an entry that cannot be read.
            let stored = self.stored_data(job).await.unwrap_or_default();
            let volumes = stored.iter().filter(|it| it.volume.is_some());
            prepared.volumes =
                volumes.map(|it| work_of(it.content.bytes, it.content.files)).collect();
            prepared.volumes.sort_by(|a, b| b.cmp(a));
        }
        Ok(preparation)
    }

    /// Whether the job may have to fill volumes from the backup store.
    pub fn may_fill(&self, job: &Job) -> bool {
        let from = self.data.from.unwrap_or_default();
        self.movers.is_some()
            && job.scope != JobScope::Rollback
            && (from == DataSource::Store || from == DataSource::Best && self.marks(job))
    }

    /// Fails if a missing or empty site was purged by a DeletionRequest, unless the Restore
    /// includes purged sites.
    async fn check_not_purged(&self, job: &Job) -> Result<(), Interrupted> {
        let mut why = self.purged_since(&job.site.id).await?;
        if why.is_none()
            && !self.include_purged
            && !self.names_request
            && self.rules.sites == Sites::Named
        {
            why = self.purged_on_purpose(job).await?;
        }
        why.map_or(Ok(()), |why| Err(Interrupted::failed(job, Reason::PurgedOnPurpose, why)))
    }

    async fn prepare_site(
        &self,
        job: &Job,
        live: Option<Site>,
        existing: &ExistingSites,
    ) -> Result<Preparation, Interrupted> {
        // Check the live Site first, because a refusal does not depend on the archive.
        let mut intact = false;
        let crossing;
        match &live {
            Some(live) => {
                let recorded =
                    job.verified.clone().filter(|it| Some(&it.uid) == live.metadata.uid.as_ref());
                if let Some(verified) = self.verified_before(live).or(recorded) {
                    return Ok(Preparation::Verified(verified));
                }
                self.check_restorable(job, live).await?;
                if let Some(prepared) = self.prepared_before(live) {
                    return Ok(Preparation::Ready(prepared));
                }
                crossing = self.check_history(job, Some(live)).await?;
                if let Some(verified) = self.restored_before(job, live).await? {
                    return Ok(Preparation::Verified(verified));
                }
                if !namespaces::is_marked(live) {
                    intact = self.is_intact(job, live).await?;
                }
                if !namespaces::is_marked(live) && !intact {
                    self.check_not_purged(job).await?;
                }
            }
            None => {
                let id = &job.site.id;
                let holders = existing.holders.get(id).map_or(&[][..], Vec::as_slice);
                if let Some(why) = holder_of_id(id, holders, None, &job.name)? {
                    return Err(Interrupted::failed(job, Reason::DuplicateId, why));
                }
                self.check_not_purged(job).await?;
                crossing = self.check_history(job, None).await?;
            }
        }
        let mut plan = self.plan(job).await?;
        // A lost namespace does not matter to objects in the others.
        if let Some(live) = live.as_ref().filter(|it| {
            self.is_partial()
                && !intact
                && !namespaces::is_marked(it)
                && namespaces::existed_before(it)
        }) {
            let states = self.namespace_states(live, &namespaces::used_by(&plan)).await?;
            intact = states.values().all(|state| *state == NamespaceState::Present);
        }
        let has_namespaces = self.rules.has_backup() || job.recreates_namespace && live.is_some();
        if !intact && !has_namespaces {
            let why = "the Site has lost a namespace since this undo began, or is not fully restored; \
           undo again, or restore the Site";
            return Err(Interrupted::failed(job, Reason::NamespaceLost, why));
        }
        if !self.selection.include.is_empty()
            && !live.as_ref().is_some_and(namespaces::existed_before)
        {
            let why = "the Site does not exist, and single objects can only be restored into an \
                 existing site; restore the whole site first";
            return Err(Interrupted::failed(job, Reason::SiteNotFound, why));
        }
        if let Some(live) = live {
            plan.claims = self.claim_policy(job, &live);
            if !self.is_partial()
                && live.status.as_ref().is_some_and(|status| !status.missing_volumes.is_empty())
            {
                plan.surviving_namespaces = Some(namespaces::surviving(
                    &self.namespace_states(&live, &live.namespace_names()).await?,
                ));
                self.check_recorded(job, &live, &plan).await?;
            }
            let loads_dumps = self.rules.sites == Sites::Named
                && self.hooks_of(&live).iter().any(|it| it.dump.is_some());
            if intact
                && !loads_dumps
                && matches!(self.rules.differing, Differing::Keep | Differing::OverwriteNewcomer)
                && !self.is_second_try(job, &live).await?
                && !Box::pin(replacements::is_needed(&self.provider(job), &plan)).await?
                && let Some(complete) = self.only_changed(job, &live, &mut plan).await?
                && let Some(verified) = self.evaluate_volumes(job, &live, &plan, &complete).await?
            {
                return Ok(Preparation::Verified(verified));
            }
            // An existing, empty Site keeps its spec, which a GitOps tool manages.
            if self.rules.has_backup()
                && (namespaces::existed_before(&live) || !namespaces::is_marked(&live))
            {
                self.check_backup_fits(job, &live, &plan).await?;
            }
            if self.marks(job) {
                namespaces::adopted::check_tenant(self, job, &live).await?;
                // A cluster that still has the backed-up Site has lost no policy, so a missing one was deleted.
                if live.metadata.uid.as_ref() != Some(&job.site.uid) {
                    self.restore_policies_of(&live).await?;
                }
                self.record_crossing(job, crossing).await?;
                self.mark(&live, job, plan.total()).await?;
            }
            let prepared = Prepared::new(live.spec.priority, self.waits_since(&live), &plan);
            return Ok(Preparation::Ready(Prepared { hooks: self.has_hooks(&live), ..prepared }));
        }
        let Some(desired) = plan.site() else {
            return Err(Interrupted::failed(
                job,
                Reason::NothingToRestore,
                "the Site is not among the selected objects",
            ));
        };
        let site: Site = serde_json::from_value(desired.entry.object()).map_err(|error| {
            let why = format!("cannot parse the archived Site: {error}");
            Interrupted::failed(job, Reason::ArchiveInvalid, why)
        })?;
        self.check_confirmed(job, &plan, &plan.index.site_key)?;
        namespaces::adopted::check_tenant(self, job, &site).await?;
        self.restore_policies_of(&site).await?;
        self.record_crossing(job, crossing).await?;
        let kinds = self.kinds().await?;
        let writer = self.writer(job, &kinds, "");
        match writer.create_root(&desired).await {
            Ok(true) => {}
            // Another client created the Site first. Handle it as an existing Site.
            Ok(false) => {
                let gone = "another client created the Site and deleted it again";
                let live = self.live(job).await?;
                let live = live.ok_or_else(|| Interrupted::waiting(Reason::Progressing, gone))?;
                return Box::pin(self.prepare_site(job, Some(live), existing)).await;
            }
            Err(WriteError::Retry(reason, why)) => return Err(Interrupted::Waiting(reason, why)),
            Err(WriteError::Failed(reason, why)) => {
                let failed = plan.notice(&plan.index.site_key, reason, why);
                return Err(Interrupted::Failed(vec![failed]));
            }
        }
        let prepared = Prepared::new(site.spec.priority, self.created, &plan);
        Ok(Preparation::Ready(Prepared { fresh: true, hooks: self.has_hooks(&site), ..prepared }))
    }

    fn has_hooks(&self, site: &Site) -> bool {
        !self.hooks_of(site).is_empty()
    }

    /// Returns the result if this Restore has already verified the Site. The annotation may still
    /// be set.
    pub fn verified_before(&self, live: &Site) -> Option<VerifiedSite> {
        let status = live.status.as_ref()?;
        let last = status.last_restore.as_ref()?;
        // If `status.restore` is set again, another restore has started since.
        let has_record = status.restore.is_some() || live.metadata.deletion_timestamp.is_some();
        (last.restore_uid == self.uid && !has_record).then(|| VerifiedSite {
            name: live.name_any(),
            uid: live.uid().unwrap_or_default(),
            namespaces: status.namespaces.clone(),
            objects: last.objects,
            left_out: last.left_out,
            unchecked: last.unchecked,
            drill: None,
        })
    }

    /// Returns the result of a Site that another Restore has brought back whole, for a Restore of the whole store.
    async fn restored_before(
        &self,
        job: &Job,
        live: &Site,
    ) -> Result<Option<VerifiedSite>, Interrupted> {
        let status = live.status.as_ref().filter(|it| it.missing_volumes.is_empty());
        let last =
            status.and_then(|it| it.last_restore.as_ref()).filter(|_| self.is_repeated(job, live));
        let Some(last) = last.filter(|it| {
            let is_accepted = it.unchecked == 0 || self.accept_data_loss;
            is_accepted && self.rules.sites == Sites::Lost && !namespaces::is_marked(live)
        }) else {
            return Ok(None);
        };

        let states = self.namespace_states(live, &live.namespace_names()).await?;
        let is_whole = states.values().all(|state| *state == NamespaceState::Present);
        let is_done = is_whole && !self.is_second_try(job, live).await?;
        if is_done {
            self.accept_unchecked(job, live).await?;
        }
        Ok(is_done.then(|| unchanged(job, live, last.objects)))
    }

    /// Whether a Site has just been restored whole from this backup, or from its last state.
    fn is_repeated(&self, job: &Job, live: &Site) -> bool {
        let last = live.status.as_ref().and_then(|it| it.last_restore.as_ref());
        last.is_some_and(|last| {
            let is_same = last.backup.as_ref().is_some_and(|it| it.location == job.backup.location);
            last.missing() == 0
                && self.created.seconds_since(last.verified_time) < REPEAT_SECONDS
                && (is_same || self.options.wants_latest)
        })
    }

    /// Rebuilds the state of a Site that this Restore has already prepared, from the Site's status.
    pub fn prepared_before(&self, live: &Site) -> Option<Prepared> {
        let record = live.status.as_ref()?.restore.as_ref()?;
        let mark = live.annotations().get(names::ANNOTATION_RESTORE);
        let ours = mark == Some(&self.restore) && record.restore_ref.name == self.restore;
        (ours && record.stage != RESTORE_STOPPED && record.objects_total > 0).then(|| Prepared {
            priority: live.spec.priority,
            since: self.waits_since(live),
            total: record.objects_total,
            fresh: false,
            hooks: self.has_hooks(live),
            volumes: vec![],
            index: None,
            place: record.place.zip(record.places),
        })
    }

    /// Returns when a Site started waiting: when an earlier Restore created it, or else when this
    /// Restore was created.
    fn waits_since(&self, live: &Site) -> Time {
        let created = live.metadata.creation_timestamp.as_ref().map(Time::from);
        let created =
            created.filter(|_| namespaces::is_marked(live) && !namespaces::existed_before(live));
        created.map_or(self.created, |created| created.min(self.created))
    }

    /// Whether an existing Site has all its namespaces. A Restore that names such a Site still
    /// restores its missing objects. A Restore of the whole store fails for it, unless the last one has left objects out.
    async fn is_intact(&self, job: &Job, live: &Site) -> Result<bool, Interrupted> {
        let why = if namespaces::existed_before(live) {
            let states = self.namespace_states(live, &live.namespace_names()).await?;
            let intact = states.values().all(|state| *state == NamespaceState::Present);
            let last = live.status.as_ref().and_then(|it| it.last_restore.as_ref());
            let is_unfinished = last.is_some_and(|it| {
                it.left_out > 0 && self.created.seconds_since(it.verified_time) < REPEAT_SECONDS
            });
            if !intact
                || self.rules.sites == Sites::Named
                || is_unfinished
                || self.is_second_try(job, live).await?
            {
                return Ok(intact);
            }
            Some("the Site exists and has all its namespaces")
        } else {
            let namespaces = self.namespaces(&live.namespace_names()).await?;
            namespaces::why_not_restorable(live, &namespaces)
        };
        let Some(why) = why else { return Ok(false) };
        let why = format!("{why}; nothing was changed");
        Err(Interrupted::failed(job, Reason::SiteLives, why))
    }

    /// Returns the objects that differ from the backup, or `None` if the Site lacks an object.
    async fn only_changed(
        &self,
        job: &Job,
        live: &Site,
        plan: &mut Plan,
    ) -> Result<Option<Complete>, Interrupted> {
        plan.surviving_namespaces = Some(live.namespace_names().into_iter().collect());
        let kinds = self.kinds_for(plan).await?;
        let since = self.created.to_string();
        let writer = self.writer(job, &kinds, &since);
        let seen = verify::find_existing(&writer, plan).await?;
        let purged = self.purged_apps(plan, &seen).await?;
        let missing = |(key, item): (&ObjectKey, &Item)| {
            // A restore of single objects does not annotate the Site. After a restart, only the
            // objects that it created show that it has started.
            let is_new = |seen: &Seen| self.is_partial() && self.began.is_some() && seen.is_ours;
            seen.get(key).is_none_or(is_new)
                && !purged.contains(key)
                && !plan.index.is_revision(key)
                && !item.ended
        };
        if plan.items().any(missing) || !plan.index.unreadable.is_empty() {
            return Ok(None);
        }
        let changed = seen.iter().filter(|(key, it)| !it.same && !plan.index.is_revision(key));
        let mut changed = Vec::from_iter(changed.map(|(key, _)| key.clone()));
        changed.sort();
        let is_restored = seen.iter().any(|(key, it)| it.is_restored && !key.is_pvc());
        Ok(Some(Complete { changed, is_restored }))
    }

    /// Decides the outcome for a Site that lacks no object, based on its volumes. Returns `None` if
    /// the hooks still have to fill a volume that an earlier Restore created empty.
    async fn evaluate_volumes(
        &self,
        job: &Job,
        live: &Site,
        plan: &Plan,
        Complete { changed, is_restored }: &Complete,
    ) -> Result<Option<VerifiedSite>, Interrupted> {
        let (claims, outcome) = self.results(job, plan).await?;
        let problems = if let Verdict::Failed(all) = verdict(&outcome) { all } else { vec![] };
        if problems.iter().any(|it| it.reason == Reason::ClaimTerminating) {
            return Err(Interrupted::Failed(super::results::failures(job, problems)));
        }
        let volumes = self.volumes(job, plan).await?;
        let lacking: Vec<_> =
            volumes.iter().filter(|it| plan.claims.lacks_data(&it.claim, it.source)).collect();
        if !lacking.is_empty()
            && lacking.iter().all(|it| plan.claims.hooks_fill(&it.claim, it.source, true))
        {
            return Ok(None);
        }
        self.record_volumes(job, plan, &volumes).await?;
        let mut failures = vec![];
        for it in lacking {
            failures.push(self.lacks_data(job, it).await?);
        }
        if !failures.is_empty() {
            return Err(Interrupted::Failed(failures));
        }
        if live.status.as_ref().is_none_or(|status| status.missing_volumes.is_empty()) {
            let is_done =
                if self.is_partial() { *is_restored } else { self.is_repeated(job, live) };
            // An adopted namespace keeps its labels. A PVC can have another volume, whose data `problems` judges.
            let is_same = changed.iter().all(|it| it.is_pvc() || it.is("", "Namespace"));
            if is_done && is_same && problems.is_empty() {
                self.accept_unchecked(job, live).await?;
                return Ok(Some(unchanged(job, live, plan.total())));
            }

            let changed = match changed[..] {
                [] => String::new(),
                _ => format!(
                    "; different from the backup: {}; to overwrite an object, name it in spec.include (--object) \
                     and set spec.revert (--revert)",
                    listed(&Vec::from_iter(changed.iter().map(ToString::to_string)), 5)
                ),
            };
            let data = self.advise_rollback(job, claims, &problems).await?;
            let why = format!(
                "the Site already has all its namespaces and every object of backup {}; nothing \
                 was changed{changed}{data}",
                job.backup.name
            );
            return Err(Interrupted::failed(job, Reason::SiteLives, why));
        }
        if !problems.is_empty() {
            return Err(Interrupted::Failed(super::results::failures(job, problems)));
        }
        // The data was supplied, or its loss is accepted.
        if self.marks(job) {
            self.write_missing(live, &[]).await?;
        }
        Ok(Some(unchanged(job, live, plan.total())))
    }

    /// A repeat turns a request to check the data into a success only with `acceptDataLoss`.
    async fn accept_unchecked(&self, job: &Job, live: &Site) -> Result<(), Interrupted> {
        let last = live.status.as_ref().and_then(|it| it.last_restore.as_ref());
        if self.is_partial() || last.is_none_or(|it| it.unchecked == 0) {
            return Ok(());
        }
        if !self.accept_data_loss {
            let why = "was restored already, but its data may not be from one instant. Check it, and then \
                add --accept-data-loss";
            return Err(Interrupted::failed(job, Reason::SavedSeparately, why));
        }

        let status = serde_json::json!({ "lastRestore": { "leftOut": 0, "unchecked": 0 } });
        let uid = live.uid().unwrap_or_default();
        Ok(patch_site_status(&self.cluster.client, &live.name_any(), &uid, status).await?)
    }

    /// Returns the missing objects of Apps that a DeletionRequest purged after the backup. They are
    /// not restored.
    pub async fn purged_apps(
        &self,
        plan: &Plan,
        seen: &HashMap<ObjectKey, Seen>,
    ) -> Result<HashSet<ObjectKey>, Interrupted> {
        let mut purged = HashSet::new();
        for (key, item) in plan.items() {
            let Some(id) = item.id.as_deref().filter(|_| !seen.contains_key(key)) else { continue };
            let purges = self.store.purges_of(id).await;
            let purges = purges.map_err(|e| Interrupted::waiting(Reason::StoreUnavailable, e))?;
            let archived = plan.index.time_of(key);
            if purges.good.iter().any(|purge| Some(purge.time) > archived) {
                purged.extend(plan.index.objects_of_app(key));
            }
        }
        purged.retain(|key| !seen.contains_key(key));
        Ok(purged)
    }

    /// Checks that the backup fits an existing Site. All its namespaces must still be in the Site's
    /// spec, and it must contain at least one of the lost ones.
    async fn check_backup_fits(
        &self,
        job: &Job,
        live: &Site,
        plan: &Plan,
    ) -> Result<(), Interrupted> {
        let (has, wanted) = (plan.namespaces(), live.namespace_names());
        if let Some(foreign) = has.iter().find(|name| !wanted.contains(name)) {
            let why = format!(
                "the backup contains the namespace {foreign}, which is not in spec.namespaces of \
                 Site {}; add it there first",
                job.name
            );
            return Err(Interrupted::failed(job, Reason::Conflict, why));
        }
        let mut lost = self.namespace_states(live, &wanted).await?;
        lost.retain(|_, state| *state != NamespaceState::Present);
        if !namespaces::is_marked(live)
            && !self.is_partial()
            && !lost.is_empty()
            && lost.keys().all(|name| !has.contains(name))
        {
            let lost: Vec<String> = lost.into_keys().collect();
            let why = format!(
                "Backup {} does not contain any of the lost namespaces ({}); choose another one \
                 from kubectl get backups",
                job.backup.name,
                lost.join(", ")
            );
            return Err(Interrupted::failed(job, Reason::NothingToRestore, why));
        }
        Ok(())
    }
}

/// Returns a message if another entity has taken the ID of a missing one. If the holder is the
/// entity itself, a GitOps tool created it between two reads. The attempt then waits, and the next
/// one finds it.
pub(super) fn holder_of_id(
    id: &str,
    holders: &[EntityRef],
    namespace: Option<&str>,
    name: &str,
) -> Result<Option<String>, Interrupted> {
    let Some(holder) = holders.first() else { return Ok(None) };
    if holder.namespace.as_deref() == namespace && holder.name == name {
        let why = format!("{} was just created by another client", holder.describe());
        return Err(Interrupted::waiting(Reason::Progressing, why));
    }
    Ok(Some(format!("the ID {id} is now used by {}", holder.describe())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::TargetKind;

    #[test]
    fn a_site_created_between_two_reads_is_not_a_duplicate() {
        let (kind, uid) = (TargetKind::Site, "u".to_owned());
        let acme = [EntityRef { kind, name: "acme".to_owned(), namespace: None, uid }];
        assert!(matches!(holder_of_id("site-1", &[], None, "acme"), Ok(None)));
        assert!(matches!(
            holder_of_id("site-1", &acme, None, "acme"),
            Err(Interrupted::Waiting(..))
        ));
        // An App of the same name and a different Site are both conflicts.
        for (namespace, name) in [(Some("shop"), "acme"), (None, "other")] {
            let Ok(Some(why)) = holder_of_id("site-1", &acme, namespace, name) else { panic!() };
            assert!(why.contains("site-1") && why.contains("Site acme"), "{why}");
        }
    }
}
