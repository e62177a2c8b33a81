//! Deletes an object that the undone events have added, and waits until it is gone.

use serde_json::Value;

use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use crate::cluster::Result;
use crate::cluster::client::impersonate::{Deletion, delete_in_site};
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::hold::read::version_of;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::action::decide::is_deleting;
use crate::restore::job::{Job, failure};

impl RestoreContext {
    /// The admission policies exempt the operator from both of these.
    pub async fn ban_on_removals(
        &self,
        job: &Job,
    ) -> Result<Option<(Reason, String)>, Interrupted> {
        if self.live(job).await?.as_ref().is_none_or(shows_hold) {
            return Ok(Some((Reason::LegalHold, "the Site is under a legal hold".to_owned())));
        }

        let why =
            "deletions are frozen. Run `kubectl reprieve unfreeze --reason TEXT`, and undo again";
        Ok(is_frozen(&self.cluster.client).await?.then(|| (Reason::Frozen, why.to_owned())))
    }

    /// Deletes it as the Site's ServiceAccount, unless it has changed since it was read.
    pub async fn delete_added(&self, key: &ObjectKey, live: &Value, dry_run: bool) -> Result<()> {
        let Some(kind) = self.cluster.kind_of(key).await? else { return Ok(()) };

        let deletion = Deletion {
            namespace: key.namespace.as_deref().unwrap_or_default(),
            collection: &kind.path(key.namespace.as_deref()),
            object: &version_of(&live["metadata"]),
            // A workload stays until its Pods are gone, so that the undo can wait for that.
            propagation: if key.group == "apps" { "Foreground" } else { "Background" },
            dry_run,
        };
        delete_in_site(&self.cluster.client, deletion).await
    }

    /// Waits until the removed objects are gone. Returns a failure for each that is not.
    pub(super) async fn check_removed(
        &self,
        site: &str,
        created: &Created,
        wait_expired: bool,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut failures = vec![];
        for key in &created.removed {
            let Some((_, live)) = self.cluster.read_object(key).await? else { continue };
            let (reason, why) = match is_deleting(&live) {
                true => (Reason::WaitingForReady, format!("{key} is still being deleted")),
                false => (
                    Reason::Conflict,
                    format!("{key} was added again; stop whatever applies it, and undo that entry"),
                ),
            };
            if is_deleting(&live) && !wait_expired {
                return Err(Interrupted::Waiting(reason, why));
            }
            failures.push(failure(site, None, reason, why));
        }
        Ok(failures)
    }
}
