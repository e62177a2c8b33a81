//! Runs the hooks of a backup or restore one step at a time, and validates hooks with a dry run.

use std::time::Duration;

use http::Method;
use kube::Client;
use kube::core::Status;
use serde_json::{Value, json};

use super::decide::{Step, Turn, describe_hook, next, timeout_message, turn};
use super::dump::{self, Dump};
use super::job::{self, LiveJob};
use super::metrics::{HookMetrics, HookOutcome};
use crate::cluster::client::impersonate::{GRANT_PERMISSION_HINT, lacks_permission, request_as};
use crate::cluster::client::request::{self, get};
use crate::cluster::{During, Error, EventRecord, Metrics, Result, is_conflict, is_not_found};
use crate::kinds::{Hook, HookState, HookStatus, OnHookError, Reason, Time, names};

/// Retries of a forbidden request. A permission that was just granted may not be effective yet.
const RBAC_RETRIES: usize = 10;
const RBAC_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum length of a message in a hook's status.
const MAX_MESSAGE_CHARS: usize = 600;

/// Prefix of the status message of a hook whose Job the API server refuses to resume. The prefix is
/// the only record of the refusal.
const SUSPENDED: &str = "the Job could not be resumed and stays suspended";

/// The hooks of one backup or restore of a Site.
#[derive(Clone, Copy)]
pub struct Run<'a> {
    pub client: &'a Client,
    pub metrics: &'a Metrics,
    /// `beforeBackup`, `afterSnapshot`, `afterRestore` or `drill`.
    pub when: &'static str,
    pub namespace: &'a str,
    /// The label key and value that prove that the namespace belongs to the Site or drill.
    pub owner: (&'static str, &'a str),
    /// Identifies the backup or restore, including its UID. The Job's name and annotation derive
    /// from this text, so its format must stay the same across releases.
    pub subject: &'a str,
    pub hooks: &'a [Hook],
    /// The environment variables that describe the backup or restore.
    pub env: &'a [(&'a str, String)],
    /// What the hook of [`Run::next_dump`] needs, or why it cannot run.
    pub dump: Option<&'a Result<Dump, String>>,
}

impl<'a> Run<'a> {
    /// Returns the current hook and the name of its dump, if it has one.
    pub fn next_dump(&self, records: &'a [HookStatus]) -> Option<(&'a Hook, &'a str)> {
        let Turn::Current(hook, _) = turn(self.hooks, records) else { return None };
        Some((hook, hook.dump.as_deref()?))
    }

