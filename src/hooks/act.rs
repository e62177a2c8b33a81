//! One step of the hooks of a backup or restore, carried out; and the dry run of a Site's hooks.

use std::time::Duration;

use http::Method;
use kube::Client;
use kube::core::Status;
use serde_json::{Value, json};

use super::decide::{Step, Turn, in_words, next, too_long, turn};
use super::job::{self, Live};
use super::metrics::{HookMetrics, HookOutcome};
use crate::api::{Hook, HookState, HookStatus, OnHookError, Reason, Time, names};
use crate::cluster::client::impersonate::{HOW_TO_GIVE, lacks_right, request_as};
use crate::cluster::client::request::{self, get};
use crate::cluster::{During, Error, EventRecord, Metrics, Result, is_conflict, is_not_found};

/// How often a right that was perhaps just given is waited for, and how long each time.
const RIGHTS: usize = 10;
const RIGHTS_WAIT: Duration = Duration::from_millis(200);
/// Characters of an API server's message that are kept.
const MESSAGE: usize = 600;

/// What is said of a Job that the API server does not let run.
const SUSPENDED: &str = "its Job may not be let run, and stays suspended";

/// The hooks of one backup or restore of a site.
pub struct Run<'a> {
    pub client: &'a Client,
    pub metrics: &'a Metrics,
    /// `beforeBackup`, `afterRestore` or `drill`.
    pub when: &'static str,
    pub namespace: &'a str,
    /// The label, and its value, by which the namespace is that of the site, or of the drill.
    pub owner: (&'static str, &'a str),
    /// For what, with a UID: no other backup or restore says the same.
    pub of: &'a str,
    pub hooks: &'a [Hook],
    /// The environment variables that describe the backup or restore.
    pub env: &'a [(&'a str, String)],
}

impl Run<'_> {
    /// Counts a hook that ended, once that is written down, and has its Job go a day later. Where that
    /// cannot be said now, the Job goes by itself after a longer time.
    pub async fn written(&self, record: &HookStatus) {
        if !record.state.has_ended() {
            return;
        }
        let outcome = record.state.reason().as_str();
        let label = HookOutcome { when: self.when, outcome };
        self.metrics.of::<HookMetrics>().ended.get_or_create(&label).inc();
        let Some(uid) = &record.job_uid else { return };
        let path = format!("{}/{}", jobs(self.namespace), job::name(&record.name, self.of));
        let spec = json!({ "ttlSecondsAfterFinished": job::STAYS_SECONDS });
        let patch = json!({ "metadata": { "uid": uid }, "spec": spec });
        let sent = send(self.client, self.namespace, Method::PATCH, &path, &patch).await;
        if !matches!(sent, Ok(Sent::Done(_))) {
            tracing::debug!(path, "the Job of a hook stays longer than a day");
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// To be written down before the next step; and what to tell.
    Record(HookStatus, Option<EventRecord>),
    /// A hook is under way.
    Wait(String),
    /// All of them ended, and none that matters badly.
    Done,
    /// One did not end well, and nothing goes on after it.
    Failed(Reason, String),
}

/// Puts what was said of a hook among the records, in the place of what was said before.
pub fn note(records: &mut Vec<HookStatus>, new: HookStatus) {
    match records.iter_mut().find(|old| old.name == new.name) {
        Some(old) => *old = new,
        None => records.push(new),
    }
}

/// Carries out one step of these hooks. Each answer [`Progress::Record`] must be in `records` the
/// next time.
pub async fn step(run: &Run<'_>, records: &[HookStatus], now: Time) -> Result<Progress> {
    let (hook, record) = match turn(run.hooks, records) {
        Turn::Done => return Ok(Progress::Done),
        Turn::Stopped(record) => {
            return Ok(Progress::Failed(record.state.reason(), in_words(record)));
        }
        Turn::Of(hook, record) => (hook, record),
    };
    let one = One { run, hook, record, now };
    let live = one.read().await?;
    match next(hook, record, live.as_ref(), run.of, now) {
        Step::Create => one.create().await,
        Step::Begin { uid } => Ok(one.begin(uid)),
        Step::Resume { uid } => one.resume(&uid).await,
        Step::Wait => one.look().await,
        Step::Stop { uid } => {
            let suspended = live.is_some_and(|live| live.suspended);
            one.stop(&uid, suspended).await
        }
        Step::End(state, message) => one.end(state, message).await,
    }
}

/// Whether it is written down that the Job may not be let run.
fn is_refusal(record: &HookStatus) -> bool {
    record.message.as_ref().is_some_and(|message| message.starts_with(SUSPENDED))
}

struct One<'a> {
    run: &'a Run<'a>,
    hook: &'a Hook,
    record: Option<&'a HookStatus>,
    now: Time,
}

