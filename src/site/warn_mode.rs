//! The operator's work in the guard's mode `Warn`. It lets the deletion of a namespace finish, and
//! requests the release of a Site that is due to retire. The gates of that request decide.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::cluster::objects::activity::is_due_to_retire;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::objects::untyped;
use crate::cluster::{
    Context, Error, EventRecord, Loop, Result, Shutdown, list_where, repeat, set_finalizer,
};
use crate::fleet::Fleet;
use crate::fleet::read_namespace;
use crate::guard::Mode;
use crate::kinds::{App, Reason, Site, names};

const TICK: Duration = Duration::from_secs(2);

struct WarnMode {
    ctx: Context,
    fleet: Fleet,
    /// The names of the requests that this process has created.
    requested: HashSet<String>,
}

pub async fn run(ctx: Context, fleet: Fleet, down: Shutdown) {
    if ctx.guard_mode != Mode::Warn {
        return;
    }

    let lease = ObjectReference {
        api_version: Some("coordination.k8s.io/v1".into()),
        kind: Some("Lease".into()),
        name: Some(names::LEASE.into()),
        namespace: Some(names::OPERATOR_NAMESPACE.into()),
        ..Default::default()
    };
    let note =
        "the guard is in the mode Warn, so it does not refuse the deletion of a Site's namespace";
    ctx.record_event_of(&lease, &EventRecord::warning(Reason::ProtectionTurnedOff, note)).await;

    repeat(ctx.clone(), WarnMode { ctx, fleet, requested: HashSet::new() }, down).await;
}

impl Loop for WarnMode {
    const NAME: &str = "warn-mode";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let started = Instant::now();

        for site in self.fleet.sites() {
            let Ok(site) = &site.0 else { continue };
            let result = self.release_apps(site).await.and(self.retire(site).await);
            self.ctx.failures().record(Self::NAME, &site.name_any(), result.as_ref().err());
        }
        self.ctx.failures().retain(Self::NAME, |_, attempt| attempt >= started);
        Ok(TICK)
    }
}

impl WarnMode {
    /// Returns the terminating namespaces that wait for their Apps.
    fn blocked_namespaces(&self, site: &Site) -> Vec<String> {
        let rows = self.fleet.rows();
        let status = site.status.iter().filter(|it| it.deletion.is_none() && !shows_hold(site));
        status
            .flat_map(|it| &it.namespaces)
            .filter(|it| rows.namespaces.get(&it.name).is_some_and(|row| row.terminating))
            .filter(|it| rows.apps_in(&it.name).next().is_some())
            .map(|it| it.name.clone())
            .collect()
    }

    /// The guard lets the namespace controller delete an App once it has no finalizer.
    async fn release_apps(&self, site: &Site) -> Result<()> {
        for namespace in self.blocked_namespaces(site) {
            if self.fleet.rows().bin_seconds(&site.spec.policy_ref.name).is_none() {
                let why =
                    "nothing would record its Apps; turn on the recycle bin, or release the Site";
                return Err(Error::other(
                    format!("finish the deletion of namespace {namespace}"),
                    why,
                ));
            }

            let api = Api::<App>::namespaced(self.ctx.client.clone(), &namespace);
            let apps = list_where(&api, "list the Apps", |_| true).await?;

            // Read this last, because an undo may have restored the namespace and its Apps.
            if read_namespace(&self.ctx, &namespace).await?.is_some_and(|live| live.terminating) {
                for app in &apps {
                    set_finalizer(&api, app, false).await?;
                }
            }
        }
        Ok(())
    }

    async fn retire(&mut self, site: &Site) -> Result<()> {
        if !is_due_to_retire(site) {
            return Ok(());
        }

        // A request that was refused, was cancelled or has expired is repeated on the next day.
        let day = self.ctx.now().utc().format("%Y%m%d").to_string();
        let name =
            format!("retire-{}-{day}-{:.8}", site.name_any(), site.uid().unwrap_or_default());
        if self.requested.contains(&name) {
            return Ok(());
        }

        let annotations = json!({ (names::ANNOTATION_REQUESTED_BY): names::OPERATOR_USER });
        let request = json!({
            "apiVersion": names::API_VERSION, "kind": "DeletionRequest",
            "metadata": { "name": name, "annotations": annotations },
            "spec": {
                "action": "Release", "target": { "kind": "Site", "ids": [site.spec.id] },
                "reason": "its namespaces were deleted, and the window of its recycle bin has ended",
            },
        });
        untyped::create(&self.ctx.client, &request).await?;
        self.requested.insert(name);
        Ok(())
    }
}
