//! Tracks which cluster owns the store, and allows or refuses this process's writes accordingly.

mod decide;
mod files;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use chrono::Utc;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};

pub use self::decide::Role;
use self::decide::{Facts, decide};
use self::files::{FORMAT, Observed, Owner};
use crate::cluster::objects::digest::digest_of;
use crate::store::backend::access::{OtherCluster, Permit};
use crate::store::backend::{Store, upload};
use crate::store::error::StoreError;
use crate::store::layout;

/// The number of checks per takeover period.
const CHECKS: u32 = 8;
/// The number of notes that are moved concurrently.
const MAX_IN_FLIGHT: usize = 16;

/// The last cluster that is known to have run as the owner of a store. It must survive restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenOwner {
    pub store_url: String,
    pub cluster: String,
}

/// The parts of the owner's files that change while it runs.
#[derive(Debug)]
struct Pulse {
    term: Option<u64>,
    heartbeat: Option<Bytes>,
    appended: Option<Path>,
}

impl Pulse {
    /// Whether something was written since `earlier`. A deleted file does not show that the owner
    /// is running.
    fn follows(&self, earlier: &Self) -> bool {
        self.term > earlier.term
            || self.appended > earlier.appended
            || (self.heartbeat.is_some() && self.heartbeat != earlier.heartbeat)
    }
}

/// The leader's view of the ownership. Call [`Ownership::reconcile`] every [`Ownership::interval`].
#[derive(Debug)]
pub struct Ownership {
    store: Store,
    cluster: String,
    takeover_after: Duration,
    seen: Option<SeenOwner>,
    /// The highest term that was seen.
    term: u64,
    appended: Option<Path>,
    pulse: Option<Pulse>,
    /// The start of the uninterrupted series of checks that found the same pulse.
    silent_since: Option<Instant>,
    /// When the last heartbeat was sent, if the bucket keeps every one.
    kept_heartbeat: Option<Instant>,
}

impl Store {
    /// Refuses writes from now on, until an [`Ownership`] confirms that this cluster is the owner.
    pub fn require_ownership(&self) {
        self.access.set_permit(Permit::Unconfirmed);
        self.access.set_other_cluster(OtherCluster::Unknown);
    }

    /// Whether this cluster has written a claim, and the store has none. Reprieve never deletes one.
    pub async fn has_lost_claim(&self) -> Result<bool, StoreError> {
        if !self.access.has_claimed() || !self.list(layout::CLAIMS).await?.is_empty() {
            return Ok(false);
        }
        self.check_available().await?;
        // A directory that was only unmounted may have returned since the first list.
        Ok(self.list(layout::CLAIMS).await?.is_empty())
    }

    /// Returns the result of the last ownership check.
    pub fn other_cluster(&self) -> OtherCluster {
        self.access.other_cluster()
    }

    /// Treats this store as the one with that URL, for a test that opens a bucket through its directory.
    #[cfg(feature = "sandbox")]
    pub fn known_as(self, url: &str) -> Self {
        Self { url: url.to_owned(), ..self }
    }

    /// Returns a value that distinguishes this store from its copies.
    pub fn url_digest(&self) -> String {
        digest_of(self.url().trim_end_matches('/').as_bytes())
    }
}

impl Ownership {
    pub fn new(
        store: &Store,
        cluster: &str,
        takeover_after: Duration,
        seen: Option<SeenOwner>,
    ) -> Self {
        store.require_ownership();
        let side = PrefixStore::new(store.objects.clone(), layout::standby(cluster));
        store.access.set_side(Arc::new(side));
        Self {
            store: store.clone(),
            cluster: cluster.to_owned(),
            takeover_after,
            seen,
            term: 0,
            appended: None,
            pulse: None,
            silent_since: None,
            kept_heartbeat: None,
        }
    }

    pub fn interval(&self) -> Duration {
        self.takeover_after / CHECKS
    }

    pub fn seen(&self) -> Option<&SeenOwner> {
        self.seen.as_ref()
    }

