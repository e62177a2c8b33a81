//! Builds the Pod that the controller of a workload would create, for a dry run in a drill. Pure.

use serde_json::{Value, json};

use crate::cluster::objects::disks::volumes::claim_templates;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

#[derive(Clone, Debug)]
pub struct DrillPod {
    /// The workload in the site, and its API version.
    pub workload: (ObjectKey, String),
    /// The scratch namespace.
    pub namespace: String,
    pub pod: Value,
    /// Whether the workload was in service at backup time.
    pub was_needed: bool,
}

impl DrillPod {
    /// Returns `None` unless the entry is a workload that would create Pods after a restore.
    pub fn of(entry: &RawEntry, scratch: impl Fn(&str) -> String) -> Option<Self> {
        let template = match (entry.key.group.as_str(), entry.key.kind.as_str()) {
            _ if entry.state == ObjectState::Finished => return None,
            ("batch", "CronJob") => "/spec/jobTemplate/spec/template",
            ("apps", "Deployment" | "StatefulSet" | "ReplicaSet" | "DaemonSet")
            | ("batch", "Job")
            | ("", "ReplicationController") => "/spec/template",
            _ => return None,
        };
        let workload = entry.object();
        let template = workload.pointer(template)?;
        let metadata = &template["metadata"];
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "spec": template["spec"],
            "metadata": { "generateName": "drill-", "labels": metadata["labels"], "annotations": metadata["annotations"] },
        });
        // A StatefulSet adds a volume for each claim template.
        let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
        for name in claim_templates(&workload) {
            volumes.retain(|volume| volume["name"] != name);
            volumes.push(json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }));
        }
        pod["spec"]["volumes"] = json!(volumes);
        let is_idle = workload["spec"]["replicas"] == 0 || workload["spec"]["suspend"] == true;
        Some(Self {
            workload: (entry.key.clone(), entry.api_version()),
            namespace: scratch(entry.key.namespace.as_deref()?),
            pod,
            was_needed: !is_idle && entry.state != ObjectState::NotReady,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::fixtures::entry;

    fn pod_of(api_version: &str, kind: &str, spec: Value) -> Option<DrillPod> {
        let metadata = json!({"name": "x", "namespace": "acme"});
        let workload =
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
        DrillPod::of(&entry(&workload), |namespace| format!("drill-{namespace}"))
    }

    #[test]
    fn builds_the_pod_that_the_controller_would_create() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"hostPID": true}});
        let cron = json!({"suspend": true, "jobTemplate": {"spec": {"template": template}}});
        let cron = pod_of("batch/v1", "CronJob", cron).unwrap();
        assert!(cron.pod["spec"]["hostPID"] == true && cron.pod["metadata"]["labels"]["a"] == "b");
        assert_eq!((cron.namespace.as_str(), cron.was_needed), ("drill-acme", false));
        let set =
            json!({"template": template, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let set = pod_of("apps/v1", "StatefulSet", set).unwrap();
        assert!(set.was_needed && set.pod["spec"]["volumes"][0]["name"] == "data");
        assert!(pod_of("example.com/v1", "Deployment", json!({"template": template})).is_none());
    }
}
