//! Recreates missing DeletionPolicies when a fleet is restored from the backup store, before the
//! Sites that refer to them. Existing policies are never changed.

use std::collections::BTreeMap;

use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::json;

use super::job::failure;
use super::site::context::RestoreContext;
use super::source::selection;
use crate::cluster::{During, Error, EventRecord, Result, describe, is_conflict};
use crate::kinds::{DeletionPolicy, Reason, RestoreFailure, names};
use crate::store::StoredPolicy;

/// Creates the missing policies. Returns notices for those that could not be created or that
/// differ.
pub async fn restore_policies(context: &RestoreContext) -> Result<Vec<RestoreFailure>> {
    let operation = "read the DeletionPolicies in the backup store";
    let stored = context.store.policies().await.map_err(|error| Error::other(operation, error))?;
    let mut notices = selection::refused(&stored.refused);
    let mut newest: BTreeMap<&str, Vec<&StoredPolicy>> = BTreeMap::new();
    for policy in &stored.good {
        newest.entry(&policy.name).or_default().push(policy);
    }
    let api: Api<DeletionPolicy> = Api::all(context.cluster.client.clone());
    for (name, mut all) in newest {
        all.sort_by_key(|policy| (policy.time, &policy.uid));
        let operation = format!("read DeletionPolicy {name}");
        match api.get_opt(name).await.during(operation)? {
            Some(live) => {
                // The store also has a copy of the live policy, so compare with a predecessor.
                let uid = live.uid();
                let before = all.iter().rfind(|policy| Some(&policy.uid) != uid.as_ref());
                if let Some(before) = before.filter(|before| before.spec != live.spec) {
                    notices.push(differs(before));
                }
            }
            None => {
                let Some(policy) = all.last() else { continue };
                notices.extend(create(context, &api, policy).await?);
            }
        }
    }
    Ok(notices)
}

async fn create(
    context: &RestoreContext,
    api: &Api<DeletionPolicy>,
    policy: &StoredPolicy,
) -> Result<Option<RestoreFailure>> {
    let object = DeletionPolicy::new(&policy.name, policy.spec.clone());
    let params =
        PostParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), ..Default::default() };
    match api.create(&params, &object).await {
        Ok(live) => {
            let message = format!("restored from the backup store, as it was at {}", policy.time);
            context
                .cluster
                .record_event(&live, &EventRecord::normal(Reason::Restored, message))
                .await;
            Ok(None)
        }
        Err(error) if is_conflict(&error) => Ok(None),
        // The guard lets only users create a `default` policy that is weaker than the built-in one.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 422) => {
            let why = format!(
                "not restored, because the operator may not create it. A user with the role \
                 reprieve-policy-admin can run `{}`. The API server's response was: {}",
                policy.create_command(),
                status.message
            );
            Ok(Some(notice(policy, why)))
        }
        Err(error) => {
            let operation = format!("create DeletionPolicy {}", policy.name);
            Err(Error::other(operation, describe(&error)))
        }
    }
}

fn differs(before: &StoredPolicy) -> RestoreFailure {
    let why = format!(
        "already exists and was not changed; the backup store has a different spec from {}: {}",
        before.time,
        json!(before.spec)
    );
    notice(before, why)
}

fn notice(policy: &StoredPolicy, message: String) -> RestoreFailure {
    let object = format!("{} DeletionPolicy {}", names::API_VERSION, policy.name);
    failure("", Some(object), Reason::PolicyNotRestored, message)
}
