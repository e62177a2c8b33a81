//! Creates, backs up, deletes and restores a fleet of Sites.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DeleteParams, ListParams};
use kube::{Client, ResourceExt as _};
use reprieve::api::{Backup, ConditionType, Conditions as _, Site};
use serde_json::{Value, json};

use super::{Count, REPRIEVE, STEP_TIMEOUT, get, in_parallel, patch, post, status_when};

/// Objects per Site, not counting its namespace.
pub const OBJECTS: usize = 20;
/// The schedule of a Site that gets no automatic backup, which would distort the counts and the times.
pub const NO_BACKUPS: Option<&str> = Some("none");

pub fn name(site: usize) -> String {
    format!("site{site}")
}

/// Creates Sites with one namespace each and shuffled priorities.
pub async fn create_sites(client: &Client, sites: usize, schedule: Option<&str>) -> Result<()> {
    in_parallel((0..sites).flat_map(|site| {
        let mut entity = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name(site)},
            "spec": {"id": format!("site-{site}"), "tenant": {"name": format!("Tenant {site}")},
                     "priority": (site * 7919) % 1000},
        });
        let suspend = schedule == NO_BACKUPS;
        if let Some(schedule) = schedule {
            entity["spec"]["backup"] = json!({ "schedule": schedule, "suspend": suspend });
        }
        let adopt = json!({ "reprieve.dev/adopt": name(site) });
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": name(site), "annotations": adopt}});
        [
            post(client, "/apis/reprieve.dev/v1alpha1/sites".to_owned(), entity),
            post(client, "/api/v1/namespaces".to_owned(), namespace),
        ]
    }))
    .await
}

/// Returns a Site's ServiceAccounts, RBAC objects, ConfigMaps, Secrets, Services, Deployments with
/// zero replicas and PVC. The operator would otherwise create the `reprieve-app` ServiceAccount and
/// RoleBinding.
pub fn objects(site: usize) -> Vec<(String, Value)> {
    let namespace = name(site);
    let mut all = vec![];
    let mut add = |path: &str, api_version: &str, kind: &str, name: &str, rest: Value| {
        let mut object = rest;
        object["apiVersion"] = json!(api_version);
        object["kind"] = json!(kind);
        object["metadata"] = json!({ "name": name, "labels": { "app": "shop" } });
        let root = if api_version == "v1" { "api" } else { "apis" };
        all.push((format!("/{root}/{api_version}/namespaces/{namespace}/{path}"), object));
    };
    let rbac = "rbac.authorization.k8s.io/v1";
    let subject = |account: &str| json!([{ "kind": "ServiceAccount", "name": account, "namespace": namespace }]);
    let role = |kind: &str, name: &str| json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name });
    for account in ["reprieve-app", "shop"] {
        add("serviceaccounts", "v1", "ServiceAccount", account, json!({}));
    }
    add(
        "roles",
        rbac,
        "Role",
        "shop",
        json!({"rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"]}]}),
    );
    add(
        "rolebindings",
        rbac,
        "RoleBinding",
        "reprieve-app",
        json!({"roleRef": role("ClusterRole", "reprieve-app"), "subjects": subject("reprieve-app")}),
    );
    add(
        "rolebindings",
        rbac,
        "RoleBinding",
        "shop",
        json!({"roleRef": role("Role", "shop"), "subjects": subject("shop")}),
    );
    let text: String = "configuration of a shop ".repeat(40);
    for n in 0..4 {
        add(
            "configmaps",
            "v1",
            "ConfigMap",
            &format!("config-{n}"),
            json!({"data": {"site": namespace, "text": text}}),
        );
        add(
            "secrets",
            "v1",
            "Secret",
            &format!("secret-{n}"),
            json!({"type": "Opaque", "data": {"password": "bm90LWEtcmVhbC1vbmU="}}),
        );
    }
    for n in 0..3 {
        let labels = json!({ "app": format!("web-{n}") });
        add(
            "services",
            "v1",
            "Service",
            &format!("web-{n}"),
            json!({"spec": {"selector": labels, "ports": [{"name": "http", "port": 80}]}}),
        );
        let container = json!({"name": "main", "image": "example.invalid/shop:1", "env": [{"name": "SITE", "value": namespace}], "ports": [{"containerPort": 8080}]});
        add(
            "deployments",
            "apps/v1",
            "Deployment",
            &format!("web-{n}"),
            json!({"spec": {
                "replicas": 0, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"serviceAccountName": "shop", "containers": [container]}},
            }}),
        );
    }
    add(
        "persistentvolumeclaims",
        "v1",
        "PersistentVolumeClaim",
        "data",
        json!({"spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "none", "resources": {"requests": {"storage": "1Gi"}}}}),
    );
    assert_eq!(all.len(), OBJECTS);
    // Sort these first, so that small Sites include them.
    all.sort_by_key(|(_, object)| {
        let name = &object["metadata"]["name"];
        !["reprieve-app", "config-0", "secret-0"].iter().any(|first| name == first)
    });
    all
}

/// Creates the Sites and namespaces, then `each` objects per Site. This loop is the baseline for
/// restores.
pub async fn create_fleet(
    client: &Client,
    sites: usize,
    each: usize,
    schedule: Option<&str>,
) -> Result<()> {
    create_sites(client, sites, schedule).await?;
    let all = (0..sites).flat_map(|site| objects(site).into_iter().take(each));
    in_parallel(all.map(|(path, object)| post(client, path, object))).await
}

/// Waits until every namespace has its default ServiceAccount and root CA ConfigMap. Kubernetes
/// handles one namespace at a time, so a large fleet keeps changing for minutes.
pub async fn until_settled(client: &Client, sites: usize) -> Result<()> {
    let start_time = Instant::now();
    for site in 0..sites {
        for object in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            let path = format!("/api/v1/namespaces/{}/{object}?resourceVersion=0", name(site));
            while let Err(error) = get(client, &path).await {
                ensure!(start_time.elapsed() < STEP_TIMEOUT, error);
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
    Ok(())
}

/// Waits until `sites` Sites are ready and have an inventory.
pub async fn until_ready(client: &Client, sites: usize) -> Result<()> {
    let is_ready = |site: &Site| {
        let counted = site.status.as_ref().filter(|status| status.inventory.is_some());
        counted.is_some_and(|status| status.conditions.is_true(ConditionType::Ready))
    };
    Count::start(client, is_ready).reaches(sites).await
}

/// Backs up every Site and waits until all Backups are verified.
pub async fn back_up(client: &Client, sites: usize) -> Result<()> {
    let verified = Count::start(client, Backup::is_verified);
    create_backups(client, sites, "", None).await?;
    verified.reaches(sites).await
}

/// Creates one Backup per Site, named after the Site plus `suffix`.
pub async fn create_backups(
    client: &Client,
    sites: usize,
    suffix: &str,
    keep_until: Option<&str>,
) -> Result<()> {
    in_parallel((0..sites).map(|site| {
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name(site) + suffix},
            "spec": {"siteRef": {"name": name(site)}, "keepUntilTime": keep_until},
        });
        post(client, format!("{REPRIEVE}/backups"), backup)
    }))
    .await
}

