//! Holds deleted objects until they are in the store, within a fixed size.

use std::collections::HashMap;

use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Time;
use crate::store::Identity;
use crate::store::bin::{BinFile, JOURNAL};

const MAX_BYTES: usize = 32 << 20;
const MAX_SITE_BYTES: usize = MAX_BYTES / 4;

/// The content of one archive.
pub struct Batch {
    pub location: String,
    pub site: Identity,
    pub time: Time,
    pub objects: HashMap<ObjectKey, JsonText>,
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
    pub fn has_room(&self, site: &Identity, object: &JsonText) -> bool {
        let size = object.get().len();
        self.bytes + size <= MAX_BYTES
            && self.shares.get(&site.uid).unwrap_or(&0) + size <= MAX_SITE_BYTES
    }

    pub fn push(
        &mut self,
        site: Identity,
        keep_seconds: i64,
        time: Time,
        key: ObjectKey,
        object: JsonText,
    ) {
        self.bytes += object.get().len();
        *self.shares.entry(site.uid.clone()).or_default() += object.get().len();
        let batches = self.waiting.entry(site.uid.clone()).or_default();
        match batches.last_mut().filter(|it| it.time == time && !it.objects.contains_key(&key)) {
            Some(batch) => _ = batch.objects.insert(key, object),
            None => batches.push(Batch {
                location: BinFile::new_location(&site, JOURNAL, time, keep_seconds),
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
        let size: usize = batch.objects.values().map(|it| it.get().len()).sum();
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

    fn push(queue: &mut Queue, (name, second, secret): (&str, i64, &str), object: &JsonText) {
        let time = Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(second);
        let key = ObjectKey::new("", "Secret", Some(name), secret);
        queue.push(site(name), 60, time, key, object.clone());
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
                push(&mut queue, deletion, &JsonText::of(&json!({})));
            }
            assert_eq!(queue.take().count(), batches, "{next:?}");
        }
    }

    #[test]
    fn a_site_fills_only_its_share_until_that_is_stored() {
        let whole_share = JsonText::of(&json!("a".repeat(MAX_SITE_BYTES - 2)));
        let small = JsonText::of(&json!({}));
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
