//! Tests that the proxy injects each fault correctly and forwards all other requests unchanged.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use reprieve::sandbox::proxy::{Fault, Proxy, Rule, Verb};
use reprieve::sandbox::{Sandbox, WAIT_TIMEOUT};
use serde_json::json;

use crate::REPRIEVE;

/// A proxy, a client that uses it, and a direct client for comparison.
struct Fixture {
    proxy: Proxy,
    /// Uses the proxy, without retries.
    maps: Api<ConfigMap>,
    client: kube::Client,
    /// Bypasses the proxy.
    real: Api<ConfigMap>,
}

impl Fixture {
    async fn start(sandbox: &Sandbox) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let namespace = format!("proxy-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let admin = sandbox.client_for(&sandbox.admin_kubeconfig()).await.expect("a client");
        let object: Namespace =
            serde_json::from_value(json!({"metadata": {"name": namespace}})).expect("valid input");
        let post = PostParams::default();
        Api::all(admin.clone()).create(&post, &object).await.expect("create succeeds");
        let binding: RoleBinding = serde_json::from_value(json!({
            "metadata": {"name": "edit"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}],
        }))
        .expect("valid input");
        let bindings = Api::namespaced(admin.clone(), &namespace);
        bindings.create(&post, &binding).await.expect("create succeeds");

        let proxy = sandbox.start_proxy().expect("start succeeds");
        let kubeconfig = sandbox.service_account_kubeconfig("default", "default").await;
        let kubeconfig = proxy.kubeconfig(&kubeconfig.expect("a token")).expect("write succeeds");
        let file = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
        let options = KubeConfigOptions::default();
        let config = kube::Config::from_custom_kubeconfig(file, &options).await;
        let mut config = config.expect("a configuration");
        config.default_retry = false;
        let client = kube::Client::try_from(config).expect("a client");
        let fixture = Self {
            proxy,
            maps: Api::namespaced(client.clone(), &namespace),
            client,
            real: Api::namespaced(admin, &namespace),
        };
        // The RoleBinding takes effect after a short delay.
        let started = Instant::now();
        while fixture.maps.list(&ListParams::default()).await.is_err() {
            assert!(started.elapsed() < WAIT_TIMEOUT, "the RoleBinding did not take effect");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        fixture
    }

    async fn create(&self, name: &str) -> kube::Result<ConfigMap> {
        let map = json!({"metadata": {"name": name}, "data": {"a": "1".repeat(2000)}});
        let map = serde_json::from_value(map).expect("a ConfigMap");
        self.maps.create(&PostParams::default(), &map).await
    }

    async fn exists(&self, name: &str) -> bool {
        self.real.get_opt(name).await.expect("a response").is_some()
    }
}

fn code(error: &kube::Error) -> u16 {
    match error {
        kube::Error::Api(status) => status.code,
        _ => 0,
    }
}

#[tokio::test]
async fn injects_faults_into_requests() {
    let Some(sandbox) = Sandbox::shared(REPRIEVE).await else { return };
    let fixture = Fixture::start(sandbox).await;
    forwards_requests(&fixture).await;
    write_faults(&fixture).await;
    rule_order_and_counting(&fixture).await;
    slow_responses(&fixture).await;
    holds_and_freezes(&fixture).await;
    network_partitions(&fixture).await;
    clock_skew(&fixture).await;
}

#[tokio::test]
#[ignore = "cargo test-all operations"]
async fn injects_faults_into_watches() {
    let Some(sandbox) = Sandbox::shared(REPRIEVE).await else { return };
    let fixture = Fixture::start(sandbox).await;
    // Each call watches two ConfigMaps being created (+) and modified (*).
    assert_eq!(fixture.watched(None).await, ["+a", "+b", "*a", "*b"]);
    assert_eq!(fixture.watched(Some(Fault::DropEvents(2))).await, ["+b", "*b"]);
    let merged = fixture.watched(Some(Fault::MergeEvents(Duration::from_millis(1200)))).await;
    assert_eq!(merged, ["+a", "+b"]);
    assert_eq!(fixture.watched(Some(Fault::GoneAfter(3))).await, ["+a", "+b", "*a", "410"]);
    assert_eq!(fixture.watched(Some(Fault::Truncate)).await, ["broken"]);
    let slow = Fault::Trickle(400, Duration::from_millis(5));
    assert_eq!(fixture.watched(Some(slow)).await, ["+a", "+b", "*a", "*b"]);
    assert_eq!(fixture.watched(Some(Fault::Answer(410))).await, ["refused 410"]);
}

