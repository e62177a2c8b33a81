//! Replaces the unready Pods of an outdated template. A StatefulSet waits for them forever, and they
//! serve nobody.

use serde_json::Value;

use super::decide::{is_superseded, time_of};
use crate::cluster::ObjectVersion;
use crate::cluster::client::impersonate::delete_as_site;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::hold::read::version_of;
use crate::kinds::{Reason, RestoreFailure, Time};
use crate::restore::archive::derived::owner_of;
use crate::restore::job::failure;
use crate::restore::serving::facts::Pod;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;

/// A member that becomes unready during the recovery, as in a failover, gets this time to recover.
const GRACE_SECONDS: i64 = 60;

pub struct Unready {
    pub key: ObjectKey,
    version: ObjectVersion,
    is_outdated: bool,
}

impl RestoreContext {
    /// Returns the unready Pods of the `written` StatefulSets, and of those that the other objects own. Those that
    /// were ready after `began` get some time to recover.
    pub async fn unready_pods(
        &self,
        written: &[&ObjectKey],
        began: Time,
    ) -> Result<Vec<Unready>, Interrupted> {
        let may_have_pods =
            written.iter().filter(|it| it.kind == "StatefulSet" || can_be_marked(&it.group));
        let namespaces = may_have_pods.filter_map(|it| it.namespace.clone()).collect();
        let settled = began.max(self.cluster.now().plus_seconds(-GRACE_SECONDS));
        let unready = |live: Value| {
            let pod = Pod::of(&live).filter(|it| it.waiting_for.is_some() && !it.is_deleting)?;
            let conditions = live["status"]["conditions"].as_array().into_iter().flatten();
            let changed =
                conditions.filter(|it| it["type"] == "Ready").map(|it| &it["lastTransitionTime"]);
            let since = changed.chain([&live["metadata"]["creationTimestamp"]]).find_map(time_of);
            if since > Some(settled) {
                return None;
            }

            let revision = pod.labels.get("controller-revision-hash")?.as_str()?.to_owned();
            let set = owner_of(&pod.key, &live).filter(|it| it.is("apps", "StatefulSet"))?;
            Some((pod.key, version_of(&live["metadata"]), set, revision))
        };
        let kind = api_kind("v1", "Pod", "pods", true);
        let pods = in_namespaces(&self.cluster.client, &kind, &namespaces, unready).await?;

        let mut all = vec![];
        for (key, version, set, revision) in pods.into_iter().flatten() {
            let live = self.read_workload(&set).await?;
            if written.contains(&&set)
                || owner_of(&set, &live).is_some_and(|it| written.contains(&&it))
            {
                all.push(Unready { key, version, is_outdated: is_superseded(&live, &revision) });
            }
        }
        Ok(all)
    }

    /// Returns a notice for each Pod.
    pub async fn replace_stuck_pods(
        &self,
        site: &str,
        written: &[&ObjectKey],
        began: Time,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut notices = vec![];
        for Unready { key, version, .. } in
            self.unready_pods(written, began).await?.into_iter().filter(|it| it.is_outdated)
        {
            let namespace = key.namespace.as_deref().unwrap_or_default();
            let (reason, what) = match delete_as_site(
                &self.cluster.client,
                namespace,
                "pods",
                &version,
                false,
            )
            .await
            {
                Ok(()) => (Reason::Restarted, "was replaced".to_owned()),
                Err(error) if error.is_conflict() => continue,
                Err(error) => (Reason::RestartNeeded, format!("must be deleted by hand ({error})")),
            };
            notices.push(failure(
                site,
                None,
                reason,
                format!("{key} {what}, because it was outdated and not ready"),
            ));
        }
        Ok(notices)
    }
}
