//! Explains why a restored PVC is not bound or not mounted, and how to fix it.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::ListParams;

use super::client::ObjectWriter;
use crate::cluster::objects::disks::warnings::volume_warnings;
use crate::cluster::objects::readiness::ObjectState;
use crate::restore::archive::Plan;

impl ObjectWriter<'_> {
    /// Explains the first unbound PVC. PVCs are sorted by namespace and name, so that the message
    /// stays stable. Read errors are ignored, because the result only adds detail to a wait.
    pub async fn unbound_claim(&self, plan: &Plan) -> Option<String> {
        let mut planned: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        // The restore does not wait for PVCs that were unbound in the backup.
        let claims =
            plan.items().filter(|(key, item)| key.is_pvc() && item.state == ObjectState::Ready);
        for (key, _) in claims {
            let namespace = key.namespace.as_deref().unwrap_or_default();
            planned.entry(namespace).or_default().insert(&key.name);
        }
        for (namespace, names) in planned {
            let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
            let live = api.list(&ListParams::default()).await.ok()?.items.into_iter();
            let named = live.filter_map(|claim| Some((claim.metadata.name.clone()?, claim)));
            let live: BTreeMap<String, PersistentVolumeClaim> = named.collect();
            for name in names {
                let Some(claim) = live.get(name) else { continue };
                let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
                let phase = phase.unwrap_or("Pending");
                if phase != "Bound" {
                    let why = self.why_unbound(claim, namespace, name).await;
                    return Some(format!("PVC {namespace}/{name} is {phase}: {why}"));
                }
            }
        }
        None
    }

    /// Explains the first PVC whose volume the kubelet or the driver reports as unusable.
    pub async fn unusable_claim(&self, plan: &Plan) -> Option<String> {
        let claims = plan.items().filter(|(key, _)| key.is_pvc());
        let claims: BTreeMap<_, _> =
            claims.map(|(key, item)| (key, item.volume_name.as_deref())).collect();
        let namespaces: BTreeSet<_> =
            claims.keys().filter_map(|key| key.namespace.as_deref()).collect();
        for namespace in namespaces {
            let warnings = volume_warnings(self.client, namespace).await;
            for (key, volume) in
                claims.iter().filter(|(key, _)| key.namespace.as_deref() == Some(namespace))
            {
                if let Some(why) = warnings.about(&key.name, *volume) {
                    return Some(format!(
                        "PVC {namespace}/{}: {why}; if its volume no longer exists, cancel the \
                         Restore, delete the workload and the PVC, and restore with --from=snapshot \
                         or --from=store",
                        key.name
                    ));
                }
            }
        }
        None
    }

    async fn why_unbound(
        &self,
        claim: &PersistentVolumeClaim,
        namespace: &str,
        name: &str,
    ) -> String {
        let spec = claim.spec.as_ref();
        let volume = spec.and_then(|spec| spec.volume_name.as_deref());
        if let Some(volume) = volume.filter(|name| !name.is_empty()) {
            let api: Api<PersistentVolume> = Api::all(self.client.clone());
            let live = api.get_opt(volume).await.ok().flatten();
            let phase = live.and_then(|live| live.status?.phase);
            let phase = phase.unwrap_or_else(|| "missing".to_owned());
            return format!("its volume {volume} is {phase} (kubectl describe pv {volume})");
        }
        let fix = format!(
            "create a PersistentVolume with spec.claimRef {namespace}/{name} and the PVC's \
             storageClassName"
        );
        let class = spec.and_then(|spec| spec.storage_class_name.as_deref());
        let Some(class) = class.filter(|class| !class.is_empty()) else {
            return format!("it has no volume and no StorageClass to provision one; {fix}");
        };
        let api: Api<StorageClass> = Api::all(self.client.clone());
        match api.get_opt(class).await {
            Ok(None) => format!(
                "it has no volume, and StorageClass {class} does not exist; create that \
                 StorageClass, or {fix}"
            ),
            _ => format!(
                "StorageClass {class} has not provisioned a volume yet (kubectl describe pvc \
                 {name} -n {namespace})"
            ),
        }
    }
}
