//! Compares a backup with the living Site or with another backup. Only digests stay in memory, so the
//! report cannot contain a value.

use std::collections::HashMap;
use std::hash::RandomState;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use serde_json::Value;

use super::catalogue::{entries, reported};
use super::tally::Tally;
use crate::cluster::objects::defaults::{self, normalized};
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::Freshness;
use crate::cluster::objects::site_objects::Walk;
use crate::cluster::{by_name, chain};
use crate::kinds::{ObjectOutcome, Reason, ReportOptions, Time};
use crate::restore::archive::Selection;
use crate::restore::archive::plan::matches;
use crate::restore::plan::wording::{fields, outline};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::belongs_to;
use crate::restore::source::selection::{SourceError, store_error};
use crate::store::{CatalogueEntry, Expected};

/// Receives the key and the digest of each object, and a function that returns the object.
type Visitor<'a> = &'a mut (dyn FnMut(&ObjectKey, &str, &dyn Fn() -> Value) + Send);

pub async fn compare(
    context: &RestoreContext,
    id: &str,
    at_time: Option<Time>,
    options: &ReportOptions,
    tally: &mut Tally,
) -> Result<(), SourceError> {
    let all = entries(&context.store, id).await?;
    let from = choose(&all, options.from_backup.as_deref(), at_time)?;
    let has_target = options.to_backup.is_some() || options.to_time.is_some();
    let to = has_target
        .then(|| choose(&all, options.to_backup.as_deref(), options.to_time))
        .transpose()?;
    drop(all);
    tally.backups = std::iter::once(&from).chain(&to).map(reported).collect();
    let is_selected = |key: &ObjectKey| is_selected(&context.selection, key);
    let mut digests = HashMap::new();
    read_backup(context, &from, &mut |key, digest, object| {
        digests.extend(is_selected(key).then(|| (key.clone(), comparable(key, digest, object))));
    })
    .await?;
    let (hasher, mut changed) = (RandomState::new(), HashMap::new());
    let visit: Visitor<'_> = &mut |key, digest, object| {
        let outcome = match digests.remove(key) {
            None if !is_selected(key) => return,
            None => ObjectOutcome::New,
            Some(old) if old == comparable(key, digest, object) => ObjectOutcome::Unchanged,
            Some(_) => ObjectOutcome::Changed,
        };
        if outcome == ObjectOutcome::Changed && tally.lists(key, outcome) {
            changed.insert(key.clone(), outline(&normalized(object()), &hasher));
        }
        tally.add(key, outcome);
    };
    match &to {
        Some(to) => read_backup(context, to, visit).await?,
        None => read_site(context, &from, visit).await?,
    }
    let mut missing: Vec<ObjectKey> = digests.into_keys().collect();
    missing.sort();
    missing.iter().for_each(|key| tally.add(key, ObjectOutcome::Missing));
    if changed.is_empty() {
        return Ok(());
    }
    read_backup(context, &from, &mut |key, _, object| {
        if let Some(new) = changed.get(key) {
            tally.explain(key, &fields(&outline(&normalized(object()), &hasher), new));
        }
    })
    .await
}

/// Returns a digest that does not depend on whether defaults were written.
fn comparable(key: &ObjectKey, digest: &str, object: &dyn Fn() -> Value) -> String {
    if defaults::vary(key) { object_digest(&normalized(object())) } else { digest.to_owned() }
}

fn is_selected(Selection { include, exclude, .. }: &Selection, key: &ObjectKey) -> bool {
    (include.is_empty() || include.iter().any(|it| matches(it, key)))
        && !exclude.iter().any(|it| matches(it, key))
}

/// Returns the backup with this name, or else the newest one at this time.
fn choose(
    all: &[CatalogueEntry],
    name: Option<&str>,
    time: Option<Time>,
) -> Result<CatalogueEntry, SourceError> {
    let found = match name {
        Some(name) => all.iter().rfind(|entry| entry.backup == name),
        None => CatalogueEntry::newest(all.iter(), time),
    };
    found.cloned().ok_or_else(|| {
        let which = name
            .map(|name| format!("named {name:?}"))
            .or(time.map(|time| format!("at or before {time}")));
        let site = &all[0].site.name;
        let why = format!(
            "Site {site} has no backup {}; to list them, run `kubectl reprieve backup ls {}`",
            which.unwrap_or_default(),
            crate::kinds::format::site_argument(&all[0].site.id)
        );
        SourceError::Refused(Reason::NothingToRestore, why)
    })
}

async fn read_backup(
    context: &RestoreContext,
    entry: &CatalogueEntry,
    visit: Visitor<'_>,
) -> Result<(), SourceError> {
    let expected = Expected { site: entry.site.clone(), digest: Some(entry.digest.clone()) };
    let failed = |error| store_error(&error);
    let released = context
        .released(&entry.site)
        .await
        .map_err(|why| SourceError::Waiting(Reason::StoreUnavailable, why))?;
    let mut reader = context.store.read(&entry.location, expected).await.map_err(failed)?;
    while let Some(it) = reader.next_raw().await.map_err(failed)? {
        if let Some(it) = released.filter(it, entry.time).filter(|it| !it.derived) {
            let it = context.defaults.apply(&context.cluster, it).await;
            let it = it.map_err(|error| {
                SourceError::Waiting(Reason::DiscoveryFailed, error.to_string())
            })?;
            visit(&it.key, &it.digest, &|| it.object());
        }
    }
    Ok(())
}

/// Reads the Site as a backup would, but without the namespaces that it has lost.
async fn read_site(
    context: &RestoreContext,
    of: &CatalogueEntry,
    visit: Visitor<'_>,
) -> Result<(), SourceError> {
    let failed =
        |error: &dyn std::error::Error| SourceError::Waiting(Reason::Progressing, chain(error));
    let (client, name) = (&context.cluster.client, &of.site.name);
    let site = context.sites().get_opt(name).await.map_err(|error| failed(&error))?;
    let Some(site) = site.filter(|site| site.spec.id == of.site.id) else {
        let why = format!("Site {name} does not exist; to compare two of its backups, add --to");
        return Err(SourceError::Refused(Reason::SiteNotFound, why));
    };
    let (api, listed): (Api<Namespace>, _) =
        (Api::all(client.clone()), site.namespace_names().into_iter().collect());
    let live = by_name(&api, &listed, "namespaces").await.map_err(|error| failed(&error))?;
    let live = live
        .into_iter()
        .filter(|it| it.metadata.deletion_timestamp.is_none() && belongs_to(it, name));
    let namespaces: Vec<String> = live.filter_map(|it| it.metadata.name).collect();
    let kinds = context.cluster.kinds(Duration::ZERO).await.map_err(|error| failed(&error))?;
    let walk = Walk::begin(client, &kinds, name, &namespaces, Freshness::Live).await;
    let mut walk = walk.map_err(|error| failed(&error))?;
    while let Some(it) = walk.next().await.map_err(|error| failed(&error))? {
        visit(&it.key, &it.digest, &|| it.form.clone());
    }
    Ok(())
}
