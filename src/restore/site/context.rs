//! Holds what the sites of one Restore share: access to the cluster and the backup store, the
//! Restore's options, and common lookups.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::attempt::Interrupted;
use super::crd_defaults::CrdDefaults;
use super::namespaces::{self, NamespaceStates};
use super::policies::stored::Policies;
use super::reader::{self, Entries, JobReader};
use super::stage::Stages;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::disks::index::VolumeIndex;
use crate::cluster::objects::gaps::Coverage;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Context, Result, list_filter_map, request_verification};
use crate::data::Movers;
use crate::kinds::format::listed;
use crate::kinds::{
    DeletionPolicy, ExternalKind, RESTORE_STOPPED, Reason, Restore, RestoreData, Site, Time, names,
};
use crate::restore::action::rules::Rules;
use crate::restore::archive::drill_transform::DrillTransform;
use crate::restore::archive::plan::matches;
use crate::restore::archive::{Index, IndexBuilder, Plan, Selection, notice};
use crate::restore::consent::{UNCONFIRMED, Write, Writes};
use crate::restore::gate::addresses::Addresses;
use crate::restore::job::{Earlier, Job, JobScope, failure};
use crate::restore::objects::{Contents, ObjectWriter};
use crate::restore::volume::Provider;
use crate::restore::volume::facts::Options;
use crate::restore::volume::fills::Fills;
use crate::restore::waves::turns::Turns;
use crate::snapshots::objects::Owner;
use crate::store::{CataloguedData, Identity, RawEntry, Released, Store};

const SETTLE_SECONDS: i64 = 30;
/// The index keeps the objects of an archive up to this size.
const MAX_KEPT_BYTES: usize = 128 * 1024;
/// How long API discovery results are reused within a Restore.
const KINDS_MAX_AGE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct RestoreContext {
    /// Empty unless the source is the whole store.
    pub policies: Policies,
    /// The cluster context, with the client for bulk requests.
    pub cluster: Context,
    pub store: Store,
    pub defaults: Arc<CrdDefaults>,
    pub restore: String,
    pub uid: String,
    pub created: Time,
    pub rules: Rules,
    /// The options without the source, for the command that tries a Site again.
    pub spec: Arc<crate::kinds::RestoreSpec>,
    pub stages: Stages,
    pub contents: Contents,
    /// The start time of the Restore, if it started before this reconcile.
    pub began: Option<Time>,
    /// The objects to restore from each backup.
    pub selection: Selection,
    /// Whether the Restore opts in to backups from a history that has ended.
    pub include_purged: bool,
    /// Whether the source is a DeletionRequest, which brings back what it has purged.
    pub names_request: bool,
    pub is_dry_run: bool,

    pub accept_data_loss: bool,
    pub run_hooks: bool,
    pub volumes: VolumeIndex,
    pub options: Options,
    /// When each cluster-scoped object that a site names was looked up, and whether it existed.
    pub references: Arc<Mutex<HashMap<ObjectKey, (Instant, bool)>>>,
    pub data: RestoreData,
    pub movers: Option<Movers>,
    /// The writes of the confirmed plan, if the Restore has one.
    pub confirmed: Option<Arc<Writes>>,
    pub turns: Turns,
    pub addresses: Addresses,
    /// What the journal covers, once it has the events from before this Restore.
    pub journal_settled: Arc<OnceCell<Option<Arc<Coverage>>>>,
    pub external_kinds: Arc<OnceCell<Arc<[ExternalKind]>>>,
    /// The controller's cache.
    pub restores: kube::runtime::reflector::Store<DeserializeGuard<crate::kinds::Restore>>,
    /// The ended rollback that this one takes back.
    pub undone: Arc<OnceCell<crate::kinds::Restore>>,
}

impl RestoreContext {
    pub async fn open<'a>(&'a self, job: &'a Job, plan: &Plan) -> Result<Entries<'a>, Interrupted> {
        let stored = match plan.index.entries {
            Some(_) => None,
            None => Some(Box::new(self.read(job, &plan.index.earlier).await?)),
        };
        Ok(Entries { job, index: plan.index.clone(), stored, position: 0 })
    }

