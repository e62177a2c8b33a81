//! Finds the Pods that hold a value from before a restore. Pure.

use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners;
use crate::cluster::objects::uses::VALUE_SOURCES;
use crate::kinds::Time;
use crate::restore::archive::derived::owner_of;

/// A Pod that has not ended, and the objects that it reads.
pub struct Reader {
    pub pod: ObjectKey,
    pub owner: Option<ObjectKey>,
    pub reads: Vec<ObjectKey>,
    created: Option<Time>,
    /// When its last container started. Unset unless all of them are running.
    started: Option<Time>,
}

pub fn time_of(value: &Value) -> Option<Time> {
    serde_json::from_value(value.clone()).ok()
}

impl Reader {
    pub fn of(live: &Value) -> Option<Self> {
        let has_ended = matches!(live["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
            || !live["metadata"]["deletionTimestamp"].is_null();
        let pod = ObjectKey::of(live).filter(|_| !has_ended)?;

        let mut named = vec![];
        collect(&live["spec"], &live["spec"]["serviceAccountName"], &mut named);
        let key = |(kind, name)| ObjectKey::new("", kind, pod.namespace.as_deref(), name);

        let containers = live["status"]["containerStatuses"].as_array().into_iter().flatten();
        let starts: Option<Vec<Time>> =
            containers.map(|it| time_of(&it["state"]["running"]["startedAt"])).collect();
        Some(Self {
            owner: owner_of(&pod, live),
            reads: named.into_iter().map(key).collect(),
            created: time_of(&live["metadata"]["creationTimestamp"]),
            started: starts.and_then(|all| all.into_iter().max()),
            pod,
        })
    }

    pub fn has_started_before(&self, end: Time) -> bool {
        self.started.is_some_and(|it| it < end)
    }

    /// Whether it holds an outdated value of an object whose bad value was `created` at this time, or of a
    /// ServiceAccount that was.
    pub fn is_outdated_by(&self, key: &ObjectKey, created: Time) -> bool {
        self.reads.contains(key)
            && match key.kind.as_str() {
                // A token names the UID of its ServiceAccount.
                "ServiceAccount" => self.created < Some(created),
                // A Pod that is older than the bad value has read the original.
                _ => self.started.is_none_or(|started| started >= created),
            }
    }
}

fn collect<'a>(value: &'a Value, account: &'a Value, named: &mut Vec<(&'static str, &'a str)>) {
    for (field, kind) in VALUE_SOURCES {
        let name = value[field]["name"].as_str().or(value[field]["secretName"].as_str());
        named.extend(name.map(|name| (kind, name)));
    }
    if value["serviceAccountToken"].is_object() {
        named.extend(account.as_str().map(|name| ("ServiceAccount", name)));
    }

    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    for inner in fields.chain(value.as_array().into_iter().flatten()) {
        collect(inner, account, named);
    }
}

/// Whether a change to the Pod template replaces all Pods of a workload, and stays in place.
pub fn can_roll(workload: &Value) -> bool {
    matches!(workload["kind"].as_str(), Some("Deployment" | "StatefulSet" | "DaemonSet"))
        && workload["spec"]["paused"] != true
        && is_rolling(workload)
        && owners::controller(workload).is_none()
}

/// Whether a StatefulSet would replace a Pod of this revision, if only that Pod were ready.
pub fn is_superseded(set: &Value, revision: &str) -> bool {
    is_rolling(set)
        && set["status"]["observedGeneration"] == set["metadata"]["generation"]
        && set["status"]["updateRevision"].as_str().is_some_and(|it| it != revision)
}

fn is_rolling(workload: &Value) -> bool {
    let strategy = &workload["spec"]["updateStrategy"];
    strategy["type"] != "OnDelete"
        && strategy["rollingUpdate"]["partition"].as_i64().unwrap_or(0) == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::database_fixtures::at;

    #[test]
    fn a_pod_is_outdated_by_what_it_has_read() {
        let container = json!({
            "env": [{"valueFrom": {"secretKeyRef": {"name": "variable"}}}],
            "envFrom": [{"configMapRef": {"name": "settings"}}],
        });
        let volumes = json!([
            {"secret": {"secretName": "mounted"}},
            {"projected": {"sources": [{"serviceAccountToken": {}}]}},
        ]);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "namespace": "a", "creationTimestamp": at(10)},
            "spec": {"serviceAccountName": "app", "containers": [container], "volumes": volumes},
            "status": {"containerStatuses": [{"state": {"running": {"startedAt": at(20)}}}]},
        });
        let reader = Reader::of(&pod).unwrap();

        for (key, created, expected) in [
            ("Secret/a/variable", 15, true),
            ("Secret/a/variable", 25, false),
            ("Secret/a/mounted", 5, true),
            ("Secret/a/settings", 5, false),
            ("ConfigMap/a/settings", 5, true),
            ("ServiceAccount/a/app", 15, true),
            ("ServiceAccount/a/app", 10, false),
        ] {
            let is_outdated = reader.is_outdated_by(&key.parse().unwrap(), at(created));
            assert_eq!(is_outdated, expected, "{key} from {created}");
        }
    }
}
