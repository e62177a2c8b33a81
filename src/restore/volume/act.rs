//! Tries the sources of a PVC in order, until one is ready or must be waited for.

use serde_json::{Value, json};

use super::claim::{Binding, Provided};
use super::decide::{Chosen, choose, needs_answer, passed_over, reinstated};
use super::facts::{Answer, Facts, Source, Stop, Unusable};
use super::provider::{Provider, readable};
use super::wording::{MAY_BE_NEWER, with_lost_files};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::data::volumes;
use crate::hold::gate::Action;
use crate::hold::volumes::edit_for;
use crate::hold::write::apply_edit;
use crate::kinds::{Reason, Time, names};
use crate::snapshots::api;
use crate::snapshots::staging::{Availability, look_up, stage};
use crate::store::CataloguedSnapshot;

/// A driver that has not responded for this long cannot confirm a snapshot.
const ANSWER_TIMEOUT_SECONDS: i64 = 30;

/// Returns the backup's snapshot as it is staged for the target.
fn snapshot_of(facts: &Facts) -> CataloguedSnapshot {
    CataloguedSnapshot {
        claim: facts.wanted.target.clone(),
        ..facts.backup.snapshot.clone().unwrap_or_default()
    }
}

impl Provider<'_> {
    /// Advances the best source for the PVC that will be created from `manifest`.
    pub async fn provide(&self, mut facts: Facts, manifest: &Value) -> Result<Provided, Stop> {
        loop {
            if needs_answer(&facts) {
                facts.answer = self.ask(&snapshot_of(&facts)).await?;
            }
            let chosen = match choose(&facts) {
                Err(Stop::Failed(..)) if facts.other_backup.is_none() => {
                    facts.other_backup = self.other_backup(&facts).await?;
                    choose(&facts)?
                }
                chosen => chosen?,
            };
            match Box::pin(self.attempt(&facts, chosen.clone(), manifest)).await? {
                Ok(provided) => {
                    let passed = passed_over(&facts, &chosen.source);
                    for volume in &passed {
                        self.keep_if_unreachable(&volume.name).await?;
                    }
                    self.mark_replaced(&passed).await?;
                    self.record_replaced(passed.into_iter().map(|it| it.name).collect()).await?;
                    if let Some(volume) = reinstated(&facts, &chosen.source) {
                        self.withdraw_replaced(volume).await?;
                    }
                    self.take_over(&facts, &provided.binding).await?;
                    return Ok(provided);
                }
                Err(why) => {
                    // The mover's report decides whether the volume may still be used as it is.
                    if let Source::Store(Some(name)) = &chosen.source
                        && let Some(live) = volumes::volume(self.ctx, name).await?
                    {
                        let known = facts.volume.iter_mut().chain(&mut facts.cluster.others);
                        known.filter(|it| it.name == *name).for_each(|it| *it = Volume::of(&live));
                    }
                    facts.failed.push((chosen.source, why));
                }
            }
        }
    }

    /// Returns the best source that has passed its mount test, if it needs one. It fills no volume.
    pub async fn choose_tested(&self, mut facts: Facts) -> Result<Chosen, Stop> {
        let chosen = choose(&facts)?;
        if chosen.source == Source::Reattach
            && let Err(why) = self.reattach(&facts).await?
        {
            facts.failed.push((chosen.source, why));
            return choose(&facts);
        }
        Ok(chosen)
    }

    /// Keeps a replaced volume from expiring, because it has the newest data once its zone is back.
    pub async fn keep_if_unreachable(&self, name: &str) -> Result<(), crate::cluster::Error> {
        if let Some(live) = volumes::volume(self.ctx, name).await?
            && self.index.is_unreachable(&self.ctx.client, &Volume::of(&live)).await?
        {
            self.keep_disk(name).await?;
        }
        Ok(())
    }

    pub async fn keep_disk(&self, name: &str) -> Result<(), crate::cluster::Error> {
        if let Some(live) = volumes::volume(self.ctx, name).await?
            && live["metadata"]["annotations"][names::ANNOTATION_KEEP_DISK].is_null()
        {
            let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_KEEP_DISK): MAY_BE_NEWER } } });
            untyped::patch(&self.ctx.client, &untyped::in_any_version(&live), patch).await?;
        }
        Ok(())
    }

    /// Makes this Restore the holder of a retained volume that a missing PVC is about to get.
    async fn take_over(&self, facts: &Facts, binding: &Binding) -> Result<(), Stop> {
        let (Binding::Volume(name) | Binding::Released(name)) = binding else { return Ok(()) };
        let mut known = facts.volume.iter().chain(&facts.cluster.others);
        if facts.live.is_none()
            && known.any(|it| it.name == *name && it.holders.iter().any(Holder::awaits_claim))
            && let Some(volume) = &volumes::volume(self.ctx, name).await?
        {
            let (claim, _) = volumes::claim_and_volume(self.ctx, &facts.wanted.target).await?;
            let own = &Holder::Binding(self.owner.uid.clone());
            if let Some(edit) = edit_for(Action::TakeOver { volume, claim: claim.as_ref(), own }) {
                apply_edit(self.ctx, &edit).await?;
            }
        }
        Ok(())
    }

    /// Marks the volumes for later restores in this cluster.
    pub async fn mark_replaced(&self, all: &[Volume]) -> Result<(), crate::cluster::Error> {
        for volume in all.iter().filter(|it| it.claim_uid.is_some()) {
            if let Some(live) = volumes::volume(self.ctx, &volume.name).await?
                && live["metadata"]["annotations"][names::ANNOTATION_REPLACED_FOR]
                    != json!(volume.claim_uid)
            {
                let annotations = json!({ (names::ANNOTATION_REPLACED_FOR): volume.claim_uid });
                let patch = json!({ "metadata": { "annotations": annotations } });
                untyped::patch(&self.ctx.client, &untyped::in_any_version(&live), patch).await?;
            }
        }
        Ok(())
    }

    /// Marks the volumes for later restores in a new cluster.
    async fn record_replaced(&self, volumes: Vec<String>) -> Result<(), Stop> {
        // A cluster that does not own the store is a rehearsal, and replaces nothing.
        if let Some(location) = self
            .locations
            .first()
            .filter(|_| !volumes.is_empty() && self.store.check_writable().is_ok())
        {
            let _recording = self.recording.lock().await;
            let recorded = self.store.record_replaced(location, &volumes, self.ctx.now()).await;
            if let Err(why) = readable(recorded)? {
                tracing::warn!(
                    "cannot record a replaced volume, so a new cluster might attach it: {why}"
                );
            }
        }
        Ok(())
    }

    async fn withdraw_replaced(&self, volume: &str) -> Result<(), Stop> {
        if self.store.check_writable().is_err() {
            return Ok(());
        }

        let _recording = self.recording.lock().await;
        let withdrawn = self.store.withdraw_replaced(self.site_id, &[volume.to_owned()]).await;
        if let Err(why) = readable(withdrawn)? {
            tracing::warn!(
                "cannot record that {volume} is in use again, so a new cluster might not attach it: {why}"
            );
        }
        Ok(())
    }

    async fn ask(&self, snapshot: &CataloguedSnapshot) -> Result<Answer, Stop> {
        let found = look_up(&self.ctx.client, &self.owner, snapshot).await?;
        let content =
            api::content(&self.ctx.client, &self.owner.snapshot_name(&snapshot.claim)).await?;
        let content = content.unwrap_or_default();
        let created =
            serde_json::from_value::<Time>(content["metadata"]["creationTimestamp"].clone());
        let is_overdue =
            created.is_ok_and(|time| self.ctx.now().seconds_since(time) > ANSWER_TIMEOUT_SECONDS);
        Ok(match found {
            // For a driver that cannot list snapshots, the sidecar calls any handle ready, with the size 0.
            Availability::Ready if content["status"]["restoreSize"].as_i64() > Some(0) => {
                Answer::Confirmed
            }
            Availability::Unknown(why) if !is_overdue => Answer::Awaited(why),
            Availability::Ready | Availability::Unknown(_) => Answer::Unconfirmed,
            Availability::Missing(why) => Answer::Missing(why),
        })
    }

    async fn attempt(
        &self,
        facts: &Facts,
        chosen: Chosen,
        manifest: &Value,
    ) -> Result<Result<Provided, Unusable>, Stop> {
        let mut result = chosen.result;
        let existing = |name: String| match facts.volume.as_ref().filter(|it| it.name == name) {
            Some(volume) if volume.claim_uid.is_some() => Binding::Released(name),
            _ => Binding::Volume(name),
        };
        let own = facts.wanted.volume.clone().unwrap_or_default();
        let binding = match chosen.source {
            Source::Existing | Source::Primary(_) | Source::Empty => Ok(Binding::Empty),
            Source::Original => {
                Box::pin(self.check_directory(facts, &own)).await?;
                Ok(existing(own))
            }
            Source::Later(name) => {
                Box::pin(self.check_directory(facts, &name)).await?;
                Ok(Binding::Released(name))
            }
            Source::Reserved(name) => Ok(Binding::Volume(name)),
            Source::Reattach => self.reattach(facts).await?.map(|is_mounted| {
                result.unconfirmed = !is_mounted;
                Binding::Volume(own)
            }),
            Source::ArchivedSnapshot => {
                let found = facts.wanted.archived_snapshot.clone().and_then(Result::ok);
                Ok(Binding::Snapshot(found.unwrap_or_default().0, None))
            }
            Source::Snapshot => {
                let snapshot = snapshot_of(facts);
                match stage(&self.ctx.client, &self.owner, &snapshot).await? {
                    Availability::Ready => Ok(Binding::Snapshot(
                        self.owner.snapshot_name(&snapshot.claim),
                        snapshot.bytes,
                    )),
                    Availability::Unknown(why) => {
                        return Err(Stop::Wait(Reason::WaitingForSnapshots, why));
                    }
                    Availability::Missing(why) => {
                        Err(Unusable::Absent(format!("its snapshot cannot be used: {why}")))
                    }
                }
            }
            Source::Store(target) => self
                .fill(facts, target.as_deref(), chosen.salvages, manifest)
                .await?
                .map(|filled| {
                    result = with_lost_files(result.clone(), &filled.lost);
                    existing(filled.volume)
                }),
        };
        Ok(binding.map(|binding| Provided { binding, result }))
    }
}
