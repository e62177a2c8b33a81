//! Races cancellations against the first DELETE of a purge, as often as fits into two minutes. Each
//! request targets one App, and the requests run in parallel. The results are checked against the
//! API server's audit log and the live objects.
//!
//! One race costs the operator hundreds of API requests, so this test runs only dozens.
//! `tests/model` covers thousands, with a cancellation at every point of a purge.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use chrono::{DateTime, TimeDelta, Utc};
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use reprieve::kinds::{App, DeletionRequest, EntityPhase, RequestState, names};
use reprieve::sandbox::audit;
use serde_json::json;
use tokio::sync::watch;

use crate::deletion::alerts::Stage;
use crate::support::user::request;

const SITES: usize = 6;
/// Apps per Site. Each App is used in repeated races until it is purged.
const APPS: usize = 5;
/// No new race starts after this time.
const RACE_DURATION: Duration = Duration::from_secs(70);
/// All requests advance together, so each step takes long on a busy machine.
const WAIT_TIMEOUT: Duration = reprieve::sandbox::WAIT_TIMEOUT.saturating_mul(2);
/// How long a reconcile that started before the cancellation may continue on a busy machine.
const RECONCILE_GRACE: TimeDelta = TimeDelta::seconds(10);

/// The watched requests, by name.
type Requests = BTreeMap<String, Arc<DeletionRequest>>;

/// The clients and state that all races share.
struct Racer {
    admin: Client,
    alice: Client,
    bob: Client,
    requests: watch::Receiver<Requests>,
    until: Instant,
}

/// The outcome of one race.
struct Race {
    request: String,
    /// Namespace and name of the App.
    app: (String, String),
    /// When the API server acknowledged the cancellation.
    cancelled: DateTime<Utc>,
    app_exists: bool,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn cancels_around_the_first_delete() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let started = Instant::now();
    let stage = Stage::new(&sandbox);
    let limits = json!({"quarantine": "None", "waves": {"pauseSeconds": 0}});
    let sites = stage.prepare("mass", &limits, SITES);
    create_apps(&stage, &sites);
    eprintln!("{:6.1} s {} Apps are ready", started.elapsed().as_secs_f64(), SITES * APPS);

    let (sender, requests) = watch::channel(Requests::new());
    let watching = tokio::spawn(watch_requests(sandbox.admin(), sender));
    let client = async |name| {
        let kubeconfig = sandbox.user(name, &[]).expect("a kubeconfig");
        sandbox.client_for(&kubeconfig).await.expect("a client")
    };
    let (admin, alice, bob) = (sandbox.admin(), client("alice").await, client("bob").await);
    let racer =
        Arc::new(Racer { admin, alice, bob, requests, until: Instant::now() + RACE_DURATION });
    let apps = sites.iter().flat_map(|site| (0..APPS).map(move |n| (site.clone(), n)));
    let races =
        apps.map(|(site, n)| tokio::spawn(racer.clone().race_for(site, format!("app-{n}"))));
    let races = futures::future::join_all(races.collect::<Vec<_>>()).await;
    let races: Vec<Race> =
        races.into_iter().flat_map(|races| races.expect("the races finish")).collect();
    watching.abort();
    let purged = races.iter().filter(|race| !race.app_exists).count();
    let time = started.elapsed().as_secs_f64();
    eprintln!("{time:6.1} s {} races: {purged} Apps purged, the others unchanged", races.len());

    let records = sandbox.audit().read().expect("the audit log");
    let mut late = TimeDelta::zero();
    for Race { request, app: (namespace, name), cancelled, app_exists } in &races {
        let is_delete_of_app = |r: &&audit::AuditRecord| {
            r.user.name == names::OPERATOR_USER && r.namespace == *namespace && r.name == *name
        };
        let first = audit::deletes(&records).filter(is_delete_of_app).map(|r| r.time).min();
        assert_eq!(
            *app_exists,
            first.is_none_or(|first| first > *cancelled + RECONCILE_GRACE),
            "{request}: {name}"
        );
        late = late.max(first.filter(|_| !app_exists).map_or(late, |first| first - cancelled));
    }
    eprintln!("         the latest first DELETE came {late} after its cancellation");
    assert!(purged > 0 && purged < races.len(), "expected both outcomes of the race");
    drop(operator);
    assert_eq!(crate::support::audit::expect_invariants(&sandbox), purged, "purged");
    sandbox.stop().expect("the sandbox stops");
}

