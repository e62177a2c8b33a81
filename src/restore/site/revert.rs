//! Overwrites the objects that a Restore with `spec.revert` names, or that an undo changes back. A
//! value is overwritten only while a verified backup contains it.

use std::collections::HashMap;

use kube::{Api, ResourceExt};
use serde_json::Value;

use super::attempt::Interrupted;
use super::changes::{
    Mode, Outcome, is_undone, missing_need, undo_change, unrestorable_need, unswappable_volume,
};
use super::context::{RestoreContext, RollbackPreview};
use super::undo::is_regenerated;
use super::verify::find_existing;
use crate::cluster::create_if_absent;
use crate::cluster::describe;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{Backup, ConditionType, Conditions, Reason, RestoreFailure, Site};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::backups;
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::outcome::is_transient;
use crate::store::{Expected, Identity, OtherCluster};

pub const NO_PVC: &str =
    "a PVC cannot be reverted; to get its data back, use kubectl reprieve rollback";

/// What the Backup that precedes the revert has.
#[derive(Default)]
struct Saved {
    /// The digests of the named objects.
    digests: HashMap<ObjectKey, String>,
    /// The objects whose changes are undone. They keep their routine fields, so those may differ.
    changed: HashMap<ObjectKey, Content>,
}

#[derive(Default)]
pub struct Reverted {
    pub keys: Vec<ObjectKey>,
    pub notices: Vec<RestoreFailure>,
    /// The changes that cannot be undone. They do not stop the others.
    pub refused: Vec<RestoreFailure>,
}

impl RestoreContext {
    /// Whether a revert overwrites this object. Naming its namespace is not enough.
    pub fn reverts(&self, plan: &Plan, key: &ObjectKey) -> bool {
        if self.reverts_only_regenerated() {
            return (self.revert || plan.is_redeployed(key)) && key.is("", "Secret");
        }
        let mut named = self.selection.include.iter();
        self.revert
            && named
                .any(|it| it.selects(&key.group, &key.kind, key.namespace.as_deref(), &key.name))
    }

    /// Whether only the Secrets that were recreated with other values are overwritten.
    pub fn reverts_only_regenerated(&self) -> bool {
        self.options.is_undo || self.replace
    }

    /// Reverts the named objects that differ from the backup, and returns a notice for each.
    pub async fn revert_named(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        site: &Site,
        plan: &Plan,
    ) -> Result<Reverted, Interrupted> {
        if !self.revert && job.overwrites.is_empty() && plan.redeployed.is_empty() {
            return Ok(Reverted::default());
        }
        let swap = &Box::pin(self.preview_swap(writer, job, plan)).await?;
        // Try all objects first, so that one refusal changes none.
        let (tried, missing) = self.overwrite_all(writer, job, plan, swap, None).await?;
        let api: Api<Backup> = Api::all(self.cluster.client.clone());
        let before = backups::of_objects(site, "before", &self.uid, self.created);
        let name = before.name_any();
        let Some(before) = api.get_opt(&name).await? else {
            if !tried.keys.is_empty() {
                // A new cluster takes the store over soon, but a rehearsal never does.
                let stays_unwritable = self.store.is_read_only()
                    || self.store.other_cluster() == OtherCluster::Running;
                if let (Err(error), true) = (self.store.check_writable(), stays_unwritable) {
                    let why = format!(
                        "nothing was overwritten, because it cannot be backed up first: {error}"
                    );
                    return Err(Interrupted::failed(job, Reason::NoSafetyBackup, why));
                }
                create_if_absent(&api, &before).await?;
                return Err(Interrupted::waiting(
                    Reason::BackingUp,
                    format!("waiting for Backup {name}"),
                ));
            }
            if !self.reverts_only_regenerated()
                && missing == 0
                && !self.has_created(writer, plan).await?
            {
                let why = format!(
                    "the named objects match backup {}; choose an earlier one with atTime (see \
                     kubectl reprieve backup ls site/{})",
                    job.backup.name, job.name
                );
                let notices = vec![failure(&job.name, None, Reason::NothingToRestore, why)];
                return Ok(Reverted { notices, ..Reverted::default() });
            }
            return Ok(tried);
        };
        let saved = match self.saved(job, plan, site, &before).await {
            // The deletions of an undo of changes need no safety backup.
            Err(Interrupted::Failed(failures)) if !self.revert && !self.replace => {
                let why = failures.first().map(|it| it.message.clone()).unwrap_or_default();
                let refuse = |key| plan.notice(key, Reason::VerifyFailed, why.clone());
                return Ok(Reverted {
                    refused: job.overwrites.keys().map(refuse).collect(),
                    ..Reverted::default()
                });
            }
            saved => saved?,
        };
        let (reverted, _) = self.overwrite_all(writer, job, plan, swap, Some(&saved)).await?;
        let source = match self.options.is_undo {
            true => "the recycle bin".to_owned(),
            false => format!("backup {}", job.backup.name),
        };
        let why = format!("overwritten from {source}; Backup {name} has the previous version");
        let notices = reverted
            .keys
            .iter()
            .map(|key| plan.notice(key, Reason::Reverted, why.clone()))
            .collect();
        Ok(Reverted { notices, ..reverted })
    }

