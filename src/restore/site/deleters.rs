//! Finds the GitOps objects whose finalizers would delete restored objects again.

use kube::api::{Api, DynamicObject, ListParams};

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::is_not_found;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::how_to_stop_pruning;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::Plan;
use crate::restore::job::failure;

impl RestoreContext {
    /// Such a finalizer repeats all its deletions after any error, and the guard refuses that of a namespace.
    pub async fn deleters(&self, plan: &Plan) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut all = vec![];
        for deployer in plan.index.deployers.iter().filter(|_| plan.surviving_namespaces.is_some())
        {
            let Some(kind) = self.cluster.kind_of(deployer).await? else { continue };
            let client = self.cluster.bulk.clone();
            let api: Api<DynamicObject> = match &deployer.namespace {
                Some(namespace) => Api::namespaced_with(client, namespace, &kind.resource),
                None => Api::all_with(client, &kind.resource),
            };
            let named = ListParams::default().fields(&format!("metadata.name={}", deployer.name));
            let found = match api.list_metadata(&named).await {
                Err(error) if is_not_found(&error) => continue,
                found => found?,
            };

            for live in found.into_iter().filter(|it| it.metadata.deletion_timestamp.is_some()) {
                let key = ObjectKey { namespace: live.metadata.namespace, ..deployer.clone() };
                let why = format!(
                    "{key} is being deleted, and its finalizer deletes the restored objects again. Repeat this \
                     recovery when it is gone. To stop the finalizer, run"
                );
                let command = Some(how_to_stop_pruning(&key));
                all.push(
                    failure(&plan.name, None, Reason::StillTerminating, why).with_command(command),
                );
            }
        }
        Ok(all)
    }
}
