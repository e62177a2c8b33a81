//! Generates the installation manifests: for `reprieve manifests`, for kustomize and for the Helm
//! chart.

mod gateway;
pub(crate) mod workload;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::files::{Generated, generated, yaml};
use crate::cli::rules;
use crate::{guard, kinds};

/// The directory of the default admission policies. Its subdirectories are not applied.
pub(super) const ADMISSION: &str = "deploy/admission";
const CHART: &str = "charts/reprieve";
pub(super) const VALUES: &str = include_str!("../../../charts/reprieve/values.yaml");
/// The prefix of the kinds that require Kubernetes 1.36 or later.
const MUTATING: &str = "MutatingAdmissionPolicy";

/// Arguments of `reprieve manifests`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The operator's image, in a registry that the cluster's nodes can reach.
    #[arg(long, value_name = "IMAGE", default_value = workload::IMAGE)]
    image: String,
    /// The backup store, as for `reprieve run --store-url`. If you omit it, create the ConfigMap
    /// `reprieve` in `reprieve-system` yourself, with REPRIEVE_STORE_URL and any other settings.
    #[arg(long, value_name = "URL")]
    store_url: Option<String>,
    /// Omit the mutating admission policies, which require Kubernetes 1.36 or later.
    #[arg(long)]
    before_1_36: bool,
}

