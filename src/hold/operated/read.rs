//! Reads the custom resources of known operators, without a cache.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use kube::Api;
use serde_json::Value;

use super::described::Described;
use super::facts::{Dependent, Operated};
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::third_party::rules_for;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Result};
use crate::hold::read::owner_uids;
use crate::kinds::{DeletionPolicy, StatefulKind};

const KINDS_MAX_AGE: Duration = Duration::from_secs(30);
/// The longest chain of owners to follow. The limit also breaks cycles.
const MAX_DEPTH: usize = 8;
const DEPENDENTS: [(&str, &str, &str); 6] = [
    ("v1", "Pod", "pods"),
    ("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
    ("apps/v1", "Deployment", "deployments"),
    ("apps/v1", "ReplicaSet", "replicasets"),
    ("apps/v1", "StatefulSet", "statefulsets"),
    ("batch/v1", "Job", "jobs"),
];

/// Lists those in these namespaces that are not being deleted. One that another one owns counts as
/// a part of its owner, which would revert any change to it.
pub async fn list_operated(ctx: &Context, namespaces: &BTreeSet<String>) -> Result<Vec<Operated>> {
    let all = list(ctx, namespaces, |group, kind| rules_for(group, kind).pods.is_some()).await?;
    let is_part = |it: &Operated| {
        owner_uids(&it.live).iter().any(|uid| all.iter().any(|owner| owner.uid() == uid))
    };
    Ok(all.iter().filter(|it| !is_part(it)).cloned().collect())
}

/// Returns the `statefulKinds` of a DeletionPolicy.
pub async fn declarations(ctx: &Context, policy: &str) -> Result<Vec<StatefulKind>> {
    let live = Api::<DeletionPolicy>::all(ctx.client.clone()).get_opt(policy).await;
    let live = live.during(format!("read DeletionPolicy {policy}"))?;
    Ok(live.map(|it| it.spec.stateful_kinds).unwrap_or_default())
}

/// Lists the objects that these entries describe, or that have a pause or state in the table.
pub async fn list_described(
    ctx: &Context,
    entries: &[StatefulKind],
    namespaces: &BTreeSet<String>,
) -> Result<Vec<Described>> {
    let is_described = |group: &str, kind: &str| {
        let row = rules_for(group, kind);
        entries.iter().any(|it| it.group == group && it.kind == kind)
            || can_be_marked(group) && row.pause.is_some() && row.pods.is_none()
            || !row.state.is_empty()
    };
    let all = list(ctx, namespaces, is_described).await?;
    Ok(all.into_iter().map(|object| Described::new(object, entries)).collect())
}

async fn list(
    ctx: &Context,
    namespaces: &BTreeSet<String>,
    is_wanted: impl Fn(&str, &str) -> bool,
) -> Result<Vec<Operated>> {
    let failed = |error| Error::other("list the resources of other operators", error);
    let mut all = vec![];
    for kind in ctx.available_kinds(KINDS_MAX_AGE).await?.namespaced_data() {
        if !is_wanted(&kind.resource.group, &kind.resource.kind) {
            continue;
        }
        let parse = |live: Value| {
            let key = ObjectKey::of(&live)?;
            let collection = kind.path(key.namespace.as_deref());
            Some(Operated { key, collection, live, dependents: vec![] })
        };
        let found = in_namespaces(&ctx.client, kind, namespaces, parse).await.map_err(failed)?;
        all.extend(found.into_iter().flatten());
    }
    all.retain(|it| it.live["metadata"]["deletionTimestamp"].is_null());
    if all.is_empty() {
        return Ok(all);
    }

    let mut dependents = vec![];
    for (api_version, name, plural) in DEPENDENTS {
        let kind = api_kind(api_version, name, plural, true);
        let found =
            in_namespaces(&ctx.client, &kind, namespaces, |live| Dependent::of(name, &live));
        dependents.extend(found.await.map_err(failed)?);
    }
    Ok(with_dependents(all, dependents))
}

fn with_dependents(mut all: Vec<Operated>, dependents: Vec<Dependent>) -> Vec<Operated> {
    let own = all.iter().map(|it| (it.uid().to_owned(), owner_uids(&it.live)));
    let others = dependents.iter().map(|it| (it.version.uid.clone(), it.owners.clone()));
    let owners: HashMap<String, Vec<String>> = own.chain(others).collect();
    let owner_of = |uid: &str| owners.get(uid)?.iter().find(|owner| owners.contains_key(*owner));

    for dependent in dependents {
        // A declared StatefulSet is its own dependent, because it has the templates of the PVCs.
        let chain = std::iter::successors(Some(&dependent.version.uid), |uid| owner_of(uid));
        let chain: Vec<&str> = chain.take(MAX_DEPTH).map(String::as_str).collect();
        for owner in all.iter_mut().filter(|it| chain.contains(&it.uid())) {
            owner.dependents.push(dependent.clone());
        }
    }
    all
}
