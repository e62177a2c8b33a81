//! Serves `/livez`, `/readyz` and `/metrics`.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::cluster::{Metrics, Shutdown};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    Waiting(String),
    /// Another operator is the leader. A standby reports ready, because otherwise a Deployment with
    /// two replicas would never finish a rollout.
    Standby(String),
    Running,
    Stopping,
}

#[derive(Clone, Debug)]
pub struct Readiness {
    stage: Arc<RwLock<Stage>>,
    /// What the installation lacks. That fails a rollout, but does not keep the controllers from protecting tenants.
    lacking: watch::Sender<Option<String>>,
}

impl Readiness {
    pub fn new(waits_for: &str) -> Self {
        Self {
            stage: Arc::new(RwLock::new(Stage::Waiting(waits_for.to_owned()))),
            lacking: watch::Sender::new(Some("checking the installation".to_owned())),
        }
    }

    /// Records what the installation lacks, and logs it if it changed.
    pub fn set_lacking(&self, lacking: Option<String>) {
        if self.lacking.send_replace(lacking.clone()) != lacking
            && let Some(detail) = lacking
        {
            tracing::warn!("not ready: {detail}");
        }
    }

    pub async fn wait_until_installed(&self) {
        _ = self.lacking.subscribe().wait_for(Option::is_none).await;
    }

    /// Sets the stage, and logs it if it changed.
    pub fn set(&self, stage: Stage) {
        let mut current = self.stage.write();
        if *current == stage {
            return;
        }
        match &stage {
            Stage::Waiting(detail) => tracing::warn!("waiting: {detail}"),
            Stage::Standby(detail) => tracing::info!("standby: {detail}"),
            Stage::Running => tracing::info!("ready"),
            Stage::Stopping => tracing::info!("stopping"),
        }
        *current = stage;
    }

    fn response(&self) -> (StatusCode, String) {
        let stage = match (self.stage.read().clone(), self.lacking.borrow().clone()) {
            (Stage::Running | Stage::Standby(_), Some(lacking)) => Stage::Waiting(lacking),
            (stage, _) => stage,
        };
        match stage {
            Stage::Running => (StatusCode::OK, "ok\n".to_owned()),
            Stage::Standby(detail) => (StatusCode::OK, format!("standby: {detail}\n")),
            Stage::Waiting(detail) => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("waiting: {detail}\n"))
            }
            Stage::Stopping => (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_owned()),
        }
    }
}

pub async fn serve(
    listen: SocketAddr,
    metrics: Arc<Metrics>,
    ready: Readiness,
    shutdown: Shutdown,
) -> Result<()> {
    let listener = crate::cli::listen::bind(listen).await.with_context(|| {
        format!(
            "cannot listen on {listen}; check --listen, and whether the operator is already \
             running"
        )
    })?;
    let app = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(move || async move { ready.response() }))
        .route(
            "/metrics",
            get(move || async move {
                let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
                ([("content-type", kind)], metrics.encode())
            }),
        );
    tokio::spawn(async move {
        if let Err(error) = axum::serve(listener, app).with_graceful_shutdown(shutdown.wait()).await
        {
            tracing::error!(%error, "the HTTP server stopped");
        }
    });
    Ok(())
}
