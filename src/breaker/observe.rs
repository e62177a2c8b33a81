//! Takes deletions from the journal's watches, and finds the Sites that they have hit.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use kube::api::DynamicObject;
use kube::core::ObjectMeta;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Notify;

use super::hit::{Kinship, Program, is_excused_by, is_lasting};
use crate::cluster::objects::breaker::KINDS;
use crate::cluster::objects::routine::PULL_SECRET;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Pages, Result};
use crate::kinds::{App, Site, Time, check, names};

const PAGE: u32 = 50;
/// A check that takes longer is repeated, so that it cannot delay the others.
const TIMEOUT: Duration = Duration::from_secs(3);
pub const MAX_IN_FLIGHT: usize = 16;

#[derive(Clone)]
pub struct Suspect {
    pub site: String,
    pub deleted: Time,
    kind: (&'static str, &'static str),
    namespace: String,
    metadata: ObjectMeta,
    program: Option<Program>,
}

/// One deletion stands for all with the same namespace, kind and program.
type Key = (String, String, Option<Program>);

impl Suspect {
    fn key(&self) -> Key {
        (self.namespace.clone(), self.kind.1.to_owned(), self.program.clone())
    }
}

/// The deletions that wait for their check.
#[derive(Default)]
pub struct Suspects {
    waiting: Mutex<HashMap<Key, Suspect>>,
    pub added: Notify,
}

impl Suspects {
    /// Ignores a Site in which Reprieve itself may be deleting.
    pub fn add(&self, site: &Site, live: &Value, deleted: Time) {
        let Some(kind) = KINDS
            .into_iter()
            .find(|(version, kind)| live["apiVersion"] == *version && live["kind"] == *kind)
        else {
            return;
        };
        let metadata = ObjectMeta {
            managed_fields: None,
            ..ObjectMeta::deserialize(&live["metadata"]).unwrap_or_default()
        };
        let [namespace, name, site_name] =
            [&metadata.namespace, &metadata.name, &site.metadata.name]
                .map(|it| it.clone().unwrap_or_default());
        let is_scratch = kind.1 == "PersistentVolumeClaim"
            && site.spec.is_scratch(&format!("{namespace}/{name}"));
        let is_own = check::is_scratch(site)
            || site.status.iter().any(|it| it.deletion.is_some())
            || site
                .metadata
                .annotations
                .iter()
                .any(|it| it.contains_key(names::ANNOTATION_RESTORE));
        if is_lasting(live) && !is_scratch && !is_own {
            let program = (kind.1 == "Deployment").then(|| Program::of(&live["spec"]));
            self.put_back(Suspect { site: site_name, deleted, kind, namespace, metadata, program });
            self.added.notify_one();
        }
    }

    pub fn put_back(&self, suspect: Suspect) {
        self.waiting.lock().insert(suspect.key(), suspect);
    }

    pub fn take(&self) -> Vec<Suspect> {
        std::mem::take(&mut *self.waiting.lock()).into_values().collect()
    }
}

/// The deletions in each Site that counts as hit. They are checked again before a trip, because ordinary work deletes
/// an object and creates it again.
#[derive(Default)]
pub struct Causes(HashMap<String, HashMap<Key, Suspect>>);

impl Causes {
    pub fn begin(&mut self, site: &str, all: &[Suspect]) {
        let own = all.iter().filter(|it| it.site == site).map(|it| (it.key(), it.clone()));
        self.0.insert(site.to_owned(), own.collect());
    }

    /// Forgets the Sites that count no longer, and adds the later deletions of the others.
    pub fn keep(&mut self, is_hit: impl Fn(&str) -> bool, later: &[Suspect]) {
        self.0.retain(|site, _| is_hit(site));
        for suspect in later {
            if let Some(known) = self.0.get_mut(&suspect.site) {
                known.insert(suspect.key(), suspect.clone());
            }
        }
    }

    /// Returns the Sites in which no deletion is a hit any more. A check that fails repairs nothing.
    pub async fn take_repaired(&mut self, ctx: &Context) -> Vec<String> {
        let check = |(site, all): (String, HashMap<Key, Suspect>)| async move {
            for suspect in all.into_values() {
                is_hit(ctx, &suspect).await.ok().filter(|is_hit| !is_hit)?;
            }
            Some(site)
        };
        let checks = stream::iter(self.0.clone()).map(check).buffer_unordered(MAX_IN_FLIGHT);
        let repaired = Vec::from_iter(checks.collect::<Vec<_>>().await.into_iter().flatten());
        self.0.retain(|site, _| !repaired.contains(site));
        repaired
    }
}

pub async fn is_hit(ctx: &Context, suspect: &Suspect) -> Result<bool> {
    let checked = tokio::time::timeout(TIMEOUT, lacks_excuse(ctx, suspect)).await;
    checked.unwrap_or(Err(Error::Timeout { seconds: TIMEOUT.as_secs() }))
}

async fn lacks_excuse(
    ctx: &Context,
    Suspect { kind: (version, kind), namespace, metadata, program, .. }: &Suspect,
) -> Result<bool> {
    if let Some(name) = metadata.labels.as_ref().and_then(|it| it.get(names::LABEL_APP)) {
        let app = Api::<App>::namespaced(ctx.client.clone(), namespace)
            .get_opt(name)
            .await
            .during("read an App")?;
        if app.is_none_or(|it| it.status.is_some_and(|it| it.deletion.is_some())) {
            return Ok(false);
        }
    }
    let resource = api_kind(version, kind, &format!("{}s", kind.to_lowercase()), true).resource;
    let (api, mut pages) = (
        Api::<DynamicObject>::namespaced_with(ctx.client.clone(), namespace, &resource),
        Pages::of(PAGE),
    );
    // A pull Secret is no hit, so it must not excuse one. Its metadata does not show its type.
    if *kind == "Secret" {
        pages = pages.fields(&format!("type!={PULL_SECRET}"));
    }

    let operation = format!("list {}", resource.plural);
    let excuses = |other: &ObjectMeta| is_excused_by(kind, metadata, other, ctx.now());
    if let Some(program) = program {
        let mut siblings = vec![];
        while let Some(page) = pages.read(&api).await.during(&operation)? {
            for other in &page {
                match program.kinship(other) {
                    _ if excuses(&other.metadata) => return Ok(false),
                    Kinship::Twin => return Ok(false),
                    Kinship::Sibling => siblings.push(Program::of(&other.data["spec"])),
                    Kinship::Unrelated => {}
                }
            }
        }
        if !siblings.is_empty() && shares_service(ctx, namespace, program, &siblings).await? {
            return Ok(false);
        }
    } else {
        while let Some(page) = pages.read_metadata(&api).await.during(&operation)? {
            if page.iter().any(|other| excuses(&other.metadata)) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Whether a Service that selected the deleted Pods also selects those of a sibling, as with a canary.
async fn shares_service(
    ctx: &Context,
    namespace: &str,
    deleted: &Program,
    siblings: &[Program],
) -> Result<bool> {
    let api = Api::<Service>::namespaced(ctx.client.clone(), namespace);
    let is_shared = |service: &Service| {
        deleted.is_selected_by(service) && siblings.iter().any(|it| it.is_selected_by(service))
    };

    let mut pages = Pages::of(PAGE);
    while let Some(page) = pages.read(&api).await.during("list services")? {
        if page.iter().any(is_shared) {
            return Ok(true);
        }
    }
    Ok(false)
}
