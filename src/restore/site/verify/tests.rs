//! Tests the read-back: pagination, expired lists, missing objects and caching.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use object_store::memory::InMemory;
use serde_json::{Value, json};

use super::*;
use crate::cluster::Context;
use crate::cluster::objects::discovery::{Kinds, discover};
use crate::restore::archive::Selection;
use crate::restore::fixtures::{Server, indexing, job, verified};
use crate::restore::objects::Contents;
use crate::restore::site::attempt::{AttemptProgress, Stage, Verified};
use crate::restore::site::read_back::MAX_RESTARTS;
use crate::restore::site::readiness::check_restored;
use crate::restore::site::stage::Stages;
use crate::store::Store;

fn map(n: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": n.to_string()},
        "metadata": {"name": format!("m{n}"), "namespace": "acme"},
    })
}

fn plan(maps: &[Value]) -> Plan {
    let site = json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": "acme"},
    });
    let objects: Vec<Value> = maps.iter().chain([&site]).cloned().collect();
    Plan::new("acme", Arc::new(indexing(&objects).finish().unwrap()))
}

async fn served(server: &Server) -> (kube::Client, Kinds) {
    let client = server.client();
    let kinds = discover(&client).await.unwrap();
    (client, kinds)
}

fn context(client: &kube::Client) -> (RestoreContext, Job) {
    let context = RestoreContext {
        policies: Default::default(),
        defaults: Default::default(),
        accept_data_loss: false,
        movers: None,
        confirmed: None,
        turns: Default::default(),
        addresses: Default::default(),
        journal_settled: Default::default(),
        external_kinds: Default::default(),
        restores: kube::runtime::reflector::store().0,
        undone: Default::default(),
        run_hooks: true,
        volumes: Default::default(),
        options: Default::default(),
        references: Default::default(),
        spec: serde_json::from_value::<crate::kinds::RestoreSpec>(
            serde_json::json!({"source": {}}),
        )
        .unwrap()
        .into(),
        cluster: Context::new(client.clone()),
        store: Store::over(Arc::new(InMemory::new()), "memory:///"),
        restore: "r".to_owned(),
        uid: "u".to_owned(),
        created: chrono::DateTime::UNIX_EPOCH.into(),
        rules: Default::default(),
        stages: Stages::default(),
        contents: Contents::default(),
        began: None,
        selection: Selection::default(),
        is_dry_run: false,
        names_request: false,
        include_purged: false,

        data: Default::default(),
    };
    (context, job("acme"))
}

#[tokio::test]
async fn reads_all_pages_and_restarts_expired_lists() {
    let maps: Vec<Value> = (0..10).map(map).collect();
    let plan = plan(&maps);
    let expected: BTreeMap<String, Value> =
        maps.iter().map(|m| (ObjectKey::of(m).unwrap().to_string(), m.clone())).collect();
    // The number of times that the continue token expires.
    for (forgets, succeeds) in [(0, true), (MAX_RESTARTS, true), (MAX_RESTARTS + 1, false)] {
        let forgets = Arc::new(Mutex::new(forgets));
        let server =
            Server { objects: maps.clone(), page: 3, expired_lists: forgets, ..Server::default() };
        let (client, kinds) = served(&server).await;
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
        let mut read = BTreeMap::new();
        let mut take = |key: ObjectKey, live: Value| drop(read.insert(key.to_string(), live));
        let result = read_back(&writer, reads(&writer, &plan, |_, _| true), &mut take).await;
        assert_eq!(result.is_ok(), succeeds, "{result:?}");
        assert!(!succeeds || read == expected, "{read:?}");
    }
}

/// Invariant I11: an object that was created and is gone again is detected, regardless of the
/// create response.
#[tokio::test]
async fn detects_missing_objects() {
    let maps: Vec<Value> = (0..10).map(map).collect();
    for gone in [None, Some(4), Some(9)] {
        let left = maps.iter().enumerate().filter(|(n, _)| Some(*n) != gone);
        let objects = left.map(|(_, map)| map.clone()).collect();
        let server = Server { objects, page: 3, ..Server::default() };
        let (client, kinds) = served(&server).await;
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
        let (context, job) = context(&client);
        let mut plan = plan(&maps);
        // The test server has no Site.
        plan.restrict(maps.iter().filter_map(ObjectKey::of).collect());
        let restored = verify(&context, &writer, &job, &mut plan, &Created::default()).await;
        match restored.and_then(ReadBack::ready) {
            Ok(verified) => assert_eq!((gone, verified.objects), (None, 10)),
            Err(Interrupted::Failed(failures)) => {
                assert_eq!(failures.len(), 1, "{failures:?}");
                let object = gone.map(|n| format!("v1 ConfigMap acme/m{n}"));
                assert_eq!(failures[0].object, object);
                assert_eq!(failures[0].reason, Reason::VerifyFailed.as_str());
            }
            _ => panic!("neither verified nor failed without {gone:?}"),
        }
    }
}

