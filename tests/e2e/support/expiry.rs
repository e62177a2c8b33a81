//! Runs the operator's housekeeping of the store and retained volumes at a simulated future time.
//!
//! It uses the operator's ServiceAccount. Both the operator's clock and the API server's `Date`
//! header are shifted.

use chrono::TimeDelta;
use reprieve::backup::housekeeping;
use reprieve::cluster::Context;
use reprieve::sandbox::{Proxy, Sandbox};
use reprieve::store::Store;

pub struct Housekeeper {
    pub ctx: Context,
    pub store: Store,
    pub proxy: Proxy,
}

impl Housekeeper {
    pub async fn new(sandbox: &Sandbox) -> Self {
        let store = Store::open(&sandbox.store_url()).await.expect("open the store");
        Self::with(sandbox, &sandbox.operator_kubeconfig(), store).await
    }

    pub async fn with(sandbox: &Sandbox, operator: &std::path::Path, store: Store) -> Self {
        let proxy = sandbox.start_proxy().expect("start a proxy");
        let kubeconfig = proxy.kubeconfig(operator).expect("write the kubeconfig");
        let client = sandbox.client_for(&kubeconfig).await.expect("create a client");
        Self { ctx: Context::new(client), store, proxy }
    }

    /// Runs one housekeeping pass as if `days` days had passed.
    pub async fn run_after_days(&self, days: i64) {
        let ahead = TimeDelta::days(days);
        self.proxy.shift_date(ahead);
        housekeeping::run_once(&self.ctx.clone().with_clock_ahead(ahead), &self.store).await;
    }
}