/// Restores everything in the store and expects `sites` verified Sites.
pub async fn restore_all(client: &Client, sites: usize) -> Result<()> {
    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "all"},
        "spec": {"source": {"store": "All"}},
    });
    post(client, format!("{REPRIEVE}/restores"), restore).await?;
    let has_ended = |status: &Value| !status["completionTime"].is_null();
    let status = status_when(client, &format!("{REPRIEVE}/restores/all"), has_ended).await?;
    ensure!(
        status["sites"]["verified"] == sites,
        "not all Sites were restored: {} {}",
        status["sites"],
        status["conditions"]
    );
    Ok(())
}

/// For this long after a namespace is deleted, the API server reads it from etcd for each object that is created in it.
pub const UNCACHED_AFTER_DELETION: Duration = Duration::from_secs(30);

/// Removes the guard, then deletes every Site and namespace of the fleet.
pub async fn delete_fleet(client: &Client) -> Result<()> {
    let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(client.clone());
    for binding in bindings.list(&ListParams::default()).await? {
        if binding.name_any().starts_with("reprieve-") {
            bindings.delete(&binding.name_any(), &DeleteParams::default()).await?;
        }
    }
    // Wait for the API server to notice that the bindings are gone.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (sites, namespaces): (Api<Site>, Api<Namespace>) =
        (Api::all(client.clone()), Api::all(client.clone()));
    let all = sites.list_metadata(&ListParams::default()).await?;
    in_parallel(all.iter().map(async |site| {
        let no_finalizers = json!({ "metadata": { "finalizers": null } });
        patch(client, format!("{REPRIEVE}/sites/{}", site.name_any()), no_finalizers).await?;
        Ok(sites.delete(&site.name_any(), &DeleteParams::default()).await.map(drop)?)
    }))
    .await?;
    let all = namespaces.list_metadata(&ListParams::default()).await?;
    let all =
        all.iter().map(|namespace| namespace.name_any()).filter(|name| name.starts_with("site"));
    in_parallel(all.map(async |name| {
        Ok(namespaces.delete(&name, &DeleteParams::background()).await.map(drop)?)
    }))
    .await?;
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let remaining = namespaces.list_metadata(&ListParams::default().match_any()).await?;
        let remaining = remaining.iter().filter(|n| n.name_any().starts_with("site")).count();
        if remaining == 0 {
            break;
        }
        if Instant::now() > deadline {
            bail!("{remaining} namespaces are still being deleted");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Creates a Secret of random bytes, which fill the upload buffers because they do not compress.
pub async fn create_secret(
    client: &Client,
    namespace: String,
    n: usize,
    bytes: usize,
) -> Result<()> {
    let mut data = vec![0; bytes];
    ensure!(aws_lc_rs::rand::fill(&mut data).is_ok(), "cannot generate random bytes");
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("release-{n}")},
        "data": {"release": STANDARD.encode(data)},
    });
    post(client, format!("/api/v1/namespaces/{namespace}/secrets"), secret).await
}
