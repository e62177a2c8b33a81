//! Adopts namespaces that were recreated while the site was lost. A namespace qualifies if it opts
//! in, or if it holds only the site's own objects, as a GitOps tool would create them. In a new
//! cluster, an adoption rule can vouch for it too. Other namespaces are not changed.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::Api;
use serde_json::{Value, json};

use super::{NamespaceState, NamespaceStates, is_in_service, rules};
use crate::cluster::client::impersonate::app_binding;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::Freshness;
use crate::cluster::objects::site_objects::{Collected, Walk};
use crate::cluster::{ObjectVersion, create_if_absent, patch_if_unchanged};
use crate::kinds::{Reason, Site, names};
use crate::restore::action::rules::Sites;
use crate::restore::archive::{Plan, app_id};
use crate::restore::job::Job;
use crate::restore::objects::{ObjectWriter, is_default_object};
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;

fn opts_in(live: &Namespace, job: &Job) -> bool {
    live.annotations().get(names::ANNOTATION_ADOPT) == Some(&job.name)
}

/// Fails if a namespace that has replaced one of the Site's may belong to another tenant.
pub async fn check_tenant(
    context: &RestoreContext,
    job: &Job,
    site: &Site,
) -> Result<(), Interrupted> {
    for live in context.namespaces(&site.namespace_names()).await?.into_iter().flatten() {
        let is_unclaimed = !live.labels().contains_key(names::LABEL_SITE)
            && live.metadata.deletion_timestamp.is_none();
        if is_unclaimed && !opts_in(&live, job) {
            check_identity(context, job, site, &live).await?;
        }
    }
    Ok(())
}

async fn check_identity(
    context: &RestoreContext,
    job: &Job,
    site: &Site,
    live: &Namespace,
) -> Result<(), Interrupted> {
    let key = ObjectKey::new("", "Namespace", None, &live.name_any());
    let (plan, Some(archived)) = context.plan_with(job, Some(&key)).await? else { return Ok(()) };
    let rules = rules::of_site(context, site).await?;
    let labels = rules::tenant_labels(&rules);
    let Some(field) = other_identity(site, &labels, &archived.object(), &json!(live)) else {
        return Ok(());
    };

    let why = format!(
        "the namespace was created again for another tenant, because {field} has changed. \
         Nothing was restored. See docs/reference/recovery.md#reused-ids"
    );
    Err(Interrupted::Failed(vec![plan.notice(&key, Reason::Conflict, why)]))
}

/// Finds a label or an annotation that had the Site's ID or tenant, and has another value now.
fn other_identity(
    site: &Site,
    tenant_labels: &[&str],
    archived: &Value,
    live: &Value,
) -> Option<String> {
    ["labels", "annotations"].into_iter().find_map(|field| {
        let (key, _) = archived["metadata"][field].as_object()?.iter().find(|(key, old)| {
            let is_identity = **old == site.spec.id
                || **old == site.spec.tenant.name
                || tenant_labels.contains(&key.as_str());
            is_identity && live["metadata"][field].get(key).is_some_and(|new| new != *old)
        })?;
        Some(format!("metadata.{field}[{key}]"))
    })
}

/// Explains a namespace that does not qualify.
pub fn describe_foreign(plan: &Plan, name: &str) -> String {
    let content =
        plan.foreign.get(name).map_or_else(String::new, |what| format!(" and contains {what}"));
    format!(
        "the namespace already exists{content}. It was not changed, because it is not known to \
         belong to this site. If all its content belongs to the site, run `kubectl annotate \
         namespace {name} {}={}`. If it is not needed, delete it. Then create a new Restore",
        names::ANNOTATION_ADOPT,
        plan.name
    )
}

/// Whether this is the very namespace of the backup, whose content is newer and must stay.
fn has_survived(plan: &Plan, live: &Namespace) -> bool {
    let site: Option<Value> = plan.index.site.as_ref().and_then(|it| it.live.as_ref()?.read());
    let mut recorded = site.iter().filter_map(|it| it["status"]["namespaces"].as_array()).flatten();
    recorded.any(|it| it["uid"].as_str() == live.metadata.uid.as_deref())
}

