//! Saves the volumes that are newer than the backup, before a third-party controller gets them together with
//! older objects. A database operator would otherwise rewind them to match its restored status.

use std::collections::HashMap;

use kube::ResourceExt;

use super::attempt::{Interrupted, Seen};
use super::context::RestoreContext;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::listed;
use crate::kinds::{ClaimResult, Reason, RestoreFailure, names};
use crate::restore::archive::Plan;
use crate::restore::backups::{self, SAFETY_SECONDS};
use crate::restore::job::{Job, failure};
use crate::restore::objects::volumes::wanted;
use crate::restore::volume::decide::choose;
use crate::restore::volume::facts::{Safety, Stop};

impl RestoreContext {
    /// Returns the existing PVCs that must be saved, each with its method and whether it is bound. `seen` has
    /// the objects that existed before this attempt.
    pub async fn unsaved_claims(
        &self,
        job: &Job,
        plan: &Plan,
        seen: Option<&HashMap<ObjectKey, Seen>>,
    ) -> Result<Vec<(String, Safety, bool)>, Interrupted> {
        let (mut all, provider) = (vec![], self.provider(job));
        for (key, used) in plan.index.claims.iter().filter(|_| provider.drill.is_none()) {
            let Some(controller) = &used.controller else { continue };
            let is_created = plan.item(controller).is_some()
                && seen.is_none_or(|seen| !seen.contains_key(controller));
            if !is_created && plan.item(key).is_none() {
                continue;
            }
            let Some(live) = self.read_claim(&key.claim_name()).await? else { continue };
            let restored = ClaimResult::recorded_on(&live).filter(|(by, _)| *by == self.uid);
            if !is_created && restored.is_none() {
                continue;
            }
            let is_bound = live["status"]["phase"] == "Bound";
            match choose(&provider.observe_existing(wanted(plan, key), Some(&live)).await?) {
                // The decision sees a volume only once it is bound.
                Ok(_)
                    if !is_bound
                        && restored.is_some_and(|(_, it)| it.newer)
                        && !self.options.skips_safety =>
                {
                    all.push((key.claim_name(), Safety::Snapshot, false));
                }
                Ok(chosen) => {
                    all.extend(chosen.safety.map(|safety| (key.claim_name(), safety, is_bound)))
                }
                Err(Stop::Failed(reason, why)) => {
                    return Err(Interrupted::Failed(vec![plan.notice(key, reason, why)]));
                }
                Err(wait) => return Err(wait.into()),
            }
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(all)
    }

    /// Returns once those PVCs are in a verified Backup, with a notice that names it.
    pub async fn save_newer_volumes(
        &self,
        job: &Job,
        plan: &Plan,
        seen: Option<&HashMap<ObjectKey, Seen>>,
    ) -> Result<Option<RestoreFailure>, Interrupted> {
        let unsaved = self.unsaved_claims(job, plan, seen).await?;
        if unsaved.is_empty() {
            return Ok(None);
        }
        if let Some((claim, ..)) = unsaved.iter().find(|(.., is_bound)| !is_bound) {
            let why = format!("PVC {claim} is not bound yet, so it cannot be saved");
            return Err(Interrupted::Waiting(Reason::WaitingForSnapshots, why));
        }
        let claims: Vec<String> = unsaved.iter().map(|(claim, ..)| claim.clone()).collect();
        let site = self
            .live(job)
            .await?
            .ok_or_else(|| Interrupted::waiting(Reason::Progressing, "the Site was deleted"))?;
        // Several Apps of one Site can be restored at once.
        let id = digest_of(format!("{}/{}", self.uid, job.name).as_bytes());
        let new = backups::new(
            &site,
            "volumes",
            &id["sha256:".len()..],
            self.created.plus_seconds(SAFETY_SECONDS),
            true,
        );
        let name = new.name_any();
        let method = if unsaved.iter().any(|it| it.1 == Safety::Copy) {
            Safety::Copy
        } else {
            Safety::Snapshot
        };
        let status = match backups::save_volumes(&self.cluster.client, new, &claims, method).await {
            Err(Stop::Failed(reason, why)) => return Err(Interrupted::failed(job, reason, why)),
            saved => saved?.status.unwrap_or_default(),
        };

        // The Backup object may be deleted long before its data.
        let entry = self.store.entry_of(status.location.as_deref().unwrap_or_default()).await;
        let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
        let command = entry.as_ref().map(|it| it.rollback(claims.clone()));
        let why = format!(
            "the volumes of PVC {} may be newer than the restored objects, and their controller may overwrite \
             that data. Backup {name} has them as they were{}",
            listed(&claims, 5),
            if command.is_some() { ". To go back to it, run" } else { "" }
        );
        let backup = format!("{} Backup {name}", names::API_VERSION);
        Ok(Some(failure(&job.name, Some(backup), Reason::VolumeNewer, why).with_command(command)))
    }
}
