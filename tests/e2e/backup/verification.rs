//! Tests that a Site is backed up, deleted and restored unchanged. Also covers a damaged archive,
//! conflicting objects, an unavailable store and a crash during a restore.
//!
//! The control plane has no guard, so the test deletes the Site directly. It compares digests of
//! the objects collected before and after, and does not rely on the operator's own verification.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::{DynamicObject, GroupVersionKind};
use kube::discovery::ApiResource;
use kube::{Api, Client};
use reprieve::cluster::objects::discovery::discover;
use reprieve::cluster::objects::pages::Freshness;
use reprieve::cluster::objects::site_objects::{Collection, collect};
use reprieve::cluster::{Context, shutdown};
use reprieve::kinds::{Backup, ConditionType, Conditions, DeletionRequest, Restore, Site, crds};
use reprieve::sandbox::WAIT_TIMEOUT;
use reprieve::store::Store;
use serde_json::{Value, json};

/// Polls until `poll` returns a value.
pub async fn until<T, F: Future<Output = Option<T>>>(what: &str, poll: impl Fn() -> F) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn dynamic(client: &Client, object: &Value) -> Api<DynamicObject> {
    let (group, version) = object["apiVersion"]
        .as_str()
        .map(|text| text.split_once('/').unwrap_or(("", text)))
        .unwrap();
    let kind = object["kind"].as_str().unwrap();
    let mut resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    if kind == "NetworkPolicy" {
        resource.plural = "networkpolicies".into();
    }
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

pub async fn create(client: &Client, object: Value) -> Value {
    let api = dynamic(client, &object);
    let typed: DynamicObject = serde_json::from_value(object.clone()).unwrap();
    let live = api.create(&PostParams::default(), &typed).await;
    json!(live.unwrap_or_else(|error| panic!("{error}: {object}")))
}

pub async fn install_crds(client: &Client) {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let widget = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets", "singular": "widget", "listKind": "WidgetList"},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": true,
            }}}],
        },
    });
    let mut all = crds();
    all.push(serde_json::from_value(widget).unwrap());
    for crd in &all {
        api.create(&PostParams::default(), crd).await.unwrap();
    }
    for crd in &all {
        let name = crd.metadata.name.as_deref().unwrap();
        let api = &api;
        until(name, || async move {
            let live = json!(api.get(name).await.unwrap());
            reprieve::cluster::objects::readiness::readiness(&live).is_ready().then_some(())
        })
        .await;
    }
    // Discovery and storage registration lag behind the CRD's status.
    until("the kinds to be served", || async {
        let kinds = discover(client).await.ok()?;
        kinds
            .find("example.com/v1", "Widget")
            .and(kinds.find("reprieve.dev/v1alpha1", "Restore"))?;
        Some(())
    })
    .await;
}

/// Returns a Pod template that kwok's nodes can run.
fn template(app: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"name": "main", "image": "example.com/app:1", "env": [{"name": "B", "value": "2"}, {"name": "A", "value": "1"}]}]}})
}

