//! The reads and writes of `init` in the cluster.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim, Secret};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};

use super::credentials::Variables;
use crate::cli::permissions::require;
use crate::cluster::client::error::is_not_found;
use crate::cluster::create_if_absent;
use crate::cluster::objects::disks::class::IS_DEFAULT;
use crate::cluster::objects::disks::nodes::ReadyNodes;
use crate::kinds::DeletionPolicy;
use crate::kinds::format::{listed, quoted};
use crate::kinds::names::{DEFAULT_POLICY, OPERATOR_NAMESPACE};
use crate::kubectl::session::{Session, with_advice, with_operation};

pub const KEYS_SECRET: &str = "reprieve-keys";
/// The name of the Secret with the store's credentials, and of the PVC for a trial.
pub const STORE: &str = "reprieve-store";
const MIN_MINOR_VERSION: u32 = 33;
/// The movers of this many nodes can fill a network link of 10 Gbit/s.
const NODES_PER_GATEWAY: usize = 5;

/// The entries of a Secret.
pub type Entries = BTreeMap<String, Vec<u8>>;

/// Fails if the cluster is too old, or if the user could not install the chart.
pub async fn check(session: &Session, has_movers: bool) -> Result<()> {
    let client = &session.client;
    let version = with_operation(client.apiserver_version().await, "read the cluster's version")?;
    // Managed clusters append a plus sign.
    let minor = version.minor.trim_end_matches('+').parse::<u32>();
    if minor.is_ok_and(|minor| minor < MIN_MINOR_VERSION) {
        bail!(
            "the cluster runs Kubernetes {}, but Reprieve needs 1.{MIN_MINOR_VERSION} or later",
            version.git_version
        );
    }

    require::<CustomResourceDefinition>(client, "create", "", "cluster-admin").await?;
    require::<ValidatingAdmissionPolicy>(client, "create", "", "cluster-admin").await?;
    require::<ClusterRoleBinding>(client, "create", "", "cluster-admin").await?;
    for warning in super::dry_run::check(client, has_movers).await? {
        eprintln!("Warning: {}", crate::cli::text::printable(&warning));
    }
    eprintln!(
        "The cluster runs Kubernetes {}, and you may install the chart.",
        version.git_version
    );
    Ok(())
}

/// Returns the smallest number of gateways. Without the metrics API, they cannot scale beyond it.
pub async fn gateways(session: &Session) -> Result<usize> {
    let nodes = ReadyNodes::list(&session.client).await?;
    let groups = with_operation(session.client.list_api_groups().await, "list the API groups")?;
    let for_zones = nodes.zones().max(2);

    let can_scale = groups.groups.iter().any(|group| group.name == "metrics.k8s.io");
    let for_nodes = nodes.workers(&serde_json::Value::Null).div_ceil(NODES_PER_GATEWAY);
    Ok(if can_scale { for_zones } else { for_zones.max(for_nodes) })
}

/// Fails unless the cluster has this StorageClass, or a default one.
pub async fn check_class(session: &Session, name: Option<&str>) -> Result<()> {
    let classes: Vec<StorageClass> = session.list(|_| true).await?;
    let is_wanted = |class: &StorageClass| match name {
        Some(name) => class.name_any() == name,
        None => class.annotations().get(IS_DEFAULT).is_some_and(|value| value == "true"),
    };
    if classes.iter().any(is_wanted) {
        return Ok(());
    }

    let missing = match name {
        Some(name) => format!("StorageClass {}", quoted(name, 253)),
        None => "default StorageClass".to_owned(),
    };
    let names: Vec<String> = classes.iter().map(StorageClass::name_any).collect();
    let choice = match names.is_empty() {
        true => "install a storage provisioner".to_owned(),
        false => format!("choose a class with --storage-class: {}", listed(&names, 10)),
    };
    bail!(
        "the cluster has no {missing} for the store's PVC. Name a bucket with --store, or {choice}"
    )
}

pub async fn secret(session: &Session, name: &str) -> Result<Option<Entries>> {
    let api = Api::<Secret>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    let secret = with_operation(api.get_opt(name).await, &format!("read the Secret {name}"))?;
    Ok(secret.map(|it| it.data.into_iter().flatten().map(|(key, value)| (key, value.0)).collect()))
}

