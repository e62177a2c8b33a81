//! The output of `status`: Site health, and the deletions, restores and drills in progress.

use std::collections::HashMap;
use std::fmt::Write as _;

use kube::ResourceExt as _;

use super::attention::{self, Item};
use super::bin::{self, Kept};
use super::finding::Finding;
use super::reader::Reader;
use crate::guard::Mode;
use crate::kinds::format::{counted, listed};
use crate::kinds::{
    App, Backup, Condition, ConditionType, Conditions as _, DeletionPolicy, DeletionRequest,
    FleetHealth, Notifier, RequestState, Restore, RestoreDrill, Site,
};

/// The maximum number of unready Sites to list.
const MAX_LISTED: usize = 10;

#[derive(Debug, Default)]
pub struct Facts {
    /// The open requests.
    pub requests: Vec<DeletionRequest>,
    /// The unfinished Restores.
    pub restores: Vec<Restore>,
    pub drills: Vec<RestoreDrill>,
    pub sites: Vec<Site>,
    pub bin: Vec<Kept>,
    pub apps: Vec<App>,
    pub policies: Vec<DeletionPolicy>,
    pub notifiers: Vec<Notifier>,
    /// The Backups that are not verified.
    pub backups: Vec<Backup>,
    /// What the operator reports about itself.
    pub failures: Vec<Finding>,
    pub guard_mode: Option<Mode>,
    pub health: Option<FleetHealth>,
}

impl Facts {
    /// Open requests and Restores have their own sections. A later backup settles one that has failed.
    pub fn attention(&self) -> Vec<Item> {
        let last_backup =
            |site: &Site| Some(site.status.as_ref()?.last_backup.as_ref()?.verified_time);
        let sites: HashMap<_, _> =
            self.sites.iter().map(|it| (it.name_any(), last_backup(it))).collect();
        let is_open =
            |backup: &&Backup| match backup.status.as_ref().and_then(|it| it.completion_time) {
                Some(ended) => {
                    backup.damage().is_some()
                        || sites
                            .get(&backup.spec.site_ref.name)
                            .is_some_and(|last| *last < Some(ended))
                }
                None => backup
                    .status
                    .iter()
                    .any(|it| it.conditions.get(ConditionType::Reconciled).is_some()),
            };

        [
            attention::items(&self.sites),
            attention::items(&self.apps),
            attention::items(&self.policies),
            attention::items(&self.drills),
            attention::items(&self.notifiers),
            attention::items(self.backups.iter().filter(is_open)),
        ]
        .concat()
    }
}

