//! Injects network faults between the store client and an S3 server. A single failure must be
//! recoverable by a retry, and an outage must be reported as a transient error.

use std::time::{Duration, Instant};

use reprieve::cluster::objects::digest::object_digest;
use reprieve::cluster::objects::key::ObjectKey;
use reprieve::cluster::objects::readiness::ObjectState;
use reprieve::sandbox::proxy::{Fault, Proxy, Rule, Verb};
use reprieve::store::{Entry, Expected, Header, Identity, Store, StoreError, archive};
use serde_json::json;

use crate::support::s3::S3;

async fn write_and_read_back(store: &Store, number: usize) -> Result<(), StoreError> {
    let site = Identity { name: "acme".into(), uid: "u1".into(), id: "site-1".into() };
    let header = Header {
        format: archive::FORMAT.into(),
        backup: format!("b{number}"),
        site: site.clone(),
        time: chrono::Utc::now().into(),
        resource_version: None,
    };
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "notes", "namespace": "acme"}, "data": {"text": "x".repeat(5000)},
    });
    let entry = Entry {
        key: ObjectKey::of(&object).expect("a valid object key"),
        digest: object_digest(&object),
        state: ObjectState::Ready,
        object,
        owners: None,
        live: None,
        derived: false,
        event: None,
    };
    let mut writer = store.write(&format!("b{number}.jsonl.zst"), &header)?;
    writer.add(&entry).await?;
    let written = writer.finish().await?;
    let digest = Some(written.manifest.root_digest.clone());
    store.verify(&written.location, Expected { site, digest }).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn store_recovers_from_network_faults() {
    let Some(server) = S3::start() else { return };
    let proxy = Proxy::plain(server.address()).expect("start a proxy");
    let mut options = server.options_via("s3://backups/faults", proxy.address());
    options.timeout = Duration::from_secs(5);
    let store = Store::open_with(options).await.expect("open the store");
    write_and_read_back(&store, 0).await.expect("write without faults");
    assert!(proxy.writes().iter().any(|call| call.verb == Verb::Update), "{:?}", proxy.log());
    let faults = [
        Fault::Answer(500),
        Fault::Answer(503),
        Fault::AnswerAfter(500),
        Fault::Reset,
        Fault::ResetAfter,
        Fault::Truncate,
        Fault::Trickle(500, Duration::from_millis(1)),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        for (number, verb) in [(1, Verb::Update), (2, Verb::Get)] {
            let started = Instant::now();
            proxy.clear();
            proxy.add(Rule::new(fault.clone()).verb(verb).times(1));
            // A lost response may leave an archive behind. Archives are never overwritten, so each
            // attempt uses a new name.
            let result = write_and_read_back(&store, 10 * (index + 1) + number).await;
            assert_eq!(proxy.pending(), 0, "{fault:?} was not injected into {verb:?}");
            if let Err(error) = result {
                assert!(error.is_transient(), "{fault:?} on {verb:?}: {error}");
                proxy.clear();
                let retry = write_and_read_back(&store, 1000 + 10 * index + number).await;
                retry.unwrap_or_else(|error| panic!("{fault:?} on {verb:?}: {error}"));
                eprintln!("    {fault:?} on {verb:?} needed another attempt");
            }
            assert!(
                started.elapsed() < Duration::from_secs(60),
                "{fault:?}: {:?}",
                started.elapsed()
            );
        }
    }
    proxy.clear();
    proxy.refuse();
    let error = write_and_read_back(&store, 9001).await.expect_err("the store is unreachable");
    assert!(error.is_transient(), "{error}");
    proxy.heal();
    write_and_read_back(&store, 9002).await.expect("write after the outage");
}