    /// Whether an earlier attempt has created one of the objects, because it was missing.
    async fn has_created(
        &self,
        writer: &ObjectWriter<'_>,
        plan: &Plan,
    ) -> Result<bool, Interrupted> {
        Ok(find_existing(writer, plan).await?.values().any(|seen| seen.is_ours))
    }

    /// Takes the safety backup, and returns what it has of the objects that an undo overwrites or removes.
    pub(super) async fn saved_contents(
        &self,
        job: &Job,
        plan: &Plan,
        site: &Site,
    ) -> Result<HashMap<ObjectKey, Content>, Interrupted> {
        let api: Api<Backup> = Api::all(self.cluster.client.clone());
        let mut backup = backups::of_objects(site, "before", &self.uid, self.created);
        match api.get_opt(&backup.name_any()).await? {
            Some(live) => backup = live,
            None => _ = create_if_absent(&api, &backup).await?,
        }
        Ok(self.saved(job, plan, site, &backup).await?.changed)
    }

    async fn saved(
        &self,
        job: &Job,
        plan: &Plan,
        site: &Site,
        backup: &Backup,
    ) -> Result<Saved, Interrupted> {
        let (name, status) = (backup.name_any(), backup.status.clone().unwrap_or_default());
        if !backup.has_ended() {
            return Err(Interrupted::waiting(
                Reason::BackingUp,
                format!("waiting for Backup {name}"),
            ));
        }
        // A Backup that an earlier version has started can be partial, and has every object.
        let (true, Some(location)) =
            (backup.is_verified() || backup.is_partial(), &status.location)
        else {
            let why = status.conditions.get(ConditionType::Succeeded).map_or("", |it| &it.message);
            let why = format!("nothing was overwritten, because Backup {name} has failed: {why}");
            return Err(Interrupted::failed(job, Reason::VerifyFailed, why));
        };
        let site = Identity {
            name: site.name_any(),
            uid: site.uid().unwrap_or_default(),
            id: site.spec.id.clone(),
        };
        let unreadable = |error| Interrupted::unreadable(job, &error);
        let reader =
            self.store.read(location, Expected { site, digest: status.digest.clone() }).await;
        let (mut reader, mut saved) = (reader.map_err(unreadable)?, Saved::default());
        while let Some(entry) = reader.next_raw().await.map_err(unreadable)? {
            if job.overwrites.contains_key(&entry.key)
                || job.follow_up.removals.contains_key(&entry.key)
            {
                saved.changed.insert(entry.key.clone(), Content::of(&entry.object()));
            } else if self.reverts(plan, &entry.key) {
                saved.digests.insert(entry.key, entry.digest);
            }
        }
        Ok(saved)
    }

