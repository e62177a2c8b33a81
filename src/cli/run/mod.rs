//! `reprieve run`: the operator process.

mod args;
mod checks;
mod crd_check;
mod health;
mod initial;
mod installation;
mod keys_secret;
pub(super) mod metrics;
mod movers;
mod ownership;
mod startup;
mod tasks;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use kube::{Client, Config};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use self::args::LogFormat;
use self::health::{Readiness, Stage};
use self::initial::Initial;
use self::ownership::StoreMetrics;
use self::tasks::Settings;
use crate::cli::kubeconfig;
use crate::cluster::client::concurrency_limit::Limiter;
use crate::cluster::client::fence::{Term, client_without_retries, fenced_client, limited_client};
use crate::cluster::runtime::leader_election::{self, Attempt, Elector};
use crate::cluster::{Context, Metrics, Shutdown, chain, shutdown};
use crate::guard::Mode;
use crate::kinds::names;
use crate::restore::metrics::RestoreMetrics;
use crate::store::Store;

pub use self::args::Args;

/// The process exits within this time after a signal, even if a task hangs.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(4);
/// The part of the grace period that is reserved for releasing the Lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
const START_RETRY: Duration = Duration::from_secs(1);
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The exit code for invalid flags, the same as clap's.
const USAGE: u8 = 2;

/// Runs the operator until SIGTERM or SIGINT. It exits on errors that waiting cannot fix, such as
/// an unreadable kubeconfig or an unwritable store. It waits for the API server, CRDs and
/// permissions, and reports that on `/readyz`.
pub fn main(args: &Args) -> Result<ExitCode> {
    match args.check() {
        Ok(filter) => start_log(filter, args.log_format),
        Err(reason) => {
            eprintln!("error: {reason}");
            return Ok(ExitCode::from(USAGE));
        }
    }
    // The futures of a restore are deep, and an unoptimized build needs more than the default stack.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().thread_stack_size(8 << 20).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let result = runtime.block_on(run(args));
    // Do not wait for hanging tasks. The next start derives every step from live state.
    runtime.shutdown_timeout(Duration::from_millis(100));
    result
}

fn start_log(filter: EnvFilter, format: LogFormat) {
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match format {
        LogFormat::Text => log.init(),
        LogFormat::Json => {
            log.json().flatten_event(true).with_current_span(false).with_span_list(false).init();
        }
    }
}

