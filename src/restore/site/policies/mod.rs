//! Recreates the missing DeletionPolicies of the Sites that a restore of the whole store brings back. It changes
//! no existing policy, and creates none that was deleted.

pub mod stored;

use std::collections::BTreeMap;

use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::json;

use self::stored::State;
use super::context::RestoreContext;
use crate::cluster::{During, Error, EventRecord, Result, is_conflict};
use crate::kinds::{DeletionPolicy, Reason, RestoreFailure, Site, names};
use crate::restore::job::failure;
use crate::restore::source::selection;
use crate::store::StoredPolicy;

impl RestoreContext {
    /// Compares the stored policies with the live ones. Returns notices for the unreadable ones.
    pub async fn read_policies(&self) -> Result<Vec<RestoreFailure>> {
        let operation = "read the DeletionPolicies in the backup store";
        let stored = self.store.policies().await.map_err(|error| Error::other(operation, error))?;
        let mut by_name: BTreeMap<String, Vec<StoredPolicy>> = BTreeMap::new();
        for policy in stored.good {
            by_name.entry(policy.name.clone()).or_default().push(policy);
        }

        let api = Api::<DeletionPolicy>::all(self.cluster.client.clone());
        for (name, mut all) in by_name {
            let live = api.get_opt(&name).await.during(format!("read DeletionPolicy {name}"))?;
            // The store also has a copy of the live policy.
            all.retain(|it| live.iter().all(|live| live.metadata.uid.as_ref() != Some(&it.uid)));
            let Some(last) = all.into_iter().max_by_key(|it| (it.time, it.deletion_time.is_none()))
            else {
                continue;
            };

            let state = match live {
                Some(it)
                    if it.annotations().get(names::ANNOTATION_RESTORE) == Some(&self.restore) =>
                {
                    State::Created
                }
                Some(it) if it.spec != last.spec && last.deletion_time.is_none() => State::Differs,
                Some(_) => continue,
                None => match self.create_policy(&last, true).await? {
                    State::Created => State::Missing,
                    refused => refused,
                },
            };
            self.policies.lock().await.insert(name, (last, state));
        }
        Ok(selection::refused(&stored.refused))
    }

    /// Creates the policy of a Site that is about to be restored, and the default policy, which has the settings of the fleet.
    pub(super) async fn restore_policies_of(&self, site: &Site) -> Result<()> {
        let mut all = self.policies.lock().await;
        for name in [names::DEFAULT_POLICY, site.spec.policy_ref.name.as_str()] {
            if let Some((policy, state @ State::Missing)) = all.get_mut(name)
                && policy.deletion_time.is_none()
            {
                *state = self.create_policy(policy, self.is_dry_run).await?;
            }
        }
        Ok(())
    }

    async fn create_policy(&self, policy: &StoredPolicy, dry_run: bool) -> Result<State> {
        let mut object = DeletionPolicy::new(&policy.name, policy.spec.clone());
        object.annotations_mut().insert(names::ANNOTATION_RESTORE.to_owned(), self.restore.clone());
        let params = PostParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), dry_run };

        match Api::all(self.cluster.client.clone()).create(&params, &object).await {
            Ok(_) if dry_run => {}
            Ok(live) => {
                self.cluster
                    .record_event(
                        &live,
                        &EventRecord::normal(Reason::Restored, describe(policy, &State::Created)),
                    )
                    .await
            }
            Err(error) if is_conflict(&error) => {}
            // The guard lets only users create a `default` policy that is weaker than the built-in one.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 422) => {
                return Ok(State::Refused(status.message));
            }
            Err(error) => {
                return Err(error).during(format!("create DeletionPolicy {}", policy.name));
            }
        }
        Ok(State::Created)
    }

    pub async fn policy_notices(&self) -> Vec<RestoreFailure> {
        let notice = |(policy, state): &(StoredPolicy, State)| {
            let object = format!("{} DeletionPolicy {}", names::API_VERSION, policy.name);
            let reason =
                if *state == State::Created { Reason::Restored } else { Reason::PolicyNotRestored };
            failure("", Some(object), reason, describe(policy, state))
        };
        self.policies.lock().await.values().map(notice).collect()
    }
}

fn describe(policy: &StoredPolicy, state: &State) -> String {
    let StoredPolicy { time, spec, deletion_time, .. } = policy;
    let command = policy.create_command();
    let deleted = if deletion_time.is_some() { "it was deleted, and " } else { "" };
    match (state, deletion_time) {
        (State::Created, _) => format!("is restored from the backup store, as it was at {time}"),
        (State::Differs, _) => format!(
            "already exists and was not changed; the backup store has a different spec from {time}: {}",
            json!(spec)
        ),
        (State::Refused(why), _) => format!(
            "not restored, because {deleted}the operator may not create it. A user with the role reprieve-policy-admin can run `{command}`. The API server's response was: {why}"
        ),
        (State::Missing, Some(time)) => format!(
            "not restored, because it was deleted at {time}. If a Site still names it, run `{command}`"
        ),
        (State::Missing, None) => format!(
            "not restored, because no lost Site names it. If you still need it, run `{command}`"
        ),
    }
}
