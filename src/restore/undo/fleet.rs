//! Reads what all Sites of an undo share, and decides which of them it checks.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, ResourceExt};

use super::namespaces::{Namespaces, State};
use super::observe::{self, Disks};
use super::request::Request;
use super::{failures, notices};
use crate::cluster::objects::gaps::Coverage;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Context, During, Error, find_by_id, list_filter_map, list_where};
use crate::hold::operated::{Described, list_described};
use crate::journal::facts::Version;
use crate::journal::read::{Events, Journal, STALLED, settle};
use crate::kinds::check::is_scratch;
use crate::kinds::{DeletionPolicy, ObjectSelector, Reason, Site, TargetKind, Time};
use crate::restore::archive::plan::is_selected;
use crate::restore::source::selection::{Choice, SourceError, id_failure, store_error};
use crate::store::{CatalogueEntry, Identity, Store};

/// A namespace that takes longer to empty fails its Site, and no longer delays the others.
const EMPTYING_SECONDS: i64 = 300;

/// What the Sites of one undo share.
pub struct Undo<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub source: &'a Request,
    /// When the journal was known to be complete.
    pub now: Time,
    /// Empty for all objects.
    pub include: &'a [ObjectSelector],
    pub exclude: &'a [ObjectSelector],
    pub disks: Disks,
    pub namespaces: Namespaces,
    pub coverage: Arc<Coverage>,
    pub broken_kinds: HashSet<String>,
    /// Those that have `statefulKinds`.
    pub policies: Vec<DeletionPolicy>,
}

pub fn unavailable(error: Error) -> SourceError {
    SourceError::Waiting(Reason::Progressing, error.to_string())
}

pub fn check_period(since: Time, until: Option<Time>) -> Result<(), SourceError> {
    let Some(until) = until.filter(|until| *until < since) else { return Ok(()) };
    Err(SourceError::Refused(
        Reason::NothingToRestore,
        format!("untilTime (--until) {until} is earlier than sinceTime (--since) {since}"),
    ))
}

/// Returns the Sites with these IDs, or all. A single one is found without a list of the fleet.
pub async fn find_sites(ctx: &Context, ids: Option<&[String]>) -> Result<Vec<Site>, SourceError> {
    let api = Api::<Site>::all(ctx.client.clone());
    let Some([id]) = ids else {
        let ids: Option<HashSet<_>> = ids.map(HashSet::from_iter);
        let keep = |mut site: Site| {
            let is_wanted =
                ids.as_ref().map_or(!is_scratch(&site), |ids| ids.contains(&site.spec.id));
            // The managed fields take more memory than the rest of a Site.
            site.metadata.managed_fields = None;
            is_wanted.then_some(site)
        };
        return list_filter_map(&api, "list Sites", keep).await.map_err(unavailable);
    };

    let mut sites = vec![];
    for holder in find_by_id(&ctx.client, id).await.map_err(unavailable)? {
        if holder.kind == TargetKind::Site {
            sites.extend(
                api.get_opt(&holder.name).await.during("read a Site").map_err(unavailable)?,
            );
        }
    }
    sites.retain(|it| it.spec.id == *id);
    Ok(sites)
}

impl<'a> Undo<'a> {
    /// Also returns the Sites that the source asks for.
    pub async fn observe(
        ctx: &'a Context,
        store: &'a Store,
        source: &'a Request,
    ) -> Result<(Self, Vec<Site>), SourceError> {
        check_period(source.since_time, source.until_time)?;

        // In this order, a new namespace does not look lost, and an emptied one is in the journal.
        let sites = find_sites(ctx, source.ids.as_deref()).await?;
        let mut namespaces = Namespaces::read(ctx).await.map_err(unavailable)?;
        for site in &sites {
            namespaces.find_emptied(ctx, site).await.map_err(unavailable)?;
        }
        let undo = Self::for_timeline(ctx, store, source).await?;
        let disks = Disks::read(ctx, source.since_time).await.map_err(unavailable)?;
        Ok((Self { disks, namespaces, ..undo }, sites))
    }

