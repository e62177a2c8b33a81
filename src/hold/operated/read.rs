//! Reads the custom resources of known operators, without a cache.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde_json::Value;

use super::facts::{Dependent, Operated};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::third_party::rules_for;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::hold::read::owner_uids;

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
    let failed = |error| Error::other("list the resources of other operators", error);
    let mut all = vec![];
    for kind in ctx.available_kinds(KINDS_MAX_AGE).await?.namespaced_data() {
        if rules_for(&kind.resource.group, &kind.resource.kind).pods.is_none() {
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

    all.retain(|it| owner_of(it.uid()).is_none());
    for dependent in dependents {
        let chain = std::iter::successors(owner_of(&dependent.version.uid), |uid| owner_of(uid));
        let root = chain.take(MAX_DEPTH).last().map(String::as_str);
        if let Some(owner) = all.iter_mut().find(|it| Some(it.uid()) == root) {
            owner.dependents.push(dependent);
        }
    }
    all
}
