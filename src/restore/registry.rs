//! Keeps the in-memory state of running Restores between reconciles.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, ObjectRef};
use kube::{Resource, ResourceExt};
use tokio::sync::Mutex;

use super::consent::Remembered;
use super::job::{SitePhase, SiteReport};
use super::metrics::{AtStage, RestoreMetrics, State};
use super::scheduler::forecast::Forecast;
use super::scheduler::progress::SitesProgress;
use crate::cluster::Context;
use crate::cluster::objects::disks::index::VolumeIndex;
use crate::data::Movers;
use crate::kinds::{Restore, RestoreStatus, Time, UndoSource};
use crate::store::Store;

pub const CANCELLED: &str = "cancelled";

/// The state of each Restore, by UID. It is only a cache, and can be rebuilt from the cluster.
pub type RunStates = Arc<Mutex<HashMap<String, RunState>>>;

#[derive(Clone, Default)]
pub struct RunState {
    pub name: String,
    pub sites: Arc<Mutex<SitesProgress>>,
    pub reports: Arc<parking_lot::Mutex<Vec<SiteReport>>>,
    /// `None` until the timings of earlier runs have been read.
    pub forecast: Arc<Mutex<Option<Forecast>>>,
    /// When its last Site had nothing left to write.
    pub last_write: Arc<parking_lot::Mutex<Option<Time>>>,
}

/// Answers a dry run with `source.recycleBin.timeline`.
pub type Timeline =
    for<'a> fn(&'a Context, &'a Store, &'a UndoSource) -> BoxFuture<'a, RestoreStatus>;

#[derive(Clone)]
pub struct Reconciler {
    pub ctx: Context,
    pub store: Store,
    pub movers: Option<Movers>,
    pub volumes: VolumeIndex,
    pub runs: RunStates,
    pub plans: Arc<parking_lot::Mutex<Remembered>>,
    pub timeline: Timeline,
    pub restores: reflector::Store<DeserializeGuard<Restore>>,
}

impl Reconciler {
    pub async fn run_state(&self, uid: &str, name: &str) -> RunState {
        let mut all = self.runs.lock().await;
        let state = all.entry(uid.to_owned()).or_default();
        name.clone_into(&mut state.name);
        state.clone()
    }

    pub async fn forget(&self, uid: &str) {
        self.runs.lock().await.remove(uid);
        self.update_gauges().await;
    }

    pub fn stop_cause(&self, name: &str, uid: &str) -> Option<&'static str> {
        let live = self.restores.get(&ObjectRef::new(name));
        let live = live.filter(|live| {
            live.uid().as_deref() == Some(uid)
                && Resource::meta(&**live).deletion_timestamp.is_none()
        });
        let Some(live) = live else { return Some("deleted") };
        live.0.as_ref().is_ok_and(|restore| restore.spec.cancel).then_some(CANCELLED)
    }

    pub async fn update_gauges(&self) {
        let mut sites: HashMap<&'static str, i64> = HashMap::new();
        let mut restores = HashMap::from([("waiting", 0), ("running", 0)]);
        for stage in ["queued", "restoring", "waiting", "verified", "failed"] {
            sites.insert(stage, 0);
        }
        let all = self.runs.lock().await;
        for live in self.restores.state() {
            let Ok(restore) = &live.0 else { continue };
            if !restore.has_ended() {
                let runs = restore.uid().is_some_and(|uid| all.contains_key(&uid));
                *restores.entry(if runs { "running" } else { "waiting" }).or_default() += 1;
            }
        }
        for state in all.values() {
            let reports = state.reports.lock();
            for report in reports.iter() {
                let stage = match &report.phase {
                    SitePhase::Queued => "queued",
                    SitePhase::Restoring(None) => "restoring",
                    SitePhase::Restoring(Some(_)) => "waiting",
                    SitePhase::Verified(_) => "verified",
                    SitePhase::Incomplete(..) | SitePhase::Failed(_) => "failed",
                };
                *sites.entry(stage).or_default() += 1;
            }
        }
        let metrics = self.ctx.metrics.of::<RestoreMetrics>();
        for (state, number) in restores {
            metrics.open.get_or_create(&State { state }).set(number);
        }
        for (stage, number) in sites {
            metrics.sites.get_or_create(&AtStage { stage }).set(number);
        }
    }
}
