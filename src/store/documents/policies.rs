//! The latest version of each DeletionPolicy, so that policies can be recovered from the store
//! alone. Each UID has a separate file, so a new cluster never overwrites the policy of a lost one.

use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::format::shell_word;
use crate::kinds::{DeletionPolicySpec, Time, names};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/policy/v1";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredPolicy {
    pub format: String,
    pub name: String,
    pub uid: String,
    /// When this spec was first recorded, on the operator's clock.
    pub time: Time,
    pub spec: DeletionPolicySpec,
    /// The ID of the cluster that has it. Unset by releases up to 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// When that cluster's operator found it deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_time: Option<Time>,
}

impl StoredPolicy {
    /// Returns the shell command by which a user creates this policy again.
    pub fn create_command(&self) -> String {
        let object = serde_json::json!({
            "apiVersion": names::API_VERSION, "kind": "DeletionPolicy",
            "metadata": { "name": self.name }, "spec": self.spec,
        });
        format!("echo {} | kubectl create -f -", shell_word(&object.to_string()))
    }
}

impl Store {
    /// Records a policy unless the stored one is identical.
    pub async fn record_policy(&self, policy: &StoredPolicy) -> Result<(), StoreError> {
        let location = layout::policy(&policy.name, &policy.uid);
        match self.document::<StoredPolicy>(&location).await {
            Ok(Some(old)) if old.spec == policy.spec => {
                let new = StoredPolicy { time: old.time, ..policy.clone() };
                if new == old { Ok(()) } else { self.overwrite_document(&location, &new).await }
            }
            Err(error) if error.is_transient() => Err(error),
            // Replace a different, missing or invalid document with the current policy.
            Ok(_) | Err(_) => self.overwrite_document(&location, policy).await,
        }
    }

    /// Returns the newest version of the policy with this name.
    pub async fn last_policy(&self, name: &str) -> Result<Option<StoredPolicy>, StoreError> {
        let all = self.policies().await?.good.into_iter();
        Ok(all.filter(|it| it.name == name).max_by_key(|it| (it.time, it.deletion_time.is_none())))
    }

    pub async fn policies(&self) -> Result<Documents<StoredPolicy>, StoreError> {
        self.documents(layout::POLICIES).await
    }
}
