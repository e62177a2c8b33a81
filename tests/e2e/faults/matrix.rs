//! Injects each fault into each verb while a Site and its App become ready, and while the Site is
//! backed up, deleted and restored.
//!
//! Each fault has a dedicated Site and hits each verb once in each phase. All Sites run in
//! parallel. Watches and cluster-wide lists belong to no Site, so each fault hits one of each.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use reprieve::kinds::{Site, names};
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};

use super::cluster::FaultCluster;

/// The types of request that faults are injected into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RequestType {
    Create,
    Patch,
    Apply,
    Status,
    Delete,
    Get,
    List,
}

use RequestType::{Apply, Create, Delete, Get, List, Patch, Status};

const ALL: [RequestType; 7] = [Create, Patch, Apply, Status, Delete, Get, List];

impl RequestType {
    fn matches(self, call: &Call) -> bool {
        let status = call.subresource == "status";
        !call.dry_run
            && match self {
                Create => call.verb == Verb::Create,
                Patch => call.verb == Verb::Patch && !status,
                Apply => call.verb == Verb::Apply,
                Status => call.verb == Verb::Patch && status,
                Delete => call.verb == Verb::Delete,
                Get => call.verb == Verb::Get,
                List => call.verb == Verb::List,
            }
    }
}

fn faults() -> Vec<Fault> {
    vec![
        Fault::Answer(409),
        Fault::Answer(429),
        Fault::Answer(500),
        Fault::Answer(503),
        Fault::Answer(504),
        Fault::AnswerAfter(504),
        Fault::Reset,
        Fault::ResetAfter,
        Fault::Truncate,
        Fault::Delay(Duration::from_secs(2)),
        Fault::Trickle(200, Duration::from_millis(2)),
    ]
}

/// A Site, and the fault that hits each type of request for it once.
struct Case {
    site: String,
    fault: Fault,
}

impl Case {
    fn all() -> Vec<Self> {
        let faults = faults().into_iter().enumerate();
        faults.map(|(index, fault)| Self { site: format!("case-{index:02}"), fault }).collect()
    }

    /// Returns a predicate that matches the requests for this Site.
    fn is_about(&self) -> impl Fn(&Call) -> bool + Send + Sync + 'static {
        let site = self.site.clone();
        move |call| {
            let Call { name, namespace, .. } = call;
            *namespace == site
                || *name == site
                || name.starts_with(&format!("{site}-"))
                || name.ends_with(&format!("-{site}"))
        }
    }

    /// Rules that hit the first request of each type for this Site.
    fn rules(&self) -> impl Iterator<Item = Rule> {
        ALL.into_iter().map(|request_type| {
            let rule = Rule::new(self.fault.clone()).when(move |call| request_type.matches(call));
            rule.when(self.is_about()).times(1)
        })
    }
}

impl Case {
    /// A rule that hits the last request of a restore, which removes the restore annotation from
    /// the Site. If the response is lost, the operator must not attribute the removal to another
    /// client.
    fn release(&self) -> Rule {
        let removes_annotation = |call: &Call| {
            let annotations = call.body["metadata"]["annotations"].as_object();
            call.resource == "sites"
                && annotations
                    .and_then(|all| all.get(names::ANNOTATION_RESTORE))
                    .is_some_and(serde_json::Value::is_null)
        };
        Rule::new(self.fault.clone()).when(removes_annotation).when(self.is_about()).times(1)
    }
}

/// Whether the request is cluster-wide.
fn is_cluster_wide(call: &Call) -> bool {
    call.namespace.is_empty() && call.name.is_empty()
}

/// Returns a predicate that matches the first request to each path.
fn first_per_path() -> impl Fn(&Call) -> bool + Clone + Send + Sync + 'static {
    let seen: Arc<Mutex<BTreeSet<String>>> = Arc::default();
    move |call| {
        let path = call.uri.split('?').next().unwrap_or_default().to_owned();
        seen.lock().unwrap().insert(path)
    }
}

/// Installs all fault rules again and restarts all watches, some of them with faults.
fn arm(cluster: &FaultCluster, cases: &[Case]) {
    cluster.proxy.clear();
    for case in cases {
        case.rules().for_each(|rule| cluster.proxy.add(rule));
    }
    // At most one fault for each path, because a watch that fails repeatedly backs off for 30 s.
    let once = first_per_path();
    for fault in faults() {
        cluster.proxy.add(
            Rule::new(fault).verb(Verb::List).when(is_cluster_wide).when(once.clone()).times(1),
        );
    }
    let fresh = first_per_path();
    let gone = [Fault::Answer(410), Fault::GoneAfter(0), Fault::GoneAfter(3)];
    let merged = [Fault::MergeEvents(Duration::from_millis(300))];
    for fault in faults().into_iter().chain(gone).chain(merged) {
        cluster.proxy.add(Rule::new(fault).verb(Verb::Watch).when(fresh.clone()).times(1));
    }
    cluster.proxy.reset_all();
}

