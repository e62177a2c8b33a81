//! Finds out whether any ready node can use a volume.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt as _};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::cluster::client::error::{During, Result};
use crate::cluster::client::list::Pages;

const PAGE: u32 = 100;
const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";

/// The labels of each ready node, and its field `metadata.name`.
pub struct ReadyNodes(Vec<BTreeMap<String, String>>);

impl ReadyNodes {
    pub async fn list(client: &Client) -> Result<Self> {
        let api = Api::<Node>::all(client.clone());
        let mut all = vec![];
        let mut pages = Pages::of(PAGE);
        while let Some(params) = pages.next() {
            let page = api.list(params).await.during("list Nodes")?;
            pages.advance(&page.metadata);
            all.extend(page.iter().filter_map(attributes));
        }
        Ok(Self(all))
    }

    /// `required` is a NodeSelector. An operator that labels do not have, such as `Gt`, matches.
    pub fn satisfy(&self, required: &Value) -> bool {
        required["nodeSelectorTerms"].as_array().into_iter().flatten().any(|term| {
            let lists = ["matchExpressions", "matchFields"].map(|field| term[field].as_array());
            let rules = json!({ "matchExpressions": Vec::from_iter(lists.into_iter().flatten().flatten()) });
            let selector = serde_json::from_value::<LabelSelector>(rules).ok();
            let selector = selector.and_then(|it| Selector::try_from(it).ok());
            selector.is_none_or(|selector| self.0.iter().any(|node| selector.matches(node)))
        })
    }
}

/// Returns those of these nodes that exist and are not ready. Kubernetes removes the Pods of a deleted one.
pub async fn unready_nodes(client: &Client, names: BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut unready = BTreeSet::new();
    for name in names {
        let only = ListParams::default().fields(&format!("metadata.name={name}"));
        let found = Api::<Node>::all(client.clone()).list(&only).await.during("list Nodes")?;
        unready.extend(found.iter().any(|it| attributes(it).is_none()).then_some(name));
    }
    Ok(unready)
}

fn attributes(node: &Node) -> Option<BTreeMap<String, String>> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == "Ready" && it.status == "True")?;

    let mut all = node.labels().clone();
    all.insert("metadata.name".to_owned(), node.name_any());
    // The scheduler translates the former labels, which old volumes still require.
    for label in [ZONE, REGION] {
        let value = all.get(label).cloned();
        all.extend(value.map(|it| (label.replace("topology", "failure-domain.beta"), it)));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ready_node_reaches_a_volume() {
        let node = |(zone, ready)| {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node =
                json!({"metadata": {"name": zone, "labels": {ZONE: zone}}, "status": status});
            attributes(&serde_json::from_value(node).unwrap())
        };
        let nodes =
            ReadyNodes([("a", "Unknown"), ("b", "True")].into_iter().filter_map(node).collect());

        let former = "failure-domain.beta.kubernetes.io/zone";
        for (list, key) in [
            ("matchExpressions", ZONE),
            ("matchExpressions", former),
            ("matchFields", "metadata.name"),
        ] {
            let term = |value| json!({list: [{"key": key, "operator": "In", "values": [value]}]});
            assert!(!nodes.satisfy(&json!({"nodeSelectorTerms": [term("a"), term("c")]})));
            assert!(nodes.satisfy(&json!({"nodeSelectorTerms": [term("a"), term("b")]})));
        }
    }
}
