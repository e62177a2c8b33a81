//! The steps of the tests. Each test writes files, gets them back in its own way, and compares them.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::cleanup::why_kept;
use super::files::{SIZES, Task};
use super::pod::Template;
use super::run::{Run, Stop};
use crate::cluster::During as _;
use crate::cluster::objects::disks::class::Sharing;
use crate::cluster::objects::disks::index::Volumes;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::untyped;
use crate::hold::volumes::bound_to;
use crate::kinds::check::{self, MAX_SECONDS, Order, Outcome, Test};
use crate::kinds::{Condition, ConditionStatus, ConditionType, Conditions as _, DataSource, names};
use crate::snapshots::api::storage_class;

const PVC: &str = "PersistentVolumeClaim";
const DATA: &str = "data";
const RESTORED: &str = "restored";
const SECRET: &str = "reprieve-check";
/// The recycle bin has retained a new volume after this time.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// A storage system that ignores `Retain` gets this long to delete the disk.
const RECLAIM_PAUSE: Duration = Duration::from_secs(10);

const FIX_SITE: &str = "Run `kubectl reprieve doctor`, and check that no admission policy refuses \
                        namespaces named reprieve-check-…";
const FIX_WRITE: &str = "Check that the class can provision a volume of the size in --size, and that \
                         a Pod without root may write to it";
const FIX_RETAIN: &str = "Turn on the recycle bin in the DeletionPolicy, remove the class from its \
                          excludeStorageClasses, and allow the reclaim policy Retain. See docs/reference/retention.md#recycle-bin";
const FIX_UNDO: &str = "Run `kubectl reprieve doctor`. If the disk is gone, this class needs copies \
                        of its data. See docs/backups.md#volume-data";
const FIX_LOST: &str = "If the files or the disk are gone, this class ignores the reclaim policy \
                        Retain. Use another class, or copy its data to the store. See docs/backups.md#volume-data";
const FIX_SNAPSHOT: &str = "Provide a working VolumeSnapshotClass for the driver, or turn snapshots \
                            off for these PVCs. See docs/reference/volumes.md#snapshots";
const FIX_COPY: &str =
    "Check the chart value data.enabled and the Site's spec.data. See docs/backups.md#volume-data";

/// Runs the test that the scratch Site asks for. Returns what it has proved.
pub async fn perform(run: &Run<'_>) -> Result<String, Stop> {
    let text = run.site.annotations().get(check::KEY).map_or("", String::as_str);
    let order: Order = serde_json::from_str(text).map_err(|error| {
        let cause = format!("the annotation {} is invalid: {error}", check::KEY);
        Stop::failed(cause, "Use a plugin with the operator's version")
    })?;

    tokio::select! {
        result = test(run, &order) => result,
        stop = run.interruption(order.timeout_seconds.min(MAX_SECONDS)) => Err(stop),
    }
}

async fn test(run: &Run<'_>, order: &Order) -> Result<String, Stop> {
    check_class(run, &order.storage_class).await?;
    run.begin("creating a scratch Site", FIX_SITE).await?;
    wait_for(run, &json!(run.site), ConditionType::Ready).await?;
    check_namespace(run).await?;
    let pods = Template::prepare(run).await?;

    run.begin("writing files", FIX_WRITE).await?;
    let spec = json!({
        "storageClassName": order.storage_class, "accessModes": ["ReadWriteOnce"],
        "resources": { "requests": { "storage": order.size } },
    });
    run.create(PVC, DATA, json!({ "spec": spec })).await?;
    pods.run(run, Task::Write, DATA).await?;

    let how = match order.test {
        Test::Undo => {
            undo(run, &pods).await.map(|()| "and a Secret came back after their deletion")
        }
        Test::Snapshot => from_backup(run, &pods, DataSource::Snapshot, FIX_SNAPSHOT)
            .await
            .map(|()| "came back from a snapshot"),
        Test::Copy => from_backup(run, &pods, DataSource::Store, FIX_COPY)
            .await
            .map(|()| "came back from the backup store"),
    }?;
    Ok(format!("{} files {how}", SIZES.len()))
}

/// The test copies pull Secrets, so it runs only in a namespace that is deleted afterwards.
async fn check_namespace(run: &Run<'_>) -> Result<(), Stop> {
    let api = Api::<Namespace>::all(run.ctx.client.clone());
    let namespace = api.get(&run.name).await.during("read the scratch namespace")?;
    why_kept(run.site, Some(&namespace)).map_or(Ok(()), |why| Err(Stop::because(why)))
}