async fn run(args: &Args) -> Result<ExitCode> {
    let identity = identity()?;
    // The identity in the user agent distinguishes replicas in the audit log.
    let config =
        kubeconfig::config(args.kubeconfig.as_deref(), &Default::default(), &identity).await?;
    let server = config.cluster_url.to_string();
    let client = crate::cluster::client::connect::builder(config.clone())
        .with_context(|| format!("cannot create a client for API server {server}"))?
        .build();
    if args.store.lacks_keys() {
        bail!(
            "{} has no {}, and backups contain every tenant's Secrets. To create the keys, run: kubectl \
             reprieve init --store URL. To stay unencrypted, set the chart value keys.unencrypted, or \
             REPRIEVE_ALLOW_UNENCRYPTED=true",
            args.store.keys_dir.display(),
            names::IDENTITY,
        );
    }
    let opened = args.store.open().await;
    let mut store = opened.map_err(|error| anyhow!("{}{}", chain(&error), error.advice()))?;
    if let Some(url) = &args.source_store_url {
        let opened = args.store.source_options(url).and_then(|it| store.with_source(it));
        store = opened.context("cannot open the source store (--source-store-url)")?;
    }
    store.require_ownership();
    let pages =
        args.pages().context("cannot open the location for tenant status pages (--pages-url)")?;
    let ready = Readiness::new("starting");
    let (stop, down) = shutdown();
    let metrics = Arc::new(metrics::all());
    metrics.of::<StoreMetrics>().read_only.set(i64::from(store.is_read_only()));
    metrics.guard_warns.set(i64::from(args.guard_mode == Mode::Warn));
    health::serve(args.listen, metrics.clone(), ready.clone(), down.clone()).await?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), %server, store = store.url(), encryption = store.encryption(), signing = store.signing(), listen = %args.listen, identity, "started");
    if let Some(warning) = store.warning() {
        tracing::warn!("{warning}");
    }

    let elector =
        Elector::new(client.clone(), identity, args.lease_config(), metrics.failures().clone());
    let installation = startup::Installation {
        guard: (!args.ready_without_guard).then_some(args.guard_mode),
        policy: Initial::clone(&args.initial_policy),
        metrics: metrics.clone(),
    };
    let operator = Operator {
        client,
        config,
        server,
        store,
        settings: Settings {
            pages,
            takeover_after: Duration::from_secs(args.store_takeover_seconds),
            keys_secret: args.keys_secret.clone(),
            max_snapshots: args.max_snapshots,
            mover: None,
            data_movers: args.data_movers,
            ready: ready.clone(),
            initial: args
                .initial_drill
                .iter()
                .chain([&args.initial_policy])
                .map(|it| Initial::clone(it))
                .collect(),
        },
        ready: ready.clone(),
        metrics,
        concurrency: args.concurrency,
        guard_mode: args.guard_mode,
        movers: movers::Choice::of(args.mover_settings.as_ref(), &args.store.store_url),
        unconfirmed: Some(installation),
        elector,
    };
    let mut operator = tokio::spawn(operator.work(down));
    let mut term = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut int = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    tokio::select! {
        result = &mut operator => {
            // Only a bug ends the task before a signal. Exit, so that the container is restarted.
            result.context("a controller panicked")??;
            bail!("the operator stopped unexpectedly");
        }
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
    ready.set(Stage::Stopping);
    let _ = stop.send(true);
    if tokio::time::timeout(SHUTDOWN_GRACE, operator).await.is_err() {
        tracing::warn!("stopped with operations in progress; they resume at the next start");
    }
    Ok(ExitCode::SUCCESS)
}

struct Operator {
    /// The unfenced client, for startup checks and the Lease.
    client: Client,
    config: Config,
    server: String,
    store: Store,
    settings: Settings,
    ready: Readiness,
    metrics: Arc<Metrics>,
    concurrency: u16,
    guard_mode: Mode,
    movers: movers::Choice,
    /// The installation, until its check has started.
    unconfirmed: Option<startup::Installation>,
    elector: Elector,
}

impl Operator {
    /// Waits for the startup checks and the Lease, runs the controllers while it holds the Lease,
    /// and starts over after losing it.
    ///
    /// Starting over is as safe as exiting, because the term's controllers are dropped and its
    /// client rejects all further writes. It also avoids minutes of CrashLoopBackOff while the API
    /// server is unstable, which is when restores are needed.
    async fn work(mut self, down: Shutdown) -> Result<()> {
        loop {
            let term = tokio::select! {
                term = self.next_term() => term,
                () = down.clone().wait() => return Ok(()),
            };
            let lost = self.run_term(&term, &down).await;
            term.end();
            self.metrics.lease_held.set(0);
            self.metrics.clear_controller_metrics();
            let Some(reason) = lost? else { break };
            let lease = leader_election::name();
            let lost = format!("lost the Lease {lease}: {reason}; all operations were stopped");
            self.ready.set(Stage::Waiting(lost));
        }
        match tokio::time::timeout(RELEASE_TIMEOUT, self.elector.release()).await {
            Ok(Ok(())) => {
                tracing::info!("stopped and released the Lease {}", leader_election::name())
            }
            Ok(Err(error)) => {
                tracing::warn!("stopped without releasing the Lease, which will expire: {error}")
            }
            Err(_) => tracing::warn!(
                "stopped without releasing the Lease, which will expire: the request timed out"
            ),
        }
        Ok(())
    }

