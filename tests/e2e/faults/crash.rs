//! Kills the operator after every write while it creates, backs up, deletes and restores a Site.
//!
//! The worst moment for a crash is after a successful write whose response was lost, because the
//! next operator must discover the result. The operator is also killed before each DELETE: a record
//! in the store must not be mistaken for a completed deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::support::install::turn_off_bin;
use chrono::DateTime;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ListParams};
use reprieve::kinds::{Backup, DeletionRequest, Restore, Site};
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};
use serde_json::{Value, json};

use super::cluster::{FaultCluster, WAIT_TIMEOUT, is_true};
use crate::support::user::condition;

/// The maximum number of crashes after writes to one object during a restore. A Restore's estimates
/// and counts never repeat, and its Sites are alike.
const MAX_RESTORE_CRASHES_PER_OBJECT: usize = 5;
/// The Sites that one request deletes, one in each wave.
const WAVES: [&str; 3] = ["acme", "bolt", "cato"];

/// The writes at which the operator has already been killed.
struct CrashPoints {
    /// The maximum number of crashes after writes to one object.
    max_per_object: usize,
    /// The DELETEs before which the operator was killed.
    deletes: BTreeSet<String>,
    writes: BTreeSet<String>,
    per_object: BTreeMap<String, usize>,
}

impl CrashPoints {
    fn new(max_per_object: usize) -> Self {
        let (deletes, writes, per_object) = Default::default();
        Self { max_per_object, deletes, writes, per_object }
    }

    /// Identifies a write. Ignores timestamps and the resourceVersion, which change when a write is
    /// repeated.
    fn key(call: &Call) -> String {
        fn normalize(value: &Value) -> Value {
            match value {
                Value::Object(map) => map
                    .iter()
                    .filter(|(key, _)| *key != "resourceVersion")
                    .map(|(key, value)| (key.clone(), normalize(value)))
                    .collect(),
                Value::Array(all) => all.iter().map(normalize).collect(),
                Value::String(text) => {
                    let is_not_time = |word: &&str| {
                        let word = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
                        DateTime::parse_from_rfc3339(word).is_err()
                    };
                    text.split([' ', '\n', ',', ';']).filter(is_not_time).collect::<Vec<_>>().into()
                }
                other => other.clone(),
            }
        }
        // The journal saves other watch positions after each start.
        if call.name == "reprieve-journal" {
            return call.brief();
        }
        format!("{} {}", call.brief(), normalize(&call.body))
    }

    /// Whether this is a DELETE before which the operator has not been killed yet.
    fn is_new_delete(&self, call: &Call) -> bool {
        call.verb == Verb::Delete && !self.deletes.contains(&Self::key(call))
    }

    fn is_new_write(&self, call: &Call) -> bool {
        let at_limit =
            self.per_object.get(&call.brief()).is_some_and(|count| *count >= self.max_per_object);
        !at_limit && !self.writes.contains(&Self::key(call))
    }

    fn record(&mut self, call: &Call) {
        if self.is_new_delete(call) {
            self.deletes.insert(Self::key(call));
            return;
        }
        self.writes.insert(Self::key(call));
        *self.per_object.entry(call.brief()).or_default() += 1;
    }
}

/// Kills the operator after each new write and before each DELETE, until `done` completes. Returns
/// the number of crashes.
async fn crash_at_each(cluster: &mut FaultCluster, done: impl AsyncFn(&FaultCluster)) -> usize {
    crash_with_limit(cluster, usize::MAX, done).await
}

