//! Watches the guard. Open requests learn of a change immediately, and the metric stays current
//! when there are no requests.

use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, ListParams};
use kube::core::{ApiResource, PartialObjectMeta};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};

use crate::cluster::client::error::{During, Result};
use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::runtime::context::Context;
use crate::cluster::runtime::guard::{ProbeTargets, list_kind, observe_guard, resource_of};
use crate::cluster::runtime::guard_state::GuardState;
use crate::cluster::runtime::shutdown::Shutdown;
use crate::guard::GuardKind;
use crate::kinds::{DeletionRequest, Site, names};

/// The polling interval. Polling is needed because a watch can fail silently for minutes.
const PERIOD: Duration = Duration::from_secs(25);
/// The first retry delay after a problem or an error. It is short, because a restored policy takes
/// effect within a second or two. It doubles up to `PERIOD`.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The debounce delay. One `kubectl apply` changes many objects.
const SETTLE: Duration = Duration::from_millis(250);
/// The number of objects to list when searching for a probe target.
const CANDIDATES: u32 = 20;

const KINDS: [GuardKind; 4] = [
    GuardKind::ValidatingAdmissionPolicy,
    GuardKind::ValidatingAdmissionPolicyBinding,
    GuardKind::MutatingAdmissionPolicy,
    GuardKind::MutatingAdmissionPolicyBinding,
];

/// Checks the guard whenever one of its objects changes, and every 25 s, until shutdown. Reports
/// changes through `Guard::changes`, the metric and the log.
pub async fn watch_guard(ctx: Context, shutdown: Shutdown) {
    let mut changes = changes(&ctx.client).await;
    let mut shutdown = Box::pin(shutdown.wait());
    let mut retry_delay = RETRY_DELAY;
    loop {
        let in_place = tokio::select! {
            in_place = check_guard(&ctx) => in_place,
            () = &mut shutdown => return,
        };
        let wait = if in_place { PERIOD } else { retry_delay };
        tokio::select! {
            Some(()) = changes.next() => {}
            () = tokio::time::sleep(wait) => {
                retry_delay = (retry_delay * 2).min(PERIOD);
                continue;
            }
            () = &mut shutdown => return,
        }
        retry_delay = RETRY_DELAY;
        tokio::time::sleep(SETTLE).await;
        while changes.next().now_or_never().flatten().is_some() {}
    }
}

/// Yields on any change to an object of the guard's kinds, including unrelated policies.
async fn changes(client: &Client) -> BoxStream<'static, ()> {
    let mut all = Vec::new();
    for kind in KINDS {
        // Skip the kinds that this cluster does not serve.
        if matches!(list_kind(client, kind).await, Ok(None)) {
            continue;
        }
        let api: Api<PartialObjectMeta<DynamicObject>> =
            Api::all_with(client.clone(), &resource_of(kind));
        let touched =
            watcher(api, watcher::Config::default()).default_backoff().filter_map(async |event| {
                match event {
                    Ok(
                        watcher::Event::Apply(_)
                        | watcher::Event::Delete(_)
                        | watcher::Event::InitDone,
                    ) => Some(()),
                    Ok(watcher::Event::Init | watcher::Event::InitApply(_)) => None,
                    Err(error) => {
                        tracing::debug!(%error, "guard watch failed; restarting it");
                        None
                    }
                }
            });
        all.push(touched.boxed());
    }
    stream::select_all(all).boxed()
}

async fn check_guard(ctx: &Context) -> bool {
    let mut seen = try_check_guard(ctx).await;
    // Retry once, because a probe target may have been deleted or purged since it was chosen.
    if seen.as_ref().map_or(true, |state| !state.problems.is_empty()) {
        seen = try_check_guard(ctx).await;
    }
    let state = match seen {
        Ok(state) => state,
        Err(error) => {
            tracing::warn!(%error, "cannot check whether the guard is enforced");
            ctx.metrics.guard_in_place.set(0);
            return false;
        }
    };
    let in_place = state.problems.is_empty();
    ctx.metrics.guard_in_place.set(i64::from(in_place));
    if ctx.guard.publish(state.clone()) {
        if in_place {
            tracing::info!(fingerprint = state.fingerprint, "the guard is enforced");
        } else {
            let problems = state.problems.join("; ");
            tracing::warn!(
                problems,
                "the guard is not enforced, so purges are blocked; see \
                 docs/runbooks/guard-missing.md"
            );
        }
    }
    in_place
}

async fn try_check_guard(ctx: &Context) -> Result<GuardState> {
    let targets = targets(&ctx.client).await?;
    observe_guard(ctx, &targets).await
}

/// Finds objects to use as probe targets.
async fn targets(client: &Client) -> Result<ProbeTargets> {
    let some = ListParams::default().limit(CANDIDATES);
    // List untyped objects, so that one malformed Site does not hide the others.
    let sites: Api<DynamicObject> = Api::all_with(client.clone(), &ApiResource::erase::<Site>(&()));
    let sites = sites.list(&some).await.during("list Sites to probe the guard")?;
    let site = sites.iter().find(|site| {
        let phase = &site.data["status"]["deletion"]["phase"];
        phase != "Purging" && site.metadata.deletion_timestamp.is_none()
    });
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let namespaces = namespaces
        .list_metadata(&some.clone().labels(names::LABEL_SITE))
        .await
        .during("list namespaces to probe the guard")?;
    let namespace = namespaces.iter().find(|namespace| {
        !namespace.annotations().contains_key(names::ANNOTATION_PURGE)
            && namespace.metadata.deletion_timestamp.is_none()
    });
    let requests: Api<DeletionRequest> = Api::all(client.clone());
    let requests = requests
        .list_metadata(&some.limit(1))
        .await
        .during("list DeletionRequests to probe the guard")?;
    Ok(ProbeTargets {
        request: requests.iter().next().map(ObjectVersion::of),
        site: site.map(ObjectVersion::of),
        namespace: namespace.map(ObjectVersion::of),
    })
}
