//! The last state of each DeletionRequest by its name. A new cluster recognizes from it the requests that a sync
//! applies for a second time. No record can cause a deletion.

use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{DeletionRequest, RequestState, TargetKind};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{NAMED_REQUESTS, segment};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedRecord {
    format: String,
    cluster: String,
    state: RequestState,
    digest: String,
}

/// Whether a manifest may have created the request.
pub fn is_named(request: &DeletionRequest) -> bool {
    request.metadata.generate_name.is_none() && !request.is_inert()
}

/// An open request is recorded too, because an earlier one with its name and spec may have ended.
pub fn state_to_record(request: &DeletionRequest) -> Option<RequestState> {
    let state = request.status.as_ref()?.state?;
    (is_named(request) && state != RequestState::Planning).then_some(state)
}

fn location(request: &DeletionRequest) -> String {
    format!("{NAMED_REQUESTS}/{}.json", segment(&request.name_any()))
}

/// Tells a reused name from the same request.
fn digest(request: &DeletionRequest) -> String {
    digest_of(json!(request.spec.fixed()).to_string().as_bytes())
}

impl Store {
    pub async fn record_name(
        &self,
        request: &DeletionRequest,
        state: RequestState,
        cluster: String,
    ) -> Result<(), StoreError> {
        let format = "reprieve.dev/request-name/v1".to_owned();
        let record = NamedRecord { format, cluster, state, digest: digest(request) };
        let stored = self.document::<NamedRecord>(&location(request)).await;
        if stored.is_ok_and(|it| it.as_ref() == Some(&record)) {
            return Ok(());
        }
        self.overwrite_document(&location(request), &record).await
    }

    /// Returns the last state of the same request in another cluster, if it must not start again. A new cluster
    /// resumes the hold of Sites by itself.
    pub async fn state_elsewhere(
        &self,
        request: &DeletionRequest,
        cluster: &str,
    ) -> Result<Option<RequestState>, StoreError> {
        let stored = self.document::<NamedRecord>(&location(request)).await?;
        let same = stored.filter(|it| it.cluster != cluster && it.digest == digest(request));
        let of_sites = request.spec.deletes() && request.spec.target.kind == TargetKind::Site;
        Ok(same.map(|it| it.state).filter(|it| it.is_final() || it.holds() && of_sites))
    }
}
