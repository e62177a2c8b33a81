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

    pub fn release(&mut self, batch: Batch) {
        let size: usize = batch.objects.values().map(|it| it.get().len()).sum();
        self.bytes -= size;
        if let Some(share) = self.shares.remove(&batch.site.uid).filter(|it| *it > size) {
            self.shares.insert(batch.site.uid, share - size);
        }
    }
}
