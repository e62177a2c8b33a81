//! Gives each way in which the journal can be incomplete to each of its users.

use std::sync::Arc;

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::path::Path;
use serde_json::Value;

use super::archives::Archives;
use super::facts::{Entries, Origin, Version};
use super::read::{Journal, Query};
use crate::backup::loss::routine::Departures;
use crate::cluster::objects::gaps::{Coverage, Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ClaimSource, RecycleBin};
use crate::restore::database_fixtures::{at, claim, cluster, deleted};
use crate::restore::site::primaries::decide::{Disk, last_primary};
use crate::restore::undo::changes::recorded::Recorded;
use crate::restore::undo::databases::owner_before_backup;
use crate::restore::undo::deletions::Deletions;
use crate::store::journal::{self, BUSY, BinFile, CHANGES, JOURNAL};
use crate::store::{Identity, Store};

const POLICY: &str = "default";
const START: i64 = 1_000_000_000;

/// What has happened to the events of the second 20.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    None,
    RecordedGap,
    InvalidFile,
    Limit,
    StalledWriter,
}

fn site() -> Identity {
    Identity { name: "acme".into(), uid: "uid".into(), id: "site-1".into() }
}

fn time(second: i64) -> crate::kinds::Time {
    at(START + second)
}

fn coverage() -> Coverage {
    let bin = RecycleBin { keep_seconds: 86_400, changes: true, ..Default::default() };
    let mut coverage = Coverage::default();
    coverage.set_bins(&[(POLICY.to_owned(), bin)].into(), time(-7200));
    coverage
}

async fn record(store: &Store, content: &str, second: i64, objects: &[Value]) -> String {
    let location = BinFile::new_location(&site(), content, time(second), 86_400);
    let header = journal::header(&site(), content, time(second));
    let mut writer = store.write(&location, &header).unwrap();
    for object in objects {
        writer.add(&journal::entry_of(object.clone()).unwrap()).await.unwrap();
    }
    writer.finish().await.unwrap();
    location
}

/// A database is deleted twice, with a switchover in between.
async fn journal_with(trouble: Trouble) -> Journal {
    let files = Arc::new(InMemory::new());
    let store = Store::over(files.clone(), "memory:///");
    let first = [cluster("first", &["db-1", "db-2"]), claim("db-1", "a", "first")];
    let second = [
        cluster("second", &["db-2", "db-1"]),
        claim("db-1", "a", "second"),
        claim("db-2", "b", "second"),
    ];

    let mut coverage = coverage();
    for content in [JOURNAL, CHANGES] {
        record(&store, content, 10, &first).await;
        match trouble {
            Trouble::RecordedGap => _ = coverage.add(Gap::new(time(15), time(25), "of an outage")),
            Trouble::StalledWriter => {}
            Trouble::None | Trouble::Limit => _ = record(&store, content, 20, &second).await,
            Trouble::InvalidFile => {
                let location = record(&store, content, 20, &second).await;
                files.put(&Path::from(location), "damaged".into()).await.unwrap();
            }
        }
    }

    let coverage = (trouble != Trouble::StalledWriter).then(|| Arc::new(coverage));
    let journal = Journal::open(&store, &site(), POLICY, coverage, time(60)).await.unwrap();
    if trouble == Trouble::Limit { journal.with_limit(1) } else { journal }
}

async fn read(journal: &Journal, query: Query) -> Entries {
    journal.read(&mut Archives::default(), query, |_| true).await.unwrap()
}

fn orphaned_disks() -> [Disk; 2] {
    [("db-1", "a"), ("db-2", "b")].map(|(instance, volume)| Disk {
        claim: ObjectKey::new("", "PersistentVolumeClaim", Some("acme"), instance),
        instance: instance.to_owned(),
        source: ClaimSource::Existing,
        volume: Some(volume.to_owned()),
        is_newer: true,
        last_claim_uid: None,
    })
}

