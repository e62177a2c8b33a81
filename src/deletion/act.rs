//! Applies the effects of a decision about a DeletionRequest. This is the only code that purges
//! Sites, Apps and tenant namespaces. Backup expiry and drills delete their own objects elsewhere.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::Api;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use super::decide::decision::{Effect, Entity};
use super::decide::step::{Step, UnmanageStep};
use super::facts::entity::{deletion_of, is_marked_for_purge};
use super::facts::{Facts, OwnObject, SiteFacts};
use super::gates::token::PurgeToken;
use super::gates::{drills, stored_data};
use super::ledger::{purged, rate_limit};
use super::unmanage;
use crate::cluster::client::write::patch_status_if_unchanged;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::runtime::metrics::Kind;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, chain, create_if_absent, delete_if_unchanged,
    patch_if_unchanged, set_finalizer,
};
use crate::hold::fence::{self, Operation};
use crate::hold::write::apply_edit;
use crate::kinds::{
    App, Backup, BackupPurpose, BackupSpec, Deletion, DeletionRequest, Site, SiteRef, Time, names,
};
use crate::store::Store;

#[derive(Default)]
pub struct Done {
    /// The errors of independent writes that the API server refused.
    pub refused: Vec<String>,
    /// The updated request, if a finalizer was added. It is otherwise as observed, because the
    /// write would have conflicted with any other change.
    pub request: Option<DeletionRequest>,
    /// Whether the first DELETE was skipped because the request had changed.
    pub outdated: bool,
}

/// Applies the effects in order and stops at the first failure. The next reconcile decides again
/// from live state. Edits, releases and deletions of an App's objects are independent, so a refusal
/// of one does not stop the others. A conflict means that the observed state has changed.
pub async fn act(ctx: &Context, store: &Store, facts: &Facts, effects: &[Effect]) -> Result<Done> {
    let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let mut done = Done::default();
    let mut current = false;
    for effect in effects {
        if effect.deletes() {
            store.check_writable().map_err(|error| Error::other("purge", error))?;
        }
        // Read the request again, because it may have been cancelled during the observation or the
        // earlier effects.
        if effect.deletes() && !current {
            current = is_current(&requests, facts).await?;
            if !current {
                done.outdated = true;
                return Ok(done);
            }
        }
        match effect {
            Effect::AddFinalizer => {
                done.request = set_finalizer(&requests, &facts.request, true).await?;
            }
            Effect::RemoveFinalizer => {
                set_finalizer(&requests, &facts.request, false).await?;
            }
            Effect::CreateBackup { name, site, keep_until } => {
                let Some(live) = facts.sites.get(site) else { continue };
                create_backup(ctx, facts, live, name, *keep_until).await?;
            }
            Effect::KeepLonger { backup, until } => {
                let api: Api<Backup> = Api::all(ctx.client.clone());
                let patch = json!({ "spec": { "keepUntilTime": until } });
                patch_if_unchanged(&api, backup, patch).await?;
            }
            Effect::Hold(entity, deletion) => {
                // When an entity returns to `Held`, these writes make an in-flight DELETE conflict.
                // If the DELETE was faster, they conflict instead.
                unmark_parts(ctx, facts, entity).await?;
                for namespace in site_of(facts, entity).iter().flat_map(|site| &site.namespaces) {
                    fence::keep_objects(ctx, namespace, Operation::of(&facts.request)).await?;
                }
                mark_entity(ctx, entity, Some(deletion)).await?;
            }
            Effect::Edit(edit) => collect_refusal(apply_edit(ctx, edit).await, &mut done.refused)?,
            Effect::Fence(order) => match Box::pin(fence::raise(ctx, order)).await {
                // Stopping the Pods is best effort, and must not hold up the request.
                Err(error) if !error.is_conflict() => done.refused.push(chain(&error)),
                _ => {}
            },
            Effect::LiftFence(namespace) => {
                match Box::pin(fence::lift(ctx, namespace, &facts.request_uid())).await {
                    Err(error) if !error.is_conflict() => done.refused.push(chain(&error)),
                    _ => {}
                }
            }
            Effect::Release(entity) => {
                collect_refusal(release(ctx, facts, entity).await, &mut done.refused)?
            }
            Effect::Purge(token, step @ Step::DeleteObject(..)) => {
                collect_refusal(purge(ctx, token, step).await, &mut done.refused)?;
            }
            Effect::Reserve { ledger, text } => {
                rate_limit::write(ctx, ledger.as_ref(), text).await?;
            }
            Effect::Unmanage(token, uid, step) => {
                if matches!(step, UnmanageStep::Orphan(None, _)) {
                    purged::record_purge(ctx, store, facts, uid).await?;
                }
                let spec = &facts.request.spec;
                if let (UnmanageStep::SetListed(..), Some(namespaces), [id]) =
                    (step, &spec.namespaces, &spec.target.ids[..])
                {
                    let recorded = store
                        .record_released(id, &facts.request_uid(), namespaces, ctx.now())
                        .await;
                    recorded.map_err(|error| Error::other("record the release", error))?;
                }
                unmanage::apply(ctx, token, step).await?;
            }
            Effect::OrderErasure(_, order) => {
                let failed =
                    |error| Error::other(format!("order the erasure of {}", order.id), error);
                store.order_erasure(order).await.map_err(failed)?;
            }
            Effect::WakeErasure => ctx.erase_ordered.notify_one(),
            Effect::Purge(token, step) => {
                if step.is_last_of(token.entity_uid()) {
                    // Record the purge as deliberate before the last trace of the entity is
                    // deleted.
                    purged::record_purge(ctx, store, facts, token.entity_uid()).await?;
                }
                purge(ctx, token, step).await?;
            }
        }
    }
    Ok(done)
}