impl Fixture {
    async fn watched(&self, fault: Option<Fault>) -> Vec<String> {
        let now = self.real.list(&ListParams::default()).await.expect("a list");
        self.proxy.clear();
        if let Some(fault) = fault {
            self.proxy.add(Rule::new(fault).verb(Verb::Watch));
        }
        let version = now.metadata.resource_version.expect("a version");
        let params = WatchParams::default().labels("watched");
        let stream = match self.maps.watch(&params, &version).await {
            Ok(stream) => stream,
            Err(error) => return vec![format!("refused {}", code(&error))],
        };
        let changes = async {
            for name in ["a", "b"] {
                let map = json!({"metadata": {"name": name, "labels": {"watched": "yes"}}});
                let map = serde_json::from_value(map).expect("a ConfigMap");
                self.real.create(&PostParams::default(), &map).await.expect("create succeeds");
            }
            for name in ["a", "b"] {
                let patch = Patch::Merge(json!({"data": {"x": "y"}}));
                let params = PatchParams::default();
                self.real.patch(name, &params, &patch).await.expect("patch succeeds");
            }
            tokio::time::sleep(Duration::from_millis(2000)).await;
        };
        let mut seen = vec![];
        {
            let mut stream = std::pin::pin!(stream);
            let mut changes = std::pin::pin!(changes);
            loop {
                let event = tokio::select! {
                    event = stream.next() => event,
                    () = &mut changes => break,
                };
                seen.push(match event {
                    Some(Ok(WatchEvent::Added(map))) => format!("+{}", map.metadata.name.unwrap()),
                    Some(Ok(WatchEvent::Modified(map))) => {
                        format!("*{}", map.metadata.name.unwrap())
                    }
                    Some(Ok(WatchEvent::Error(status))) => status.code.to_string(),
                    Some(Ok(other)) => format!("{other:?}"),
                    Some(Err(_)) => "broken".to_owned(),
                    None => break,
                });
                if seen.last().is_some_and(|last| last == "broken" || last == "410") {
                    changes.await;
                    break;
                }
            }
        }
        for name in ["a", "b"] {
            self.real.delete(name, &Default::default()).await.expect("delete succeeds");
        }
        seen
    }
}

async fn forwards_requests(fixture: &Fixture) {
    let created = fixture.create("plain").await.expect("create succeeds");
    let real = fixture.real.get("plain").await.expect("it exists");
    assert_eq!(created.metadata.uid, real.metadata.uid);
    assert_eq!(fixture.maps.get("plain").await.expect("it exists").data, real.data);
    let error = fixture.maps.get("absent").await.expect_err("it does not exist");
    assert_eq!(code(&error), 404);
    let writes = fixture.proxy.writes();
    let last = writes.last().expect("a write");
    assert_eq!((last.verb, last.name.as_str(), last.code), (Verb::Create, "plain", 201));
    assert!(last.number > 1 && last.fault.is_none(), "{last:?}");
    assert!(last.brief().starts_with("Create configmaps/proxy-"), "{}", last.brief());
}

async fn write_faults(fixture: &Fixture) {
    // The fault, the status code that the client sees (0 for none), and whether the write is
    // applied.
    for (index, (fault, expected, applied)) in [
        (Fault::Answer(409), 409, false),
        (Fault::Answer(429), 429, false),
        (Fault::Answer(500), 500, false),
        (Fault::Answer(503), 503, false),
        (Fault::Answer(504), 504, false),
        (Fault::AnswerAfter(504), 504, true),
        (Fault::Reset, 0, false),
        (Fault::ResetAfter, 0, true),
        (Fault::Truncate, 0, true),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("fault-{index}");
        fixture.proxy.clear();
        let rule = Rule::new(fault.clone()).verb(Verb::Create).resource("configmaps");
        fixture.proxy.add(rule.name(&name).times(1));
        assert_eq!(fixture.proxy.pending(), 1);
        let started = Instant::now();
        let error = fixture.create(&name).await.expect_err("it fails");
        assert_eq!(code(&error), expected, "{fault:?}: {error}");
        assert!(started.elapsed() < Duration::from_secs(5), "{fault:?}: {:?}", started.elapsed());
        assert_eq!(fixture.exists(&name).await, applied, "{fault:?}");
        assert_eq!(fixture.proxy.pending(), 0, "{fault:?}");
        let logged = fixture.proxy.writes().pop().expect("a write");
        assert_eq!(logged.fault, Some(format!("{fault:?}")));
        assert_eq!(logged.code, if applied { 201 } else { 0 }, "{fault:?}");
    }
    // A swallowed create looks successful but creates nothing.
    fixture.proxy.clear();
    fixture.proxy.add(Rule::new(Fault::Swallow).verb(Verb::Create).name("never").times(1));
    let faked = fixture.create("never").await.expect("the create appears to succeed");
    assert!(
        faked.metadata.uid.is_some() && faked.metadata.creation_timestamp.is_some(),
        "{faked:?}"
    );
    assert!(!fixture.exists("never").await);
    // Lists can be truncated too.
    fixture.proxy.add(Rule::new(Fault::Truncate).verb(Verb::List).times(1));
    let error = fixture.maps.list(&ListParams::default()).await.expect_err("the list is truncated");
    assert_eq!(code(&error), 0, "{error}");
    // A 429 includes Retry-After.
    fixture.proxy.add(Rule::new(Fault::Answer(429)).verb(Verb::Get).times(1));
    let request =
        http::Request::get("/version").body(kube::client::Body::empty()).expect("valid input");
    let response = fixture.client.send(request).await.expect("a response");
    assert_eq!(response.headers()["retry-after"], "1");
}

