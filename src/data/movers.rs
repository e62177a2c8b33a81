//! Starts movers within their limit, and reports their progress.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams};
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use super::job::{Direction, LiveMover, MoverSettings, Transfer};
use super::metrics::DataMetrics;
use super::mount_results::MountResults;
use super::queue::{Limit, MIN_MOVERS, Need, Queue, Request};
use super::report::{Cause, Failure, Report, hex};
use super::roster::{Entry, Roster};
use super::supply::describe_taken;
use super::ticket::{Access, KEY_BYTES, TicketKey};
use super::{ledger, refusal, volumes};
use crate::cluster::objects::disks::index::VolumeIndex;
use crate::cluster::objects::disks::snapshot_lists::select;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::warnings::volume_warnings;
use crate::cluster::objects::untyped::{self, api_kind};
use crate::cluster::runtime::schedule::hash;
use crate::cluster::{Context, Error, Result};
use crate::kinds::names;
use crate::store::{Placement, Repository, Store};

/// How long callers share one list of the Jobs and their Pods.
const MAX_AGE: Duration = Duration::from_secs(10);
/// How long a Pod may be pending before its events are read.
const USUAL_START_SECONDS: i64 = 20;
/// A ticket outlasts its Job by this time, because clocks differ.
const TICKET_MARGIN_SECONDS: i64 = 120;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The transfer has no Job, and must wait for a free mover.
    Queued,
    /// The transfer has no Job, and may start now.
    Turn,
    /// Holds the problem that delays the Job, if there is one.
    Running(Option<String>),
    Ended(Report),
}

/// The movers of all Backups and Restores.
#[derive(Clone)]
pub struct Movers {
    pub(super) ctx: Context,
    pub(super) store: Store,
    /// Whether the repositories are those in the source store.
    reads_source: bool,
    pub(super) settings: Arc<MoverSettings>,
    pub(crate) queue: Queue,
    pub(super) roster: Arc<Mutex<Roster>>,
    pub volumes: VolumeIndex,
    pub mount_results: Arc<parking_lot::Mutex<MountResults>>,
    /// The bytes that the next attempt of a transfer requests. After a restart, it begins with the first size again.
    pub larger_volumes: Arc<parking_lot::Mutex<HashMap<String, i64>>>,
}

pub(super) fn random_hex(bytes: usize) -> Result<String> {
    let mut random = vec![0; bytes];
    let filled = aws_lc_rs::rand::fill(&mut random);
    filled.map_err(|_| Error::other("generate a key", "the random number generator failed"))?;
    Ok(hex(&random))
}

/// Lists the objects of a kind in the movers' namespace.
pub(super) async fn list(
    ctx: &Context,
    api_version: &str,
    kind: &str,
    labels: &str,
) -> Result<Vec<Value>> {
    let plural = format!("{}s", kind.to_lowercase());
    let namespace = (kind != "PersistentVolume").then_some(names::DATA_NAMESPACE);
    let kind = api_kind(api_version, kind, &plural, namespace.is_some());
    let listed = select(&ctx.client, kind, namespace, labels).await;
    Ok(listed.map_err(|error| Error::other(format!("list {plural}"), error))?.unwrap_or_default())
}

/// Reads the Jobs with these labels and their Pods, by name.
pub(super) async fn live_movers(ctx: &Context, labels: &str) -> Result<HashMap<String, LiveMover>> {
    // Read the Jobs first, so that the Pod of a finished Job is finished too.
    let jobs = list(ctx, "batch/v1", "Job", labels).await?;
    let mut pods = list(ctx, "v1", "Pod", "").await?;
    pods.sort_by_cached_key(|pod| pod["metadata"]["creationTimestamp"].to_string());
    let mover = |job: Value| {
        let metadata = &job["metadata"];
        let owned =
            |pod: &mut Value| pod["metadata"]["ownerReferences"][0]["uid"] == metadata["uid"];
        let pods = pods.extract_if(.., owned).collect();
        (metadata["name"].as_str().unwrap_or_default().to_owned(), LiveMover { job, pods })
    };
    Ok(jobs.into_iter().map(mover).collect())
}

impl Movers {
    pub fn new(
        ctx: Context,
        store: Store,
        settings: MoverSettings,
        queue: Queue,
        limit: Option<u16>,
    ) -> Self {
        queue.lock().movers = Limit::new(limit, MIN_MOVERS);
        Self {
            ctx,
            store,
            reads_source: false,
            settings: Arc::new(settings),
            queue,
            roster: Arc::default(),
            volumes: VolumeIndex::default(),
            mount_results: Arc::default(),
            larger_volumes: Arc::default(),
        }
    }

