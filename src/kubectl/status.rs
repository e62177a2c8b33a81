//! The `status` and `watch` commands, which show the operations in progress.

use std::fmt::Debug;
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt as _, future};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::runtime::{WatchStreamExt as _, reflector};
use kube::{Api, Resource};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::output::{is_for_programs, print, print_value, say, show};
use super::session::{Session, with_advice, with_operation};
use super::view::bin::Kept;
use super::view::overview::{Facts, overview};
use super::view::tenants;
use super::{Exit, health};
use crate::cluster::{chain, events, list_where};
use crate::kinds::format::duration;
use crate::kinds::{
    App, Backup, DeletionPolicy, DeletionRequest, Notifier, RequestState, Restore, RestoreDrill,
    Site,
};

#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Time between updates, in seconds or with a unit.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = interval)]
    interval: i64,
}

fn interval(text: &str) -> Result<i64> {
    let seconds = crate::cli::times::seconds(text)?;
    anyhow::ensure!(seconds >= 1, "the interval must be at least 1s");
    Ok(seconds)
}

pub async fn status(session: &Session) -> Result<Exit> {
    let (mut facts, down) = (observe(session).await?, session.operator_down().await);
    if let Some(down) = &down {
        say!("! {down}. The status below is stale, and no request proceeds or is cancelled.");
    }
    let checked = health::of_fleet(&facts.sites, down.is_some());
    facts.health = checked.as_ref().ok().cloned();

    let trip = super::unfreeze::trip(session).await;
    let mut value = as_value(&facts, down.is_some());
    value["breaker"] = json!(trip);
    if !print_value(&value)? {
        if let Some(trip) = trip {
            say!("! {trip}");
        }
        let tenants = tenants::of_fleet(checked.as_ref(), &session.reader);
        show!("{tenants}{}", overview(&facts, &session.reader));
    }
    Ok(Exit::Success)
}

fn as_value(facts: &Facts, is_down: bool) -> Value {
    let site = |site: &Site| json!({ "name": site.metadata.name, "id": site.spec.id, "state": site.status.as_ref().and_then(|it| it.state) });
    json!({
        "operatorDown": is_down, "sites": facts.sites.iter().map(site).collect::<Vec<_>>(),
        "deletionRequests": facts.requests, "restores": facts.restores, "restoreDrills": facts.drills,
        "recycleBin": facts.bin, "attention": facts.attention(), "failures": facts.failures,
        "guardMode": facts.guard_mode, "health": facts.health,
    })
}

/// Redraws the screen on a terminal. Otherwise appends the status each time it changes.
pub async fn watch(session: &Session, args: &WatchArgs) -> Result<Exit> {
    let requests = Cache::<DeletionRequest>::start(session).await?;
    let restores = Cache::<Restore>::start(session).await?;
    let drills = Cache::<RestoreDrill>::start(session).await?;
    let sites = Cache::<Site>::start(session).await?;
    let volumes = Cache::<PersistentVolume>::start(session).await.ok();
    let apps = Cache::<App>::start(session).await.ok();
    let policies = Cache::<DeletionPolicy>::start(session).await.ok();
    let notifiers = Cache::<Notifier>::start(session).await.ok();
    let backups = Cache::<Backup>::start(session).await.ok();
    let is_kept = |it: &PersistentVolume| {
        it.metadata.labels.iter().any(|all| all.contains_key(crate::kinds::names::LABEL_KEPT))
    };
    let in_place = std::io::stdout().is_terminal();
    let mut last = String::new();
    loop {
        let down = session.operator_down().await;
        let all_sites = sites.filter(|_| true);
        let checked = health::of_fleet(&all_sites, down.is_some());
        let facts = Facts {
            health: checked.clone().ok(),
            requests: requests.filter(|request| !request.has_ended()),
            restores: restores.filter(|restore| !restore.has_ended()),
            drills: drills.filter(|_| true),
            sites: all_sites,
            apps: apps.iter().flat_map(|cache| cache.filter(|_| true)).collect(),
            policies: policies.iter().flat_map(|cache| cache.filter(|_| true)).collect(),
            notifiers: notifiers.iter().flat_map(|cache| cache.filter(|_| true)).collect(),
            backups: backups
                .iter()
                .flat_map(|cache| cache.filter(|it| !it.is_verified()))
                .collect(),
            guard_mode: session.guard_mode().await,
            failures: super::doctor::operator_failures(session).await,
            bin: volumes
                .iter()
                .flat_map(|it| it.filter(is_kept))
                .filter_map(|it| Kept::of(&json!(it)))
                .collect(),
        };
        let reader = session.reader.refreshed();
        let mut text = tenants::of_fleet(checked.as_ref(), &reader) + &overview(&facts, &reader);
        // Keep running during an API server outage, because the user may be waiting for it to end.
        if let Some(error) = sites.last_error() {
            text += &format!("\n! This status may be stale: {error}\n");
        }
        text += &super::unfreeze::trip(session)
            .await
            .map(|it| format!("\n! {it}\n"))
            .unwrap_or_default();
        if let Some(down) = &down {
            text += &format!("\n! {down}\n");
        }
        if is_for_programs() {
            _ = text != last && print_value(&as_value(&facts, down.is_some()))?;
        } else if in_place {
            say!(
                "\x1b[H\x1b[J{text}\nUpdated every {}. Press Ctrl-C to exit.",
                duration(args.interval)
            );
        } else if text != last {
            say!("{text}");
        }
        last = text;
        tokio::time::sleep(Duration::from_secs(args.interval.unsigned_abs())).await;
    }
}

