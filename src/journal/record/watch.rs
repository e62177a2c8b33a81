//! Follows the deletions and changes of one kind. It keeps no objects, and records a gap where a cache would list them again.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use kube::Api;
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::recorder::Recorder;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::gaps::{Gap, Position};
use crate::cluster::objects::request_path::link_of;
use crate::cluster::{During, Pages};
use crate::kinds::{Time, names};

const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));
/// A watch has caught up once it reaches the API server's version, or is silent for this long.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The API server sends a bookmark every minute, so a longer silence means a dead connection.
const MAX_SILENCE: Duration = Duration::from_secs(90);

/// A watch that takes longer to start leaves a gap.
const START_SECONDS: i64 = 15;

const PAGE: u32 = 500;

/// The subjects of its failures are kinds.
pub const NAME: &str = "journal-watches";

pub const INTERRUPTED: &str = "a watch could not resume after an outage or restart";

struct Watch {
    recorder: Arc<Recorder>,
    name: String,
    kind: Arc<Kind>,
    /// Set until the watch has caught up. Its events have then happened at any time since this one.
    replays_since: Option<Time>,
    /// When the API server ended the last request of a watch that had caught up.
    closed: Option<Time>,
    /// The UIDs of the terminating objects that are recorded. Their finalizers may still change them.
    recorded: HashSet<String>,
}

/// The group of a CRD must have a dot.
pub fn may_be_custom(kind: &Kind) -> bool {
    kind.resource.group.contains('.')
}

pub async fn run(recorder: Arc<Recorder>, name: String, kind: Kind) {
    let mut watch = Watch {
        recorder,
        name,
        kind: Arc::new(kind),
        replays_since: None,
        closed: None,
        recorded: HashSet::new(),
    };
    let mut pause = RETRY.0;
    loop {
        let result = match watch.follow().await {
            Err(kube::Error::Api(status)) if status.code == 410 => watch.skip_to_now().await,
            result => result,
        };
        watch.position(|it| it.is_connected = false);
        pause = if result.is_ok() { RETRY.0 } else { RETRY.1.min(pause * 2) };
        let error = result.during("watch its deletions").err().filter(|_| !watch.is_unused());
        watch.recorder.ctx.failures().record(NAME, &watch.name, error.as_ref());
        tokio::time::sleep(pause).await;
    }
}

impl Watch {
    fn position<T>(&self, change: impl FnOnce(&mut Position) -> T) -> Option<T> {
        self.recorder.coverage.lock().kinds.get_mut(&self.name).map(change)
    }

    fn is_unused(&self) -> bool {
        self.position(|it| it.is_unused).unwrap_or_default()
    }

    async fn latest_version(&self) -> kube::Result<String> {
        let api =
            Api::<DynamicObject>::all_with(self.recorder.ctx.client.clone(), &self.kind.resource);
        let list = api.list_metadata(&ListParams::default().limit(1)).await?;
        Ok(list.metadata.resource_version.unwrap_or_default())
    }

    async fn skip_to_now(&mut self) -> kube::Result<()> {
        let version = self.latest_version().await?;
        let now = self.recorder.ctx.now();
        let Some(last) = self.position(|it| it.clone()) else { return Ok(()) };

        if last.version.is_empty() && now.seconds_since(last.time) <= START_SECONDS {
            self.position(|it| it.since = now);
        } else if !last.is_unused {
            self.recorder.add_gap(Gap::new(last.time, now, INTERRUPTED).of_kind(&self.name));
        }
        self.position(|it| (it.version, it.time) = (version, now));
        if link_of(&self.kind.resource.group, &self.kind.resource.kind).is_some() {
            self.recorder.ctx.tenants.disturb_all();
        }
        self.recorded.clear();
        self.recorder.changes.known.lock().clear();
        if last.is_unused && may_be_custom(&self.kind) {
            self.find_use().await?;
        }
        Ok(())
    }

    /// Tells the inventory that the kind is in use, if this is a Site's object. That protects its CRD.
    fn notice_use(&self, live: &Value) -> bool {
        let is_used = !is_derived(live) && self.recorder.is_of_site(live);
        if is_used {
            self.recorder.inventories.add_kind(&self.name, self.recorder.ctx.now());
        }
        is_used
    }