    /// Reads nothing that grows with the fleet. Every namespace counts as lost, so that its deletion
    /// is still listed after an undo.
    pub async fn for_timeline(
        ctx: &'a Context,
        store: &'a Store,
        source: &'a Request,
    ) -> Result<Self, SourceError> {
        if let Err(error) = store.check_available().await.and(store.check_writable()) {
            let why = format!("{error}; `kubectl reprieve bin restore` needs no store");
            return Err(SourceError::Waiting(Reason::StoreUnavailable, why));
        }

        let events = if source.changes { Events::Changes } else { Events::Deletions };
        let Some(coverage) = settle(ctx, store, events).await.map_err(unavailable)? else {
            let why = format!("{STALLED}; see the operator's log");
            return Err(SourceError::Waiting(Reason::StoreUnavailable, why));
        };

        Self::with_coverage(ctx, store, source, coverage).await.map_err(unavailable)
    }

    /// Like [`Self::for_timeline`], but does not wait for the latest events. Returns nothing before the first flush.
    pub async fn as_stored(
        ctx: &'a Context,
        store: &'a Store,
        source: &'a Request,
    ) -> Result<Option<Self>, Error> {
        let Some(coverage) = ctx.journal.stored() else { return Ok(None) };
        Ok(Some(Self::with_coverage(ctx, store, source, Arc::new(coverage)).await?))
    }

    async fn with_coverage(
        ctx: &'a Context,
        store: &'a Store,
        source: &'a Request,
        coverage: Arc<Coverage>,
    ) -> Result<Self, Error> {
        let broken_kinds = observe::broken_kinds(ctx, &coverage).await?;
        let declares = |policy: &DeletionPolicy| !policy.spec.stateful_kinds.is_empty();
        let policies =
            list_where(&Api::all(ctx.client.clone()), "list DeletionPolicies", declares).await?;
        Ok(Self {
            policies,
            ctx,
            store,
            source,
            now: ctx.now(),
            include: &[],
            exclude: &[],
            disks: Disks::default(),
            namespaces: Namespaces::default(),
            coverage,
            broken_kinds,
        })
    }

    /// Returns a copy of [`Self::for_timeline`] that knows the volumes of one Site.
    pub fn with_disks(&self, disks: Disks) -> Self {
        Self {
            disks,
            namespaces: Namespaces::default(),
            coverage: self.coverage.clone(),
            broken_kinds: self.broken_kinds.clone(),
            policies: self.policies.clone(),
            ..*self
        }
    }

    /// Names the unknown IDs, and the kinds that the journal leaves out.
    pub fn limits(&self, sites: &[&Site]) -> Choice {
        let mut choice = Choice::default();
        let known: HashSet<_> = sites.iter().map(|it| &it.spec.id).collect();
        for id in self.source.ids.iter().flatten().filter(|id| !known.contains(id)) {
            let why = "no existing Site has this ID. For a Site that is gone, use source.sites.ids (`kubectl reprieve restore site ID`)";
            choice.failures.push(id_failure("", id, Reason::UnknownId, why.to_owned()));
        }

        let excluded =
            sites.iter().flat_map(|it| self.coverage.excluded_by(&it.spec.policy_ref.name));
        choice.notices.extend(notices::excluded_kinds(excluded));
        choice.notices.extend(notices::unwatchable(&self.coverage.unwatchable));
        choice
    }

    /// Returns the Sites to check, and adds what there is to say about the others.
    pub fn scope(&self, mut sites: Vec<Site>, choice: &mut Choice) -> Vec<Site> {
        if self.source.ids.is_none() {
            let leaving =
                sites.extract_if(.., |site| site.status.iter().any(|it| it.deletion.is_some()));
            choice
                .notices
                .extend(notices::leaving(&Vec::from_iter(leaving.map(|it| it.name_any()))));

            let unrecorded = sites.extract_if(.., |it| {
                !self.has_bin(it) && self.claims_of(it, self.source.since_time).is_empty()
            });
            choice.failures.extend(unrecorded.map(|it| failures::bin_off(&it)));
        }
        let limits = self.limits(&Vec::from_iter(&sites));
        choice.failures.extend(limits.failures);
        choice.notices.extend(limits.notices);
        sites
    }

