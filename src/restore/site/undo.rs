//! Handles the deleted objects whose names are taken when an undo begins.

use std::collections::HashMap;

use serde_json::Value;

use super::attempt::{Interrupted, Seen};
use super::changes::{CHANGED_AGAIN, is_undone};
use super::context::RestoreContext;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::HELM_RELEASE;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::diff::is_edited_since_restore;
use crate::store::RawEntry;

/// A finalizer may need one of the deleted objects, so the undo goes on after this time.
const FINALIZER_SECONDS: i64 = 30;

pub const REGENERATED: &str = "was recreated with another value, which may not fit the restored data; to get the old value back, undo again with spec.revert";

/// Whether a deleted Secret is back with another value, which may be that of an older backup. An
/// edit after its restore is deliberate.
pub fn is_regenerated(entry: &RawEntry, live: &Value) -> bool {
    entry.key.is("", "Secret")
        && live["type"] != HELM_RELEASE
        && !is_edited_since_restore(live)
        && canonical_form(live.clone())["data"] != entry.object()["data"]
}

impl RestoreContext {
    pub(super) fn awaits_finalizers(&self) -> bool {
        self.cluster.now().seconds_since(self.created) < FINALIZER_SECONDS
    }

    /// Waits for the objects that are still being deleted. Returns a failure for each object that the undo cannot bring back.
    pub async fn check_taken(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        plan: &Plan,
        seen: &HashMap<ObjectKey, Seen>,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let differs = |key: &ObjectKey| !key.is_pvc() && seen.get(key).is_some_and(|it| !it.same);
        if !self.options.is_undo || !seen.keys().any(differs) {
            return Ok(vec![]);
        }
        let (mut reader, mut failures) = (self.open(job, plan).await?, vec![]);
        while let Some(entry) = reader.next().await? {
            let key = &entry.key;
            let Some(kind) = writer.kind(&entry.api_version(), key).ok().filter(|_| differs(key))
            else {
                continue;
            };
            let Some(live) = writer.read(kind, key).await? else { continue };
            if live["metadata"]["deletionTimestamp"].is_string() {
                let why = format!(
                    "is still being deleted, because of its finalizers {}",
                    live["metadata"]["finalizers"]
                );
                if self.awaits_finalizers() {
                    return Err(Interrupted::Waiting(
                        Reason::StillTerminating,
                        format!("{key} {why}"),
                    ));
                }
                failures.push(plan.notice(
                    key,
                    Reason::StillTerminating,
                    why + "; undo again when it is gone",
                ));
            } else if let Some(planned) = job.overwrites.get(key) {
                let failure = || plan.notice(key, Reason::Conflict, CHANGED_AGAIN.to_owned());
                failures.extend((!is_undone(planned, &entry, &live)).then(failure));
            } else if is_regenerated(&entry, &live) {
                failures.push(plan.notice(key, Reason::Conflict, REGENERATED.to_owned()));
            }
        }
        Ok(failures)
    }
}
