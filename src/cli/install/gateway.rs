//! Defines the gateway and the movers' namespace. The chart renders the same objects with its default
//! values, and `tests/e2e/install` compares the two.

use serde_json::{Value, json};

use super::chart_defaults;
use super::workload::{MMAP_THRESHOLD, MMAP_THRESHOLD_VARIABLE, PORT, SETTINGS, STORE_SECRET};
use crate::cluster::objects::dns;
use crate::kinds::names::{
    CREDENTIALS_MOUNT, CREDENTIALS_VARIABLE, DATA_NAMESPACE, GATEWAY, OPERATOR_ACCOUNT,
    OPERATOR_NAMESPACE,
};

const RBAC: &str = "rbac.authorization.k8s.io";
const MOVERS_ROLE: &str = "reprieve-movers";

pub fn objects(image: &str) -> Vec<Value> {
    let labels =
        json!({ "app.kubernetes.io/name": GATEWAY, "app.kubernetes.io/instance": "reprieve" });
    [gateway(image, &labels), movers_namespace(&labels), movers_permissions()].concat()
}

/// Admits the movers on OpenShift, whose own constraints would either refuse them or allow much more.
pub fn openshift_constraint() -> Value {
    let any = json!({ "type": "RunAsAny" });
    json!({
        "apiVersion": "security.openshift.io/v1", "kind": "SecurityContextConstraints",
        "metadata": { "name": MOVERS_ROLE },
        "users": [format!("system:serviceaccount:{DATA_NAMESPACE}:default")],
        "allowHostDirVolumePlugin": false, "allowHostIPC": false, "allowHostNetwork": false,
        "allowHostPID": false, "allowHostPorts": false,
        "allowPrivilegedContainer": false, "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
        "allowedCapabilities": crate::data::CAPABILITIES, "requiredDropCapabilities": ["ALL"],
        "runAsUser": any, "supplementalGroups": any, "seLinuxContext": { "type": "MustRunAs" },
        // Any other strategy gives the Pod an `fsGroup`, which changes the owners of the tenant's files.
        "fsGroup": any,
        "seccompProfiles": ["runtime/default"],
        "volumes": ["emptyDir", "persistentVolumeClaim", "secret"],
    })
}

fn gateway(image: &str, labels: &Value) -> Vec<Value> {
    let metadata = json!({ "name": GATEWAY, "namespace": OPERATOR_NAMESPACE, "labels": labels });
    let replicas = chart_defaults()["data"]["gateway"]["minReplicas"].take();
    let template = json!({ "metadata": { "labels": labels }, "spec": pod(image, labels) });
    vec![
        json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": { "name": GATEWAY, "namespace": OPERATOR_NAMESPACE },
            "automountServiceAccountToken": false,
        }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
            "spec": { "replicas": replicas, "selector": { "matchLabels": labels }, "template": template },
        }),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {
                "selector": labels, "ports": [{ "name": "http", "port": PORT, "targetPort": "http" }],
                // Every supported version of Kubernetes has this name for the same zone.
                "trafficDistribution": "PreferClose",
            },
        }),
    ]
}

fn pod(image: &str, labels: &Value) -> Value {
    let values = chart_defaults();
    let alive = json!({ "path": "/livez", "port": "http" });
    let container = json!({
        "name": "gateway", "image": image, "imagePullPolicy": "IfNotPresent", "args": ["gateway"],
        "envFrom": [
            { "configMapRef": { "name": SETTINGS } },
            { "secretRef": { "name": STORE_SECRET, "optional": true } },
        ],
        "env": [
            { "name": MMAP_THRESHOLD_VARIABLE, "value": MMAP_THRESHOLD },
            { "name": CREDENTIALS_VARIABLE, "value": CREDENTIALS_MOUNT },
        ],
        "ports": [{ "name": "http", "containerPort": PORT }],
        "livenessProbe": { "httpGet": alive, "timeoutSeconds": 10 },
        "readinessProbe": { "httpGet": alive, "periodSeconds": 2, "timeoutSeconds": 10 },
        "resources": values["data"]["gateway"]["resources"],
        "securityContext": values["securityContext"],
        "volumeMounts": [
            { "name": "store-credentials", "mountPath": CREDENTIALS_MOUNT, "readOnly": true },
            { "name": "ticket-key", "mountPath": "/etc/reprieve/gateway", "readOnly": true },
        ],
    });

    let selector = json!({ "matchLabels": labels });
    let other_zone = json!({
        "weight": 100,
        "podAffinityTerm": { "topologyKey": "topology.kubernetes.io/zone", "labelSelector": selector },
    });
    json!({
        "serviceAccountName": GATEWAY,
        "securityContext": values["podSecurityContext"],
        "nodeSelector": { "kubernetes.io/os": "linux" },
        "affinity": { "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [other_zone] } },
        "topologySpreadConstraints": [{
            "maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector,
        }],
        "containers": [container],
        "volumes": [
            { "name": "store-credentials", "secret": { "secretName": STORE_SECRET, "optional": true } },
            // The operator creates this Secret.
            { "name": "ticket-key", "secret": { "secretName": GATEWAY } },
        ],
    })
}

fn movers_namespace(gateway_labels: &Value) -> Vec<Value> {
    let gateway = json!({
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": OPERATOR_NAMESPACE } },
        "podSelector": { "matchLabels": gateway_labels },
    });
    vec![
        // Movers run as root, because they must read every file and restore its owner.
        json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": DATA_NAMESPACE, "labels": { "pod-security.kubernetes.io/enforce": "baseline" } },
        }),
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": { "name": "movers", "namespace": DATA_NAMESPACE },
            "spec": {
                "podSelector": {}, "policyTypes": ["Ingress", "Egress"],
                "egress": [{ "to": [gateway] }, dns::egress_rule()],
            },
        }),
    ]
}

/// The operator deletes what each mover has used, including its second PersistentVolume for a tenant's volume.
fn movers_permissions() -> Vec<Value> {
    let delete = |group: &str, resources: &[&str]| json!({ "apiGroups": [group], "resources": resources, "verbs": ["delete"] });
    let grant = |kind: &str, metadata: Value, rules: &[Value]| {
        let version = format!("{RBAC}/v1");
        [
            json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "rules": rules }),
            json!({
                "apiVersion": version, "kind": format!("{kind}Binding"), "metadata": metadata,
                "roleRef": { "apiGroup": RBAC, "kind": kind, "name": MOVERS_ROLE },
                "subjects": [{ "kind": "ServiceAccount", "name": OPERATOR_ACCOUNT, "namespace": OPERATOR_NAMESPACE }],
            }),
        ]
    };

    let own = [delete("batch", &["jobs"]), delete("", &["secrets", "persistentvolumeclaims"])];
    [
        grant("Role", json!({ "name": MOVERS_ROLE, "namespace": DATA_NAMESPACE }), &own),
        grant("ClusterRole", json!({ "name": MOVERS_ROLE }), &[delete("", &["persistentvolumes"])]),
    ]
    .concat()
}
