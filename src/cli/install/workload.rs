//! Defines the objects that run the operator. The chart renders the same objects with its default
//! values, and `tests/e2e/install` compares the two.

use serde_json::{Value, json};

use crate::kinds::names::{
    CREDENTIALS_MOUNT, CREDENTIALS_VARIABLE, KEYS_MOUNT, OPERATOR_ACCOUNT, OPERATOR_NAMESPACE,
};

/// The default image.
pub const IMAGE: &str = concat!("reprieve:", env!("CARGO_PKG_VERSION"));
/// The ConfigMap that sets the operator's flags as `REPRIEVE_…` environment variables.
pub const SETTINGS: &str = "reprieve";
/// The Secret that sets the store's credentials as environment variables.
pub const STORE_SECRET: &str = "reprieve-store";
/// The Secret with the archive keys, mounted as files.
const KEYS_SECRET: &str = "reprieve-keys";
/// Without a fixed threshold, glibc keeps freed large blocks in the arena of each thread.
pub const MMAP_THRESHOLD_VARIABLE: &str = "MALLOC_MMAP_THRESHOLD_";
pub const MMAP_THRESHOLD: &str = "1048576";
/// The image's user and group ID.
pub const USER: i64 = 65532;
/// The port for metrics and probes.
pub const PORT: i64 = 8080;

/// Deployment, Service, PodDisruptionBudget and NetworkPolicy.
pub fn workload(image: &str) -> Vec<Value> {
    let labels =
        json!({ "app.kubernetes.io/name": "reprieve", "app.kubernetes.io/instance": "reprieve" });
    let metadata = json!({
        "name": OPERATOR_ACCOUNT, "namespace": OPERATOR_NAMESPACE, "labels": labels,
    });
    let probe = |path: &str| json!({ "httpGet": { "path": path, "port": "metrics" } });
    // The operator opens the store before it serves probes, and the store may be slow.
    let mut startup = probe("/livez");
    startup["periodSeconds"] = json!(2);
    startup["failureThreshold"] = json!(60);
    let container = json!({
        "name": "reprieve",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "args": ["run"],
        "envFrom": [
            { "configMapRef": { "name": SETTINGS } },
            { "secretRef": { "name": STORE_SECRET, "optional": true } },
        ],
        "env": [
            { "name": "POD_NAME", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
            { "name": MMAP_THRESHOLD_VARIABLE, "value": MMAP_THRESHOLD },
            { "name": CREDENTIALS_VARIABLE, "value": CREDENTIALS_MOUNT },
        ],
        "ports": [{ "name": "metrics", "containerPort": PORT }],
        "startupProbe": startup,
        "livenessProbe": probe("/livez"),
        "readinessProbe": probe("/readyz"),
        "resources": {
            "requests": { "cpu": "100m", "memory": "128Mi" }, "limits": { "memory": "512Mi" },
        },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "readOnlyRootFilesystem": true,
        },
        "volumeMounts": [
            { "name": "store-credentials", "mountPath": CREDENTIALS_MOUNT, "readOnly": true },
            { "name": "keys", "mountPath": KEYS_MOUNT, "readOnly": true },
        ],
    });
    let pod = json!({
        "serviceAccountName": OPERATOR_ACCOUNT,
        // The operator exits within 5 s of SIGTERM.
        "terminationGracePeriodSeconds": 10,
        "nodeSelector": { "kubernetes.io/os": "linux" },
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": USER, "runAsGroup": USER, "fsGroup": USER,
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "topologySpreadConstraints": [{
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": { "matchLabels": labels },
        }],
        "containers": [container],
        "volumes": [
            { "name": "store-credentials", "secret": { "secretName": STORE_SECRET, "optional": true } },
            { "name": "keys", "secret": { "secretName": KEYS_SECRET, "optional": true } },
        ],
    });
    let selector = json!({ "matchLabels": labels });
    vec![
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
            "spec": {
                // One leader and one standby.
                "replicas": 2,
                "selector": selector,
                "template": { "metadata": { "labels": labels }, "spec": pod },
            },
        }),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {
                "selector": labels,
                "ports": [{ "name": "metrics", "port": PORT, "targetPort": "metrics" }],
            },
        }),
        json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata,
            "spec": { "maxUnavailable": 1, "selector": selector },
        }),
        // Egress is unrestricted, because the addresses of the API server, the store and
        // Alertmanager vary.
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata,
            "spec": {
                "podSelector": selector,
                "policyTypes": ["Ingress"],
                "ingress": [{ "ports": [{ "port": "metrics" }] }],
            },
        }),
    ]
}

/// The minimal settings, which contain only the store's URL.
pub fn settings(store_url: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": SETTINGS, "namespace": OPERATOR_NAMESPACE },
        "data": { "REPRIEVE_STORE_URL": store_url },
    })
}