/// Creates about thirty objects of many kinds, with the references that make a restore difficult.
async fn build_site(client: &Client, name: &str, id: &str) {
    let site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name, "annotations": {"note": "ours"}},
        "spec": {"id": id, "tenant": {"name": "Acme", "contacts": ["ops@acme.example"]}, "priority": 500},
    });
    create(client, site).await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"reprieve.dev/site": name, "team": "a"}}});
    create(client, namespace).await;
    let volume = format!("disk-{name}");
    create(client, json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Retain", "storageClassName": "manual", "hostPath": {"path": "/tmp/none"}},
    })).await;
    let accounts: Api<k8s_openapi::api::core::v1::ServiceAccount> =
        Api::namespaced(client.clone(), name);
    until("the default ServiceAccount", || async { accounts.get_opt("default").await.unwrap() })
        .await;
    // Make the default ServiceAccount differ from the one that the controller creates.
    let patch =
        json!({"metadata": {"labels": {"own": "yes"}}, "imagePullSecrets": [{"name": "pull"}]});
    accounts.patch("default", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();

    let object = |api_version: &str, kind: &str, object: &str, rest: Value| {
        let mut all = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": object, "namespace": name}});
        all.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
        all
    };
    let spec = |spec: Value| json!({ "spec": spec });
    let selector = |app: &str| json!({"matchLabels": {"app": app}});
    for object in [
        object("v1", "ServiceAccount", "robot", json!({"automountServiceAccountToken": false})),
        object(
            "rbac.authorization.k8s.io/v1",
            "Role",
            "reader",
            json!({"rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}]}),
        ),
        object(
            "rbac.authorization.k8s.io/v1",
            "RoleBinding",
            "reader",
            json!({"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"}, "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": name}]}),
        ),
        object(
            "v1",
            "ConfigMap",
            "settings",
            json!({"data": {"b": "2", "a": "ü\n"}, "binaryData": {"x": "AAEC"}}),
        ),
        object("v1", "ConfigMap", "empty", json!({})),
        object("v1", "ConfigMap", "frozen", json!({"immutable": true, "data": {"k": "v"}})),
        object(
            "v1",
            "Secret",
            "pull",
            json!({"type": "Opaque", "data": {"password": "aHVudGVyMg=="}}),
        ),
        object(
            "v1",
            "Secret",
            "token",
            json!({"type": "kubernetes.io/service-account-token", "metadata": {"name": "token", "namespace": name, "annotations": {"kubernetes.io/service-account.name": "robot"}}}),
        ),
        object(
            "v1",
            "PersistentVolumeClaim",
            "data",
            spec(
                json!({"storageClassName": "manual", "volumeName": volume, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}),
            ),
        ),
        object(
            "v1",
            "Service",
            "web",
            spec(json!({"selector": {"app": "web"}, "ports": [{"port": 80}]})),
        ),
        object(
            "v1",
            "Service",
            "node",
            spec(
                json!({"type": "NodePort", "selector": {"app": "web"}, "ports": [{"name": "a", "port": 80}, {"name": "b", "port": 81}]}),
            ),
        ),
        object(
            "v1",
            "Service",
            "headless",
            spec(
                json!({"clusterIP": "None", "selector": {"app": "db"}, "ports": [{"port": 5432}]}),
            ),
        ),
        object("v1", "Service", "outside", spec(json!({"ports": [{"port": 443}]}))),
        object(
            "discovery.k8s.io/v1",
            "EndpointSlice",
            "outside-1",
            json!({"metadata": {"name": "outside-1", "namespace": name, "labels": {"kubernetes.io/service-name": "outside"}}, "addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.7"]}], "ports": [{"port": 443}]}),
        ),
        object(
            "networking.k8s.io/v1",
            "NetworkPolicy",
            "deny",
            spec(json!({"podSelector": {}, "policyTypes": ["Ingress"]})),
        ),
        object(
            "networking.k8s.io/v1",
            "Ingress",
            "web",
            spec(
                json!({"rules": [{"host": "acme.example", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}}]}}]}),
            ),
        ),
        object(
            "policy/v1",
            "PodDisruptionBudget",
            "web",
            spec(json!({"minAvailable": 1, "selector": selector("web")})),
        ),
        object(
            "autoscaling/v2",
            "HorizontalPodAutoscaler",
            "web",
            spec(
                json!({"minReplicas": 2, "maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}]}),
            ),
        ),
        object(
            "apps/v1",
            "StatefulSet",
            "db",
            spec(
                json!({"serviceName": "headless", "replicas": 2, "selector": selector("db"), "template": template("db")}),
            ),
        ),
        object(
            "apps/v1",
            "DaemonSet",
            "agent",
            spec(json!({"selector": selector("agent"), "template": template("agent")})),
        ),
        object(
            "batch/v1",
            "CronJob",
            "nightly",
            spec(
                json!({"schedule": "0 3 * * *", "suspend": true, "jobTemplate": {"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "example.com/job:1"}]}}}}}),
            ),
        ),
        object(
            "batch/v1",
            "Job",
            "waiting",
            spec(
                json!({"suspend": true, "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "example.com/job:1"}]}}}),
            ),
        ),
        object(
            "v1",
            "LimitRange",
            "limits",
            spec(json!({"limits": [{"type": "Container", "default": {"cpu": "1"}}]})),
        ),
        object("v1", "ResourceQuota", "quota", spec(json!({"hard": {"pods": "50"}}))),
        object(
            "reprieve.dev/v1alpha1",
            "App",
            "wiki",
            spec(
                json!({"id": format!("{id}-wiki"), "product": "wiki", "manifests": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}]}),
            ),
        ),
    ] {
        create(client, object).await;
    }
    let web = object(
        "apps/v1",
        "Deployment",
        "web",
        spec(json!({"replicas": 2, "selector": selector("web"), "template": template("web")})),
    );
    let web = create(client, web).await;
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": web["metadata"]["uid"], "controller": true, "blockOwnerDeletion": true});
    let owned = |child: &str| json!({"name": child, "namespace": name, "ownerReferences": [owner]});
    create(
        client,
        object("v1", "ConfigMap", "child", json!({"metadata": owned("child"), "data": {"a": "1"}})),
    )
    .await;
    let widget = object(
        "example.com/v1",
        "Widget",
        "gear",
        json!({"metadata": owned("gear"), "spec": {"z": [1, 2.5, null], "a": {"deep": true}}}),
    );
    let widget = create(client, widget).await;
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": "gear", "uid": widget["metadata"]["uid"]});
    create(client, object("v1", "Secret", "grandchild", json!({"metadata": {"name": "grandchild", "namespace": name, "ownerReferences": [owner]}}))).await;
}

/// Creates a Pod without an owner and a completed Pod.
async fn create_standalone_pods(client: &Client, name: &str) {
    let pod = |pod: &str, scheduler: &str| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod, "namespace": name}, "spec": {"schedulerName": scheduler, "containers": [{"name": "main", "image": "example.com/app:1"}]}});
    create(client, pod("alone", "default-scheduler")).await;
    create(client, pod("ended", "nobody")).await;
    let pods: Api<k8s_openapi::api::core::v1::Pod> = Api::namespaced(client.clone(), name);
    let patch = json!({"status": {"phase": "Succeeded"}});
    pods.patch_status("ended", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
}

async fn collect_site(client: &Client, name: &str) -> Collection {
    let kinds = discover(client).await.unwrap();
    collect(client, &kinds, name, &[name.to_owned()], Freshness::Live).await.unwrap()
}

/// Waits until the Site's objects are ready, and returns them.
async fn wait_until_ready(client: &Client, name: &str) -> Collection {
    until("the Site's objects to be ready", || async {
        let all = collect_site(client, name).await;
        let is_pending = all.objects.iter().any(|o| {
            o.state != reprieve::cluster::objects::readiness::ObjectState::Ready
                && o.key.group != "reprieve.dev"
                && o.key.name != "ended"
        });
        (!is_pending).then_some(all)
    })
    .await
}

pub async fn condition(
    conditions: &Vec<reprieve::kinds::Condition>,
    type_: ConditionType,
) -> String {
    conditions
        .get(type_)
        .map(|c| format!("{:?} {} {}", c.status, c.reason, c.message))
        .unwrap_or_default()
}

pub async fn back_up(client: &Client, backup: &str, site: Value) {
    create(client, json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": backup}, "spec": {"siteRef": site}})).await;
}

pub async fn wait_for_backup(
    client: &Client,
    name: &str,
    type_: ConditionType,
    prefix: &str,
) -> Backup {
    let api: Api<Backup> = Api::all(client.clone());
    until(&format!("{prefix} on Backup {name}"), || async {
        let backup = api.get(name).await.unwrap();
        let conditions = backup.status.clone().unwrap_or_default().conditions;
        condition(&conditions, type_).await.starts_with(prefix).then_some(backup)
    })
    .await
}

/// Deletes the Site and its namespace directly, which is possible only without the guard.
async fn delete_site(client: &Client, name: &str) {
    let sites: Api<Site> = Api::all(client.clone());
    let patch = json!({"metadata": {"finalizers": null}});
    sites.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    sites.delete(name, &DeleteParams::default()).await.unwrap();
    let apps: Api<reprieve::kinds::App> = Api::namespaced(client.clone(), name);
    for app in apps.list(&ListParams::default()).await.unwrap() {
        let app = app.metadata.name.unwrap();
        apps.patch(&app, &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    }
    let namespaces: Api<k8s_openapi::api::core::v1::Namespace> = Api::all(client.clone());
    namespaces.delete(name, &DeleteParams::default()).await.unwrap();
    until("the namespace to be deleted", || async {
        namespaces.get_opt(name).await.unwrap().is_none().then_some(())
    })
    .await;
}

/// Creates a completed DeletionRequest with the status that the operator writes after a purge.
pub async fn create_completed_request(client: &Client, name: &str, site: &Site, backup: &Backup) {
    let id = &site.spec.id;
    create(client, json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": name}, "spec": {"target": {"kind": "Site", "ids": [id]}, "reason": "by hand"}})).await;
    let status = backup.status.clone().unwrap();
    let entity = json!({
        "kind": "Site", "id": id, "name": site.metadata.name, "uid": site.metadata.uid, "tenant": "Acme", "phase": "Purged",
        "backup": {"name": backup.metadata.name, "location": status.location, "digest": status.digest, "objects": status.objects},
    });
    let requests: Api<DeletionRequest> = Api::all(client.clone());
    let patch = json!({"status": {"state": "Completed", "plan": {"entities": [entity]}}});
    requests.patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
}

async fn restore(client: &Client, store_dir: &Path, name: &str, request: &str) -> Restore {
    create(client, json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": {"source": {"deletionRequestRef": {"name": request}}}})).await;
    let api: Api<Restore> = Api::all(client.clone());
    let ended = until(&format!("Restore {name} to finish"), || async {
        let restore = api.get(name).await.unwrap();
        let status = restore.status.clone().unwrap_or_default();
        status.completion_time.is_some().then_some(restore)
    })
    .await;
    crate::support::checks::after_faults(store_dir, &json!(ended)).await;
    ended
}

fn reasons(restore: &Restore) -> Vec<String> {
    let status = restore.status.clone().unwrap();
    status.failures.into_iter().map(|f| f.reason).collect()
}

#[track_caller]
fn assert_equal(before: &Collection, after: &Collection) {
    let keys = |c: &Collection| c.objects.iter().map(|o| o.key.to_string()).collect::<Vec<_>>();
    assert_eq!(keys(before), keys(after));
    for (old, new) in before.objects.iter().zip(&after.objects) {
        assert_eq!(old.form, new.form, "{}", old.key);
        assert_ne!(old.uid, new.uid, "{}", old.key);
    }
    assert_eq!(before.root_digest(), after.root_digest());
}

/// Tests a backup and restore, and the cases that a restore refuses.
async fn round_trip(client: &Client, store_dir: &Path) {
    build_site(client, "acme", "site-1").await;
    let before = wait_until_ready(client, "acme").await;
    for absent in [
        "Pod/",
        "ReplicaSet.",
        "ControllerRevision.",
        "Event",
        "Endpoints/acme/web",
        "ConfigMap/acme/kube-root-ca.crt",
        "Lease.",
    ] {
        let found = before.objects.iter().find(|o| o.key.to_string().starts_with(absent));
        assert_eq!(found.map(|o| o.key.to_string()), None);
    }
    assert!(
        before
            .objects
            .iter()
            .any(|o| o.key.to_string() == "EndpointSlice.discovery.k8s.io/acme/outside-1")
    );
    let sites: Api<Site> = Api::all(client.clone());
    let old = sites.get("acme").await.unwrap();
    back_up(client, "acme-1", json!({"name": "acme", "uid": old.metadata.uid, "id": "site-1"}))
        .await;
    let backup = wait_for_backup(client, "acme-1", ConditionType::Verified, "True").await;
    let status = backup.status.clone().unwrap();
    assert_eq!(status.digest.as_deref(), Some(before.root_digest().as_str()));
    assert_eq!(status.objects, Some(before.objects.len() as i64));
    assert_eq!(
        json!(status.volumes),
        json!([{"claim": "acme/data", "protection": "RetainedDisk"}])
    );
    let encrypted = condition(&status.conditions, ConditionType::Encrypted).await;
    assert!(encrypted.starts_with("False NotEncrypted"), "{encrypted}");
    assert!(encrypted.contains("--age-recipient"), "{encrypted}");
    let last = sites.get("acme").await.unwrap().status.unwrap().last_backup.unwrap();
    assert_eq!(last.name, "acme-1");

    // A restore must not modify a Site that still exists.
    create_completed_request(client, "gone", &old, &backup).await;
    let refused = restore(client, store_dir, "too-early", "gone").await;
    assert_eq!(reasons(&refused), ["SiteLives"]);
    assert_eq!(collect_site(client, "acme").await, before);

    delete_site(client, "acme").await;
    let done = restore(client, store_dir, "back", "gone").await;
    let status = done.status.clone().unwrap();
    assert_eq!(
        condition(&status.conditions, ConditionType::Succeeded).await.split(' ').next(),
        Some("True"),
        "{}",
        serde_json::to_string_pretty(&status).unwrap()
    );
    // Give the garbage collector time. It needs about half a second to delete an object whose owner
    // is missing.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let after = wait_until_ready(client, "acme").await;
    assert_equal(&before, &after);
    let secrets: Api<k8s_openapi::api::core::v1::Secret> = Api::namespaced(client.clone(), "acme");
    let token = secrets.get("token").await.unwrap().data.unwrap_or_default();
    assert!(token.contains_key("token"), "the token controller must fill in the Secret");
    let site = sites.get("acme").await.unwrap();
    assert_eq!(site.metadata.annotations.unwrap(), [("note".to_owned(), "ours".to_owned())].into());
    assert_eq!(site.metadata.finalizers.unwrap(), ["reprieve.dev/retention"]);
    assert_eq!(site.status.unwrap_or_default().restore, None);
    let counts = status.sites.unwrap();
    assert_eq!((counts.total, counts.verified, counts.failed), (1, 1, 0));
    assert_eq!(status.objects.unwrap().done, before.objects.len() as i64);

    // With one corrupt byte in the archive, the restore creates nothing.
    delete_site(client, "acme").await;
    let archive = store_dir.join(backup.status.unwrap().location.unwrap());
    let whole = std::fs::read(&archive).unwrap();
    let mut bytes = whole.clone();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&archive, &bytes).unwrap();
    let refused = restore(client, store_dir, "damaged", "gone").await;
    assert_eq!(reasons(&refused), ["ArchiveInvalid"]);
    assert!(sites.get_opt("acme").await.unwrap().is_none());
    std::fs::write(&archive, &whole).unwrap();

    // A conflicting object is not overwritten, and the other objects are still restored.
    create(client, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "acme", "labels": {"reprieve.dev/site": "acme", "team": "a"}}})).await;
    create(client, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "acme"}, "data": {"a": "newer"}})).await;
    // Make the new default ServiceAccount match the backup. Otherwise it would conflict too, unless
    // it was created in the same second as the restore.
    let mut found = before.objects.iter();
    let account = found.find(|o| o.key.to_string() == "ServiceAccount/acme/default").unwrap();
    let account = account.form.clone();
    let accounts: Api<k8s_openapi::api::core::v1::ServiceAccount> =
        Api::namespaced(client.clone(), "acme");
    let started = Instant::now();
    let merge = Patch::Merge(&account);
    while accounts.patch("default", &PatchParams::default(), &merge).await.is_err() {
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "timed out waiting for the default ServiceAccount"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let partly = restore(client, store_dir, "in-the-way", "gone").await;
    assert_eq!(reasons(&partly), ["Conflict"], "{:?}", partly.status);
    let left = collect_site(client, "acme").await;
    let settings = left.objects.iter().find(|o| o.key.to_string() == "ConfigMap/acme/settings");
    assert_eq!(settings.unwrap().form["data"], json!({"a": "newer"}));
    // After the conflict is removed, a new Restore completes the Site.
    let maps: Api<k8s_openapi::api::core::v1::ConfigMap> = Api::namespaced(client.clone(), "acme");
    maps.delete("settings", &DeleteParams::default()).await.unwrap();
    let done = restore(client, store_dir, "again", "gone").await;
    assert_eq!(reasons(&done), [""; 0]);
    assert_equal(&before, &wait_until_ready(client, "acme").await);
}

