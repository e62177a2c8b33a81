//! One running test: its objects, its progress, its time limit and its result.

use std::time::{Duration, Instant};

use kube::{Api, ResourceExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::client::impersonate::delete_as_site;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Error, Result};
use crate::hold::read::version_of;
use crate::kinds::Site;
use crate::kinds::check::{self, Outcome, Report};

const POLL: Duration = Duration::from_millis(500);

/// Why a test ends without success.
pub struct Stop {
    pub outcome: Outcome,
    pub cause: String,
    /// If unset, the advice of the current step applies.
    pub fix: Option<&'static str>,
    pub is_unfinished: bool,
}

impl Stop {
    pub fn failed(cause: impl Into<String>, fix: &'static str) -> Self {
        Self { fix: Some(fix), ..Self::because(cause) }
    }

    pub fn because(cause: impl Into<String>) -> Self {
        Self { outcome: Outcome::Failed, cause: cause.into(), fix: None, is_unfinished: false }
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::failed(error.to_string(), "Fix that error, and run the check again")
    }
}

#[derive(Default)]
struct Step {
    name: &'static str,
    fix: &'static str,
    /// What the step was last waiting for.
    obstacle: Option<String>,
}

pub struct Run<'a> {
    pub ctx: &'a Context,
    pub site: &'a Site,
    /// The name of the Site, its namespace, its Backup and its Restore.
    pub name: String,
    started: Instant,
    step: Mutex<Step>,
}

impl<'a> Run<'a> {
    pub fn new(ctx: &'a Context, site: &'a Site) -> Self {
        Self { ctx, site, name: site.name_any(), started: Instant::now(), step: Mutex::default() }
    }

    /// Starts a step. `fix` is the advice if it fails.
    pub async fn begin(&self, name: &'static str, fix: &'static str) -> Result<()> {
        *self.step.lock() = Step { name, fix, obstacle: None };
        self.write(Report { message: name.to_owned(), ..Report::default() }).await
    }

    /// Waits before the next poll, and remembers why.
    pub async fn pause(&self, obstacle: Option<String>) {
        self.step.lock().obstacle = obstacle;
        tokio::time::sleep(POLL).await;
    }

    /// Reads an object of the core API group in the scratch namespace.
    pub async fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        untyped::get(&self.ctx.client, kind, Some(&self.name), name).await
    }

    /// Creates an object of the core API group in the scratch namespace.
    pub async fn create(&self, kind: &str, name: &str, mut fields: Value) -> Result<()> {
        fields["apiVersion"] = json!("v1");
        fields["kind"] = json!(kind);
        fields["metadata"] = json!({ "name": name, "namespace": self.name });
        untyped::create(&self.ctx.client, &fields).await
    }

    /// Deletes an object in the scratch namespace as a tenant's tool would, and waits until it is gone.
    pub async fn remove(&self, kind: &str, name: &str) -> Result<()> {
        let plural = format!("{}s", kind.to_lowercase());
        while let Some(live) = self.get(kind, name).await? {
            let version = version_of(&live["metadata"]);
            match delete_as_site(&self.ctx.client, &self.name, &plural, &version, false).await {
                Err(error) if !error.is_conflict() => return Err(error),
                _ => self.pause(Some(format!("{kind} {name} is still being deleted"))).await,
            }
        }
        Ok(())
    }

    /// Ends at the time limit, or when the user has stopped the check.
    pub async fn interruption(&self, seconds: u64) -> Stop {
        let api = Api::<Site>::all(self.ctx.client.clone());
        while self.started.elapsed().as_secs() < seconds {
            tokio::time::sleep(POLL * 2).await;
            let live = api.get_metadata(&self.name).await;
            if live.is_ok_and(|it| it.annotations().contains_key(check::DONE)) {
                return Stop {
                    is_unfinished: true,
                    ..Stop::failed("the check was stopped", "Run it again")
                };
            }
        }

        let obstacle = self.step.lock().obstacle.take().map(|why| format!(": {why}"));
        let obstacle = obstacle.unwrap_or_default();
        let cause = format!("no result within the {seconds} s of --timeout{obstacle}");
        Stop { is_unfinished: true, ..Stop::because(cause) }
    }

    pub async fn finish(&self, result: Result<String, Stop>) -> Result<()> {
        let step = std::mem::take(&mut *self.step.lock());
        let report = match result {
            Ok(message) => Report { result: Some(Outcome::Passed), message, ..Report::default() },
            Err(Stop { outcome, cause, fix, is_unfinished }) => Report {
                unfinished: is_unfinished,
                result: Some(outcome),
                message: if step.name.is_empty() {
                    cause
                } else {
                    format!("while {}: {cause}", step.name)
                },
                fix: Some(fix.unwrap_or(step.fix).to_owned()),
                ..Report::default()
            },
        };
        self.write(Report { completion_time: Some(self.ctx.now()), ..report }).await
    }

    async fn write(&self, report: Report) -> Result<()> {
        let text =
            json!(Report { seconds: self.started.elapsed().as_secs(), ..report }).to_string();
        let patch = json!({ "metadata": { "annotations": { (check::REPORT): text } } });
        let site = untyped::in_any_version(&json!(self.site));
        untyped::patch(&self.ctx.client, &site, patch).await.map(drop)
    }
}