/// Skips a class in which a new PVC could get storage that already has an owner.
async fn check_class(run: &Run<'_>, name: &str) -> Result<(), Stop> {
    let class = storage_class(&run.ctx.client, name).await?.filter(|it| it.provisions());
    let volumes = Volumes::list(&run.ctx.client).await?;
    let available = volumes.of(None).iter().find(|it| it.class == name);

    let risk = match (class, available) {
        (None, _) => Some("no provisioner creates volumes of this class".to_owned()),
        (_, Some(volume)) => {
            Some(format!("a new PVC could bind the existing volume {}", volume.name))
        }
        (Some(class), None) => class.shares(Sharing::SameNamespaceAndName),
    };
    let fix = "Test an undo yourself, with a tenant that you can lose. See docs/recover.md#undo-an-accident";
    risk.map_or(Ok(()), |why| Err(Stop { outcome: Outcome::Skipped, ..Stop::failed(why, fix) }))
}

async fn undo(run: &Run<'_>, pods: &Template) -> Result<(), Stop> {
    run.begin("waiting for the recycle bin", FIX_RETAIN).await?;
    run.create("Secret", SECRET, json!({ "stringData": { "password": run.site.uid() } })).await?;
    let secret = run.get("Secret", SECRET).await?.unwrap_or_default();
    wait_until_retained(run).await?;

    run.begin("deleting the PVC and a Secret", FIX_UNDO).await?;
    let since = run.ctx.now().plus_seconds(-1);
    run.remove("Secret", SECRET).await?;
    run.remove(PVC, DATA).await?;
    tokio::time::sleep(RECLAIM_PAUSE).await;

    run.begin("undoing the deletion", FIX_UNDO).await?;
    let source = json!({ "recycleBin": { "sinceTime": since, "ids": [run.site.spec.id] } });
    restore(run, json!({ "source": source })).await?;
    if run.get("Secret", SECRET).await?.is_none_or(|restored| restored["data"] != secret["data"]) {
        return Err(Stop::because("the Secret did not come back with its value"));
    }

    run.begin("comparing the files", FIX_LOST).await?;
    pods.run(run, Task::Compare, DATA).await
}

async fn wait_until_retained(run: &Run<'_>) -> Result<(), Stop> {
    let claim = run.get(PVC, DATA).await?.unwrap_or_default();
    let started = Instant::now();
    while started.elapsed() < RETAIN_TIMEOUT {
        if bound_to(run.ctx, &claim).await?.is_some_and(|live| Volume::of(&live).is_retained) {
            return Ok(());
        }
        run.pause(None).await;
    }

    let mut cause =
        "the volume keeps the reclaim policy Delete, so its disk is deleted with its PVC"
            .to_owned();
    let site = untyped::read(&run.ctx.client, &json!(run.site)).await?.unwrap_or_default();
    if let Some(shortfall) = conditions(&site).get(ConditionType::Protected) {
        cause.clone_from(&shortfall.message);
    }
    Err(Stop::because(cause))
}

async fn from_backup(
    run: &Run<'_>,
    pods: &Template,
    source: DataSource,
    fix: &'static str,
) -> Result<(), Stop> {
    // A volume that no Pod uses can be copied without a snapshot, which proves less.
    run.begin("taking a backup", fix).await?;
    pods.run(run, Task::Use, DATA).await?;
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": { "name": run.name },
        "spec": { "siteRef": { "name": run.name } },
    });
    untyped::create(&run.ctx.client, &backup).await?;
    wait_for(run, &backup, ConditionType::Succeeded).await?;

    run.begin("restoring the volume", fix).await?;
    let spec = json!({
        "source": { "backupRefs": [{ "name": run.name }] }, "data": { "from": source },
        "volume": { "claim": format!("{}/{DATA}", run.name), "into": RESTORED },
    });
    restore(run, spec).await?;

    run.begin("comparing the files", fix).await?;
    pods.run(run, Task::Compare, RESTORED).await
}

/// The Site owns the Restore, because the guard does not let the operator delete it.
async fn restore(run: &Run<'_>, spec: Value) -> Result<(), Stop> {
    let metadata = json!({
        "name": run.name, "labels": { (check::KEY): "true" },
        "ownerReferences": [run.site.owner_ref(&())],
    });
    let restore = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    untyped::create(&run.ctx.client, &restore).await?;
    wait_for(run, &restore, ConditionType::Succeeded).await
}

/// Waits until a condition is true. Fails if the operation ends without that.
async fn wait_for(run: &Run<'_>, object: &Value, type_: ConditionType) -> Result<(), Stop> {
    loop {
        let live = untyped::read(&run.ctx.client, object).await?.unwrap_or_default();
        let all = conditions(&live);
        if all.get(type_).is_some_and(|it| it.status == ConditionStatus::True) {
            return Ok(());
        }

        let condition = all.get(ConditionType::Reconciled).or(all.get(type_));
        let failure = live["status"]["failures"][0]["message"].as_str();
        let why = failure.or(condition.map(|it| it.message.as_str())).map(str::to_owned);
        if live["status"]["completionTime"].is_string() {
            return Err(Stop::because(why.unwrap_or_default()));
        }
        run.pause(why).await;
    }
}

fn conditions(live: &Value) -> Vec<Condition> {
    serde_json::from_value(live["status"]["conditions"].clone()).unwrap_or_default()
}
