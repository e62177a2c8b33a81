//! Runs many requests under one rolling limit with two operators that both act as the leader. Only
//! the ledger's compare-and-swap keeps them within the limit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use reprieve::kinds::{DeletionRequest, names};
use reprieve::sandbox::Proxy;
use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use serde_json::json;

use super::cluster::{FaultCluster, WAIT_TIMEOUT};
use crate::support::user::{condition, http};

/// The number of requests, each for one Site.
const REQUESTS: usize = 9;
/// The rolling limit.
const MAX_PURGED: usize = 4;
/// The delay of each ledger write.
const LEDGER_WRITE_DELAY: Duration = Duration::from_secs(2);
/// With these flags, the first operator runs for minutes before it checks the Lease again.
const SLOW_LEASE_FLAGS: [&str; 3] = [
    "--leader-elect-lease-duration=600s",
    "--leader-elect-renew-deadline=590s",
    "--leader-elect-retry-period=290s",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all faults"]
async fn two_leaders_share_one_limit() {
    let Some(cluster) = FaultCluster::start_with(&SLOW_LEASE_FLAGS).await else { return };
    let (started, step) = (Instant::now(), crate::support::user::steps());
    cluster
        .set_rolling_limit(
            &json!({"windowSeconds": 86400, "maxEntities": MAX_PURGED, "maxPercent": 100}),
        )
        .await;
    let names: Vec<String> = (0..REQUESTS).map(|n| format!("many-{n}")).collect();
    futures::future::join_all(names.iter().map(|name| cluster.create_site(name))).await;
    step("Sites are ready");
    for name in &names {
        // The retention window is longer than it takes to create all requests.
        cluster.request_deletion(name, "Site", &format!("site-{name}"), 40).await;
        cluster.approve(name).await;
    }
    let proxy = cluster.sandbox.start_proxy().expect("start a proxy");
    let kubeconfig =
        proxy.kubeconfig(&cluster.sandbox.operator_kubeconfig()).expect("write the kubeconfig");
    // The delay makes both operators read the ledger before either one writes it.
    for operator_proxy in [&cluster.proxy, &proxy] {
        operator_proxy
            .add(Rule::new(Fault::Delay(LEDGER_WRITE_DELAY)).name(names::LEDGER).writes());
    }
    let other = cluster
        .sandbox
        .start_operator_as(&kubeconfig, &[])
        .await
        .expect("start the second operator");
    cluster.delete_lease().await;
    let leads = |listen| {
        http(listen, "/metrics").is_some_and(|(_, text)| text.contains("\nreprieve_lease_held 1\n"))
    };
    while !leads(other.listen()) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the second operator did not acquire the Lease");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    step("all Sites are held, and there are two leaders");
    for name in &names {
        cluster
            .wait_until::<DeletionRequest>("", name, "Completed or RollingLimitReached", |live| {
                condition(live, "WithinBlastRadius").starts_with("False RollingLimitReached")
                    || live["status"]["state"] == "Completed"
            })
            .await;
    }
    assert!(
        leads(cluster.operator.listen()) && leads(other.listen()),
        "both operators must still act as the leader"
    );
    step("the limit is reached");
    let deleted: BTreeSet<String> = cluster
        .deleted()
        .iter()
        .filter(|r| r.resource == "sites")
        .map(|record| record.name.clone())
        .collect();
    assert_eq!(deleted.len(), MAX_PURGED, "Sites deleted: {deleted:?}");
    let (first, second) = (ledger_writes(&cluster.proxy), ledger_writes(&proxy));
    eprintln!(
        "         ledger write status codes: first operator {first:?}, second operator {second:?}"
    );
    assert!(!first.is_empty() && !second.is_empty(), "only one operator wrote to the ledger");
    assert!(
        first.iter().chain(&second).any(|code| *code == 409),
        "the ledger writes never conflicted"
    );
    assert_eq!(crate::support::audit::expect_invariants(&cluster.sandbox), MAX_PURGED, "purged");
    drop(other);
    cluster.sandbox.stop().expect("stop the sandbox");
}

/// Returns the status codes of the ledger writes that went through this proxy.
fn ledger_writes(proxy: &Proxy) -> Vec<u16> {
    let all = proxy.writes().into_iter().filter(|call| call.verb != Verb::Delete);
    all.filter(|call| call.name == names::LEDGER).map(|call| call.code).collect()
}