    /// Counts a finished hook and shortens its Job's TTL to one day. Call this after the result is
    /// in the status. If the patch fails, the Job's longer initial TTL applies.
    pub async fn finish_recorded(&self, record: &HookStatus) {
        if !record.state.has_ended() {
            return;
        }
        let outcome = record.state.reason().as_str();
        let label = HookOutcome { when: self.when, outcome };
        self.metrics.of::<HookMetrics>().ended.get_or_create(&label).inc();
        let Some(uid) = &record.job_uid else { return };
        let name = job::name(&record.name, self.subject);
        // If this fails, the Secret is deleted with the Job. Its ticket has expired long before.
        if self.hooks.iter().any(|hook| hook.name == record.name && hook.dump.is_some()) {
            let path = format!("{}/{name}", secrets(self.namespace));
            let _ = send(self.client, self.namespace, Method::DELETE, &path, &json!({})).await;
        }
        let path = format!("{}/{name}", jobs(self.namespace));
        let spec = json!({ "ttlSecondsAfterFinished": job::RECORDED_TTL_SECONDS });
        let patch = json!({ "metadata": { "uid": uid }, "spec": spec });
        let sent = send(self.client, self.namespace, Method::PATCH, &path, &patch).await;
        if !matches!(sent, Ok(WriteResult::Done(_))) {
            tracing::debug!(path, "cannot shorten the TTL of a hook's Job to one day");
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// A status that must be persisted before the next step, and an event to emit.
    Record(HookStatus, Option<EventRecord>),
    /// A hook is running.
    Wait(String),
    /// All hooks have finished, and none with `onError: Fail` has failed.
    Done,
    /// A hook with `onError: Fail` failed, so no later hook runs.
    Failed(Reason, String),
}

/// Adds a hook's status to `records`, or replaces its previous status.
pub fn upsert_record(records: &mut Vec<HookStatus>, new: HookStatus) {
    match records.iter_mut().find(|old| old.name == new.name) {
        Some(old) => *old = new,
        None => records.push(new),
    }
}

/// Runs one step. The caller must add each [`Progress::Record`] to `records` before the next call.
pub async fn step(run: &Run<'_>, records: &[HookStatus], now: Time) -> Result<Progress> {
    let (hook, record) = match turn(run.hooks, records) {
        Turn::Done => return Ok(Progress::Done),
        Turn::Stopped(record) => {
            return Ok(Progress::Failed(record.state.reason(), describe_hook(record)));
        }
        Turn::Current(hook, record) => (hook, record),
    };
    let runner = HookRunner { run, hook, record, now };
    let live = runner.read().await?;
    match next(hook, record, live.as_ref(), run.subject, now) {
        Step::Create => runner.create().await,
        Step::Begin { uid } => Ok(runner.begin(uid)),
        Step::Resume { uid } => runner.resume(&uid).await,
        Step::Wait => runner.poll().await,
        Step::Stop { uid } => {
            let suspended = live.is_some_and(|live| live.suspended);
            runner.stop(&uid, suspended).await
        }
        Step::End(state, message) => runner.end(state, message).await,
    }
}

struct HookRunner<'a> {
    run: &'a Run<'a>,
    hook: &'a Hook,
    record: Option<&'a HookStatus>,
    now: Time,
}

enum WriteResult {
    Done(Value),
    Conflict,
    Refused(String),
}

impl HookRunner<'_> {
    fn name(&self) -> String {
        job::name(&self.hook.name, self.run.subject)
    }

    fn path(&self) -> String {
        format!("{}/{}", jobs(self.run.namespace), self.name())
    }

    fn waiting(&self) -> Progress {
        let (name, namespace) = (self.name(), self.run.namespace);
        let waiting_for = format!("waiting for hook {}", self.hook.name);
        let see = format!("see kubectl describe job {name} -n {namespace}");
        Progress::Wait(match self.record.and_then(|record| record.message.as_deref()) {
            Some(why) => format!("{waiting_for}: {why}; {see}"),
            None => format!("{waiting_for}; {see}"),
        })
    }

    /// Keeps waiting, and records any Pod problem. The problem cannot be read later, because the
    /// Pods are deleted when the Job's deadline passes.
    async fn poll(&self) -> Result<Progress> {
        let problem = job::pod_problem(&self.pods().await?);
        match self.record {
            Some(record)
                if problem != record.message && (problem.is_some() || record.stays_suspended) =>
            {
                Ok(Progress::Record(
                    HookStatus { message: problem, stays_suspended: false, ..record.clone() },
                    None,
                ))
            }
            _ => Ok(self.waiting()),
        }
    }

    async fn get(&self, path: &str) -> Result<Option<Value>> {
        get(self.run.client, path).await.during(format!("read {path}"))
    }

    async fn read(&self) -> Result<Option<LiveJob>> {
        let live = self.get(&self.path()).await?;
        Ok(live.as_ref().map(job::read))
    }

    async fn create(&self) -> Result<Progress> {
        let namespace = self.run.namespace;
        let live = self.get(&format!("/api/v1/namespaces/{namespace}")).await?;
        let (label, value) = self.run.owner;
        if !live.is_some_and(|live| live["metadata"]["labels"][label] == value) {
            let why = format!("namespace {namespace} does not have the label {label}={value}");
            return Ok(self.ended(HookState::Refused, why));
        }
        let mut job = job::job(self.hook, self.run.namespace, self.run.subject, self.run.env);
        match (dump::problem(self.run.when, self.hook), &self.hook.dump, self.run.dump) {
            (Some(why), ..) => return Ok(self.ended(HookState::Refused, why.to_owned())),
            (_, Some(_), Some(Err(why))) => return Ok(self.ended(HookState::Refused, why.clone())),
            (_, Some(name), Some(Ok(dump))) => dump.apply(&mut job, name),
            _ => {}
        }
        let path = jobs(self.run.namespace);
        match send(self.run.client, self.run.namespace, Method::POST, &path, &job).await? {
            WriteResult::Done(live) => Ok(self.begin(job::read(&live).uid)),
            // A Job with this name already exists. The next reconcile checks who created it.
            WriteResult::Conflict => Ok(self.waiting()),
            WriteResult::Refused(why) => Ok(self.ended(HookState::Refused, why)),
        }
    }

