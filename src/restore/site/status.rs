//! Sets and removes the restore annotation, which pauses the other controllers for a Site, and
//! reports the restore's progress in the Site's status.

use std::fmt::Debug;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::attempt::{Attempt, Interrupted, Prepared};
use super::context::RestoreContext;
use super::namespaces;
use super::stage::SiteStage;
use crate::cluster::client::request::send;
use crate::cluster::{
    EventRecord, ObjectVersion, Result, api_server_time, clock_skew, describe, patch_if_unchanged,
    patch_status_if_unchanged, request_verification,
};
use crate::kinds::{
    Command, ConditionStatus, ConditionType, Conditions, PlanBackup, RESTORE_STOPPED, Reason,
    RestoreFailure, Site, SiteHistory, SiteRestore, SiteState, Time, VerifiedSite, names,
};
use crate::restore::action::rules::Sites;
use crate::restore::archive::index::Index;
use crate::restore::estimate::SiteEstimate;
use crate::restore::job::{Job, JobScope};
use crate::store::{Restored, ledger};

/// Builds the full status of a new Site. It matches what the Site controller would compute, which
/// saves that controller a write.
fn initial_status(restore: Value, now: Time) -> Value {
    // Null removes a field in a patch, but is not valid in the typed object.
    let mut record = restore.clone();
    if let Some(fields) = record.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    let message = serde_json::from_value::<SiteRestore>(record);
    let message = message.map_or_else(|error| error.to_string(), |record| record.in_words());
    let mut conditions = vec![];
    let (ready, why) = (ConditionType::Ready, Reason::Restoring);
    conditions.set(ready, ConditionStatus::False, why, message, Some(1), now);
    json!({
        "restore": restore, "conditions": conditions, "observedGeneration": 1,
        "state": SiteState::Restoring,
    })
}

