//! Applies the `statefulKinds` of a DeletionPolicy, and the table of third-party kinds, to one object. Pure.

use super::facts::Operated;
use crate::cluster::objects::disks::members::without_ordinal;
use crate::cluster::objects::external::Mechanism;
use crate::cluster::objects::hold_record::{Mark, can_be_marked};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::StatefulKind;

const WHOLE_OBJECT: [&str; 5] = ["binaryData", "data", "metadata.annotations", "spec", "status"];

#[derive(Clone, Debug)]
pub struct Described {
    pub object: Operated,
    declared: Option<StatefulKind>,
}

impl Described {
    /// The first entry that matches the object applies.
    pub fn new(object: Operated, entries: &[StatefulKind]) -> Self {
        let labels = &object.live["metadata"]["labels"];
        let declared = entries.iter().find(|entry| {
            object.key.is(&entry.group, &entry.kind)
                && entry.match_labels.iter().all(|(name, value)| labels[name] == *value)
        });
        Self { declared: declared.cloned(), object }
    }

    /// Returns the missing marks that pause its operator. An operator that Reprieve
    /// can ask to stop the Pods must not be paused before it has done so.
    pub fn missing_pause(&self) -> Vec<Mark> {
        let Operated { key, live, .. } = &self.object;
        if rules_of(key).pods.is_some() || !can_be_marked(&key.group) {
            return vec![];
        }

        let Some(declared) = &self.declared else {
            return rules_of(key).pauses().filter_map(|it| it.missing(live)).collect();
        };
        let pauses = declared
            .pause
            .iter()
            .map(|it| Mechanism::declared(&it.annotation, &it.field, Some(&it.value)));
        pauses.filter_map(|it| it.missing(live)).collect()
    }

    /// Returns the objects that describe the data on its volumes, each with the paths of those fields.
    pub fn state(&self) -> Vec<(ObjectKey, Vec<String>)> {
        let key = &self.object.key;
        let own = match &self.declared {
            Some(declared) => declared.state_fields.clone(),
            None => rules_of(key).state.iter().map(|path| (*path).to_owned()).collect(),
        };

        let others = self.declared.iter().flat_map(|it| &it.state_objects).map(|it| {
            let group = it.group.as_deref().unwrap_or_default();
            let name = it.name.replace("$(NAME)", &key.name);
            let other = ObjectKey::new(group, &it.kind, key.namespace.as_deref(), &name);
            (other, WHOLE_OBJECT.map(str::to_owned).into())
        });
        others.chain((!own.is_empty()).then(|| (key.clone(), own))).collect()
    }

    /// Returns each PVC of a replica with that of its primary, if the primary can start while the replica is empty.
    pub fn primaries(&self) -> Vec<(String, String)> {
        let Operated { key, live, dependents, .. } = &self.object;
        let pods = || dependents.iter().filter(|it| it.kind == "Pod");
        let labelled = Vec::from_iter(pods().filter(|it| it.is_primary));
        let [primary] = labelled[..] else { return vec![] };

        let is_ordered = live["spec"]["podManagementPolicy"] == "OrderedReady"
            || dependents.iter().any(|it| it.is_ordered);
        let is_first = pods().all(|it| it.version.name >= primary.version.name);
        if is_ordered && !is_first || !primary.is_ready_server() {
            return vec![];
        }

        let qualified =
            |name: &String| format!("{}/{name}", key.namespace.as_deref().unwrap_or_default());
        let own = Vec::from_iter(primary.mounts.iter().map(qualified));
        let claims = pods().flat_map(|it| &it.mounts).map(qualified).filter(|it| !own.contains(it));
        let with_primary = |claim: String| {
            let source = self.serving_peers(&claim).into_iter().find(|it| own.contains(it))?;
            Some((claim, source))
        };
        claims.filter_map(with_primary).collect()
    }

    /// Returns the other replicas of a PVC on which a Pod is ready. All are named `namespace/name`.
    pub fn serving_peers(&self, claim: &str) -> Vec<String> {
        if self.declared.as_ref().is_none_or(|it| !it.replicated) {
            return vec![];
        }

        let namespace = self.object.key.namespace.as_deref().unwrap_or_default();
        let pods = self.object.dependents.iter().filter(|it| it.is_ready_server());
        pods.flat_map(|pod| &pod.mounts)
            .map(|name| format!("{namespace}/{name}"))
            .filter(|peer| peer != claim && without_ordinal(peer) == without_ordinal(claim))
            .collect()
    }
}

/// Whether a field is at or below one of these dotted paths.
pub fn is_among(field: &[String], paths: &[impl AsRef<str>]) -> bool {
    paths.iter().any(|path| {
        path.as_ref()
            .split('.')
            .enumerate()
            .all(|(at, step)| field.get(at).is_some_and(|it| it == step))
    })
}