/// Adopts the namespaces that qualify, by setting the site label that only the operator may set.
pub async fn adopt(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    site: &Site,
    plan: &mut Plan,
    states: &NamespaceStates,
) -> Result<(), Interrupted> {
    let lost: Vec<String> = states
        .iter()
        .filter(|(_, p)| **p == NamespaceState::Missing)
        .map(|(name, _)| name.clone())
        .collect();
    for live in context.namespaces(&lost).await?.into_iter().flatten() {
        let name = live.name_any();
        let is_new = !is_in_service(site) && !has_survived(plan, &live);
        let redeployed = (context.rules.overwrites_newcomers() && is_new).then(|| name.clone());
        if let Some(owner) = live.labels().get(names::LABEL_SITE) {
            // This restore adopted the namespace before it was interrupted.
            if plan.recorded_namespaces.is_empty() && *owner == job.name {
                plan.redeployed.extend(redeployed);
                writer.record_new_namespace(&name);
            }
            continue;
        }
        if live.metadata.deletion_timestamp.is_some() {
            continue;
        }
        // These cover Sites that nobody has named, and an empty namespace can be anybody's.
        let is_replaced = plan.recorded_namespaces.iter().any(|it| it.name == name);
        if (!context.rules.has_backup() || context.rules.sites == Sites::Lost && is_replaced)
            && !opts_in(&live, job)
        {
            continue;
        }
        // The namespace may have been created while the Site was waiting for its turn.
        if !opts_in(&live, job) {
            check_identity(context, job, site, &live).await?;
        }
        if !opts_in(&live, job)
            && let Some(what) =
                find_foreign_object(context, writer.kinds, site, plan, &name).await?
        {
            if !is_new || !rules::maps_to(context, site, &name).await? {
                plan.foreign.insert(name, what);
                continue;
            }
            if !context.rules.overwrites_newcomers() {
                let key = ObjectKey::new("", "Namespace", None, &name);
                let why = "the tenant was deployed before the restore, and was not changed. Replacing its PVCs and \
                   regenerated Secrets needs spec.replace (--replace)";
                return Err(Interrupted::Failed(vec![plan.notice(
                    &key,
                    Reason::AwaitingConfirmation,
                    why.to_owned(),
                )]));
            }
        }
        plan.redeployed.extend(redeployed);
        let api: Api<Namespace> = Api::all(context.cluster.client.clone());
        let patch = json!({ "metadata": { "labels": { (names::LABEL_SITE): job.name } } });
        patch_if_unchanged(&api, &ObjectVersion::of(&live), patch).await?;
        writer.record_new_namespace(&name);
    }

    // A rollback deletes a PVC with the permissions of the Site, whose controller is paused.
    for name in &plan.redeployed {
        let bindings = Api::namespaced(context.cluster.client.clone(), name);
        create_if_absent(&bindings, &app_binding(name)).await?;
    }
    Ok(())
}

/// Finds an object in a namespace that neither belongs to the site nor was created by the cluster.
async fn find_foreign_object(
    context: &RestoreContext,
    kinds: &Kinds,
    site: &Site,
    plan: &Plan,
    namespace: &str,
) -> Result<Option<String>, Interrupted> {
    // The namespace may hold objects of an API that is unavailable.
    kinds
        .require_complete()
        .map_err(|error| Interrupted::waiting(Reason::DiscoveryFailed, error))?;
    let namespaces = [namespace.to_owned()];
    let (client, fresh) = (&context.cluster.client, Freshness::Live);
    let mut walk = Walk::from_site(&client.into(), kinds, json!(site), &namespaces, fresh).await?;
    while let Some(object) = walk.next().await? {
        if !is_expected(&object, plan) {
            return Ok(Some(object.key.to_string()));
        }
    }
    Ok(None)
}

fn is_expected(object: &Collected, plan: &Plan) -> bool {
    let key = &object.key;
    if key.namespace.is_none() {
        return true;
    }
    if key.is("", "ServiceAccount") && key.name == "default" && is_default_object(&object.form) {
        return true;
    }
    // Accept the site's Apps, and objects that match the backup in all that their author chose.
    let id = app_id(&object.form);
    (id.is_some() && plan.item(key).is_some_and(|item| item.id == id))
        || plan.item(key).is_some_and(|item| item.matches_except_for_addresses(&object.form))
        || plan.is_equal(key, object.form.clone(), false)
}
