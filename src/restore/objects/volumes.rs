//! Connects the PVCs of an archive to the [`volume`](crate::restore::volume) decision, and binds them to their
//! retained volumes.

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{WriteError, WriteOutcome, WriteResponse, Written};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots::SNAPSHOT;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::untyped;
use crate::kinds::{ClaimContent, ClaimResult, Reason, VolumeSource, names};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::volume::Provider;
use crate::restore::volume::claim::{Binding, notice_reason};
use crate::restore::volume::decide::foreign;
use crate::restore::volume::facts::{Facts, Operation, Wanted};

/// Returns a notice for an existing PVC that an earlier attempt or Restore created without its
/// original volume. Returns `None` if it has that volume or never had one.
pub fn describe_replaced_volume(expected: &Value, live: &Value) -> Option<String> {
    let volume_name = |claim: &Value| claim["spec"]["volumeName"].as_str().map(str::to_owned);
    let (original, has) = (volume_name(expected)?, volume_name(live));
    if expected["kind"] != "PersistentVolumeClaim" || has.as_ref() == Some(&original) {
        return None;
    }
    let has = has.map_or_else(|| "no volume yet".to_owned(), |name| format!("volume {name}"));
    let from = match live["spec"]["dataSource"]["name"].as_str() {
        Some(name) if live["spec"]["dataSource"]["kind"] == SNAPSHOT => {
            format!(
                ", provisioned from snapshot {name}; data written after the snapshot is not \
                 included"
            )
        }
        _ => String::new(),
    };
    Some(format!("restored without its volume {original}; it has {has}{from}"))
}

