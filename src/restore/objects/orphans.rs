//! Reconnects the objects that a database has left behind, as after `--cascade=orphan`. The journal
//! does not have them, and the operator adopts none once the database has its status back.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::{WriteError, WriteResponse};
use super::owners::OwnerPatch;
use crate::cluster::client::request;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Roles, rules_of};

impl ObjectWriter<'_> {
    /// Returns the objects that [`Self::adopt_orphans`] gives to a database with these instances.
    pub async fn orphans_of(
        &self,
        key: &ObjectKey,
        roles: &Roles,
    ) -> kube::Result<Vec<(ObjectKey, Value)>> {
        let Some(replication) = rules_of(key).replication else { return Ok(vec![]) };
        // A user can detach the PVC of a former instance on purpose.
        let is_orphan = |object: &&Value| {
            let metadata = &object["metadata"];
            let instance = &metadata["labels"][replication.instance_label];
            metadata["ownerReferences"].is_null()
                && (instance.is_null() || roles.instances.iter().any(|name| instance == name))
        };

        let namespace = key.namespace.as_deref();
        let selector = format!("{}{}", replication.dependents_selector, key.name);
        let selector = utf8_percent_encode(&selector, NON_ALPHANUMERIC);
        let mut all = vec![];
        for name in ["PersistentVolumeClaim", "Pod", "Service"] {
            let Some(kind) = self.kinds.find("v1", name) else { continue };
            let path = format!("{}?labelSelector={selector}", kind.path(namespace));
            let list = request::read_value(self.client, &path).await?;
            for orphan in list["items"].as_array().into_iter().flatten().filter(is_orphan) {
                let orphan_name = orphan["metadata"]["name"].as_str().unwrap_or_default();
                all.push((ObjectKey::new("", name, namespace, orphan_name), orphan.clone()));
            }
        }
        Ok(all)
    }

    /// `owner` is the paused database, with its restored status.
    pub(super) async fn adopt_orphans(
        &self,
        key: &ObjectKey,
        owner: &Value,
    ) -> Result<(), WriteError> {
        let roles = Roles::of(key, &owner["status"]).unwrap_or_default();
        let reference = json!({
            "apiVersion": owner["apiVersion"], "kind": key.kind, "name": key.name,
            "uid": owner["metadata"]["uid"], "controller": true,
        });
        let patch = OwnerPatch { owners: Some(vec![reference]), fields: None };

        for (key, orphan) in self.orphans_of(key, &roles).await? {
            let Some(kind) = self.kinds.find("v1", &key.kind) else { continue };
            let Ok(read) = serde_json::from_value::<WriteResponse>(orphan) else { continue };
            self.patch_owners(kind, &key, &read.into_live_object(), &patch).await?;
        }
        Ok(())
    }
}