    /// Checks which cluster owns the store, and writes a claim or a heartbeat if it is this one.
    /// `command` is the owner that an administrator has asked to replace. In read-only mode nothing
    /// is written, and [`Role::Owner`] only means that no other cluster would prevent writing.
    /// `record_loss` runs before a claim that has vanished is written again.
    pub async fn reconcile(
        &mut self,
        command: Option<&str>,
        record_loss: impl Future<Output = Result<(), crate::cluster::Error>>,
    ) -> Result<Role, StoreError> {
        let (started, wall) = (Instant::now(), SystemTime::now());
        // A failed check resets the timer, because the owner may also have been unable to reach the
        // store.
        let silent_since = self.silent_since.take();
        let observed = self.store.read_owner().await;
        self.store.access.set_unreadable(observed.as_ref().err().map(StoreError::to_string));
        let Observed { owner, has_claim, heartbeat } = observed?;
        let name = owner.as_ref().map(|owner| owner.cluster.as_str());
        let term = owner.as_ref().map(|owner| owner.term);
        self.term = self.term.max(term.unwrap_or(0));
        let url = self.store.url();
        self.seen.take_if(|seen| seen.store_url != url && Some(seen.cluster.as_str()) != name);

        let mut silent_for = Duration::ZERO;
        if let Some(other) = name.filter(|name| *name != self.cluster) {
            // Stop writes first, because the following steps can fail.
            if self.store.check_writable().is_ok() {
                self.store.require_ownership();
            }
            self.store.find_appended_heartbeat(&mut self.appended).await?;
            let pulse = Pulse { term, heartbeat, appended: self.appended.clone() };
            if self.pulse.as_ref().is_some_and(|earlier| pulse.follows(earlier)) {
                self.remember(other.to_owned());
            }
            let since = silent_since.unwrap_or_else(Instant::now);
            silent_for = started.saturating_duration_since(since);
            (self.pulse, self.silent_since) = (Some(pulse), Some(since));
        }
        // The owner's setting determines its heartbeat interval, so a shorter local setting must
        // not apply.
        let theirs = Duration::from_secs(owner.as_ref().map_or(0, |owner| owner.takeover_seconds));
        let role = decide(&Facts {
            cluster: &self.cluster,
            owner: name,
            seen_running: self.seen.as_ref().map(|seen| seen.cluster.as_str()),
            command,
            silent_for,
            takeover_after: self.takeover_after.max(theirs),
        });
        if role != Role::Owner {
            self.store.access.set_permit(Permit::Refused(role.message()));
        } else if !self.store.is_read_only() {
            if !has_claim && self.seen.is_some() {
                self.store.check_available().await?;
                record_loss.await.map_err(|error| self.store.write_error(error))?;
            }
            let own_term = term.filter(|_| name == Some(self.cluster.as_str()));
            if own_term.is_none() || !has_claim || self.is_heartbeat_due() {
                self.kept_heartbeat = self.confirm(own_term, has_claim).await?.then_some(started);
                let valid = self.takeover_after / 2;
                self.store.access.set_permit(Permit::Until(started + valid, wall + valid));
            }
            self.remember(self.cluster.clone());
        }
        self.store.access.set_other_cluster(match role {
            Role::Owner => OtherCluster::Absent,
            Role::Waiting { .. } => OtherCluster::Unknown,
            Role::Standby { .. } => OtherCluster::Running,
        });
        Ok(role)
    }

    /// S3 throttles a bucket with millions of versions of one file, and an object lock keeps them all. Such a bucket
    /// gets a heartbeat only at every third check, which is the last one before the permit ends.
    fn is_heartbeat_due(&self) -> bool {
        self.store.check_writable().is_err()
            || self.kept_heartbeat.is_none_or(|sent| sent.elapsed() > self.interval() * 9 / 4)
    }

    fn remember(&mut self, cluster: String) {
        self.seen = Some(SeenOwner { store_url: self.store.url().to_owned(), cluster });
    }

    /// Writes the claim if it is missing, and a heartbeat. Returns whether the bucket keeps earlier heartbeats.
    async fn confirm(&self, own_term: Option<u64>, has_claim: bool) -> Result<bool, StoreError> {
        let owner = Owner {
            format: FORMAT.to_owned(),
            cluster: self.cluster.clone(),
            term: own_term.unwrap_or(self.term.saturating_add(1)),
            takeover_seconds: self.takeover_after.as_secs(),
            time: Utc::now().to_rfc3339(),
        };
        let lost = || self.store.write_error("another cluster claimed it at the same time");
        let needs_claim = own_term.is_none() || !has_claim;
        if needs_claim && !self.store.write_claim(&owner).await? {
            return Err(lost());
        }
        let is_kept = self.store.write_heartbeat(&owner).await?;
        // After a gap in the heartbeats, another cluster may have taken over since the claim was
        // read.
        if self.store.check_writable().is_err() {
            let current = self.store.read_owner().await?.owner;
            if current.is_none_or(|current| current.cluster != self.cluster) {
                return Err(lost());
            }
        }
        Ok(is_kept)
    }

    /// Moves the notes that Restores wrote on standby into the main store. It is safe to interrupt
    /// and repeat.
    pub async fn publish_notes(&self) -> Result<(), StoreError> {
        let store = &self.store;
        let Some(side) = store.access.side().filter(|_| store.check_writable().is_ok()) else {
            return Ok(());
        };
        let listed: Result<Vec<Path>, Error> =
            side.list(None).map_ok(|file| file.location).try_collect().await;
        let paths = listed.map_err(|error| store.unreadable(error))?;
        // The next call picks up any note that is being written concurrently.
        store.access.set_has_notes(!paths.is_empty());
        for batch in paths.chunks(MAX_IN_FLIGHT) {
            store.check_writable()?;
            let moves: Vec<_> = batch.iter().map(|path| move_note(store, &*side, path)).collect();
            futures::future::try_join_all(moves).await.map_err(|error| store.unwritable(error))?;
        }
        Ok(())
    }
}

async fn move_note(store: &Store, side: &dyn ObjectStore, path: &Path) -> Result<(), Error> {
    let bytes = side.get(path).await?.bytes().await?;
    match upload::put(&*store.objects, path, bytes, PutMode::Create).await {
        Ok(()) | Err(Error::AlreadyExists { .. }) => {}
        Err(error) => return Err(error),
    }
    // A bucket that forbids deletion keeps the copy. That must not block the other notes.
    if let Err(error) = side.delete(path).await {
        tracing::debug!(%path, %error, "cannot delete the standby copy of a file");
    }
    Ok(())
}