    /// Returns the movers for a Site that moves here.
    pub fn reading_source(self) -> Self {
        Self { reads_source: true, ..self }
    }

    pub fn keep_last_snapshot(&self) -> bool {
        self.settings.keep_last_snapshot
    }

    pub fn limit(&self) -> usize {
        self.queue.lock().movers.count
    }

    /// Passes the number of running movers on to the queue and the metrics.
    pub(super) fn count(&self, roster: &Roster) {
        let running = roster.running(self.ctx.now());
        self.queue.lock().running = running;
        self.ctx.metrics.of::<DataMetrics>().running.set(running.total() as i64);
    }

    /// Lists the Jobs unless that was done a moment ago.
    pub async fn refresh(&self) -> Result<()> {
        self.current().await.map(drop)
    }

    /// Makes the next caller list the Jobs.
    pub async fn forget_list(&self) {
        self.roster.lock().await.listed = None;
    }

    async fn current(&self) -> Result<MutexGuard<'_, Roster>> {
        let mut roster = self.roster.lock().await;
        if roster.listed.is_none_or(|at| at.elapsed() >= MAX_AGE) {
            roster.replace(live_movers(&self.ctx, names::LABEL_MOVER).await?);
            self.count(&roster);
        }
        Ok(roster)
    }

    /// Returns the progress of a transfer, and queues it if it has no Job. It makes requests of its own
    /// only while a Job waits for its volume, so a thousand transfers can ask every second.
    pub async fn poll(&self, transfer: &Transfer) -> Result<Progress> {
        let name = transfer.name();
        let mut roster = self.current().await?;
        let Some(entry) = roster.jobs.get_mut(&name) else {
            let request = Request {
                name,
                owner: transfer.owner.clone(),
                rank: transfer.rank,
                need: Need::Mover,
            };
            let blocker = self.queue.lock().ask(request, Instant::now());
            return Ok(if blocker.is_none() { Progress::Turn } else { Progress::Queued });
        };

        let mover = &entry.mover;
        entry.transfer.get_or_insert_with(|| Transfer {
            timeout_seconds: mover.timeout_seconds(),
            ..transfer.clone()
        });
        let progress = match mover.result().or_else(|| mover.not_started(mover.age(self.ctx.now())))
        {
            Some(report) => Progress::Ended(report),
            None => Progress::Running(mover.problem().map(|it| it.message)),
        };
        drop(roster);

        Ok(self.admit_once(&name).await?.map_or(progress, |it| Progress::Ended(Report::Failed(it))))
    }

    /// Decides the admission of a Job if that is due. Returns why it may not run.
    pub(super) async fn admit_once(&self, name: &str) -> Result<Option<Failure>> {
        let (transfer, credentials) = match self.roster.lock().await.jobs.get(name) {
            Some(Entry { admitted: Some(result), .. }) => return Ok(result.clone().err()),
            Some(Entry { mover, transfer: Some(transfer), credentials, .. })
                if mover.awaits_admission() =>
            {
                (transfer.clone(), credentials.clone())
            }
            _ => return Ok(None),
        };

        let Some(result) = self.admit(&transfer, credentials).await? else { return Ok(None) };
        self.record_admission(name, result.clone()).await;
        Ok(result.err())
    }

    async fn record_admission(&self, name: &str, result: Result<(), Failure>) {
        let mut roster = self.roster.lock().await;
        if let Some(entry) = roster.jobs.get_mut(name) {
            entry.admitted = Some(result);
            entry.credentials = None;
        }
        self.count(&roster);
    }

    /// Lets a Pod start if it has the volume that was meant, and does not write to shared storage. With
    /// `WaitForFirstConsumer`, the volume exists only after the Pod. Returns `None` until then.
    async fn admit(
        &self,
        transfer: &Transfer,
        credentials: Option<Value>,
    ) -> Result<Option<Result<(), Failure>>> {
        let claim = volumes::claim_of(&transfer.name());
        let (Some(claim), Some(live)) = volumes::claim_and_volume(&self.ctx, &claim).await? else {
            return Ok(None);
        };
        if !volumes::is_meant_for(&self.ctx, &live, &claim).await? {
            let why = format!(
                "the mover was not started, because {}",
                describe_taken(&Volume::of(&live).name)
            );
            return Ok(Some(Err(Failure::new(Cause::Occupied, why))));
        }
        if volumes::is_new_for(&live, &claim) && !volumes::is_alias(&live) {
            ledger::record(&self.ctx, &self.store, transfer, &live).await?;
        }
        if transfer.direction == Direction::Backup {
            return self.provide_secret(transfer, credentials).await.map(Some);
        }
        let all = self.volumes.get(&self.ctx.client, &transfer.owner.uid).await?;
        let (volume, original) =
            (Volume::of(&live), &live["metadata"]["annotations"][volumes::ALIAS_OF]);
        if let Some(other) = all.sharing(&volume).find(|other| original != *other) {
            let why = format!(
                "the volume shares its storage with PersistentVolume {other}, so nothing was written to it"
            );
            return Ok(Some(Err(Failure::new(Cause::Occupied, why))));
        }
        if let Some(name) = original.as_str()
            && let Some(target) = volumes::volume(&self.ctx, name).await?
        {
            volumes::set_half_filled(&self.ctx, &target, Some(transfer)).await?;
        }
        self.provide_secret(transfer, credentials).await.map(Some)
    }

    async fn credentials_for(&self, transfer: &Transfer) -> Result<Result<Value, Failure>> {
        let access =
            if transfer.direction == Direction::Backup { Access::Append } else { Access::Read };
        self.credentials(&transfer.repository, access, transfer.deadline_seconds()).await
    }

    async fn provide_secret(
        &self,
        transfer: &Transfer,
        known: Option<Value>,
    ) -> Result<Result<(), Failure>> {
        let credentials = match known {
            Some(known) => Ok(known),
            None => self.credentials_for(transfer).await?,
        };
        let data = match credentials {
            Ok(data) => json!({ "stringData": data }),
            Err(failure) => return Ok(Err(failure)),
        };
        let (client, secret) = (&self.ctx.client, transfer.object("v1", "Secret", data.clone()));
        // The ticket in a Secret from before a restart may be about to expire.
        match untyped::read(client, &secret).await? {
            Some(old) => drop(untyped::patch(client, &old, data).await?),
            None => untyped::create(client, &secret).await?,
        }
        Ok(Ok(()))
    }

    /// Like [`Movers::poll`], but also finds out why a Job does not start, and logs a failure.
    pub async fn progress(&self, transfer: &Transfer) -> Result<Progress> {
        let (name, progress) = (transfer.name(), self.poll(transfer).await?);
        let Some(mover) = self.roster.lock().await.jobs.get(&name).map(|it| it.mover.clone())
        else {
            return Ok(progress);
        };
        match &progress {
            Progress::Running(_)
                if mover.is_pending() && mover.age(self.ctx.now()) > USUAL_START_SECONDS =>
            {
                if let Some(failure) = refusal::of_pod(&self.ctx, &mover).await? {
                    self.record_admission(&name, Err(failure.clone())).await;
                    return Ok(Progress::Ended(Report::Failed(failure)));
                }
                let warnings = volume_warnings(&self.ctx.client, names::DATA_NAMESPACE).await;
                let see = format!(
                    "the mover has not started; see kubectl describe job/{name} pvc/{name} -n {}",
                    names::DATA_NAMESPACE
                );
                let why = warnings.about(&name, None);
                return Ok(Progress::Running(
                    why.or(mover.problem().map(|it| it.message)).or(Some(see)),
                ));
            }
            Progress::Ended(Report::Failed(_)) => self.log(transfer, &mover).await,
            _ => {}
        }
        Ok(progress)
    }

    /// Copies the end of a failed mover's log to the operator's, because the Pod is deleted.
    async fn log(&self, transfer: &Transfer, mover: &LiveMover) {
        let Some(pod) = mover.pods.last().and_then(|pod| pod["metadata"]["name"].as_str()) else {
            return;
        };
        let pods: Api<Pod> = Api::namespaced(self.ctx.client.clone(), names::DATA_NAMESPACE);
        let params =
            LogParams { tail_lines: Some(20), limit_bytes: Some(8192), ..LogParams::default() };
        let log = pods.logs(pod, &params).await.unwrap_or_default();
        tracing::warn!(
            owner = transfer.owner.name,
            subject = transfer.subject,
            log,
            "a mover failed"
        );
    }

    /// Chooses a node on which a mover with this placement could run, so that its new volume is provisioned there.
    ///
    /// The bound volume then places the Pod, which needs no label of a driver. Some platforms refuse those.
    pub async fn node_for(
        &self,
        transfer: &Transfer,
        placement: &Placement,
    ) -> Result<Option<String>> {
        let Placement { node_selector, node_affinity, tolerations, .. } =
            self.settings.added_to(placement);
        let nodes = self.volumes.nodes(&self.ctx.client).await?;
        let all = nodes.suitable(&node_selector, &node_affinity, &tolerations);

        let chosen = (hash(&transfer.name()) as usize).checked_rem(all.len());
        Ok(chosen.map(|index| all[index].to_owned()))
    }

    /// Creates the Job of a transfer whose turn it is. Its PVC must exist. `shared` means that the
    /// volume is the tenant's own.
    pub async fn start(
        &self,
        transfer: &Transfer,
        args: &[String],
        placement: &Placement,
        shared: bool,
    ) -> Result<Result<(), Failure>> {
        let provided = match transfer.needs_admission(shared) {
            _ if !transfer.direction.uses_repository() => Ok(None),
            // The Secret follows in `admit`. A missing key must fail before a volume is provisioned.
            true => self.credentials_for(transfer).await?.map(Some),
            false => self.provide_secret(transfer, None).await?.map(|()| None),
        };
        let credentials = match provided {
            Ok(credentials) => credentials,
            Err(failure) => return Ok(Err(failure)),
        };
        super::pull_secrets::provide(&self.ctx, &self.settings.image_pull_secrets).await?;

        let job = transfer.job(&self.settings, args, placement, shared);
        // Hold the lock, so that no list from before the Job replaces this entry.
        let mut roster = self.roster.lock().await;
        if let Err(error) = untyped::create(&self.ctx.client, &job).await {
            return refusal::of_request(&error).map(Err).ok_or(error);
        }

        let mover = LiveMover { job, pods: vec![] };
        let entry = Entry { mover, transfer: Some(transfer.clone()), credentials, admitted: None };
        roster.jobs.insert(transfer.name(), entry);
        self.count(&roster);
        self.withdraw(transfer);
        Ok(Ok(()))
    }

    /// Removes a transfer from the queue.
    pub fn withdraw(&self, transfer: &Transfer) {
        self.queue.lock().leave(&transfer.name());
    }

    /// Returns the environment with which restic reaches one repository for this many seconds.
    pub(super) async fn credentials(
        &self,
        repository: &Repository,
        access: Access,
        seconds: i64,
    ) -> Result<Result<Value, Failure>> {
        let unreadable = |why: String| Ok(Err(Failure::new(Cause::Permanent, why)));
        let (store, access) = match self.store.source() {
            Some(source) if self.reads_source => (source, Access::ReadSource),
            _ => (&self.store, access),
        };
        let key = match store.data_key(repository).await {
            Ok(Some(key)) => key,
            Ok(None) => {
                return unreadable(repository.describe_missing_key());
            }
            Err(error) if error.is_transient() => {
                return Err(Error::other("read a data key", error));
            }
            Err(error) => return unreadable(format!("its key cannot be read: {error}")),
        };
        let expiry = self.ctx.now().plus_seconds(seconds + TICKET_MARGIN_SECONDS).utc().timestamp();
        let gateway = format!("{}.{}.svc:8080", names::GATEWAY, names::OPERATOR_NAMESPACE);
        Ok(Ok(json!({
            "RESTIC_REPOSITORY": format!("rest:http://{gateway}/{repository}/"),
            "RESTIC_PASSWORD": key.password,
            "RESTIC_REST_USERNAME": "ticket",
            "RESTIC_REST_PASSWORD": self.ticket_key().await?.issue(repository, access, expiry),
        })))
    }

    /// Reads the key that the gateway checks tickets with, and creates it if it is missing.
    pub(super) async fn ticket_key(&self) -> Result<TicketKey> {
        let metadata = json!({ "name": names::GATEWAY, "namespace": names::OPERATOR_NAMESPACE });
        let data = json!({ "key": random_hex(KEY_BYTES)? });
        let new = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data });
        let mut live = untyped::read(&self.ctx.client, &new).await?;
        if live.is_none() {
            untyped::create(&self.ctx.client, &new).await?;
            live = untyped::read(&self.ctx.client, &new).await?;
        }
        let key = live.and_then(|live| STANDARD.decode(live["data"]["key"].as_str()?).ok());
        key.and_then(|key| TicketKey::new(&key)).ok_or_else(|| {
            let why =
                format!("Secret {} has no valid key; delete it to get a new one", names::GATEWAY);
            Error::other("issue a ticket", why)
        })
    }
}
