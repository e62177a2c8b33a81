//! `reprieve pages`: serves the tenant status pages for platforms that have no static file server.
//! It does not use the cluster, so it keeps working during an outage.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use chrono::Utc;
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::kinds::Time;
use crate::notify::pages::ALIVE_FILE;
use crate::notify::pages::html::OLD;
use crate::notify::text::in_utc;
use crate::store::PageFiles;

/// Pages are marked as stale when the operator's heartbeat is older than this many seconds.
const STALE_AFTER_SECONDS: i64 = 180;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `reprieve pages`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The directory or bucket that contains the pages. Use the operator's --pages-url.
    #[arg(long, env = "REPRIEVE_PAGES_URL", value_name = "URL")]
    pages_url: String,
    /// The address to listen on, without TLS.
    #[arg(
        long,
        env = "REPRIEVE_PAGES_LISTEN",
        value_name = "ADDR:PORT",
        default_value = super::listen::DEFAULT
    )]
    listen: SocketAddr,
}

/// # Errors
/// The address is in use, or the URL is not a directory or bucket.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    runtime.block_on(async {
        let files = Arc::new(PageFiles::open(&args.pages_url, TIMEOUT)?);
        let listen = args.listen;
        let listener = super::listen::bind(listen).await;
        let listener = listener.with_context(|| format!("cannot listen on {listen}"))?;
        let app = Router::new()
            .route("/livez", get(|| async { "ok\n" }))
            .route("/alive.json", get(alive))
            .route(
                "/{token}",
                get(|Path(token): Path<String>| async move {
                    Redirect::permanent(&format!("{token}/"))
                }),
            )
            .route("/{token}/", get(page))
            .route("/{token}/index.html", get(page))
            .route("/{token}/state.json", get(state))
            .with_state(files);
        let mut stop = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
        eprintln!("serving pages on {listen}");
        tokio::select! {
            served = axum::serve(listener, app) => served.context("the HTTP server stopped")?,
            _ = stop.recv() => {}
        }
        Ok(ExitCode::SUCCESS)
    })
}

#[derive(Deserialize)]
struct Alive {
    time: Time,
}

async fn alive(State(files): State<Arc<PageFiles>>) -> Response {
    send(&files, ALIVE_FILE, "application/json").await
}

async fn state(State(files): State<Arc<PageFiles>>, Path(token): Path<String>) -> Response {
    match is_token(&token) {
        true => send(&files, &format!("{token}/state.json"), "application/json").await,
        false => not_found(),
    }
}

/// Serves a page, with a notice if the operator has stopped updating it.
async fn page(State(files): State<Arc<PageFiles>>, Path(token): Path<String>) -> Response {
    if !is_token(&token) {
        return not_found();
    }
    let page = match files.read(&format!("{token}/index.html")).await {
        Ok(Some(page)) => String::from_utf8_lossy(&page).into_owned(),
        Ok(None) => return not_found(),
        Err(error) => return unavailable(&error.to_string()),
    };
    let alive = files.read(ALIVE_FILE).await.ok().flatten();
    let alive = alive.and_then(|alive| serde_json::from_slice::<Alive>(&alive).ok());
    let now = Time::from(Utc::now());
    let since =
        alive.map(|alive| alive.time).filter(|time| now.seconds_since(*time) > STALE_AFTER_SECONDS);
    let page = match since {
        None => page,
        Some(since) => {
            let notice = format!(
                "This page has not been updated since {}. The status shown may be out of date.",
                in_utc(since)
            );
            page.replacen(OLD, &OLD.replace("></p>", &format!(">{notice}</p>")), 1)
        }
    };
    ok("text/html; charset=utf-8", page.into_bytes())
}

async fn send(files: &PageFiles, path: &str, kind: &'static str) -> Response {
    match files.read(path).await {
        Ok(Some(bytes)) => ok(kind, bytes.to_vec()),
        Ok(None) => not_found(),
        Err(error) => unavailable(&error.to_string()),
    }
}

fn ok(kind: &'static str, body: Vec<u8>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-cache"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, body).into_response()
}

/// Checks the format of a page token, so that no other file can be requested.
fn is_token(token: &str) -> bool {
    token.len() == 32 && token.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn not_found() -> Response {
    (StatusCode::NOT_FOUND, "Page not found.\n").into_response()
}

fn unavailable(reason: &str) -> Response {
    eprintln!("{reason}");
    (
        StatusCode::SERVICE_UNAVAILABLE,
        "This page is temporarily unavailable. Please try again in a minute.\n",
    )
        .into_response()
}