/// Like [`crash_at_each`], with a limit on the crashes for each object.
async fn crash_with_limit(
    cluster: &mut FaultCluster,
    max_per_object: usize,
    done: impl AsyncFn(&FaultCluster),
) -> usize {
    let seen = Arc::new(Mutex::new(CrashPoints::new(max_per_object)));
    let mut crashes = 0;
    loop {
        cluster.proxy.clear();
        let known = seen.clone();
        let first = move |call: &Call| known.lock().unwrap().is_new_delete(call);
        cluster.proxy.add(Rule::new(Fault::Hold).writes().when(first).times(1));
        let known = seen.clone();
        let new = move |call: &Call| known.lock().unwrap().is_new_write(call);
        cluster.proxy.add(Rule::new(Fault::Freeze).writes().when(new).times(1));
        let call = tokio::select! {
            biased;
            call = cluster.proxy.until_held(WAIT_TIMEOUT) => call.unwrap_or_else(|error| {
                panic!("expected a write or completion: {error:#}; {}", cluster.dump_state())
            }),
            () = done(cluster) => break,
        };
        // If the API server rejected the call, nothing was written.
        seen.lock().unwrap().record(&call);
        cluster.crash().await;
        crashes += 1;
    }
    cluster.proxy.clear();
    // One more write may have been frozen just as `done` completed.
    cluster.proxy.heal();
    cluster.wait_until_no_backoff().await;
    crashes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn creation_backup_and_deletion_survive_a_crash_after_every_write() {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    let started = Instant::now();
    let step = |what: &str, crashes: usize| {
        eprintln!("{:6.1} s {what}: {crashes} crashes", started.elapsed().as_secs_f64());
    };
    // The baseline without crashes.
    cluster.create_site("plain").await;
    let expected = cluster.forms("plain").await;

    cluster.create(super::cluster::site("acme")).await;
    let crashes = crash_at_each(&mut cluster, async |cluster| {
        cluster
            .wait_until::<Site>("", "acme", "ready", |live| {
                is_true(live, "Ready") && live["status"]["state"] == "Active"
            })
            .await;
    })
    .await;
    step("Site creation", crashes);
    assert!(crashes >= 3, "{crashes}");
    cluster.create(super::cluster::app("acme")).await;
    cluster.create(super::cluster::notes("acme")).await;
    let crashes =
        crash_at_each(&mut cluster, async |cluster| cluster.wait_until_settled("acme").await).await;
    step("App creation", crashes);
    assert!(crashes >= 4, "{crashes}");
    assert_eq!(cluster.forms("acme").await, expected);

    cluster.back_up("by-hand", "acme").await;
    let crashes = crash_at_each(&mut cluster, async |cluster| {
        cluster.wait_until_verified("by-hand").await;
    })
    .await;
    step("backup", crashes);
    // A backup takes two writes, and the test may see its completion before the second write is
    // held.
    assert!(crashes >= 1, "{crashes}");

    let mut before = BTreeMap::new();
    for site in WAVES {
        if site != "acme" {
            cluster.create_site(site).await;
        }
        before.insert(site, cluster.snapshot(site).await);
    }
    let crashes = crash_during_deletion(&mut cluster).await;
    step("deletion", crashes);
    assert!(crashes >= 60, "{crashes}");
    for site in WAVES {
        assert!(cluster.get::<Site>("", site).await.is_none(), "{site}");
    }
    cluster.expect_deleted_only(&WAVES);
    let deleted = 3 * WAVES.len();
    assert_eq!(cluster.deleted().len(), deleted, "one App, namespace and Site for each Site");
    let live = cluster.get::<DeletionRequest>("", "gone").await.expect("the request exists");
    assert_eq!(live["status"]["wave"]["number"], WAVES.len(), "{}", live["status"]["wave"]);
    for gate in ["ScopeValid", "WithinBlastRadius", "Approved", "BackedUp", "Succeeded"] {
        assert!(is_true(&live, gate), "{gate}: {}", condition(&live, gate));
    }
    let backups: Api<Backup> = Api::all(cluster.admin.clone());
    let backups = backups.list(&ListParams::default()).await.expect("list the Backups").items;
    let (automatic, backups): (Vec<Backup>, Vec<Backup>) =
        backups.into_iter().partition(|it| json!(it)["spec"]["purpose"] == "Scheduled");
    let sites = BTreeSet::from_iter(automatic.iter().map(|it| &it.spec.site_ref.name));
    assert_eq!(sites.len(), automatic.len(), "a Site has two first backups: {automatic:#?}");
    assert_eq!(
        backups.len(),
        1 + WAVES.len(),
        "one manual Backup, and one before each purge: {backups:#?}"
    );

    assert_eq!(cluster.forms("plain").await, expected, "the baseline Site changed");
    assert!(crate::support::audit::expect_invariants(&cluster.sandbox) > 0, "nothing was purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn restore_survives_a_crash_after_every_write() {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    let mut before = BTreeMap::new();
    for site in WAVES {
        cluster.create_site(site).await;
        before.insert(site, cluster.snapshot(site).await);
    }
    cluster.send_request("gone", "Site", &WAVES.map(|site| format!("site-{site}")), 10).await;
    cluster.wait_for_state("gone", "AwaitingApproval").await;
    cluster.approve("gone").await;
    cluster.wait_until_ended("gone", "Completed").await;
    let deleted = cluster.deleted().len();

    cluster.start_restore("back", "gone").await;
    let crashes = crash_with_limit(&mut cluster, MAX_RESTORE_CRASHES_PER_OBJECT, async |cluster| {
        cluster.wait_until_restored("back").await;
        for site in WAVES {
            cluster.wait_until_settled(site).await;
        }
    })
    .await;
    assert!(crashes >= 12, "{crashes}");
    for site in WAVES {
        before[site].expect_equal(&cluster.snapshot(site).await, "after the restore");
    }
    let live = cluster.get::<Restore>("", "back").await.expect("the Restore exists");
    assert_eq!(live["status"]["failures"], Value::Null, "{}", live["status"]);
    assert_eq!(cluster.deleted().len(), deleted, "a restore must not delete anything");
    assert!(crate::support::audit::expect_invariants(&cluster.sandbox) > 0, "nothing was purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}

/// Covers a whole deletion: the dry run, approvals, hold, every wave and completion.
async fn crash_during_deletion(cluster: &mut FaultCluster) -> usize {
    let ids = WAVES.map(|site| format!("site-{site}"));
    cluster.send_request("gone", "Site", &ids, 10).await;
    let crashes = crash_at_each(cluster, async |cluster| {
        cluster.wait_for_state("gone", "AwaitingApproval").await;
    })
    .await;
    cluster.approve("gone").await;
    crashes
        + crash_at_each(cluster, async |cluster| {
            cluster.wait_until_ended("gone", "Completed").await;
        })
        .await
}

/// Two kinds of workloads, and a volume that would be deleted with its PVC.
fn workloads(site: &str) -> Vec<Value> {
    let labels = json!({"app": "work"});
    let pods = json!({"metadata": {"labels": labels}, "spec": {
        "terminationGracePeriodSeconds": 1, "restartPolicy": "Always",
        "containers": [{"name": "work", "image": "example.invalid/work"}],
    }});
    let mut job = pods.clone();
    job["spec"]["restartPolicy"] = json!("Never");
    let claim = json!({"name": "data", "namespace": site});
    let storage = json!({"storage": "1Gi"});
    vec![
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "work", "namespace": site},
            "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": pods},
        }),
        json!({
            "apiVersion": "batch/v1", "kind": "CronJob",
            "metadata": {"name": "nightly", "namespace": site},
            "spec": {"schedule": "0 3 1 1 *", "jobTemplate": {"spec": {"template": job}}},
        }),
        json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("disk-{site}")},
            "spec": {
                "accessModes": ["ReadWriteOnce"], "capacity": storage, "claimRef": claim,
                "persistentVolumeReclaimPolicy": "Delete", "storageClassName": "by-hand",
                "csi": {"driver": "example.invalid", "volumeHandle": site},
            },
        }),
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": claim,
            "spec": {
                "accessModes": ["ReadWriteOnce"], "resources": {"requests": storage},
                "storageClassName": "by-hand", "volumeName": format!("disk-{site}"),
            },
        }),
    ]
}

