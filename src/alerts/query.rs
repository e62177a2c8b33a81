//! Queries firing alerts through Alertmanager's v2 API. Requests that reconcile at about the same
//! time share one response.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CACHE_CONTROL, DATE};
use reqwest::{Client, StatusCode};
use serde::Deserialize;

use super::credentials::Credentials;
use super::facts::{Alert, AlertResponse, AlertResponses};
use crate::cluster::client::own_secret;
use crate::cluster::runtime::metrics::Source;
use crate::cluster::{Context, chain};
use crate::kinds::{Alertmanager, Time};

/// The maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Queries every state, so that silenced, inhibited and unprocessed alerts are included.
const ALERTS: &str = "/api/v2/alerts?active=true&silenced=true&inhibited=true&unprocessed=true";
const STATUS: &str = "/api/v2/status";

/// The last response from each Alertmanager.
#[derive(Debug, Default)]
pub(crate) struct Sources(Mutex<HashMap<Alertmanager, Arc<Slot>>>);

type Slot = tokio::sync::Mutex<State>;

#[derive(Debug, Default)]
struct State {
    /// The last response and the time when its query was sent.
    last: Option<(Instant, Arc<AlertResponse>)>,
    /// The HTTP client and its CA bundle. It is cached because loading the system CAs is slow.
    client: Cached,
}

impl Sources {
    /// Returns responses to queries that were sent at most `max_age` ago.
    pub async fn query_all(
        &self,
        ctx: &Context,
        sources: Vec<Alertmanager>,
        max_age: Duration,
    ) -> AlertResponses {
        let queries = sources.into_iter().map(async |source| {
            let response = self.query_cached(ctx, &source, max_age).await;
            (source, response)
        });
        futures::future::join_all(queries).await
    }

    async fn query_cached(
        &self,
        ctx: &Context,
        source: &Alertmanager,
        max_age: Duration,
    ) -> Arc<AlertResponse> {
        let now = Instant::now();
        let oldest = now.checked_sub(max_age).unwrap_or(now);
        let slot = {
            let mut all = self.0.lock();
            all.entry(source.clone()).or_default().clone()
        };
        // A caller that waits for this lock reuses the previous caller's response if it is recent
        // enough.
        let mut slot = slot.lock().await;
        if let Some((at, response)) = slot.last.as_ref()
            && *at >= oldest
        {
            return response.clone();
        }
        let at = Instant::now();
        let response = Arc::new(query(ctx, source, &mut slot.client).await);
        let is_up = |response: &AlertResponse| matches!(response, AlertResponse::Alerts { .. });
        let up = is_up(&response);
        let was_up = slot.last.as_ref().is_none_or(|(_, last)| is_up(last));
        let label = Source { url: source.url.clone() };
        ctx.metrics.alert_source_up.get_or_create(&label).set(i64::from(up));
        if !up && was_up {
            tracing::warn!(url = source.url, ?response, "cannot read alerts from Alertmanager");
        }
        slot.last = Some((at, response.clone()));
        response
    }
}

type Cached = Option<(Option<Vec<u8>>, Client)>;

/// Why a query failed.
enum Failure {
    Down(String),
    Invalid(String),
}

impl From<Failure> for AlertResponse {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Down(why) => Self::Down(why),
            Failure::Invalid(why) => Self::Invalid(why),
        }
    }
}

async fn query(ctx: &Context, source: &Alertmanager, cached: &mut Cached) -> AlertResponse {
    let limit = Duration::from_secs(source.timeout_seconds.clamp(1, 30).unsigned_abs());
    let until = tokio::time::Instant::now() + limit;
    let timed_out = || format!("{} did not respond within {limit:?}", source.url);
    let queries = ctx.now();
    let alerts = async {
        let secret = Credentials::read(ctx, source).await.map_err(Failure::Down)?;
        let client = client(secret.ca.as_deref(), cached).map_err(Failure::Down)?;
        let response = get(&client, source, &secret, ALERTS, parse).await?;
        Ok::<_, Failure>((client, secret, response))
    };
    let (client, secret, (all, responded)) = match tokio::time::timeout_at(until, alerts).await {
        Ok(Ok(response)) => response,
        Ok(Err(failure)) => return failure.into(),
        Err(_) => return AlertResponse::Down(timed_out()),
    };
    // Query the status second, to detect a restart between the two queries. Reuse the connection,
    // because several replicas may share one address. A failure here must not hide an alert.
    let status = get(&client, source, &secret, STATUS, parse_status);
    let started = match tokio::time::timeout_at(until, status).await {
        Ok(Ok((started, _))) => Ok(started),
        Ok(Err(Failure::Down(why) | Failure::Invalid(why))) => Err(why),
        Err(_) => Err(timed_out()),
    };
    AlertResponse::Alerts { all, queried: queries, responded, started }
}

