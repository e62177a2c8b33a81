//! Models requests for Apps: the objects that an App applied, the facts that the operator reads
//! about it, and the rest of its Site after the purge.

use std::collections::BTreeMap;

use kube::ResourceExt;
use reprieve::deletion::facts::{AppFacts, OwnObject, SiteFacts};
use reprieve::kinds::{App, AppStatus, PlanEntity, TargetKind};
use serde_json::json;

/// Records the Site's Deployment and PVC as applied by its App.
pub fn applied(mut site: SiteFacts) -> SiteFacts {
    let deployments = site.held.iter().map(|h| ("apps/v1", "Deployment", &h.precondition));
    let claims = site.claims.iter().map(|c| ("v1", "PersistentVolumeClaim", &c.precondition));
    let objects: Vec<_> = deployments
        .chain(claims)
        .map(|(version, kind, exact)| {
            json!({ "apiVersion": version, "kind": kind, "name": exact.name, "uid": exact.uid })
        })
        .collect();
    let status: AppStatus =
        serde_json::from_value(json!({ "objects": objects })).expect("a status");
    site.apps[0].status = Some(status);
    site
}

pub fn uids(app: &App) -> impl Iterator<Item = &str> {
    app.status.iter().flat_map(|s| &s.objects).map(|object| object.uid.as_str())
}

/// Builds the facts for the requested Apps. For the App that is purged next, they include its
/// objects and its live and archived digests.
pub fn read(
    sites: &BTreeMap<String, SiteFacts>,
    requested: impl Fn(&App) -> bool,
    next: Option<&PlanEntity>,
    content: impl Fn(&str) -> u8,
) -> BTreeMap<(String, String), AppFacts> {
    let mut all = BTreeMap::new();
    for (site, live) in sites {
        for app in live.apps.iter().filter(|app| requested(app)) {
            let mut facts = AppFacts::of(app.clone(), site.clone());
            if next.is_some_and(|e| e.kind == TargetKind::App && e.name == app.name_any()) {
                facts.objects = objects(live, app);
                let backup = live.backups.last().filter(|b| b.is_verified());
                let digest = backup.and_then(|b| b.status.as_ref()?.digest.clone());
                if app.metadata.deletion_timestamp.is_none() && digest.is_some() {
                    facts.live_digest = Some(format!("c{}", content(site)));
                    facts.archived_digest = digest;
                }
            }
            all.insert((site.clone(), app.name_any()), facts);
        }
    }
    all
}

pub fn objects(site: &SiteFacts, app: &App) -> Vec<OwnObject> {
    let exacts = site.held.iter().map(|h| (&h.precondition, "Deployment"));
    let claims = site.claims.iter().map(|c| (&c.precondition, "PersistentVolumeClaim"));
    let own = exacts.chain(claims).filter(|(exact, _)| uids(app).any(|uid| uid == exact.uid));
    own.map(|(exact, kind)| OwnObject {
        kind: kind.to_owned(),
        path: String::new(),
        precondition: exact.clone(),
        deleting: false,
        finalizers: vec![],
    })
    .collect()
}

/// Returns the Site without the purged App and the objects that it applied.
pub fn without_app(site: &SiteFacts) -> SiteFacts {
    let mut site = site.clone();
    site.apps.retain(|app| app.spec.product != "wiki");
    site.held.clear();
    site.claims.clear();
    site
}