/// Returns the volume's reclaim policy, the Deployment's replicas and the CronJob's `suspend`.
async fn held_fields(
    cluster: &FaultCluster,
    site: &str,
) -> (Option<String>, Option<i32>, Option<bool>) {
    let volumes: Api<PersistentVolume> = Api::all(cluster.admin.clone());
    let deployments: Api<Deployment> = Api::namespaced(cluster.admin.clone(), site);
    let jobs: Api<CronJob> = Api::namespaced(cluster.admin.clone(), site);
    let volume = volumes.get(&format!("disk-{site}")).await.expect("get the PersistentVolume");
    let deployment = deployments.get("work").await.expect("get the Deployment");
    let job = jobs.get("nightly").await.expect("get the CronJob");
    (
        volume.spec.and_then(|spec| spec.persistent_volume_reclaim_policy),
        deployment.spec.replicas,
        job.spec.suspend,
    )
}

/// I7 and I8: a Site with workloads and a volume is held and released, with a crash after each
/// write. Then one of its Apps is deleted in the same way.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn hold_survives_a_crash_after_every_write() {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    // The bin would retain every volume, and hide whether the hold does.
    turn_off_bin(&cluster.sandbox);
    let started = Instant::now();
    let step = |what: &str, crashes: usize| {
        eprintln!("{:6.1} s {what}: {crashes} crashes", started.elapsed().as_secs_f64());
    };
    cluster.create_site("work").await;
    for object in workloads("work") {
        cluster.create(object).await;
    }
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(cluster.admin.clone(), "work");
    while claims.get("data").await.expect("get the PVC").status.and_then(|s| s.phase).as_deref()
        != Some("Bound")
    {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the PVC is not bound");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    cluster.wait_until_settled("work").await;
    let before = cluster.snapshot("work").await;
    let original = (Some("Delete".to_owned()), Some(2), Some(false));
    assert_eq!(held_fields(&cluster, "work").await, original);

    cluster.request_deletion("held", "Site", "site-work", 3000).await;
    cluster.approve("held").await;
    let crashes = crash_at_each(&mut cluster, async |cluster| {
        cluster
            .wait_until::<DeletionRequest>("", "held", "a retention window", |live| {
                !live["status"]["retention"].is_null()
            })
            .await;
        let held = (Some("Retain".to_owned()), Some(0), Some(true));
        while held_fields(cluster, "work").await != held {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    })
    .await;
    step("hold", crashes);
    assert!(crashes >= 10, "{crashes}");
    cluster.cancel("held").await;
    let crashes = crash_at_each(&mut cluster, async |cluster| {
        cluster.wait_until_ended("held", "Cancelled").await;
        cluster.wait_until_settled("work").await;
    })
    .await;
    step("release", crashes);
    assert!(crashes >= 6, "{crashes}");
    assert_eq!(held_fields(&cluster, "work").await, original, "after the release");
    before.expect_untouched(&cluster.snapshot("work").await, "I7: after the release");
    assert_eq!(cluster.deleted().len(), 0, "a cancelled request must not delete anything");

    cluster.request_deletion("app-gone", "App", "app-work", 10).await;
    cluster.approve("app-gone").await;
    let crashes = crash_at_each(&mut cluster, async |cluster| {
        cluster.wait_until_ended("app-gone", "Completed").await;
    })
    .await;
    step("App deletion", crashes);
    assert!(crashes >= 10, "{crashes}");
    let deleted_keys = [
        "App.reprieve.dev/work/shop",
        "ServiceAccount/work/shop",
        "Secret/work/shop",
        "Deployment.apps/work/web",
    ];
    let remaining = before.without(&deleted_keys);
    assert_eq!(
        remaining.objects.len() + deleted_keys.len(),
        before.objects.len(),
        "{:?}",
        before.objects
    );
    cluster.wait_until_active("work").await;
    remaining.expect_untouched(&cluster.snapshot("work").await, "the rest of the Site");
    assert_eq!(held_fields(&cluster, "work").await, original, "after the App was deleted");
    restore_rebinds_the_volume(&mut cluster).await;
    assert!(crate::support::audit::expect_invariants(&cluster.sandbox) > 0, "nothing was purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}

/// Purges and restores the Site. Rebinding its PVC to the retained volume takes three writes.
async fn restore_rebinds_the_volume(cluster: &mut FaultCluster) {
    cluster.request_site_deletion("work-gone", "work").await;
    cluster.approve("work-gone").await;
    cluster.wait_for_state("work-gone", "Completed").await;
    cluster.start_restore("work-back", "work-gone").await;
    let crashes = crash_with_limit(cluster, MAX_RESTORE_CRASHES_PER_OBJECT, async |cluster| {
        cluster.wait_until_restored("work-back").await;
        cluster.wait_until_active("work").await;
    })
    .await;
    assert!(crashes >= 10, "{crashes}");
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(cluster.admin.clone(), "work");
    let volumes: Api<PersistentVolume> = Api::all(cluster.admin.clone());
    let claim = json!(claims.get("data").await.expect("get the PVC"));
    let volume = json!(volumes.get("disk-work").await.expect("get the PersistentVolume"));
    assert_eq!(
        (&claim["status"]["phase"], &volume["status"]["phase"]),
        (&json!("Bound"), &json!("Bound"))
    );
    assert_eq!(volume["spec"]["claimRef"]["uid"], claim["metadata"]["uid"], "{volume}");
    assert!(claim["metadata"]["annotations"]["reprieve.dev/restore"].is_null(), "{claim}");
}

/// Kills the operator once, after its next `n`th write. Returns false if `done` completes first.
async fn crash_once(
    cluster: &mut FaultCluster,
    n: usize,
    done: impl AsyncFn(&FaultCluster),
) -> bool {
    cluster.proxy.clear();
    cluster.proxy.add(Rule::new(Fault::Freeze).writes().nth(n));
    let crashed = tokio::select! {
        call = cluster.proxy.until_held(WAIT_TIMEOUT) => Some(call.expect("a write or completion")),
        () = done(cluster) => None,
    };
    cluster.proxy.clear();
    if let Some(call) = &crashed {
        eprintln!("    {n}: {}", call.brief());
        cluster.crash().await;
        done(cluster).await;
    } else {
        // One more write may have been frozen just as `done` completed.
        cluster.proxy.heal();
    }
    cluster.wait_until_no_backoff().await;
    crashed.is_some()
}

/// Each crash needs a whole deletion and restore, which mostly wait. The writes are therefore divided
/// among this many tests, which run in parallel.
const SHARDS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn operations_survive_a_single_crash_shard_1() {
    survive_single_crashes(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn operations_survive_a_single_crash_shard_2() {
    survive_single_crashes(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all crashes"]
async fn operations_survive_a_single_crash_shard_3() {
    survive_single_crashes(3).await;
}

/// Backs up, deletes and restores one Site for each write of this shard, with a crash after that write.
async fn survive_single_crashes(shard: usize) {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    let mut has_more_writes = [true; 3];
    let mut purged: Vec<String> = vec![];
    for n in (shard..).step_by(SHARDS) {
        let site = format!("acme-{n}");
        cluster.create_site(&site).await;
        let before = cluster.snapshot(&site).await;
        if has_more_writes[0] {
            let name = format!("backup-{n}");
            cluster.back_up(&name, &site).await;
            let done =
                async |cluster: &FaultCluster| drop(cluster.wait_until_verified(&name).await);
            has_more_writes[0] = crash_once(&mut cluster, n, done).await;
        }
        let request = format!("gone-{n}");
        cluster.request_site_deletion(&request, &site).await;
        cluster.approve(&request).await;
        let done = async |cluster: &FaultCluster| {
            drop(cluster.wait_for_state(&request, "Completed").await)
        };
        has_more_writes[1] =
            crash_once(&mut cluster, if has_more_writes[1] { n } else { usize::MAX }, done).await;
        assert!(cluster.get::<Site>("", &site).await.is_none());
        let restore = format!("back-{n}");
        cluster.start_restore(&restore, &request).await;
        let done = async |cluster: &FaultCluster| {
            cluster.wait_until_restored(&restore).await;
            cluster.wait_until_settled(&site).await;
        };
        has_more_writes[2] =
            crash_once(&mut cluster, if has_more_writes[2] { n } else { usize::MAX }, done).await;
        before.expect_equal(&cluster.snapshot(&site).await, &format!("crash at {n}"));
        purged.push(site);
        cluster.expect_deleted_only(&purged.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(
            cluster.deleted().len(),
            3 * purged.len(),
            "one App, namespace and Site for each Site"
        );
        eprintln!("{n}: {has_more_writes:?}");
        if has_more_writes == [false; 3] {
            break;
        }
    }
    assert!(purged.len() > 1, "the operator never crashed");
    assert!(crate::support::audit::expect_invariants(&cluster.sandbox) > 0, "nothing was purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}
