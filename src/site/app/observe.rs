//! Gathers the state for an App decision: its Site, the kinds in its manifests, and its live
//! objects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::ResourceExt;
use kube::api::Api;

use super::context::AppContext;
use super::facts::Facts;
use crate::cluster::objects::discovery::{Kind, Kinds};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::{Context, During, Result, set_finalizer};
use crate::kinds::{App, Site, names};

/// Maximum age of the discovery cache when it has all of the App's kinds.
const KINDS_MAX_AGE: Duration = Duration::from_secs(300);
/// Maximum age of the discovery cache when a kind is missing from it.
const MISSING_KIND_MAX_AGE: Duration = Duration::from_secs(2);

pub async fn observe(context: &AppContext, app: App) -> Result<Facts> {
    let namespace = app.namespace().unwrap_or_default();
    let kinds = find_kinds(&context.cluster, &app).await?;
    let app_key = || (namespace.clone(), app.name_any());
    let complete: BTreeSet<String> = kinds
        .iter()
        .filter(|(key, kind)| kind.namespaced && context.objects.watch(key, kind, app_key()))
        .map(|(key, _)| key.clone())
        .collect();
    let (mut seen, mut contested) = (BTreeMap::new(), BTreeMap::new());
    for (kind, name) in named(&app) {
        if let Some(found) = context.objects.get(&kind, &namespace, &name) {
            if let Some(until) = context.drift_backoff.until(&found.uid, context.cluster.now()) {
                contested.insert((kind.clone(), name.clone()), until);
            }
            seen.insert((kind, name), found);
        }
    }
    let (row, holders, account, awaiting) = {
        let rows = context.fleet.rows();
        let row = rows.namespaces.get(&namespace).cloned();
        let awaiting = rows.awaiting(&namespace);
        (row, rows.holders(&app.spec.id), rows.account(&namespace), awaiting)
    };
    let site = row.as_ref().and_then(|row| context.fleet.site(row.site.as_ref()?));
    let rows = context.fleet.rows();
    let binned = || site.iter().flat_map(|site| rows.bin_volumes(&namespace, site));
    let bin_claims =
        binned().filter_map(|it| Some(split_claim(it.claim.as_ref()?).1.to_owned())).collect();
    let owners = binned().filter_map(|volume| volume.owner.as_ref());
    let bin_owners = owners.map(|owner| owner.key.clone()).collect();
    Ok(Facts {
        app,
        bin_owners,
        bin_claims,
        namespace: row,
        site,
        awaiting,
        holders,
        account,
        custom_account_exists: None,
        kinds,
        synced_kinds: complete,
        seen,
        contested,
    })
}

/// Replaces cached facts with live reads before a write: the App, its Site and its custom
/// ServiceAccount. Adds the finalizer if requested. Returns false if the App does not exist.
pub async fn confirm(ctx: &Context, facts: &mut Facts, add_finalizer: bool) -> Result<bool> {
    let (namespace, name) = (facts.app.namespace().unwrap_or_default(), facts.app.name_any());
    let apps: Api<App> = Api::namespaced(ctx.client.clone(), &namespace);
    let site = facts.site.as_ref().map(ResourceExt::name_any);
    let account = &facts.app.spec.service_account_name;
    let (app, site, account) = tokio::try_join!(
        async {
            if add_finalizer {
                return set_finalizer(&apps, &facts.app, true).await;
            }
            apps.get_opt(&name).await.during(format!("read App {namespace}/{name}"))
        },
        async {
            let Some(site) = &site else { return Ok(None) };
            let sites: Api<Site> = Api::all(ctx.client.clone());
            sites.get_opt(site).await.during(format!("read Site {site}"))
        },
        async {
            if account == names::APP_ACCOUNT {
                return Ok(None);
            }
            let accounts: Api<ServiceAccount> = Api::namespaced(ctx.client.clone(), &namespace);
            let operation = format!("read ServiceAccount {namespace}/{account}");
            accounts
                .get_metadata_opt(account)
                .await
                .during(operation)
                .map(|found| Some(found.is_some()))
        },
    )?;
    let Some(app) = app else { return Ok(false) };
    facts.app = app;
    facts.site = site;
    facts.custom_account_exists = account;
    Ok(true)
}

fn named(app: &App) -> BTreeSet<(String, String)> {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let now = app.spec.manifests.iter().map(|manifest| {
        let kind = format!("{}/{}", text(&manifest["apiVersion"]), text(&manifest["kind"]));
        (kind, text(&manifest["metadata"]["name"]))
    });
    let status = app.status.iter().flat_map(|status| &status.objects);
    let before = status.map(|o| (format!("{}/{}", o.api_version, o.kind), o.name.clone()));
    now.chain(before).collect()
}

async fn find_kinds(ctx: &Context, app: &App) -> Result<BTreeMap<String, Kind>> {
    let keys: BTreeSet<String> = named(app).into_iter().map(|(kind, _)| kind).collect();
    let find = |all: &Kinds| -> BTreeMap<String, Kind> {
        let found = keys.iter().filter_map(|key| {
            let (version, kind) = key.rsplit_once('/')?;
            Some((key.clone(), all.find(version, kind)?.clone()))
        });
        found.collect()
    };
    // An unavailable API must not affect Apps that do not use it.
    let found = find(ctx.available_kinds(KINDS_MAX_AGE).await?.as_ref());
    if found.len() == keys.len() {
        return Ok(found);
    }
    // Refresh discovery, because a CRD and its first object are often created together.
    Ok(find(ctx.kinds(MISSING_KIND_MAX_AGE).await?.as_ref()))
}
