//! Checks that controllers have recreated the objects that the restore left to them.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;

use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use super::leftovers;
use super::read_back::{Read, read_back};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::derived::{
    Expectation, Rooted, Shortfall, owner_of, root_of, shortfalls,
};
use crate::restore::archive::index::notice;
use crate::restore::archive::plan::{Plan, matches};
use crate::restore::job::Job;
use crate::restore::objects::ObjectWriter;

/// How long to wait for controllers after the last object was created.
pub const GRACE: Duration = Duration::from_secs(30);
/// The maximum number of objects that one notice names.
const MAX_NAMED: usize = 50;

/// Restores the derived objects that were not recreated, or else adds a notice for them. Returns failures for Pods that
/// were serving, if their custom controller has created none.
pub async fn check(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &mut Plan,
    created: &Created,
) -> Result<Vec<RestoreFailure>, Interrupted> {
    let archived = expected(plan, created);
    let live = read_live(writer, plan, &archived).await?;
    let found = shortfalls(&archived, &plan.index.derived, &live);
    let is_due = |it: &&Shortfall| {
        it.expectation == Expectation::Serving
            || it.expectation == Expectation::Expected && !it.has_some
    };
    if let Some(due) =
        found.iter().find(is_due).filter(|_| created.at.is_some_and(|at| at.elapsed() < GRACE))
    {
        let why = format!("{}: its controller has not recreated it yet", due.missing[0]);
        return Err(Interrupted::Waiting(Reason::WaitingForReady, why));
    }
    // After a restart, it is not known which owners this restore has created.
    let is_restorable = |key: &&ObjectKey| {
        created.at.is_some()
            && plan.index.derived[*key].is_restorable
            && !context.selection.exclude.iter().any(|selector| matches(selector, key))
    };
    let wanted = found.iter().flat_map(|it| &it.missing).filter(is_restorable).collect();
    let running = archived.iter().filter(|(key, root)| {
        key.is("apps", "ControllerRevision")
            && root.as_ref().is_some_and(|it| it.group == "apps")
            && live.contains_key(key)
    });
    let running = running.map(|(key, _)| key).collect();
    let restored =
        Box::pin(leftovers::restore(context, writer, job, plan, &wanted, &running)).await?;
    let mut failures = vec![];
    for Shortfall { root, missing, expectation, has_some } in found {
        let (restored, missing): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|key| restored.contains(key));
        let names = |keys: &[ObjectKey]| {
            listed(&keys.iter().map(|key| key.name.clone()).collect::<Vec<_>>(), MAX_NAMED)
        };
        let owner = root.as_ref().map(|root| format!(" of {root}")).unwrap_or_default();
        // The rollout history of a built-in workload is never recreated, so that is no news.
        if let Some(first) = restored
            .first()
            .filter(|_| root.as_ref().is_none_or(|root| !matches!(&*root.group, "apps" | "batch")))
        {
            let message = format!(
                "restored from the backup, because no controller recreated them: {} {}{owner}",
                first.kind,
                names(&restored)
            );
            plan.notices.push(notice(
                &plan.name,
                first,
                &plan.index.derived[first].api_version,
                Reason::Restored,
                message,
            ));
        }
        if missing.is_empty() {
            continue;
        }
        let cause = match expectation {
            Expectation::History => {
                "past runs, Pods and objects without their owner are not restored"
            }
            _ => "check that the controller is running",
        };
        let message =
            format!("not recreated: {} {}{owner}; {cause}", missing[0].kind, names(&missing));
        let api_version = &plan.index.derived[&missing[0]].api_version;
        let entry = notice(&plan.name, &missing[0], api_version, Reason::NotRecreated, message);
        // Built-in workloads are checked by their readiness instead.
        let is_custom =
            root.is_some_and(|root| root.group != "apps" && root.kind != "ReplicationController");
        match expectation == Expectation::Serving && !has_some && is_custom {
            true => failures.push(entry),
            false => plan.notices.push(entry),
        }
    }
    Ok(failures)
}

/// Whether a notice of [`check`] reports an object that it has restored.
pub fn is_about_write(notice: &RestoreFailure) -> bool {
    notice.reason == Reason::Restored.as_str()
}

/// Returns the derived objects whose owner this restore created. An owner that already existed may
/// have changed since, and one that was skipped is reported separately.
fn expected(plan: &Plan, created: &Created) -> Rooted {
    let index = &plan.index;
    let rooted = index.derived.iter().map(|(key, derived)| {
        let owner_of = |key: &ObjectKey| index.derived.get(key)?.owner.clone();
        (
            key.clone(),
            root_of(derived.owner.as_ref(), |key| index.items.contains_key(key), owner_of),
        )
    });
    let is_expected = |(key, root): &(ObjectKey, Option<ObjectKey>)| {
        let namespace =
            ObjectKey::new("", "Namespace", None, key.namespace.as_deref().unwrap_or_default());
        let root =
            root.as_ref().filter(|root| index.items.contains_key(*root)).unwrap_or(&namespace);
        plan.item(root).is_some() && created.is_new(root)
    };
    rooted.filter(is_expected).collect()
}

async fn read_live(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    archived: &Rooted,
) -> Result<Rooted, Interrupted> {
    let (mut reads, mut lists) = (vec![], HashMap::new());
    for (key, root) in archived {
        let derived = &plan.index.derived[key];
        let Ok(kind) = writer.kind(&derived.api_version, key) else { continue };
        match (root, &key.namespace) {
            (Some(_), Some(namespace)) => {
                let (_, objects, largest) =
                    lists.entry((namespace, &key.group, &key.kind)).or_insert((kind, 0, 0));
                (*objects, *largest) = (*objects + 1, derived.size.max(*largest));
            }
            _ => reads.push(Read::One { kind, key: key.clone() }),
        }
    }
    reads.extend(lists.into_iter().map(|((namespace, ..), (kind, objects, largest))| Read::Kind {
        kind,
        namespace: namespace.clone(),
        objects,
        largest,
    }));
    let mut owners = HashMap::new();
    let mut take = |key: ObjectKey, live: Value| {
        let owner = owner_of(&key, &live);
        owners.insert(key, owner);
    };
    read_back(writer, reads, &mut take).await?;
    let is_restored = |key: &ObjectKey| plan.index.items.contains_key(key);
    let rooted = owners.iter().filter(|(key, _)| !is_restored(key)).map(|(key, owner)| {
        (key.clone(), root_of(owner.as_ref(), is_restored, |key| owners.get(key)?.clone()))
    });
    Ok(rooted.collect())
}