/// Prints the installation manifests.
pub fn main(args: &Args) -> Result<ExitCode> {
    args.store_url.as_deref().map(crate::store::parse_url).transpose()?;
    let mut objects = base(&args.image);
    if args.store_url.as_deref().is_none_or(crate::store::is_bucket) {
        objects.extend(gateway::objects(&args.image));
    }
    if args.before_1_36 {
        objects.retain(|object| !mutates(object));
    }
    objects.extend(args.store_url.as_deref().map(workload::settings));
    print!("{}", yaml(&objects));
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn chart_defaults() -> Value {
    serde_saphyr::from_str(VALUES).expect("values.yaml is valid")
}

/// Returns all objects except the gateway, settings and drills, in the order in which to apply them.
fn base(image: &str) -> Vec<Value> {
    let mut objects = values(kinds::crds());
    objects.extend(rbac());
    objects.extend(guard::operator_flow());
    objects.extend(admission());
    objects.extend(workload::workload(image));
    objects
}

/// The operator's namespace, ServiceAccount and permissions, and the roles for users.
pub fn rbac() -> Vec<Value> {
    let mut objects = guard::operator_rbac();
    objects.extend(values(guard::user_roles()));
    objects
}

/// The guard's policies and their bindings.
pub fn admission() -> Vec<Value> {
    with_bindings(guard::policies())
}

fn with_bindings(policies: Vec<guard::GuardPolicy>) -> Vec<Value> {
    policies.into_iter().flat_map(|it| [it.policy.object, it.binding.object]).collect()
}

/// Whether the object's kind requires Kubernetes 1.36 or later.
pub fn mutates(object: &Value) -> bool {
    object["kind"].as_str().is_some_and(|kind| kind.starts_with(MUTATING))
}

fn values<T: Serialize>(objects: Vec<T>) -> Vec<Value> {
    let value = |object| serde_json::to_value(object).expect("generated objects are plain data");
    objects.into_iter().map(value).collect()
}

/// The patches that let OpenShift assign the user and the groups of the operator's Pods.
fn without_ids() -> Value {
    let remove = |field| json!({ "op": "remove", "path": format!("/spec/template/spec/securityContext/{field}") });
    let patch = json!(["runAsUser", "runAsGroup", "fsGroup"].map(remove));
    json!([{ "target": { "kind": "Deployment", "name": "reprieve(-gateway)?" }, "patch": patch.to_string() }])
}

/// The operator's workload, the Kustomization files and the chart's generated files.
pub fn files() -> Vec<Generated> {
    let mut files = vec![
        generated("deploy/operator/operator.yaml", &workload::workload(workload::IMAGE)),
        generated("deploy/operator/gateway.yaml", &gateway::objects(workload::IMAGE)),
        kustomization("crds", json!({ "resources": kinds::CRD_FILES })),
        kustomization("deploy", json!({ "resources": resources() })),
        kustomization("deploy/before-1.36", without(admission().into_iter().filter(mutates))),
        kustomization("deploy/without-gateway", without(gateway::objects(workload::IMAGE))),
        kustomization(
            "deploy/openshift",
            json!({ "patches": without_ids(), "resources": ["movers.yaml"] }),
        ),
        generated("deploy/openshift/movers.yaml", &[gateway::openshift_constraint()]),
    ];
    // Helm creates the namespace. It stays out of the chart so that an uninstall cannot delete it.
    let mut permissions = rbac();
    permissions.retain(|object| object["kind"] != "Namespace");
    let account = permissions.extract_if(.., |object| object["kind"] == "ServiceAccount").collect();
    let (mutation, mut validation): (Vec<_>, _) = admission().into_iter().partition(mutates);
    let warn = with_bindings(guard::warn_policies());
    let depends_on_mode =
        |object: &mut Value| warn.iter().any(|it| it["metadata"] == object["metadata"]);
    let enforce = validation.extract_if(.., depends_on_mode).collect();
    let chart_files = [
        ("crds", values(kinds::crds())),
        ("account", account),
        ("rbac", permissions),
        ("flow", guard::operator_flow()),
        ("admission", validation),
        ("admission-enforce", enforce),
        ("admission-warn", warn),
        ("mutation", mutation),
        ("openshift", vec![gateway::openshift_constraint()]),
        ("drill", values(vec![monthly_drill()])),
        ("alerts", vec![rules::prometheus_rule(rules::RUNBOOKS)]),
    ];
    let in_chart = |(name, objects): (&str, Vec<Value>)| {
        generated(format!("{CHART}/files/{name}.yaml"), &objects)
    };
    files.extend(chart_files.map(in_chart));
    files.push(generated(format!("{CHART}/Chart.yaml"), &[chart()]));
    files
}

/// The file has no extension, so that `kubectl apply -f DIRECTORY` skips it.
fn kustomization(directory: &str, mut fields: Value) -> Generated {
    let component = fields["patches"].is_array();
    let (version, kind) =
        if component { ("v1alpha1", "Component") } else { ("v1beta1", "Kustomization") };
    fields["apiVersion"] = json!(format!("kustomize.config.k8s.io/{version}"));
    fields["kind"] = json!(kind);
    generated(Path::new(directory).join("Kustomization"), &[fields])
}

/// The paths that make up an installation, relative to `deploy/`.
fn resources() -> Vec<String> {
    let directory = ADMISSION.trim_start_matches("deploy/");
    let policies = guard::policies().into_iter();
    let policies = policies.map(|one| format!("{directory}/{}.yaml", one.policy.name));
    let first = ["../crds", "rbac/operator.yaml", "rbac/people.yaml", "flow/operator.yaml"];
    let first = first.into_iter().map(str::to_owned);
    first
        .chain(policies)
        .chain(["operator/operator.yaml", "operator/gateway.yaml"].map(str::to_owned))
        .collect()
}

/// The fields of a component that removes these objects.
fn without(objects: impl IntoIterator<Item = Value>) -> Value {
    let patch = |object: Value| {
        let mut metadata = object["metadata"].as_object().cloned().unwrap_or_default();
        metadata.retain(|field, _| field == "name" || field == "namespace");
        let removal = json!({
            "apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": metadata,
            "$patch": "delete",
        });
        json!({ "patch": removal.to_string() })
    };
    json!({ "patches": Vec::from_iter(objects.into_iter().map(patch)) })
}

pub fn monthly_drill() -> kinds::RestoreDrill {
    let sample = kinds::DrillSample {
        sites: 10,
        strategy: kinds::DrillStrategy::Oldest,
        ..Default::default()
    };
    let spec = kinds::RestoreDrillSpec {
        schedule: Some("0 4 1 * *".to_owned()),
        time_zone: Some("Etc/UTC".to_owned()),
        suspend: false,
        sample,
        timeout_seconds: 3600,
        data: false,
        keep_seconds: None,
    };
    let mut drill = kinds::RestoreDrill::new("monthly", spec);
    // Helm must never delete it. It may be a user's copy, and after an uninstall its finalizer would
    // wait for the removed operator.
    drill.metadata.annotations = Some([("helm.sh/resource-policy".into(), "keep".into())].into());
    drill
}

fn chart() -> Value {
    json!({
        "apiVersion": "v2",
        "name": "reprieve",
        "description": env!("CARGO_PKG_DESCRIPTION"),
        "type": "application",
        "version": env!("CARGO_PKG_VERSION"),
        "appVersion": env!("CARGO_PKG_VERSION"),
        "kubeVersion": ">=1.33.0-0",
        "keywords": ["backup", "restore", "multi-tenancy", "deletion"],
    })
}
