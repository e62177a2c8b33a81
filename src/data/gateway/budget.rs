//! Bounds the memory of uploads. A file is held in memory until it has been read back from the store.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest file. restic's packs have about 16 MiB, except that of a directory with very many files.
pub const MAX_FILE_BYTES: u32 = 128 << 20;
/// One site can use at most half of this, so that it cannot stop the others.
const TOTAL_BYTES: usize = 2 * MAX_FILE_BYTES as usize;

pub struct Budget {
    total: Arc<Semaphore>,
    sites: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for Budget {
    fn default() -> Self {
        Self { total: Arc::new(Semaphore::new(TOTAL_BYTES)), sites: Mutex::default() }
    }
}

impl Budget {
    /// Waits until a site may hold this many bytes. They are free again when the result is dropped.
    pub async fn take(&self, site: &str, bytes: u32) -> [OwnedSemaphorePermit; 2] {
        let take = async |from: Arc<Semaphore>| {
            from.acquire_many_owned(bytes).await.expect("the semaphore is never closed")
        };
        [take(self.of(site)).await, take(self.total.clone()).await]
    }

    fn of(&self, site: &str) -> Arc<Semaphore> {
        let mut sites = self.sites.lock();
        sites.get(site).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::new(Semaphore::new(MAX_FILE_BYTES as usize));
            sites.retain(|_, old| old.strong_count() > 0);
            sites.insert(site.to_owned(), Arc::downgrade(&new));
            new
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn one_site_leaves_room_for_another_and_the_total_is_bounded() {
        let budget = Budget::default();
        let take = |site, bytes| budget.take(site, bytes).now_or_never();
        let first = take("a", MAX_FILE_BYTES).unwrap();
        assert!(take("a", 1).is_none());
        let _second = take("b", MAX_FILE_BYTES).unwrap();
        assert!(take("c", 1).is_none());
        drop(first);
        assert!(take("c", 1).is_some());
    }
}
