//! Asks the API server whether it accepts what the chart installs. Managed clusters have rules of their own.

use anyhow::{Result, bail};
use futures::future::join_all;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::cli::install::{admission, chart_defaults, mutates, rbac, workload};
use crate::cli::permissions::require;
use crate::cluster::client::error::is_not_found;
use crate::cluster::{describe, is_conflict};
use crate::data::MoverSettings;
use crate::kinds::names::{DATA_NAMESPACE, VERB_APPROVE, VERB_UPGRADE, VERB_WEAKEN};
use crate::kinds::{DeletionPolicy, DeletionRequest};

/// Fails if the installation would. Returns a warning for each thing that would fail later.
pub async fn check(client: &Client, has_movers: bool) -> Result<Vec<String>> {
    let mut objects = [rbac(), admission()].concat();
    // The other objects need a namespace that may not exist yet.
    objects.retain(|it| it["metadata"]["namespace"].is_null() && it["kind"] != "Namespace");

    let answers = join_all(objects.iter().map(|it| create(client, it))).await;
    for (object, answer) in objects.iter().zip(answers) {
        // The chart leaves out mutating policies where the cluster lacks their kind.
        let Some(error) = answer.err().filter(|it| !(mutates(object) && is_not_found(it))) else {
            continue;
        };
        let [kind, name] = [&object["kind"], &object["metadata"]["name"]]
            .map(|it| it.as_str().unwrap_or_default());
        bail!(
            "the cluster refuses the {kind} {name}, so the installation would fail: {}. Ask its administrator or provider for an exemption",
            describe(&error)
        );
    }

    let mut warnings = missing_verbs(client).await;
    if has_movers && let Err(error) = create(client, &mover()?).await {
        warnings.push(format!(
            "the cluster refuses a mover in the namespace default: {}. Unless it admits those in {DATA_NAMESPACE}, no backup will have the files of a PVC",
            describe(&error)
        ));
    }
    Ok(warnings)
}

/// A cloud's own roles may cover every standard verb, but not these.
async fn missing_verbs(client: &Client) -> Vec<String> {
    let all = [
        require::<CustomResourceDefinition>(client, VERB_UPGRADE, "", "reprieve-policy-admin")
            .await,
        require::<DeletionPolicy>(client, VERB_WEAKEN, "", "reprieve-policy-admin").await,
        require::<DeletionRequest>(client, VERB_APPROVE, "", "reprieve-approver").await,
    ];
    all.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
}

fn mover() -> Result<Value> {
    let settings = json!({ "image": workload::IMAGE, "resources": chart_defaults()["data"]["mover"]["resources"] });
    let mut job = serde_json::from_value::<MoverSettings>(settings)?.example();
    job["metadata"]["namespace"] = json!("default");
    Ok(job)
}

/// Admission comes before the check of the name, so an object that exists has passed it.
async fn create(client: &Client, object: &Value) -> kube::Result<()> {
    let object: DynamicObject =
        serde_json::from_value(object.clone()).map_err(kube::Error::SerdeError)?;
    let kind = object.types.as_ref().and_then(|it| GroupVersionKind::try_from(it).ok());
    let resource = ApiResource::from_gvk(&kind.expect("a generated object has a kind"));
    let api: Api<DynamicObject> = match &object.metadata.namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };

    match api.create(&PostParams { dry_run: true, ..PostParams::default() }, &object).await {
        Err(error) if !is_conflict(&error) => Err(error),
        _ => Ok(()),
    }
}