/// Whether the request is unchanged since it was observed.
async fn is_current(api: &Api<DeletionRequest>, facts: &Facts) -> Result<bool> {
    let name = facts.request.name_any();
    let live = api.get_metadata_opt(&name).await.during(format!("read DeletionRequest {name}"))?;
    Ok(live.is_some_and(|live| live.resource_version() == facts.request.resource_version()))
}

/// Handles the result of an independent write. Collects refusals, leaves changed or deleted objects
/// to the next reconcile, and propagates all other errors.
fn collect_refusal(result: Result<()>, refused: &mut Vec<String>) -> Result<()> {
    match result.as_ref().err().and_then(Error::status).map(|s| s.code) {
        Some(404 | 409) => Ok(()),
        // Throttling is transient and needs no attention.
        Some(429) => result,
        Some(400..=499) => {
            refused.extend(result.err().map(|error| chain(&error)));
            Ok(())
        }
        _ => result,
    }
}

async fn create_backup(
    ctx: &Context,
    facts: &Facts,
    live: &SiteFacts,
    name: &str,
    keep_until: Time,
) -> Result<()> {
    let mut labels = BTreeMap::from([
        (names::LABEL_REQUEST_UID.to_owned(), facts.request_uid()),
        (names::LABEL_SITE.to_owned(), live.site.name_any()),
    ]);
    if drills::required_before_purge(facts.all_policies()) {
        labels.insert(names::LABEL_DRILL_ASKED.to_owned(), "true".to_owned());
    }
    if stored_data::required_before_purge(&facts.request, facts.all_policies()) {
        labels.insert(names::LABEL_DATA_ASKED.to_owned(), "true".to_owned());
    }
    let spec = BackupSpec {
        site_ref: SiteRef {
            name: live.site.name_any(),
            uid: Some(live.uid()),
            id: Some(live.site.spec.id.clone()),
        },
        purpose: BackupPurpose::BeforeDeletion,
        keep_until_time: Some(keep_until),
    };
    let mut backup = Backup::new(name, spec);
    backup.metadata = ObjectMeta { labels: Some(labels), ..backup.metadata };
    create_if_absent(&Api::all(ctx.client.clone()), &backup).await.map(drop)
}

/// Sets or clears `status.deletion`, provided that the entity is unchanged since it was read.
async fn mark_entity(ctx: &Context, entity: &Entity, deletion: Option<&Deletion>) -> Result<()> {
    match &entity.namespace {
        None => mark::<Site>(&Api::all(ctx.client.clone()), &entity.precondition, deletion).await,
        Some(namespace) => {
            let api: Api<App> = Api::namespaced(ctx.client.clone(), namespace);
            mark(&api, &entity.precondition, deletion).await
        }
    }
}

async fn mark<K>(
    api: &Api<K>,
    precondition: &ObjectVersion,
    deletion: Option<&Deletion>,
) -> Result<()>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    // Send an explicit null, because a merge patch would otherwise keep the previous value.
    let mut value = json!(deletion);
    if let Some(fields) = value.as_object_mut() {
        fields.entry("retentionEndTime").or_insert(Value::Null);
    }
    let operation = format!("update status.deletion of {}", precondition.name);
    patch_status_if_unchanged(api, precondition, json!({ "deletion": value }), operation)
        .await
        .map(drop)
}

/// Returns the observed Site, or `None` if the entity is an App.
fn site_of<'a>(facts: &'a Facts, entity: &Entity) -> Option<&'a SiteFacts> {
    let live =
        facts.sites.get(&entity.precondition.name).filter(|s| s.uid() == entity.precondition.uid);
    live.filter(|_| entity.namespace.is_none())
}

