//! Tests that the API server can connect only to 127.0.0.1. The blocked targets are also on
//! loopback, so that nothing leaves the machine if the proxy fails.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use kube::Client;
use kube::api::Api;
use reprieve::sandbox::Sandbox;
use reprieve::sandbox::WAIT_TIMEOUT;
use serde_json::{Value, json};

use crate::sockets;

const REFUSAL: &str = "127.0.0.1 only";
/// A loopback address that the proxy blocks.
const ELSEWHERE: &str = "127.0.0.2";

pub async fn reaches_loopback_only(sandbox: &Sandbox) {
    let client = sandbox.admin();
    let watch = Connections::watch(sandbox.dir());
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it listens").port();
    services(&client).await;
    let services: Api<Service> = Api::default_namespaced(client.clone());
    let outside = services.get("outside").await.expect("it was created").spec.expect("a spec");
    let address = outside.cluster_ip.expect("an address");

    webhooks(&client, port).await;
    for route in ["service", "url"] {
        let response = until(REFUSAL, || post(&client, MAPS, config_map(route))).await;
        assert!(response.contains("failed calling webhook"), "{response}");
    }
    // A webhook on this machine is reachable, and receives a TLS handshake.
    let greeting = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the API server connects");
        let mut first = [0];
        stream.read_exact(&mut first).map(|()| first[0])
    });
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !greeting.is_finished() {
        assert!(Instant::now() < deadline, "the webhook was not called");
        post(&client, MAPS, config_map("local"))
            .await
            .expect_err("the webhook sends no valid response");
    }
    assert_eq!(greeting.join().expect("no panic").expect("the API server sends data"), 0x16);

    conversion(&client).await;
    aggregation(&client).await;
    kubelet(&client).await;

    let log =
        fs::read_to_string(sandbox.dir().join("logs/egress.log")).expect("the proxy has a log");
    for refused in
        [format!("{address}:443"), format!("{ELSEWHERE}:443"), format!("{ELSEWHERE}:10250")]
    {
        assert!(log.contains(&format!("refused {refused}\n")), "{refused} is not in {log}");
    }
    assert!(log.contains(&format!("connected localhost:{port}\n")), "{log}");
    assert_eq!(watch.stop(), BTreeSet::new(), "unexpected connections");

    // Without the proxy, all connections fail.
    let proxy = fs::read_to_string(sandbox.dir().join("egress.json")).expect("its configuration");
    assert!(proxy.contains("egress.sock"), "{proxy}");
    fs::remove_file(sandbox.dir().join("egress.sock")).expect("it exists");
    until("no such file", || post(&client, MAPS, config_map("service"))).await;
}

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn config_map(route: &str) -> Value {
    json!({ "metadata": { "generateName": "asked-", "labels": { "route": route } } })
}

/// Creates an ordinary Service with an endpoint, and an ExternalName Service for localhost.
async fn services(client: &Client) {
    let ports = json!([{ "name": "https", "port": 443 }]);
    let outside = json!({ "metadata": { "name": "outside" }, "spec": { "ports": ports } });
    let here = json!({
        "metadata": { "name": "here" },
        "spec": { "type": "ExternalName", "externalName": "localhost" },
    });
    let endpoints = json!({
        "metadata": { "name": "outside", "labels": { "kubernetes.io/service-name": "outside" } },
        "addressType": "IPv4",
        "endpoints": [{ "addresses": ["198.18.255.1"], "conditions": { "ready": true } }],
        "ports": ports,
    });
    for (path, object) in [
        ("/api/v1/namespaces/default/services", outside),
        ("/api/v1/namespaces/default/services", here),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", endpoints),
    ] {
        post(client, path, object).await.expect("create succeeds");
    }
}

