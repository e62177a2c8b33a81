//! Tests backup schedules and expiry on a real control plane without the guard. The tests write
//! Site statuses directly, so that they do not have to wait for a schedule.

use std::path::Path;
use std::time::{Duration, SystemTime};

use chrono::{Timelike as _, Utc};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use reprieve::backup::expiry::{Swept, sweep};
use reprieve::cluster::{Context, shutdown};
use reprieve::kinds::{
    Backup, BackupPurpose, ConditionType, Conditions, DeletionRequest, Restore, Site, Time,
};
use reprieve::sandbox::Sandbox;
use reprieve::sandbox::audit::AuditLog;
use reprieve::store::Store;
use serde_json::{Value, json};

use crate::backup::verification::{
    condition, create, create_completed_request, install_crds, until, wait_for_backup,
};
use crate::support::cluster::new_sandbox;
use crate::support::user::all_steps;

async fn site(client: &Client, name: &str, backup: Value) -> Site {
    create(client, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"reprieve.dev/site": name}}})).await;
    let site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
        "spec": {"id": format!("id-{name}="), "tenant": {"name": name}, "backup": backup},
    });
    serde_json::from_value(create(client, site).await).unwrap()
}

async fn set_status(client: &Client, name: &str, status: Value) {
    let api: Api<Site> = Api::all(client.clone());
    let patch = Patch::Merge(json!({ "status": status }));
    api.patch_status(name, &PatchParams::default(), &patch).await.unwrap();
}

/// Waits until the Site's `BackupScheduled` condition contains all the fragments.
async fn wait_for_schedule(client: &Client, name: &str, fragments: &[&str]) -> Site {
    let api: Api<Site> = Api::all(client.clone());
    until(&format!("BackupScheduled of Site {name} to contain {fragments:?}"), || async {
        let site = api.get(name).await.unwrap();
        let conditions = site.status.clone().unwrap_or_default().conditions;
        let seen = condition(&conditions, ConditionType::BackupScheduled).await;
        fragments.iter().all(|fragment| seen.contains(fragment)).then_some(site)
    })
    .await
}

async fn backups_of(client: &Client, site: &str) -> Vec<Backup> {
    let api: Api<Backup> = Api::all(client.clone());
    let mut all = api.list(&ListParams::default()).await.unwrap().items;
    all.retain(|backup| backup.spec.site_ref.name == site);
    all.sort_by_key(|backup| (backup.creation_timestamp(), backup.name_any()));
    all
}

/// Waits until the Site's only Backup is verified, and returns it.
async fn only_backup_of(client: &Client, site: &str) -> Backup {
    let first = until(&format!("a Backup of {site}"), || async {
        backups_of(client, site).await.into_iter().next()
    })
    .await;
    let verified =
        wait_for_backup(client, &first.name_any(), ConditionType::Verified, "True").await;
    assert_eq!(backups_of(client, site).await.len(), 1, "{site}");
    verified
}

const LONG_AGO: &str = "2020-01-01T00:00:00Z";

/// Returns a daily schedule that is not due while the test runs.
fn distant_schedule() -> String {
    format!("0 {} * * *", (Utc::now().hour() + 12) % 24)
}

