//! Gets the data of a PVC back from the backup store. A mover fills and checks a new volume, and only
//! then is the PVC created for it. No workload can therefore start on half a volume.

use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use serde_json::{Value, json};

use super::outcome::WriteError;
use super::recorded::{Recorded, Stored};
use super::snapshots::without_source;
use crate::cluster::request_verification;
use crate::data::report::{Cause, Report};
use crate::data::{Direction, Movers, Progress, Transfer, cleanup, dumps, volumes};
use crate::kinds::format::{counted, size};
use crate::kinds::{Consistency, Reason};
use crate::restore::estimate::work_of;
use crate::restore::job::JobScope;
use crate::snapshots::objects::quantity;
use crate::store::{CataloguedData, Mark, Placement, Repository};

/// A mover gets this time, and one second for each unit of work. That is about a hundred times what it
/// usually needs.
const BASE_TIMEOUT_SECONDS: i64 = 3600;

fn waiting(why: impl Into<String>) -> WriteError {
    WriteError::Retry(Reason::FillingVolumes, why.into())
}

/// The data exists, so an empty volume is never the answer.
fn failed(why: &str) -> WriteError {
    WriteError::Failed(
        Reason::DiskMissing,
        format!("the PVC cannot be restored from the backup store: {why}"),
    )
}

impl Recorded<'_> {
    /// Advances the filling of a volume for the PVC `claim`. Once that is done, it makes `body` name the
    /// volume and returns a notice.
    pub async fn fill(
        &self,
        claim: &str,
        stored: &Stored<'_>,
        body: &mut Value,
    ) -> Result<String, WriteError> {
        let movers = self.movers.ok_or_else(|| failed(dumps::NOT_INSTALLED))?;
        let CataloguedData { content, generation, time, consistency, .. } = stored.data;
        let work = work_of(content.bytes, content.files);
        let transfer = Transfer {
            owner: self.owner.clone(),
            subject: claim.to_owned(),
            repository: Repository::new(&self.job.site.id, generation),
            direction: Direction::Restore,
            timeout_seconds: BASE_TIMEOUT_SECONDS.saturating_add_unsigned(work),
            rank: self.fills.rank(content.bytes),
        };
        let volume = match volumes::handed_over(self.ctx, &transfer).await? {
            Some(volume) => volume,
            None => self.advance(movers, &transfer, stored, body).await?,
        };
        self.fills.record(&transfer, work, &Progress::Ended(Report::Done));
        without_source(body);
        body["spec"]["volumeName"] = json!(volume);
        let doubt = match consistency {
            Some(Consistency::Live) => {
                ". The copy was read while the volume was in use, so check its data"
            }
            _ => "",
        };
        Ok(format!(
            "The PVC gets a new volume with {} in {} from the backup store; data written after {time} is not included{doubt}",
            size(content.bytes),
            counted(content.files, "file"),
        ))
    }

    /// Takes the next step, and returns the name of the volume after the last one.
    async fn advance(
        &self,
        movers: &Movers,
        transfer: &Transfer,
        stored: &Stored<'_>,
        body: &Value,
    ) -> Result<String, WriteError> {
        let content = &stored.data.content;
        let placement = self.placement(stored).await?;
        let progress = movers.progress(transfer).await?;
        self.fills.record(transfer, work_of(content.bytes, content.files), &progress);
        let filling =
            format!("filling a volume with {} from the backup store", size(content.bytes));
        let failure = match progress {
            Progress::Queued => return Err(waiting("waiting for a free mover")),
            Progress::Running(None) => return Err(waiting(filling)),
            Progress::Running(Some(problem)) => {
                return Err(waiting(format!("{filling}: {problem}")));
            }
            Progress::Turn => {
                if let Some(why) = self.class_problem(body).await? {
                    movers.withdraw(transfer).await;
                    return Err(failed(&why));
                }
                let requested = &body["spec"]["resources"]["requests"]["storage"];
                let bytes = |size: &Value| size.as_str().and_then(quantity);
                let size = if bytes(stored.capacity) > bytes(requested) {
                    stored.capacity
                } else {
                    requested
                };
                volumes::provide_empty(self.ctx, transfer, body, size).await?;
                let mut args = vec!["restore".to_owned(), content.id.clone()];
                args.extend(content.inventory.iter().map(|digest| format!("--inventory={digest}")));
                match movers.start(transfer, &args, &placement, false).await? {
                    Ok(()) => return Err(waiting(filling)),
                    Err(failure) => failure,
                }
            }
            Progress::Ended(Report::Failed(failure)) => failure,
            Progress::Ended(_) => {
                let is_drill = matches!(self.job.scope, JobScope::Drill { .. });
                let volume = volumes::hand_over(self.ctx, transfer, body, is_drill).await?;
                let volume = volume.ok_or_else(|| {
                    failed("its new volume was deleted or taken; create a new Restore")
                })?;
                // The mover's PVC stays until the Restore ends, because it leads to the volume.
                let _ = cleanup::release(self.ctx, transfer, false).await;
                return Ok(volume);
            }
        };
        movers.withdraw(transfer).await;
        if failure.cause != Cause::Damage {
            return Err(failed(&failure.message));
        }
        // A cluster that does not own the store cannot mark it.
        let _ = self.store.mark_generation(&transfer.repository, Mark::Damaged).await;
        request_verification(&self.ctx.client, &self.job.backup.name).await;
        Err(failed(&format!("{}; try an older backup with --at", failure.message)))
    }

    async fn class_problem(&self, claim: &Value) -> Result<Option<String>, WriteError> {
        // A PVC that names no class gets the default one.
        let Some(class) = claim["spec"]["storageClassName"].as_str() else { return Ok(None) };
        let classes: Api<StorageClass> = Api::all(self.ctx.client.clone());
        let exists = !class.is_empty() && classes.get_opt(class).await?.is_some();
        Ok((!exists).then(|| {
            format!("this cluster has no StorageClass {class:?}; to use another class, add --storage-class={class}=NEW")
        }))
    }

    /// Places the mover as the PVC's Pod was, so that a class with `WaitForFirstConsumer` provisions the
    /// volume where that Pod can run. The later PVCs of one Pod wait for the first, and follow it.
    async fn placement(&self, stored: &Stored<'_>) -> Result<Placement, WriteError> {
        let mut placement = stored.data.placement.clone();
        let Some(first) = placement.beside.as_deref().map(|first| self.restored_name(first)) else {
            return Ok(placement);
        };
        match volumes::claim_and_volume(self.ctx, &first).await? {
            (None, _) if self.fills.may_follow(&first) => {
                return Err(waiting(format!("waiting for PVC {first}, which the same Pod uses")));
            }
            (_, Some(volume)) if volume["spec"]["nodeAffinity"]["required"].is_object() => {
                placement.node_affinity = volume["spec"]["nodeAffinity"]["required"].clone();
            }
            _ => {}
        }
        Ok(placement)
    }
}