/// Kills the controllers during a restore. The backup has a completed Pod, and a Service whose
/// addresses another Service has taken. New controllers finish the restore and report both.
async fn resumes_an_interrupted_restore(
    client: &Client,
    store_dir: &Path,
    start_controllers: impl Fn() -> tokio::task::JoinHandle<()>,
) {
    let running = start_controllers();
    create_standalone_pods(client, "acme").await;
    let before = wait_until_ready(client, "acme").await;
    let sites: Api<Site> = Api::all(client.clone());
    let old = sites.get("acme").await.unwrap();
    // The owner exists before the Service is restored, and the Service must keep it.
    let services: Api<k8s_openapi::api::core::v1::Service> =
        Api::namespaced(client.clone(), "acme");
    let accounts: Api<k8s_openapi::api::core::v1::ServiceAccount> =
        Api::namespaced(client.clone(), "acme");
    let robot = accounts.get("robot").await.unwrap().metadata.uid;
    let owner =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "name": "robot", "uid": robot});
    let patch = kube::api::Patch::Merge(json!({"metadata": {"ownerReferences": [owner]}}));
    services.patch("node", &Default::default(), &patch).await.unwrap();
    back_up(client, "acme-2", json!({"name": "acme"})).await;
    let backup = wait_for_backup(client, "acme-2", ConditionType::Verified, "True").await;
    delete_site(client, "acme").await;
    create_completed_request(client, "gone-2", &old, &backup).await;
    let node = before.objects.iter().find(|o| o.key.to_string() == "Service/acme/node").unwrap();
    let thief = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "thief", "namespace": "default"},
        "spec": {"type": "NodePort", "clusterIP": node.form["spec"]["clusterIP"], "ports": [{"port": 1, "nodePort": node.form["spec"]["ports"][0]["nodePort"]}]},
    });
    create(client, thief).await;

    create(client, json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "killed"}, "spec": {"source": {"deletionRequestRef": {"name": "gone-2"}}}})).await;
    let maps: Api<k8s_openapi::api::core::v1::ConfigMap> = Api::namespaced(client.clone(), "acme");
    until("the first objects to be restored", || async { maps.get_opt("child").await.unwrap() })
        .await;
    running.abort();
    let _ = running.await;
    let half = sites.get("acme").await.unwrap();
    assert_eq!(half.metadata.annotations.unwrap()["reprieve.dev/restore"], "killed");
    assert_eq!(half.status.unwrap().restore.unwrap().restore_ref.name, "killed");

    let running = start_controllers();
    let restores: Api<Restore> = Api::all(client.clone());
    let done = until("the Restore to finish", || async {
        let restore = restores.get("killed").await.unwrap();
        restore.status.as_ref().is_some_and(|s| s.completion_time.is_some()).then_some(restore)
    })
    .await;
    crate::support::checks::after_faults(store_dir, &json!(done)).await;
    let status = done.status.unwrap();
    assert!(status.conditions.is_true(ConditionType::Verified), "{status:?}");
    let notices: Vec<_> =
        status.notices.iter().map(|n| (n.reason.as_str(), n.object.clone().unwrap())).collect();
    assert!(notices.contains(&("NotRunAgain", "v1 Pod acme/ended".to_owned())), "{notices:?}");
    assert!(notices.contains(&("Reassigned", "v1 Service acme/node".to_owned())), "{notices:?}");
    let owners = services.get("node").await.unwrap().metadata.owner_references.unwrap_or_default();
    let owners: Vec<_> = owners.into_iter().map(|owner| Some(owner.uid)).collect();
    assert_eq!(owners, [accounts.get("robot").await.unwrap().metadata.uid]);
    let after = wait_until_ready(client, "acme").await;
    for old in &before.objects {
        let new = after.objects.iter().find(|o| o.key == old.key);
        match old.key.name.as_str() {
            "ended" => assert_eq!(new, None),
            "node" => {
                let [old, new] = [&old.form, &new.unwrap().form].map(|form| &form["spec"]);
                assert_ne!(new["clusterIP"], old["clusterIP"], "the cluster IP was taken");
                assert_ne!(new["ports"][0], old["ports"][0], "the first node port was taken");
                assert_eq!(new["ports"][1], old["ports"][1], "the second node port was free");
            }
            _ => assert_eq!(new.map(|n| &n.form), Some(&old.form), "{}", old.key),
        }
    }
    running.abort();
    let _ = running.await;
}