async fn follows_the_schedule(client: &Client) {
    // An invalid schedule is reported until it is corrected.
    site(client, "bad", json!({"schedule": "0 3 * *", "timeZone": "Europe/Berlin"})).await;
    let bad = wait_for_schedule(client, "bad", &["False InvalidSchedule"]).await;
    assert_eq!(bad.status.unwrap().next_backup_time, None);
    let api: Api<Site> = Api::all(client.clone());
    let daily = distant_schedule();
    let zone =
        Patch::Merge(json!({"spec": {"backup": {"schedule": daily, "timeZone": "Mars/Olympus"}}}));
    api.patch("bad", &PatchParams::default(), &zone).await.unwrap();
    let bad_zone =
        wait_for_schedule(client, "bad", &["False InvalidSchedule", "spec.backup.timeZone"]).await;
    assert_eq!(bad_zone.status.unwrap().next_backup_time, None);
    let valid_zone = Patch::Merge(json!({"spec": {"backup": {"timeZone": "Europe/Berlin"}}}));
    api.patch("bad", &PatchParams::default(), &valid_zone).await.unwrap();
    let good = wait_for_schedule(client, "bad", &["True Scheduled", &daily, "Europe/Berlin"]).await;
    let created = good.creation_timestamp().map(|t| Time::from(&t)).unwrap();
    assert!(good.status.unwrap().next_backup_time.unwrap() > created);

    // After many missed slots only one backup runs, and only when the Site is Active.
    // The slots are half an hour away in both directions, so none becomes due during the test.
    let hourly = format!("{} * * * *", (Utc::now().minute() + 30) % 60);
    site(client, "late", json!({"schedule": hourly, "keepSeconds": 7200})).await;
    set_status(client, "late", json!({"state": "PendingDeletion", "lastScheduleTime": LONG_AGO}))
        .await;
    wait_for_schedule(client, "late", &["False EntityNotActive", "PendingDeletion"]).await;
    assert_eq!(backups_of(client, "late").await.len(), 0);
    set_status(client, "late", json!({"state": "Active"})).await;
    let backup = only_backup_of(client, "late").await;
    assert_eq!(backup.spec.purpose, BackupPurpose::Scheduled);
    let site = wait_for_schedule(client, "late", &["True Scheduled"]).await;
    let status = site.status.clone().unwrap();
    let created = backup.creation_timestamp().map(|t| Time::from(&t)).unwrap();
    let kept = backup.spec.keep_until_time.unwrap().seconds_since(created);
    assert!((7190..=7210).contains(&kept), "{kept}");
    let (last, next) = (status.last_schedule_time.unwrap(), status.next_backup_time.unwrap());
    assert!((1800..3600).contains(&created.seconds_since(last)), "{last} for {created}");
    // The Site's jitter delays the next slot by up to a tenth of the interval.
    assert!((3600..3960).contains(&next.seconds_since(last)), "{next} after {last}");

    // Simulate a crash or a leader change before the status write. No second Backup may be created.
    set_status(client, "late", json!({"lastScheduleTime": LONG_AGO})).await;
    until("status.lastScheduleTime to be written again", || async {
        let site = api.get("late").await.unwrap();
        (site.status.unwrap().last_schedule_time == Some(last)).then_some(())
    })
    .await;
    assert_eq!(backups_of(client, "late").await.len(), 1);

    // A suspended schedule is reported and creates no Backup.
    let suspend = Patch::Merge(json!({"spec": {"backup": {"suspend": true}}}));
    api.patch("late", &PatchParams::default(), &suspend).await.unwrap();
    set_status(client, "late", json!({"lastScheduleTime": LONG_AGO})).await;
    wait_for_schedule(client, "late", &["False Suspended"]).await;
    let none = Patch::Merge(json!({"spec": {"backup": {"schedule": "none"}}}));
    api.patch("late", &PatchParams::default(), &none).await.unwrap();
    until("the schedule's condition and nextBackupTime to be cleared", || async {
        let status = api.get("late").await.unwrap().status.unwrap();
        let is_absent = status.conditions.get(ConditionType::BackupScheduled).is_none();
        (is_absent && status.next_backup_time.is_none()).then_some(())
    })
    .await;
    assert_eq!(backups_of(client, "late").await.len(), 1);
}

/// Creates Sites that are due when the controller starts.
///
/// Their condition must equal the one that the controller computes, including the message.
/// Otherwise the controller updates it, and the test counts an extra write.
async fn create_due_sites(client: &Client) -> Vec<String> {
    let schedule = distant_schedule();
    let scheduled = json!({
        "type": "BackupScheduled", "status": "True", "reason": "Scheduled", "observedGeneration": 1,
        "message": format!("backups run on schedule {schedule} Etc/UTC"), "lastTransitionTime": LONG_AGO,
    });
    let names: Vec<String> = (0..8).map(|n| format!("many-{n}")).collect();
    for name in &names {
        site(client, name, json!({"schedule": schedule, "timeZone": "Etc/UTC"})).await;
        let due =
            json!({"state": "Active", "lastScheduleTime": LONG_AGO, "conditions": [scheduled]});
        set_status(client, name, due).await;
    }
    names
}

