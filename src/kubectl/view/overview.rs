//! One screen: what is open, what it waits for, and what runs until when.

use std::fmt::Write as _;

use kube::ResourceExt as _;

use super::reader::Reader;
use crate::api::words::{counted, listed};
use crate::api::{
    Condition, ConditionType, Conditions as _, DeletionRequest, Restore, RestoreDrill, Site,
};

/// How many Sites that are not ready are named.
const NAMED: usize = 10;

#[derive(Debug, Default)]
pub struct Facts {
    /// Those that have not ended.
    pub requests: Vec<DeletionRequest>,
    /// Those that have not ended.
    pub restores: Vec<Restore>,
    pub drills: Vec<RestoreDrill>,
    pub sites: Vec<Site>,
}

pub fn overview(facts: &Facts, reader: &Reader) -> String {
    let mut text = sites(&facts.sites);
    if facts.requests.is_empty() {
        text += "No deletion is asked for.\n";
    }
    for request in &facts.requests {
        let status = request.status.clone().unwrap_or_default();
        let state =
            status.state.map_or_else(|| "Planning".to_owned(), |state| format!("{state:?}"));
        let entities = counted(request.spec.target.ids.len(), request.spec.target.kind);
        let _ = write!(text, "\n{}: {state}, {entities}", request.name_any());
        if request.spec.draft {
            text += ", unconfirmed draft";
        }
        if let Some(window) = &status.retention {
            let _ = write!(text, ", held until {}", reader.time(window.end_time));
        }
        if let Some(progress) = status.progress.filter(|progress| progress.purged > 0) {
            let _ = write!(text, ", {} purged", progress.purged);
        }
        let _ = writeln!(text, "\n{}", status.message.unwrap_or_default());
    }
    for restore in &facts.restores {
        text += &format!("\nrestore/{}: {}\n", restore.name_any(), progress(restore, reader));
    }
    for drill in &facts.drills {
        let Some(run) = drill.status.as_ref().and_then(|status| status.run.as_ref()) else {
            continue;
        };
        let (name, since) = (drill.name_any(), reader.time(run.start_time));
        text += &format!("\nrestoredrill/{name}: {:?}, since {since}\n", run.stage);
    }
    text
}

/// How far a Restore is, and when it is expected to end.
pub fn progress(restore: &Restore, reader: &Reader) -> String {
    let status = restore.status.clone().unwrap_or_default();
    let Some(sites) = status.sites.filter(|sites| sites.total > 0) else {
        return "looks for its backups".to_owned();
    };
    let objects = status.objects.unwrap_or_default();
    let mut text = format!(
        "{} of {} verified, {} of {} there again",
        sites.verified,
        counted(sites.total, "site"),
        objects.done,
        counted(objects.total, "object"),
    );
    if sites.failed > 0 {
        text += &format!(", {} not restored", counted(sites.failed, "site"));
    }
    match (status.estimated_completion_time, status.no_later_than_time) {
        (Some(expected), Some(latest)) => {
            text += &format!(
                "; expected {}, at the latest {}",
                reader.time(expected),
                reader.time(latest)
            );
        }
        _ if !restore.has_ended() => text += "; no reliable estimate yet",
        _ => {}
    }
    text
}

fn sites(sites: &[Site]) -> String {
    let ready = |site: &Site| -> Option<Condition> {
        site.status.as_ref()?.conditions.get(ConditionType::Ready).cloned()
    };
    let is_ready = |site: &&Site| {
        site.status.as_ref().is_some_and(|status| status.conditions.is_true(ConditionType::Ready))
    };
    let (good, bad): (Vec<&Site>, Vec<&Site>) = sites.iter().partition(is_ready);
    let why = |site: &&Site| {
        let reason = ready(site).map_or_else(|| "not seen yet".to_owned(), |c| c.reason);
        format!("{} ({reason})", site.name_any())
    };
    let mut text = format!("{}, {} ready", counted(sites.len(), "Site"), good.len());
    if !bad.is_empty() {
        let bad: Vec<String> = bad.iter().map(why).collect();
        text += &format!("; not: {}", listed(&bad, NAMED));
    }
    let unprotected = |site: &&Site| site.status.as_ref().is_none_or(|s| s.last_backup.is_none());
    match sites.iter().filter(unprotected).count() {
        0 => {}
        none => text += &format!("; {} without a verified backup", counted(none, "Site")),
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn object<K: DeserializeOwned>(kind: &str, name: &str, spec: Value, status: Value) -> K {
        let metadata = json!({"name": name});
        let api_version = "reprieve.dev/v1alpha1";
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec, "status": status});
        serde_json::from_value(object).expect("an object")
    }

    #[test]
    fn one_screen_says_what_is_open_and_until_when() {
        let time = "2026-12-21T08:00:00Z";
        let ready = |status: &str, reason: &str| json!([{"type": "Ready", "status": status, "reason": reason, "lastTransitionTime": time}]);
        let backup = json!({"name": "b", "verifiedTime": time, "objects": 1});
        let site = |name: &str, status: Value| {
            object("Site", name, json!({"id": name, "tenant": {"name": "T"}}), status)
        };
        let request = object(
            "DeletionRequest",
            "ended",
            json!({"target": {"kind": "Site", "ids": ["a", "b"]}, "reason": "r"}),
            json!({"state": "Held", "retention": {"startTime": time, "endTime": "2026-12-22T08:00:00Z"}, "message": "held until then"}),
        );
        let restore = object(
            "Restore",
            "back",
            json!({"source": {"store": "All"}}),
            json!({
                "sites": {"total": 3, "queued": 1, "restoring": 1, "verified": 1, "failed": 0},
                "objects": {"total": 60, "done": 31},
                "estimatedCompletionTime": "2026-12-21T12:05:00Z", "noLaterThanTime": "2026-12-21T12:09:00Z",
            }),
        );
        let facts = Facts {
            sites: vec![
                site("acme", json!({"conditions": ready("True", "Ready"), "lastBackup": backup})),
                site("globex", json!({"conditions": ready("False", "NamespaceLost")})),
            ],
            requests: vec![request],
            restores: vec![restore],
            drills: vec![],
        };
        let expected = "\
2 Sites, 1 ready; not: globex (NamespaceLost); 1 Site without a verified backup

ended: Held, 2 Sites, held until 22 Dec 09:00 (08:00 UTC)
held until then

restore/back: 1 of 3 sites verified, 31 of 60 objects there again; expected 13:05 (12:05 UTC), at the latest 13:09 (12:09 UTC)
";
        assert_eq!(overview(&facts, &Reader::of_test("2026-12-21T12:00:00Z", None)), expected);
    }
}
