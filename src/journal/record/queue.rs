//! Holds objects until they are in the store, within a fixed size.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::cluster::client::depth::TOO_DEEP;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Details;
use crate::kinds::Time;
use crate::store::Identity;
use crate::store::journal::BinFile;

const MAX_BYTES: usize = 32 << 20;
const MAX_SITE_BYTES: usize = MAX_BYTES / 4;

/// A full queue delays its caller for at most this long.
const ROOM_TIMEOUT: Duration = Duration::from_secs(2);
const ROOM_POLL: Duration = Duration::from_millis(10);

/// The cause of the gap that a full queue leaves.
pub const FULL: &str = "the backup store did not keep up";

/// Says where and for how long one version of an object is stored.
#[derive(Clone)]
pub struct Record {
    pub site: Identity,
    pub keep_seconds: i64,
    pub time: Time,
    /// The content of its file. See [`BinFile`].
    pub content: &'static str,
    pub key: ObjectKey,
}

impl Record {
    /// Returns the gap for an object that cannot be stored.
    pub fn too_deep(&self) -> Gap {
        let object = self.key.displayed();
        let gap = self.gap(&format!("{object} {TOO_DEEP}"));
        Gap { object: Some(object), ..gap }
    }

    /// Returns the gap that the loss of this record leaves.
    pub fn gap(&self, cause: &str) -> Gap {
        let gap = Gap::new(self.time, self.time, cause).of_kind(&self.key.qualified_kind());
        Gap { site: Some(self.site.name.clone()), ..gap }
    }
}

/// An object with the details of its event.
pub struct Item {
    pub object: JsonText,
    pub details: Option<JsonText>,
}

impl Item {
    pub fn new(object: &Value, details: &Details) -> Self {
        let details = (*details != Details::default()).then(|| JsonText::of(&json!(details)));
        Self { object: JsonText::of(object), details }
    }

    fn size(&self) -> usize {
        self.object.get().len() + self.details.as_ref().map_or(0, |it| it.get().len())
    }
}

/// Queues an object. Returns false if there is no room even after an early `flush`.
pub async fn offer(queue: &Mutex<Queue>, flush: &Notify, record: &Record, object: Item) -> bool {
    let started = Instant::now();
    loop {
        {
            let mut queue = queue.lock();
            if queue.has_room(&record.site, &object) {
                queue.push(record.clone(), object);
                return true;
            }
            queue.is_stalled |= started.elapsed() > ROOM_TIMEOUT;
            if queue.is_stalled {
                return false;
            }
        }
        flush.notify_one();
        tokio::time::sleep(ROOM_POLL).await;
    }
}

/// The content of one archive.
pub struct Batch {
    pub content: &'static str,
    pub location: String,
    pub site: Identity,
    pub time: Time,
    pub objects: HashMap<ObjectKey, Item>,
}

#[derive(Default)]
pub struct Queue {
    waiting: HashMap<String, Vec<Batch>>,
    /// By Site. It includes the batches that were taken and are not stored yet.
    shares: HashMap<String, usize>,
    pub bytes: usize,
    /// Whether waiting for room has been in vain since the last successful flush.
    pub is_stalled: bool,
}

impl Queue {
    fn has_room(&self, site: &Identity, object: &Item) -> bool {
        let size = object.size();
        self.bytes + size <= MAX_BYTES
            && self.shares.get(&site.uid).unwrap_or(&0) + size <= MAX_SITE_BYTES
    }

    fn push(&mut self, record: Record, object: Item) {
        let Record { site, keep_seconds, time, content, key } = record;
        self.bytes += object.size();
        *self.shares.entry(site.uid.clone()).or_default() += object.size();
        let batches = self.waiting.entry(site.uid.clone()).or_default();
        match batches
            .iter_mut()
            .rfind(|it| it.content == content)
            .filter(|it| it.time == time && !it.objects.contains_key(&key))
        {
            Some(batch) => _ = batch.objects.insert(key, object),
            None => batches.push(Batch {
                location: BinFile::new_location(&site, content, time, keep_seconds),
                content,
                site,
                time,
                objects: [(key, object)].into(),
            }),
        }
    }

    pub fn take(&mut self) -> impl Iterator<Item = Batch> + use<> {
        std::mem::take(&mut self.waiting).into_values().flatten()
    }

    pub fn release(&mut self, batch: &Batch) {
        let size: usize = batch.objects.values().map(Item::size).sum();
        self.bytes -= size;
        if let Some(share) = self.shares.remove(&batch.site.uid).filter(|it| *it > size) {
            self.shares.insert(batch.site.uid.clone(), share - size);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn site(name: &str) -> Identity {
        Identity { name: name.into(), uid: name.into(), id: name.into() }
    }

    fn push(queue: &mut Queue, (name, second, secret): (&str, i64, &str), item: &Item) {
        let time = Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(second);
        let key = ObjectKey::new("", "Secret", Some(name), secret);
        queue.push(
            Record { site: site(name), keep_seconds: 60, time, content: "journal", key },
            Item { object: item.object.clone(), details: None },
        );
    }

    #[test]
    fn a_batch_has_one_site_one_second_and_one_version_of_a_name() {
        for (next, batches) in [
            (("acme", 0, "b"), 1),
            (("acme", 0, "a"), 2),
            (("acme", 1, "b"), 2),
            (("bolt", 0, "b"), 2),
        ] {
            let mut queue = Queue::default();
            for deletion in [("acme", 0, "a"), next] {
                push(&mut queue, deletion, &Item::new(&json!({}), &Details::default()));
            }
            assert_eq!(queue.take().count(), batches, "{next:?}");
        }
    }

    #[test]
    fn a_site_fills_only_its_share_until_that_is_stored() {
        let whole_share = Item::new(&json!("a".repeat(MAX_SITE_BYTES - 2)), &Details::default());
        let small = Item::new(&json!({}), &Details::default());
        let mut queue = Queue::default();
        for name in ["acme", "bolt", "cork", "dune"] {
            assert!(queue.has_room(&site(name), &whole_share));
            push(&mut queue, (name, 0, "a"), &whole_share);
            assert!(!queue.has_room(&site(name), &small));
        }

        let taken: Vec<_> = queue.take().collect();
        assert!(!queue.has_room(&site("other"), &small));
        taken.iter().for_each(|batch| queue.release(batch));
        assert!(queue.bytes == 0 && queue.has_room(&site("acme"), &whole_share));
    }
}
