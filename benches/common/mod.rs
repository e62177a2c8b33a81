//! Helpers shared by the benchmarks.

#![allow(dead_code, reason = "each benchmark uses only some helpers")]

pub mod fleet;
pub mod unrelated_client;

use std::collections::HashSet;
use std::fmt::Debug;
use std::future::ready;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use reprieve::sandbox::{Process, Program, Sandbox};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub const REPRIEVE: &str = "/apis/reprieve.dev/v1alpha1";
/// Shutdown timeout. A clean shutdown releases the lease, so the next operator leads immediately.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent requests in the baseline and during setup.
pub const MAX_IN_FLIGHT: usize = 64;
/// Timeout for a single step.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(3600);
/// The flags of Velero's server in every tuned run. Its single default worker mostly sleeps.
pub const TUNED_VELERO: [&str; 4] = [
    "--client-qps=2000",
    "--client-burst=4000",
    "--disable-informer-cache",
    "--item-block-worker-count=4",
];

pub fn api_server_cpu(sandbox: &Sandbox) -> Duration {
    let server = sandbox.processes().find(|process| process.name() == Program::ApiServer.name());
    server.map(Process::cpu).unwrap_or_default()
}

/// Returns the upper median, or NaN for empty input.
pub fn median(all: impl IntoIterator<Item = f64>) -> f64 {
    let mut all = Vec::from_iter(all);
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Creates an object at `path`.
pub async fn post(client: &Client, path: String, object: Value) -> Result<()> {
    let request = http::Request::post(&path)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes())?;
    client.request::<Value>(request).await.with_context(|| format!("POST {path}")).map(drop)
}

/// Runs the futures, `MAX_IN_FLIGHT` at a time.
pub async fn in_parallel(
    all: impl Iterator<Item = impl Future<Output = Result<()>>>,
) -> Result<()> {
    stream::iter(all).buffer_unordered(MAX_IN_FLIGHT).try_collect().await
}

/// Applies a merge patch to the object at `path`.
pub async fn patch(client: &Client, path: String, patch: Value) -> Result<()> {
    let request = http::Request::patch(&path)
        .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
        .body(patch.to_string().into_bytes())?;
    client.request::<Value>(request).await.with_context(|| format!("PATCH {path}")).map(drop)
}

pub async fn get(client: &Client, path: &str) -> Result<Value> {
    let request = http::Request::get(path).body(vec![])?;
    client.request(request).await.with_context(|| format!("GET {path}"))
}

/// Polls the object at `path` and returns the first status that satisfies the predicate.
pub async fn status_when(
    client: &Client,
    path: &str,
    predicate: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let start_time = std::time::Instant::now();
    loop {
        let status = get(client, path).await?["status"].take();
        if predicate(&status) {
            return Ok(status);
        }
        ensure!(
            start_time.elapsed() < STEP_TIMEOUT,
            "timed out waiting for {path}; last status: {status}"
        );
        tokio::time::sleep(Duration::from_millis(10) + start_time.elapsed() / 100).await;
    }
}

/// Counts the objects of a kind that have ever satisfied a predicate. Uses a watch, because
/// repeated lists of a large fleet would distort the measurement.
pub struct Count(watch::Receiver<usize>, JoinSet<()>);

impl Count {
    pub fn start<K>(client: &Client, predicate: fn(&K) -> bool) -> Self
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let ((sender, count), mut task, mut matched) =
            (watch::channel(0), JoinSet::new(), HashSet::new());
        let all = watcher(Api::<K>::all(client.clone()), watcher::Config::default());
        task.spawn(all.default_backoff().applied_objects().for_each(move |object| {
            matched.extend(object.ok().filter(predicate).map(|object| object.name_any()));
            sender.send_replace(matched.len());
            ready(())
        }));
        Self(count, task)
    }

    pub fn now(&self) -> usize {
        *self.0.borrow()
    }

    pub async fn reaches(&self, number: usize) -> Result<()> {
        let mut count = self.0.clone();
        let reached = tokio::time::timeout(STEP_TIMEOUT, count.wait_for(|count| *count >= number));
        reached.await.with_context(|| {
            format!("timed out with {} of {number} objects done", *self.0.borrow())
        })??;
        Ok(())
    }
}