enum Sent {
    Done(Value),
    Conflict,
    Refused(String),
}

impl One<'_> {
    fn name(&self) -> String {
        job::name(&self.hook.name, self.run.of)
    }

    fn path(&self) -> String {
        format!("{}/{}", jobs(self.run.namespace), self.name())
    }

    fn waits(&self) -> Progress {
        let (name, namespace) = (self.name(), self.run.namespace);
        let what = format!("waits for the hook {}", self.hook.name);
        let see = format!("see kubectl describe job {name} -n {namespace}");
        Progress::Wait(match self.record.and_then(|record| record.message.as_deref()) {
            Some(why) => format!("{what}: {why}; {see}"),
            None => format!("{what}; {see}"),
        })
    }

    /// Waits, and notes what keeps it from getting on: once its deadline has passed, its Pods are
    /// gone.
    async fn look(&self) -> Result<Progress> {
        let trouble = job::trouble(&self.pods().await?);
        match self.record {
            Some(record)
                if trouble != record.message && (trouble.is_some() || is_refusal(record)) =>
            {
                Ok(Progress::Record(HookStatus { message: trouble, ..record.clone() }, None))
            }
            _ => Ok(self.waits()),
        }
    }

    async fn get(&self, path: &str) -> Result<Option<Value>> {
        get(self.run.client, path).await.during(format!("read {path}"))
    }

    async fn read(&self) -> Result<Option<Live>> {
        let live = self.get(&self.path()).await?;
        Ok(live.as_ref().map(job::read))
    }

    async fn create(&self) -> Result<Progress> {
        let namespace = self.run.namespace;
        let live = self.get(&format!("/api/v1/namespaces/{namespace}")).await?;
        let (label, value) = self.run.owner;
        if !live.is_some_and(|live| live["metadata"]["labels"][label] == value) {
            let why = format!("the namespace {namespace} has not the label {label}={value}");
            return Ok(self.ended(HookState::Refused, why));
        }
        let job = job::job(self.hook, self.run.namespace, self.run.of, self.run.env);
        let path = jobs(self.run.namespace);
        match send(self.run.client, self.run.namespace, Method::POST, &path, &job).await? {
            Sent::Done(live) => Ok(self.begin(job::read(&live).uid)),
            // Somebody was faster; what that is, the next look says.
            Sent::Conflict => Ok(self.waits()),
            Sent::Refused(why) => Ok(self.ended(HookState::Refused, why)),
        }
    }

    fn begin(&self, uid: String) -> Progress {
        let record = HookStatus {
            job_uid: Some(uid),
            start_time: Some(self.now),
            ..self.status(HookState::Running, None)
        };
        let note = format!("the hook {} of {} has begun", self.hook.name, self.run.when);
        Progress::Record(record, Some(EventRecord::normal(Reason::HookRunning, note)))
    }

    fn status(&self, state: HookState, message: Option<String>) -> HookStatus {
        let old = self.record;
        HookStatus {
            name: self.hook.name.clone(),
            state,
            job: Some(format!("{}/{}", self.run.namespace, self.name())),
            job_uid: old.and_then(|old| old.job_uid.clone()),
            start_time: old.and_then(|old| old.start_time),
            completion_time: state.has_ended().then_some(self.now),
            message,
        }
    }

    /// Changes the Job, if it is still this one. A conflict is found out by the next look.
    async fn patch(&self, uid: &str, spec: Value) -> Result<Sent> {
        let patch = json!({ "metadata": { "uid": uid }, "spec": spec });
        let path = self.path();
        send(self.run.client, self.run.namespace, Method::PATCH, &path, &patch).await
    }

    async fn resume(&self, uid: &str) -> Result<Progress> {
        match self.patch(uid, json!({ "suspend": false })).await? {
            Sent::Done(_) | Sent::Conflict => Ok(self.waits()),
            // It is there, and what refuses it may pass: its time runs.
            Sent::Refused(why) => Ok(self.not_resumed(&why)),
        }
    }

    fn not_resumed(&self, why: &str) -> Progress {
        match self.record {
            // Told once: the words of a refusal may be others each time.
            Some(record) if !is_refusal(record) => {
                let why: String = format!("{SUSPENDED}: {why}").chars().take(MESSAGE).collect();
                let record = HookStatus { message: Some(why), ..record.clone() };
                let note = EventRecord::warning(Reason::HookRefused, in_words(&record));
                Progress::Record(record, Some(note))
            }
            _ => self.waits(),
        }
    }

    async fn stop(&self, uid: &str, suspended: bool) -> Result<Progress> {
        // Asked first: a Job that is over its deadline has no Pods.
        let pods = self.pods().await?;
        let noted = self.record.and_then(|record| record.message.clone());
        let why = job::trouble(&pods).or(noted).unwrap_or_else(|| job::standing(&pods));
        if suspended {
            // No deadline ends it, and nobody lets it run any more.
            let (name, namespace) = (self.name(), self.run.namespace);
            let why = format!("{why}; to take it away: kubectl delete job {name} -n {namespace}");
            return Ok(self.ended(HookState::TimedOut, too_long(self.hook, &why)));
        }
        // Its own deadline may be later, and ends it by itself where this is refused.
        self.patch(uid, json!({ "activeDeadlineSeconds": 1 })).await?;
        Ok(self.ended(HookState::TimedOut, too_long(self.hook, &why)))
    }

    async fn end(&self, state: HookState, message: String) -> Result<Progress> {
        let why = match state {
            HookState::Failed => job::trouble(&self.pods().await?),
            HookState::TimedOut => self.record.and_then(|record| record.message.clone()),
            _ => None,
        };
        Ok(self.ended(state, why.map_or(message.clone(), |why| format!("{message}; {why}"))))
    }

    fn ended(&self, state: HookState, message: String) -> Progress {
        let message: String = message.chars().take(MESSAGE).collect();
        let record = self.status(state, Some(message));
        let goes_on = state.is_error() && self.hook.on_error == OnHookError::Continue;
        let more = if goes_on { "; its onError is Continue" } else { "" };
        let note = format!("{}{more}", in_words(&record));
        let note = match state.is_error() {
            true => EventRecord::warning(state.reason(), note),
            false => EventRecord::normal(state.reason(), note),
        };
        Progress::Record(record, Some(note))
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

/// Sends a request as the site's account.
async fn send(
    client: &Client,
    namespace: &str,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Sent> {
    let doing = format!("write the Job of a hook in namespace {namespace}");
    let type_ = match method {
        Method::PATCH => "application/merge-patch+json",
        _ => "application/json",
    };
    let and = if path.contains('?') { '&' } else { '?' };
    let path = format!("{path}{and}fieldManager={}&fieldValidation=Strict", names::FIELD_MANAGER);
    let mut tried = 0;
    loop {
        let request = request_as(namespace, names::APP_ACCOUNT)
            .ok_or_else(|| Error::answer(&doing, "no account can have that name"))?
            .method(&method)
            .uri(&path);
        let error = match request::send(client, request, type_, body.to_string()).await {
            Ok(live) => return Ok(Sent::Done(live)),
            Err(error) => error,
        };
        let gone = method == Method::PATCH && is_not_found(&error);
        if gone || is_conflict(&error) {
            return Ok(Sent::Conflict);
        }
        let kube::Error::Api(status) = &error else { return Err(error).during(doing) };
        // The account may have been bound a moment ago.
        if lacks_right(status) && tried < RIGHTS {
            tried += 1;
            tokio::time::sleep(RIGHTS_WAIT).await;
            continue;
        }
        return match refusal(status) {
            Some(why) => Ok(Sent::Refused(why)),
            None => Err(error).during(doing),
        };
    }
}

/// What an answer says about the Job. None: it says something about the API server, and trying
/// again may help.
fn refusal(status: &Status) -> Option<String> {
    let message = &status.message;
    match status.code {
        429 => None,
        403 if lacks_right(status) => Some(format!("{message}; {HOW_TO_GIVE}")),
        400..=499 => Some(message.clone()),
        _ => None,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The hook, as `beforeBackup/dump`.
    pub hook: String,
    pub why: String,
}

/// Tries by a dry run whether the Jobs of these hooks can be created in this namespace as its
/// account. Gives those that cannot.
pub async fn check(
    client: &Client,
    namespace: &str,
    hooks: &[(&'static str, Hook)],
) -> Result<Vec<Checked>> {
    let path = format!("{}?dryRun=All", jobs(namespace));
    let mut wrong = vec![];
    for (when, hook) in hooks {
        let job = job::job(hook, namespace, "a dry run", &[]);
        if let Sent::Refused(why) = send(client, namespace, Method::POST, &path, &job).await? {
            let why = why.chars().take(MESSAGE).collect();
            wrong.push(Checked { hook: format!("{when}/{}", hook.name), why });
        }
    }
    Ok(wrong)
}
