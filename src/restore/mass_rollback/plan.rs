//! Builds and plans the rollback of one Site.

use serde_json::json;

use super::decide::{self, Claim};
use crate::kinds::{
    ConditionType, Conditions, Reason, Restore, RestoreFailure, RollbackClaim, RollbackStatus,
    names,
};
use crate::restore::consent::Writes;
use crate::restore::job::Job;
use crate::restore::plan::reads::Answer;
use crate::restore::rollback::first_status;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;
use crate::restore::source::usable::is_usable;
use crate::store::CatalogueEntry;

pub enum Planned {
    /// Holds the notices too.
    Due(Box<RollbackStatus>, Vec<RestoreFailure>),
    /// The Site needs no rollback, because an earlier one has made these writes.
    Made(Writes),
}

impl RestoreContext {
    async fn chosen_entry(&self, job: &Job) -> Answer<CatalogueEntry> {
        let entry = self.store.entry_of(&job.backup.location).await;
        let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
        let why = format!("backup {} has expired", job.backup.name);
        entry.ok_or_else(|| Interrupted::failed(job, Reason::BackupNotFound, why))
    }

    /// Returns nothing for the way back of a Site that the earlier rollback has left alone.
    pub(super) async fn rollback_of_site(&self, job: &Job) -> Answer<Option<Restore>> {
        let own = self.spec.rollback.clone().unwrap_or_default();
        let (claims, at) = match &own.undo {
            Some(earlier) => match self.kept_volumes(job, earlier).await? {
                Some(kept) => (kept, None),
                None => return Ok(None),
            },
            None => (own.claims, Some(self.chosen_entry(job).await?.time)),
        };

        let owner = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "name": self.restore, "uid": self.uid });
        let rollback = json!({
            "metadata": {
                "name": self.rollback_name(job, 0),
                "ownerReferences": [owner],
                "labels": { (names::LABEL_ROLLBACK_OF): job.name },
            },
            "spec": {
                "source": { "sites": { "ids": [job.site.id], "atTime": at } },
                "rollback": { "claims": claims, "prepareOnly": true },
                "data": self.spec.data,
                "acceptDataLoss": self.accept_data_loss,
                "includePurged": self.include_purged,
            },
        });
        Ok(Some(serde_json::from_value(rollback).expect("a valid Restore")))
    }

    pub async fn plan_rollback(&self, job: &Job) -> Answer<Planned> {
        let Some(rollback) = self.rollback_of_site(job).await? else {
            return Ok(Planned::Made(Writes::default()));
        };
        let claims = rollback.spec.rollback.clone().unwrap_or_default().claims.into_iter();
        if self.is_way_back() && self.has_volumes(claims.clone()).await? {
            return Ok(Planned::Made(decide::bindings(
                &job.name,
                claims.map(|it| (it.claim, it.volume)),
            )));
        }
        let refused = |why: &str| Interrupted::failed(job, Reason::RollbackRefused, why);

        let status = Box::pin(first_status(self, rollback)).await?;
        let Some(plan) = status.rollback else {
            let condition = status.conditions.get(ConditionType::Succeeded);
            return Err(refused(condition.map_or("", |it| &it.message)));
        };
        let entry = self.chosen_entry(job).await?;
        if !is_usable(&entry, &self.spec) {
            let why =
                format!("backup {} is partial, and no earlier one has all its PVCs", entry.backup);
            return Err(refused(&why));
        }

        Ok(match self.is_rolled_back(job, &plan).await? {
            true => Planned::Made(self.writes_of(&plan)),
            false => Planned::Due(Box::new(plan), status.notices),
        })
    }

    fn is_way_back(&self) -> bool {
        self.spec.rollback.as_ref().is_some_and(|it| it.undo.is_some())
    }

    pub fn writes_of(&self, plan: &RollbackStatus) -> Writes {
        match self.is_way_back() {
            true => decide::bindings(
                &plan.site,
                plan.volumes.iter().map(|it| (it.claim.clone(), it.volume.clone())),
            ),
            false => decide::writes(plan),
        }
    }

    async fn has_volumes(&self, claims: impl Iterator<Item = RollbackClaim>) -> Answer<bool> {
        for RollbackClaim { claim, volume } in claims {
            let live = self.read_claim(&claim).await?.unwrap_or_default();
            if !decide::has_volume(&live, &volume.unwrap_or_default()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn is_rolled_back(&self, job: &Job, plan: &RollbackStatus) -> Answer<bool> {
        let entry = self.chosen_entry(job).await?;
        let mut claims = vec![];
        for planned in &plan.volumes {
            let live = self.read_claim(&planned.claim).await?.unwrap_or_default();
            claims.push(Claim {
                planned,
                live,
                copied: entry.copy_of(&planned.claim).map(|it| it.time),
            });
        }
        Ok(decide::is_done(&claims, self.options.at.unwrap_or(entry.time)))
    }

    /// Says why a Site needs no rollback.
    pub fn needs_no_rollback(&self) -> String {
        match self.spec.rollback.as_ref().and_then(|it| it.undo.as_ref()) {
            Some(earlier) => {
                format!("stays as it is, because it has the volumes from before {earlier}")
            }
            None => {
                "stays as it is; rolled back already. For new damage, give a later --at".to_owned()
            }
        }
    }
}
