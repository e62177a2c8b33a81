//! Compares the live objects of an entity with its backup before the purge.

use std::collections::HashMap;
use std::time::Duration;

use kube::api::Api;
use kube::{Resource, ResourceExt};
use parking_lot::{Mutex, MutexGuard};

use crate::alerts::query::Sources;
use crate::cluster::objects::digest::RootDigest;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::site_objects::live_digests;
use crate::cluster::{Context, Error, Result, chain};
use crate::deletion::facts::backup::{backup_is_outdated, backup_of, is_verified};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::end_requested;
use crate::deletion::facts::{Facts, SiteFacts};
use crate::deletion::gates::alerts::observed_cancelling_alert;
use crate::kinds::DeletionRequest;
use crate::store::{Expected, Identity, Store, StoreError};

/// How often a slow read checks for a cancellation or an alert.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout of each slow read. A whole reconcile may take 120 s.
const READ_TIMEOUT: Duration = Duration::from_secs(50);
/// The timeout for listing the changed objects, which is only informational.
const DIFF_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a slow read, and aborts it on a timeout, a cancelling alert or a request to end. A large
/// Site or a hanging store must not delay a cancellation. Stores the queried alerts in the facts.
pub(super) async fn with_cancellation<T>(
    ctx: &Context,
    sources: &Sources,
    facts: &mut Facts,
    reading: impl Future<Output = Result<T>>,
) -> Result<T> {
    let api: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let interruptible =
        !end_requested(&facts.request) && observed_cancelling_alert(facts, ctx.now()).is_none();
    let ends = async {
        let plan = facts.request.status.as_ref().and_then(|status| status.plan.clone());
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let live = api.get_opt(&facts.request.name_any()).await;
            if live.is_ok_and(|live| live.is_none_or(|live| end_requested(&live))) {
                return "the request was cancelled, rejected or deleted";
            }
            let alerts = super::alerts::query(sources, ctx, plan.as_ref(), &facts.policies, false);
            facts.alerts = alerts.await;
            if observed_cancelling_alert(facts, ctx.now()).is_some() {
                return "an unexpected alert is firing";
            }
        }
    };
    let stopped = |why: &str| Err(Error::other("compare with the backup", why));
    tokio::select! {
        result = reading => result,
        why = ends, if interruptible => stopped(why),
        () = tokio::time::sleep(READ_TIMEOUT) => stopped("timed out after 50 s"),
    }
}

/// Caches the changed objects of each Site by UID, with the Backup and live digest that they apply
/// to. A waiting Site is reconciled every few seconds, and its archive may be large.
#[derive(Debug, Default)]
pub(crate) struct Changes(Mutex<HashMap<String, (String, Vec<String>)>>);

impl Changes {
    fn all(&self) -> MutexGuard<'_, HashMap<String, (String, Vec<String>)>> {
        self.0.lock()
    }
}

/// Computes the digest of a Site's live objects, if it has a verified backup to compare with.
pub(super) async fn read_digest(
    ctx: &Context,
    store: &Store,
    changes: &Changes,
    site: &mut SiteFacts,
) -> Result<()> {
    let backed_up = backup_of(site).is_some_and(is_verified);
    let terminating = site.namespaces.iter().any(|n| n.meta().deletion_timestamp.is_some());
    if !backed_up || terminating || site.namespaces.is_empty() {
        return Ok(());
    }
    let namespaces: Vec<String> = site.site.namespace_names();
    if namespaces.iter().any(|n| site.namespaces.iter().all(|live| live.name_any() != *n)) {
        return Ok(());
    }
    let name = site.site.name_any();
    let operation = format!("compare Site {name} with its backup");
    let kinds = ctx.kinds(Duration::ZERO).await?;
    let live = live_digests(&ctx.client, &kinds, &name, &namespaces)
        .await
        .map_err(|error| Error::other(operation, error))?;
    let digest = live.finish();
    site.live_digest = Some(digest.clone());
    if !backup_is_outdated(LiveEntity::Site(site)) {
        changes.all().remove(&site.uid());
        return Ok(());
    }
    let backup = backup_of(site).and_then(|backup| backup.uid()).unwrap_or_default();
    let state = format!("{backup} {digest}");
    let known = changes.all().get(&site.uid()).filter(|(of, _)| *of == state).cloned();
    site.changed = match known {
        Some((_, changed)) => changed,
        None => changed_objects(store, site, &live).await,
    };
    changes.all().insert(site.uid(), (state, site.changed.clone()));
    Ok(())
}

