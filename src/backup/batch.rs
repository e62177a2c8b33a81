//! Backups that wait together share one survey of the cluster. It counts only for those that were there before it
//! began, so that none misses what was written before it was asked for.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use tokio::sync::Mutex;

use crate::api::{Backup, BackupPurpose};
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::pages::Lists;
use crate::cluster::objects::site_objects::Survey;
use crate::cluster::{Context, Error, Result, count};

/// Fewer Backups than this read their own sites,
pub const MANY: usize = 8;
/// and so do fewer than one for so many namespaces: a survey lists all of them.
const NAMESPACES: usize = 20;
/// A batch is complete when no Backup has come for so long,
const QUIET: Duration = Duration::from_millis(200);
/// or after so long.
const GATHER: Duration = Duration::from_secs(60);
const SURVEY_LIMIT: Duration = Duration::from_secs(120);
/// Who still waits after so long is of the next batch.
const LASTS: Duration = Duration::from_secs(300);
/// For how long those of a batch share what kinds there are, and which of them nobody uses.
const SHARED: Duration = Duration::from_secs(1);

pub struct Batches {
    open: Store<DeserializeGuard<Backup>>,
    last: Mutex<Batch>,
}

#[derive(Default)]
struct Batch {
    /// UIDs of Backups.
    members: HashSet<String>,
    survey: Option<Arc<Survey>>,
}

/// Not what a deletion rests on, nor one with a status: it has waited for something, its hooks for example, and
/// must see what came of that.
fn may_share(backup: &Backup) -> bool {
    backup.status.is_none() && backup.spec.purpose != BackupPurpose::BeforeDeletion
}

impl Batches {
    pub fn of(open: Store<DeserializeGuard<Backup>>) -> Self {
        Self { open, last: Mutex::default() }
    }

    /// None: this Backup reads its own site.
    pub async fn survey_for(&self, ctx: &Context, backup: &Backup) -> Option<Arc<Survey>> {
        let uid = backup.uid().filter(|_| may_share(backup))?;
        let mut batch = self.last.lock().await;
        if batch.survey.as_ref().is_some_and(|survey| survey.begun.elapsed() > LASTS) {
            *batch = Batch::default();
        }
        if !batch.members.contains(&uid) {
            if self.waiting().difference(&batch.members).count() < MANY {
                return None;
            }
            *batch = Batch { members: self.gather().await, survey: None };
            let surveyed = tokio::time::timeout(SURVEY_LIMIT, survey(ctx, batch.members.len()));
            match surveyed.await.unwrap_or(Err(Error::Timeout { seconds: SURVEY_LIMIT.as_secs() }))
            {
                Ok(survey) => batch.survey = survey.map(Arc::new),
                Err(error) => tracing::warn!("each backup that waits reads its own site: {error}"),
            }
        }
        batch.survey.clone().filter(|_| batch.members.contains(&uid))
    }

    fn waiting(&self) -> HashSet<String> {
        let open = self.open.state();
        let sharing = open.iter().flat_map(|backup| &backup.0).filter(|backup| may_share(backup));
        sharing.filter_map(ResourceExt::uid).collect()
    }

    async fn gather(&self) -> HashSet<String> {
        let (begun, mut before) = (Instant::now(), self.waiting());
        loop {
            // The longer they have come, the less a pause says.
            tokio::time::sleep(QUIET + begun.elapsed() / 10).await;
            let now = self.waiting();
            if now.is_subset(&before) || begun.elapsed() > GATHER {
                return now;
            }
            before = now;
        }
    }
}

/// None: it would cost more than it saves so many backups.
async fn survey(ctx: &Context, backups: usize) -> Result<Option<Survey>> {
    let namespaces = count::<Namespace>(&ctx.client).await?;
    if usize::try_from(namespaces).ok() > Some(backups * NAMESPACES) {
        return Ok(None);
    }
    let kinds = ctx.kinds(Duration::ZERO).await?;
    let survey = Survey::take(&ctx.client, &kinds).await;
    let survey = survey.map_err(|error| Error::answer("survey the cluster", error))?;
    tracing::info!(backups, took = ?survey.begun.elapsed(), "surveyed the cluster");
    Ok(Some(survey))
}

/// How one backup sees the cluster.
pub struct View {
    pub kinds: Arc<Kinds>,
    pub lists: Lists,
    pub survey: Option<Arc<Survey>>,
}

impl View {
    pub async fn now(ctx: &Context, survey: Option<Arc<Survey>>) -> Result<Self> {
        let now = Instant::now();
        let age = survey.as_ref().map_or(Duration::ZERO, |survey| (now - survey.ended).min(SHARED));
        Ok(Self { kinds: ctx.kinds(age).await?, lists: ctx.lists.since(now - age), survey })
    }

    /// How old the survey is.
    pub fn age(&self) -> Duration {
        self.survey.as_ref().map_or(Duration::ZERO, |survey| survey.begun.elapsed())
    }
}