pub fn overview(facts: &Facts, reader: &Reader) -> String {
    let mut text = sites(&facts.sites) + &bin::summary(&facts.bin, reader);
    text += match facts.guard_mode {
        Some(Mode::Enforce) => "Guard mode: Enforce.\n",
        Some(Mode::Warn) => "Guard mode: Warn. The namespaces of Sites can be deleted.\n",
        None => "",
    };
    for Finding { summary, remedy, .. } in &facts.failures {
        text += &format!("! {summary}\n  {}\n", remedy.as_deref().unwrap_or_default());
    }
    text += &attention::describe(&attention::beside(facts.health.as_ref(), facts.attention()));
    if facts.requests.is_empty() {
        text += "No open deletion requests.\n";
    }
    for request in &facts.requests {
        let status = request.status.clone().unwrap_or_default();
        let state =
            status.state.map_or_else(|| "Planning".to_owned(), |state| format!("{state:?}"));
        let entities = counted(request.spec.target.ids.len(), request.spec.target.kind);
        let _ = write!(text, "\n{}: {state}, {entities}", request.name_any());
        if !request.spec.deletes() {
            let _ = write!(text, " ({:?})", request.spec.action());
        }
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
        // The status message omits commands, to fit a column of `kubectl get`.
        let verb = match status.state {
            Some(RequestState::AwaitingApproval) if !request.spec.draft => "approve",
            Some(state) if state.holds() && !request.spec.cancel => "cancel",
            _ => continue,
        };
        let _ = writeln!(text, "To {verb}: kubectl reprieve {verb} {}", request.name_any());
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

/// Describes the progress and estimated completion time of a Restore.
pub fn progress(restore: &Restore, reader: &Reader) -> String {
    let status = restore.status.clone().unwrap_or_default();
    if let Some(plan) = &status.rollback {
        let latest = status.conditions.get(ConditionType::Reconciling);
        let detail = latest.map(|it| format!(": {}", it.message)).unwrap_or_default();
        return format!("rollback of Site {} ({:?}){detail}", plan.site, plan.stage);
    }
    let Some(sites) = status.sites.filter(|sites| sites.total > 0) else {
        let waiting =
            status.conditions.get(ConditionType::Reconciling).map(|it| format!(": {}", it.message));
        let source =
            if restore.spec.source.recycle_bin.is_some() { "deletions" } else { "backups" };
        return format!("looking up {source}{}", waiting.unwrap_or_default());
    };
    let objects = status.objects.unwrap_or_default();
    let mut text = format!("{} of {} verified", sites.verified, counted(sites.total, "Site"));
    if restore.spec.rollback.is_none() {
        text += &format!(", {} of {} restored", objects.done, counted(objects.total, "object"));
    }
    if sites.failed > 0 {
        text += &format!(", {} failed", counted(sites.failed, "Site"));
    }
    match (status.estimated_completion_time, status.no_later_than_time) {
        (Some(expected), Some(latest)) => {
            text += &format!(
                "; estimated completion {}, at the latest {}",
                reader.time(expected),
                reader.time(latest)
            );
        }
        _ if !restore.has_ended() => text += "; no estimate yet",
        _ => {}
    }
    if let Some(why) =
        status.waiting_for.as_ref().filter(|_| restore.spec.source.recycle_bin.is_some())
    {
        text += &format!("; {why}");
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
        let reason = ready(site).map_or_else(|| "no status yet".to_owned(), |c| c.reason);
        format!("{} ({reason})", site.name_any())
    };
    let mut text = format!("{}, {} ready", counted(sites.len(), "Site"), good.len());
    if !bad.is_empty() {
        let bad: Vec<String> = bad.iter().map(why).collect();
        text += &format!("; not ready: {}", listed(&bad, MAX_LISTED));
    }
    let unprotected = |site: &&Site| site.status.as_ref().is_none_or(|s| s.last_backup.is_none());
    match sites.iter().filter(unprotected).count() {
        0 => {}
        count => text += &format!("; {} without a verified backup", counted(count, "Site")),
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
    fn shows_unready_sites_open_requests_and_restores() {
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
            json!({"state": "Held", "retention": {"startTime": time, "endTime": "2026-12-22T08:00:00Z"}, "message": "message from the operator"}),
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
            ..Facts::default()
        };
        let text = overview(&facts, &Reader::for_test("2026-12-21T12:00:00Z", None));
        let sections: Vec<&str> = text.split("\n\n").collect();
        let expected: [&[&str]; 3] = [
            &["2 Sites", "1 ready", "globex (NamespaceLost)", "1 Site "],
            &[
                "ended: Held, 2 Sites",
                "22 Dec 09:00 (08:00 UTC)",
                "message from the operator",
                "kubectl reprieve cancel ended",
            ],
            &["restore/back", "1 of 3", "31 of 60", "13:05 (12:05 UTC)", "13:09 (12:09 UTC)"],
        ];
        assert_eq!(sections.len(), expected.len(), "{text}");
        for (section, facts) in sections.iter().zip(expected) {
            assert!(facts.iter().all(|fact| section.contains(fact)), "{facts:?}: {section}");
        }
        assert!(!text.contains("acme"), "{text}");
    }
}