#[tokio::test]
async fn waits_briefly_for_an_operator_to_recreate_what_it_has_cleaned_up() {
    let database = json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "db", "namespace": "acme"}});
    for (objects, seconds, waits) in [
        (vec![map(0), database.clone()], 1, true),
        (vec![map(0), database], 61, false),
        (vec![map(0)], 1, false),
    ] {
        let (client, kinds) = served(&Server { page: 3, ..Server::default() }).await;
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
        let (context, job) = context(&client);
        let mut plan = plan(&objects);
        plan.restrict(objects.iter().filter_map(ObjectKey::of).collect());

        let created = Created {
            at: Instant::now().checked_sub(Duration::from_secs(seconds)),
            ..Created::default()
        };
        match verify(&context, &writer, &job, &mut plan, &created).await {
            Err(Interrupted::Waiting(_, why)) => assert!(waits && why.contains("acme/m0"), "{why}"),
            result => assert!(!waits && result.is_ok_and(|it| !it.refused.is_empty())),
        }
    }
}

/// Only starting objects are polled. Everything is read again if the last read-back is old, or if
/// one of them has changed.
#[tokio::test]
async fn reuses_a_recent_read_back() {
    let maps: Vec<Value> = (0..10).map(map).collect();
    let keys: Vec<ObjectKey> = maps.iter().filter_map(ObjectKey::of).collect();
    let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"n": "another"}, "metadata": maps[0]["metadata"]});
    for (seconds, first, restored) in
        [(1, &maps[0], true), (11, &maps[0], false), (1, &other, false)]
    {
        // The last object is gone. The first was starting during the last read-back.
        let objects = std::iter::once(first).chain(&maps[1..9]).cloned().collect();
        let server = Server { objects, page: 3, ..Server::default() };
        let (client, kinds) = served(&server).await;
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
        let (context, job) = context(&client);
        let mut plan = plan(&maps);
        plan.restrict(keys.iter().cloned().collect());
        let read_back = ReadBack {
            verified: verified("acme", 10),
            notices: vec![],
            refused: vec![],
            starting: [(keys[0].clone(), "starting".to_owned())].into(),
            at: Instant::now().checked_sub(Duration::from_secs(seconds)).unwrap(),
            duration: Duration::ZERO,
        };
        let mut progress = AttemptProgress {
            stage: Stage::Starting(Box::default(), Box::new(read_back)),
            ..AttemptProgress::default()
        };
        let created = Created::default();
        let is_back =
            check_restored(&context, &writer, &job, &mut plan, &created, &mut progress).await;
        match is_back {
            Ok(verified) => assert_eq!((verified.objects, verified.left_out == 0), (10, restored)),
            // A difference is looked up in the archive, which this test does not have.
            Err(Interrupted::Failed(_) | Interrupted::Waiting(Reason::StoreUnavailable, _)) => {
                assert!(!restored);
            }
            _ => panic!("unexpected wait"),
        }
    }
}

#[test]
fn measures_hooks_only_for_measured_sites() {
    let ago = |seconds| Instant::now().checked_sub(Duration::from_secs(seconds));
    let hooks = Verified { site: verified("acme", 3), notices: vec![], hooks_started: ago(7) };
    let mut progress = AttemptProgress {
        stage: Stage::Verified(Box::default(), Box::new(hooks)),
        ..AttemptProgress::default()
    };
    // Nothing was measured, as after an operator restart.
    progress.measure_hooks();
    assert_eq!(progress.durations, None);
    progress.started = ago(20);
    progress.stage.created_mut().at = ago(10);
    progress.measure(3, Duration::ZERO, true);
    assert_eq!(
        progress.durations.map(|took| took.hooks),
        Some(None),
        "no hooks have been measured yet"
    );
    progress.measure_hooks();
    let hooks = progress.durations.and_then(|took| took.hooks).expect("hooks were measured");
    assert!(hooks >= Duration::from_secs(7), "{hooks:?}");
}