    fn begin(&self, uid: String) -> Progress {
        let record = HookStatus {
            job_uid: Some(uid),
            start_time: Some(self.now),
            ..self.status(HookState::Running, None)
        };
        let text = format!("started hook {} ({})", self.hook.name, self.run.when);
        Progress::Record(record, Some(EventRecord::normal(Reason::HookRunning, text)))
    }

    fn status(&self, state: HookState, message: Option<String>) -> HookStatus {
        let old = self.record;
        HookStatus {
            stays_suspended: false,
            name: self.hook.name.clone(),
            state,
            job: Some(format!("{}/{}", self.run.namespace, self.name())),
            job_uid: old.and_then(|old| old.job_uid.clone()),
            start_time: old.and_then(|old| old.start_time),
            completion_time: state.has_ended().then_some(self.now),
            message,
        }
    }

    /// Patches the Job if it still has this UID. The next reconcile handles a conflict.
    async fn patch(&self, uid: &str, spec: Value) -> Result<WriteResult> {
        let patch = json!({ "metadata": { "uid": uid }, "spec": spec });
        let path = self.path();
        send(self.run.client, self.run.namespace, Method::PATCH, &path, &patch).await
    }

    async fn resume(&self, uid: &str) -> Result<Progress> {
        if let Some(Ok(dump)) = self.run.dump {
            let (namespace, secret) =
                (self.run.namespace, dump.secret(self.hook, &self.name(), uid));
            let path = secrets(namespace);
            if let WriteResult::Refused(why) =
                send(self.run.client, namespace, Method::POST, &path, &secret).await?
            {
                return Ok(self.not_resumed(&why));
            }
        }
        match self.patch(uid, json!({ "suspend": false })).await? {
            WriteResult::Done(_) | WriteResult::Conflict => Ok(self.waiting()),
            // The refusal may be temporary, so keep retrying until the hook times out.
            WriteResult::Refused(why) => Ok(self.not_resumed(&why)),
        }
    }

    fn not_resumed(&self, why: &str) -> Progress {
        match self.record {
            // Report only the first refusal, because its text may differ on each attempt.
            Some(record) if !record.stays_suspended => {
                let why: String =
                    format!("{SUSPENDED}: {why}").chars().take(MAX_MESSAGE_CHARS).collect();
                let record =
                    HookStatus { message: Some(why), stays_suspended: true, ..record.clone() };
                let event = EventRecord::warning(Reason::HookRefused, describe_hook(&record));
                Progress::Record(record, Some(event))
            }
            _ => self.waiting(),
        }
    }

    async fn stop(&self, uid: &str, suspended: bool) -> Result<Progress> {
        // Read the Pods first, because they are deleted when the Job exceeds its deadline.
        let pods = self.pods().await?;
        let recorded = self.record.and_then(|record| record.message.clone());
        let why = job::pod_problem(&pods).or(recorded).unwrap_or_else(|| job::pod_summary(&pods));
        if suspended {
            // A suspended Job has no running deadline, and the operator will not resume it.
            let (name, namespace) = (self.name(), self.run.namespace);
            let why =
                format!("{why}; to remove the Job, run kubectl delete job {name} -n {namespace}");
            return Ok(self.ended(HookState::TimedOut, timeout_message(self.hook, &why)));
        }
        // Expire the Job now. If this patch is refused, the Job's original deadline stops it later.
        self.patch(uid, json!({ "activeDeadlineSeconds": 1 })).await?;
        Ok(self.ended(HookState::TimedOut, timeout_message(self.hook, &why)))
    }

    async fn end(&self, state: HookState, message: String) -> Result<Progress> {
        let why = match state {
            HookState::Failed => job::pod_problem(&self.pods().await?),
            HookState::TimedOut => self.record.and_then(|record| record.message.clone()),
            _ => None,
        };
        Ok(self.ended(state, why.map_or(message.clone(), |why| format!("{message}; {why}"))))
    }

