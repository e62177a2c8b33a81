//! What is written for a request: the only place of the project that deletes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::Api;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use super::decide::decision::{Effect, Entity};
use super::decide::step::Step;
use super::facts::entity::{deletion_of, is_to_purge};
use super::facts::workload::Edit;
use super::facts::{Facts, OwnObject, SiteFacts};
use super::gates::drills;
use super::gates::token::PurgeToken;
use super::ledger::{purged, rate_limit};
use crate::api::{
    App, Backup, BackupPurpose, BackupSpec, Deletion, DeletionRequest, Site, SiteRef, Time, names,
};
use crate::cluster::client::request;
use crate::cluster::client::write::patch_status_if_unchanged;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::runtime::metrics::Kind;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, chain, create_if_absent, delete_if_unchanged,
    patch_if_unchanged, set_finalizer,
};
use crate::store::Store;

/// A workload that is put back starts, and its controller writes its status again and again meanwhile.
const DISOWN_ATTEMPTS: usize = 10;

#[derive(Default)]
pub struct Done {
    /// In words, the writes that stand alone and that the API server refused.
    pub refused: Vec<String>,
    /// The request with its finalizer, where that was added: nothing else of it is otherwise than
    /// it was observed, or the write would have been a conflict.
    pub request: Option<DeletionRequest>,
    /// Whether the request was changed before the first DELETE, which was not sent then.
    pub outdated: bool,
}

/// Carries the effects out, in order. The first that fails ends it; the rest is decided again, on
/// what then is so. Not so changes of what is held, releases, and deletes of an App's objects, each of
/// which stands alone.
/// A conflict: what was decided on has changed since.
pub async fn act(ctx: &Context, store: &Store, facts: &Facts, effects: &[Effect]) -> Result<Done> {
    let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let mut done = Done::default();
    let mut current = false;
    for effect in effects {
        if effect.deletes() {
            store.check_writable().map_err(|error| Error::answer("purge", error))?;
        }
        // To look at everything takes a while, and so does what comes first; a cancel that was answered
        // meanwhile must be heard.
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
                // One that goes back to held: a DELETE that is still on its way must meet a
                // conflict, and one that was quicker must be met by one here.
                unmark_parts(ctx, facts, entity).await?;
                mark_entity(ctx, entity, Some(deletion)).await?;
            }
            Effect::Edit(edit) => alone(change(ctx, edit).await, &mut done.refused)?,
            Effect::Release(entity) => alone(release(ctx, facts, entity).await, &mut done.refused)?,
            Effect::Purge(token, step @ Step::DeleteObject(..)) => {
                alone(purge(ctx, token, step).await, &mut done.refused)?;
            }
            Effect::Reserve { ledger, text } => {
                rate_limit::write(ctx, ledger.as_ref(), text).await?;
            }
            Effect::Purge(token, step) => {
                if step.is_last_of(token.entity_uid()) {
                    // The last that tells of it goes: the store must know that it was wanted.
                    purged::note(ctx, store, facts, token.entity_uid()).await?;
                }
                purge(ctx, token, step).await?;
            }
        }
    }
    Ok(done)
}

/// Whether the request is still as it was when the look at it began.
async fn is_current(api: &Api<DeletionRequest>, facts: &Facts) -> Result<bool> {
    let name = facts.request.name_any();
    let live = api.get_metadata_opt(&name).await.during(format!("read DeletionRequest {name}"))?;
    Ok(live.is_some_and(|live| live.resource_version() == facts.request.resource_version()))
}

/// What became of a write that stands alone. What the API server refuses is told; an object that
/// has changed, or is gone, is looked at again; no answer ends it all.
fn alone(result: Result<()>, refused: &mut Vec<String>) -> Result<()> {
    match result.as_ref().err().and_then(Error::status).map(|s| s.code) {
        Some(404 | 409) => Ok(()),
        // The API server has too much to do: nobody must look at that.
        Some(429) => result,
        Some(400..=499) => {
            refused.extend(result.err().map(|error| chain(&error)));
            Ok(())
        }
        _ => result,
    }
}

