//! Reads what the plan of a Site starts from, for a dry run and for every attempt of a run.

use std::collections::{BTreeSet, HashMap};

use kube::{Api, ResourceExt};

use super::live::Live;
use super::reads::{Answer, Observed};
use super::swap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::{Backup, Reason, Restore, Site, names};
use crate::restore::action::rules::Differing;
use crate::restore::archive::Plan;
use crate::restore::backups;
use crate::restore::job::{Job, JobScope};
use crate::restore::site::attempt::{Interrupted, Saved, Seen};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::{self, NamespaceState, NamespaceStates};
use crate::restore::site::redeployed::outdated_history;
use crate::restore::site::verify::find_existing;
use crate::store::{ArchiveReader, Expected, Identity, OtherCluster};

impl RestoreContext {
    /// Finds the namespaces that an existing Site has lost, and says so in `plan`.
    pub async fn locate(&self, job: &Job, site: &Site, plan: &mut Plan) -> Answer<NamespaceStates> {
        // A plan for single objects does not contain their namespaces.
        let all = if self.is_partial() { site.namespace_names() } else { plan.namespaces() };
        let mut states = self.namespace_states(site, &all).await?;
        let used = namespaces::used_by(plan);
        states.retain(|name, state| *state == NamespaceState::Present || used.contains(name));

        if let Some(before) = namespaces::namespaces_before(site) {
            plan.surviving_namespaces = Some(namespaces::surviving(&states));
            plan.is_site_new = before.is_empty();
            plan.recorded_namespaces = before;
            self.add_newer_apps(job, site, plan).await?;
        }
        Ok(states)
    }

    pub fn safety_backup(&self, site: &Site) -> Backup {
        backups::of_objects(site, "before", &self.uid, self.created)
    }

    /// Returns nothing if that Backup has failed. One that lacks the files of a PVC still has every object.
    pub async fn open_safety_backup(
        &self,
        job: &Job,
        site: &Site,
        backup: &Backup,
    ) -> Answer<Option<ArchiveReader>> {
        let status = backup.status.clone().unwrap_or_default();
        let Some(location) =
            status.location.filter(|_| backup.is_verified() || backup.is_partial())
        else {
            return Ok(None);
        };

        let expected = Expected { site: Identity::of(site), digest: status.digest };
        let reader = self.store.read(&location, expected).await;
        reader.map(Some).map_err(|error| Interrupted::unreadable(job, &error))
    }
}

impl Live<'_> {
    /// Returns the facts about a Site that was just created, so that none of its objects exists.
    pub fn observe_new(&self) -> Observed {
        let Self { context, job, site, .. } = *self;
        let hooks = site.filter(|_| job.is_site()).into_iter().flat_map(|it| context.hooks_of(it));
        let key = |name: &str| ObjectKey::new("", "Hook", None, &format!("{}/{name}", job.name));

        Observed {
            hooks: hooks.map(|it| key(&it.name)).collect(),
            is_reviewed: context.is_dry_run || context.confirmed.is_some(),
            ..Observed::default()
        }
    }

    /// `swaps` are the rollbacks that have ended.
    pub async fn observe(&self, states: &NamespaceStates, swaps: &[Restore]) -> Answer<Observed> {
        let Self { context, writer, job, plan, .. } = *self;
        let seen = find_existing(writer, plan).await?;
        if matches!(job.scope, JobScope::Drill { .. }) {
            return Ok(Observed { seen, ..Observed::default() });
        }

        let missing_claims = context.missing_claims(plan).await?;
        let mut observed = Observed { missing_claims, ..self.observe_new() };
        let Some(site) = self.site.filter(|_| job.is_site()) else {
            return Ok(Observed { seen, ..observed });
        };

        let terminating =
            states.iter().filter(|(_, it)| matches!(it, NamespaceState::Terminating(_)));
        observed.terminating = terminating.map(|(name, _)| name.clone()).collect();
        observed.kept_apps = self.kept_apps(&observed.terminating).await?;
        observed.saved = Box::pin(self.saved(site, &seen)).await?;
        observed.deleters = Box::pin(context.deleters(plan)).await?;
        observed.outdated = outdated_history(&context.cluster, plan, &seen).await?;
        if plan.surviving_namespaces.is_some() {
            observed.purged = context.purged_apps(plan, &seen).await?;
        }
        observed.swap = Box::pin(swap::plan(self, &seen, swaps)).await?;
        let missing = self.missing_with_data(&seen);
        let others = Box::pin(self.other_claims(&missing, &seen)).await?;
        // A rollback returns the state of its own PVCs.
        let mut created = missing.clone();
        created.retain(|key| !observed.swap.claims.contains_key(key));
        observed.state = Box::pin(self.state_of(site, (&created, &others), &seen)).await?;
        let unlisted =
            observed.state.iter().filter(|(key, it)| it.object.is_ok() && plan.item(key).is_none());
        observed.swap.state.extend(unlisted.map(|it| it.0.clone()));
        let has_neighbour = |key: &ObjectKey| others.iter().any(|it| it.namespace == key.namespace);
        observed.beside_others = missing.into_iter().filter(has_neighbour).collect();

        Ok(Observed { seen, ..observed })
    }

    async fn kept_apps(&self, terminating: &BTreeSet<String>) -> Answer<Vec<ObjectKey>> {
        if terminating.is_empty() {
            return Ok(vec![]);
        }

        let kind = api_kind(names::API_VERSION, "App", "apps", true);
        let apps = in_namespaces(self.writer.client, &kind, terminating, |it| ObjectKey::of(&it));
        Ok(apps.await?.into_iter().flatten().filter(|it| self.plan.item(it).is_none()).collect())
    }

    /// Waits for the safety backup, if an earlier attempt has started it, and reads it.
    async fn saved(&self, site: &Site, seen: &HashMap<ObjectKey, Seen>) -> Answer<Option<Saved>> {
        let Self { context, job, .. } = *self;
        let RestoreContext { cluster, store, rules, .. } = context;
        let removals = &job.follow_up.removals;
        if removals.is_empty() && (seen.is_empty() || rules.differing == Differing::Keep) {
            return Ok(None);
        }

        let api: Api<Backup> = Api::all(cluster.client.clone());
        let new = context.safety_backup(site);
        let name = new.name_any();
        let Some(live) = api.get_opt(&name).await? else {
            // A new cluster takes the store over soon, but a rehearsal never does.
            let stays_unwritable =
                store.is_read_only() || store.other_cluster() == OtherCluster::Running;
            let error = store.check_writable().err().filter(|_| stays_unwritable);
            let refusal = |error| {
                Err((Reason::NoSafetyBackup, format!("it cannot be backed up first: {error}")))
            };
            return Ok(error.map(refusal));
        };
        let backup = backups::await_end(&api, &new, Some(live)).await?;

        let Some(mut reader) = context.open_safety_backup(job, site, &backup).await? else {
            let why = backups::cause(&backup);
            return Ok(Some(Err((
                Reason::VerifyFailed,
                format!("Backup {name} has failed: {why}"),
            ))));
        };

        let unreadable = |error| Interrupted::unreadable(job, &error);

        let mut saved = HashMap::new();
        while let Some(entry) = reader.next_raw().await.map_err(unreadable)? {
            if seen.contains_key(&entry.key) || removals.contains_key(&entry.key) {
                saved.insert(entry.key.clone(), Content::of(&entry.object()));
            }
        }
        Ok(Some(Ok(saved)))
    }
}