/// Creates the Apps, each with a ConfigMap of the same name.
fn create_apps(stage: &Stage, sites: &[String]) {
    let apps = sites.iter().flat_map(|site| {
        (0..APPS).map(move |n| {
            let name = format!("app-{n}");
            let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
            json!({
                "apiVersion": names::API_VERSION, "kind": "App",
                "metadata": {"name": name, "namespace": site},
                "spec": {"id": format!("{site}-{name}"), "product": "wiki", "manifests": [manifest]},
            })
        })
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": apps.collect::<Vec<_>>()});
    stage.admin.create(&list).expect_ok();
    let wait = "wait --for=condition=Ready app --all --all-namespaces";
    stage.admin.kubectl(wait).expect_ok();
}

/// Publishes the current state of every request.
async fn watch_requests(client: Client, requests: watch::Sender<Requests>) {
    let all: Api<DeletionRequest> = Api::all(client);
    let mut events =
        pin!(watcher(all, watcher::Config::default()).default_backoff().applied_objects());
    while let Some(event) = events.next().await {
        let Ok(live) = event else { continue };
        requests.send_modify(|all| drop(all.insert(live.name_any(), Arc::new(live))));
    }
}

impl Racer {
    /// Requests and cancels the App's deletion repeatedly, until it is purged or the time is up.
    async fn race_for(self: Arc<Self>, site: String, app: String) -> Vec<Race> {
        let maps: Api<ConfigMap> = Api::namespaced(self.admin.clone(), &site);
        let apps: Api<App> = Api::namespaced(self.admin.clone(), &site);
        let before =
            (apps.get(&app).await.expect("the App"), maps.get(&app).await.expect("the ConfigMap"));
        let mut races = vec![];
        while Instant::now() < self.until {
            let name = format!("{site}-{app}-{}", races.len());
            let (state, cancelled) = self.race(&name, &format!("{site}-{app}")).await;
            let live = apps.get_opt(&app).await.expect("get the App");
            let map = maps.get_opt(&app).await.expect("get the ConfigMap");
            let app_exists = live.is_some();
            if let (Some(live), Some(map)) = (&live, &map) {
                assert_eq!(state, RequestState::Cancelled, "{name}");
                assert_eq!((live.uid(), map.uid()), (before.0.uid(), before.1.uid()), "{name}");
                assert_eq!(live.metadata.deletion_timestamp, None, "{name}");
                let deletion = live.status.as_ref().and_then(|status| status.deletion.clone());
                assert_eq!(deletion, None, "{name}: the App should be released");
                assert_eq!(live.spec, before.0.spec, "{name}");
            }
            assert_eq!(app_exists, map.is_some(), "{name}: the App was partly deleted");
            races.push(Race {
                request: name,
                app: (site.clone(), app.clone()),
                cancelled,
                app_exists,
            });
            if !app_exists {
                break;
            }
        }
        races
    }

    /// Runs one race. Returns the request's final state and the time of the cancellation.
    async fn race(&self, name: &str, id: &str) -> (RequestState, DateTime<Utc>) {
        let requests: Api<DeletionRequest> = Api::all(self.alice.clone());
        let mut object = request(name, "App", &[id.to_owned()]);
        object["spec"]["retentionSeconds"] = json!(10);
        let object = serde_json::from_value(object).expect("a request");
        requests.create(&PostParams::default(), &object).await.expect("create the request");
        let planned = self
            .until(name, "a plan", |live| state(live) == Some(RequestState::AwaitingApproval))
            .await;
        let plan = planned.status.as_ref().and_then(|s| s.plan.as_ref());
        let digest = plan.and_then(|plan| plan.digest.clone()).expect("a digest");
        let key = format!("{}bob", names::APPROVAL_PREFIX);
        let approval = json!({"metadata": {"annotations": {key: format!("{digest} bob")}}});
        let as_bob: Api<DeletionRequest> = Api::all(self.bob.clone());
        let params = PatchParams::default();
        as_bob.patch(name, &params, &Patch::Merge(approval)).await.expect("approve the request");

        let chance = {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            hasher.finish()
        };
        self.until(name, "state Purging", |live| state(live) == Some(RequestState::Purging)).await;
        let started = Instant::now();
        self.until(name, "entity phase Purging", |live| {
            let plan = live.status.as_ref().and_then(|s| s.plan.as_ref());
            let entity = plan.and_then(|plan| plan.entities.first());
            entity.is_some_and(|e| e.phase == EntityPhase::Purging)
        })
        .await;
        // The next reconcile sends the DELETE. Scale the delay by the time that the last reconciles
        // took, so that the race also works on a slow machine.
        let reconcile_seconds = started.elapsed().as_secs_f64();
        let after = reconcile_seconds
            * 0.8
            * f64::from(u16::try_from(chance % 1000).expect("a small number"));
        tokio::time::sleep(Duration::from_secs_f64(after / 1000.0)).await;
        let cancel = json!({"spec": {"cancel": true}});
        requests.patch(name, &params, &Patch::Merge(cancel)).await.expect("cancel the request");
        let cancelled = Utc::now();
        let is_final = |live: &DeletionRequest| state(live).is_some_and(RequestState::is_final);
        let ended = self.until(name, "a final state", is_final).await;
        (state(&ended).expect("a state"), cancelled)
    }

    /// Waits until the request satisfies `predicate` or has ended.
    async fn until(
        &self,
        name: &str,
        expected: &str,
        predicate: impl Fn(&DeletionRequest) -> bool,
    ) -> Arc<DeletionRequest> {
        let mut requests = self.requests.clone();
        let is_done = |all: &Requests| {
            let live = all.get(name);
            live.is_some_and(|l| predicate(l) || state(l).is_some_and(RequestState::is_final))
        };
        let found = tokio::time::timeout(WAIT_TIMEOUT, requests.wait_for(is_done)).await;
        match found {
            Ok(all) => all.expect("the watch is running")[name].clone(),
            Err(_) => {
                let live = self.requests.borrow().get(name).cloned();
                let seen = live.and_then(|live| live.status.as_ref()?.message.clone());
                panic!("{name}: expected {expected}; seen: {seen:?}")
            }
        }
    }
}

fn state(live: &DeletionRequest) -> Option<RequestState> {
    live.status.as_ref().and_then(|status| status.state)
}
