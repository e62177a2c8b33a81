//! Keeps a Site from getting the backup of another tenant that had its ID.

use super::attempt::Interrupted;
use super::context::RestoreContext;
use super::namespaces::is_in_service;
use crate::cluster::describe;
use crate::kinds::{Reason, Site, Time};
use crate::restore::job::Job;
use crate::restore::source::selection::{SourceError, store_error};
use crate::restore::source::{self, single};
use crate::store::StoreError;
use crate::store::lineage::{Change, Lineage};

/// A restore from a history that has ended.
pub struct Crossing {
    time: Time,
    change: Change,
}

fn unavailable(error: StoreError) -> Interrupted {
    Interrupted::waiting(Reason::StoreUnavailable, error)
}

impl RestoreContext {
    /// Returns why the Site that has the ID, or a new one, must not get the backup from this time.
    fn history_refusal(
        &self,
        lineage: &Lineage,
        time: Time,
        live: Option<&Site>,
        is_adopting: bool,
    ) -> Option<(Reason, String)> {
        if self.include_purged || lineage.current().owns(time) {
            return None;
        }

        let purge = lineage.purge_of(time).filter(|purge| purge.time >= time);
        let tenant = purge.and_then(|purge| purge.details.tenant.as_ref());
        let successor = live.filter(|site| {
            is_adopting
                || is_in_service(site)
                || tenant.is_some_and(|name| *name != site.spec.tenant.name)
        });
        if self.names_request && successor.is_none() {
            return None;
        }

        let end = match purge {
            Some(it) => format!("DeletionRequest {} {} it at {}", it.request, it.verb(), it.time),
            None => "a later Site started without its data".to_owned(),
        };
        let why = format!(
            "the backup from {time} belongs to an earlier Site with this ID, and {end}. It may be \
             another tenant's, so nothing was changed. See docs/reference/recovery.md#reused-ids"
        );
        let has_lived = live.is_some_and(is_in_service);
        Some((if has_lived { Reason::SiteLives } else { Reason::PurgedOnPurpose }, why))
    }

    /// Reads the one backup of a rollback or a restore of a volume, unless it is not the Site's own.
    pub async fn own_backup(&self, from: &source::Facts) -> Result<single::Source, SourceError> {
        let source = single::read(&self.store, from).await?;
        let site = &source.entry.site;

        let live = self.sites().get_opt(&site.name).await;
        let live = live.map_err(|it| SourceError::Waiting(Reason::Progressing, describe(&it)))?;
        // The callers explain a missing Site.
        let Some(live) = live else { return Ok(source) };

        let lineage =
            self.store.lineage(&site.id, Some(&live)).await.map_err(|it| store_error(&it))?;
        match self.history_refusal(&lineage, source.entry.time, Some(&live), false) {
            Some((reason, why)) => Err(SourceError::Refused(reason, why)),
            None => Ok(source),
        }
    }

    /// Fails if the job's backup is not the Site's own, unless the Restore opts in.
    pub async fn check_history(
        &self,
        job: &Job,
        live: Option<&Site>,
    ) -> Result<Option<Crossing>, Interrupted> {
        // An undo has built its archive from the Site's own history.
        if !self.rules.has_backup() {
            return Ok(None);
        }
        let lineage = self.store.lineage(&job.site.id, live).await.map_err(unavailable)?;
        if lineage.is_unbroken() {
            return Ok(None);
        }

        let time = self.backup_time(job).await?;
        // `adopt` names a tenant after its namespace, so two tenants can look the same.
        let unnamed =
            live.filter(|site| site.metadata.name.as_ref() == Some(&site.spec.tenant.name));
        let existing =
            self.namespaces(&unnamed.map(Site::namespace_names).unwrap_or_default()).await?;
        let is_adopting =
            existing.iter().flatten().any(|it| it.metadata.deletion_timestamp.is_none());
        if let Some((reason, why)) = self.history_refusal(&lineage, time, live, is_adopting) {
            return Err(Interrupted::failed(job, reason, why));
        }

        let change = match live.is_some_and(is_in_service) {
            true => Change::Join(time),
            false => Change::Continue(time),
        };
        let crossing = Crossing { time: lineage.next_time(self.cluster.now()), change };
        Ok((!lineage.current().owns(time)).then_some(crossing))
    }

    /// Records that the Site continues the history of its backup. Call it before the first write, so
    /// that a restore which stops halfway can be resumed.
    pub async fn record_crossing(
        &self,
        job: &Job,
        crossing: Option<Crossing>,
    ) -> Result<(), Interrupted> {
        let Some(Crossing { time, change }) =
            crossing.filter(|_| !self.is_dry_run && !self.spec.r#move)
        else {
            return Ok(());
        };

        match self.store.record_history(&job.site.id, &self.uid, time, change).await {
            // A cluster that does not own the store changes no history.
            Err(_) if self.store.check_writable().is_err() => Ok(()),
            recorded => recorded.map_err(unavailable),
        }
    }
}
