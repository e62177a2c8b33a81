//! Applies an App's objects, impersonating the App's ServiceAccount.

use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use kube::ResourceExt;
use kube::api::DynamicObject;
use kube::core::Status;
use serde_json::{Value, json};

use super::context::AppContext;
use super::decide::{ObjectAction, Steps};
use super::facts::Facts;
use super::manifest::ToApply;
use super::object::{Ownership, as_applied, differing, last_writer, ownership};
use super::status::Applied;
use crate::cluster::client::impersonate::{GRANT_PERMISSION_HINT, lacks_permission, request_as};
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, object_path};
use crate::cluster::{During, Error, Result, is_conflict};
use crate::fleet::rows::Account;
use crate::kinds::Command;
use crate::kinds::{AppliedObject, Reason, names};

const IN_FLIGHT: usize = 8;
/// Retries of a forbidden request. A permission that was just granted may not be effective yet.
const RBAC_RETRIES: usize = 10;
const RBAC_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum age of a RoleBinding for which forbidden requests are retried.
const NEW_BINDING_SECONDS: i64 = 10;
/// Maximum length of one failure message. A status can contain many of them.
const MAX_MESSAGE_CHARS: usize = 400;

/// The API server's response to a write of one object.
enum WriteResult {
    Done(Box<DynamicObject>),
    /// The object already exists, or was modified concurrently.
    Conflict(String),
    Refused(Reason, String),
}

/// Runs the steps and returns the result for each object. A rejected object does not stop the
/// others, but a transport or server error does.
pub async fn act(context: &AppContext, facts: &Facts, steps: &Steps) -> Result<Vec<Applied>> {
    let mut all = vec![];
    let ranks: std::collections::BTreeSet<u8> =
        steps.steps.iter().map(|(object, _)| object.rank()).collect();
    for rank in ranks {
        let at_rank = steps.steps.iter().filter(|(object, _)| object.rank() == rank);
        // Collect the futures first, because the compiler cannot infer the lifetimes otherwise.
        let futures: Vec<_> = at_rank
            .map(|(object, action)| async move {
                let done = Target { context, facts, wanted: object }.step(action).await?;
                Ok::<_, Error>((object.index, done))
            })
            .collect();
        let done: Vec<(usize, Applied)> =
            stream::iter(futures).buffer_unordered(IN_FLIGHT).try_collect().await?;
        all.extend(done);
    }
    all.sort_by_key(|(index, _)| *index);
    Ok(all.into_iter().map(|(_, applied)| applied).collect())
}

struct Target<'a> {
    context: &'a AppContext,
    facts: &'a Facts,
    wanted: &'a ToApply,
}

