//! Finds the objects that will be skipped or restored differently, using only the archive. Pure.

use serde_json::Value;

use super::rules::{self, Live};
use crate::cluster::objects::external::owns_external_data;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::{ObjectState, readiness};
use crate::kinds::{Reason, StatusRule};
use crate::store::RawEntry;

/// Whether this kind starts running when it is created. Such an object is skipped if it was being
/// deleted.
fn runs(key: &ObjectKey) -> bool {
    key.is("", "Pod") || key.is("batch", "Job")
}

/// Returns why an archived object is skipped, or `None` if it is restored.
pub fn why_left_out(entry: &RawEntry, site: &[StatusRule]) -> Option<(Reason, &'static str)> {
    if rules::is_restore_command(&entry.key, site) {
        return Some((
            Reason::NotRunAgain,
            "not restored, because its operator would run it again and overwrite the data",
        ));
    }
    // Without its status, a finished object would run again. A Job with a TTL would be deleted
    // immediately.
    let job = rules::is_job(&entry.key) && entry.live.is_some();
    let returns = job && !entry.object.get().contains("\"ttlSecondsAfterFinished\":");
    if entry.state == ObjectState::Finished && !returns {
        return Some((
            Reason::NotRunAgain,
            "not restored, because it had finished and would run again",
        ));
    }
    let terminating = runs(&entry.key) && was_being_deleted(entry);
    terminating.then_some((
        Reason::WasBeingDeleted,
        "not restored, because it was being deleted at backup time and would run again",
    ))
}

fn was_being_deleted(entry: &RawEntry) -> bool {
    let live = entry.live.as_ref().filter(|live| live.get().contains("\"deletionTimestamp\":"));
    live.is_some() && Live::of(entry).is_some_and(|live| live.metadata.deletion_timestamp.is_some())
}

/// Returns the notices for an object that is restored.
pub fn notices_for(entry: &RawEntry) -> Vec<(Reason, String)> {
    let key = &entry.key;
    let mut notices = vec![];
    if was_being_deleted(entry) {
        let why = "restored although it was being deleted at backup time; delete it if you do not need \
             it";
        notices.push((Reason::WasBeingDeleted, why.to_owned()));
    }
    if owns_external_data(&key.group, &key.kind) {
        let why = "manages data outside the cluster, which the backup does not contain; check that the \
             data still exists";
        notices.push((Reason::ExternalData, why.to_owned()));
    }
    if rules::may_be_forbidden(key, entry.object.get()) {
        let without = rules::without_forbidden(&mut entry.object());
        notices.extend(without.map(|why| (Reason::ChangedSince, why)));
    }
    let Some(live) = entry.live.as_ref() else { return notices };
    // A field manager owns `nodeName` only if a user set it, not if the scheduler did.
    if key.is("", "Pod") && live.get().contains("\"f:nodeName\":") {
        let why = "spec.nodeName was removed, because that node may no longer exist; the Pod is \
             scheduled again";
        notices.push((Reason::Reassigned, why.to_owned()));
    }
    if entry.state == ObjectState::NotReady && (key.group == "apps" || runs(key)) {
        let live: Value = live.read().unwrap_or_default();
        if let Some(why) = readiness(&live).waiting_for() {
            let why = format!("was not ready at backup time: {why}");
            notices.push((Reason::NotReadyBefore, why));
        }
    }
    if key.is("", "Service") && live.get().contains("\"ingress\":") {
        let balancer = Live::of(entry).map(|live| live.status["loadBalancer"]["ingress"].clone());
        let address = balancer.iter().filter_map(Value::as_array).flatten().find_map(|of| {
            of["ip"].as_str().or_else(|| of["hostname"].as_str()).map(str::to_owned)
        });
        if let Some(address) = address {
            let why = format!(
                "the load balancer had the address {address} and may get a new one; check DNS \
                 records and clients that use it"
            );
            notices.push((Reason::Reassigned, why));
        }
    }
    notices
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::json_text::JsonText;
    use crate::restore::fixtures;

    fn entry(kind: &str, group: &str, state: ObjectState, live: Value) -> RawEntry {
        let api_version = if group.is_empty() { "v1".to_owned() } else { format!("{group}/v1") };
        let metadata = json!({"name": "x", "namespace": "acme"});
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata});
        let mut live = live;
        live["apiVersion"] = json!(api_version);
        live["kind"] = json!(kind);
        RawEntry { state, live: Some(JsonText::of(&live)), ..fixtures::entry(&object) }
    }

    #[test]
    fn another_operators_restore_is_created_only_if_the_site_asks_for_it() {
        for (group, kind, status) in [
            ("pxc.percona.com", "PerconaXtraDBClusterRestore", json!({"state": "Succeeded"})),
            ("pgv2.percona.com", "PerconaPGRestore", json!({"state": "Running"})),
            ("example.com", "RestoreSession", json!(null)),
        ] {
            let entry = entry(kind, group, ObjectState::Ready, json!({"status": status}));
            assert_eq!(why_left_out(&entry, &[]).unwrap().0, Reason::NotRunAgain);
            for restore in [true, false] {
                let rule = StatusRule { group: group.into(), kind: kind.into(), restore };
                assert_eq!(why_left_out(&entry, &[rule]).is_none(), restore);
            }
        }
    }

    #[test]
    fn reports_skipped_and_changed_objects() {
        let terminating = json!({"metadata": {"deletionTimestamp": "2026-11-22T17:00:00Z"}});
        let (ready, not_ready) = (ObjectState::Ready, ObjectState::NotReady);
        let rows = [
            (entry("ConfigMap", "", ready, json!({})), None, None),
            (
                entry("ConfigMap", "", ready, terminating.clone()),
                None,
                Some((Reason::WasBeingDeleted, "deleted")),
            ),
            (entry("Job", "batch", ready, terminating), Some(Reason::WasBeingDeleted), None),
            (entry("Job", "batch", ObjectState::Finished, json!({})), None, None),
            (entry("Pod", "", ObjectState::Finished, json!({})), Some(Reason::NotRunAgain), None),
            (
                entry("Deployment", "apps", not_ready, json!({})),
                None,
                Some((Reason::NotReadyBefore, "ready")),
            ),
            (
                entry(
                    "Service",
                    "",
                    ready,
                    json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.7"}]}}}),
                ),
                None,
                Some((Reason::Reassigned, "203.0.113.7")),
            ),
        ];
        for (entry, left_out, expected) in rows {
            let why = why_left_out(&entry, &[]).map(|(reason, _)| reason);
            assert_eq!(why, left_out, "{}", entry.key);
            if left_out.is_none() {
                let notices = notices_for(&entry);
                assert_eq!(
                    notices.len(),
                    usize::from(expected.is_some()),
                    "{}: {notices:?}",
                    entry.key
                );
                for ((reason, why), (expected_reason, fact)) in notices.iter().zip(expected) {
                    assert!(*reason == expected_reason && why.contains(fact), "{notices:?}");
                }
            }
        }
    }
}