fn estimate_fields(estimate: &SiteEstimate) -> [(&'static str, Value); 4] {
    [
        ("estimatedCompletionTime", json!(estimate.eta.expected)),
        ("noLaterThanTime", json!(estimate.eta.no_later)),
        ("estimateBasis", json!(estimate.basis)),
        ("stages", json!(estimate.stages)),
    ]
}

impl RestoreContext {
    /// Annotates an existing Site, unless this Restore already has. `status.restore.before` is
    /// written first, because the annotation alone would mean that the whole Site was lost.
    pub async fn mark(&self, live: &Site, job: &Job, total: i64) -> Result<()> {
        if live.annotations().get(names::ANNOTATION_RESTORE) == Some(&self.restore) {
            return Ok(());
        }
        let mut restore = self.queued_status(job, total, None);
        restore["before"] = json!(namespaces::namespaces_before(live));
        let precondition = ObjectVersion::of(live);
        let operation = format!("mark Site {} as being restored", precondition.name);
        let status = json!({ "restore": restore });
        let record =
            patch_status_if_unchanged(&self.sites(), &precondition, status, operation).await?;
        let mark = json!({ (names::ANNOTATION_RESTORE): self.restore });
        let patch = json!({ "metadata": { "annotations": mark } });
        patch_if_unchanged(&self.sites(), &ObjectVersion::of(&record), patch).await.map(|_| ())
    }

    /// Builds `status.restore` for a queued Site.
    fn queued_status(&self, job: &Job, total: i64, place: Option<(i64, i64)>) -> Value {
        let (place, places) = place.unzip();
        json!({
            "restoreRef": { "name": self.restore }, "backup": job.backup.name,
            "stage": SiteStage::Queued.as_str(),
            "objectsDone": 0, "objectsTotal": total, "message": null, "place": place, "places": places,
            "estimatedCompletionTime": null, "noLaterThanTime": null, "estimateBasis": null, "stages": null,
        })
    }

    /// Writes the queue position to the Site. A Site that was just created gets its full status.
    pub async fn write_queue_position(
        &self,
        job: &Job,
        prepared: &Prepared,
        estimate: Option<SiteEstimate>,
    ) -> kube::Result<()> {
        // In all other restores, the Site stays in service.
        if !self.marks(job) {
            return Ok(());
        }
        let mut restore = self.queued_status(job, prepared.total, prepared.place);
        for (field, value) in estimate.iter().flat_map(estimate_fields) {
            restore[field] = value;
        }
        let status = match prepared.fresh {
            true => initial_status(restore, self.cluster.now()),
            false => json!({ "restore": restore }),
        };
        patch_status(&self.sites(), &job.name, json!({}), status).await
    }

    /// Reports the start of a rollback on its Site, from which the tenant is notified. The record of a stopped restore stays.
    pub async fn announce(&self, job: &Job, live: &Site) -> kube::Result<()> {
        if namespaces::is_marked(live) {
            return Ok(());
        }

        let mut restore = self.queued_status(job, 1, None);
        restore["stage"] = json!(SiteStage::Creating.as_str());
        restore["before"] = json!(namespaces::namespaces_before(live));
        write_status(&self.sites(), live, json!({ "restore": restore })).await
    }

    /// Reports that a rollback has replaced this number of PVCs.
    pub async fn announce_end(&self, job: &Job, objects: i64) -> kube::Result<()> {
        let Some(live) = site_of_restore(&self.sites(), &job.name, &self.restore).await? else {
            return Ok(());
        };
        let last = json!({
            "restoreRef": { "name": self.restore }, "restoreUid": self.uid,
            "objects": objects, "leftOut": null, "verifiedTime": self.cluster.now(),
        });
        write_status(&self.sites(), &live, json!({ "restore": null, "lastRestore": last })).await
    }

    /// Writes the current stage to the Site. This is informational, so a failure is only logged.
    /// Only fields inside `status.restore` are patched, because the Site may already have been
    /// released.
    pub async fn write_stage(&self, job: &Job, stage: SiteStage, done: i64) {
        self.patch_progress(job, &[("stage", json!(stage.as_str())), ("objectsDone", json!(done))])
            .await;
    }

    /// Writes the estimate to the Site, in the same way as [`RestoreContext::write_stage`].
    pub async fn write_estimate(&self, job: &Job, estimate: SiteEstimate) {
        self.patch_progress(job, &estimate_fields(&estimate)).await;
    }

    async fn patch_progress(&self, job: &Job, values: &[(&str, Value)]) {
        if !self.marks(job)
            && !self.turns.tenant(&job.name).is_some_and(|_| job.scope == JobScope::Rollback)
        {
            return;
        }
        // This patch deliberately fails if `status.restore` has been removed.
        let set = |(field, value): &(&str, Value)| json!({ "op": "add", "path": format!("/status/restore/{field}"), "value": value });
        let patch = Value::from_iter(values.iter().map(set));
        let path = format!("{}/{}/status", Site::url_path(&(), None), job.name);
        let (request, type_) = (http::Request::patch(path), "application/json-patch+json");
        let sent = send::<Value>(&self.cluster.client, request, type_, patch.to_string()).await;
        if let Err(error) = sent {
            tracing::debug!(site = job.name, %error, "cannot write the restore progress to the Site");
        }
    }

    /// Emits events on a restored Site for its missing volumes and objects, because the Restore's
    /// status lists only the first 100.
    pub async fn record_missing_events(
        &self,
        job: &Job,
        verified: &VerifiedSite,
        notices: &[RestoreFailure],
        refused: &[RestoreFailure],
    ) {
        let volumes = notices.iter().filter(|notice| notice.reason == Reason::DiskMissing.as_str());
        let volumes: Vec<&RestoreFailure> = volumes.collect();
        self.record_missing_event(job, verified, Reason::DiskMissing, "volumes", &volumes).await;
        let refused = Vec::from_iter(refused.iter().filter(|it| !it.asks_for_a_check()));
        self.record_missing_event(job, verified, Reason::PartiallyFailed, "objects", &refused)
            .await;
    }

    async fn record_missing_event(
        &self,
        job: &Job,
        verified: &VerifiedSite,
        reason: Reason,
        what: &str,
        lost: &[&RestoreFailure],
    ) {
        if lost.is_empty() || !job.is_site() {
            return;
        }
        let details = |of: &&RestoreFailure| {
            format!("{}: {}", of.object.as_deref().unwrap_or_default(), of.in_words())
        };
        let details: Vec<String> = lost.iter().map(details).collect();
        let site = ObjectReference {
            api_version: Some(names::API_VERSION.to_owned()),
            kind: Some("Site".to_owned()),
            name: Some(job.name.clone()),
            uid: Some(verified.uid.clone()),
            ..ObjectReference::default()
        };
        let text = format!("restored without {} of its {what}: {}", lost.len(), details.join("; "));
        self.cluster.record_event_of(&site, &EventRecord::warning(reason, text)).await;
    }

    /// Records in the ledger that a purged Site was restored. Otherwise a restore of the whole
    /// store would skip it until it has a new backup.
    ///
    /// Returns the Site's history, if its ID has had several.
    async fn record_in_ledger(&self, job: &Job) -> Option<SiteHistory> {
        if !self.marks(job) || !self.rules.has_backup() || self.spec.r#move {
            return None;
        }
        let lineage = self.store.lineage(&job.site.id, None).await.ok();
        let is_of_purged =
            lineage.as_ref().map_or(self.include_purged || self.names_request, |lineage| {
                let history = lineage.current();
                lineage.purges.iter().any(|it| it.uid == job.site.uid || history.owns(it.time))
            });
        if is_of_purged {
            self.record_restored(job).await;
        }
        lineage.filter(|it| !it.is_unbroken()).map(|it| it.current())
    }

    async fn record_restored(&self, job: &Job) {
        // Use the API server's time if the clocks differ, because a future timestamp would override
        // every purge until then. An unreadable clock is reported elsewhere.
        let now = self.cluster.now();
        let api_server = api_server_time(&self.cluster.client).await;
        let corrected = api_server.ok().filter(|time| clock_skew(now, *time).is_some());
        let restored = Restored {
            format: ledger::FORMAT.to_owned(),
            id: job.site.id.clone(),
            time: corrected.unwrap_or(now),
            restore: self.restore.clone(),
            restore_uid: self.uid.clone(),
        };
        if let Err(error) = self.store.record_restored(&restored).await {
            tracing::warn!(site = job.name, %error, "cannot record the restore in the ledger, which still lists the site as purged");
        }
    }

    /// Writes the outcome of an attempt to the Site. A site counts as finished only after this
    /// write, so that a crash before it causes a retry.
    ///
    /// `index` is the index of the archive, if it was read.
    pub async fn settle(
        &self,
        job: &Job,
        mut attempt: Attempt,
        objects: (i64, i64),
        index: Option<&Index>,
    ) -> Attempt {
        let written = match &mut attempt {
            Err(Interrupted::Waiting(..)) => return attempt,
            Ok(verified) => {
                let history = self.record_in_ledger(job).await;
                self.release(job, verified, index, history).await
            }
            Err(Interrupted::Failed(failures)) => {
                if failures.iter().any(|it| it.reason == Reason::ArchiveInvalid.as_str()) {
                    request_verification(&self.cluster.client, &job.backup.name).await;
                }
                self.give_up(job, failures, objects).await
            }
        };
        written.map_err(not_released).and(attempt)
    }

    /// Releases a verified Site to its controller, with its current namespaces. The same write
    /// records that this Restore verified it, so that the result survives a crash.
    async fn release(
        &self,
        job: &Job,
        verified: &VerifiedSite,
        index: Option<&Index>,
        history: Option<SiteHistory>,
    ) -> kube::Result<()> {
        match &job.scope {
            JobScope::Site => {}
            JobScope::App(app) => return self.release_app(app, &verified.uid).await,
            JobScope::Drill { .. } | JobScope::Rollback => return Ok(()),
        }
        if let Some(live) = site_of_restore(&self.sites(), &job.name, &self.restore).await?
            && live.uid().as_ref() == Some(&verified.uid)
        {
            let namespaces = namespaces::namespaces_after(&live, &verified.namespaces);
            // Record the oldest backup that was used, because a later Restore may still need it.
            let oldest =
                index.and_then(|index| index.earlier.last()).map_or(&job.backup, |it| &it.backup);
            let last = json!({
                "backup": PlanBackup { keep_until_time: None, ..oldest.clone() },
                "restoreRef": { "name": self.restore }, "restoreUid": self.uid,
                "objects": verified.objects, "leftOut": verified.left_out, "unchecked": verified.unchecked,
                "verifiedTime": self.cluster.now(),
            });
            let mut status = json!({ "namespaces": namespaces, "restore": null, "lastRestore": last, "missingVolumes": null });
            if let Some(history) = history {
                status["history"] = json!(history);
            }
            // The archive of an undo is no backup, and has only a part of the Site.
            let index = index.filter(|_| self.rules.has_backup());
            if let Some(before) = live.status.as_ref().filter(|_| !self.rules.has_backup()) {
                status["lastRestore"]["backup"] =
                    json!(before.last_restore.as_ref().map(|it| &it.backup));
                status["missingVolumes"] = json!(before.missing_volumes);
            }
            // A recreated Site has no other record of its last backup.
            if live.status.as_ref().is_none_or(|status| status.last_backup.is_none())
                && !self.spec.r#move
                && let Some(time) = index.and_then(|index| index.time)
            {
                let (name, objects) = (&job.backup.name, job.backup.objects);
                status["lastBackup"] =
                    json!({ "name": name, "verifiedTime": time, "objects": objects });
            }
            // The objects were just read back, which saves the Site controller a count and a write.
            if live.status.as_ref().is_none_or(|status| status.inventory.is_none())
                && let Some(index) = index.filter(|it| it.items.len() as i64 == verified.objects)
                && let Some(inventory) = index.inventory(self.cluster.now())
            {
                status["inventory"] = json!(inventory);
            }
            write_status(&self.sites(), &live, status).await?;
            unmark(&self.sites(), &live).await?;
        }
        Ok(())
    }

    /// Removes the annotation from a Site that was released just before the operator stopped.
    pub async fn unmark_released(&self, job: &Job) -> kube::Result<()> {
        if !job.is_site() {
            return Ok(());
        }
        let live = site_of_restore(&self.sites(), &job.name, &self.restore).await?;
        let Some(live) = live else { return Ok(()) };
        unmark(&self.sites(), &live).await
    }

    async fn give_up(
        &self,
        job: &Job,
        failures: &mut [RestoreFailure],
        objects: (i64, i64),
    ) -> kube::Result<()> {
        if job.scope == JobScope::Rollback {
            return clear_progress(&self.sites(), &job.name, &self.restore).await;
        }
        // A partly restored App keeps its annotation, like a Site that this restore created.
        if !job.is_site() {
            return Ok(());
        }
        let why = failures.first().map(|failure| match &failure.object {
            Some(object) => format!("{object}: {}", failure.in_words()),
            None => failure.in_words(),
        });
        let command = match failures.iter().all(|it| it.reason == Reason::SiteLives.as_str()) {
            true => None,
            false => self.retry_command(job, failures).await.ok(),
        };
        if let (Some(first), Some(command), true) =
            (failures.first_mut(), &command, self.rules.sites == Sites::Lost)
        {
            first.message = format!("{}. To try this Site again, run", first.in_words());
            first.command = Some(command.clone());
        }
        give_up(
            &self.sites(),
            &job.name,
            &self.restore,
            &why.unwrap_or_default(),
            Some(objects),
            command,
        )
        .await
    }
}