/// Asserts that exactly these types of request were hit by every fault.
fn expect_all_injected(
    cluster: &FaultCluster,
    cases: &[Case],
    from: usize,
    phase: &str,
    request_types: &[RequestType],
) {
    let log = cluster.proxy.log();
    let log = &log[from..];
    let mut missed = BTreeSet::new();
    for case in cases {
        let (about, fault) = (case.is_about(), Some(format!("{:?}", case.fault)));
        let injected: Vec<&Call> = log.iter().filter(|c| c.fault == fault && about(c)).collect();
        missed.extend(ALL.into_iter().filter(|d| !injected.iter().any(|call| d.matches(call))));
    }
    let expected: BTreeSet<RequestType> =
        ALL.into_iter().filter(|d| !request_types.contains(d)).collect();
    assert_eq!(missed, expected, "{phase}: request types that some fault did not hit");
    let watches = log.iter().filter(|c| c.verb == Verb::Watch && c.fault.is_some());
    let watches = watches.count();
    assert!(watches >= 8, "{phase}: only {watches} watches were hit by a fault");
}

/// Runs a function for every Site, with limited concurrency.
async fn for_each<T>(cases: &[Case], action: impl AsyncFn(&str) -> T) -> Vec<T> {
    stream::iter(cases).map(|case| action(&case.site)).buffered(40).collect().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all faults"]
async fn survives_each_fault_on_each_verb() {
    let Some(cluster) = FaultCluster::start().await else { return };
    let step = crate::support::user::steps();
    let cases = Case::all();
    cluster.create_site("plain").await;
    let expected = cluster.forms("plain").await;
    let kinds = cluster.kinds().await;
    let mut at = 0;
    let mut next = |cluster: &FaultCluster| std::mem::replace(&mut at, cluster.proxy.log().len());
    next(&cluster);

    arm(&cluster, &cases);
    for_each(&cases, async |site| cluster.create_site(site).await).await;
    cluster.wait_until_no_backoff().await;
    let from = next(&cluster);
    step("Sites are ready");
    expect_all_injected(&cluster, &cases, from, "ready", &[Create, Patch, Status, Get]);
    for forms in for_each(&cases, async |site| cluster.forms_with_kinds(&kinds, site).await).await {
        assert_eq!(forms, expected);
    }
    step("Sites match the baseline");

    arm(&cluster, &cases);
    for_each(&cases, async |site| {
        cluster.back_up(&format!("by-hand-{site}"), site).await;
        cluster.wait_until_verified(&format!("by-hand-{site}")).await;
    })
    .await;
    cluster.wait_until_no_backoff().await;
    let from = next(&cluster);
    step("backed up");
    expect_all_injected(&cluster, &cases, from, "backup", &[Status, Get, List]);

    arm(&cluster, &cases);
    for_each(&cases, async |site| {
        let request = format!("gone-{site}");
        cluster.request_site_deletion(&request, site).await;
        cluster.approve(&request).await;
        cluster.wait_for_state(&request, "Completed").await;
        assert!(cluster.get::<Site>("", site).await.is_none(), "{site} still exists");
    })
    .await;
    cluster.wait_until_no_backoff().await;
    let from = next(&cluster);
    step("deleted");
    expect_all_injected(
        &cluster,
        &cases,
        from,
        "deletion",
        &[Create, Patch, Status, Delete, Get, List],
    );
    let sites: Vec<&str> = cases.iter().map(|case| case.site.as_str()).collect();
    cluster.expect_deleted_only(&sites);
    assert_eq!(
        cluster.deleted().len(),
        3 * sites.len(),
        "one App, namespace and Site for each Site"
    );

    arm(&cluster, &cases);
    for case in &cases {
        cluster.proxy.add(case.release());
    }
    for_each(&cases, async |site| {
        cluster.start_restore(&format!("back-{site}"), &format!("gone-{site}")).await;
        cluster.wait_until_restored(&format!("back-{site}")).await;
        cluster.wait_until_settled(site).await;
    })
    .await;
    cluster.wait_until_no_backoff().await;
    let from = next(&cluster);
    step("restored");
    expect_all_injected(
        &cluster,
        &cases,
        from,
        "restore",
        &[Create, Patch, Apply, Status, Get, List],
    );
    for forms in for_each(&cases, async |site| cluster.forms_with_kinds(&kinds, site).await).await {
        assert_eq!(forms, expected);
    }
    assert_eq!(cluster.deleted().len(), 3 * sites.len(), "a restore must not delete anything");
    assert_eq!(cluster.forms("plain").await, expected, "the baseline Site changed");
    step("restored Sites match the baseline");
    assert!(crate::support::audit::expect_invariants(&cluster.sandbox) > 0, "nothing was purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}
