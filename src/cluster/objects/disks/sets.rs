//! Groups the PVCs that a Pod mounts together. Their data is one unit, as a database and its log are. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::users::{ClaimUsers, mounted_by};
use super::volumes::{claim_templates, is_created_by};
use crate::cluster::objects::key::ObjectKey;

pub type ClaimSet = BTreeSet<String>;

/// Joins the groups that share a PVC, and leaves out single PVCs.
fn joined(groups: impl IntoIterator<Item = ClaimSet>) -> Vec<ClaimSet> {
    let mut all: Vec<ClaimSet> = vec![];
    for mut group in groups.into_iter().filter(|it| it.len() > 1) {
        let touched: Vec<_> = all.extract_if(.., |it| !it.is_disjoint(&group)).flatten().collect();
        group.extend(touched);
        all.push(group);
    }
    all
}

/// Returns the sets of the Pods that are running.
pub fn in_use(users: &ClaimUsers) -> Vec<ClaimSet> {
    let mut by_pod: BTreeMap<&String, ClaimSet> = BTreeMap::new();
    for claim in users.0.keys() {
        for user in users.active(claim) {
            by_pod.entry(&user.pod.uid).or_default().insert(claim.clone());
        }
    }
    joined(by_pod.into_values())
}

/// Collects the sets of a Site from its Pods, and from its workloads, which may have no Pods.
#[derive(Clone, Debug, Default)]
pub struct Mounts {
    groups: BTreeSet<ClaimSet>,
    /// Each StatefulSet's name, its claim templates with their namespace, and the PVCs that all of its Pods mount.
    stateful: Vec<(String, Vec<String>, ClaimSet)>,
}

impl Mounts {
    /// `text` is the object as JSON.
    pub fn add(&mut self, key: &ObjectKey, text: &str) {
        let is_workload = key.is("", "Pod") || key.group == "apps" && key.kind != "ReplicaSet";
        if !is_workload
            || !["\"claimName\"", "\"volumeClaimTemplates\""].iter().any(|it| text.contains(it))
        {
            return;
        }
        let object: Value = serde_json::from_str(text).unwrap_or_default();
        let qualified =
            |name: &str| format!("{}/{name}", key.namespace.as_deref().unwrap_or_default());
        let mounted: ClaimSet = mounted_by(&object).map(qualified).collect();
        let templates: Vec<String> =
            claim_templates(&object).iter().map(|it| qualified(it)).collect();
        match templates.is_empty() {
            true => drop(self.groups.insert(mounted)),
            false => self.stateful.push((key.name.clone(), templates, mounted)),
        }
    }

    /// Returns the sets among these PVCs.
    pub fn sets(&self, claims: &ClaimSet) -> Vec<ClaimSet> {
        let mut groups = self.groups.clone();
        for (name, templates, mounted) in &self.stateful {
            let own = claims
                .iter()
                .filter(|claim| templates.iter().any(|it| is_created_by(claim, it, name)));
            for ordinal in own.filter_map(|claim| claim.rsplit('-').next()) {
                groups.insert(
                    templates
                        .iter()
                        .map(|it| format!("{it}-{name}-{ordinal}"))
                        .chain(mounted.clone())
                        .collect(),
                );
            }
        }
        joined(groups.iter().map(|group| group & claims))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_replica_has_its_own_set_and_a_common_pvc_joins_two() {
        let set =
            |names: &str| -> ClaimSet { names.split(' ').map(|it| format!("a/{it}")).collect() };
        let pod = |names: [&str; 2]| json!({"spec": {"volumes": names.map(|it| json!({"persistentVolumeClaim": {"claimName": it}}))}});
        let templates = ["data", "wal"].map(|name| json!({"metadata": {"name": name}}));
        let mut mounts = Mounts::default();
        for (key, object) in [
            ("StatefulSet.apps/a/db", json!({"spec": {"volumeClaimTemplates": templates}})),
            ("Pod/a/one", pod(["x", "y"])),
            ("Deployment.apps/a/two", json!({"spec": {"template": pod(["y", "z"])}})),
            ("Pod/a/three", pod(["alone", "without-data"])),
        ] {
            mounts.add(&key.parse().unwrap(), &object.to_string());
        }
        let found = mounts.sets(&set("data-db-0 wal-db-0 data-db-1 wal-db-1 x y z alone"));
        assert_eq!(found, ["data-db-0 wal-db-0", "data-db-1 wal-db-1", "x y z"].map(set));
    }
}
