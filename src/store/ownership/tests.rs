//! Tests several clusters that share one store.

use super::*;
use crate::store::backend::access::Access;
use crate::store::fixtures::{
    LOCATION, entry, expected, header, listed, memory, purge, signed_by, unmounted, written,
};
use crate::store::{Restored, ledger};

const TAKEOVER: Duration = Duration::from_secs(20);

/// Simulates a new operator process in this cluster.
fn start(shared: &Store, cluster: &str, seen: Option<SeenOwner>) -> (Store, Ownership) {
    let store = Store { access: Arc::default(), ..shared.clone() };
    let ownership = Ownership::new(&store, cluster, TAKEOVER, seen);
    (store, ownership)
}

async fn owner(shared: &Store, cluster: &str) -> (Store, Ownership) {
    let (store, mut ownership) = start(shared, cluster, None);
    assert!(store.check_writable().is_err(), "nothing is written before the first check");
    assert_eq!(ownership.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Owner);
    (store, ownership)
}

/// Reconciles as if the takeover time had passed since the last check.
async fn after_silence(ownership: &mut Ownership) -> Role {
    ownership.reconcile(None, async { Ok(()) }).await.unwrap();
    ownership.silent_since = ownership.silent_since.map(|since| since - TAKEOVER);
    ownership.reconcile(None, async { Ok(()) }).await.unwrap()
}

fn standby(owner: &str) -> Role {
    Role::Standby { owner: owner.to_owned() }
}

async fn files(store: &Store) -> Vec<(String, Option<String>)> {
    let files = store.objects.list(None).map_ok(|file| (file.location.to_string(), file.e_tag));
    files.try_collect().await.unwrap()
}

async fn delete(store: &Store, location: &str) {
    store.objects.delete(&Path::from(location)).await.unwrap();
}

fn restored() -> Restored {
    Restored {
        format: ledger::FORMAT.into(),
        id: "s-1".into(),
        time: header().time,
        restore: "back".into(),
        restore_uid: "r-1".into(),
    }
}

#[tokio::test]
async fn second_cluster_with_other_keys_cannot_modify_the_store() {
    let shared = memory();
    let (first, _) = owner(&signed_by("signing", &shared), "a").await;
    let backup = listed(&written(&first, 2).await);
    let (second, mut b) = start(&signed_by("other", &shared), "b", None);
    assert!(matches!(b.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Waiting { .. }));
    let before = files(&shared).await;
    for refused in [
        second.write("sites/site-1/c.u.jsonl.zst", &header()).map(drop),
        second.add_to_catalogue(&backup).await,
        second.delete_archive(LOCATION).await,
        second.delete_marked_archive(LOCATION).await,
        second.record_purge(&purge("u-1", "rehearsal")).await,
        second.overwrite_document("policies/p/u.json", &1).await,
    ] {
        let error = refused.unwrap_err();
        assert!(error.is_transient(), "{error}");
        assert!(error.to_string().contains("reprieve.dev/take-over-store=a"), "{error}");
    }
    assert_eq!(files(&shared).await, before);
}

#[tokio::test]
async fn a_recovering_cluster_takes_over_and_keeps_its_notes_across_a_restart() {
    let shared = memory();
    let key = owner(&shared, "a").await.0.page_key().await.unwrap();
    let (second, mut b) = start(&shared, "b", None);
    b.reconcile(None, async { Ok(()) }).await.unwrap();
    assert_eq!(second.record_restore_selection("r-1", &7).await.unwrap(), 7);
    assert_eq!(second.page_key().await.unwrap(), key);
    second.record_restored(&restored()).await.unwrap();
    assert_eq!(second.restored().await.unwrap().good, [restored()]);
    assert!(
        shared.restored().await.unwrap().good.is_empty(),
        "only the owner writes to the ledger"
    );

    let (second, mut b) = start(&shared, "b", b.seen().cloned());
    assert_eq!(after_silence(&mut b).await, Role::Owner);
    b.publish_notes().await.unwrap();
    assert_eq!(shared.restored().await.unwrap().good, [restored()]);
    assert!(shared.list(&layout::standby("b")).await.unwrap().is_empty());
    written(&second, 1).await;
}

#[tokio::test]
async fn a_running_owner_is_replaced_only_on_command() {
    let shared = memory();
    let (first, mut a) = owner(&shared, "a").await;
    let (_, mut b) = start(&shared, "b", None);
    b.reconcile(None, async { Ok(()) }).await.unwrap();
    a.reconcile(None, async { Ok(()) }).await.unwrap();
    assert_eq!(after_silence(&mut b).await, standby("a"));

    let (second, mut b) = start(&shared, "b", b.seen().cloned());
    assert_eq!(after_silence(&mut b).await, standby("a"), "the role survives a restart");
    assert_eq!(b.reconcile(Some("c"), async { Ok(()) }).await.unwrap(), standby("a"));
    let mut upload = first.write(LOCATION, &header()).unwrap();
    upload.add(&entry(0)).await.unwrap();
    assert_eq!(b.reconcile(Some("a"), async { Ok(()) }).await.unwrap(), Role::Owner);
    second.check_writable().unwrap();

    assert_eq!(
        after_silence(&mut a).await,
        standby("b"),
        "a former owner does not take the store back"
    );
    assert!(upload.finish().await.is_err(), "an upload that began earlier does not finish");
}