async fn writes_each_due_site_once(client: &Client, names: &[String], audit: &mut AuditLog) {
    for name in names {
        let backup = only_backup_of(client, name).await;
        let status = wait_for_schedule(client, name, &["True Scheduled"]).await.status.unwrap();
        let (last, slot) = (status.last_backup.unwrap(), status.last_schedule_time.unwrap());
        assert_eq!(last.name, backup.name_any());
        assert!(last.name.contains(&slot.utc().format("%Y%m%dt%H00").to_string()), "{slot}");
        assert!(status.next_backup_time.unwrap() > last.verified_time);
    }
    let records = audit.read().unwrap();
    let writes = records.iter().filter(|r| r.verb == "patch" && r.resource == "sites");
    assert_eq!(
        writes.count(),
        2 * names.len(),
        "one patch per Site by the test, one by its Backup"
    );
}

/// Creates a Site whose scheduled Backup fails. The failure does not change the Site, so the
/// scheduler must detect it without a watch event.
async fn create_failing_site(client: &Client) {
    site(client, "fails", json!({"schedule": distant_schedule()})).await;
    let other = json!([{"name": "fails", "uid": "another"}]);
    let due = json!({"state": "Active", "lastScheduleTime": LONG_AGO, "namespaces": other});
    set_status(client, "fails", due).await;
}

async fn sweep_expired(ctx: &Context, store: &Store) -> Vec<String> {
    let Swept { expired, left_over } = sweep(ctx, store).await.unwrap();
    assert_eq!(left_over, [""; 0]);
    expired.into_iter().map(|entry| entry.backup).collect()
}

async fn expired_backup(client: &Client, site: &str, n: u8, purpose: BackupPurpose) -> Backup {
    let name = format!("{site}-{n}");
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": site}, "purpose": purpose, "keepUntilTime": LONG_AGO},
    });
    create(client, backup).await;
    wait_for_backup(client, &name, ConditionType::Verified, "True").await
}

async fn request(client: &Client, name: &str, id: &str) {
    let request = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": name},
        "spec": {"target": {"kind": "Site", "ids": [id]}, "reason": "a test"},
    });
    create(client, request).await;
}

async fn set_state(client: &Client, request: &str, state: &str) {
    let requests: Api<DeletionRequest> = Api::all(client.clone());
    let patch = Patch::Merge(json!({"status": {"state": state}}));
    requests.patch_status(request, &PatchParams::default(), &patch).await.unwrap();
}