/// Tests a Backup of a missing Site, a Backup during a store outage, and a Restore without a
/// source.
async fn handles_missing_sources_and_a_store_outage(client: &Client, store_dir: &Path) {
    back_up(client, "nobody", json!({"name": "nobody"})).await;
    wait_for_backup(client, "nobody", ConditionType::Succeeded, "False SiteNotFound").await;
    back_up(client, "other", json!({"name": "acme", "uid": "another"})).await;
    let other =
        wait_for_backup(client, "other", ConditionType::Succeeded, "False SiteNotFound").await;
    assert!(other.status.unwrap().conditions.is_true(ConditionType::Stalled));

    let hidden = store_dir.with_extension("hidden");
    std::fs::rename(store_dir, &hidden).unwrap();
    std::fs::write(store_dir, "not a directory").unwrap();
    back_up(client, "later", json!({"name": "acme"})).await;
    wait_for_backup(client, "later", ConditionType::Succeeded, "False StoreUnavailable").await;
    std::fs::remove_file(store_dir).unwrap();
    std::fs::rename(&hidden, store_dir).unwrap();
    let backup = wait_for_backup(client, "later", ConditionType::Verified, "True").await;

    let nothing = restore(client, store_dir, "nothing", "no-such-request").await;
    let conditions = nothing.status.unwrap().conditions;
    assert!(
        condition(&conditions, ConditionType::Succeeded)
            .await
            .starts_with("False NothingToRestore")
    );
    let store = Store::open(&format!("file://{}", store_dir.display())).await.unwrap();
    let known: Vec<String> =
        store.backups_of("site-1").await.unwrap().into_iter().map(|e| e.backup).collect();
    assert_eq!(known, ["acme-1", "later"]);
    assert!(backup.status.unwrap().location.is_some());
}

