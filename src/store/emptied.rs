//! Records on the store's Lease that files have vanished from the store.
//!
//! An empty store has no backup that needs a volume and no legal hold, so expiry would delete the last copies.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::backend::Store;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::untyped;
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Result, patch_if_unchanged,
};
use crate::kinds::{Reason, Time, names};

pub const CAUSE: &str = "the backup store was emptied";
pub const CLAIM_VANISHED: &str = "the file that names its owner has vanished";

fn leases(ctx: &Context) -> Api<Lease> {
    Api::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE)
}

async fn lease(ctx: &Context) -> Result<Option<Lease>> {
    leases(ctx).get_opt(names::STORE_LEASE).await.during("read the store's Lease")
}

/// Returns the recorded time. Any other text in the annotation counts too.
pub fn recorded_on(lease: &Lease) -> Option<Time> {
    let text = lease.annotations().get(names::ANNOTATION_STORE_EMPTIED)?;
    Some(serde_json::from_value(json!(text)).unwrap_or(chrono::DateTime::UNIX_EPOCH.into()))
}

pub(crate) async fn recorded(ctx: &Context) -> Result<Option<Time>> {
    Ok(lease(ctx).await?.as_ref().and_then(recorded_on))
}

/// Reads when the store was emptied, even if no loop has noticed that yet.
pub(crate) async fn observe(ctx: &Context, store: &Store) -> Result<Option<Time>> {
    // Read the claim first, because the record is written before the claim is replaced.
    let has_vanished = store.has_lost_claim().await;
    if has_vanished.map_err(|error| Error::other("check the backup store", error))? {
        return Ok(Some(ctx.now()));
    }
    recorded(ctx).await
}

/// Passes the state to the alert, the journal and the verification of Backups.
pub(crate) fn publish(ctx: &Context, emptied: Option<Time>) {
    ctx.metrics.store_emptied.set(emptied.is_some().into());
    ctx.store_emptied.send_if_modified(|known| std::mem::replace(known, emptied) != emptied);
}

pub(crate) async fn record(ctx: &Context, evidence: &str) -> Result<()> {
    let now = ctx.now();
    // The alert comes before the write, which may fail.
    publish(ctx, Some(now));

    let metadata = json!({
        "name": names::STORE_LEASE, "namespace": names::OPERATOR_NAMESPACE,
        "annotations": { (names::ANNOTATION_STORE_EMPTIED): now },
    });
    let object =
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata });
    untyped::put(&ctx.client, &object).await?;

    if let Some(lease) = lease(ctx).await? {
        let note = format!("{CAUSE}: {evidence}. See docs/runbooks/store-emptied.md");
        ctx.record_event(&lease, &EventRecord::warning(Reason::StoreEmptied, note)).await;
    }
    Ok(())
}

/// Removes the record, unless more files have vanished after `since`.
pub(crate) async fn resolve(ctx: &Context, since: Time) -> Result<()> {
    let Some(lease) = lease(ctx).await?.filter(|it| recorded_on(it) == Some(since)) else {
        return Ok(());
    };
    let patch =
        json!({ "metadata": { "annotations": { (names::ANNOTATION_STORE_EMPTIED): null } } });
    patch_if_unchanged(&leases(ctx), &ObjectVersion::of(&lease), patch).await?;
    publish(ctx, None);

    let note = "the lost Backups are readable again, so expiry resumes";
    ctx.record_event(&lease, &EventRecord::normal(Reason::Verified, note)).await;
    Ok(())
}

/// Returns the period whose deletions the journal has lost with the store.
pub(crate) fn gap(emptied: Time) -> Gap {
    Gap::new(chrono::DateTime::UNIX_EPOCH.into(), emptied, CAUSE)
}