#[tokio::test]
async fn removed_owner_files_do_not_change_the_owner() {
    let shared = memory();
    let (first, mut a) = owner(&shared, "a").await;
    delete(&shared, &layout::claim(1)).await;
    let (_, mut b) = start(&shared, "b", None);
    assert!(matches!(b.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Waiting { .. }));
    assert_eq!(a.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Owner);
    assert_eq!(b.reconcile(None, async { Ok(()) }).await.unwrap(), standby("a"));

    delete(&shared, &layout::claim(1)).await;
    delete(&shared, layout::HEARTBEAT).await;
    assert_eq!(b.reconcile(None, async { Ok(()) }).await.unwrap(), standby("a"));
    assert_eq!(a.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Owner);
    first.check_writable().unwrap();

    // The remembered owner does not apply to another store.
    let other = Store { url: "memory:///other".into(), ..memory() };
    let (_, mut b) = start(&other, "b", b.seen().cloned());
    assert_eq!(b.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Owner);
}

#[tokio::test]
async fn heartbeats_are_seen_where_a_file_cannot_be_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    // A directory at the heartbeat's path makes every write of it fail.
    std::fs::create_dir_all(directory.path().join(layout::HEARTBEAT)).unwrap();
    let shared = Store::open(&format!("file://{}", directory.path().display())).await.unwrap();
    let (_, mut a) = owner(&shared, "a").await;
    let (_, mut b) = start(&shared, "b", None);
    b.reconcile(None, async { Ok(()) }).await.unwrap();

    a.takeover_after = Duration::from_secs(320);
    for _ in 0..9 {
        a.kept_heartbeat = a.kept_heartbeat.map(|sent| sent - a.interval());
        a.reconcile(None, async { Ok(()) }).await.unwrap();
    }
    assert_eq!(shared.list(layout::HEARTBEATS).await.unwrap().len(), 1 + 3);
    assert_eq!(b.reconcile(None, async { Ok(()) }).await.unwrap(), standby("a"));
}

#[tokio::test]
async fn an_outage_stops_the_owner_and_does_not_count_as_silence() {
    let shared = memory();
    let (first, mut a) = start(&shared, "a", None);
    a.takeover_after = Duration::from_millis(100);
    a.reconcile(None, async { Ok(()) }).await.unwrap();
    tokio::time::sleep(Duration::from_millis(60)).await;
    assert!(first.check_writable().unwrap_err().is_transient());

    let (second, mut b) = start(&shared, "b", None);
    b.reconcile(None, async { Ok(()) }).await.unwrap();
    b.silent_since = b.silent_since.map(|since| since - TAKEOVER);
    b.store = Store { objects: unmounted().objects, ..second.clone() };
    assert!(b.reconcile(None, async { Ok(()) }).await.is_err());
    assert!(files(&b.store).await.is_empty(), "an unmounted directory is not claimed");
    b.store = second;
    assert!(matches!(b.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Waiting { .. }));
}

#[tokio::test]
async fn longer_takeover_time_of_the_owner_applies() {
    let shared = memory();
    owner(&shared, "a").await;
    let (_, mut b) = start(&shared, "b", None);
    b.takeover_after = Duration::ZERO;
    let waiting = Role::Waiting { owner: "a".into(), silence: TAKEOVER };
    assert_eq!(b.reconcile(None, async { Ok(()) }).await.unwrap(), waiting);
}

#[tokio::test]
async fn read_only_mode_writes_nothing_and_serves_a_restore() {
    let shared = memory();
    written(&owner(&shared, "a").await.0, 2).await;
    let before = files(&shared).await;
    let store = Store { access: Arc::new(Access::read_only()), ..shared.clone() };
    let mut ownership = Ownership::new(&store, "b", TAKEOVER, None);
    after_silence(&mut ownership).await;
    ownership.reconcile(Some("a"), async { Ok(()) }).await.unwrap();
    assert!(store.check_writable().is_err());

    store.verify(LOCATION, expected()).await.unwrap();
    assert_eq!(store.record_restore_selection("r-1", &7).await.unwrap(), 7);
    assert_eq!(store.record_restore_selection("r-1", &8).await.unwrap(), 7);
    store.record_restored(&restored()).await.unwrap();
    store.close_record("u-1").await.unwrap();
    assert_eq!(store.records().await.unwrap().closed, ["u-1"]);
    let late = layout::late("site-1", "n-1");
    store.rewrite(&late, &header()).unwrap().finish().await.unwrap();
    store.verify(&late, expected()).await.unwrap();
    ownership.publish_notes().await.unwrap();
    assert_eq!(files(&shared).await, before);
}

#[tokio::test]
async fn store_keeps_working_after_the_probe_is_removed() {
    let bucket = Store { is_bucket: true, ..unmounted() };
    let reader = Store { access: Arc::new(Access::read_only()), ..bucket.clone() };
    assert!(reader.newest_backups().await.unwrap().entries.is_empty());
    assert!(files(&bucket).await.is_empty());
    bucket.record_purge(&purge("u-1", "r")).await.unwrap();
    assert!(bucket.get(&Path::from("probe")).await.unwrap().is_some(), "the probe is recreated");

    // A directory that contains a claim is known to be mounted.
    let (directory, _) = owner(&memory(), "a").await;
    delete(&directory, "probe").await;
    directory.record_purge(&purge("u-1", "r")).await.unwrap();
}