/// Removes the progress of a rollback of several Sites from one of them.
pub async fn clear_progress(sites: &Api<Site>, name: &str, restore: &str) -> kube::Result<()> {
    let Some(live) = site_of_restore(sites, name, restore).await? else { return Ok(()) };
    write_status(sites, &live, json!({ "restore": null })).await
}

pub fn not_released(error: kube::Error) -> Interrupted {
    Interrupted::waiting(
        Reason::Progressing,
        format!("cannot release the Site: {}", describe(&error)),
    )
}

/// Ends the failed restore of a Site. A Site that existed before is released, keeps running, and
/// reports what it has lost. A Site that this restore created keeps its annotation and reports how
/// to continue, because a partial site must not go into service.
pub async fn give_up(
    sites: &Api<Site>,
    name: &str,
    restore: &str,
    why: &str,
    objects: Option<(i64, i64)>,
    command: Option<String>,
) -> kube::Result<()> {
    let Some(live) = site_of_restore(sites, name, restore).await? else { return Ok(()) };
    // An existing Site that had no namespaces counts as newly created.
    if let Some(old) = namespaces::recorded(&live).filter(|old| !old.is_empty()) {
        // Remove `status.restore` last, because the annotation alone would mean that the whole Site
        // was lost.
        write_status(sites, &live, json!({ "namespaces": old })).await?;
        unmark(sites, &live).await?;
        return write_status(sites, &live, json!({ "restore": null })).await;
    }
    let record = live.status.as_ref().and_then(|status| status.restore.clone());
    let (done, total) = objects
        .filter(|(_, total)| *total > 0)
        .unwrap_or_else(|| record.as_ref().map_or((0, 0), |n| (n.objects_done, n.objects_total)));
    let backup = record.and_then(|record| record.backup).filter(|backup| !backup.is_empty());
    let advice = command.map(|it| format!("`{it}`")).unwrap_or_else(|| {
        let time = backup.map(|it| format!(", with --at unless backup {it} is the newest"));
        format!(
            "`{}`{}",
            Command::Restore { id: &live.spec.id, at: None },
            time.unwrap_or_default()
        )
    });
    let why: String = why.chars().take(1500).collect();
    let message: String = format!("{why}; to continue, run {advice}").chars().take(2000).collect();
    let restore = json!({
        "restoreRef": { "name": restore }, "stage": RESTORE_STOPPED, "objectsDone": done,
        "objectsTotal": total, "place": null, "places": null, "message": message,
        "estimatedCompletionTime": null, "noLaterThanTime": null, "estimateBasis": null, "stages": null,
    });
    write_status(sites, &live, json!({ "restore": restore })).await
}