/// A watch-based cache of all objects of a kind, so that a large fleet is listed only once.
struct Cache<K: Resource<DynamicType = ()> + 'static> {
    objects: reflector::Store<DeserializeGuard<K>>,
    last_error: Arc<Mutex<Option<String>>>,
}

impl<K> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    async fn start(session: &Session) -> Result<Self> {
        let api: Api<DeserializeGuard<K>> = session.all();
        // Fail immediately if the user lacks permission.
        let first = api.list_metadata(&ListParams::default().limit(1)).await;
        with_operation(first, &format!("list the {}", K::plural(&())))?;
        let (objects, writer) = reflector::store();
        let last_error = Arc::new(Mutex::new(None));
        let seen = last_error.clone();
        let events = events(api, None).reflect(writer).for_each(move |event| {
            let error = event.err().map(|error| chain(&error));
            *seen.lock() = error;
            future::ready(())
        });
        tokio::spawn(events);
        objects.wait_until_ready().await?;
        Ok(Self { objects, last_error })
    }

    fn filter(&self, wanted: impl Fn(&K) -> bool) -> Vec<K> {
        let all = self.objects.state();
        let read = all.iter().filter_map(|object| object.0.as_ref().ok());
        let mut matching: Vec<K> = read.filter(|object| wanted(object)).cloned().collect();
        matching.sort_by_cached_key(|object| object.meta().name.clone());
        matching
    }

    fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }
}

async fn observe(session: &Session) -> Result<Facts> {
    let (requests, restores, drills, sites) =
        (session.all(), session.all(), session.all(), session.all());
    let (requests, restores, drills, sites) = tokio::try_join!(
        list_where(&requests, "list the DeletionRequests", |r: &DeletionRequest| !r.has_ended()),
        list_where(&restores, "list the Restores", |r: &Restore| !r.has_ended() && !r.spec.dry_run),
        list_where(&drills, "list the RestoreDrills", |_: &RestoreDrill| true),
        list_where(&sites, "list the Sites", |_: &Site| true),
    )
    .or_else(|error| with_advice(Err(error)))?;
    // A custom role may not read volumes.
    let bin = super::bin::list(session).await.unwrap_or_default();
    Ok(Facts {
        // A custom role may lack these kinds.
        apps: session.list(|_| true).await.unwrap_or_default(),
        policies: session.list(|_| true).await.unwrap_or_default(),
        notifiers: session.list(|_| true).await.unwrap_or_default(),
        backups: session.list(|it: &Backup| !it.is_verified()).await.unwrap_or_default(),
        guard_mode: session.guard_mode().await,
        failures: super::doctor::operator_failures(session).await,
        health: None,
        requests,
        restores,
        drills,
        sites,
        bin,
    })
}

/// Returns the request's status message, with flags in place of API fields.
pub fn message(request: &DeletionRequest) -> String {
    let status = request.status.as_ref();
    status.and_then(|status| status.message.as_deref()).unwrap_or("no plan yet").to_owned()
}

/// Prints each status message until the request ends. An interrupt does not affect the request.
pub async fn follow_request(session: &Session, name: &str) -> Result<Exit> {
    let mut printed = String::new();
    loop {
        let update = session.wait_until(name, Duration::from_secs(5), |live: &DeletionRequest| {
            live.has_ended() || message(live) != printed
        });
        let live = update.await?;
        if message(&live) != printed {
            printed = message(&live);
            say!("{}  {printed}", session.reader.refreshed().clock());
        }
        if live.has_ended() {
            print(std::slice::from_ref(&live))?;
            let state = live.status.and_then(|status| status.state);
            let completed = state == Some(RequestState::Completed);
            return Ok(if completed { Exit::Success } else { Exit::Unsuccessful });
        }
    }
}
