//! `reprieve gateway`: serves the restic repositories in the backup store to movers. It does not use
//! the Kubernetes API, and it has no key that decrypts a backup.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::serve::ListenerExt as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::data::gateway::router;
use crate::store::Options;
use crate::store::data::files::RepositoryFiles;

/// Arguments of `reprieve gateway`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The backup store. Use the operator's --store-url.
    #[arg(long, env = "REPRIEVE_STORE_URL", value_name = "URL")]
    store_url: String,
    /// Time to wait for a response from the store, or for the next part of one.
    #[arg(
        long,
        env = "REPRIEVE_STORE_TIMEOUT_SECONDS",
        value_name = "SECONDS",
        default_value_t = 30
    )]
    store_timeout_seconds: u64,
    /// Another cluster's store, which is only read. Use the operator's --source-store-url.
    #[arg(long, env = "REPRIEVE_SOURCE_STORE_URL", value_name = "URL")]
    source_store_url: Option<String>,
    /// Refuse all uploads.
    #[arg(long, env = "REPRIEVE_STORE_READ_ONLY")]
    store_read_only: bool,
    /// The file with the key that the operator signs tickets with.
    #[arg(long, value_name = "PATH", default_value = "/etc/reprieve/gateway/key")]
    ticket_key_file: PathBuf,
    /// The address to listen on, without TLS.
    #[arg(long, value_name = "ADDR:PORT", default_value = super::listen::DEFAULT)]
    listen: SocketAddr,
}

/// # Errors
/// The address is in use, or the URL is not a directory or bucket.
pub fn main(args: &Args) -> Result<ExitCode> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.json().flatten_event(true).with_current_span(false).with_span_list(false).init();
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    runtime.block_on(async {
        let timeout = Duration::from_secs(args.store_timeout_seconds);
        let options = || Options { timeout, ..Options::new(&args.store_url) };
        let files = RepositoryFiles::open(&options())?;
        let source = args.source_store_url.as_ref().map(|url| options().for_source(url));
        let source = source.as_ref().map(RepositoryFiles::open).transpose()?;
        let app = router(files, source, args.ticket_key_file.clone(), args.store_read_only);
        let listener = super::listen::bind(args.listen).await;
        let listener = listener.with_context(|| format!("cannot listen on {}", args.listen))?;
        let mut stop = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
        tracing::info!(listen = %listener.local_addr()?, store = args.store_url, "started");
        // restic reads many small ranges, and each would otherwise wait for a delayed ACK.
        let listener = listener.tap_io(|connection| drop(connection.set_nodelay(true)));
        let served = axum::serve(listener, app).with_graceful_shutdown(async move {
            stop.recv().await;
        });
        served.await.context("the HTTP server stopped")?;
        Ok(ExitCode::SUCCESS)
    })
}
