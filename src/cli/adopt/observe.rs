//! Reads the namespaces, Sites and Apps that `reprieve adopt` needs.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;

use anyhow::{Context as _, Result, anyhow};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim, Service};
use kube::api::{Api, PartialObjectMeta};
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;

use super::plan::{Candidate, Known};
use crate::cluster::{During, Error, Pages, list_entities, list_where};
use crate::kinds::{Site, TargetKind};

const PAGE: u32 = 500;

pub async fn observe(
    client: &Client,
    selector: &str,
    site_label: Option<&str>,
) -> Result<(Vec<Candidate>, Known)> {
    let mut candidates = vec![];
    for_each_object::<Namespace>(client, selector, |namespace| {
        candidates.push(Candidate {
            name: namespace.name_any(),
            uid: namespace.uid().unwrap_or_default(),
            labels: namespace.labels().clone(),
            annotations: namespace.annotations().clone(),
            terminating: namespace.metadata.deletion_timestamp.is_some(),
        });
    })
    .await?;
    let mut known = Known::default();
    sites(client, &mut known)
        .await
        .context("cannot read the existing Sites; check that Reprieve is installed")?;
    if let Some(label) = site_label {
        let own: HashMap<&str, &str> = candidates
            .iter()
            .filter_map(|n| Some((n.name.as_str(), n.labels.get(label)?.as_str())))
            .collect();
        known.others = foreign_label_values(client, label, &own).await?;
    }
    Ok((candidates, known))
}

/// Drops the error's source chain, because its message already contains the causes.
pub fn without_sources(error: Error) -> anyhow::Error {
    anyhow!("{error}")
}

async fn sites(client: &Client, known: &mut Known) -> Result<()> {
    let api = Api::<Site>::all(client.clone());
    for site in list_where(&api, "list the Sites", |_| true).await.map_err(without_sources)? {
        known.ids.insert(site.spec.id.clone(), format!("Site {}", site.name_any()));
        known.sites.insert(site.name_any(), site.namespace_names());
    }
    for app in list_entities(client, TargetKind::App, |_| true).await.map_err(without_sources)? {
        known.ids.insert(app.id, app.holder.describe());
    }
    Ok(())
}

/// For each namespace, finds values of this label on its objects that differ from the namespace's
/// own value.
async fn foreign_label_values(
    client: &Client,
    label: &str,
    own: &HashMap<&str, &str>,
) -> Result<HashMap<String, BTreeSet<String>>> {
    let mut others: HashMap<String, BTreeSet<String>> = HashMap::new();
    let mut visit = |namespace: Option<String>, value: Option<&String>| {
        let (Some(namespace), Some(value)) = (namespace, value) else { return };
        if own.get(namespace.as_str()).is_some_and(|own| own != value) {
            others.entry(namespace).or_default().insert(value.clone());
        }
    };
    macro_rules! scan {
        ($($kind:ty),+) => {
            $(for_each_object::<$kind>(client, label, |o| visit(o.namespace(), o.labels().get(label))).await?;)+
        };
    }
    scan!(Deployment, StatefulSet, DaemonSet, CronJob, Service, PersistentVolumeClaim, ConfigMap);
    Ok(others)
}

/// Visits the metadata of each object that matches the selector, one page at a time.
async fn for_each_object<K>(
    client: &Client,
    selector: &str,
    mut visit: impl FnMut(&PartialObjectMeta<K>),
) -> Result<()>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let api = Api::<K>::all(client.clone());
    let mut pages = Pages::of(PAGE).labels(selector);
    while let Some(params) = pages.next() {
        let page = api.list_metadata(params).await;
        let page = page.during(format!("list the {}", K::plural(&()))).map_err(without_sources)?;
        pages.advance(&page.metadata);
        page.items.iter().for_each(&mut visit);
    }
    Ok(())
}