/// Registers ConfigMap webhooks that are selected by the label `route`.
async fn webhooks(client: &Client, port: u16) {
    let service =
        |name: &str, port: u16| json!({ "name": name, "namespace": "default", "port": port });
    let hook = |route: &str, config: Value| {
        json!({
            "name": format!("{route}.example.com"),
            "clientConfig": config,
            "objectSelector": { "matchLabels": { "route": route } },
            "rules": [{
                "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"],
                "operations": ["CREATE"],
            }],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 5,
        })
    };
    let configuration = json!({
        "metadata": { "name": "outside" },
        "webhooks": [
            hook("service", json!({ "service": service("outside", 443) })),
            hook("url", json!({ "url": format!("https://{ELSEWHERE}/") })),
            hook("local", json!({ "service": service("here", port) })),
        ],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    post(client, path, configuration).await.expect("create succeeds");
}

/// Triggers a conversion webhook by writing an object in a version other than the stored one.
async fn conversion(client: &Client) {
    let version = |name: &str, storage: bool| {
        json!({
            "name": name, "served": true, "storage": storage,
            "schema": { "openAPIV3Schema": { "type": "object" } },
        })
    };
    let crd = json!({
        "metadata": { "name": "things.example.com" },
        "spec": {
            "group": "example.com", "scope": "Cluster",
            "names": { "plural": "things", "singular": "thing", "kind": "Thing" },
            "versions": [version("v1", true), version("v2", false)],
            "conversion": { "strategy": "Webhook", "webhook": {
                "clientConfig": { "service": { "name": "outside", "namespace": "default" } },
                "conversionReviewVersions": ["v1"],
            } },
        },
    });
    post(client, CRDS, crd).await.expect("create succeeds");
    let thing = json!({
        "apiVersion": "example.com/v2", "kind": "Thing", "metadata": { "name": "one" },
    });
    let path = "/apis/example.com/v2/things";
    until(REFUSAL, || post(client, path, thing.clone())).await;
}

/// Registers an aggregated API.
async fn aggregation(client: &Client) {
    let api = json!({
        "metadata": { "name": "v1.outside.example.com" },
        "spec": {
            "group": "outside.example.com", "version": "v1",
            "groupPriorityMinimum": 100, "versionPriority": 10, "insecureSkipTLSVerify": true,
            "service": { "name": "outside", "namespace": "default" },
        },
    });
    let path = "/apis/apiregistration.k8s.io/v1/apiservices";
    post(client, path, api).await.expect("create succeeds");
    let status = format!("{path}/v1.outside.example.com");
    until(REFUSAL, || get(client, &status)).await;
}

/// Requests the log of a Pod on a node with a blocked address.
async fn kubelet(client: &Client) {
    let node = json!({
        "metadata": { "name": "elsewhere" },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": ELSEWHERE }],
            "conditions": [{ "type": "Ready", "status": "True" }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } },
        },
    });
    post(client, "/api/v1/nodes", node).await.expect("create succeeds");
    let pod = json!({
        "metadata": { "name": "elsewhere" },
        "spec": { "nodeName": "elsewhere", "containers": [{ "name": "c", "image": "none" }] },
    });
    let path = "/api/v1/namespaces/default/pods";
    post(client, path, pod).await.expect("create succeeds");
    let log = format!("{path}/elsewhere/log");
    until(REFUSAL, || get(client, &log)).await;
}

async fn post(client: &Client, path: &str, object: Value) -> Result<String, String> {
    let body = serde_json::to_vec(&object).expect("it is JSON");
    let request = http::Request::post(path).header("Content-Type", "application/json").body(body);
    let request = request.expect("a request");
    client.request_text(request).await.map_err(|error| error.to_string())
}

async fn get(client: &Client, path: &str) -> Result<String, String> {
    let request = http::Request::get(path).body(Vec::new()).expect("a request");
    client.request_text(request).await.map_err(|error| error.to_string())
}

/// Retries until the response or error contains the text, because the API server picks up new
/// objects with a delay.
async fn until<F: Future<Output = Result<String, String>>>(
    expected: &str,
    send: impl Fn() -> F,
) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let begin = Instant::now();
        let response = send().await.unwrap_or_else(|error| error);
        if response.contains(expected) {
            assert!(begin.elapsed() < Duration::from_secs(3), "took {:?}", begin.elapsed());
            return response;
        }
        assert!(Instant::now() < deadline, "{expected:?} is not in {response}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Continuously records the connections and connection attempts of a sandbox's processes.
struct Connections {
    done: Arc<AtomicBool>,
    thread: JoinHandle<BTreeSet<String>>,
}

impl Connections {
    fn watch(dir: &Path) -> Self {
        let done = Arc::new(AtomicBool::new(false));
        let (dir, stop) = (dir.to_owned(), done.clone());
        let thread = std::thread::spawn(move || {
            let (mut found, mut others) = (BTreeSet::new(), BTreeSet::new());
            while !stop.load(Ordering::Relaxed) {
                let new: Vec<_> =
                    elsewhere().into_iter().filter(|(_, inode)| !others.contains(inode)).collect();
                // Finding the owner of a socket is slow, so do it once per socket.
                let ours = if new.is_empty() { HashSet::new() } else { sockets(&dir) };
                for (remote, inode) in new {
                    if ours.contains(&inode) {
                        found.insert(remote);
                    } else {
                        others.insert(inode);
                    }
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            found
        });
        Self { done, thread }
    }

    fn stop(self) -> BTreeSet<String> {
        self.done.store(true, Ordering::Relaxed);
        self.thread.join().expect("no panic")
    }
}

/// Returns the remote address, in the kernel's format, and the inode of each socket whose peer is
/// not 127.0.0.1 or ::1.
fn elsewhere() -> Vec<(String, String)> {
    let here = ["0100007F", "00000000000000000000000001000000", "0000000000000000FFFF00000100007F"];
    let mut found = Vec::new();
    for table in ["tcp", "tcp6", "udp", "udp6"] {
        for line in fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default().lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let [_, _, remote, _, _, _, _, _, _, inode, ..] = fields[..] else { continue };
            let host = remote.split(':').next().unwrap_or_default();
            // Skip listening sockets, whose remote address is all zeros, and the header line.
            if host.contains(|c: char| "123456789ABCDEF".contains(c)) && !here.contains(&host) {
                found.push((format!("{table} {remote}"), inode.to_owned()));
            }
        }
    }
    found
}
