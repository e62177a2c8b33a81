//! Ends a repair with a backup, because the newest one may have saved the damage.

use kube::{Api, ResourceExt};

use super::attempt::{Attempt, AttemptProgress, Interrupted};
use super::context::RestoreContext;
use super::namespaces::belongs_to;
use crate::cluster::create_if_absent;
use crate::kinds::{Site, check, default_keep_seconds, names};
use crate::restore::action::rules::Sites;
use crate::restore::archive::Plan;
use crate::restore::backups;
use crate::restore::job::{Job, JobScope};
use crate::store::CatalogueEntry;

/// How the closing backup relates to the one that restores use by default.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Closing {
    /// The default backup is from after the accident.
    ReplacesDamage,
    /// It becomes the default unless it lacks something.
    Regular,
    /// The default backup is good, and other parts of the Site may still be damaged.
    Safety,
}

/// The backup that restores would use without a closing one.
#[derive(Clone, Copy)]
enum Newest<'a> {
    None,
    Stored(&'a CatalogueEntry),
    /// It may have read the damage before the repair.
    Running,
}

/// What an attempt has done to a Site.
#[derive(Clone, Copy)]
pub struct Repair {
    is_complete: bool,
    has_reverted: bool,
}

impl Repair {
    /// Returns nothing for an attempt that goes on, or that has failed without overwriting anything.
    pub fn of(attempt: &Attempt, progress: &AttemptProgress) -> Option<Self> {
        let has_reverted = !progress.overwritten.is_empty();

        match attempt {
            Ok(verified) => {
                Some(Self { is_complete: verified.left_out == verified.unchecked, has_reverted })
            }
            Err(Interrupted::Failed(_)) if has_reverted => {
                Some(Self { is_complete: false, has_reverted })
            }
            Err(_) => None,
        }
    }
}

impl RestoreContext {
    /// Starts the backup. The Restore does not wait for it.
    pub async fn back_up_repair(
        &self,
        job: &Job,
        plan: &Plan,
        repair: Repair,
    ) -> Result<(), Interrupted> {
        let is_drill = matches!(job.scope, JobScope::Drill { .. });
        if is_drill
            || self.rules.sites == Sites::Lost && !plan.is_second_try
            || self.store.check_writable().is_err() && !self.spec.r#move
        {
            return Ok(());
        }

        // In this order, a backup that ends meanwhile is not missed.
        let is_running = self.cluster.backups.lock().awaits_default(&job.site.name);
        let default =
            async { self.store.site_catalogue(&job.site.id).await?.default_backup().await };
        let default = default.await.map_err(|error| Interrupted::unreadable(job, &error))?;
        let newest = match (is_running, &default) {
            (true, _) => Newest::Running,
            // The backups of a Site that moves here are in another cluster's store.
            (false, Some(entry)) if !self.spec.r#move => Newest::Stored(entry),
            (false, _) => Newest::None,
        };
        let Some(closing) = self.closing(job, plan, repair, newest) else { return Ok(()) };

        let Some(site) = self.live(job).await? else { return Ok(()) };
        if check::is_scratch(&site) || !self.has_namespaces(&site).await? {
            return Ok(());
        }

        let keep =
            site.spec.backup.as_ref().map_or_else(default_keep_seconds, |it| it.keep_seconds);
        let until = self.cluster.now().plus_seconds(keep);
        let mut backup = backups::new(&site, "after", &self.uid, until, closing == Closing::Safety);
        backup
            .annotations_mut()
            .insert(names::ANNOTATION_AFTER_RESTORE.to_owned(), self.restore.clone());
        if closing == Closing::ReplacesDamage {
            backup.annotations_mut().remove(names::ANNOTATION_REPAIR);
        }
        create_if_absent(&Api::all(self.cluster.client.clone()), &backup).await?;
        Ok(())
    }

    fn closing(
        &self,
        job: &Job,
        plan: &Plan,
        Repair { is_complete, has_reverted }: Repair,
        newest: Newest<'_>,
    ) -> Option<Closing> {
        if !self.rules.has_backup() {
            let is_whole = is_complete
                && self.selection.include.is_empty()
                && self.selection.exclude.is_empty();
            return Some(match newest {
                Newest::Stored(entry) if Some(entry.time) < plan.index.time => Closing::Safety,
                Newest::Stored(_) | Newest::Running if is_whole => Closing::ReplacesDamage,
                _ => Closing::Regular,
            });
        }

        if plan.is_second_try && is_complete {
            return Some(Closing::ReplacesDamage);
        }

        let is_from_default = job.earlier.is_empty()
            && matches!(newest, Newest::Stored(it) if it.location == job.backup.location);
        match is_from_default {
            // The default backup has everything that was only created.
            true => has_reverted.then_some(Closing::Safety),
            // The Restore that supplies the rest needs the same backups as this one.
            false => (is_complete || has_reverted).then_some(Closing::Regular),
        }
    }

    /// A Site that has lost a namespace cannot be backed up.
    async fn has_namespaces(&self, site: &Site) -> Result<bool, Interrupted> {
        let all = self.namespaces(&site.namespace_names()).await?;
        Ok(all.iter().all(|live| {
            live.as_ref().is_some_and(|it| {
                it.metadata.deletion_timestamp.is_none() && belongs_to(it, &site.name_any())
            })
        }))
    }
}
