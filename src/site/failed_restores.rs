//! Finds the last failed Restore of a Site that has lost a namespace. All Sites share one cached
//! list of Restores.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};
use tokio::sync::Mutex;

use super::facts::FailedRestore;
use crate::cluster::{Context, Result, list_where};
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Reason, Restore, RestoreFailure, Site, Time,
};

/// Maximum age of the cached list.
const LIST_MAX_AGE: Duration = Duration::from_secs(5);

/// The time of the list, and the Restores in it.
type Listed = (Instant, Arc<Vec<Outcome>>);

#[derive(Clone, Debug, Default)]
pub struct FailedRestores(Arc<Mutex<Option<Listed>>>);

#[derive(Clone, Debug)]
struct Outcome {
    restore: String,
    /// `None` while the Restore is running.
    ended: Option<Time>,
    failures: Vec<RestoreFailure>,
}

impl Outcome {
    /// Returns `None` for a drill or a dry run, which do not affect live Sites.
    fn of(restore: &Restore) -> Option<Self> {
        let status = restore.status.as_ref();
        (restore.spec.source.drill.is_none() && !restore.spec.dry_run).then(|| Self {
            restore: restore.name_any(),
            ended: status.and_then(|status| status.completion_time),
            failures: status.map(|status| status.failures.clone()).unwrap_or_default(),
        })
    }
}

impl FailedRestores {
    /// Returns the Site's last failed Restore, and whether any Restore is running.
    pub async fn last(&self, ctx: &Context, site: &Site) -> Result<(Option<FailedRestore>, bool)> {
        let mut listed = self.0.lock().await;
        let all = match &*listed {
            Some((at, all)) if at.elapsed() < LIST_MAX_AGE => all.clone(),
            _ => {
                let api: Api<DeserializeGuard<Restore>> = Api::all(ctx.client.clone());
                let all = list_where(&api, "list Restores", |_| true).await?;
                let all = all.iter().filter_map(|restore| Outcome::of(restore.0.as_ref().ok()?));
                let all = Arc::new(all.collect::<Vec<_>>());
                *listed = Some((Instant::now(), all.clone()));
                all
            }
        };
        drop(listed);
        Ok((last_failed(site, &all), all.iter().any(|outcome| outcome.ended.is_none())))
    }
}

/// Returns the last Restore that failed for this Site since the loss, unless a later one succeeded.
fn last_failed(site: &Site, all: &[Outcome]) -> Option<FailedRestore> {
    let status = site.status.as_ref()?;
    let ready = status.conditions.get(ConditionType::Ready)?;
    let since = (ready.status == ConditionStatus::False).then_some(ready.last_transition_time)?;
    let restored = status.last_restore.as_ref().map(|last| last.verified_time);
    // The restore controller writes `id <ID>` as the object of a failure that concerns an ID.
    let (name, id) = (site.name_any(), format!("id {}", site.spec.id));
    let matches_site = |failure: &&RestoreFailure| {
        // `SiteLives` does not explain why the lost namespace was not restored.
        failure.reason != Reason::SiteLives.as_str()
            && (failure.site == name || failure.object.as_ref() == Some(&id))
    };
    let failed = all.iter().filter_map(|outcome| {
        let ended = outcome.ended.filter(|at| *at >= since && restored.is_none_or(|r| r < *at))?;
        Some((ended, outcome, outcome.failures.iter().find(matches_site)?))
    });
    let (_, outcome, failure) = failed.max_by_key(|(ended, ..)| *ended)?;
    let RestoreFailure { object, message, .. } = failure.clone();
    Some(FailedRestore { name: outcome.restore.clone(), object, why: message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn time(second: u8) -> Value {
        json!(format!("2026-12-01T00:00:{second:02}Z"))
    }

    fn restore(name: &str, ended: Option<u8>, failure: Value) -> Outcome {
        let restore = json!({
            "metadata": {"name": name}, "spec": {"source": {"store": "All"}},
            "status": {"completionTime": ended.map(time), "failures": [failure]},
        });
        Outcome::of(&serde_json::from_value(restore).unwrap()).unwrap()
    }

    #[test]
    fn finds_the_last_failure_since_the_loss() {
        let failure = |site: &str, reason: &str, message: &str| json!({"site": site, "reason": reason, "message": message});
        let mut by_id = failure("", "UnknownId", "no backup");
        by_id["object"] = json!("id site-1");
        let all = [
            restore("before", Some(3), failure("acme", "Conflict", "old")),
            restore("first", Some(11), failure("acme", "Conflict", "in the way")),
            restore("second", Some(12), by_id),
            restore("whole", Some(13), failure("acme", "SiteLives", "the Site exists")),
            restore("other", Some(14), failure("bolt", "Conflict", "another site")),
            restore("running", None, failure("acme", "Conflict", "not yet")),
        ];
        let site = |ready: &str, restored: Option<u8>| -> Site {
            let last = restored.map(|at| json!({"restoreRef": {"name": "r"}, "restoreUid": "u", "objects": 1, "verifiedTime": time(at)}));
            let ready = json!({"type": "Ready", "status": ready, "lastTransitionTime": time(10), "reason": "NamespaceLost"});
            serde_json::from_value(json!({
                "metadata": {"name": "acme"}, "spec": {"id": "site-1", "tenant": {"name": "Acme"}},
                "status": {"conditions": [ready], "lastRestore": last},
            }))
            .unwrap()
        };
        let last_of = |site: Site, all: &[Outcome]| {
            last_failed(&site, all).map(|failed| (failed.name, failed.object, failed.why))
        };
        let lost = || site("False", None);
        let id = Some("id site-1".to_owned());
        assert_eq!(last_of(lost(), &all), Some(("second".into(), id, "no backup".into())));
        assert_eq!(last_of(lost(), &all[..2]), Some(("first".into(), None, "in the way".into())));
        assert_eq!(last_of(lost(), &all[..1]), None, "the failure predates the loss");
        assert_eq!(last_of(site("False", Some(12)), &all), None, "a later Restore succeeded");
        assert_eq!(last_of(site("True", None), &all), None, "the Site has lost nothing");
    }
}
