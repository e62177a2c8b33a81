//! Applies one step for a Site or App whose deletion bypassed the guard.
//!
//! No step deletes a tenant's objects. The finalizer of the Site or App is removed only after its
//! record was read back from the store.

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::PartialObjectMetaExt;
use serde_json::{Value, json};

use super::decide::{Closing, Step, reason, unexpected_delete_message};
use super::facts::{Facts, Key, Live};
use super::observe::entities;
use crate::cluster::runtime::metrics::Kind;
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Result, create_if_absent, is_conflict,
    patch_if_unchanged,
};
use crate::kinds::{
    App, DeletionRequest, DeletionRequestSpec, Reason, Site, Target, TargetKind, UnexpectedDelete,
    names,
};
use crate::store::{Record, Store};

pub async fn act(ctx: &Context, store: &Store, facts: &Facts, step: &Step) -> Result<()> {
    let key = &facts.key;
    let live = facts.live.as_ref();
    match step {
        Step::OpenRequest(name) => match live {
            Some(live) => open_request(ctx, key, live, name).await,
            None => Ok(()),
        },
        Step::Report(unexpected) => match live {
            Some(live) => report_delete(ctx, key, live, unexpected).await,
            None => Ok(()),
        },
        Step::Record(record) => put_record(store, key, record).await,
        Step::Annotate(namespaces, record) => {
            annotate(ctx, namespaces, &json!(record.seal())).await
        }
        Step::Release(precondition, remaining, record) => {
            // Write the record again immediately before the release, because it becomes the only
            // copy.
            put_record(store, key, record).await?;
            let patch = json!({ "metadata": { "finalizers": remaining } });
            patch_if_unchanged(&entities(ctx, key), precondition, patch).await?;
            tracing::warn!(entity = %key, uid = precondition.uid, "removed the finalizer in order to recreate the object");
            Ok(())
        }
        Step::Create(record) => create(ctx, key, record).await,
        Step::RestoreStatus(precondition, status) => {
            write_status(ctx, key, precondition, status).await
        }
        Step::ClearNamespaces(namespaces) => annotate(ctx, namespaces, &Value::Null).await,
        Step::Close(record, closing) => {
            report_closing(ctx, key, live, record, *closing).await;
            store
                .close_record(&record.uid)
                .await
                .map_err(|error| Error::other(format!("close the record of {key}"), error))
        }
        Step::Unmark(precondition) => {
            let patch =
                json!({ "metadata": { "annotations": { (names::ANNOTATION_RECREATE): null } } });
            patch_if_unchanged(&entities(ctx, key), precondition, patch).await.map(drop)
        }
        Step::Wait(_) | Step::Forget => Ok(()),
    }
}

async fn put_record(store: &Store, key: &Key, record: &Record) -> Result<()> {
    let operation = format!("record {key} in the store");
    store.put_record(record).await.map_err(|error| Error::other(operation, error))
}

async fn open_request(ctx: &Context, key: &Key, live: &Live, name: &str) -> Result<()> {
    let Some(terminating) = live.terminating else { return Ok(()) };
    let spec = DeletionRequestSpec {
        r#move: false,
        target: Target { kind: key.kind, ids: vec![live.id.clone()] },
        reason: reason(key.kind, &key.name, terminating),
        action: None,
        namespaces: None,
        not_before_time: None,
        tenant_message: None,
        ticket: None,
        max_entities: None,
        retention_seconds: None,
        r#override: None,
        expected_alerts: vec![],
        cancel: false,
        draft: false,
    };
    let mut request = DeletionRequest::new(name, spec);
    let label = (names::LABEL_UNEXPECTED_DELETE.to_owned(), "true".to_owned());
    // The guard normally sets this annotation, but it may be disabled now.
    let requester = (names::ANNOTATION_REQUESTED_BY.to_owned(), names::OPERATOR_USER.to_owned());
    request.metadata = ObjectMeta {
        labels: Some([label].into()),
        annotations: Some([requester].into()),
        ..request.metadata
    };
    create_if_absent(&Api::all(ctx.client.clone()), &request).await.map(drop)
}

