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
const CLOSED: [&str; 3] = [
    "node.kubernetes.io/unschedulable",
    "node-role.kubernetes.io/control-plane",
    "CriticalAddonsOnly",
];

pub struct ReadyNodes(Vec<ReadyNode>);

struct ReadyNode {
    /// Its labels, and its field `metadata.name`.
    attributes: BTreeMap<String, String>,
    /// The keys of the taints that keep Pods away.
    taints: Vec<String>,
}

impl ReadyNode {
    fn satisfies(&self, required: &[Option<Selector>]) -> bool {
        required.iter().any(|term| term.as_ref().is_none_or(|it| it.matches(&self.attributes)))
    }

    fn has_labels(&self, selector: &Value) -> bool {
        let mut wanted = selector.as_object().into_iter().flatten();
        wanted.all(|(key, value)| self.attributes.get(key).is_some_and(|it| value == it))
    }
}

/// Parses a NodeSelector. A term is `None` if it has an operator that labels lack, such as `Gt`.
fn terms(required: &Value) -> Vec<Option<Selector>> {
    let parse = |term: &Value| {
        let lists = ["matchExpressions", "matchFields"].map(|field| term[field].as_array());
        let rules =
            json!({ "matchExpressions": Vec::from_iter(lists.into_iter().flatten().flatten()) });
        Selector::try_from(serde_json::from_value::<LabelSelector>(rules).ok()?).ok()
    };
    required["nodeSelectorTerms"].as_array().into_iter().flatten().map(parse).collect()
}

impl ReadyNodes {
    pub async fn list(client: &Client) -> Result<Self> {
        let api = Api::<Node>::all(client.clone());
        let all = Pages::of(PAGE).filter_map(&api, |node| attributes(&node)).await;
        all.during("list Nodes").map(Self)
    }

    /// `required` is a NodeSelector. An operator that labels do not have, such as `Gt`, matches.
    pub fn satisfy(&self, required: &Value) -> bool {
        let terms = terms(required);
        terms.iter().any(Option::is_none) || self.0.iter().any(|node| node.satisfies(&terms))
    }

    /// Counts the nodes with these labels that accept tenants. A tenant may tolerate any other taint.
    pub fn workers(&self, selector: &Value) -> usize {
        let is_closed =
            |node: &ReadyNode| node.taints.iter().any(|it| CLOSED.contains(&it.as_str()));
        self.0.iter().filter(|node| node.has_labels(selector) && !is_closed(node)).count()
    }

    pub fn zones(&self) -> usize {
        BTreeSet::from_iter(self.0.iter().filter_map(|node| node.attributes.get(ZONE))).len()
    }

    /// Names the nodes for a Pod with this node selector, required affinity and tolerations.
    pub fn suitable(&self, selector: &Value, required: &Value, tolerations: &[Value]) -> Vec<&str> {
        let terms = terms(required);
        let is_tolerated =
            |key: &String| tolerations.iter().any(|it| it["key"].is_null() || it["key"] == **key);
        let suits = |node: &&ReadyNode| {
            node.has_labels(selector)
                && (terms.is_empty() || node.satisfies(&terms))
                && node.taints.iter().all(is_tolerated)
        };
        self.0.iter().filter(suits).map(|node| node.attributes["metadata.name"].as_str()).collect()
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

fn attributes(node: &Node) -> Option<ReadyNode> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == "Ready" && it.status == "True")?;

    let mut all = node.labels().clone();
    all.insert("metadata.name".to_owned(), node.name_any());
    // The scheduler translates the former labels, which old volumes still require.
    for label in [ZONE, REGION] {
        let value = all.get(label).cloned();
        all.extend(value.map(|it| (label.replace("topology", "failure-domain.beta"), it)));
    }

    let taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    let taints = taints.filter(|it| it.effect != "PreferNoSchedule").map(|it| it.key.clone());
    Some(ReadyNode { attributes: all, taints: taints.collect() })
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