    /// A CRD and its first object are often created together, before the watch starts.
    async fn find_use(&self) -> kube::Result<()> {
        let resource = &self.kind.resource;
        let api = Api::<DynamicObject>::all_with(self.recorder.ctx.client.clone(), resource);
        let mut pages = Pages::of(PAGE);
        while let Some(page) = pages.read_metadata(&api).await? {
            let live = |metadata| json!({ "apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata });
            if page.into_iter().any(|it| self.notice_use(&live(it.metadata))) {
                break;
            }
        }
        Ok(())
    }

    /// Runs one watch request to its end.
    async fn follow(&mut self) -> kube::Result<()> {
        let Some(version) = self.position(|it| it.version.clone()).filter(|it| !it.is_empty())
        else {
            return self.skip_to_now().await;
        };
        let params = WatchParams {
            label_selector: (!self.kind.namespaced).then(|| names::LABEL_SITE.to_owned()),
            ..WatchParams::default()
        };
        let request = kube::core::Request::new(self.kind.path(None))
            .watch(&params, &version)
            .map_err(kube::Error::BuildRequest)?;
        let mut events = self.recorder.ctx.client.request_events::<Value>(request).await?.boxed();
        self.replays_since = self.position(|it| it.time).max(self.closed);
        let mut asked = self.recorder.ctx.journal.catch_up.subscribe();
        let (mut started, mut target, mut is_current) = (Instant::now(), None, false);
        loop {
            let silence = if is_current { MAX_SILENCE } else { CATCH_UP };
            let next = tokio::select! {
                next = tokio::time::timeout(silence, events.next()) => next,
                Ok(()) = asked.changed(), if is_current => {
                    (started, target, is_current) = (Instant::now(), None, false);
                    continue;
                }
            };
            let version = match next {
                Ok(Some(event)) => self.handle(event?).await?,
                Err(_) if !is_current => None,
                Ok(None) if is_current => {
                    self.closed = Some(self.recorder.ctx.now());
                    return Ok(());
                }
                Ok(None) | Err(_) => return Ok(()),
            };
            if !is_current && version.is_some() && target.is_none() {
                target = self.latest_version().await?.parse::<u64>().ok();
            }
            self.recorder.ctx.failures().record(NAME, &self.name, None);
            is_current |= version.as_ref().is_none_or(|it| it.parse().ok() >= target);
            self.replays_since.take_if(|_| is_current);
            let now = self.recorder.ctx.now();
            self.position(|it| {
                if let Some(version) = version {
                    (it.version, it.is_connected) = (version, true);
                }
                if is_current {
                    (it.is_connected, it.time, it.caught_up) = (true, now, Some(started));
                }
            });
        }
    }

    /// Returns the version of the event.
    async fn handle(&mut self, event: WatchEvent<Value>) -> kube::Result<Option<String>> {
        self.recorder.notice_change(&event, &self.kind, self.replays_since);
        if let WatchEvent::Added(live) = &event
            && may_be_custom(&self.kind)
        {
            self.notice_use(live);
        }

        let is_update = matches!(event, WatchEvent::Modified(_));
        let (live, is_gone) = match event {
            WatchEvent::Added(live) | WatchEvent::Modified(live) => (live, false),
            WatchEvent::Deleted(live) => (live, true),
            WatchEvent::Bookmark(it) => return Ok(Some(it.metadata.resource_version)),
            WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
        };
        self.recorder.ctx.tenants.notice(&live, is_update);
        if self.is_unused() && self.recorder.is_of_site(&live) {
            self.position(|it| it.is_unused = false);
        }

        let metadata = &live["metadata"];
        let uid = metadata["uid"].as_str().unwrap_or_default();
        let is_first = match is_gone {
            // A released namespace leaves the watch without a deletion, by losing its label.
            true if live["kind"] == "Namespace" && metadata["deletionTimestamp"].is_null() => false,
            true => !self.recorded.remove(uid),
            false => {
                metadata["deletionTimestamp"].is_string() && self.recorded.insert(uid.to_owned())
            }
        };
        if is_first {
            self.recorder.record(&live, self.replays_since).await;
        }
        Ok(metadata["resourceVersion"].as_str().map(str::to_owned))
    }
}
