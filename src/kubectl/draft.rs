//! A draft DeletionRequest: created to get a plan, then confirmed or removed.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::conditions::is_deleted;
use kube::runtime::wait::await_condition;
use serde_json::json;

use super::session::{Session, with_operation};
use super::status::message;
use super::{Interrupted, MANAGER};
use crate::cli::terminal::Interrupt;
use crate::cluster::{is_conflict, is_not_found};
use crate::kinds::{DeletionRequest, RequestState};

/// How long to wait for a plan. Planning 100 Sites among 10,000 takes two seconds.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the operator to remove the finalizer of a deleted draft.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a write is retried when the operator has changed the status since the last read.
const MAX_ATTEMPTS: usize = 10;

pub struct Draft<'a> {
    session: &'a Session,
    name: String,
    uid: String,
    /// Keeps an interrupt from ending the process before the draft is removed.
    interrupt: Interrupt,
}

/// The result of [`Draft::confirm`].
pub enum Confirmation {
    /// The request is no longer a draft.
    Confirmed(Box<DeletionRequest>),
    /// The draft was not confirmed, for this reason.
    Outdated(String),
}

pub fn state(request: &DeletionRequest) -> RequestState {
    request.status.as_ref().and_then(|status| status.state).unwrap_or(RequestState::Planning)
}

pub fn digest(request: &DeletionRequest) -> Option<String> {
    request.status.as_ref()?.plan.as_ref()?.digest.clone()
}

impl<'a> Draft<'a> {
    pub async fn create(session: &'a Session, request: &DeletionRequest) -> Result<Self> {
        let interrupt = Interrupt::catch();
        let created = session.create(request, "create a DeletionRequest").await?;
        let (name, uid) = (created.name_any(), created.uid().unwrap_or_default());
        Ok(Self { session, name, uid, interrupt })
    }

    pub fn was_interrupted(&self) -> bool {
        self.interrupt.occurred()
    }

    /// Waits for the plan.
    pub async fn planned(&self) -> Result<DeletionRequest> {
        let is_planned = |live: &DeletionRequest| state(live) != RequestState::Planning;
        let live = tokio::select! {
            biased;
            () = self.interrupt.wait() => return Err(Interrupted.into()),
            live = self.session.wait_until(&self.name, PLAN_TIMEOUT, is_planned) => live?,
        };
        if !is_planned(&live) {
            bail!(
                "timed out after {} seconds waiting for the plan. Check that the operator is \
                 running: kubectl get pods -n reprieve-system",
                PLAN_TIMEOUT.as_secs()
            );
        }
        Ok(live)
    }

    /// Reads the request. Ignores another request with the same name.
    async fn live(&self) -> Result<Option<DeletionRequest>> {
        let live = self.session.all::<DeletionRequest>().get_opt(&self.name).await;
        let live = with_operation(live, "read the DeletionRequest")?;
        Ok(live.filter(|live| live.metadata.uid.as_ref() == Some(&self.uid)))
    }

    /// Submits the request for approval, if its plan is still the one that was shown.
    pub async fn confirm(&self, shown: &DeletionRequest) -> Result<Confirmation> {
        let outdated = |why: String| -> Result<Confirmation> { Ok(Confirmation::Outdated(why)) };
        let params =
            PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let requests = self.session.all::<DeletionRequest>();
        for _ in 0..MAX_ATTEMPTS {
            let Some(live) = self.live().await? else {
                return outdated("the draft no longer exists".to_owned());
            };
            if !live.spec.draft {
                return Ok(Confirmation::Confirmed(Box::new(live)));
            }
            if live.has_ended() {
                return outdated(format!("the draft has ended ({})", message(&live)));
            }
            if digest(&live).is_none() || digest(&live) != digest(shown) {
                return outdated("the plan has changed since it was shown".to_owned());
            }
            if self.was_interrupted() {
                return Err(Interrupted.into());
            }
            let change = json!({
                "metadata": { "uid": self.uid, "resourceVersion": live.resource_version() },
                "spec": { "draft": false },
            });
            match requests.patch(&self.name, &params, &Patch::Merge(&change)).await {
                Err(error) if is_conflict(&error) || is_not_found(&error) => {}
                result => {
                    let confirmed = with_operation(result, "confirm the DeletionRequest")?;
                    return Ok(Confirmation::Confirmed(Box::new(confirmed)));
                }
            }
        }
        bail!(
            "failed to confirm DeletionRequest {} because of repeated update conflicts",
            self.name
        )
    }

    /// Deletes the request if it is still a draft. Returns a sentence that describes the outcome.
    pub async fn remove(self) -> Result<String> {
        let kept = self.delete_draft().await.with_context(|| {
            format!("check the request with `kubectl reprieve explain dreq/{}`", self.name)
        })?;
        let Self { session, name, uid, interrupt } = self;
        drop(interrupt);
        if let Some(live) = kept {
            return Ok(describe_kept(&live));
        }
        // The name cannot be reused until the operator has removed its finalizer.
        let gone = await_condition(session.all::<DeletionRequest>(), &name, is_deleted(&uid));
        let _ = tokio::time::timeout(DELETE_TIMEOUT, gone).await;
        Ok("No deletion was requested.".to_owned())
    }

    /// Removes the draft after a failure, and adds the outcome to the error.
    pub async fn abandon(self, error: anyhow::Error) -> anyhow::Error {
        let outcome = self.remove().await.unwrap_or_else(|error| format!("{error:#}"));
        error.context(outcome.trim_end_matches('.').to_owned())
    }

    /// Returns the request if somebody has confirmed it, so that it must be kept.
    async fn delete_draft(&self) -> Result<Option<DeletionRequest>> {
        let requests = self.session.all::<DeletionRequest>();
        for _ in 0..MAX_ATTEMPTS {
            let Some(live) = self.live().await? else { return Ok(None) };
            if !live.spec.draft {
                return Ok(Some(live));
            }
            let unchanged =
                Preconditions { uid: live.uid(), resource_version: live.resource_version() };
            let params = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
            match requests.delete(&self.name, &params).await {
                Err(error) if is_conflict(&error) || is_not_found(&error) => {}
                result => return with_operation(result.map(|_| None), "delete the draft"),
            }
        }
        bail!("failed to delete the draft because of repeated update conflicts")
    }
}

fn describe_kept(request: &DeletionRequest) -> String {
    let name = request.name_any();
    let mut text = format!(
        "deletionrequest/{name} is no longer a draft and was not deleted. Its state is {:?}: {}",
        state(request),
        message(request)
    );
    if !request.has_ended() {
        text += &format!("\nTo cancel it: kubectl reprieve cancel {name}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn request(draft: bool, status: Value) -> DeletionRequest {
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "one"},
            "spec": {"target": {"kind": "Site", "ids": ["site-1"]}, "reason": "r", "draft": draft},
            "status": status,
        }))
        .expect("a request")
    }

    #[test]
    fn reports_the_state_of_a_kept_request() {
        let held = describe_kept(&request(false, json!({"state": "Held"})));
        assert!(held.contains("Held") && held.contains("kubectl reprieve cancel one"), "{held}");
        let purged = describe_kept(&request(false, json!({"state": "Completed"})));
        assert!(purged.contains("Completed") && !purged.contains("cancel"), "{purged}");
    }
}
