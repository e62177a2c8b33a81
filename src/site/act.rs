//! Applies the effects of a Site decision. No effect deletes or overwrites a tenant's objects.

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::RoleBinding;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::decision::Effect;
use super::facts::{Facts, NamespaceFacts};
use crate::cluster::client::impersonate::app_binding;
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, create_if_absent, is_conflict,
    patch_if_unchanged, set_finalizer,
};
use crate::fleet::read_namespace;
use crate::fleet::rows::{Account, NamespaceRow};
use crate::hold::write::apply_edit;
use crate::kinds::{Site, names};

/// Applies the effects in order, and updates the facts with their results. Stops at the first
/// error. The next reconcile decides on the rest again.
pub async fn act(ctx: &Context, facts: &mut Facts, effects: &[Effect]) -> Result<()> {
    for effect in effects {
        match effect {
            Effect::AddFinalizer => write_finalizer(ctx, facts, true).await?,
            Effect::RemoveFinalizer => write_finalizer(ctx, facts, false).await?,
            Effect::CreateNamespace(name) => create_namespace(ctx, facts, name).await?,
            Effect::AdoptNamespace(name) => adopt_namespace(ctx, facts, name).await?,
            Effect::CreateAccount(namespace) => create_account(ctx, facts, namespace).await?,
            Effect::BindAccount(namespace) => bind_account(ctx, facts, namespace).await?,
            Effect::RetainVolume(edit) => {
                apply_edit(ctx, edit).await?;
                facts
                    .terminating
                    .iter_mut()
                    .for_each(|it| drop(it.retain.take_if(|it| it == edit)));
            }
        }
    }
    Ok(())
}

fn facts_of<'a>(facts: &'a mut Facts, name: &str) -> Option<&'a mut NamespaceFacts> {
    facts.namespaces.iter_mut().find(|n| n.name == name)
}

async fn write_finalizer(ctx: &Context, facts: &mut Facts, is_wanted: bool) -> Result<()> {
    let api: Api<Site> = Api::all(ctx.client.clone());
    if let Some(live) = set_finalizer(&api, &facts.site, is_wanted).await? {
        facts.site = live;
    }
    Ok(())
}

async fn create_namespace(ctx: &Context, facts: &mut Facts, name: &str) -> Result<()> {
    let labels = [(names::LABEL_SITE.to_owned(), facts.site.name_any())];
    let namespace = Namespace {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some(labels.into()),
            ..Default::default()
        },
        ..Default::default()
    };
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let params =
        PostParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), ..Default::default() };
    let row = match api.create(&params, &namespace).await {
        Ok(live) => Some(NamespaceRow::of(&live.metadata)),
        // Another client created it first. Read it, so that the next decision can check its owner.
        Err(error) if is_conflict(&error) => read_namespace(ctx, name).await?,
        Err(error) => return Err(error).during(format!("create namespace {name}")),
    };
    if let Some(namespace) = facts_of(facts, name) {
        namespace.live = row;
    }
    Ok(())
}

async fn adopt_namespace(ctx: &Context, facts: &mut Facts, name: &str) -> Result<()> {
    let site = facts.site.name_any();
    let cached = facts_of(facts, name).and_then(|n| n.live.clone());
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let live = api.get(name).await.during(format!("read namespace {name}"))?;
    // The cache may be stale. Label the namespace only if it is still as the decision saw it.
    let row = NamespaceRow::of(&live.metadata);
    if Some(&row) != cached.as_ref() {
        return Err(Error::other(
            format!("label namespace {name}"),
            "the namespace was modified concurrently",
        ));
    }
    let patch = json!({ "metadata": {
        "labels": { (names::LABEL_SITE): site },
        "annotations": { (names::ANNOTATION_RELEASED): null, (names::ANNOTATION_ADOPTED_BY): null },
    } });
    patch_if_unchanged(&api, &ObjectVersion::of(&live), patch).await?;
    if let Some(namespace) = facts_of(facts, name) {
        namespace.live = Some(NamespaceRow { site: Some(site), ..row });
    }
    Ok(())
}

async fn create_account(ctx: &Context, facts: &mut Facts, namespace: &str) -> Result<()> {
    let Some(live) = facts_of(facts, namespace).and_then(|n| n.live.clone()) else {
        return Ok(());
    };
    // Never create objects in a namespace that the Site does not own.
    if live.site.as_deref() != Some(facts.site.name_any().as_str()) {
        return Ok(());
    }
    let metadata = ObjectMeta {
        name: Some(names::APP_ACCOUNT.to_owned()),
        namespace: Some(namespace.to_owned()),
        ..Default::default()
    };
    let accounts: Api<ServiceAccount> = Api::namespaced(ctx.client.clone(), namespace);
    let account = ServiceAccount { metadata, ..Default::default() };
    let bindings: Api<RoleBinding> = Api::namespaced(ctx.client.clone(), namespace);
    let binding = app_binding(namespace);
    let (account, binding) =
        tokio::join!(create_if_absent(&accounts, &account), create_if_absent(&bindings, &binding));
    let created = [(account?, "ServiceAccount"), (binding?, "RoleBinding")];
    // If the Site had already recorded the namespace, these objects had been deleted.
    let status = facts.site.status.as_ref();
    let known = status.is_some_and(|s| s.namespaces.iter().any(|n| n.uid == live.uid));
    if known {
        let created = created.iter().filter(|(created, _)| *created);
        let name = names::APP_ACCOUNT;
        facts.repaired.extend(created.map(|(_, kind)| format!("{kind} {namespace}/{name}")));
    }
    if let Some(facts) = facts_of(facts, namespace) {
        facts.account = Account::Ready(None);
    }
    Ok(())
}

async fn bind_account(ctx: &Context, facts: &mut Facts, namespace: &str) -> Result<()> {
    let api: Api<RoleBinding> = Api::namespaced(ctx.client.clone(), namespace);
    let operation = format!("read RoleBinding {} in namespace {namespace}", names::APP_ACCOUNT);
    let live = api.get(names::APP_ACCOUNT).await.during(operation)?;
    let mut subjects = live.subjects.clone().unwrap_or_default();
    subjects.extend(app_binding(namespace).subjects.into_iter().flatten());
    patch_if_unchanged(&api, &ObjectVersion::of(&live), json!({ "subjects": subjects })).await?;
    facts.repaired.push(format!("the subject of RoleBinding {namespace}/{}", names::APP_ACCOUNT));
    if let Some(facts) = facts_of(facts, namespace) {
        facts.account = Account::Ready(None);
    }
    Ok(())
}