#[test]
#[ignore = "cargo test-all workflows"]
fn restores_a_lost_site_unchanged() {
    // The controllers run in this process, so they need the stack that the operator gives them.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.thread_stack_size(8 << 20).enable_all().build().expect("a runtime");
    runtime.block_on(restore_in_process());
}

async fn restore_in_process() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let _ =
        tracing_subscriber::fmt().with_env_filter("reprieve=info").with_test_writer().try_init();
    let Some(sandbox) = new_sandbox().await else { return };
    let client = sandbox.admin();
    install_crds(&client).await;
    // Run the controllers with exactly the operator's permissions.
    let rbac = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/rbac/operator.yaml");
    let mut apply = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
    assert!(apply.args(["apply", "-f"]).arg(rbac).status().unwrap().success());
    let token = sandbox.service_account_kubeconfig("reprieve-system", "reprieve").await.unwrap();
    let operator = sandbox.client_for(&token).await.unwrap();
    let store_dir = sandbox.dir().join("test-store");
    std::fs::create_dir(&store_dir).unwrap();
    crate::support::checks::runs_in_process(&store_dir);
    let store = Store::open(&format!("file://{}", store_dir.display())).await.unwrap();
    let (stop, stop_signal) = shutdown();
    let context = Context::new(operator.clone());
    let start_controllers = || {
        let (context, store, stop_signal) = (context.clone(), store.clone(), stop_signal.clone());
        tokio::spawn(async move {
            tokio::join!(
                crate::support::in_process::run_backups(
                    context.clone(),
                    store.clone(),
                    stop_signal.clone()
                ),
                reprieve::restore::run(
                    context,
                    store,
                    None,
                    reprieve::diagnosis::timeline::status,
                    stop_signal
                ),
            );
        })
    };
    let running = start_controllers();
    round_trip(&client, &store_dir).await;
    handles_missing_sources_and_a_store_outage(&client, &store_dir).await;
    stop.send(true).unwrap();
    running.await.unwrap();
    let (_stop, stop_signal) = shutdown();
    let start_controllers = || {
        let (context, store, stop_signal) =
            (Context::new(operator.clone()), store.clone(), stop_signal.clone());
        tokio::spawn(async move {
            tokio::join!(
                crate::support::in_process::run_backups(
                    context.clone(),
                    store.clone(),
                    stop_signal.clone()
                ),
                reprieve::restore::run(
                    context,
                    store,
                    None,
                    reprieve::diagnosis::timeline::status,
                    stop_signal
                ),
            );
        })
    };
    resumes_an_interrupted_restore(&client, &store_dir, start_controllers).await;
    sandbox.stop().unwrap();
}