/// Removes the request's markers from an entity. The Site's own marker is removed last, so that the
/// release resumes after a crash.
async fn release(ctx: &Context, facts: &Facts, entity: &Entity) -> Result<()> {
    unmark_parts(ctx, facts, entity).await?;
    let marked =
        site_of(facts, entity).is_some_and(|s| s.deletion_by(&facts.request_uid()).is_some());
    if entity.namespace.is_some() || marked {
        mark_entity(ctx, entity, None).await?;
    }
    Ok(())
}

/// Removes the request's markers from the Apps and namespaces of a Site. Does nothing for an App.
async fn unmark_parts(ctx: &Context, facts: &Facts, entity: &Entity) -> Result<()> {
    let request_uid = &facts.request_uid();
    let Some(live) = site_of(facts, entity) else { return Ok(()) };
    for app in &live.apps {
        if deletion_of(app).is_some_and(|d| d.request_uid == *request_uid) {
            let api: Api<App> =
                Api::namespaced(ctx.client.clone(), &app.namespace().unwrap_or_default());
            mark(&api, &ObjectVersion::of(app), None).await?;
        }
    }
    for namespace in &live.namespaces {
        if is_marked_for_purge(namespace, request_uid) {
            let api: Api<Namespace> = Api::all(ctx.client.clone());
            let patch =
                json!({ "metadata": { "annotations": { (names::ANNOTATION_PURGE): null } } });
            patch_if_unchanged(&api, &ObjectVersion::of(namespace), patch).await?;
        }
    }
    Ok(())
}

/// Performs one step of a purge. The token proves that the gates allowed it for this entity.
async fn purge(ctx: &Context, token: &PurgeToken, step: &Step) -> Result<()> {
    tracing::info!(entity = token.entity_uid(), ?step, "purge");
    let client = ctx.once.clone();
    let apps = |namespace: &str| Api::<App>::namespaced(client.clone(), namespace);
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let sites: Api<Site> = Api::all(client.clone());
    let belongs = |precondition: &ObjectVersion| {
        if precondition.uid == token.entity_uid() {
            return Ok(());
        }
        let what =
            format!("the purge token is for UID {}, not {}", token.entity_uid(), precondition.uid);
        Err(Error::other(format!("purge {}", precondition.name), what))
    };
    let count_purged = |kind: &str| {
        ctx.metrics.purged.get_or_create(&Kind { kind: kind.to_owned() }).inc();
    };
    let metadata = step.metadata_patch().unwrap_or_default();
    match step {
        Step::MarkSite(precondition, deletion) => {
            belongs(precondition)?;
            mark::<Site>(&sites, precondition, Some(deletion)).await
        }
        Step::MarkApp(namespace, precondition, deletion) => {
            mark(&apps(namespace), precondition, Some(deletion)).await
        }
        Step::DeleteApp(namespace, precondition) => {
            delete_if_unchanged(&apps(namespace), precondition).await.map(drop)
        }
        Step::FinishApp(namespace, precondition, _) => {
            patch_if_unchanged(&apps(namespace), precondition, metadata).await?;
            if precondition.uid == token.entity_uid() {
                count_purged("App");
            }
            Ok(())
        }
        Step::Disown(namespace, precondition, _) => {
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            patch_if_unchanged(&claims, precondition, metadata).await.map(drop)
        }
        Step::DeleteObject(object, user) => delete_object(ctx, object, user).await,
        Step::MarkNamespace(precondition, _) => {
            patch_if_unchanged(&namespaces, precondition, metadata).await.map(drop)
        }
        Step::DeleteNamespace(precondition) => {
            delete_if_unchanged(&namespaces, precondition).await.map(drop)
        }
        Step::DeleteSite(precondition) => {
            belongs(precondition)?;
            delete_if_unchanged(&sites, precondition).await.map(drop)
        }
        Step::FinishSite(precondition, _) => {
            belongs(precondition)?;
            patch_if_unchanged(&sites, precondition, metadata).await?;
            count_purged("Site");
            Ok(())
        }
    }
}

/// Deletes an App's object if it is unchanged. Impersonates the App's ServiceAccount, so that an
/// App cannot be used to delete objects beyond its permissions.
async fn delete_object(ctx: &Context, object: &OwnObject, user: &str) -> Result<()> {
    let ObjectVersion { name, uid, resource_version } = &object.precondition;
    let operation = format!("delete {} {name}", object.kind);
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
        "preconditions": { "uid": uid, "resourceVersion": resource_version },
    });
    let request = http::Request::delete(object_path(&object.path, name))
        .header(http::header::CONTENT_TYPE, "application/json")
        .header("Impersonate-User", user)
        .body(options.to_string().into_bytes())
        .map_err(|error| Error::other(&operation, error))?;
    ctx.once.request::<Value>(request).await.during(operation).map(drop)
}
