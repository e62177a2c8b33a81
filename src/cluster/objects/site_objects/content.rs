//! A digest of a Site that only the changes which the journal records can alter. Pure.

use serde_json::{Value, json};

use crate::cluster::objects::autoscalers::Autoscaler;
use crate::cluster::objects::digest::{ShortDigest, object_digest};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::transient::has_recorded_changes;
use crate::kinds::names;

/// It does not depend on the order of the objects.
#[derive(Default)]
pub struct SiteContent {
    sum: ShortDigest,
    replicas: Vec<(ObjectKey, i64)>,
    autoscalers: Vec<Autoscaler>,
}

impl SiteContent {
    pub fn add(&mut self, key: &ObjectKey, live: &Value) {
        if key.is("autoscaling", "HorizontalPodAutoscaler") {
            self.autoscalers.push(Autoscaler::of(live));
        }
        // No undo changes the Site, but a new cluster needs its latest spec.
        if !has_recorded_changes(key, live) && !key.is(names::GROUP, "Site") {
            return;
        }

        // A PVC with another volume has other files.
        let volume = key.is_pvc().then(|| &live["spec"]["volumeName"]);
        let content = Content::of(live);
        self.include(&json!([key, content.digest, volume]));
        self.replicas.extend(content.replicas.map(|count| (key.clone(), count)));
    }

    pub fn finish(mut self) -> ShortDigest {
        for (key, count) in std::mem::take(&mut self.replicas) {
            if !self.autoscalers.iter().any(|it| it.scales(&key, count)) {
                self.include(&json!([key, count]));
            }
        }
        self.sum
    }

    fn include(&mut self, part: &Value) {
        self.sum = self.sum.plus(ShortDigest::parse(&object_digest(part)).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(objects: &[&str]) -> ShortDigest {
        let mut content = SiteContent::default();
        for text in objects {
            let mut live: Value = serde_saphyr::from_str(text).unwrap();
            live["metadata"]["namespace"] = json!("acme");
            live["metadata"]["name"] = json!("web");
            content.add(&ObjectKey::of(&live).unwrap(), &live);
        }
        content.finish()
    }

    #[test]
    fn only_a_change_that_is_not_routine_alters_the_digest() {
        let autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, \
                          spec: {scaleTargetRef: {kind: Deployment, name: web}}}";
        let cases = [
            (true, "v1, kind: ConfigMap, data: {key: '#'}"),
            (true, "v1, kind: PersistentVolumeClaim, spec: {volumeName: '#'}"),
            (true, "v1, kind: Secret, type: kubernetes.io/dockercfg, data: {key: '#'}"),
            (true, "apps/v1, kind: StatefulSet, spec: {replicas: #}"),
            (true, "reprieve.dev/v1alpha1, kind: Site, spec: {priority: #}"),
            (false, "apps/v1, kind: Deployment, spec: {replicas: #}"),
            (false, "v1, kind: ConfigMap, metadata: {annotations: {heartbeat: '#'}}"),
            (
                false,
                "v1, kind: Secret, type: kubernetes.io/dockercfg, data: {key: '#'}, metadata: \
                 {annotations: {openshift.io/internal-registry-auth-token.service-account: default}}",
            ),
            (
                false,
                "cilium.io/v2, kind: CiliumEndpoint, spec: {id: #}, \
                 metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, name: web}]}",
            ),
        ];
        for (is_change, fields) in cases {
            let [before, after] =
                ["1", "2"].map(|value| format!("{{apiVersion: {}}}", fields.replace('#', value)));
            let differs = digest(&[&before, autoscaler]) != digest(&[autoscaler, &after]);
            assert_eq!(differs, is_change, "{fields}");
        }
    }
}
