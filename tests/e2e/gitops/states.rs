//! Collects objects in every relevant state and checks the health that Argo CD and Flux report.

use reprieve::kinds::{Condition, ConditionStatus, ConditionType, Conditions as _, Reason};
use serde_json::{Value, json};

use super::argocd::ArgoCd;
use super::flux::Flux;

/// A health status, with Argo CD's names.
#[derive(Clone, Copy, Debug)]
pub enum Health {
    Healthy,
    /// Waiting for a person to act.
    Suspended,
    Progressing,
    Degraded,
}

impl Health {
    /// Returns Flux's equivalent. Flux has no suspended status, and such an object must not block
    /// it.
    fn flux_status(self) -> &'static str {
        match self {
            Self::Healthy | Self::Suspended => "Current",
            Self::Progressing => "InProgress",
            Self::Degraded => "Failed",
        }
    }
}

#[derive(Default)]
pub struct States(Vec<(Health, Value)>);

impl States {
    pub fn add(&mut self, health: Health, object: Value) {
        self.0.push((health, object));
    }

    /// Adds the states that are too brief to observe in a cluster or take too long to reach.
    pub fn add_synthetic(&mut self) {
        use ConditionStatus::{False, True};
        use ConditionType::{Drilled, Ready, Reconciling, Succeeded};
        use Health::{Degraded, Healthy, Progressing, Suspended};
        for (kind, type_, status, reason, health) in [
            ("Site", Ready, False, Reason::Restoring, Progressing),
            ("Site", Ready, False, Reason::Recreating, Progressing),
            ("Site", Ready, False, Reason::RestoreStopped, Suspended),
            ("App", Ready, False, Reason::AwaitingRestore, Suspended),
            ("App", Reconciling, True, Reason::ObjectsNotReady, Progressing),
            ("Restore", Reconciling, True, Reason::WaitingForReady, Progressing),
            ("Backup", Reconciling, True, Reason::HookRunning, Progressing),
            ("Backup", Drilled, False, Reason::VerifyFailed, Degraded),
            ("RestoreDrill", Drilled, False, Reason::DrillFailed, Degraded),
            ("DeletionRequest", Succeeded, True, Reason::Purged, Healthy),
        ] {
            let mut conditions: Vec<Condition> = vec![];
            let now = chrono::Utc::now().into();
            conditions.set(type_, status, reason, reason.as_str(), Some(1), now);
            self.add(
                health,
                json!({
                    "apiVersion": "reprieve.dev/v1alpha1", "kind": kind,
                    "metadata": {"name": reason.as_str().to_lowercase(), "generation": 1}, "spec": {},
                    "status": {"observedGeneration": 1, "conditions": conditions},
                }),
            );
        }
        // Add a plan of the maximum size, because Argo CD limits a Lua script to one second.
        let planned = self.0.iter().find(|(_, object)| !object["status"]["plan"].is_null());
        let (health, mut large) = planned.expect("a request with a plan").clone();
        let entity = large["status"]["plan"]["entities"][0].clone();
        large["status"]["plan"]["entities"] = json!(vec![entity; 300]);
        self.add(health, large);
    }

    pub fn expect(&self, argocd: &ArgoCd, flux: &Flux) {
        let objects: Vec<Value> = self.0.iter().map(|(_, object)| object.clone()).collect();
        let results = argocd.evaluate(&objects).into_iter().zip(flux.evaluate(&objects));
        let mut failures = vec![];
        for ((health, object), (argocd, flux)) in self.0.iter().zip(results) {
            let argocd = &argocd["health"];
            // Flux's expressions cannot read a missing status, so Flux waits.
            let flux_waits = object["status"].is_null() && flux == "Unknown";
            let is_expected = argocd["status"] == format!("{health:?}")
                && argocd["message"].as_str().is_some_and(|message| !message.is_empty())
                && (flux_waits || flux == health.flux_status());
            if !is_expected {
                let (kind, name) = (&object["kind"], &object["metadata"]["name"]);
                let conditions = &object["status"]["conditions"];
                failures.push(format!(
                    "{kind} {name}: expected {health:?}; Argo CD: {argocd}; Flux: {flux}; {conditions}"
                ));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}
