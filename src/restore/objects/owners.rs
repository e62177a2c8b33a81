//! Restores the owner references, with new UIDs, and the `managedFields` of an object in one patch.
//!
//! Some clusters, including OpenShift, let a user set owner references only with permission to
//! delete the object. The operator has no such permission in a site, so it falls back to the
//! ServiceAccount of the site's Apps.

use http::Method;
use kube::api::{DynamicObject, ObjectMeta};
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{LiveObject, WriteError, WriteOutcome, Written};
use crate::cluster::client::impersonate::{GRANT_PERMISSION_HINT, request_as};
use crate::cluster::client::request;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{describe, is_conflict};
use crate::kinds::{Reason, names};
use crate::restore::archive::{Plan, transform};

/// The maximum number of patch attempts when controllers keep changing the object.
const MAX_ATTEMPTS: usize = 8;

/// Whether the API server rejected owner references for lack of permission to delete the object or
/// to block the owner's deletion.
pub fn is_owner_forbidden(error: &kube::Error) -> bool {
    let phrases = ["cannot set an ownerRef", "cannot set blockOwnerDeletion"];
    matches!(error, kube::Error::Api(status) if phrases.iter().any(|of| status.message.contains(of)))
}

#[derive(Default)]
pub struct OwnerPatch {
    /// The owner references, with UIDs.
    pub owners: Option<Vec<Value>>,
    pub fields: Option<Vec<Value>>,
}

impl ObjectWriter<'_> {
    pub async fn patch_owners(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        live: &LiveObject,
        added: &OwnerPatch,
    ) -> Written {
        let mut version = live.resource_version.clone();
        let mut fields = added.fields.clone();
        let path = self.path(kind, key);
        for _ in 0..MAX_ATTEMPTS {
            let mut metadata = json!({ "uid": live.uid, "resourceVersion": version });
            if let Some(owners) = &added.owners {
                metadata["ownerReferences"] = json!(owners);
            }
            if let Some(fields) = &fields {
                metadata["managedFields"] = json!(fields);
            }
            let patch = json!({ "metadata": metadata }).to_string().into_bytes();
            let mut sent = self.send::<DynamicObject>(Method::PATCH, &path, patch.clone()).await;
            if sent.as_ref().is_err_and(is_owner_forbidden) {
                sent = self.send_as_apps(key, &path, patch, sent).await;
            }
            let error = match sent {
                Ok(now) => return check_patched(live, &now.metadata, added),
                Err(error) if is_conflict(&error) => error,
                Err(error) if is_owner_forbidden(&error) => {
                    let why = format!(
                        "could not set ownerReferences: {}; {GRANT_PERMISSION_HINT}",
                        describe(&error)
                    );
                    return Ok(WriteOutcome::Differs(live.clone(), Reason::OwnerMissing, why));
                }
                Err(error) => {
                    return Err(WriteError::of(
                        Some("could not restore ownerReferences or managedFields"),
                        &error,
                    ));
                }
            };
            // A controller changed the object first. Keep its `managedFields` entries.
            let now = self.read(kind, key).await?;
            let now = now.filter(|now| now["metadata"]["uid"] == live.uid.as_str()).ok_or(error)?;
            let text = now["metadata"]["resourceVersion"].as_str();
            version = text.unwrap_or_default().to_owned();
            let all = |archived| transform::with_later_writers(archived, &now);
            fields = added.fields.as_deref().map(all);
        }
        let why = format!(
            "{key} keeps changing, so its ownerReferences or managedFields could not be set"
        );
        Err(WriteError::Retry(Reason::Progressing, why))
    }
}

/// Looks up owners that are not in the plan, such as cluster-scoped objects or objects in another
/// part of the site. Their UIDs may differ from the archive. References to owners that no longer
/// exist are dropped.
pub async fn resolve_external(writer: &ObjectWriter<'_>, plan: &mut Plan) -> kube::Result<()> {
    for (key, owner) in plan.owners_outside() {
        let api_version = owner["apiVersion"].as_str().unwrap_or_default();
        let mut exists = false;
        for of in transform::owner_keys(key.namespace.as_deref(), &owner).into_iter().flatten() {
            let Ok(kind) = writer.kind(api_version, &of) else { continue };
            if kind.namespaced != of.namespace.is_some() {
                continue;
            }
            let live = writer.read(kind, &of).await?;
            let live = live.filter(|live| live["metadata"]["deletionTimestamp"].is_null());
            if let Some(uid) = live.as_ref().and_then(|live| live["metadata"]["uid"].as_str()) {
                plan.owner_uids.insert(of, uid.to_owned());
                exists = true;
            }
        }
        if !exists {
            plan.disown(&key, &owner);
        }
    }
    Ok(())
}

impl ObjectWriter<'_> {
    /// Sends a patch as the Apps' ServiceAccount of the object's namespace. Returns `refused` if
    /// there is none.
    async fn send_as_apps(
        &self,
        key: &ObjectKey,
        path: &str,
        patch: Vec<u8>,
        refused: kube::Result<DynamicObject>,
    ) -> kube::Result<DynamicObject> {
        let account = key.namespace.as_deref().and_then(|n| request_as(n, names::APP_ACCOUNT));
        let Some(account) = account else { return refused };
        let builder = account.method(Method::PATCH).uri(path);
        request::send(self.client, builder, "application/merge-patch+json", patch).await
    }
}

/// Checks the patched object, because the API server silently drops `managedFields` that it cannot
/// parse.
fn check_patched(live: &LiveObject, now: &ObjectMeta, added: &OwnerPatch) -> Written {
    let live = LiveObject {
        resource_version: now.resource_version.clone().unwrap_or_default(),
        lacks_owners: live.lacks_owners && added.owners.is_none(),
        lacks_fields: live.lacks_fields && added.fields.is_none(),
        ..live.clone()
    };
    let is_present = |desired: &Value| {
        let mut all = now.managed_fields.iter().flatten();
        all.any(|entry| {
            entry.manager.as_deref() == desired["manager"].as_str()
                && entry.operation.as_deref() == desired["operation"].as_str()
        })
    };
    let missing: Vec<&str> = added
        .fields
        .iter()
        .flatten()
        .filter(|desired| !is_present(desired))
        .filter_map(|desired| desired["manager"].as_str())
        .collect();
    if missing.is_empty() {
        return Ok(WriteOutcome::Matches(live));
    }
    let why = format!(
        "could not restore managedFields for {}; the next server-side apply may need \
         --force-conflicts",
        missing.join(", ")
    );
    Ok(WriteOutcome::Differs(live, Reason::FieldOwnersLost, why))
}
