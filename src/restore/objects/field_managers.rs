//! Gives the fields of an overwritten object back to their managers. The API server assigns each
//! changed field to the client that wrote it, so the next server-side apply would conflict with Reprieve.

use http::Method;
use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::WriteResponse;
use crate::cluster::is_conflict;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::managers::{entries, is_ours};
use crate::restore::archive::transform::managed_fields;
use crate::store::RawEntry;

/// The controller of a reverted workload keeps updating its status.
const MAX_ATTEMPTS: usize = 8;

/// The managers in the archive fit the archived content. Without them, those from `before` the write
/// are the best that is known. An entry without a time counts as restored.
fn earlier_managers(entry: &RawEntry, before: &Value) -> Vec<Value> {
    let own = entries(before).filter(|manager| manager["subresource"].is_null());
    let mut all = managed_fields(entry).unwrap_or_else(|| own.cloned().collect());
    all.retain(|manager| !is_ours(manager));
    for manager in all.iter_mut().filter_map(Value::as_object_mut) {
        manager.remove("time");
    }
    all
}

impl ObjectWriter<'_> {
    pub async fn return_fields(
        &self,
        kind: &Kind,
        entry: &RawEntry,
        before: &Value,
    ) -> kube::Result<()> {
        let earlier = earlier_managers(entry, before);
        let mut result = Ok(());
        for _ in 0..MAX_ATTEMPTS {
            let live = self.read(kind, &entry.key).await?.unwrap_or_default();
            if earlier.is_empty() || !entries(&live).any(is_ours) {
                return Ok(());
            }

            let of_subresources =
                entries(&live).filter(|manager| !manager["subresource"].is_null());
            let patch = json!({ "metadata": {
                "uid": before["metadata"]["uid"],
                "resourceVersion": live["metadata"]["resourceVersion"],
                "managedFields": earlier.iter().chain(of_subresources).collect::<Vec<_>>(),
            } });
            let path = self.path(kind, &entry.key);
            result = self
                .send::<WriteResponse>(Method::PATCH, &path, patch.to_string().into_bytes())
                .await
                .map(drop);
            if !result.as_ref().is_err_and(is_conflict) {
                break;
            }
        }
        result
    }
}