    async fn next_term(&mut self) -> Term {
        self.wait_for_cluster().await;
        if let Some(installation) = self.unconfirmed.take() {
            tokio::spawn(installation.confirm(self.client.clone(), self.ready.clone()));
        }
        let Self { ready, server, .. } = self;
        self.elector
            .acquire(|attempt| {
                ready.set(match attempt {
                    Ok(Attempt::Other { holder }) => Stage::Standby(format!(
                        "the Lease {} is held by {holder}",
                        leader_election::name()
                    )),
                    Ok(Attempt::Held) => {
                        Stage::Waiting("the Lease was acquired after the renew deadline".to_owned())
                    }
                    Err(error) => Stage::Waiting(format!("{error} (API server {server})")),
                });
            })
            .await
    }

    async fn wait_for_cluster(&mut self) {
        loop {
            let check = async {
                checks::check(&self.client, &self.server).await?;
                self.movers.settings(&self.client).await
            };
            match tokio::time::timeout(STARTUP_CHECK_TIMEOUT, check).await {
                Ok(Ok(mover)) => {
                    self.settings.mover = mover;
                    return;
                }
                Ok(Err(missing)) => self.ready.set(Stage::Waiting(missing)),
                Err(_) => {
                    let server = &self.server;
                    let seconds = STARTUP_CHECK_TIMEOUT.as_secs();
                    self.ready.set(Stage::Waiting(format!(
                        "API server {server} is unavailable: no response within {seconds} s"
                    )));
                }
            }
            tokio::time::sleep(START_RETRY).await;
        }
    }

    /// Runs all controllers for this term. Returns why the Lease was lost, or `None` after a
    /// shutdown.
    async fn run_term(&mut self, term: &Term, down: &Shutdown) -> Result<Option<String>> {
        let client = fenced_client(self.config.clone(), term)?;
        let limiter = Limiter::new(self.metrics.of::<RestoreMetrics>().limiter());
        let bulk = limited_client(self.config.clone(), term, limiter)?;
        let once = client_without_retries(self.config.clone(), term)?;
        let ctx = Context::with(client, self.metrics.clone(), self.concurrency);
        let mut ctx = ctx.with_clients(bulk, once);
        ctx.guard_mode = self.guard_mode;
        self.metrics.lease_held.set(1);
        self.ready.set(Stage::Running);
        let mut controllers = ControllerTasks(tokio::spawn(tasks::run_all(
            ctx,
            self.store.clone(),
            self.settings.clone(),
            down.clone(),
        )));
        let stopped = async {
            down.clone().wait().await;
            Instant::now() + SHUTDOWN_GRACE - RELEASE_TIMEOUT
        };
        tokio::select! {
            // Check the signal first, because it also ends the controllers.
            biased;
            until = stopped => {
                if tokio::time::timeout_at(until.into(), &mut controllers.0).await.is_err() {
                    tracing::warn!(
                        "stopped with operations in progress; they resume at the next start"
                    );
                }
            }
            reason = self.elector.keep_renewing(term) => return Ok(Some(reason)),
            result = &mut controllers.0 => {
                result.context("a controller panicked")?;
                bail!("a controller stopped unexpectedly");
            }
        }
        Ok(None)
    }
}

struct ControllerTasks(tokio::task::JoinHandle<()>);

impl Drop for ControllerTasks {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns a unique name for this process: the Pod or host name with a random suffix.
fn identity() -> Result<String> {
    let host = ["POD_NAME", "HOSTNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let machine = || std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let host = host.or_else(machine).unwrap_or_else(|| "reprieve".to_owned());
    let mut random = [0_u8; 8];
    rustls::crypto::aws_lc_rs::default_provider()
        .secure_random
        .fill(&mut random)
        .map_err(|_| anyhow!("the system's random number generator failed"))?;
    Ok(format!("{}_{:016x}", host.trim(), u64::from_be_bytes(random)))
}
