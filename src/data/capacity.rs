//! Derives the number of movers from the ready nodes, unless a user has set it.

use std::time::{Duration, Instant};

use serde_json::json;

use super::movers::Movers;
use super::queue::{Limit, MIN_MOVERS};
use crate::cluster::objects::untyped;
use crate::cluster::{Loop, Result, Shutdown, repeat};
use crate::kinds::names::{GATEWAY, OPERATOR_NAMESPACE};

const MAX_MOVERS: u16 = 1000;
/// One mover copies while the other waits for its disk.
const MOVERS_PER_NODE: usize = 2;
/// restic opens five connections, so these use half of the requests that a gateway accepts.
const MOVERS_PER_GATEWAY: usize = 50;

const INTERVAL: Duration = Duration::from_secs(30);
/// While nothing waits, only the first estimate of a Restore needs the number.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);

/// The value of `--data-movers`. It is `None` for `auto`.
#[derive(Clone, Copy, Debug)]
pub struct MoverCount(pub Option<u16>);

impl MoverCount {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(count @ 1..=MAX_MOVERS) => Ok(Self(Some(count))),
            _ if text == "auto" => Ok(Self(None)),
            _ => Err(format!("expected auto, or a number from 1 to {MAX_MOVERS}")),
        }
    }
}

fn decide(nodes: usize, gateways: usize) -> usize {
    (nodes * MOVERS_PER_NODE)
        .min(gateways * MOVERS_PER_GATEWAY)
        .clamp(MIN_MOVERS, MAX_MOVERS.into())
}

pub async fn run(movers: Option<Movers>, setting: MoverCount, down: Shutdown) {
    if let Some(movers) = movers.filter(|_| setting.0.is_none()) {
        repeat(movers.ctx.clone(), Capacity { movers, counted: None }, down).await;
    }
}

struct Capacity {
    movers: Movers,
    counted: Option<Instant>,
}

impl Loop for Capacity {
    const NAME: &str = "mover-capacity";

    async fn reconcile(&mut self) -> Result<Duration> {
        let Movers { ctx, queue, settings, volumes, .. } = &self.movers;
        let is_idle = queue.lock().waiting().next().is_none();
        if is_idle && self.counted.is_some_and(|at| at.elapsed() < IDLE_INTERVAL) {
            return Ok(INTERVAL);
        }

        let nodes = volumes.nodes(&ctx.client).await?.workers(&json!(settings.node_selector()));
        let metadata = json!({ "name": GATEWAY, "namespace": OPERATOR_NAMESPACE });
        let wanted = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata });
        let deployment = untyped::read(&ctx.client, &wanted).await?.unwrap_or_default();
        let gateways = deployment["spec"]["replicas"].as_u64().unwrap_or(1) as usize;

        queue.lock().movers = Limit::new(None, decide(nodes, gateways));
        self.counted = Some(Instant::now());
        Ok(INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn movers_follow_the_nodes_as_far_as_the_gateways_allow() {
        for (nodes, gateways, movers) in
            [(0, 0, 16), (10, 2, 20), (50, 2, 100), (500, 3, 150), (5000, 99, 1000)]
        {
            assert_eq!(decide(nodes, gateways), movers);
        }
    }
}
