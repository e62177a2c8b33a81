//! Reads the rules, namespaces, Sites and Apps that an adoption needs.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim, Service};
use kube::api::{Api, PartialObjectMeta};
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;

use super::plan::{Candidate, Known, Rules};
use crate::cluster::{During, Pages, Result, list_entities, list_where};
use crate::fleet::Fleet;
use crate::kinds::{Site, TargetKind, Time, names};

const PAGE: u32 = 500;
/// Up to this many namespaces are listed one by one, instead of the whole cluster.
const FEW_NAMESPACES: usize = 20;

/// Returns the rules in their order.
pub fn rules(fleet: &Fleet) -> Vec<Rules> {
    let mut all = vec![];
    for (policy, spec) in fleet.rows().policies.iter() {
        let rules = spec.iter().flat_map(|spec| &spec.adoption);
        all.extend(rules.map(|rule| Rules { rule: rule.clone(), policy: policy.clone() }));
    }
    super::shadow::sort(&mut all);
    all
}

/// Lists the matching namespaces, apart from the scratch namespaces of drills.
pub async fn candidates(client: &Client, selector: &str) -> Result<Vec<Candidate>> {
    let mut candidates = vec![];
    for_each_object(Api::<Namespace>::all(client.clone()), selector, |namespace| {
        candidates.push(Candidate {
            name: namespace.name_any(),
            uid: namespace.uid().unwrap_or_default(),
            labels: namespace.labels().clone(),
            annotations: namespace.annotations().clone(),
            terminating: namespace.metadata.deletion_timestamp.is_some(),
            created: namespace.metadata.creation_timestamp.as_ref().map(Time::from),
        });
    })
    .await?;
    candidates.retain(|it| !it.labels.contains_key(names::LABEL_DRILL));
    Ok(candidates)
}

/// Reads the existing Sites and Apps.
pub async fn known(client: &Client) -> Result<Known> {
    let mut known = Known::default();
    let api = Api::<Site>::all(client.clone());
    for site in list_where(&api, "list the Sites", |_| true).await? {
        known.ids.insert(site.spec.id.clone(), format!("Site {}", site.name_any()));
        known.sites.insert(site.name_any(), site.namespace_names());
    }
    for app in list_entities(client, TargetKind::App, |_| true).await? {
        known.ids.insert(app.id, app.holder.describe());
    }
    Ok(known)
}

/// For each namespace, finds values of this label on its objects that differ from the namespace's
/// own value.
pub async fn foreign_label_values(
    client: &Client,
    label: Option<&str>,
    candidates: &[Candidate],
) -> Result<HashMap<String, BTreeSet<String>>> {
    let Some(label) = label else { return Ok(HashMap::new()) };
    let own: HashMap<&str, &str> = candidates
        .iter()
        .filter_map(|n| Some((n.name.as_str(), n.labels.get(label)?.as_str())))
        .collect();
    let scopes: Vec<Option<&str>> = match own.len() <= FEW_NAMESPACES {
        true => own.keys().copied().map(Some).collect(),
        false => vec![None],
    };

    let mut others: HashMap<String, BTreeSet<String>> = HashMap::new();
    let mut visit = |namespace: Option<String>, value: Option<&String>| {
        let (Some(namespace), Some(value)) = (namespace, value) else { return };
        if own.get(namespace.as_str()).is_some_and(|own| own != value) {
            others.entry(namespace).or_default().insert(value.clone());
        }
    };
    macro_rules! scan {
        ($($kind:ty),+) => {
            $(for scope in &scopes {
                let api: Api<$kind> = match scope {
                    Some(namespace) => Api::namespaced(client.clone(), namespace),
                    None => Api::all(client.clone()),
                };
                for_each_object(api, label, |o| visit(o.namespace(), o.labels().get(label))).await?;
            })+
        };
    }
    scan!(Deployment, StatefulSet, DaemonSet, CronJob, Service, PersistentVolumeClaim, ConfigMap);
    Ok(others)
}

/// Visits the metadata of each object that matches the selector, one page at a time.
async fn for_each_object<K>(
    api: Api<K>,
    selector: &str,
    mut visit: impl FnMut(&PartialObjectMeta<K>),
) -> Result<()>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let pages = Pages::of(PAGE).labels(selector);
    let listed = pages.visit_metadata(&api, |object| visit(&object)).await;
    listed.during(format!("list the {}", K::plural(&())))
}
