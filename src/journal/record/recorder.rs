//! Assigns each deleted object to its Site, and queues it or records a gap.

use std::sync::Arc;

use kube::core::DeserializeGuard;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{OnceCell, watch};

use super::changes::state::Changes;
use super::metrics::JournalMetrics;
use super::queue::{FULL, Item, Queue, Record, offer};
use crate::breaker::Suspects;
use crate::cluster::client::depth::is_too_deep;
use crate::cluster::objects::gaps::{Coverage, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::Lifetime;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::{Context, Result};
use crate::fleet::Fleet;
use crate::fleet::inventory::Inventories;
use crate::journal::details::{Details, Writer, earliest};
use crate::journal::facts::{HELM_RELEASE, Instance};
use crate::journal::series::{Series, is_short_lived};
use crate::kinds::{DeletionPhase, Site, Time, names};
use crate::store::{Identity, journal};

pub struct Recorder {
    pub ctx: Context,
    pub fleet: Fleet,
    pub inventories: Inventories,
    pub suspects: Arc<Suspects>,
    pub coverage: Mutex<Coverage>,
    pub queue: Mutex<Queue>,
    pub changes: Changes,
    pub series: Mutex<Series>,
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

    pub async fn record(&self, live: &Value, replays_since: Option<Time>) {
        let Some(key) = ObjectKey::of(live).filter(|key| is_undoable(key, live)) else { return };
        let site = self.site_of(&key, live);
        let Some(Ok(site)) = site.as_ref().map(|it| &it.0) else { return };
        let is_own = self.ctx.journal.was_removed(live);
        let record = self.record_for(site, key, journal::JOURNAL);
        if !is_own {
            self.suspects.add(site, live, record.as_ref().map_or(self.ctx.now(), |it| it.time));
        }
        let Some(record) = record else { return };
        if !is_own && self.ends_series_member(&record, live) {
            return;
        }
        if !is_own && (record.key.is_pvc() || Lifetime::of(live) == Lifetime::Lasting) {
            self.ctx.journal.flag(&record.site.name);
        }

        let mut details =
            Details { earliest: earliest(live, replays_since, record.time), ..Details::default() };
        // The timeline compares a successor with this. Helm's records are large, and never equal.
        details.result =
            (live["type"] != HELM_RELEASE && !is_too_deep(live)).then(|| Content::of(live));
        if is_own {
            details.writer =
                Writer::Reprieve(self.ctx.journal.restore_of(&record.site.name, &record.key));
        }
        if is_too_deep(live) {
            self.add_gap(record.too_deep());
        } else if !offer(&self.queue, &self.ctx.journal.flush, &record, Item::new(live, &details))
            .await
        {
            self.add_gap(record.gap(FULL));
        }
    }

    /// Counts a deletion, and says whether it is one of many that would fill the journal.
    fn ends_series_member(&self, record: &Record, live: &Value) -> bool {
        let created = Instance::of(live).created;
        if !is_short_lived(created, record.time) || created_by_us(live, "") {
            return false;
        }

        let mut series = self.series.lock();
        let is_member = series.has_late(&record.key, created);
        series.forget_ended(record.time);
        series.add_deletion(&record.key, created, record.time);
        is_member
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

    pub fn site_of(&self, key: &ObjectKey, live: &Value) -> Option<Arc<DeserializeGuard<Site>>> {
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

    /// Returns a record if the Site's recycle bin wants it, unless the Site is being purged or released.
    pub fn record_for(&self, site: &Site, key: ObjectKey, content: &'static str) -> Option<Record> {
        let rows = self.fleet.rows();
        let settings = rows.policy(&site.spec.policy_ref.name)?.bin()?;
        let deletion = site.status.as_ref().and_then(|it| it.deletion.as_ref());
        let is_wanted = (content == journal::JOURNAL || settings.changes)
            && settings.excluded_kinds().all(|kind| *kind != key.qualified_kind())
            && deletion.is_none_or(|it| it.phase == DeletionPhase::Held);

        is_wanted.then(|| Record {
            site: Identity::of(site),
            keep_seconds: settings.keep_seconds,
            time: self.ctx.now(),
            content,
            key,
        })
    }
}
