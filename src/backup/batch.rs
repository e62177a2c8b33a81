//! Lets Backups that are pending at the same time share one metadata list of the cluster.
//!
//! Only Backups that existed before the list started may use it. This guarantees that a backup
//! includes every write that preceded its creation.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use tokio::sync::Mutex;

use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::pages::Lists;
use crate::cluster::objects::site_objects::SharedMetadata;
use crate::cluster::{Context, Error, Result, count};
use crate::kinds::{Backup, BackupPurpose, Time};

/// Minimum number of pending Backups for a batch. Fewer Backups each read their own Site.
pub const MIN_BATCH_SIZE: usize = 8;
/// Maximum number of cluster namespaces per Backup in a batch. The shared list covers all
/// namespaces, so it does not pay off above this ratio.
const MAX_NAMESPACES_PER_BACKUP: usize = 20;
/// A batch closes when no Backup has arrived for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(200);
/// The scheduler creates Backups once a second. A batch that closes in between may be too small to share a list.
const SCHEDULED_QUIET_PERIOD: Duration = Duration::from_millis(1200);
/// A batch closes after this long at the latest.
const MAX_GATHER_TIME: Duration = Duration::from_secs(60);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(120);
/// Lifetime of a shared list. Backups that are still pending after that join the next batch.
const SURVEY_MAX_AGE: Duration = Duration::from_secs(300);
/// How long the members of a batch share discovery results, including which kinds have no objects.
const SHARED_MAX_AGE: Duration = Duration::from_secs(1);
/// The same for Backups with snapshots, which become ready one after the other.
const MAX_SHARED_SECONDS: i64 = 5;

pub struct Batches {
    open: Store<DeserializeGuard<Backup>>,
    last: Mutex<Batch>,
}

#[derive(Default)]
struct Batch {
    /// The UIDs of the Backups in the batch.
    members: HashSet<String>,
    survey: Option<Arc<SharedMetadata>>,
}

/// Returns whether a Backup may use a shared list. A backup for a deletion never does. Neither does
/// a Backup with a status, because it has waited for something, such as its hooks, and must see the
/// result.
fn may_share(backup: &Backup) -> bool {
    backup.status.is_none() && backup.spec.purpose != BackupPurpose::BeforeDeletion
}

impl Batches {
    pub fn of(open: Store<DeserializeGuard<Backup>>) -> Self {
        Self { open, last: Mutex::default() }
    }

    /// Returns the batch's shared list, or `None` if this Backup must read its own Site.
    pub async fn survey_for(&self, ctx: &Context, backup: &Backup) -> Option<Arc<SharedMetadata>> {
        let uid = backup.uid().filter(|_| may_share(backup))?;
        let mut batch = self.last.lock().await;
        if batch.survey.as_ref().is_some_and(|survey| survey.started.elapsed() > SURVEY_MAX_AGE) {
            *batch = Batch::default();
        }
        if !batch.members.contains(&uid) {
            if self.waiting().difference(&batch.members).count() < MIN_BATCH_SIZE {
                return None;
            }
            let namespaces = count::<Namespace>(&ctx.client).await.ok()?;
            let enough = usize::try_from(namespaces).ok()?.div_ceil(MAX_NAMESPACES_PER_BACKUP);
            let is_scheduled = backup.spec.purpose == BackupPurpose::Scheduled;
            *batch = Batch {
                members: self.gather(if is_scheduled { enough } else { 0 }).await,
                survey: None,
            };
            if batch.members.len() < enough {
                return None;
            }
            let surveyed = tokio::time::timeout(SURVEY_TIMEOUT, survey(ctx, batch.members.len()));
            match surveyed
                .await
                .unwrap_or(Err(Error::Timeout { seconds: SURVEY_TIMEOUT.as_secs() }))
            {
                Ok(survey) => batch.survey = Some(Arc::new(survey)),
                Err(error) => tracing::warn!(
                    "cannot share a metadata list, so each pending Backup reads its own Site: \
                     {error}"
                ),
            }
        }
        batch.survey.clone().filter(|_| batch.members.contains(&uid))
    }

    fn waiting(&self) -> HashSet<String> {
        let open = self.open.state();
        let sharing = open.iter().flat_map(|backup| &backup.0).filter(|backup| may_share(backup));
        sharing.filter_map(ResourceExt::uid).collect()
    }

    /// Waits longer while there are fewer Backups than `wanted`.
    async fn gather(&self, wanted: usize) -> HashSet<String> {
        let (started, mut before) = (Instant::now(), self.waiting());
        loop {
            let quiet = if before.len() < wanted { SCHEDULED_QUIET_PERIOD } else { QUIET_PERIOD };
            // The longer Backups have been arriving, the longer a pause must be to close the batch.
            tokio::time::sleep(quiet + started.elapsed() / 10).await;
            let now = self.waiting();
            if now.is_subset(&before) || started.elapsed() > MAX_GATHER_TIME {
                return now;
            }
            before = now;
        }
    }
}

/// Lists the cluster's metadata.
async fn survey(ctx: &Context, backups: usize) -> Result<SharedMetadata> {
    let kinds = ctx.kinds(Duration::ZERO).await?;
    let survey = SharedMetadata::take(&ctx.client, &kinds).await;
    let survey =
        survey.map_err(|error| Error::other("list the cluster's object metadata", error))?;
    tracing::info!(backups, took = ?survey.started.elapsed(), "listed the cluster's object metadata for a batch of Backups");
    Ok(survey)
}

/// Returns how old the discovery results for a Backup with snapshots may be. They must be from after the
/// request for its snapshots, and hooks can create objects later than that.
pub fn age_of_snapshots(backup: &Backup, now: Time) -> Duration {
    let status = backup.status.iter().filter(|it| {
        it.after_snapshot_hooks.is_empty() && backup.spec.purpose != BackupPurpose::BeforeDeletion
    });
    let requested = status.flat_map(|it| &it.snapshots).filter_map(|it| it.start_time).max();
    // Both times are rounded down to a second.
    let seconds = requested.map_or(0, |time| now.seconds_since(time) - 1);
    Duration::from_secs(seconds.clamp(0, MAX_SHARED_SECONDS).unsigned_abs())
}

/// The cluster state that one backup works from.
pub struct View {
    pub kinds: Arc<Kinds>,
    pub lists: Lists,
    pub survey: Option<Arc<SharedMetadata>>,
}

impl View {
    /// Without a shared list, the results of discovery may have this `max_age`.
    pub async fn now(
        ctx: &Context,
        survey: Option<Arc<SharedMetadata>>,
        max_age: Duration,
    ) -> Result<Self> {
        let now = Instant::now();
        let age =
            survey.as_ref().map_or(max_age, |survey| (now - survey.ended).min(SHARED_MAX_AGE));
        Ok(Self { kinds: ctx.kinds(age).await?, lists: ctx.lists.since(now - age), survey })
    }

    /// Returns the age of the shared metadata list.
    pub fn age(&self) -> Duration {
        self.survey.as_ref().map_or(Duration::ZERO, |survey| survey.started.elapsed())
    }
}
