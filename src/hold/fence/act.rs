//! Raises and lifts a fence. Each write is recorded before it is made, so both can be repeated.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use serde_json::Value;

use super::facts::{Fence, Operation, Order};
use super::probe::{Admission, admission_leaves};
use super::wake;
use crate::cluster::client::impersonate::delete_as_site;
use crate::cluster::{Context, During, Error, ObjectVersion, Result, patch_if_unchanged};
use crate::guard::policy;
use crate::hold::marks::Marked;
use crate::hold::operated::{declarations, list_described};
use crate::hold::write::apply_edit;

/// Pauses the operators that can be paused, fences the PVCs, and then deletes the Pods with their
/// own grace periods.
pub async fn raise(ctx: &Context, order: &Order) -> Result<()> {
    let Order { operation, namespace: name, claims, pods, .. } = order;
    let Some(mut namespace) = read(ctx, name).await? else { return Ok(()) };
    let mut fence = Fence::of(&namespace, &operation.uid).unwrap_or(Fence::new(operation.clone()));

    let entries = declarations(ctx, &order.policy).await?;
    for owner in list_described(ctx, &entries, &BTreeSet::from([name.clone()])).await? {
        let is_affected = claims.iter().any(|claim| owner.object.uses(&format!("{name}/{claim}")));
        let marks = owner.missing_pause();
        if !is_affected || marks.is_empty() {
            continue;
        }

        fence
            .affected
            .paused
            .extend(marks.iter().map(|it| (owner.object.key.clone(), it.path.clone())));
        record(ctx, &mut namespace, &fence).await?;
        apply_edit(ctx, &owner.object.marked().set(marks, false, &operation.holder())).await?;
    }

    fence.claims.extend(claims.iter().cloned());
    fence.affected.refused.extend(pods.values().filter_map(|it| it.recreated_by.clone()));
    record(ctx, &mut namespace, &fence).await?;

    // Without the policy, each deleted Pod would come back at once.
    if !pods.is_empty() && !admission_leaves(ctx, name, claims.last(), Admission::Allowed).await {
        let why = format!(
            "the admission policy {} is not in force; install it (see `kubectl reprieve doctor`), or stop the Pods yourself",
            policy::FENCE
        );
        return Err(Error::other(format!("stop the Pods in {name}"), why));
    }
    for user in pods.values() {
        match delete_as_site(&ctx.client, name, "pods", &user.pod, false).await {
            // The next reconcile reads it again.
            Err(error) if error.is_conflict() => {}
            result => result?,
        }
    }
    Ok(())
}

/// Makes the guard refuse deletions in a namespace until the operation ends.
pub async fn keep_objects(
    ctx: &Context,
    namespace: &Namespace,
    operation: Operation,
) -> Result<()> {
    let fence = Fence::of(namespace, &operation.uid).unwrap_or(Fence::new(operation));
    if fence.keeps_objects {
        return Ok(());
    }
    record(ctx, &mut namespace.clone(), &Fence { keeps_objects: true, ..fence }).await
}

/// Lifts the fence of the operation with this UID, and makes the refused controllers try again.
pub async fn lift(ctx: &Context, name: &str, uid: &str) -> Result<()> {
    let Some(mut namespace) = read(ctx, name).await? else { return Ok(()) };
    let Some(mut fence) = Fence::of(&namespace, uid) else { return Ok(()) };

    let claims = std::mem::take(&mut fence.claims);
    if !claims.is_empty() {
        let waiting = wake::waiting_for(ctx, name, &claims, &fence.affected.refused).await?;
        fence.affected.refused.extend(waiting);
    }
    if fence.affected != Default::default() {
        record(ctx, &mut namespace, &fence).await?;
        admission_leaves(ctx, name, claims.last(), Admission::Fenced).await;
    }

    let resumed = resume(ctx, &fence, |_| true).await;
    for key in &fence.affected.refused {
        wake::touch(ctx, key).await?;
    }
    resumed?;

    let api = Api::<Namespace>::all(ctx.client.clone());
    patch_if_unchanged(&api, &ObjectVersion::of(&namespace), fence.removal(&namespace))
        .await
        .map(drop)
}

/// Ends the pause of the custom resources that are due.
pub(super) async fn resume(ctx: &Context, fence: &Fence, is_due: fn(&Value) -> bool) -> Result<()> {
    for (key, path) in &fence.affected.paused {
        let Some((kind, live)) = ctx.read_object(key).await? else { continue };
        let paused = Marked { collection: &kind.path(key.namespace.as_deref()), live: &live };
        if let Some(edit) = paused.unset(path).filter(|_| is_due(&live)) {
            apply_edit(ctx, &edit).await?;
        }
    }
    Ok(())
}

async fn read(ctx: &Context, name: &str) -> Result<Option<Namespace>> {
    Api::all(ctx.client.clone()).get_opt(name).await.during(format!("read namespace {name}"))
}

async fn record(ctx: &Context, namespace: &mut Namespace, fence: &Fence) -> Result<()> {
    let Some(patch) = fence.patch(namespace) else { return Ok(()) };
    let api = Api::all(ctx.client.clone());

    // A write whose answer is lost may still have set the fence.
    let written = patch_if_unchanged(&api, &ObjectVersion::of(namespace), patch).await;
    ctx.fence_written.notify_one();
    *namespace = written?;
    Ok(())
}
