//! Checks that everything the running operator needs still exists. The startup checks see only the first moment.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use serde_json::json;

use super::checks;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, During, Error, Loop, Result, Shutdown, repeat};
use crate::guard::{RequiredPermission, operator_permissions};
use crate::kinds::names::{DATA_NAMESPACE, GATEWAY, OPERATOR_NAMESPACE};

const INTERVAL: Duration = Duration::from_secs(20);
/// Each permission takes one request.
const PERMISSIONS_INTERVAL: Duration = Duration::from_secs(120);
const REPAIR: &str = "run `helm upgrade` for Reprieve with your current values";

struct Installation {
    ctx: Context,
    has_movers: bool,
    permissions_due: Instant,
    /// The kind and name of each Secret and ConfigMap of the operator's Pod that has existed. Some are optional.
    seen: BTreeSet<(&'static str, String)>,
}

pub async fn run(ctx: Context, has_movers: bool, down: Shutdown) {
    let permissions_due = Instant::now() + PERMISSIONS_INTERVAL;
    let installation =
        Installation { ctx: ctx.clone(), has_movers, permissions_due, seen: BTreeSet::new() };
    repeat(ctx, installation, down).await;
}

impl Loop for Installation {
    const NAME: &str = "installation";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn reconcile(&mut self) -> Result<Duration> {
        let results = [
            ("guard", self.check_guard()),
            ("movers", self.check_movers().await),
            ("permissions", self.check_permissions().await),
            ("settings", self.check_settings().await),
        ];
        for (subject, result) in results {
            self.ctx.failures().record(Self::NAME, subject, result.as_ref().err());
        }
        Ok(INTERVAL)
    }
}

impl Installation {
    fn check_guard(&self) -> Result<()> {
        match self.ctx.guard.problems().unwrap_or_default().first() {
            Some(problem) => Err(Error::other("confirm that it is enforced", problem)),
            None => Ok(()),
        }
    }

    async fn check_movers(&self) -> Result<()> {
        if !self.has_movers {
            return Ok(());
        }
        let client = &self.ctx.client;
        let missing = |what: String| Err(Error::other(format!("find {what}"), REPAIR));

        let namespace = untyped::get(client, "Namespace", None, DATA_NAMESPACE).await?;
        if namespace.is_none_or(|it| it["status"]["phase"] != "Active") {
            return missing(format!("the namespace {DATA_NAMESPACE}"));
        }
        if untyped::get(client, "Service", Some(OPERATOR_NAMESPACE), GATEWAY).await?.is_none() {
            return missing(format!("the Service {GATEWAY}"));
        }

        let metadata = json!({ "name": GATEWAY, "namespace": OPERATOR_NAMESPACE });
        let gateway =
            json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata });
        match untyped::read(client, &gateway).await? {
            None => missing(format!("the Deployment {GATEWAY}")),
            Some(live) if live["status"]["readyReplicas"].as_i64() > Some(0) => Ok(()),
            Some(_) => Err(Error::other(
                format!("find a ready Pod of {GATEWAY}"),
                format!("run `kubectl describe deployment {GATEWAY} -n {OPERATOR_NAMESPACE}`"),
            )),
        }
    }

    async fn check_permissions(&mut self) -> Result<()> {
        if Instant::now() < self.permissions_due {
            return Ok(());
        }

        let mut needed = operator_permissions();
        if self.has_movers {
            // One permission from each of the chart's two roles for movers.
            let delete = |group, resource, namespace| RequiredPermission {
                group,
                resource,
                verb: "delete",
                namespace,
                name: None,
            };
            needed.push(delete("batch", "jobs", Some(DATA_NAMESPACE)));
            needed.push(delete("", "persistentvolumes", None));
        }

        let missing =
            checks::missing_permissions(&self.ctx.client, needed).await.during("check them")?;
        if let Some(first) = missing.first() {
            let why = format!("the operator may not {first}; apply deploy/rbac/, or {REPAIR}");
            return Err(Error::other("confirm them", why));
        }
        self.permissions_due = Instant::now() + PERMISSIONS_INTERVAL;
        Ok(())
    }

    /// The process keeps its credentials and keys in memory, so their loss would show only at its next start.
    async fn check_settings(&mut self) -> Result<()> {
        let Ok(name) = std::env::var("POD_NAME") else { return Ok(()) };
        let client = &self.ctx.client;
        let pod = Api::<Pod>::namespaced(client.clone(), OPERATOR_NAMESPACE).get_opt(&name).await;

        for (kind, name) in settings_of(pod.during("read the operator's Pod")?.unwrap_or_default())
        {
            if untyped::get(client, kind, Some(OPERATOR_NAMESPACE), &name).await?.is_some() {
                self.seen.insert((kind, name));
            } else if self.seen.contains(&(kind, name.clone())) {
                let why = "create it again before the operator restarts";
                return Err(Error::other(format!("find {kind} {OPERATOR_NAMESPACE}/{name}"), why));
            }
        }
        Ok(())
    }
}

fn settings_of(pod: Pod) -> Vec<(&'static str, String)> {
    let spec = pod.spec.unwrap_or_default();
    let mut all = vec![];
    for source in spec.containers.into_iter().flat_map(|it| it.env_from).flatten() {
        all.extend(source.secret_ref.map(|it| ("Secret", it.name)));
        all.extend(source.config_map_ref.map(|it| ("ConfigMap", it.name)));
    }
    for volume in spec.volumes.into_iter().flatten() {
        all.extend(volume.secret.and_then(|it| Some(("Secret", it.secret_name?))));
        all.extend(volume.config_map.map(|it| ("ConfigMap", it.name)));
    }
    all
}