pub fn as_variables(secret: Entries) -> Variables {
    secret
        .into_iter()
        .map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned()))
        .collect()
}

/// Reads the variables that the operator's Deployment sets, or takes from Secrets and ConfigMaps.
pub async fn operator_environment(session: &Session) -> Result<Variables> {
    let api = Api::<Deployment>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    let deployment = with_operation(api.get("reprieve").await, "read the Deployment reprieve")?;
    let pod = deployment.spec.template.spec.unwrap_or_default();
    let container = pod.containers.into_iter().find(|it| it.name == "reprieve").unwrap_or_default();

    let mut all = Variables::new();
    for source in container.env_from.unwrap_or_default() {
        let secret = source.secret_ref.map(|it| it.name);
        all.extend(variables_in(session, secret, source.config_map_ref.map(|it| it.name)).await?);
    }
    for variable in container.env.unwrap_or_default() {
        let source = variable.value_from.unwrap_or_default();
        let (secret, secret_key) = source.secret_key_ref.map(|it| (it.name, it.key)).unzip();
        let (map, map_key) = source.config_map_key_ref.map(|it| (it.name, it.key)).unzip();
        let mut entries = variables_in(session, secret, map).await?;
        let referenced = secret_key.or(map_key).and_then(|key| entries.remove(&key));
        all.extend(referenced.or(variable.value).map(|value| (variable.name, value)));
    }
    Ok(all)
}

async fn variables_in(
    session: &Session,
    secret_name: Option<String>,
    config_map: Option<String>,
) -> Result<Variables> {
    if let Some(name) = secret_name {
        return Ok(as_variables(secret(session, &name).await?.unwrap_or_default()));
    }
    let Some(name) = config_map else { return Ok(Variables::new()) };

    let api = Api::<ConfigMap>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    let found = with_operation(api.get_opt(&name).await, &format!("read the ConfigMap {name}"))?;
    Ok(found.and_then(|it| it.data).unwrap_or_default())
}

pub async fn has_trial_store(session: &Session) -> Result<bool> {
    let api = Api::<PersistentVolumeClaim>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    Ok(with_operation(api.get_opt(STORE).await, "read the store's PVC")?.is_some())
}

pub async fn has_deployment(session: &Session, name: &str) -> Result<bool> {
    let api = Api::<Deployment>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    Ok(with_operation(api.get_opt(name).await, &format!("read the Deployment {name}"))?.is_some())
}

/// A policy outlives `helm uninstall`.
pub async fn has_default_policy(session: &Session) -> Result<bool> {
    match session.all::<DeletionPolicy>().get_metadata(DEFAULT_POLICY).await {
        Err(error) if is_not_found(&error) => Ok(false),
        read => with_operation(read, "read the DeletionPolicy default").map(|_| true),
    }
}

pub async fn create_namespace(session: &Session) -> Result<()> {
    let mut namespace = Namespace::default();
    namespace.metadata.name = Some(OPERATOR_NAMESPACE.to_owned());
    if with_advice(create_if_absent(&session.all(), &namespace).await)? {
        eprintln!("namespace/{OPERATOR_NAMESPACE} created");
    }
    Ok(())
}

pub fn manifest(name: &str, entries: &Entries) -> Secret {
    let data = entries.iter().map(|(key, value)| (key.clone(), ByteString(value.clone())));
    let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
    secret.metadata.name = Some(name.to_owned());
    secret.metadata.namespace = Some(OPERATOR_NAMESPACE.to_owned());
    secret
}

/// Fails if the Secret exists, so that a concurrent run cannot replace a key.
pub async fn create_secret(session: &Session, name: &str, entries: &Entries) -> Result<()> {
    let api = Api::<Secret>::namespaced(session.client.clone(), OPERATOR_NAMESPACE);
    let created = api.create(&PostParams::default(), &manifest(name, entries)).await;
    with_operation(created, &format!("create the Secret {name}"))?;
    eprintln!("secret/{name} created with {}", Vec::from_iter(entries.keys().cloned()).join(", "));
    Ok(())
}