async fn rule_order_and_counting(fixture: &Fixture) {
    fixture.proxy.clear();
    let second = Rule::new(Fault::Answer(500)).writes().nth(2);
    fixture.proxy.add(second);
    fixture.proxy.add(Rule::new(Fault::Answer(409)).writes().when(|c| c.name == "n-1").times(1));
    let mut seen = vec![];
    for name in ["n-1", "n-2", "n-3"] {
        fixture.maps.get_opt(name).await.expect("reads are not counted");
        seen.push(fixture.create(name).await.map_or_else(|error| code(&error), |_| 201));
    }
    assert_eq!(seen, [409, 500, 201]);
}

async fn slow_responses(fixture: &Fixture) {
    fixture.proxy.clear();
    let delay = Duration::from_millis(400);
    fixture.proxy.add(Rule::new(Fault::Delay(delay)).verb(Verb::Create).times(1));
    let started = Instant::now();
    fixture.create("late").await.expect("create succeeds");
    assert!(started.elapsed() >= delay);
    let trickle = Fault::Trickle(100, Duration::from_millis(20));
    fixture.proxy.add(Rule::new(trickle).verb(Verb::Get).times(1));
    let started = Instant::now();
    let map = fixture.maps.get("late").await.expect("get succeeds");
    assert_eq!(map.data, fixture.real.get("late").await.expect("it exists").data);
    assert!(started.elapsed() >= delay, "2 kB in chunks of 100 bytes took {:?}", started.elapsed());
}

async fn holds_and_freezes(fixture: &Fixture) {
    fixture.proxy.clear();
    for (fault, name, there) in [(Fault::Hold, "held", false), (Fault::HoldAnswer, "done", true)] {
        fixture.proxy.add(Rule::new(fault).verb(Verb::Create).name(name));
        let watcher = async {
            let call = fixture.proxy.until_held(WAIT_TIMEOUT).await.expect("the request is held");
            assert_eq!(call.name, name);
            assert_eq!(fixture.exists(name).await, there, "while it is held");
            // Other requests pass in the meantime.
            fixture.maps.get("plain").await.expect("the request passes");
            fixture.proxy.release();
        };
        let (created, ()) = tokio::join!(fixture.create(name), watcher);
        created.expect("the create succeeds after the release");
    }
    let none_held = fixture.proxy.until_held(Duration::from_millis(50)).await;
    assert!(none_held.is_err(), "{none_held:?}");

    // A freeze blocks all traffic, and blocked requests are not executed later.
    fixture.proxy.add(Rule::new(Fault::Freeze).writes().nth(1));
    let (first, late, frozen) = tokio::join!(
        fixture.create("first"),
        async {
            fixture.proxy.until_held(WAIT_TIMEOUT).await.expect("the proxy freezes");
            fixture.create("too-late").await
        },
        async {
            let call = fixture.proxy.until_held(WAIT_TIMEOUT).await.expect("the proxy freezes");
            let get = tokio::time::timeout(Duration::from_millis(300), fixture.maps.get("plain"));
            assert!(get.await.is_err(), "nothing passes");
            fixture.proxy.heal();
            call
        }
    );
    assert_eq!(frozen.name, "first");
    assert_eq!(code(&first.expect_err("the connection is reset")), 0);
    assert_eq!(code(&late.expect_err("the connection is reset")), 0);
    assert!(fixture.exists("first").await && !fixture.exists("too-late").await);
    fixture.maps.get("plain").await.expect("requests pass again");
}

async fn network_partitions(fixture: &Fixture) {
    fixture.proxy.clear();
    fixture.proxy.refuse();
    assert_eq!(code(&fixture.maps.get("plain").await.expect_err("refused")), 0);
    fixture.proxy.heal();
    fixture.maps.get("plain").await.expect("requests pass again");
    fixture.proxy.freeze();
    let get = tokio::time::timeout(Duration::from_millis(300), fixture.maps.get("plain"));
    assert!(get.await.is_err(), "nothing passes");
    fixture.proxy.heal();
    fixture.maps.get("plain").await.expect("requests pass again");
}

async fn clock_skew(fixture: &Fixture) {
    for days in [3650, -3650] {
        fixture.proxy.shift_date(TimeDelta::days(days));
        let request = http::Request::get("/version").body(kube::client::Body::empty()).unwrap();
        let response = fixture.client.send(request).await.expect("a response");
        let date = response.headers()["date"].to_str().expect("text");
        let date = DateTime::parse_from_rfc2822(date).expect("a date").to_utc();
        let off = (date - Utc::now() - TimeDelta::days(days)).num_seconds().abs();
        assert!(off < 10, "{date}");
    }
}
