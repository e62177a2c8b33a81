//! Counts the Pods that each custom resource had in service. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::derived::{ancestors, owner_of};
use crate::cluster::objects::hold_record::{OriginalState, can_be_marked};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::third_party::rules_of;
use crate::hold::fence::Fence;
use crate::hold::read::parse_workload;
use crate::hold::workload::HeldKind;
use crate::store::RawEntry;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Serving {
    pub pods: usize,
    /// Whether the hold of a deletion had stopped its Pods.
    pub was_paused: bool,
    /// Whether only its PVCs suggest that it runs a Pod.
    pub is_assumed: bool,
}

#[derive(Default)]
pub struct ServingPods {
    /// Each ready Pod that runs for ever, with its owner, and whether the newest backup has it.
    pods: HashMap<ObjectKey, (Option<ObjectKey>, bool)>,
    paused: HashSet<ObjectKey>,
    /// The fenced PVCs, as `namespace/name`.
    fenced: Vec<String>,
}

impl ServingPods {
    pub fn record(&mut self, entry: &RawEntry, is_current: bool) {
        let key = &entry.key;
        if key.is("", "Pod") && entry.state == ObjectState::Ready {
            let pod = entry.object();
            if pod["spec"]["restartPolicy"].as_str().is_none_or(|it| it == "Always") {
                self.pods.insert(key.clone(), (owner_of(key, &pod), is_current));
            }
        } else if key.is("", "Namespace")
            && let Some(live) =
                entry.live.as_ref().and_then(|live| serde_json::from_str(live.get()).ok())
        {
            for fence in Fence::all_in(&live) {
                self.fenced
                    .extend(fence.claims.iter().map(|claim| format!("{}/{claim}", key.name)));
                self.paused.extend(
                    fence.affected.refused.into_iter().filter(|it| can_be_marked(&it.group)),
                );
            }
        } else if let Some(path) = rules_of(key).stop.map(|stop| stop.path())
            && let Some(record) =
                entry.live.as_ref().and_then(|live| OriginalState::of(&live.read()?))
            && record.marks.iter().any(|mark| mark.path == path)
        {
            self.paused.insert(key.clone());
        }
    }

    /// Whether a workload had no Pods because of a fence. Its namespace must have been recorded.
    pub fn was_fenced(&self, entry: &RawEntry) -> bool {
        if self.fenced.is_empty() || entry.key.group != "apps" || entry.derived {
            return false;
        }
        let workload = parse_workload(HeldKind::KeepsRunning, &entry.key.kind, &entry.object());
        self.fenced.iter().any(|claim| workload.uses(claim))
    }

    /// Without the backup from before its hold, a paused resource that `has_data` needs one Pod.
    pub fn finish(
        &self,
        is_restored: impl Fn(&ObjectKey) -> bool,
        owner: impl Fn(&ObjectKey) -> Option<ObjectKey>,
        has_data: impl Fn(&ObjectKey) -> bool,
    ) -> BTreeMap<ObjectKey, Serving> {
        let owner =
            |key: &ObjectKey| self.pods.get(key).map_or_else(|| owner(key), |it| it.0.clone());
        let mut counts: BTreeMap<ObjectKey, [usize; 2]> =
            self.paused.iter().filter(|it| has_data(it)).map(|it| (it.clone(), [0; 2])).collect();
        for (pod, (_, is_current)) in &self.pods {
            // A built-in workload in between has a status of its own.
            let root = ancestors(pod, &owner)
                .find(&is_restored)
                .filter(|it| *is_current && can_be_marked(&it.group));
            if let Some(root) = ancestors(pod, &owner).find(|it| self.paused.contains(it)).or(root)
            {
                counts.entry(root).or_default()[usize::from(*is_current)] += 1;
            }
        }
        let serving = |(key, [before, now]): (ObjectKey, [usize; 2])| {
            let was_paused = self.paused.contains(&key);
            (key, Serving { pods: before.max(now).max(1), was_paused, is_assumed: false })
        };
        counts.into_iter().map(serving).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::json_text::JsonText;
    use crate::restore::fixtures::entry;

    #[test]
    fn a_database_that_a_hold_has_paused_needs_the_pods_from_before_the_hold() {
        let mark = json!({"path": ["metadata", "annotations", "cnpg.io/hibernation"], "set": "on"});
        let owner = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "db", "controller": true});
        for (is_paused, pods, are_current, expected) in [
            (false, 2, true, Some(2)),
            (false, 2, false, None),
            (true, 2, false, Some(2)),
            (true, 0, false, Some(1)),
        ] {
            let record = json!({"uid": "u", "requests": ["r"], "marks": Vec::from_iter(is_paused.then_some(&mark))});
            let mut cluster = owner.clone();
            cluster["metadata"] = json!({"name": "db", "namespace": "a", "uid": "u", "annotations": {"reprieve.dev/former": record.to_string()}});
            let mut all = ServingPods::default();
            all.record(&RawEntry { live: Some(JsonText::of(&cluster)), ..entry(&cluster) }, true);
            for number in 0..pods {
                let metadata = json!({"name": format!("db-{number}"), "namespace": "a", "ownerReferences": [owner]});
                let pod = entry(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}));
                all.record(&RawEntry { state: ObjectState::Ready, ..pod }, are_current);
            }
            assert_eq!(
                all.finish(|_| true, |_| None, |_| true).values().next().map(|it| it.pods),
                expected
            );
        }
    }
}