#[tokio::test]
async fn no_user_takes_an_incomplete_journal_for_a_complete_one() {
    use Trouble::{InvalidFile, Limit, RecordedGap, StalledWriter};

    for trouble in [Trouble::None, RecordedGap, InvalidFile, Limit, StalledWriter] {
        let journal = journal_with(trouble).await;
        let deletions = read(&journal, Query::deletions(time(0))).await;
        let is_whole = trouble == Trouble::None;

        // An undo fills a gap from backups, and fails for what it has not read.
        let undo = Deletions::of(&site(), deletions.clone(), None);
        let expected = match trouble {
            Trouble::None => (0, 0),
            RecordedGap | StalledWriter => (1, 0),
            InvalidFile => (1, 1),
            Limit => (0, 1),
        };
        assert_eq!((undo.gaps.len(), undo.failures.len()), expected, "undo: {trouble:?}");

        let changes = Recorded::of(read(&journal, Query::changes(time(0))).await, time(0));
        assert_eq!(changes.gaps.is_empty(), is_whole, "undo of changes: {trouble:?}");

        // The former primary db-1 would overwrite the newest rows.
        let expected = is_whole.then_some("db-2");
        let primary = last_primary(&deletions.versions[0].key, &orphaned_disks(), &deletions);
        let certain = primary.ok().filter(|it| it.doubt.is_none()).map(|it| it.instance);
        assert_eq!(certain.as_deref(), expected, "restore: {trouble:?}");

        let mut history = deletions.clone();
        let saved = deleted(&[claim("db-1", "a", "none")]).remove(0);
        history.versions.push(Version { origin: Origin::Backup, seen: time(30), ..saved });
        let owner = owner_before_backup(&history, "acme/db-1");
        let primary = owner.and_then(|it| it.roles.as_ref()?.primary.as_deref());
        assert_eq!(primary, expected, "rollback: {trouble:?}");

        // The replica db-2 was discarded, which is no loss while db-1 has its volume.
        let survivor = deleted(&[claim("db-1", "a", "second")]).remove(0).member.unwrap();
        let departed = ("acme/db-2".to_owned(), "b".to_owned());
        let loss = Departures::of(&[(&departed.0, &departed.1)], &deletions, &[&survivor]);
        let verdict = (loss.routine.len(), loss.gap.is_some());
        assert_eq!(verdict, (usize::from(is_whole), !is_whole), "loss detection: {trouble:?}");
    }
}

#[tokio::test]
async fn a_query_returns_its_period_and_names_the_files_that_it_skips() {
    let store = Store::over(Arc::new(InMemory::new()), "memory:///");
    let object = [claim("db-1", "a", "first")];
    for second in [10, 20, 30, 40] {
        record(&store, JOURNAL, second, &object).await;
    }
    record(&store, BUSY, 5, &object).await;
    let coverage = Some(Arc::new(coverage()));
    let journal = Journal::open(&store, &site(), POLICY, coverage, time(60)).await.unwrap();
    let seconds = |entries: &Entries| {
        Vec::from_iter(entries.versions.iter().map(|it| it.seen.seconds_since(time(0))))
    };

    let middle =
        read(&journal, Query { until: Some(time(30)), ..Query::deletions(time(20)) }).await;
    assert_eq!((seconds(&middle), middle.gaps), (vec![20, 30], vec![]));

    let query = Query { last_files: Some((1, time(30))), ..Query::deletions(time(0)) };
    let last = read(&journal, query).await;
    assert_eq!(seconds(&last), [30, 40]);
    assert_eq!((&last.gaps[0].fault, last.gaps[0].to), (&Fault::TooManyFiles, time(20)));

    let paused = Recorded::of(read(&journal, Query::changes(time(20))).await, time(20));
    assert_eq!(
        (paused.versions.len(), Vec::from_iter(paused.busy.values().map(|it| it.seen))),
        (0, vec![time(5)])
    );
}
