//! Handles an object that already exists: compares it with the backup, resumes what an earlier attempt
//! left unfinished, and replaces defaults that a controller created in a restored namespace.

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::diff::{
    Cause, Difference, differences, explain_by_admission, is_default_object, is_unfinished,
};
use super::outcome::{LiveObject, WriteError, WriteOutcome, WriteResponse, Written, is_transient};
use super::volumes::awaited_volume;
use crate::cluster::client::request;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::managers::{entries, may_be_person};
use crate::cluster::{describe, merge_diff};
use crate::kinds::{Reason, names};
use crate::restore::archive::{DesiredObject, transform};

/// The object name used in dry-run creates.
const DRY_RUN_NAME: &str = "reprieve-dry-run";

fn created_by_controllers(live: &Value) -> bool {
    let mut all = entries(live).filter_map(|entry| entry["manager"].as_str()).peekable();
    all.peek().is_some() && !all.any(may_be_person)
}

impl ObjectWriter<'_> {
    /// Compares an existing object with the backup.
    pub async fn compare_existing(&self, kind: &Kind, desired: &DesiredObject<'_>) -> Written {
        let key = desired.key();
        let live = self.read(kind, key).await?.ok_or_else(WriteError::just_deleted)?;
        if !live["metadata"]["deletionTimestamp"].is_null() {
            let what = format!("the previous {key} is still being deleted");
            return Err(WriteError::Retry(Reason::StillTerminating, what));
        }
        // Check the volume name, because anyone can annotate a PVC that names another tenant's
        // volume.
        if let Some(volume) =
            awaited_volume(&live).filter(|of| desired.item.volume_name.as_deref() == Some(of))
        {
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
            return self.bind_volume(kind, desired, volume, uid).await;
        }
        let ours = created_by_us(&live, self.since);
        if ours && is_unfinished(&live) {
            return Ok(WriteOutcome::Matches(LiveObject::of(&live, desired.item, self.since)));
        }
        if let Some(volume) = awaited_volume(&live).filter(|_| ours) {
            let why = format!(
                "an unfinished earlier restore created this PVC for the volume {volume}, which \
                 this backup does not use; delete the PVC, then create a new Restore"
            );
            return Err(WriteError::Failed(Reason::DiskMissing, why));
        }
        let empty = live["status"].as_object().is_none_or(serde_json::Map::is_empty);
        let lacks_status = ours && empty && self.kinds.has_status(kind);
        if let Some(status) = desired.status(1).filter(|_| lacks_status) {
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
            if let Some(why) = self.restore_status(kind, key, uid, &status).await? {
                let seen = LiveObject::of(&live, desired.item, self.since);
                return Ok(WriteOutcome::Differs(seen, Reason::StatusNotRestored, why));
            }
        }
        let mut found = differences(&desired.expected(), &live);
        // The owner pass adds them.
        found.retain(|d| !d.path.starts_with("metadata.ownerReferences"));
        // The cluster assigns addresses to whoever creates the object. A different volume is a conflict,
        // because it has different data.
        if !key.is_pvc() && key.group != snapshots::GROUP {
            found.retain(|difference| difference.cause != Cause::Reassigned);
        }
        if ours {
            found.retain(Difference::is_damage);
            self.explain(kind, desired, &live, &mut found).await;
            found.retain(Difference::is_damage);
        }
        let seen = LiveObject::of(&live, desired.item, self.since);
        if found.is_empty() {
            if ours && key.is("", "Namespace") {
                self.record_created_namespace(&key.name);
            }
            return Ok(WriteOutcome::Matches(seen));
        }
        // Controllers often populate a new namespace before the restore does, for example with the
        // default ServiceAccount, a mesh certificate or a quota. These objects cannot predate a
        // namespace that this restore created, so they are replaced. Objects that a user has
        // created in the meantime are kept.
        let account = key.is("", "ServiceAccount") && key.name == "default";
        let created = key.namespace.as_ref().and_then(|name| self.created_namespace(name));
        let empty = account && created.is_some() && is_default_object(&live);
        let is_replaceable = created == Some(true) && key.group != names::GROUP;
        if empty || is_replaceable && created_by_controllers(&live) {
            return self.replace(kind, desired, &live, seen).await;
        }
        let fields: Vec<String> = found.iter().take(5).map(ToString::to_string).collect();
        let mut why =
            format!("already exists and differs from the backup in {}", fields.join(", "));
        let volumes = (live["spec"]["volumeName"].as_str(), desired.item.volume_name.as_deref());
        if let (Some(now), Some(before)) = volumes
            && now != before
        {
            why += &format!(" (its volume is {now}, but was {before} in the backup)");
        }
        Ok(WriteOutcome::Conflict(seen, why))
    }

    /// Explains differences by what admission policies and webhooks do to a dry-run create. Sends
    /// the request only if a difference is still unexplained.
    pub async fn explain(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        live: &Value,
        found: &mut [Difference],
    ) {
        let unexplained = found.iter().any(Difference::is_damage);
        if !unexplained || desired.key().group == names::GROUP {
            return;
        }
        let mut body = desired.body(self.restore);
        body = transform::without_addresses(&body).unwrap_or(body);
        body["metadata"]["name"] = json!(DRY_RUN_NAME);
        match self.dry_run_create(kind, desired.key().namespace.as_deref(), &body).await {
            Ok(now) => explain_by_admission(found, &desired.expected(), live, &now),
            // The Namespace was created without the rejected labels.
            Err(kube::Error::Api(status))
                if matches!(status.code, 403 | 422) && desired.key().is("", "Namespace") =>
            {
                found.iter_mut().for_each(Difference::explain_rejected_label);
            }
            // Other errors explain nothing.
            Err(_) => {}
        }
    }

    /// Gives an object that a controller created its archived content, unless it has changed since
    /// it was read.
    async fn replace(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        live: &Value,
        seen: LiveObject,
    ) -> Written {
        match self.overwrite(kind, desired.key(), &desired.expected(), live, false).await {
            Ok(answer) => Ok(WriteOutcome::Matches(answer.into_live_object())),
            Err(error) if is_transient(&error) => Err(WriteError::not_created(&error)),
            Err(error) => {
                let why = "a controller has recreated the object, and it cannot be reverted to the \
                     backup";
                Ok(WriteOutcome::Conflict(seen, format!("{why}: {}", describe(&error))))
            }
        }
    }

    /// Gives an object its archived content, unless it has changed since it was read.
    pub async fn overwrite(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        content: &Value,
        live: &Value,
        dry_run: bool,
    ) -> kube::Result<WriteResponse> {
        let mut body = transform::body(content.clone(), self.restore);
        let mut now = canonical_form(live.clone());
        if let Some(metadata) = now["metadata"].as_object_mut() {
            metadata.remove("ownerReferences");
        }
        body["apiVersion"] = now["apiVersion"].clone();
        // A patch does not need the `update` permission.
        let mut wanted = live.clone();
        json_patch::merge(&mut wanted, &merge_diff(&now, &body).unwrap_or_else(|| json!({})));
        copy_nulls(&body, &mut wanted);
        let mut patch: Vec<Value> =
            json_patch::diff(live, &wanted).iter().map(|it| json!(it)).collect();
        for field in ["uid", "resourceVersion"] {
            patch.push(json!({ "op": "add", "path": format!("/metadata/{field}"), "value": live["metadata"][field] }));
        }
        let path = self.path(kind, key) + if dry_run { "&dryRun=All" } else { "" };
        request::send(
            self.client,
            http::Request::patch(path),
            "application/json-patch+json",
            json!(patch).to_string(),
        )
        .await
    }

    /// Removes Reprieve's finalizer from an object, unless it has changed since it was read.
    pub async fn remove_finalizer(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        live: &Value,
    ) -> kube::Result<()> {
        let finalizers = live["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
        let rest: Vec<Value> = finalizers.into_iter().filter(|f| f != names::FINALIZER).collect();
        let metadata = json!({
            "uid": live["metadata"]["uid"],
            "resourceVersion": live["metadata"]["resourceVersion"],
            "finalizers": rest,
        });
        let patch = json!({ "metadata": metadata }).to_string().into_bytes();
        self.send::<WriteResponse>(Method::PATCH, &self.path(kind, key), patch).await.map(|_| ())
    }
}

/// A custom resource can have an explicit null, which a merge would remove and its default would replace.
fn copy_nulls(from: &Value, to: &mut Value) {
    for (name, value) in from.as_object().into_iter().flatten() {
        match to.as_object_mut() {
            Some(fields) if value.is_null() => drop(fields.insert(name.clone(), Value::Null)),
            fields => fields
                .and_then(|it| it.get_mut(name))
                .into_iter()
                .for_each(|it| copy_nulls(value, it)),
        }
    }
}