/// Emits the warning and the metric before the status records them, so that a crash repeats them
/// instead of losing them.
async fn report_delete(
    ctx: &Context,
    key: &Key,
    live: &Live,
    unexpected: &UnexpectedDelete,
) -> Result<()> {
    let message = unexpected_delete_message(key.kind, &key.name, Some(unexpected));
    record_event(
        ctx,
        key,
        &live.precondition,
        &EventRecord::warning(Reason::UnexpectedDelete, message),
    )
    .await;
    let kind = Kind { kind: key.kind.to_string() };
    ctx.metrics.unexpected_deletes.get_or_create(&kind).inc();
    write_status(ctx, key, &live.precondition, &json!({ "unexpectedDelete": unexpected })).await
}

async fn write_status(
    ctx: &Context,
    key: &Key,
    precondition: &ObjectVersion,
    status: &Value,
) -> Result<()> {
    let body = json!({ "metadata": { "uid": precondition.uid }, "status": status });
    entities(ctx, key)
        .patch_status(&precondition.name, &PatchParams::default(), &Patch::Merge(&body))
        .await
        .during(format!("write the status of {key}"))
        .map(drop)
}

async fn annotate(ctx: &Context, namespaces: &[ObjectVersion], record: &Value) -> Result<()> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    for namespace in namespaces {
        let patch =
            json!({ "metadata": { "annotations": { (names::ANNOTATION_RECORD): record } } });
        patch_if_unchanged(&api, namespace, patch).await?;
    }
    Ok(())
}

/// Recreates the object with the finalizer already set. The recreate annotation pauses its
/// controller until the status is restored, because a create ignores the status.
async fn create(ctx: &Context, key: &Key, record: &Record) -> Result<()> {
    let mut body = record.object.clone();
    let metadata = &mut body["metadata"];
    match metadata["finalizers"].as_array_mut() {
        Some(finalizers) => finalizers.push(json!(names::FINALIZER)),
        None => metadata["finalizers"] = json!([names::FINALIZER]),
    }
    metadata["annotations"][names::ANNOTATION_RECREATE] = json!(record.uid);
    let object: DynamicObject = serde_json::from_value(body)
        .map_err(|error| Error::other(format!("recreate {key}"), error))?;
    let api = entities(ctx, key);
    let params =
        PostParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), ..Default::default() };
    let created = match api.create(&params, &object).await {
        Ok(created) => created,
        // Another client created it first. The next reconcile handles that.
        Err(error) if is_conflict(&error) => return Ok(()),
        Err(error) => return Err(error).during(format!("recreate {key}")),
    };
    // Restore managedFields, which a create also ignores, so that the next server-side apply does
    // not conflict.
    let patch = json!({ "metadata": { "managedFields": record.managed_fields } });
    if !record.managed_fields.is_empty()
        && let Err(error) = patch_if_unchanged(&api, &ObjectVersion::of(&created), patch).await
    {
        tracing::warn!(entity = %key, %error, "cannot restore managedFields");
    }
    Ok(())
}

async fn report_closing(
    ctx: &Context,
    key: &Key,
    live: Option<&Live>,
    record: &Record,
    closing: Closing,
) {
    let message = match closing {
        Closing::Recreated => format!(
            "recreated after a delete without a DeletionRequest; the previous UID was {}; the \
             tenant's objects were not modified",
            record.uid
        ),
        Closing::Exists => format!(
            "{key} was deleted without a DeletionRequest, and another client recreated it before \
             the operator did; the record of UID {} remains in the backup store",
            record.uid
        ),
        Closing::NamespaceGone => format!(
            "{key} was deleted without a DeletionRequest and cannot be recreated because its \
             namespace does not exist; restore its Site to recover both"
        ),
    };
    let Some(live) = live else {
        tracing::error!(entity = %key, "{message}");
        return;
    };
    let warning = closing != Closing::Recreated;
    record_event(
        ctx,
        key,
        &live.precondition,
        &EventRecord { warning, reason: Reason::Recreated, note: message },
    )
    .await;
}

async fn record_event(ctx: &Context, key: &Key, version: &ObjectVersion, event: &EventRecord) {
    let metadata = ObjectMeta {
        name: Some(key.name.clone()),
        namespace: key.namespace.clone(),
        uid: Some(version.uid.clone()),
        resource_version: Some(version.resource_version.clone()),
        ..Default::default()
    };
    match key.kind {
        TargetKind::Site => {
            ctx.record_event(&metadata.into_response_partial::<Site>(), event).await
        }
        TargetKind::App => ctx.record_event(&metadata.into_response_partial::<App>(), event).await,
    }
}
