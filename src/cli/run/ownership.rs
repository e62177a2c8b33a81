//! Keeps the ownership of the store up to date, and reports it in the cluster.
//!
//! The annotations of the Lease `reprieve-store` contain the role, the owner that was last seen
//! running, and a person's takeover command. The owner reads the Lease only when its role changes.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;
use tokio::time::timeout;

use crate::cluster::runtime::failures::WHOLE;
use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::cluster::{Context, During, Error, EventRecord, Result, Shutdown, create_if_absent};
use crate::kinds::{Reason, names};
use crate::store::{Ownership, Role, SeenOwner, Store, emptied};

const RETRY: Duration = Duration::from_secs(1);

metrics! {
    pub struct StoreMetrics {
        /// 1 if this process is the leader and its cluster owns the store, else 0
        pub writable: Gauge = "store_writable",
        /// 1 if the store was opened in read-only mode, else 0
        pub read_only: Gauge = "store_read_only",
    }
    {}
}

impl ControllerMetrics for StoreMetrics {
    fn clear(&self) {
        self.writable.set(0);
    }
}

pub struct Controller {
    ctx: Context,
    store: Store,
    takeover_after: Duration,
    ownership: Option<Ownership>,
    /// Whether the last check found this cluster to be the owner, and the Lease says so.
    is_settled: bool,
}

impl Controller {
    pub fn new(ctx: &Context, store: &Store, takeover_after: Duration) -> Self {
        Self {
            ctx: ctx.clone(),
            store: store.clone(),
            takeover_after,
            ownership: None,
            is_settled: false,
        }
    }

    /// Reconciles until shutdown, starting after `pause`.
    pub async fn run(mut self, mut pause: Duration, down: Shutdown) {
        let work = async {
            loop {
                tokio::time::sleep(pause).await;
                pause = self.reconcile(self.takeover_after / 2).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = down.wait() => {}
        }
    }

    /// Checks the ownership within `limit`, and returns the pause until the next check.
    pub async fn reconcile(&mut self, limit: Duration) -> Duration {
        let checked = timeout(limit, self.check()).await.unwrap_or_else(|_| {
            Err(Error::other("check the owner of the store", "no response in time"))
        });
        let writable = self.store.check_writable().is_ok();
        self.ctx.metrics.of::<StoreMetrics>().writable.set(i64::from(writable));
        self.ctx.failures().record("store-owner", WHOLE, checked.as_ref().err());
        let Some(ownership) = self.ownership.as_ref().filter(|_| checked.is_ok()) else {
            return RETRY;
        };
        // The time limit keeps many notes from delaying the next heartbeat.
        match timeout(ownership.interval().min(limit), ownership.publish_notes()).await {
            Ok(Ok(())) => ownership.interval(),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot move the notes of earlier Restores into place");
                ownership.interval()
            }
            Err(_) => Duration::ZERO,
        }
    }

    async fn check(&mut self) -> Result<()> {
        let failed = |error| Error::other("check the owner of the store", error);
        let record_loss = || emptied::record(&self.ctx, emptied::CLAIM_VANISHED);
        if self.is_settled
            && let Some(ownership) = &mut self.ownership
        {
            if ownership.reconcile(None, record_loss()).await.map_err(failed)? == Role::Owner {
                return Ok(());
            }
            self.is_settled = false;
        }
        let api: Api<Lease> = Api::namespaced(self.ctx.client.clone(), names::OPERATOR_NAMESPACE);
        let lease = read_or_create(&api).await?;
        let before = lease.annotations();
        let ownership = match &mut self.ownership {
            Some(ownership) => ownership,
            missing @ None => {
                let cluster = self.ctx.cluster_id().await?;
                tracing::info!(%cluster, "identified this cluster by the UID of kube-system");
                let seen = seen_owner(before);
                missing.insert(Ownership::new(&self.store, &cluster, self.takeover_after, seen))
            }
        };
        let command = before.get(names::ANNOTATION_TAKE_OVER_STORE).map(String::as_str);
        let role = ownership.reconcile(command, record_loss()).await.map_err(failed)?;
        let read_only = self.store.is_read_only();
        let (role_name, message) = describe(&role, read_only);
        let seen = ownership.seen();
        let wanted = BTreeMap::from([
            (names::ANNOTATION_STORE_ROLE, Some(role_name)),
            (names::ANNOTATION_STORE_MESSAGE, Some(message.as_str())),
            (names::ANNOTATION_STORE_SEEN_OWNER, seen.map(|seen| seen.cluster.as_str())),
            (names::ANNOTATION_STORE_URL, seen.map(|seen| seen.store_url.as_str())),
            (
                names::ANNOTATION_STORE_ON_PVC,
                (self.store.url() == names::PVC_STORE_URL).then_some("true"),
            ),
            (
                names::ANNOTATION_STORE_IGNORES_CONDITIONS,
                self.store.ignores_conditions().then_some("true"),
            ),
            // A command applies once, or it could replace a later owner unexpectedly.
            (names::ANNOTATION_TAKE_OVER_STORE, None),
        ]);
        let changes: BTreeMap<&str, Option<&str>> = wanted
            .into_iter()
            .filter(|(key, value)| before.get(*key).map(String::as_str) != *value)
            .collect();
        if !changes.is_empty() {
            let patch = Patch::Merge(json!({ "metadata": { "annotations": changes } }));
            let patched = api.patch(names::STORE_LEASE, &PatchParams::default(), &patch).await;
            patched.during("record the owner of the store")?;
            let is_first = !before.contains_key(names::ANNOTATION_STORE_ROLE);
            let event = match (&role, command) {
                _ if read_only => Some(EventRecord::normal(Reason::StoreNotOwned, &message)),
                // The first claim of an unowned store is routine.
                (Role::Owner, _) if is_first => None,
                (Role::Owner, _) => Some(EventRecord::normal(Reason::StoreOwned, &message)),
                (_, Some(_)) => Some(EventRecord::warning(
                    Reason::StoreNotOwned,
                    format!("ignored a takeover command that names another cluster: {message}"),
                )),
                (_, None) => Some(EventRecord::warning(Reason::StoreNotOwned, &message)),
            };
            if let Some(event) = event {
                self.ctx.record_event_of(&lease.object_ref(&()), &event).await;
            }
        }
        self.is_settled = role == Role::Owner && !read_only;
        Ok(())
    }
}

fn describe(role: &Role, read_only: bool) -> (&'static str, String) {
    match role {
        _ if read_only => (
            "ReadOnly",
            "the store is read-only, so this cluster does not back up, expire or purge".to_owned(),
        ),
        Role::Owner => (names::STORE_ROLE_OWNER, role.message()),
        Role::Waiting { .. } => ("Waiting", role.message()),
        Role::Standby { .. } => ("Standby", role.message()),
    }
}

fn seen_owner(annotations: &BTreeMap<String, String>) -> Option<SeenOwner> {
    Some(SeenOwner {
        store_url: annotations.get(names::ANNOTATION_STORE_URL)?.clone(),
        cluster: annotations.get(names::ANNOTATION_STORE_SEEN_OWNER)?.clone(),
    })
}

async fn read_or_create(api: &Api<Lease>) -> Result<Lease> {
    let operation = format!("read the Lease {}", names::STORE_LEASE);
    if let Some(lease) = api.get_opt(names::STORE_LEASE).await.during(&operation)? {
        return Ok(lease);
    }
    let mut lease = Lease::default();
    lease.metadata.name = Some(names::STORE_LEASE.to_owned());
    create_if_absent(api, &lease).await?;
    api.get(names::STORE_LEASE).await.during(operation)
}