    fn ended(&self, state: HookState, message: String) -> Progress {
        let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
        let record = self.status(state, Some(message));
        let continues = state.is_error() && self.hook.on_error == OnHookError::Continue;
        let suffix = if continues { "; continuing because onError is Continue" } else { "" };
        let event = format!("{}{suffix}", describe_hook(&record));
        let event = match state.is_error() {
            true => EventRecord::warning(state.reason(), event),
            false => EventRecord::normal(state.reason(), event),
        };
        Progress::Record(record, Some(event))
    }

    async fn pods(&self) -> Result<Vec<Value>> {
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector=batch.kubernetes.io%2Fjob-name%3D{}",
            self.run.namespace,
            self.name()
        );
        let pods = self.get(&path).await?;
        Ok(pods.and_then(|list| list["items"].as_array().cloned()).unwrap_or_default())
    }
}

fn jobs(namespace: &str) -> String {
    format!("/apis/batch/v1/namespaces/{namespace}/jobs")
}

fn secrets(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/secrets")
}

/// Sends a request that impersonates the Site's ServiceAccount.
async fn send(
    client: &Client,
    namespace: &str,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<WriteResult> {
    let operation = format!("write a hook's Job in namespace {namespace}");
    let type_ = match method {
        Method::PATCH => "application/merge-patch+json",
        _ => "application/json",
    };
    let separator = if path.contains('?') { '&' } else { '?' };
    let path =
        format!("{path}{separator}fieldManager={}&fieldValidation=Strict", names::FIELD_MANAGER);
    let mut retries = 0;
    loop {
        let request = request_as(namespace, names::APP_ACCOUNT)
            .ok_or_else(|| Error::other(&operation, "the ServiceAccount name is invalid"))?
            .method(&method)
            .uri(&path);
        let error = match request::send(client, request, type_, body.to_string()).await {
            Ok(live) => return Ok(WriteResult::Done(live)),
            Err(error) => error,
        };
        let gone = method == Method::PATCH && is_not_found(&error);
        if gone || is_conflict(&error) {
            return Ok(WriteResult::Conflict);
        }
        let kube::Error::Api(status) = &error else { return Err(error).during(operation) };
        // The RoleBinding may have been created a moment ago.
        if lacks_permission(status) && retries < RBAC_RETRIES {
            retries += 1;
            tokio::time::sleep(RBAC_RETRY_DELAY).await;
            continue;
        }
        return match refusal(status) {
            Some(why) => Ok(WriteResult::Refused(why)),
            None => Err(error).during(operation),
        };
    }
}

/// Returns why the API server rejected the Job. Returns `None` for a server problem that a retry
/// may fix.
fn refusal(status: &Status) -> Option<String> {
    let message = &status.message;
    match status.code {
        429 => None,
        403 if lacks_permission(status) => Some(format!("{message}; {GRANT_PERMISSION_HINT}")),
        400..=499 => Some(message.clone()),
        _ => None,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedHook {
    /// The hook's phase and name, such as `beforeBackup/dump`.
    pub hook: String,
    pub why: String,
}

/// Creates each hook's Job as a dry run, impersonating the namespace's ServiceAccount. Returns the
/// hooks that the API server rejects.
pub async fn check(
    client: &Client,
    namespace: &str,
    hooks: &[(&'static str, Hook)],
) -> Result<Vec<RejectedHook>> {
    let path = format!("{}?dryRun=All", jobs(namespace));
    let mut rejected = vec![];
    for (when, hook) in hooks {
        let job = job::job(hook, namespace, "a dry run", &[]);
        let result = match dump::problem(when, hook) {
            Some(why) => WriteResult::Refused(why.to_owned()),
            None => send(client, namespace, Method::POST, &path, &job).await?,
        };
        if let WriteResult::Refused(why) = result {
            let why = why.chars().take(MAX_MESSAGE_CHARS).collect();
            rejected.push(RejectedHook { hook: format!("{when}/{}", hook.name), why });
        }
    }
    Ok(rejected)
}
