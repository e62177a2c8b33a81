//! Lifts each fence whose operation has ended or is gone, for example after the removal of its finalizer.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::act::{lift, resume};
use super::facts::{Fence, Operation};
use crate::cluster::{Context, During, Loop, Result, Shutdown, repeat};
use crate::kinds::{DeletionRequest, RequestState, Restore, names};

const INTERVAL: Duration = Duration::from_secs(10);
/// The last write of an earlier leader can arrive late.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);

struct Orphans {
    ctx: Context,
    is_idle: bool,
}

pub async fn run(ctx: Context, down: Shutdown) {
    repeat(ctx.clone(), Orphans { ctx, is_idle: false }, down).await;
}

impl Loop for Orphans {
    const NAME: &str = "fences";

    async fn reconcile(&mut self) -> Result<Duration> {
        let ctx = &self.ctx;
        let api = Api::<Namespace>::all(ctx.client.clone());
        let fenced = api.list(&ListParams::default().labels(names::LABEL_FENCED)).await;
        let mut by_operation: BTreeMap<Operation, Vec<(String, Fence)>> = BTreeMap::new();
        for namespace in fenced.during("list the namespaces that have a fence")? {
            for fence in Fence::all_in(&namespace) {
                by_operation
                    .entry(fence.operation.clone())
                    .or_default()
                    .push((namespace.name_any(), fence));
            }
        }

        let mut result = Ok(());
        for (operation, fences) in &by_operation {
            let phase = phase_of(ctx, operation).await?;
            for (namespace, fence) in fences {
                result = result.and(match phase {
                    Phase::Running => Ok(()),
                    // A paused operator may never remove its finalizer.
                    Phase::Purging => {
                        resume(ctx, fence, |it| it["metadata"]["deletionTimestamp"].is_string())
                            .await
                    }
                    Phase::Ended => {
                        tracing::info!(
                            namespace,
                            ?operation,
                            "lifting the fence of an ended operation"
                        );
                        lift(ctx, namespace, &operation.uid).await
                    }
                });
            }
        }

        self.is_idle = by_operation.is_empty();
        result.map(|()| if self.is_idle { IDLE_INTERVAL } else { INTERVAL })
    }

    async fn woken(&mut self) {
        match self.is_idle {
            true => self.ctx.fence_written.notified().await,
            false => std::future::pending().await,
        }
    }
}

#[derive(Clone, Copy)]
enum Phase {
    Running,
    Purging,
    Ended,
}

async fn phase_of(ctx: &Context, operation: &Operation) -> Result<Phase> {
    let Operation { kind, name, uid } = operation;
    let client = ctx.client.clone();
    let reading = format!("read {kind} {name}");

    if operation.is_restore() {
        let live = Api::<Restore>::all(client).get_opt(name).await.during(reading)?;
        let is_running = live.is_some_and(|it| it.uid().as_ref() == Some(uid) && !it.has_ended());
        return Ok(if is_running { Phase::Running } else { Phase::Ended });
    }

    let live = Api::<DeletionRequest>::all(client).get_opt(name).await.during(reading)?;
    Ok(match live.filter(|it| it.uid().as_ref() == Some(uid) && !it.has_ended()) {
        Some(open) if open.status.iter().any(|it| it.state == Some(RequestState::Purging)) => {
            Phase::Purging
        }
        Some(_) => Phase::Running,
        None => Phase::Ended,
    })
}