/// Lists the objects that differ from the backup. Returns nothing if the archive cannot be read.
async fn changed_objects(store: &Store, site: &SiteFacts, live: &RootDigest) -> Vec<String> {
    let reading = archived(store, site, |_| true);
    let read = tokio::time::timeout(DIFF_TIMEOUT, reading).await;
    match read.unwrap_or_else(|_| Err(Error::other("read the backup", "timed out"))) {
        Ok(archived) => archived.map(|archived| live.differences(&archived)).unwrap_or_default(),
        Err(error) => {
            tracing::debug!(
                site = site.site.name_any(),
                error = chain(&error),
                "cannot list the changed objects"
            );
            vec![]
        }
    }
}

/// The digests of these objects in the verified backup of a site. None if it has no such backup, or
/// if the archive is damaged, which the check in `archive.rs` reports.
pub(super) async fn archived(
    store: &Store,
    site: &SiteFacts,
    wanted: impl Fn(&ObjectKey) -> bool,
) -> Result<Option<RootDigest>> {
    let backup = backup_of(site).filter(|b| is_verified(b)).and_then(|b| b.status.as_ref());
    let Some((location, digest)) =
        backup.and_then(|s| Some((s.location.as_ref()?, s.digest.clone()?)))
    else {
        return Ok(None);
    };
    let name = site.site.name_any();
    let operation = format!("read the backup of Site {name}");
    let identity = Identity { name, uid: site.uid(), id: site.site.spec.id.clone() };
    let expected = Expected { site: identity, digest: Some(digest) };
    match digests(store, location, expected, wanted).await {
        Ok(archived) => Ok(Some(archived)),
        Err(error) if error.is_transient() => Err(Error::other(operation, error)),
        Err(_) => Ok(None),
    }
}

async fn digests(
    store: &Store,
    location: &str,
    expected: Expected,
    wanted: impl Fn(&ObjectKey) -> bool,
) -> Result<RootDigest, StoreError> {
    let mut reader = store.read(location, expected).await?;
    let mut archived = RootDigest::default();
    while let Some(entry) = reader.next().await? {
        if !entry.derived && wanted(&entry.key) {
            archived.add(&entry.key, &entry.digest);
        }
    }
    reader.into_manifest()?;
    Ok(archived)
}

#[cfg(test)]
mod tests {
    use kube::Client;
    use kube::client::Body;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::deletion::tests::fixtures::{Gated, alerts, policy};

    async fn abort_hanging_read(mut facts: Facts, cancel: bool) -> (String, Facts) {
        let mut now = json!(facts.request);
        now["spec"]["cancel"] = json!(cancel);
        let server = tower::service_fn(move |_: http::Request<Body>| {
            let response = http::Response::new(Body::from(now.to_string().into_bytes()));
            async move { Ok::<_, std::convert::Infallible>(response) }
        });
        let ctx = Context::new(Client::new(server, "default"));
        let reading = std::future::pending::<Result<()>>();
        let result = with_cancellation(&ctx, &Sources::default(), &mut facts, reading).await;
        (chain(&result.unwrap_err()), facts)
    }

    #[tokio::test]
    async fn cancel_interrupts_a_hanging_read() {
        let (why, _) = abort_hanging_read(Gated::new(&["a"]).into_facts(), true).await;
        assert!(why.contains("cancelled"), "{why}");
    }

    #[tokio::test]
    async fn alert_interrupts_a_hanging_read() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                let body = json!([{
                    "labels": {"alertname": "Down", "namespace": "a"},
                    "updatedAt": "2026-01-01T00:00:00Z", "status": {"state": "active"},
                }])
                .to_string();
                let length = body.len();
                let response = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        let mut gated = Gated::new(&["a"]);
        gated.head.policy.alerts = Some(alerts(json!({"alertmanager": {"url": url}})));
        policy(&mut gated.facts).alerts = gated.head.policy.alerts.clone();
        let (why, facts) = abort_hanging_read(gated.into_facts(), false).await;
        assert!(why.contains("alert"), "{why}");
        // The decision of the same reconcile must see the alert.
        assert!(observed_cancelling_alert(&facts, facts.api_time).is_some());
    }
}