impl Target<'_> {
    async fn step(&self, action: &ObjectAction) -> Result<Applied> {
        match action {
            ObjectAction::Keep(object) => {
                Ok(Applied::Done { object: object.clone(), reverted: None })
            }
            ObjectAction::Wait(record) => Ok(self.terminating(Some(record))),
            ObjectAction::BackOff { record, until, change } => Ok(Applied::BackedOff {
                object: record.clone(),
                until: *until,
                change: change.clone(),
            }),
            ObjectAction::AwaitVolume(record) if self.read().await?.is_some() => {
                self.apply(record.as_ref(), false).await
            }
            ObjectAction::AwaitVolume(_) if self.wanted.kind != "PersistentVolumeClaim" => {
                let site = self.facts.site.as_ref().map(ResourceExt::name_any).unwrap_or_default();
                let message = format!(
                    "{} {} is not created empty, because its volumes are in the recycle bin; run \
                     `kubectl reprieve timeline site/{site}` for the command that undoes its \
                     deletion, or free the volumes with `bin empty`",
                    self.wanted.kind, self.wanted.name
                );
                Ok(self.failed(Reason::VolumeInBin, message))
            }
            ObjectAction::AwaitVolume(_) => {
                let (id, name) =
                    (self.facts.site.as_ref().map_or("", |it| &it.spec.id), &self.wanted.name);
                let message = format!(
                    "PVC {name} is not created empty, because its volume is in the recycle bin; run `{} --claim {}/{name}`, or free the \
         volume with `bin empty`",
                    Command::FromBin { id, volumes: vec![] },
                    self.facts.app.namespace().unwrap_or_default()
                );
                Ok(self.failed(Reason::VolumeInBin, message))
            }
            ObjectAction::Create { existed } => self.create(*existed).await,
            ObjectAction::Apply { record, drifted } => self.apply(record.as_ref(), *drifted).await,
        }
    }

    fn kind(&self) -> &Kind {
        &self.facts.kinds[&self.wanted.kind_key]
    }

    fn path(&self, named: bool) -> String {
        let namespace = self.facts.app.namespace();
        let path = self.kind().path(namespace.as_deref());
        if named { object_path(&path, &self.wanted.name) } else { path }
    }

    fn terminating(&self, record: Option<&AppliedObject>) -> Applied {
        match record {
            Some(record) => Applied::Done {
                object: AppliedObject {
                    waiting_for: Some("terminating; it will be recreated".to_owned()),
                    ..record.clone()
                },
                reverted: None,
            },
            None => self.failed(
                Reason::ApplyFailed,
                "an object with this name is being deleted".to_owned(),
            ),
        }
    }

    fn failed(&self, reason: Reason, message: String) -> Applied {
        let object = format!("{} {}", self.wanted.kind, self.wanted.name);
        let mut message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
        if !message.contains(&self.wanted.name) {
            message = format!("{object}: {message}");
        }
        Applied::Failed(self.wanted.failure(reason, message))
    }

    fn done(&self, live: &DynamicObject, reverted: Option<String>) -> Applied {
        let seen = self.context.objects.record_write(&self.wanted.kind_key, live);
        if let Some(change) = &reverted {
            self.context.drift_backoff.record(&seen.uid, change, self.context.cluster.now());
        }
        let object = AppliedObject {
            api_version: self.wanted.api_version.clone(),
            kind: self.wanted.kind.clone(),
            name: self.wanted.name.clone(),
            uid: seen.uid,
            waiting_for: seen.waiting_for,
            orphaned: false,
            manifest: Some(self.wanted.digest.clone()),
            fields: Some(seen.fields),
        };
        Applied::Done { object, reverted }
    }

    /// Creates the object. Unlike an apply, a create cannot take over an existing object.
    async fn create(&self, existed: bool) -> Result<Applied> {
        let path = format!(
            "{}?fieldManager={}&fieldValidation=Strict",
            self.path(false),
            names::APP_MANAGER
        );
        match self.send(Method::POST, &path, "application/json", &self.wanted.object).await? {
            WriteResult::Done(live) => {
                let reverted = existed.then(|| "it was deleted".to_owned());
                Ok(self.done(&live, reverted))
            }
            WriteResult::Conflict(_) => {
                let record = self.wanted.recorded(&self.facts.app);
                self.apply(record.as_ref(), existed).await
            }
            WriteResult::Refused(reason, message) => Ok(self.failed(reason, message)),
        }
    }

    /// Applies the manifest to the live object, if the App owns it.
    async fn apply(&self, record: Option<&AppliedObject>, drifted: bool) -> Result<Applied> {
        let Some(live) = self.read().await? else {
            // The object was just deleted. The next reconcile creates it.
            return Ok(self.terminating(record));
        };
        match ownership(&live.metadata, &self.facts.app.name_any(), record) {
            Ownership::Own => {}
            Ownership::Terminating => return Ok(self.terminating(record)),
            Ownership::Foreign(why) => {
                let message = format!("{} {}: {why}", self.wanted.kind, self.wanted.name);
                return Ok(self.failed(Reason::NotOwned, message));
            }
        }
        if let Some(entries) = as_applied(&live.metadata) {
            let patch = json!([
                {"op": "replace", "path": "/metadata/managedFields", "value": entries},
                {"op": "replace", "path": "/metadata/resourceVersion", "value": live.resource_version()},
            ]);
            let path = format!("{}?fieldManager={}", self.path(true), names::APP_MANAGER);
            match self.send(Method::PATCH, &path, "application/json-patch+json", &patch).await? {
                WriteResult::Done(_) => {}
                WriteResult::Conflict(why) => return Err(self.conflict_error(&why)),
                WriteResult::Refused(reason, message) => return Ok(self.failed(reason, message)),
            }
        }
        // Include the UID, so that the apply fails if the object was replaced in the meantime.
        let mut object = self.wanted.object.clone();
        object["metadata"]["uid"] = json!(live.uid());
        let path = format!(
            "{}?fieldManager={}&force=true&fieldValidation=Strict",
            self.path(true),
            names::APP_MANAGER
        );
        match self.send(Method::PATCH, &path, "application/apply-patch+yaml", &object).await? {
            WriteResult::Done(new) => {
                let manager = last_writer(&live.metadata);
                let value = |object: &DynamicObject| json!(object);
                let reverted = drifted.then(|| differing(value(&live), value(&new))).flatten();
                let reverted = reverted.map(|fields| {
                    let manager = manager.as_deref().unwrap_or("an unknown client");
                    format!("{fields} changed by {manager}")
                });
                Ok(self.done(&new, reverted))
            }
            WriteResult::Conflict(why) => Err(self.conflict_error(&why)),
            WriteResult::Refused(reason, message) => Ok(self.failed(reason, message)),
        }
    }

    fn conflict_error(&self, why: &str) -> Error {
        Error::other(format!("apply {} {}", self.wanted.kind, self.wanted.name), why)
    }

    async fn read(&self) -> Result<Option<DynamicObject>> {
        let operation = format!("read {} {}", self.wanted.kind, self.wanted.name);
        request::get(&self.context.cluster.client, &self.path(true)).await.during(operation)
    }

    /// Sends a request that impersonates the App's ServiceAccount, so that an App cannot exceed
    /// that ServiceAccount's permissions.
    async fn send(
        &self,
        method: Method,
        path: &str,
        type_: &str,
        body: &Value,
    ) -> Result<WriteResult> {
        let operation = format!("apply {} {}", self.wanted.kind, self.wanted.name);
        let account = &self.facts.app.spec.service_account_name;
        let namespace = self.facts.app.namespace().unwrap_or_default();
        let bytes = body.to_string().into_bytes();
        let mut retries = 0;
        loop {
            let Some(request) = request_as(&namespace, account) else {
                let message = format!(
                    "spec.serviceAccountName {account:?} is not a valid ServiceAccount name"
                );
                return Ok(WriteResult::Refused(Reason::AccountMissing, message));
            };
            let request = request.method(&method).uri(path);
            let client = &self.context.cluster.client;
            let error = match request::send(client, request, type_, bytes.clone()).await {
                Ok(live) => return Ok(WriteResult::Done(Box::new(live))),
                Err(error) => error,
            };
            if is_conflict(&error) {
                return Ok(WriteResult::Conflict(crate::cluster::describe(&error)));
            }
            let kube::Error::Api(status) = &error else { return Err(error).during(operation) };
            if lacks_permission(status) && self.binding_is_new() && retries < RBAC_RETRIES {
                retries += 1;
                tokio::time::sleep(RBAC_RETRY_DELAY).await;
                continue;
            }
            return match refusal(status, account, &namespace) {
                Some((reason, message)) => Ok(WriteResult::Refused(reason, message)),
                None => Err(error).during(operation),
            };
        }
    }

    /// Returns whether the RoleBinding is so new that the API server may not apply it yet.
    fn binding_is_new(&self) -> bool {
        match &self.facts.account {
            Account::Ready(Some(created)) => {
                self.context.cluster.now().seconds_since(*created) < NEW_BINDING_SECONDS
            }
            Account::Ready(None) => true,
            Account::Missing | Account::Unbound | Account::WrongRole(_) => false,
        }
    }
}