/// Fetches and parses a path. Also returns the response's `Date` header, if any.
async fn get<T>(
    client: &Client,
    source: &Alertmanager,
    secret: &Credentials,
    path: &str,
    parse: fn(&[u8]) -> Result<T, String>,
) -> Result<(T, Option<Time>), Failure> {
    let url = format!("{}{path}", source.url.trim_end_matches('/'));
    // Prevent proxies from serving a cached response.
    let request =
        client.get(&url).header(ACCEPT, "application/json").header(CACHE_CONTROL, "no-cache");
    let request = secret.add_to(request);
    let url = url.split('?').next().unwrap_or(&url);
    let mut response = request.send().await.map_err(|error| Failure::Down(chain(&error)))?;
    let status = response.status();
    if status.is_redirection() {
        let why = format!("{url} returned a redirect ({status}); configure the final URL instead");
        return Err(Failure::Invalid(why));
    }
    if status != StatusCode::OK {
        return Err(Failure::Down(format!("{url} returned {status}")));
    }
    let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
    let responded = date
        .and_then(|date| DateTime::parse_from_rfc2822(date).ok())
        .map(|date| Time::from(date.to_utc()));
    let mut body = vec![];
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) if body.len() + chunk.len() > MAX_RESPONSE_BYTES => {
                let why = format!("the response from {url} is larger than 16 MiB");
                return Err(Failure::Invalid(why));
            }
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => break,
            Err(error) => {
                let why = format!("the response from {url} was interrupted: {}", chain(&error));
                return Err(Failure::Invalid(why));
            }
        }
    }
    let value = parse(&body).map_err(|why| Failure::Invalid(format!("{url} returned {why}")))?;
    Ok((value, responded))
}

/// Returns an HTTP client for this CA bundle, reusing the cached one if the bundle is unchanged.
fn client(ca: Option<&[u8]>, cached: &mut Cached) -> Result<Client, String> {
    if let Some((of, client)) = cached
        && of.as_deref() == ca
    {
        return Ok(client.clone());
    }
    let builder = own_secret::http_client(ca)
        .map_err(|why| format!("cannot read ca.crt from the Secret: {why}"))?;
    let client = builder.build().map_err(|error| chain(&error))?;
    *cached = Some((ca.map(<[u8]>::to_vec), client.clone()));
    Ok(client)
}

/// The alert fields that the API requires. A response without them is invalid.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GettableAlert {
    labels: BTreeMap<String, String>,
    starts_at: Option<DateTime<Utc>>,
    updated_at: DateTime<Utc>,
    status: AlertStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AlertStatus {
    state: String,
    inhibited_by: Option<Vec<String>>,
}

fn parse(body: &[u8]) -> Result<Vec<Alert>, String> {
    let invalid = |why: String| format!("an invalid alert list: {why}");
    let all: Vec<GettableAlert> =
        serde_json::from_slice(body).map_err(|error| invalid(error_position(&error)))?;
    let alert = |GettableAlert { labels, starts_at, updated_at, status }: GettableAlert| {
        let known = ["active", "suppressed", "unprocessed"].contains(&status.state.as_str());
        let inhibited = status.inhibited_by.is_some_and(|by| !by.is_empty());
        let started = starts_at.unwrap_or(updated_at).into();
        known
            .then(|| Alert { labels, started, updated: updated_at.into(), inhibited })
            .ok_or_else(|| invalid(format!("unknown alert state {:?}", status.state)))
    };
    all.into_iter().map(alert).collect()
}

#[derive(Deserialize)]
struct Status {
    uptime: DateTime<Utc>,
}

/// Parses the start time, which Alertmanager calls `uptime`.
fn parse_status(body: &[u8]) -> Result<Time, String> {
    let status: Result<Status, _> = serde_json::from_slice(body);
    let status =
        status.map_err(|error| format!("an invalid status: {}", error_position(&error)))?;
    Ok(status.uptime.into())
}

/// Describes the position of a parse error but not the content. The URL may point to another
/// server, and many users can read the request's status.
fn error_position(error: &serde_json::Error) -> String {
    format!("parse error at line {}, column {}", error.line(), error.column())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_alert_lists_and_rejects_other_responses() {
        let good = r#"[{"labels":{"alertname":"A"},"updatedAt":"2026-01-02T03:04:05.678Z",
            "startsAt":"2026-01-02T03:04:05Z","status":{"state":"suppressed","silencedBy":["x"]}}]"#;
        let alerts = parse(good.as_bytes()).unwrap();
        assert_eq!((alerts[0].labels["alertname"].as_str(), alerts[0].inhibited), ("A", false));
        for (by, inhibited) in [("null", false), ("[]", false), ("[\"x\"]", true)] {
            let by = format!("\"state\":\"suppressed\",\"inhibitedBy\":{by}");
            let alerts = parse(good.replace("\"state\":\"suppressed\"", &by).as_bytes()).unwrap();
            assert_eq!(alerts[0].inhibited, inhibited, "{by}");
        }
        assert_eq!(parse(b"[]"), Ok(vec![]));
        for bad in [
            String::new(),
            "null".to_owned(),
            "{}".to_owned(),
            "<html>".to_owned(),
            good[..good.len() - 1].to_owned(),
            format!("{good}[]"),
            good.replace("suppressed", "resolved"),
            good.replace("updatedAt", "updated"),
            good.replace("labels", "label"),
            good.replace("\"A\"", "1"),
            good.replace("2026-01-02T03:04:05.678Z", "yesterday"),
        ] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_the_start_time_from_the_status() {
        let good = r#"{"uptime":"2026-01-02T03:04:05.678Z","cluster":{"status":"disabled"}}"#;
        let started = parse_status(good.as_bytes()).map(|time| time.to_string());
        assert_eq!(started.as_deref(), Ok("2026-01-02T03:04:05Z"));
        for bad in ["", "[]", "{}", r#"{"uptime":"5m"}"#, "<html>"] {
            assert!(parse_status(bad.as_bytes()).is_err_and(|why| why.contains("status")), "{bad}");
        }
    }
}