/// The last three Backup objects are kept. The store keeps the newest archive and those that are
/// still needed.
async fn expires_only_unneeded_backups(
    client: &Client,
    ctx: &Context,
    store: &Store,
    store_dir: &Path,
) {
    site(client, "old", json!(null)).await;
    // All five are created already expired. The third is then extended, on its Backup object only.
    for n in 1..=5 {
        expired_backup(client, "old", n, BackupPurpose::Manual).await;
        // Creation times have a resolution of one second. Names break ties.
    }
    let api: Api<Backup> = Api::all(client.clone());
    let longer = Patch::Merge(json!({"spec": {"keepUntilTime": "2999-01-01T00:00:00Z"}}));
    api.patch("old-3", &PatchParams::default(), &longer).await.unwrap();
    until("only the last three Backups to remain", || async {
        let names: Vec<String> =
            backups_of(client, "old").await.iter().map(|b| b.name_any()).collect();
        (names == ["old-3", "old-4", "old-5"]).then_some(())
    })
    .await;
    let listed = async || -> Vec<String> {
        let all = store.backups_of("id-old=").await.unwrap();
        all.into_iter().map(|entry| entry.backup).collect()
    };
    assert_eq!(
        listed().await,
        ["old-1", "old-2", "old-3", "old-4", "old-5"],
        "the catalogue must keep every backup"
    );

    // Nothing expires while a Restore is running or a request is open.
    let restore = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "runs"}, "spec": {"source": {"backupRefs": [{"name": "old-4"}]}}});
    create(client, restore).await;
    assert_eq!(sweep_expired(ctx, store).await, [""; 0]);
    let restores: Api<Restore> = Api::all(client.clone());
    let started = Patch::Merge(json!({"status": {"startTime": LONG_AGO}}));
    restores.patch_status("runs", &PatchParams::default(), &started).await.unwrap();
    assert_eq!(sweep_expired(ctx, store).await, [""; 0]);
    let ended = Patch::Merge(json!({"status": {"completionTime": LONG_AGO}}));
    restores.patch_status("runs", &PatchParams::default(), &ended).await.unwrap();
    request(client, "open", "id-old=").await;
    assert_eq!(sweep_expired(ctx, store).await, [""; 0]);
    for state in ["Planning", "AwaitingApproval", "Approved", "Held", "Purging"] {
        set_state(client, "open", state).await;
        assert_eq!(sweep_expired(ctx, store).await, [""; 0], "{state}");
    }
    set_state(client, "open", "Cancelled").await;
    for state in ["Completed", "Refused", "Expired"] {
        request(client, &state.to_lowercase(), "id-old=").await;
        set_state(client, &state.to_lowercase(), state).await;
    }

    // An unreadable catalogue entry blocks expiry, because it might be the newest.
    let damaged = store_dir.join("sites/id-old_3d/x.u.1.json");
    std::fs::write(&damaged, "{}").unwrap();
    assert_eq!(sweep_expired(ctx, store).await, [""; 0]);
    std::fs::remove_file(&damaged).unwrap();

    // Add the archive of an attempt that failed two days ago, next to the Backup's valid archive.
    let entries = store.backups_of("id-old=").await.unwrap();
    let good = store_dir.join(&entries[4].location);
    let base = entries[4].location.strip_suffix(".jsonl.zst").unwrap().rsplit_once('.').unwrap().0;
    let abandoned = format!("{base}.dead.jsonl.zst");
    std::fs::copy(&good, store_dir.join(&abandoned)).unwrap();
    let file = std::fs::File::options().write(true).open(store_dir.join(&abandoned)).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(2 * 86_400)).unwrap();

    // The third was extended, and the newest backup of an existing Site never expires.
    let swept = sweep(ctx, store).await.unwrap();
    let names: Vec<&str> = swept.expired.iter().map(|entry| entry.backup.as_str()).collect();
    assert_eq!(names, ["old-1", "old-2", "old-4"]);
    assert_eq!(swept.left_over, [abandoned.as_str()]);
    assert_eq!(listed().await, ["old-3", "old-5"]);
    let mut files: Vec<String> = std::fs::read_dir(good.parent().unwrap())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    files.sort();
    assert_eq!(files.len(), 4, "expected two archives and their catalogue entries: {files:?}");
    // The expired Backup object is deleted with its archive.
    let left: Vec<String> = backups_of(client, "old").await.iter().map(|b| b.name_any()).collect();
    assert_eq!(left, ["old-3", "old-5"]);
    assert!(ctx.metrics.encode().contains("reprieve_expired_archives_total 3"));
    let events: Api<k8s_openapi::api::core::v1::Event> = Api::all(client.clone());
    let listed_events = events.list(&ListParams::default()).await.unwrap().items;
    let listed_events =
        listed_events.iter().filter(|e| e.reason.as_deref() == Some("BackupExpired"));
    assert_eq!(
        listed_events.filter(|e| e.involved_object.name.as_deref() == Some("old")).count(),
        3
    );
    let late = store_dir.join("sites/purged/late");
    std::fs::create_dir_all(&late).unwrap();
    std::fs::write(late.join("a-uid.jsonl.zst"), "").unwrap();
    assert_eq!(sweep_expired(ctx, store).await, [""; 0], "a backup must expire only once");
    assert_eq!(
        std::fs::read_dir(late).map_or(0, Iterator::count),
        0,
        "a file that no backup needs must be deleted"
    );

    // The CRD rejects an earlier keepUntilTime, even without the guard.
    let shorter = Patch::Merge(json!({"spec": {"keepUntilTime": "2020-01-01T00:00:00Z"}}));
    let error = api.patch("old-3", &PatchParams::default(), &shorter).await.unwrap_err();
    assert!(error.to_string().contains("keepUntilTime"), "{error}");
}