/// Returns the Site if its annotation or `status.restore` names this Restore. After an interruption
/// between the two writes, only the status does.
async fn site_of_restore(
    sites: &Api<Site>,
    name: &str,
    restore: &str,
) -> kube::Result<Option<Site>> {
    let live = sites.get_opt(name).await?;
    let is_ours = |site: &Site| {
        let mark = site.annotations().get(names::ANNOTATION_RESTORE);
        let record = site.status.as_ref().and_then(|status| status.restore.as_ref());
        mark.is_some_and(|by| by == restore)
            || record.is_some_and(|record| record.restore_ref.name == restore)
    };
    Ok(live.filter(is_ours))
}

async fn write_status(sites: &Api<Site>, live: &Site, status: Value) -> kube::Result<()> {
    patch_status(sites, &live.name_any(), json!({ "uid": live.uid() }), status).await
}

async fn patch_status(
    sites: &Api<Site>,
    name: &str,
    metadata: Value,
    status: Value,
) -> kube::Result<()> {
    let patch = json!({ "metadata": metadata, "status": status });
    sites.patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await.map(|_| ())
}

pub async fn unmark<K>(api: &Api<K>, live: &K) -> kube::Result<()>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let annotations = json!({ (names::ANNOTATION_RESTORE): null });
    let patch = json!({ "metadata": { "uid": live.uid(), "annotations": annotations } });
    let params =
        PatchParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), ..Default::default() };
    api.patch(&live.name_any(), &params, &Patch::Merge(&patch)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::SiteStatus;

    #[test]
    fn a_new_site_gets_its_ready_condition_immediately() {
        let note = json!({
            "restoreRef": { "name": "all" }, "backup": "b", "stage": "Queued", "objectsDone": 0,
            "objectsTotal": 23, "message": null, "stages": null, "place": 2, "places": 5,
        });
        let now: Time = serde_json::from_value(json!("2026-12-18T00:00:00Z")).unwrap();
        let conditions = &initial_status(note, now)["conditions"];
        let status: SiteStatus =
            serde_json::from_value(json!({ "conditions": conditions })).unwrap();
        let ready = &status.conditions[0];
        assert_eq!(ready.reason, Reason::Restoring.as_str());
        assert!(
            ready.message.contains("Restore all") && ready.message.contains("2 of 5"),
            "{ready:?}"
        );
    }
}
