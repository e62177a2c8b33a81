//! Assigns each deleted object to its Site, and queues it or records a gap.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::core::DeserializeGuard;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{OnceCell, watch};

use super::metrics::JournalMetrics;
use super::queue::Queue;
use crate::cluster::objects::gaps::{Coverage, Gap};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::{Context, Result};
use crate::kinds::{DeletionPhase, Site, names};
use crate::site::breaker::Suspects;
use crate::site::watch::Fleet;
use crate::store::Identity;

/// A full queue delays a watch for at most this long.
const ROOM_TIMEOUT: Duration = Duration::from_secs(2);
const ROOM_POLL: Duration = Duration::from_millis(10);

pub struct Recorder {
    pub ctx: Context,
    pub fleet: Fleet,
    pub suspects: Arc<Suspects>,
    pub coverage: Mutex<Coverage>,
    pub queue: Mutex<Queue>,
    /// The coverage that the previous leader has saved.
    pub initial: OnceCell<Coverage>,
    /// The latest coverage that is to be saved. Everything before its positions is in the store or in a gap.
    pub to_save: watch::Sender<Option<Coverage>>,
}

impl Recorder {
    /// Reads the saved coverage once. Nothing may be recorded before that.
    pub async fn load(&self) -> Result<&Coverage> {
        let load = || async {
            self.fleet.wait_for_sync().await;
            let saved = super::saved::load(&self.ctx.client).await?;
            self.coverage.lock().clone_from(&saved);
            Ok(saved)
        };
        self.initial.get_or_try_init(load).await
    }

    pub fn is_of_site(&self, live: &Value) -> bool {
        ObjectKey::of(live)
            .is_some_and(|key| is_undoable(&key, live) && self.site_of(&key, live).is_some())
    }

    pub async fn record(&self, live: &Value) {
        let Some(key) = ObjectKey::of(live).filter(|key| is_undoable(key, live)) else { return };
        let site = self.site_of(&key, live);
        let Some(Ok(site)) = site.as_ref().map(|it| &it.0) else { return };
        self.suspects.add(site, live);
        let (site, Some(keep_seconds)) = (Identity::of(site), self.window_of(site)) else { return };
        let (object, time, started) = (JsonText::of(live), self.ctx.now(), Instant::now());
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.has_room(&site, &object) {
                    return queue.push(site, keep_seconds, time, key, object);
                }
                queue.is_stalled |= started.elapsed() > ROOM_TIMEOUT;
                if queue.is_stalled {
                    break;
                }
            }
            self.ctx.journal.flush.notify_one();
            tokio::time::sleep(ROOM_POLL).await;
        }
        let gap =
            Gap::new(time, time, "the backup store did not keep up").of_kind(&key.qualified_kind());
        self.add_gap(Gap { site: Some(site.name), ..gap });
    }

    pub fn add_gap(&self, gap: Gap) {
        if self.coverage.lock().add(gap.clone()) {
            self.ctx.metrics.of::<JournalMetrics>().gaps.inc();
            tracing::warn!(
                kind = gap.kind,
                site = gap.site,
                "the journal may have missed deletions since {}, because {}",
                gap.from,
                gap.cause
            );
        }
    }

    fn site_of(&self, key: &ObjectKey, live: &Value) -> Option<Arc<DeserializeGuard<Site>>> {
        let Some(namespace) = &key.namespace else {
            return self.fleet.shared_site(live["metadata"]["labels"][names::LABEL_SITE].as_str()?);
        };
        let rows = self.fleet.rows();
        if let Some(row) = rows.namespaces.get(namespace) {
            return self.fleet.shared_site(row.site.as_deref()?);
        }

        // A watch can deliver the content of a namespace after that is gone.
        let has_had_it = |site: &Site| {
            site.status.iter().flat_map(|status| &status.namespaces).any(|it| it.name == *namespace)
        };
        let mut sites = rows.listing(namespace).filter_map(|name| self.fleet.shared_site(name));
        sites.find(|site| site.0.as_ref().is_ok_and(has_had_it))
    }

    /// Returns the window of a Site's recycle bin, unless the Site is being purged or released.
    fn window_of(&self, site: &Site) -> Option<i64> {
        let seconds = self.fleet.rows().bin_seconds(&site.spec.policy_ref.name)?;
        let deletion = site.status.as_ref().and_then(|it| it.deletion.as_ref());
        deletion.is_none_or(|it| it.phase == DeletionPhase::Held).then_some(seconds)
    }
}