    pub(super) async fn read<'a>(
        &'a self,
        job: &'a Job,
        earlier: &[Earlier],
    ) -> Result<JobReader<'a>, Interrupted> {
        // An inspection is the way to the old objects of a released namespace.
        let released = match job.is_site() {
            true => self
                .released(&job.site)
                .await
                .map_err(|why| Interrupted::waiting(Reason::StoreUnavailable, why))?,
            false => Released::default(),
        };
        JobReader::open(
            &self.store,
            job,
            earlier,
            &self.uid,
            &self.data,
            (&self.cluster, &self.defaults),
            released,
        )
        .await
    }

    pub async fn backup_time(&self, job: &Job) -> Result<Time, Interrupted> {
        Ok(self.read(job, &[]).await?.backup().1)
    }

    /// Returns the namespaces to leave out of a Site's earlier backups.
    pub async fn released(&self, site: &Identity) -> Result<Released, String> {
        let mut released =
            self.store.released(&site.id).await.map_err(|error| error.to_string())?;
        if !released.is_empty()
            && let Some(live) =
                self.sites().get_opt(&site.name).await.map_err(|error| error.to_string())?
        {
            released.except_those_of(&live);
        }
        Ok(released)
    }

    /// Whether the Restore selects single objects. The Site then stays in service and is not
    /// annotated, unless it has lost a namespace.
    pub fn is_partial(&self) -> bool {
        !self.selection.include.is_empty() || !self.rules.has_backup()
    }

    /// Whether the job annotates its Site and reports progress there.
    pub fn marks(&self, job: &Job) -> bool {
        job.is_site() && (!self.is_partial() || job.recreates_namespace)
    }

    /// Fails unless the confirmed plan creates the Site or the App, which comes before its other objects.
    pub fn check_confirmed(
        &self,
        job: &Job,
        plan: &Plan,
        key: &ObjectKey,
    ) -> Result<(), Interrupted> {
        if self.confirmed.as_ref().is_none_or(|it| it.has(&job.name, key, Write::Create)) {
            return Ok(());
        }
        let why = format!("nothing was changed, because this write {UNCONFIRMED}");
        Err(Interrupted::Failed(vec![plan.notice(key, Reason::PlanChanged, why)]))
    }

    /// Returns the name of one of the rollbacks that this Restore creates for a Site.
    pub fn rollback_name(&self, job: &Job, number: usize) -> String {
        let digest = digest_of(format!("{}/{}", self.uid, job.name).as_bytes());
        let prefix = match job.scope {
            JobScope::Rollback => "rollback",
            _ if self.rules.has_backup() => "replace",
            _ => "undo",
        };
        format!("{prefix}-{}-{number}", &digest["sha256:".len()..][..12])
    }

    /// Whether controllers and finalizers may still be reacting to the accident, so that no refusal is final.
    pub fn is_settling(&self) -> bool {
        self.cluster.now().seconds_since(self.created) < SETTLE_SECONDS
    }

    /// Reads and indexes a site's whole archive. Nothing is created until the entire archive has
    /// been verified.
    pub async fn plan(&self, job: &Job) -> Result<Plan, Interrupted> {
        let (plan, _) = self.plan_with(job, None).await?;
        self.plan_of(job, plan.index)
    }

    /// Builds the plan for the selected objects of an archive.
    pub fn plan_of(&self, job: &Job, index: Arc<Index>) -> Result<Plan, Interrupted> {
        let mut plan = Plan::new(&job.site.name, index);
        let selected = plan.select(&self.selection);
        match selected {
            Ok(()) => {}
            // An undo may have only objects to remove, or Pods to restart.
            Err(_) if job.follow_up.has_writes() => {
                plan.index.clone().items.keys().for_each(|key| plan.leave_out(key))
            }
            Err(why) => return Err(Interrupted::failed(job, Reason::NothingToRestore, why)),
        }
        if !self.rules.has_backup() {
            plan.leave_out(&plan.index.site_key.clone());
        }
        for need in job.overwrites.values().flat_map(|it| &it.needs) {
            if !self.selection.exclude.iter().any(|it| matches(it, need)) {
                plan.include(need);
            }
        }
        Ok(plan)
    }

    /// Like [`RestoreContext::plan`], but ignores the selection and also returns the `wanted`
    /// entry, if the archive has it.
    pub async fn plan_with(
        &self,
        job: &Job,
        wanted: Option<&ObjectKey>,
    ) -> Result<(Plan, Option<RawEntry>), Interrupted> {
        let (mut earlier, mut unreadable) = (vec![], vec![]);
        // The archive of an undo has what it needs from the backups, apart from volume data.
        for it in job.earlier.iter().filter(|_| self.rules.has_backup()) {
            match reader::verify(&self.store, it).await {
                Ok(()) => earlier.push(it.clone()),
                Err(error) if error.is_transient() => {
                    return Err(Interrupted::unreadable(job, &error));
                }
                Err(error) => {
                    request_verification(&self.cluster.client, &it.backup.name).await;
                    let why = format!(
                        "objects that exist only in the earlier backup {} are not restored: \
                         {error}",
                        it.backup.name
                    );
                    unreadable.push(failure(&job.name, None, Reason::ArchiveInvalid, why));
                }
            }
        }
        let mut reader = self.read(job, &earlier).await?;
        let (_, time) = reader.backup();
        let access = Box::pin(self.later_access(job, &earlier, time)).await?;
        let mut indexing =
            IndexBuilder::new(&job.site.name).with_external_kinds(self.external_kinds().await?);
        let (mut found, mut count) = (None, 0_i64);
        let mut kept = Some(vec![]);
        let mut bytes = 0;
        while let Some(entry) = reader.next().await? {
            let entry = access.advanced.get(&entry.key).cloned().unwrap_or(entry);
            match reader.backup() {
                (name, time) if name != job.backup.name => indexing.add_earlier(&entry, name, time),
                _ => {
                    indexing.add(&entry);
                    count += i64::from(!entry.derived);
                }
            }
            if wanted == Some(&entry.key) {
                found = Some(entry.clone());
            }
            bytes += entry.object.get().len() + entry.live.as_ref().map_or(0, |it| it.get().len());
            kept.take_if(|_| bytes > MAX_KEPT_BYTES);
            if let Some(kept) = &mut kept {
                kept.push(entry);
            }
        }
        count += reader.own_skipped;
        // A drill skips objects, so its count differs.
        let expected = job.backup.objects;
        let drill = matches!(job.scope, JobScope::Drill { .. });
        if !drill && expected > 0 && expected != count {
            let why = format!("the archive has {count} objects, but its backup records {expected}");
            return Err(Interrupted::failed(job, Reason::ArchiveInvalid, why));
        }
        let Some(mut index) = indexing.finish() else {
            let why = "the archive does not contain its Site";
            return Err(Interrupted::failed(job, Reason::ArchiveInvalid, why));
        };
        if !reader.skipped.is_empty() && !self.is_partial() {
            let why = format!(
                "not restored, because their namespace was released from the Site: {}",
                listed(&Vec::from_iter(reader.skipped.iter().cloned()), 50)
            );
            index.notices.push(failure(&job.name, None, Reason::ReleasedFromReprieve, why));
        }
        for (key, entry) in &access.advanced {
            let why = "has changed after the backup, and gets its later version from the journal";
            index.notices.push(notice(
                &job.site.name,
                key,
                &entry.api_version(),
                Reason::ChangedSince,
                why,
            ));
        }
        index.access = access;
        index.not_proved = reader.not_proved();
        index.was_purged = !drill && (self.names_request || self.include_purged);
        index.drill_hooks = reader.drill_hooks();
        index.drill_pods = reader.drill_pods();
        index.time = Some(time);
        index.entries = kept;
        if !self.rules.has_backup() {
            index.assume_pods();
            // Only a resource from a backup can be older than its volumes.
            for used in index.claims.values_mut() {
                used.controller
                    .take_if(|it| job.earlier.is_empty() || !index.items.contains_key(it));
            }
        }
        (index.earlier, index.unreadable) = (earlier, unreadable);
        Ok((Plan::new(&job.site.name, Arc::new(index)), found))
    }

    /// Returns the entries of all policies, because a kind owns the same data in every Site.
    async fn external_kinds(&self) -> Result<Arc<[ExternalKind]>> {
        let read = || async {
            let api = Api::<DeserializeGuard<DeletionPolicy>>::all(self.cluster.client.clone());
            let all = list_filter_map(&api, "list the DeletionPolicies", |it| it.0.ok()).await?;
            Ok(all.into_iter().flat_map(|it| it.spec.external_kinds).collect())
        };
        self.external_kinds.get_or_try_init(read).await.cloned()
    }

    pub async fn kinds(&self) -> Result<Arc<Kinds>, Interrupted> {
        self.kinds_within(KINDS_MAX_AGE).await
    }

    async fn kinds_within(&self, max_age: Duration) -> Result<Arc<Kinds>, Interrupted> {
        let kinds = self.cluster.available_kinds(max_age).await;
        kinds.map_err(|error| Interrupted::waiting(Reason::DiscoveryFailed, error))
    }

    /// Returns the served kinds. Repeats discovery if a kind of the plan is missing, because its
    /// CustomResourceDefinition may have just been created.
    pub async fn kinds_for(&self, plan: &Plan) -> Result<Arc<Kinds>, Interrupted> {
        let kinds = self.kinds().await?;
        let served =
            |api_version: &str, kind: &str| kinds.find_in_any_version(api_version, kind).is_some();
        if plan.items().all(|(key, item)| served(&item.api_version, &key.kind)) {
            return Ok(kinds);
        }
        self.kinds_within(Duration::ZERO).await
    }

    pub async fn namespace_states(
        &self,
        site: &Site,
        all: &[String],
    ) -> Result<NamespaceStates, Interrupted> {
        let live = self.namespaces(all).await?;
        let place = |(name, live): (&String, _)| {
            (name.clone(), namespaces::namespace_state(site, name, live))
        };
        Ok(all.iter().zip(live).map(place).collect())
    }

    pub async fn namespaces(&self, all: &[String]) -> Result<Vec<Option<Namespace>>, Interrupted> {
        let api: Api<Namespace> = Api::all(self.cluster.client.clone());
        let mut found = vec![];
        for name in all {
            found.push(api.get_opt(name).await?);
        }
        Ok(found)
    }

    /// Returns a message if a DeletionRequest purged this site and it has not been restored since.
    pub async fn purged_on_purpose(&self, job: &Job) -> Result<Option<String>, Interrupted> {
        let unavailable = |error| Interrupted::waiting(Reason::StoreUnavailable, error);
        let purge =
            self.store.effective_purge(&job.site.id, &job.site.uid).await.map_err(unavailable)?;
        let Some(purge) = purge else { return Ok(None) };
        Ok(Some(format!(
            "the site was {} by DeletionRequest {} at {}; to restore it anyway, {}set includePurged: true (--include-purged)",
            purge.verb(),
            purge.request,
            purge.time,
            match purge.details.released {
                true => String::new(),
                false => format!(
                    "use source.deletionRequestRef (`kubectl reprieve restore request {}`) or ",
                    purge.request
                ),
            }
        )))
    }

    /// Returns a message if the entity with this ID was purged after the Restore started. It may
    /// have been restored before that purge, which a restarted operator would not know.
    pub async fn purged_since(&self, id: &str) -> Result<Option<String>, Interrupted> {
        let Some(began) = self.began else { return Ok(None) };
        let purges = self.store.purges_of(id).await;
        let purges = purges.map_err(|e| Interrupted::waiting(Reason::StoreUnavailable, e))?;
        let since = purges.good.into_iter().filter(|purge| purge.time > began);
        Ok(since.max_by_key(|purge| purge.time).map(|purge| {
            format!(
                "purged by DeletionRequest {} after this Restore started; to restore it, create a \
                 new Restore",
                purge.request
            )
        }))
    }

    /// Reads which PVCs and dumps the job's backup has in the store.
    pub async fn stored_data(&self, job: &Job) -> Result<Vec<CataloguedData>, Interrupted> {
        reader::stored_data(&self.store, job).await
    }

    /// Makes the next write of an object a part of this Restore's entry in the timeline.
    pub fn attribute(&self, job: &Job, key: &ObjectKey) {
        self.cluster.journal.attribute_object(&job.site.name, key, &self.restore);
    }

    pub fn sites(&self) -> Api<Site> {
        Api::all(self.cluster.client.clone())
    }

    pub fn writer<'a>(
        &'a self,
        job: &'a Job,
        kinds: &'a Kinds,
        since: &'a str,
    ) -> ObjectWriter<'a> {
        let (client, restore) = (&self.cluster.client, &self.restore);
        let mut writer = ObjectWriter::new(client, kinds, restore, &job.site.id, since);
        writer.contents = self.contents.clone();
        writer.provider = Some(self.provider(job));
        writer
    }

    pub fn provider<'a>(&'a self, job: &'a Job) -> Provider<'a> {
        let backups = [&job.backup]
            .into_iter()
            .filter(|_| self.rules.has_backup())
            .chain(job.earlier.iter().map(|it| &it.backup));
        let provider =
            self.provider_of(&job.site.id, backups.map(|it| it.location.as_str()).collect());
        Provider { drill: DrillTransform::of(job, &self.uid), ..provider }
    }

    /// `locations` are the archives of the Site's backups, newest first.
    pub fn provider_of<'a>(&'a self, site_id: &'a str, locations: Vec<&'a str>) -> Provider<'a> {
        Provider {
            ctx: &self.cluster,
            store: &self.store,
            movers: self.movers.as_ref(),
            index: &self.volumes,
            owner: Owner::restore(&self.restore, &self.uid),
            site_id,
            options: self.options.clone(),
            data: &self.data,
            locations,
            drill: None,
            fills: Fills::alone(),
            recording: Default::default(),
            entries: OnceCell::new(),
        }
    }

    pub async fn live(&self, job: &Job) -> Result<Option<Site>, Interrupted> {
        Ok(self.sites().get_opt(&job.site.name).await?)
    }

    /// Checks that an existing Site may be restored: its ID and state must allow it, and no other
    /// Restore may be working on it.
    pub async fn check_restorable(&self, job: &Job, live: &Site) -> Result<(), Interrupted> {
        if live.meta().deletion_timestamp.is_some() {
            let why = format!("the previous Site {} is still being deleted", job.name);
            return Err(Interrupted::Waiting(Reason::StillTerminating, why));
        }
        if let Some((reason, why)) = namespaces::refusal(live, job) {
            return Err(Interrupted::failed(job, reason, why));
        }
        let by = live.annotations().get(names::ANNOTATION_RESTORE);
        let record = live.status.as_ref().and_then(|status| status.restore.as_ref());
        let has_stopped = record
            .is_some_and(|it| it.stage == RESTORE_STOPPED || it.restore_ref.name == self.restore);
        // Take over if the other Restore has given up on the Site, has ended or was deleted.
        if let Some(by) = by.filter(|by| **by != self.restore && !has_stopped)
            && self.is_running(by).await?
        {
            let why = format!("the Site is being restored by Restore {by}");
            if !self.rules.has_backup() {
                return Err(Interrupted::Waiting(Reason::RollingBack, why));
            }
            return Err(Interrupted::failed(job, Reason::SiteLives, why));
        }
        Ok(())
    }

    pub async fn is_running(&self, restore: &str) -> Result<bool, Interrupted> {
        let restores: Api<Restore> = Api::all(self.cluster.client.clone());
        let live = restores.get_opt(restore).await?;
        Ok(live.is_some_and(|restore| !restore.has_ended()))
    }
}

/// The maximum number of concurrent requests for the objects of one site.
pub const MAX_IN_FLIGHT: usize = 8;