/// Returns the retained volume that a restored PVC is still waiting to be bound to.
pub fn awaited_volume(claim: &Value) -> Option<&str> {
    let marked = !claim["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null();
    claim["spec"]["volumeName"]
        .as_str()
        .filter(|_| marked && claim["kind"] == "PersistentVolumeClaim")
}

/// Describes a PVC of the archive for the decision.
pub fn wanted(plan: &Plan, key: &ObjectKey) -> Wanted {
    let (claim, item) = (key.claim_name(), plan.index.items.get(key));
    let text = |text: &Option<Box<str>>| text.as_deref().map(str::to_owned);
    let used = plan.index.claims.get(key).cloned().unwrap_or_default();
    let is_scratch = plan.claims.content(&claim) == ClaimContent::Scratch;
    Wanted {
        operation: Operation::Restore,
        volume: item.and_then(|it| text(&it.volume_name)),
        seed: item.and_then(|it| text(&it.seed)),
        uid: item.and_then(|it| text(&it.uid)),
        was_bound: item.is_some_and(|it| it.state == ObjectState::Ready),
        was_unused: !used.was_in_use,
        time: plan.index.time_of(key),
        may_be_empty: plan.claims.allows(&claim, VolumeSource::Empty, false),
        controller: used.controller.filter(|_| !is_scratch).map(|it| it.to_string()),
        archived_snapshot: None,
        target: claim.clone(),
        claim,
    }
}

/// Describes a PVC that is restored exactly as it was archived.
pub fn without_data(key: &ObjectKey) -> ClaimResult {
    let message = "the PVC had no volume in the backup".to_owned();
    ClaimResult { claim: key.claim_name(), message, ..ClaimResult::default() }
}

/// What the creation of a PVC must do and report besides.
#[derive(Default)]
pub struct PreparedClaim {
    /// The retained volume to bind once the PVC exists.
    pub volume: Option<String>,
    pub notice: Option<(Reason, String)>,
}

impl<'a> ObjectWriter<'a> {
    pub fn provider(&self) -> &Provider<'a> {
        self.provider.as_ref().expect("the writer of a job has a provider")
    }

    /// Reads the facts for a PVC that is missing. Returns `None` if the backup has no data for it.
    pub async fn observe_claim(
        &self,
        plan: &Plan,
        desired: &DesiredObject<'_>,
        body: &Value,
    ) -> Result<Option<Facts>, WriteError> {
        let (key, provider) = (desired.key(), self.provider());
        let mut wanted = wanted(plan, key);
        if wanted.data_name().is_none() {
            return Ok(None);
        }
        if provider.drill.is_some() {
            let claim = provider.archived_name(&wanted.target).await?;
            wanted = Wanted { operation: Operation::Drill, claim, controller: None, ..wanted };
        }
        wanted.archived_snapshot = self.archived_snapshot(key, &plan.snapshots(key)).await?;
        let facts = provider.observe(wanted, None, body).await?;
        // A user's data source is restored with the PVC, unless the backup has a copy of it.
        Ok((desired.item.data_name().is_some() || facts.backup.has_data()).then_some(facts))
    }

    /// Makes the PVC `body`, which is about to be created, ask for its data.
    pub async fn prepare_claim(
        &self,
        plan: &Plan,
        desired: &DesiredObject<'_>,
        body: &mut Value,
    ) -> Result<PreparedClaim, WriteError> {
        let (key, provider) = (desired.key(), self.provider());
        // Creating it will conflict, and it is compared then.
        if self.read(self.kind("v1", key)?, key).await?.is_some() {
            return Ok(PreparedClaim::default());
        }
        let Some(facts) = self.observe_claim(plan, desired, body).await? else {
            let annotation = without_data(key).annotation(&provider.owner.uid);
            body["metadata"]["annotations"][names::ANNOTATION_RESTORED_FROM] = json!(annotation);
            return Ok(PreparedClaim::default());
        };
        let old = facts.wanted.data_name().map(str::to_owned);
        let mut provided = provider.provide(facts, body).await?;
        provided.apply(body, old.as_deref(), &provider.owner.uid);
        let notice =
            notice_reason(&provided.result).map(|reason| (reason, provided.result.message));
        let Binding::Released(volume) = provided.binding else {
            return Ok(PreparedClaim { volume: None, notice });
        };
        body["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(self.restore);
        Ok(PreparedClaim { volume: Some(volume), notice })
    }

    /// Binds a retained volume to a restored PVC by writing the PVC's UID to `claimRef`. Until then
    /// `claimRef` keeps the former UID, so that no other PVC can bind the volume if the restore is
    /// interrupted. The PVC's restore annotation lets a later attempt resume.
    pub async fn bind_volume(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        volume_name: &str,
        claim: &str,
    ) -> Written {
        let key = desired.key();
        let volume = untyped::get(self.client, "PersistentVolume", None, volume_name).await?;
        let missing = match volume.as_ref().map(Volume::of) {
            Some(it) if !it.is_deleting => foreign(
                &it,
                &key.claim_name(),
                self.site_id,
                desired.item.state == ObjectState::Ready,
            ),
            _ => Some(format!("its volume {volume_name} no longer exists, or is being deleted")),
        };
        let (Some(volume), None) = (volume, &missing) else {
            let why = format!(
                "{}; delete the PVC, then create a new Restore",
                missing.unwrap_or_default()
            );
            return Err(WriteError::Failed(Reason::DiskMissing, why));
        };
        let patch = json!({ "spec": { "claimRef": { "uid": claim, "resourceVersion": null } } });
        untyped::patch(self.client, &volume, patch).await?;
        // This change also triggers the volume binder, which otherwise resyncs every 15 seconds.
        let unmarked = json!({ "metadata": {
            "uid": claim, "annotations": { (names::ANNOTATION_RESTORE): null },
        } });
        let (path, unmarked) = (self.path(kind, key), unmarked.to_string().into_bytes());
        let answer: WriteResponse = self.send(Method::PATCH, &path, unmarked).await?;
        Ok(WriteOutcome::Matches(answer.into_live_object()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_pvc_with_a_different_volume() {
        let claim = |volume_name: Value, source: Value| json!({"kind": "PersistentVolumeClaim", "spec": {"volumeName": volume_name, "dataSource": source}});
        let (none, snapshot) = (json!(null), json!({"kind": "VolumeSnapshot", "name": "data-1"}));
        let own = claim(json!("old"), none.clone());
        let rows = [
            (&own, claim(json!("old"), none.clone()), None),
            (&own, claim(json!("new"), none.clone()), Some("new")),
            (&own, claim(none.clone(), none.clone()), Some("old")),
            (&own, claim(json!("new"), snapshot), Some("data-1")),
            (&claim(none.clone(), none.clone()), claim(json!("new"), none.clone()), None),
        ];
        for (expected, live, fact) in rows {
            let notice = describe_replaced_volume(expected, &live);
            let right = match fact {
                Some(fact) => notice.as_ref().is_some_and(|notice| notice.contains(fact)),
                None => notice.is_none(),
            };
            assert!(right, "{live}: {notice:?}");
        }
    }
}