    pub fn check_emptied(&self, site: &Site) -> Result<(), SourceError> {
        for (name, state) in self.namespaces.lost_by(site) {
            if let State::Emptying(since) = state
                && since >= self.source.since_time
                && self.ctx.now().seconds_since(since) < EMPTYING_SECONDS
            {
                let why = format!("waiting for Kubernetes to empty the deleted namespace {name}");
                return Err(SourceError::Waiting(Reason::StillTerminating, why));
            }
        }
        Ok(())
    }

    /// Returns the journal of the Site, and that of earlier Site objects in other namespaces. One in the same namespaces
    /// was the same tenant, as before a reinstallation.
    pub async fn journals_of(&self, site: &Site) -> Result<(Journal, Journal), SourceError> {
        let identity = Identity::of(site);
        let policy = &site.spec.policy_ref.name;
        let coverage = Some(self.coverage.clone());
        let opened = Journal::open(self.store, &identity, policy, coverage, self.now).await;
        let journal = opened.map_err(|it| store_error(&it))?.with_policies(site.policies(self.now));
        let (mut own, mut foreign) = journal.of_history(site.history()).split_by_uid();
        if foreign.is_empty() {
            return Ok((own, foreign));
        }

        let api = Api::<Namespace>::all(self.ctx.client.clone());
        let mut created = vec![];
        for name in site.namespace_names() {
            let live = api
                .get_metadata_opt(&name)
                .await
                .during("read a namespace")
                .map_err(unavailable)?;
            let time = live.and_then(|it| it.metadata.creation_timestamp.as_ref().map(Time::from));
            created.push(time.unwrap_or(self.now));
        }
        own.inherit(&mut foreign, created.into_iter().max().unwrap_or(self.now).plus_seconds(1));
        Ok((own, foreign))
    }

    /// Reads nothing unless the Site's policy has `statefulKinds`.
    pub async fn described_in(&self, site: &Site) -> Result<Vec<Described>, Error> {
        let Some(policy) =
            self.policies.iter().find(|it| it.name_any() == site.spec.policy_ref.name)
        else {
            return Ok(vec![]);
        };
        let namespaces = site.namespace_names().into_iter().collect();
        Box::pin(list_described(self.ctx, &policy.spec.stateful_kinds, &namespaces)).await
    }

    pub fn records_changes(&self, site: &Site) -> bool {
        self.coverage.changes.since.contains_key(&site.spec.policy_ref.name)
    }

    pub fn has_bin(&self, site: &Site) -> bool {
        self.coverage.policies.contains_key(&site.spec.policy_ref.name)
    }

    /// What was deleted before the Site's journal began, or before it started empty, may have been another tenant's.
    pub fn own_since(site: &Site, journal: &Journal, since: Time) -> Time {
        let created = site.metadata.creation_timestamp.as_ref().map(Time::from);
        let start = journal.inherited_since().or(created);
        start.into_iter().chain(site.history().own_since()).fold(since, Time::max)
    }

    pub fn claims_of(&self, site: &Site, since: Time) -> Vec<Version> {
        let is_own = |it: &&Version| {
            let volume = it.volume.as_ref().and_then(|name| self.disks.volumes.get(name));
            it.seen >= since
                && volume.and_then(|it| it.site_id.as_ref()).is_none_or(|id| *id == site.spec.id)
        };
        let namespaces = site.status.iter().flat_map(|it| &it.namespaces);
        namespaces
            .filter_map(|it| self.disks.claims.get(&it.name))
            .flatten()
            .filter(is_own)
            .cloned()
            .collect()
    }

    pub async fn backups_of(&self, site: &Site) -> Result<Vec<CatalogueEntry>, SourceError> {
        let mut all = self.store.backups_of(&site.spec.id).await.map_err(|it| store_error(&it))?;
        all.retain(|it| it.belongs_to(site));
        Ok(all)
    }

    pub fn is_selected(&self, key: &ObjectKey) -> bool {
        is_selected(self.include, self.exclude, key)
    }

    /// Whether a PVC needs a backup for its data.
    pub fn has_lost_volume(&self, version: &Version) -> bool {
        version
            .volume
            .as_ref()
            .is_some_and(|name| self.disks.volumes.get(name).is_none_or(|it| !it.is_retained))
    }
}
