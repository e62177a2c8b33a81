//! Waits for the Pods that other operators run for restored custom resources. The status of such a resource is no
//! evidence, because the restore has written it.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::attempt::{Created, Interrupted};
use super::read_back::{Read, read_back};
use super::recreated::GRACE;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::readiness;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::Plan;
use crate::restore::archive::derived::{ancestors, owner_of};
use crate::restore::objects::ObjectWriter;

/// Sizes the pages of the lists.
const OBJECT_BYTES: usize = 16 << 10;

/// Waits until each created resource has as many ready Pods as it had in service. Returns failures for the others once
/// the wait has expired.
pub async fn check(
    writer: &ObjectWriter<'_>,
    plan: &mut Plan,
    created: &Created,
    wait_expired: bool,
) -> Result<Vec<RestoreFailure>, Interrupted> {
    let wanted: Vec<_> = plan
        .index
        .serving
        .iter()
        .filter(|(key, _)| plan.item(key).is_some() && created.is_new(key))
        .collect();
    let mut reads = vec![];
    for namespace in
        wanted.iter().filter_map(|(key, _)| key.namespace.as_ref()).collect::<BTreeSet<_>>()
    {
        let kinds = [("v1", "Pod"), ("apps/v1", "ReplicaSet"), ("apps/v1", "StatefulSet")];
        let kinds =
            kinds.into_iter().filter_map(|(version, kind)| writer.kinds.find(version, kind));
        reads.extend(kinds.map(|kind| Read::Kind {
            kind,
            namespace: namespace.clone(),
            objects: 100,
            largest: OBJECT_BYTES,
        }));
    }
    let (mut owners, mut pods) = (HashMap::new(), vec![]);
    let mut take = |key: ObjectKey, live: Value| {
        if key.is("", "Pod")
            && live["spec"]["restartPolicy"] == "Always"
            && live["metadata"]["deletionTimestamp"].is_null()
        {
            pods.push((key.clone(), readiness(&live).waiting_for().map(str::to_owned)));
        }
        owners.insert(key.clone(), owner_of(&key, &live));
    };
    read_back(writer, reads, &mut take).await?;
    let owner =
        |key: &ObjectKey| owners.get(key).cloned().unwrap_or_else(|| plan.index.owner_of(key));
    let mut failures = vec![];
    let mut notices = vec![];
    for (key, serving) in wanted {
        let below: Vec<_> =
            pods.iter().filter(|(pod, _)| ancestors(pod, &owner).any(|it| it == *key)).collect();
        let ready = below.iter().filter(|(_, why)| why.is_none()).count();
        if ready >= serving.pods {
            continue;
        }
        let cause = below.iter().find_map(|(pod, why)| Some(format!("{pod}: {}", why.as_ref()?)));
        let cause = cause.as_deref().unwrap_or("check that its operator is running");
        let why = format!("{ready} of {} Pods are ready; {cause}", serving.pods);
        let is_absent = below.is_empty()
            && !serving.was_paused
            && created.at.is_none_or(|at| at.elapsed() >= GRACE);
        if !wait_expired && !is_absent {
            return Err(Interrupted::Waiting(Reason::WaitingForReady, format!("{key}: {why}")));
        }
        if is_absent && serving.is_assumed {
            let why = "has PVCs, but no Pod; if it should run any, see the log of its operator";
            notices.push(plan.notice(key, Reason::NotRecreated, why.to_owned()));
            continue;
        }
        failures.push(plan.notice(
            key,
            Reason::WaitingForReady,
            format!("restored, but not ready: {why}"),
        ));
    }
    plan.notices.extend(notices);
    Ok(failures)
}
