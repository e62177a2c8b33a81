//! Checks I6 for volumes: the audit log shows when the operator released a retained volume.

use chrono::{DateTime, Utc};
use reprieve::sandbox::AuditRecord;
use serde_json::Value;

use super::{Log, OPERATOR, before, elements, histories, text, time};

const RETAINED_LABEL: &str = "reprieve.dev/kept";

/// Whether a PersistentVolume has the `reprieve.dev/kept` label and the `Retain` reclaim policy.
fn is_retained(volume: &Value) -> bool {
    volume["metadata"]["labels"][RETAINED_LABEL].is_string()
        && volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

/// Checks every write that released a retained volume. Either the entity was not purged, or the
/// announced release time has passed and the request has no Backup left.
pub fn check(log: &Log<'_>) -> Vec<String> {
    let volumes = histories(log.records, "persistentvolumes", "/metadata/uid");
    let mut violations = vec![];
    for record in log.records.iter().filter(|r| r.resource == "persistentvolumes") {
        let uid = text(&record.response["metadata"]["uid"]);
        let previous = volumes.get(uid).and_then(|history| before(history, record.time));
        let Some(previous) = previous.filter(|previous| is_retained(previous)) else { continue };
        if !record.is_write() || !record.is_carried_out() || is_retained(&record.response) {
            continue;
        }
        let name = text(&previous["metadata"]["name"]);
        if record.user.name != OPERATOR {
            violations
                .push(format!("I6: {} released the retained volume {name}", record.user.name));
            continue;
        }
        let former = text(&previous["metadata"]["annotations"]["reprieve.dev/former"]);
        let former: Value = serde_json::from_str(former).unwrap_or_default();
        if elements(&former["requests"]).count() == 0 {
            violations.push(format!(
                "I6: retained volume {name} was released, but its record names no request"
            ));
        }
        let site = text(&previous["metadata"]["labels"][RETAINED_LABEL]);
        for request in elements(&former["requests"]).map(text) {
            if let Some(window) = request.strip_prefix("bin") {
                let is_early = is_early(
                    log,
                    record,
                    previous,
                    &former,
                    window.trim_start_matches('-').parse().unwrap_or(604_800),
                );
                violations.extend(
                    is_early.then(|| format!("I6: volume {name} has left the recycle bin early")),
                );
                continue;
            }
            let problem = release_violation(
                log,
                record,
                request,
                &previous["spec"]["claimRef"],
                site,
                &former,
            );
            violations.extend(
                problem.map(|problem| format!("I6: retained volume {name} was released {problem}")),
            );
        }
    }
    violations
}

/// Whether a volume without a PVC was released within its window or without an announcement, and nobody had asked for that.
fn is_early(
    log: &Log<'_>,
    record: &AuditRecord,
    volume: &Value,
    former: &Value,
    seconds: i64,
) -> bool {
    let order = format!("empty.reprieve.dev/{}", text(&volume["metadata"]["uid"]));
    let earlier = || log.records.iter().filter(|it| it.time <= record.time).map(|it| &it.response);
    let is_erased = earlier().any(|it| {
        it["spec"]["action"] == "Erase"
            && elements(&it["spec"]["target"]["ids"]).any(|id| *id == former["siteId"])
    });
    let (status, now) = (&record.response["status"], record.time + log.ahead);
    let has_ended = time(&status["lastPhaseTransitionTime"])
        .is_some_and(|it| (now - it).num_seconds() >= seconds);
    let is_due =
        time(&former["releaseTime"]).is_some_and(|it| it <= now) && (has_ended || is_erased);
    status["phase"] != "Bound"
        && !is_due
        && !earlier().any(|it| it["metadata"]["annotations"][&order].is_string())
}

/// Returns why this request should have prevented the release, if it should have.
fn release_violation(
    log: &Log<'_>,
    record: &AuditRecord,
    uid: &str,
    claim: &Value,
    site: &str,
    former: &Value,
) -> Option<String> {
    let at = record.time;
    let Some(request) = log.requests.get(uid).and_then(|history| before(history, at)) else {
        return Some(format!("although its request {uid} is not in the audit log"));
    };
    let status = &request["status"];
    let belongs_to_site = |entity: &&Value| {
        let inside = text(&entity["site"]["name"]);
        text(&entity["name"]) == site && inside.is_empty() || inside == site
    };
    let mut entities: Vec<_> =
        elements(&status["plan"]["entities"]).filter(belongs_to_site).collect();
    // If the request has several Apps of one Site, consider only the App that had this PVC.
    let claim = format!("{}/{}", text(&claim["namespace"]), text(&claim["name"]));
    let has_claim =
        |entity: &&Value| elements(&entity["disks"]).any(|disk| disk["claim"] == *claim);
    if entities.iter().any(has_claim) {
        entities.retain(has_claim);
    }
    let purged = entities.iter().any(|entity| entity["phase"] == "Purged");
    if !purged {
        let is_ending = elements(&status["conditions"])
            .any(|c| c["type"] == "Succeeded" && c["status"] == "False");
        return (!is_ending).then(|| format!("while its request was {}", status["state"]));
    }
    match time(&former["releaseTime"]) {
        Some(announced) if announced <= at + log.ahead => {}
        announced => {
            return Some(format!("at {at}, but the announced release time was {announced:?}"));
        }
    }
    let remaining = log.backups.iter().find(|(name, history)| {
        let is_for_request =
            |live: &Value| text(&live["metadata"]["labels"]["reprieve.dev/request-uid"]) == uid;
        before(history, at).is_some_and(is_for_request) && !is_deleted(log.records, name, at)
    });
    remaining.map(|(name, _)| format!("before its Backup {name} expired"))
}

fn is_deleted(records: &[AuditRecord], backup: &str, at: DateTime<Utc>) -> bool {
    records.iter().any(|r| {
        r.is_delete()
            && r.is_carried_out()
            && r.resource == "backups"
            && r.name == backup
            && r.time < at
    })
}
