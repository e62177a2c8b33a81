//! Takes deletions from the journal's watches, and finds the Sites that they have hit.

use std::collections::HashMap;
use std::time::Duration;

use kube::Api;
use kube::api::DynamicObject;
use kube::core::ObjectMeta;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Notify;

use super::hit::{is_excused_by, is_lasting};
use crate::cluster::objects::breaker::KINDS;
use crate::cluster::objects::routine::PULL_SECRET;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Pages, Result};
use crate::kinds::{App, Site, Time, check, names};

const PAGE: u32 = 50;
/// A check that takes longer is repeated, so that it cannot delay the others.
pub const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Suspect {
    pub site: String,
    pub deleted: Time,
    kind: (&'static str, &'static str),
    namespace: String,
    metadata: ObjectMeta,
}

/// The deletions that wait for their check. One is enough for each kind in a namespace.
#[derive(Default)]
pub struct Suspects {
    waiting: Mutex<HashMap<(String, &'static str), Suspect>>,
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
            self.put_back(Suspect { site: site_name, deleted, kind, namespace, metadata });
            self.added.notify_one();
        }
    }

    pub fn put_back(&self, suspect: Suspect) {
        self.waiting.lock().insert((suspect.namespace.clone(), suspect.kind.1), suspect);
    }

    pub fn take(&self) -> Vec<Suspect> {
        std::mem::take(&mut *self.waiting.lock()).into_values().collect()
    }
}

pub async fn is_hit(
    ctx: &Context,
    Suspect { kind: (version, kind), namespace, metadata, .. }: &Suspect,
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
    while let Some(page) = pages.read_metadata(&api).await.during(&operation)? {
        if page.iter().any(|other| is_excused_by(kind, metadata, &other.metadata, ctx.now())) {
            return Ok(false);
        }
    }
    Ok(true)
}
