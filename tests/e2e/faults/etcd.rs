//! Controls a sandbox's etcd through its HTTP API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig};
use reprieve::sandbox::{Program, Sandbox};
use serde_json::{Value, json};

/// An etcd client that uses the API server's credentials.
pub struct Etcd(kube::Client);

impl Etcd {
    pub async fn connect(sandbox: &Sandbox) -> Self {
        let process = sandbox.processes().find(|p| p.name() == Program::Etcd.name());
        let args = &process.expect("etcd is part of the sandbox").spec().args;
        let url = args.iter().find_map(|arg| {
            arg.to_str()?.strip_prefix("--listen-client-http-urls=").map(str::to_owned)
        });
        let pki = sandbox.dir().join("pki");
        let file = |name: &str| pki.join(name).display().to_string();
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "etcd",
            "clusters": [{"name": "etcd", "cluster": {
                "server": url.expect("etcd has an HTTP URL"), "certificate-authority": file("etcd-ca.crt"),
            }}],
            "users": [{"name": "etcd", "user": {
                "client-certificate": file("etcd-client.crt"), "client-key": file("etcd-client.key"),
            }}],
            "contexts": [{"name": "etcd", "context": {"cluster": "etcd", "user": "etcd"}}],
        });
        let config: Kubeconfig = serde_json::from_value(config).expect("a valid kubeconfig");
        let config = Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await;
        Self(kube::Client::try_from(config.expect("load the kubeconfig")).expect("create a client"))
    }

    async fn post(&self, path: &str, body: Value) -> kube::Result<Value> {
        let request = http::Request::post(path).body(body.to_string().into_bytes());
        self.0.request(request.expect("a valid request")).await
    }

    /// Compacts all history.
    pub async fn compact(&self) {
        // Any base64-encoded key works, because only the revision in the response header is needed.
        let now =
            self.post("/v3/kv/range", json!({"key": "YQ=="})).await.expect("read the revision");
        let revision = now["header"]["revision"].clone();
        let compaction = json!({"revision": revision, "physical": true});
        match self.post("/v3/kv/compaction", compaction).await {
            Ok(_) => {}
            // Nothing was written since the last compaction.
            Err(error) if error.to_string().contains("compacted") => {}
            Err(error) => panic!("{error}"),
        }
    }

    /// Also sets the key from which the API server learns of a compaction, so that its cache forgets the history.
    pub async fn compact_and_announce(&self) {
        let key = STANDARD.encode("compact_rev_key");
        let now = self.post("/v3/kv/range", json!({"key": key})).await.expect("read the revision");
        self.compact().await;

        let value = STANDARD.encode(now["header"]["revision"].as_str().expect("a revision"));
        self.post("/v3/kv/put", json!({"key": key, "value": value})).await.expect("announce it");
    }

    /// Raises or clears the `NOSPACE` alarm. etcd rejects writes while it is raised.
    pub async fn set_full(&self, full: bool) {
        let status =
            self.post("/v3/maintenance/status", json!({})).await.expect("read the etcd status");
        let member = status["header"]["member_id"].clone();
        let action = if full { "ACTIVATE" } else { "DEACTIVATE" };
        let alarm = json!({"action": action, "memberID": member, "alarm": "NOSPACE"});
        self.post("/v3/maintenance/alarm", alarm).await.expect("set the alarm");
    }
}