async fn expires_each_site_independently(
    sandbox: &Sandbox,
    ctx: &Context,
    store: &Store,
    store_dir: &Path,
) {
    let client = &sandbox.admin();
    for name in ["locked", "lost", "purged"] {
        let site = site(client, name, json!(null)).await;
        expired_backup(client, name, 1, BackupPurpose::Manual).await;
        let last = expired_backup(client, name, 2, BackupPurpose::Manual).await;
        Api::<Site>::all(client.clone()).delete(name, &DeleteParams::default()).await.unwrap();
        if name == "purged" {
            create_completed_request(client, name, &site, &last).await;
        }
    }
    // Block the write of the `.expired` marker, which is the first step in deleting an archive.
    let first = &store.backups_of("id-locked=").await.unwrap()[0];
    let marker = store_dir.join(format!("{}.expired", first.location));
    std::fs::create_dir(&marker).unwrap();
    let failures = ctx.metrics.expiry_failures.get();
    let mut audit = sandbox.audit_from_now().unwrap();
    assert_eq!(sweep_expired(ctx, store).await, ["lost-1", "purged-1", "purged-2"]);
    assert_eq!(ctx.metrics.expiry_failures.get(), failures + 1);
    assert_eq!(
        backups_of(client, "locked").await.len(),
        2,
        "a Backup is kept until its marker is written"
    );
    assert_eq!(lists_of_requests(&mut audit), ["all", "open"], "the three Sites share one list");

    // With many Sites between two expiring ones, the open requests are listed again.
    std::fs::remove_dir(&marker).unwrap();
    for n in 0..40 {
        std::fs::create_dir(store_dir.join(format!("sites/id-other-{n}"))).unwrap();
    }
    site(client, "rear", json!(null)).await;
    for n in 1..=2 {
        expired_backup(client, "rear", n, BackupPurpose::Manual).await;
    }
    assert_eq!(sweep_expired(ctx, store).await, ["locked-1", "rear-1"]);
    assert_eq!(lists_of_requests(&mut audit), ["all", "open", "open"]);
}

fn lists_of_requests(audit: &mut AuditLog) -> Vec<&'static str> {
    let lists = audit.read().unwrap().into_iter().filter(|r| r.verb == "list");
    // Filter by user, because the cluster's own controllers list every kind.
    let by_controller =
        lists.filter(|r| r.resource == "deletionrequests" && r.user.name == "admin");
    by_controller.map(|r| if r.uri.contains("fieldSelector") { "open" } else { "all" }).collect()
}

async fn keeps_the_backup_of_a_finished_request(client: &Client) {
    let site = site(client, "named", json!(null)).await;
    let first = expired_backup(client, "named", 1, BackupPurpose::BeforeDeletion).await;
    create_completed_request(client, "names", &site, &first).await;
    for n in 2..=5 {
        expired_backup(client, "named", n, BackupPurpose::Manual).await;
    }
    let left = until("the second Backup to be deleted", || async {
        let all: Vec<_> = backups_of(client, "named").await.iter().map(|b| b.name_any()).collect();
        all.iter().all(|name| name != "named-2").then_some(all)
    })
    .await;
    assert_eq!(left, ["named-1", "named-3", "named-4", "named-5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_run_on_schedule_and_expire() {
    let Some(sandbox) = new_sandbox().await else { return };
    let client = sandbox.admin();
    install_crds(&client).await;
    crate::writes::rejects_writes_to_stale_objects(&client).await;
    let store_dir = sandbox.dir().join("test-store");
    std::fs::create_dir(&store_dir).unwrap();
    let store = Store::open(&format!("file://{}", store_dir.display())).await.unwrap();
    let (stop, stop_signal) = shutdown();
    let ctx = Context::new(client.clone());
    let mut audit = sandbox.audit_from_now().unwrap();
    let many = create_due_sites(&client).await;
    let running = tokio::spawn(crate::support::in_process::run_backups(
        ctx.clone(),
        store.clone(),
        stop_signal,
    ));
    writes_each_due_site_once(&client, &many, &mut audit).await;
    create_failing_site(&client).await;
    follows_the_schedule(&client).await;
    expires_only_unneeded_backups(&client, &ctx, &store, &store_dir).await;
    let filtered = audit.read().unwrap().into_iter().find(|r| r.uri.contains(".id%3D"));
    assert!(filtered.is_none(), "a filter on the ID scans all Sites for one: {filtered:?}");
    expires_each_site_independently(&sandbox, &ctx, &store, &store_dir).await;
    keeps_the_backup_of_a_finished_request(&client).await;
    if all_steps() {
        wait_for_schedule(&client, "fails", &["False BackupFailed"]).await;
    }
    stop.send(true).unwrap();
    running.await.unwrap();
    sandbox.stop().unwrap();
}
