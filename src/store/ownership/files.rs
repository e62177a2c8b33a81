//! The files that name the owner of the store and show that it is running.
//!
//! They are neither signed nor encrypted, because a cluster with other keys must understand them.
//! A claim is created once per change of owner, so a conditional put decides between two claimants.

use bytes::Bytes;
use chrono::Utc;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _, PutMode};
use serde::{Deserialize, Serialize};

use crate::store::backend::{Store, upload};
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/owner/v1";
/// The placeholder for an owner whose claim is damaged.
const UNKNOWN: &str = "unknown";

/// The content of a claim and of a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    pub format: String,
    /// The UID of the namespace `kube-system`.
    pub cluster: String,
    /// Increases with each change of owner. The highest term is the current one.
    pub term: u64,
    /// The time without a heartbeat after which the owner can be replaced. It stops writing after
    /// half of this time.
    pub takeover_seconds: u64,
    /// The time on the owner's clock. It makes each heartbeat unique and is never compared with a
    /// clock.
    pub time: String,
}

impl Owner {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let owner: Self = serde_json::from_slice(bytes).ok()?;
        // Validate the name, because it appears in a command that users copy.
        let is_uid = (1..=64).contains(&owner.cluster.len())
            && owner.cluster.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_uid.then_some(owner)
    }

    fn unknown(term: u64) -> Self {
        let (format, cluster) = (FORMAT.to_owned(), UNKNOWN.to_owned());
        Self { format, cluster, term, takeover_seconds: 0, time: String::new() }
    }

    fn bytes(&self) -> Bytes {
        Bytes::from(format!("{}\n", serde_json::json!(self)))
    }
}

#[derive(Debug)]
pub struct Observed {
    pub owner: Option<Owner>,
    /// False if only the heartbeat names the owner, because a lifecycle rule removed the claim.
    pub has_claim: bool,
    pub heartbeat: Option<Bytes>,
}

impl Store {
    pub(super) async fn read_owner(&self) -> Result<Observed, StoreError> {
        self.check_available().await?;
        let claims = self.list(layout::CLAIMS).await?;
        let terms = claims.iter().filter_map(|file| file.location.filename()?.parse::<u64>().ok());
        let newest = terms.max();
        let claim = match newest {
            Some(term) => self.get(&Path::from(layout::claim(term))).await?,
            None => None,
        };
        let claim = claim.and_then(|bytes| Owner::parse(&bytes));
        let heartbeat = self.get(&Path::from(layout::HEARTBEAT)).await?;
        let beating = heartbeat.as_ref().and_then(|bytes| Owner::parse(bytes));
        let owner = match (claim, beating.filter(|beating| Some(beating.term) >= newest)) {
            // Two clusters claimed the same term. The claim file takes precedence.
            (Some(claim), Some(beating))
                if claim.term == beating.term && claim.cluster != beating.cluster =>
            {
                Some(claim)
            }
            (claim, beating) => beating.or(claim).or_else(|| newest.map(Owner::unknown)),
        };
        let has_claim = owner.as_ref().is_some_and(|owner| Some(owner.term) == newest);
        Ok(Observed { owner, has_claim, heartbeat })
    }

    /// Creates the claim of this term. Returns false if another one exists.
    pub(super) async fn write_claim(&self, owner: &Owner) -> Result<bool, StoreError> {
        let path = Path::from(layout::claim(owner.term));
        match upload::put(&*self.objects, &path, owner.bytes(), PutMode::Create).await {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(self.unwritable(error)),
        }
    }

    /// Overwrites the heartbeat, or creates a new file if the bucket forbids overwriting. Returns whether the
    /// bucket keeps the earlier ones.
    pub(super) async fn write_heartbeat(&self, owner: &Owner) -> Result<bool, StoreError> {
        let error =
            match self.objects.put(&Path::from(layout::HEARTBEAT), owner.bytes().into()).await {
                // Google gives every file a version, even in a bucket that keeps none.
                Ok(_) if self.url.starts_with("gs:") => return Ok(false),
                Ok(written) => return Ok(upload::is_versioned(written.version.as_deref())),
                Err(error) => error,
            };

        let path = Path::from(layout::appended_heartbeat(owner.term, Utc::now()));
        let put = upload::put(&*self.objects, &path, owner.bytes(), PutMode::Create);
        put.await.map(|()| true).map_err(|_| self.unwritable(error))
    }

    /// Advances `newest` to the last heartbeat that was created as a new file.
    pub(super) async fn find_appended_heartbeat(
        &self,
        newest: &mut Option<Path>,
    ) -> Result<(), StoreError> {
        let directory = Path::from(layout::HEARTBEATS);
        let mut files = match newest.as_ref() {
            Some(offset) => self.objects.list_with_offset(Some(&directory), offset),
            None => self.objects.list(Some(&directory)),
        };
        while let Some(file) = files.try_next().await.map_err(|error| self.unreadable(error))? {
            *newest = newest.take().max(Some(file.location));
        }
        Ok(())
    }
}
