//! Records the legal holds of Sites in the backup store and on their namespaces, and puts a hold back
//! on a Site that was recreated without it.
//!
//! It runs beside the Site controller, because that pauses during a deletion.

mod decide;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::runtime::reflector;
use kube::{Api, ResourceExt};
use serde_json::json;

use self::decide::{Step, decide};
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Result, Shutdown, patch_if_unchanged,
    patch_site_status,
};
use crate::kinds::format::quoted;
use crate::kinds::{LegalHoldStatus, Reason, Site, names};
use crate::store::Store;
use crate::store::legal_holds::HoldRecord;

const TICK: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(10);
/// The interval between reads of all records. The cluster that owned the store before may have added
/// some. Purges and expiry read the store themselves.
const RELOAD: Duration = Duration::from_secs(600);

#[derive(Default)]
struct Known {
    /// The reason of each hold in the store, by ID.
    stored: HashMap<String, String>,
    /// The resourceVersion at which each Site was last reconciled, by name.
    reconciled: HashMap<String, Option<String>>,
}

pub async fn run(
    ctx: Context,
    store: Store,
    sites: reflector::Store<DeserializeGuard<Site>>,
    down: Shutdown,
) {
    let work = async {
        let (mut known, mut reload) = (Known::default(), Instant::now());
        loop {
            tokio::time::sleep(TICK).await;
            if Instant::now() >= reload {
                let loaded = load(&store).await;
                reload = Instant::now() + if loaded.is_some() { RELOAD } else { RETRY };
                known = loaded.unwrap_or(known);
            }
            let mut pause = Duration::ZERO;
            for cached in sites.state() {
                let Ok(site) = &cached.0 else { continue };
                let stored = known.stored.get(&site.spec.id).map(String::as_str);
                if decide(site, stored).is_none()
                    || known.reconciled.get(&site.name_any()) == Some(&site.resource_version())
                {
                    continue;
                }
                match reconcile(&ctx, &store, &site.name_any(), &mut known.stored).await {
                    Ok(()) => {
                        drop(known.reconciled.insert(site.name_any(), site.resource_version()))
                    }
                    Err(error) if error.is_conflict() => {}
                    Err(error) => {
                        tracing::warn!(site = site.name_any(), "{error}; retrying");
                        pause = RETRY;
                    }
                }
            }
            tokio::time::sleep(pause).await;
        }
    };
    tokio::select! { () = work => {}, () = down.wait() => {} }
}

async fn load(store: &Store) -> Option<Known> {
    let records = store.legal_holds().await;
    let records =
        records.inspect_err(|error| tracing::debug!(%error, "cannot read the legal holds"));
    let mut known = Known::default();
    for HoldRecord { id, reason, .. } in records.ok()?.good {
        match reason {
            Some(reason) => known.stored.insert(id, reason),
            None => known.stored.remove(&id),
        };
    }
    Some(known)
}

async fn reconcile(
    ctx: &Context,
    store: &Store,
    name: &str,
    stored: &mut HashMap<String, String>,
) -> Result<()> {
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let Some(site) = sites.get_opt(name).await.during(format!("read Site {name}"))? else {
        return Ok(());
    };
    // The guard enforces a new hold even while the store is unavailable.
    if site.spec.legal_hold.is_some() {
        mark_namespaces(ctx, name, true).await?;
    }
    let failed = |error| Error::other(format!("record the legal hold of Site {name}"), error);
    let id = &site.spec.id;
    let mut last = store.last_hold_record(id).await.map_err(failed)?;
    let before = last.as_ref().and_then(|last| last.reason.clone());
    let step = decide(&site, before.as_deref());
    if let Some(Step::Record(reason)) = step
        && reason != before.as_deref()
    {
        let record = HoldRecord::after(last.as_ref(), id, name, reason, ctx.now());
        last = Some(store.record_legal_hold(&record).await.map_err(failed)?);
    }
    let recorded = last.and_then(|it| Some(LegalHoldStatus { reason: it.reason?, time: it.time }));
    match &recorded {
        Some(hold) => stored.insert(id.clone(), hold.reason.clone()),
        None => stored.remove(id),
    };
    match step {
        Some(Step::Reinstate(reason)) => {
            let patch = json!({ "spec": { "legalHold": { "reason": reason } } });
            patch_if_unchanged(&sites, &ObjectVersion::of(&site), patch).await.map(drop)
        }
        Some(Step::Record(_)) => report(ctx, &site, recorded).await,
        None => Ok(()),
    }
}

/// Reports in the status that the hold is enforced or lifted.
async fn report(ctx: &Context, site: &Site, recorded: Option<LegalHoldStatus>) -> Result<()> {
    if site.status.as_ref().and_then(|status| status.legal_hold.as_ref()) == recorded.as_ref() {
        return Ok(());
    }
    let name = site.name_any();
    mark_namespaces(ctx, &name, recorded.is_some()).await?;
    let status = json!({ "legalHold": recorded });
    patch_site_status(&ctx.client, &name, &site.uid().unwrap_or_default(), status).await?;
    let event = match recorded {
        Some(hold) => {
            let text = format!("placed under a legal hold: {}", quoted(&hold.reason, 200));
            EventRecord::normal(Reason::LegalHold, text)
        }
        None => EventRecord::normal(Reason::LegalHoldLifted, "the legal hold was lifted"),
    };
    ctx.record_event(site, &event).await;
    Ok(())
}

async fn mark_namespaces(ctx: &Context, site: &str, is_held: bool) -> Result<()> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let params = ListParams::default().labels(&format!("{}={site}", names::LABEL_SITE));
    for namespace in
        api.list(&params).await.during(format!("list the namespaces of Site {site}"))?
    {
        if namespace.annotations().contains_key(names::ANNOTATION_LEGAL_HOLD) != is_held {
            let mark = json!({ (names::ANNOTATION_LEGAL_HOLD): is_held.then_some("true") });
            let patch = json!({ "metadata": { "annotations": mark } });
            patch_if_unchanged(&api, &ObjectVersion::of(&namespace), patch).await?;
        }
    }
    Ok(())
}
