//! Writes a status page for each site. The pages are static files, so they stay available when the
//! API server or the operator is down.

pub mod html;
mod state;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior};
use url::Url;

use self::html::html;
use self::state::{Page, PageState, pages};
use super::metrics::MessageMetrics;
use super::observe::Watches;
use crate::cluster::{Context, Error, Result};
use crate::kinds::Time;
use crate::store::{PageFiles, Store};

/// How often to check for changed pages.
const TICK: Duration = Duration::from_secs(2);
/// How often [`ALIVE_FILE`] is written.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// How often expired pages are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_IN_FLIGHT: usize = 16;

const STATE: &str = "state.json";
const INDEX: &str = "index.html";
/// The heartbeat file. It contains the time at which the operator last wrote it.
pub const ALIVE_FILE: &str = "alive.json";

/// Where the pages are stored, and the base URL at which they are served.
#[derive(Clone, Debug)]
pub struct PageSettings {
    pub files: PageFiles,
    pub address: Option<Url>,
}

/// Derives the URL of each page. It contains an unguessable token that never changes.
pub struct PageUrls {
    key: hmac::Key,
    base: Option<Url>,
}

impl PageUrls {
    pub async fn read(store: &Store, base: Option<Url>) -> Self {
        loop {
            match store.page_key().await {
                Ok(key) => return Self { key: hmac::Key::new(hmac::HMAC_SHA256, &key), base },
                Err(error) => {
                    tracing::warn!(%error, "cannot read the key for tenant page URLs; retrying")
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn token(&self, site_id: &str) -> String {
        let tag = hmac::sign(&self.key, site_id.as_bytes());
        tag.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns the URL of a site's page, or `None` if `--pages-address` is unset.
    pub fn url(&self, site_id: &str) -> Option<String> {
        let base = self.base.as_ref()?.as_str().trim_end_matches('/');
        // A CDN in front of a private bucket does not add the file name to a directory.
        Some(format!("{base}/{}/{INDEX}", self.token(site_id)))
    }
}

/// Keeps the pages up to date until the future is dropped.
pub async fn run(ctx: Context, watches: Arc<Watches>, files: PageFiles, urls: Arc<PageUrls>) {
    let mut existing = loop {
        match read(&files).await {
            Ok(existing) => break existing,
            Err(error) => report_and_wait(&ctx, &error).await,
        }
    };
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut alive, mut cleaned) = (None::<Instant>, None::<Instant>);
    loop {
        tick.tick().await;
        let now = ctx.now();
        let step = async {
            if alive.is_none_or(|at| at.elapsed() >= HEARTBEAT_INTERVAL) {
                let text = json!({ "time": now }).to_string();
                files.write(ALIVE_FILE, "application/json", text).await.map_err(write_error)?;
                alive = Some(Instant::now());
            }
            write(&files, &urls, &mut existing, &watches, now).await?;
            if cleaned.is_none_or(|at| at.elapsed() >= CLEANUP_INTERVAL) {
                remove_expired(&files, &urls, &mut existing, now).await?;
                cleaned = Some(Instant::now());
            }
            Ok(())
        };
        match step.await {
            Ok(()) => drop(ctx.metrics.of::<MessageMetrics>().pages_failing.set(0)),
            Err(error) => report_and_wait(&ctx, &error).await,
        }
    }
}

fn write_error(error: impl ToString) -> Error {
    Error::other("write the tenant pages", error)
}

async fn report_and_wait(ctx: &Context, error: &Error) {
    tracing::warn!("{error}");
    ctx.metrics.of::<MessageMetrics>().pages_failing.set(1);
    tokio::time::sleep(RETRY_DELAY).await;
}

/// Reads the existing pages, keyed by site ID.
async fn read(files: &PageFiles) -> Result<HashMap<String, Page>> {
    let all = files.all(STATE).await.map_err(write_error)?;
    let read = |path: String| async move {
        let bytes = files.read(&path).await.map_err(write_error)?;
        Ok::<_, Error>(bytes.and_then(|bytes| serde_json::from_slice::<Page>(&bytes).ok()))
    };
    let pages: Vec<Option<Page>> =
        stream::iter(all).map(read).buffer_unordered(MAX_IN_FLIGHT).try_collect().await?;
    Ok(pages.into_iter().flatten().map(|page| (page.id.clone(), page)).collect())
}

async fn write(
    files: &PageFiles,
    urls: &PageUrls,
    existing: &mut HashMap<String, Page>,
    watches: &Watches,
    now: Time,
) -> Result<()> {
    let wanted = pages(&watches.facts(None), existing, now);
    let changed = wanted.into_iter().filter(|(id, page)| existing.get(id) != Some(page));
    let changed: Vec<(String, Page)> = changed.collect();
    let write = |(id, page): (String, Page)| async move {
        let token = urls.token(&id);
        let html = html(&page, now);
        files
            .write(&format!("{token}/{INDEX}"), "text/html; charset=utf-8", html)
            .await
            .map_err(write_error)?;
        // Write the state last, because it marks the page as complete.
        let state = json!(page).to_string();
        files
            .write(&format!("{token}/{STATE}"), "application/json", state)
            .await
            .map_err(write_error)?;
        Ok::<_, Error>((id, page))
    };
    let mut writes = stream::iter(changed).map(write).buffer_unordered(MAX_IN_FLIGHT);
    while let Some((id, page)) = writes.try_next().await? {
        existing.insert(id, page);
    }
    Ok(())
}

/// Removes the pages of purged sites whose backup retention has ended.
async fn remove_expired(
    files: &PageFiles,
    urls: &PageUrls,
    existing: &mut HashMap<String, Page>,
    now: Time,
) -> Result<()> {
    let is_expired = |page: &Page| {
        page.state == PageState::Deleted && page.until.is_some_and(|until| until < now)
    };
    let expired: Vec<String> =
        existing.iter().filter(|(_, page)| is_expired(page)).map(|(id, _)| id.clone()).collect();
    for id in expired {
        for name in [INDEX, STATE] {
            files.remove(&format!("{}/{name}", urls.token(&id))).await.map_err(write_error)?;
        }
        existing.remove(&id);
    }
    Ok(())
}
