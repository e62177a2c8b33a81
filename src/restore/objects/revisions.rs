//! Tracks ReplicaSets that are created before the Deployment that adopts them. Until then they have
//! no owner. They would be mishandled by a Deployment that is created too early, or by another one
//! whose selector matches.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde::Deserialize as _;
use serde_json::Value;

use super::client::ObjectWriter;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners;
use crate::restore::archive::transform::owner_keys;
use crate::store::RawEntry;

/// How long to wait for the cluster's controllers. If they are not running, nothing is adopted or
/// scaled anyway.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Labels = BTreeMap<String, String>;

#[derive(Debug)]
struct Orphan {
    key: ObjectKey,
    api_version: String,
    labels: Labels,
    owner: Option<ObjectKey>,
}

#[derive(Debug, Default)]
pub struct Orphans(Vec<Orphan>);

/// Whether a selector matches these labels. One that cannot be read might.
fn selects(selector: &Value, labels: &Labels) -> bool {
    let selector = LabelSelector::deserialize(selector).ok();
    selector.and_then(|it| Selector::try_from(it).ok()).is_none_or(|it| it.matches(labels))
}

/// Returns the number of `matchLabels` in a workload's selector.
pub fn selector_size(entry: &RawEntry) -> usize {
    let wanted = entry.object()["spec"]["selector"]["matchLabels"].take();
    wanted.as_object().map_or(0, serde_json::Map::len)
}

impl Orphans {
    pub fn record(&mut self, entry: &RawEntry) {
        if !(entry.derived && entry.key.is("apps", "ReplicaSet")) {
            return;
        }
        let object = entry.object();
        let controller = owners::controller(&object);
        let namespace = entry.key.namespace.as_deref();
        let [owner, _] = controller.map_or([None, None], |of| owner_keys(namespace, of));
        self.0.push(Orphan {
            key: entry.key.clone(),
            api_version: entry.api_version(),
            labels: Labels::deserialize(&object["metadata"]["labels"]).unwrap_or_default(),
            owner,
        });
    }

    /// Whether this is a Deployment that would adopt a ReplicaSet of another owner.
    pub fn is_rival(&self, entry: &RawEntry) -> bool {
        let key = &entry.key;
        if self.0.is_empty() || !key.is("apps", "Deployment") {
            return false;
        }
        let selector = entry.object()["spec"]["selector"].take();
        self.0.iter().any(|orphan| {
            orphan.key.namespace == key.namespace
                && orphan.owner.as_ref() != Some(key)
                && selects(&selector, &orphan.labels)
        })
    }

    /// Waits until the ReplicaSet controller has observed the orphans. The Deployment controller
    /// shares its cache.
    pub async fn wait_until_observed(&self, writer: &ObjectWriter<'_>) {
        self.wait_until(writer, |live| !live["status"]["observedGeneration"].is_null()).await;
    }

    pub async fn wait_until_adopted(&self, writer: &ObjectWriter<'_>) {
        self.wait_until(writer, |live| !live["metadata"]["ownerReferences"].is_null()).await;
    }

    async fn wait_until(&self, writer: &ObjectWriter<'_>, holds: impl Fn(&Value) -> bool) {
        let started = Instant::now();
        for Orphan { key, api_version, .. } in &self.0 {
            let Ok(kind) = writer.kind(api_version, key) else { continue };
            while started.elapsed() < CONTROLLER_TIMEOUT {
                // Do not wait for a ReplicaSet that does not exist.
                match writer.read(kind, key).await {
                    Ok(Some(live)) if !holds(&live) => tokio::time::sleep(POLL_INTERVAL).await,
                    _ => break,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::fixtures::entry;

    #[test]
    fn detects_deployments_that_would_adopt_foreign_replica_sets() {
        let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {
            "name": "canary-1", "namespace": "acme", "labels": {"app": "web", "track": "canary"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "canary", "controller": true}],
        }});
        let mut orphans = Orphans::default();
        orphans.record(&entry(&set));
        assert!(orphans.0.is_empty(), "a standalone ReplicaSet is not tracked");
        orphans.record(&RawEntry { derived: true, ..entry(&set) });
        let deployment = |name: &str, labels: Value| {
            entry(
                &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "acme"}, "spec": {"selector": {"matchLabels": labels}}}),
            )
        };
        let all = json!({"app": "web", "track": "canary"});
        let rows = [
            (deployment("canary", all.clone()), false),
            (deployment("web", json!({"app": "web"})), true),
            (deployment("mail", json!({"app": "mail"})), false),
        ];
        for (entry, expected) in rows {
            assert_eq!(orphans.is_rival(&entry), expected, "{}", entry.key);
        }
        assert_eq!(selector_size(&deployment("canary", all)), 2);
    }

    #[test]
    fn a_selector_follows_its_expressions() {
        let stable = serde_json::json!({
            "matchLabels": {"app": "shop"},
            "matchExpressions": [{"key": "track", "operator": "NotIn", "values": ["canary"]}],
        });
        let labels = |track: &str| {
            Labels::from([("app", "shop"), ("track", track)].map(|(k, v)| (k.into(), v.into())))
        };

        assert!(selects(&stable, &labels("stable")));
        assert!(!selects(&stable, &labels("canary")));
    }
}