async fn change(ctx: &Context, edit: &Edit) -> Result<()> {
    let path = object_path(&edit.collection, &edit.exact.name);
    let plural = edit.collection.rsplit('/').next().unwrap_or_default();
    let doing = format!("change {plural} {}", edit.exact.name);
    let write = async |mut patch: Value, version: Value| -> Result<Value> {
        patch["metadata"]["uid"] = json!(edit.exact.uid);
        patch["metadata"]["resourceVersion"] = version;
        let to = http::Request::patch(format!("{path}?fieldManager={}", names::HOLD_MANAGER));
        let type_ = "application/merge-patch+json";
        request::send(&ctx.client, to, type_, patch.to_string()).await.during(&doing)
    };
    let mut live = write(edit.patch.clone(), json!(edit.exact.resource_version)).await?;
    if !edit.last {
        return Ok(());
    }
    // Who applies the object later must not find a field that a hold still owns.
    for _ in 0..DISOWN_ATTEMPTS {
        let Some(patch) = disown(&live) else { return Ok(()) };
        match write(patch, live["metadata"]["resourceVersion"].clone()).await {
            Err(error) if error.status().is_some_and(|s| matches!(s.code, 404 | 409)) => {}
            result => return result.map(drop),
        }
        let now: Option<Value> = request::get(&ctx.client, &path).await.during(&doing)?;
        live = now.filter(|now| now["metadata"]["uid"] == *edit.exact.uid).unwrap_or_default();
    }
    tracing::warn!(
        path,
        "it is put back, but {} stays an owner of its fields",
        names::HOLD_MANAGER
    );
    Ok(())
}

/// The patch that takes the hold out of the owners of an object's fields, if it is among others there.
fn disown(live: &Value) -> Option<Value> {
    let managers = live["metadata"]["managedFields"].as_array()?;
    let others: Vec<&Value> =
        managers.iter().filter(|entry| entry["manager"] != names::HOLD_MANAGER).collect();
    let is_among_others = !others.is_empty() && others.len() < managers.len();
    is_among_others.then(|| json!({ "metadata": { "managedFields": others } }))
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
    let plan = facts.request.status.as_ref().and_then(|status| status.plan.as_ref());
    let planned = plan.and_then(|plan| plan.head.as_ref()).map(|head| &head.policy);
    if drills::asks(planned.into_iter().chain(facts.policies.values().map(|p| &p.spec))) {
        labels.insert(names::LABEL_DRILL_ASKED.to_owned(), "true".to_owned());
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

/// Writes the mark of a deletion on an entity that is still the one that was read; none takes it
/// off.
async fn mark_entity(ctx: &Context, entity: &Entity, deletion: Option<&Deletion>) -> Result<()> {
    match &entity.namespace {
        None => mark::<Site>(&Api::all(ctx.client.clone()), &entity.exact, deletion).await,
        Some(namespace) => {
            let api: Api<App> = Api::namespaced(ctx.client.clone(), namespace);
            mark(&api, &entity.exact, deletion).await
        }
    }
}

async fn mark<K>(api: &Api<K>, exact: &ObjectVersion, deletion: Option<&Deletion>) -> Result<()>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    // A merge patch takes away only what it names: the mark of before must not shine through.
    let mut value = json!(deletion);
    if let Some(fields) = value.as_object_mut() {
        fields.entry("retentionEndTime").or_insert(Value::Null);
    }
    let doing = format!("mark {}", exact.name);
    patch_status_if_unchanged(api, exact, json!({ "deletion": value }), doing).await.map(drop)
}

/// A Site as it was read; none for an App.
fn site_of<'a>(facts: &'a Facts, entity: &Entity) -> Option<&'a SiteFacts> {
    let live = facts.sites.get(&entity.exact.name).filter(|s| s.uid() == entity.exact.uid);
    live.filter(|_| entity.namespace.is_none())
}