    /// Overwrites the named objects that differ. Without `saved`, it only asks whether the cluster
    /// would accept that. Returns these objects, and the number of missing ones.
    async fn overwrite_all(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        plan: &Plan,
        swap: &RollbackPreview,
        saved: Option<&Saved>,
    ) -> Result<(Reverted, usize), Interrupted> {
        let mut refused = vec![];
        let (mut reader, mut differing, mut missing) = (self.open(job, plan).await?, vec![], 0);
        while let Some(entry) = reader.next().await? {
            self.check_entry(job, plan, &entry)?;
            let key = entry.key.clone();
            let is_relevant =
                self.revert || job.overwrites.contains_key(&key) || self.reverts(plan, &key);
            let Some(item) = plan.archived(&key).filter(|_| is_relevant) else { continue };
            let Ok(kind) = writer.kind(&item.api_version, &key) else { continue };
            let Some(live) = writer.read(kind, &key).await? else {
                missing += 1;
                continue;
            };
            if let Some(planned) = job.overwrites.get(&key) {
                // The swap writes it after the Pods have stopped.
                if planned.is_only_state && swap.contains_key(&key.to_string()) {
                    continue;
                }
                let mut obstacle = unrestorable_need(planned, plan)
                    .or_else(|| unswappable_volume(planned, plan, swap));
                if saved.is_some()
                    && let Some(need) = missing_need(writer, planned, plan).await?
                {
                    obstacle = Some(format!(
                        "not changed back, because it needs {need}, which is missing"
                    ));
                }
                if let Some(why) = obstacle {
                    refused.push(plan.notice(&key, Reason::Conflict, why));
                    continue;
                }

                let desired = DesiredObject::new(item, entry, &plan.name);
                let mode =
                    saved.map_or(Mode::DryRun, |it| Mode::Write(it.changed.get(&key).copied()));
                // An earlier pass may have written this version, and its next change is no repair.
                let writes = saved.is_some() && !is_undone(planned, &desired.entry, &live);
                let write = Box::pin(undo_change(writer, planned, kind, &desired, &live, mode));
                let has_written = |it: &_| writes && matches!(it, &Ok(Outcome::Overwritten));
                match self.cluster.journal.repair(&live, write, has_written).await? {
                    Outcome::Equal => {}
                    Outcome::Overwritten => differing.push(key),
                    Outcome::Refused(why) => refused.push(plan.notice(&key, Reason::Conflict, why)),
                }
                continue;
            }
            if !self.reverts(plan, &key) {
                continue;
            }
            if self.reverts_only_regenerated() && !is_regenerated(&entry, &live)
                || plan.is_equal(&key, live.clone(), false)
            {
                // An earlier attempt has overwritten it, and may have stopped right after that.
                let saved = saved.and_then(|saved| saved.digests.get(&key));
                if saved.is_some_and(|saved| *saved != digest(&live)) && created_by_us(&live, "") {
                    writer.return_fields(kind, &entry, &live).await?;
                    differing.push(key);
                }
                continue;
            }
            let failed =
                |why: String| Interrupted::Failed(vec![plan.notice(&key, Reason::Conflict, why)]);
            if key.is_pvc() {
                return Err(failed(NO_PVC.to_owned()));
            }
            if saved.is_some_and(|saved| saved.digests.get(&key) != Some(&digest(&live))) {
                let why = "not overwritten, because it has changed again since the Site was backed up; \
                     stop whatever changes it, then create a new Restore";
                return Err(failed(why.to_owned()));
            }
            let desired = DesiredObject::new(item, entry, &plan.name);
            let write = Box::pin(writer.overwrite(kind, &desired, &live, saved.is_none()));
            match self
                .cluster
                .journal
                .repair(&live, write, |it| saved.is_some() && it.is_ok())
                .await
            {
                Ok(_) if saved.is_none() => differing.push(key),
                Ok(_) => {
                    writer.return_fields(kind, &desired.entry, &live).await?;
                    differing.push(key);
                }
                Err(error) if is_transient(&error) => {
                    return Err(Interrupted::Waiting(Reason::Progressing, describe(&error)));
                }
                Err(error) => {
                    return Err(failed(format!("cannot be reverted: {}", describe(&error))));
                }
            }
        }
        Ok((Reverted { keys: differing, refused, notices: vec![] }, missing))
    }
}

fn digest(live: &Value) -> String {
    object_digest(&canonical_form(live.clone()))
}