/// Returns why the API server rejected the object. Returns `None` for a server problem that a retry
/// may fix. The API server can report an unknown field with status 500.
fn refusal(status: &Status, account: &str, namespace: &str) -> Option<(Reason, String)> {
    let message = status.message.clone();
    match status.code {
        429 => None,
        403 if lacks_permission(status) => {
            let help = if account == names::APP_ACCOUNT {
                GRANT_PERMISSION_HINT.to_owned()
            } else {
                format!("grant the permission to ServiceAccount {namespace}/{account}")
            };
            Some((Reason::Forbidden, format!("{message}; {help}")))
        }
        400..=499 => Some((Reason::ApplyFailed, message)),
        500 if message.contains("field not declared in schema")
            || message.contains("typed patch")
            || message.contains("request is too large") =>
        {
            Some((Reason::ApplyFailed, message))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_invalid_objects_and_retries_server_errors() {
        let reason_for = |code: u16, message: &str| {
            let status: Status =
                serde_json::from_value(json!({"code": code, "message": message})).unwrap();
            refusal(&status, "reprieve-app", "a").map(|(reason, _)| reason)
        };
        let typo = "failed to create typed patch object (a/shop; /v1, Kind=ConfigMap): .dta: field not declared in schema";
        assert_eq!(reason_for(500, typo), Some(Reason::ApplyFailed));
        assert_eq!(reason_for(422, "spec.replicas: Invalid value"), Some(Reason::ApplyFailed));
        let forbidden = "configmaps is forbidden: User \"system:serviceaccount:a:x\" cannot create";
        assert_eq!(reason_for(403, forbidden), Some(Reason::Forbidden));
        assert_eq!(reason_for(403, "exceeded quota"), Some(Reason::ApplyFailed));
        assert_eq!(reason_for(500, "etcdserver: leader changed"), None);
        assert_eq!(reason_for(429, "too many requests"), None);
        assert_eq!(reason_for(503, "service unavailable"), None);
    }
}