/// Takes every mark of the request off an entity. Of a Site, Apps and namespaces first and the Site
/// last, so that a crash in between is seen and gone on from.
async fn release(ctx: &Context, facts: &Facts, entity: &Entity) -> Result<()> {
    unmark_parts(ctx, facts, entity).await?;
    let marked =
        site_of(facts, entity).is_some_and(|s| s.deletion_by(&facts.request_uid()).is_some());
    if entity.namespace.is_some() || marked {
        mark_entity(ctx, entity, None).await?;
    }
    Ok(())
}

/// Takes the marks of the request off the Apps and namespaces of a Site; an App has no parts that
/// bear one.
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
        if is_to_purge(namespace, request_uid) {
            let api: Api<Namespace> = Api::all(ctx.client.clone());
            let patch =
                json!({ "metadata": { "annotations": { (names::ANNOTATION_PURGE): null } } });
            patch_if_unchanged(&api, &ObjectVersion::of(namespace), patch).await?;
        }
    }
    Ok(())
}

/// One step of a purge. The token says that the gates allowed it, for this entity.
async fn purge(ctx: &Context, token: &PurgeToken, step: &Step) -> Result<()> {
    tracing::info!(entity = token.entity_uid(), ?step, "purge");
    let client = ctx.once.clone();
    let apps = |namespace: &str| Api::<App>::namespaced(client.clone(), namespace);
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let sites: Api<Site> = Api::all(client.clone());
    let belongs = |exact: &ObjectVersion| {
        if exact.uid == token.entity_uid() {
            return Ok(());
        }
        let what = format!("the permission is for {}, not for {}", token.entity_uid(), exact.uid);
        Err(Error::answer(format!("purge {}", exact.name), what))
    };
    let count_purged = |kind: &str| {
        ctx.metrics.purged.get_or_create(&Kind { kind: kind.to_owned() }).inc();
    };
    let metadata = step.metadata_patch().unwrap_or_default();
    match step {
        Step::MarkSite(exact, deletion) => {
            belongs(exact)?;
            mark::<Site>(&sites, exact, Some(deletion)).await
        }
        Step::MarkApp(namespace, exact, deletion) => {
            mark(&apps(namespace), exact, Some(deletion)).await
        }
        Step::DeleteApp(namespace, exact) => {
            delete_if_unchanged(&apps(namespace), exact).await.map(drop)
        }
        Step::FinishApp(namespace, exact, _) => {
            patch_if_unchanged(&apps(namespace), exact, metadata).await?;
            if exact.uid == token.entity_uid() {
                count_purged("App");
            }
            Ok(())
        }
        Step::Disown(namespace, exact, _) => {
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            patch_if_unchanged(&claims, exact, metadata).await.map(drop)
        }
        Step::DeleteObject(object, user) => delete_object(ctx, object, user).await,
        Step::MarkNamespace(exact, _) => {
            patch_if_unchanged(&namespaces, exact, metadata).await.map(drop)
        }
        Step::DeleteNamespace(exact) => delete_if_unchanged(&namespaces, exact).await.map(drop),
        Step::DeleteSite(exact) => {
            belongs(exact)?;
            delete_if_unchanged(&sites, exact).await.map(drop)
        }
        Step::FinishSite(exact, _) => {
            belongs(exact)?;
            patch_if_unchanged(&sites, exact, metadata).await?;
            count_purged("Site");
            Ok(())
        }
    }
}

/// DELETE of an object of an App, exactly as it was read, as the App's own account: nobody can have
/// deleted through an App what that may not.
async fn delete_object(ctx: &Context, object: &OwnObject, user: &str) -> Result<()> {
    let ObjectVersion { name, uid, resource_version } = &object.exact;
    let doing = format!("delete {} {name}", object.kind);
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
        "preconditions": { "uid": uid, "resourceVersion": resource_version },
    });
    let request = http::Request::delete(object_path(&object.path, name))
        .header(http::header::CONTENT_TYPE, "application/json")
        .header("Impersonate-User", user)
        .body(options.to_string().into_bytes())
        .map_err(|error| Error::answer(&doing, error))?;
    ctx.once.request::<Value>(request).await.during(doing).map(drop)
}
