//! Measures how many Sites a script damages before the freeze, and what the protection costs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use kube::Client;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::common::fleet::{name, objects};
use super::common::{REPRIEVE, api_server_cpu, get, in_parallel, median, patch, post, status_when};
use super::{DELETED, counts, restore, script, start, undo_from_now, until_volumes_are, volume};

/// The scripts begin with this many complete Sites. The others have few objects.
const TARGETS: usize = 96;
const FEW_OBJECTS: usize = 2;
const CRDS: usize = 200;
/// A watch gets one bookmark in this time.
const IDLE: Duration = Duration::from_secs(60);
/// The API server applies a changed admission policy within this time.
const SETTLE: Duration = Duration::from_secs(2);

fn policy() -> String {
    format!("{REPRIEVE}/deletionpolicies/default")
}

async fn arm(client: &Client) -> Result<()> {
    let metadata = json!({"annotations": {"reprieve.dev/unfreeze": "the next round"}});
    patch(
        client,
        policy(),
        json!({"metadata": metadata, "spec": {"breaker": {"mode": "Freeze", "sites": 5}}}),
    )
    .await?;
    let has = |status: &Value, reason: &str| {
        status["conditions"].as_array().into_iter().flatten().any(|it| it["reason"] == reason)
    };
    status_when(client, &policy(), |it| has(it, "Armed") && has(it, "GuardInPlace")).await?;
    sleep(SETTLE).await;
    Ok(())
}

pub async fn stop_scripts(binary: &Path, sites: usize, rounds: usize) -> Result<()> {
    ensure!(sites >= TARGETS, "--sites must be at least {TARGETS}");
    let (sandbox, _operator) = &start(binary, sites, FEW_OBJECTS).await?;
    let client = &sandbox.admin();
    let volumes = (0..TARGETS).map(|site| ("/api/v1/persistentvolumes".to_owned(), volume(site)));
    let all = volumes.chain((0..TARGETS).flat_map(|site| objects(site).split_off(FEW_OBJECTS)));
    in_parallel(all.map(|(path, object)| post(client, path, object))).await?;
    until_volumes_are(client, "Bound").await?;
    let before = counts(client).await?;
    for (round, (tool, scripts)) in [("kubectl", 1), ("kubectl", 16), ("API", 1), ("API", 16)]
        .repeat(rounds)
        .into_iter()
        .enumerate()
    {
        arm(client).await?;
        let undo = undo_from_now();
        try_join_all(
            (0..scripts)
                .map(|first| until_refused(sandbox, tool, (first..TARGETS).step_by(scripts))),
        )
        .await?;
        let damaged = damaged(client).await?;
        let seconds = restore(client, &format!("round-{round}"), undo).await?;
        until_volumes_are(client, "Bound").await?;
        ensure!(counts(client).await? == before, "objects are missing");
        println!(
            "{sites} Sites, {scripts} x {tool}: {damaged} damaged, all undone in {seconds:.0} s"
        );
    }
    Ok(())
}

async fn until_refused(
    sandbox: &Sandbox,
    tool: &str,
    sites: impl Iterator<Item = usize>,
) -> Result<()> {
    for site in sites {
        let error = if tool == "kubectl" {
            let mut command = tokio::process::Command::from(
                sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig()),
            );
            let output = command
                .args([
                    "delete",
                    "pvc,secret,deployment",
                    "--all",
                    "--wait=false",
                    "-n",
                    &name(site),
                ])
                .output()
                .await?;
            (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
        } else {
            script(&sandbox.admin(), site).await.err().map(|it| it.to_string())
        };
        if let Some(error) = error {
            ensure!(error.contains("reprieve-freeze"), error);
            break;
        }
    }
    Ok(())
}

/// Counts the Sites that have lost any object.
async fn damaged(client: &Client) -> Result<usize> {
    let complete = objects(0)
        .iter()
        .filter(|(_, it)| DELETED.iter().any(|(_, kind)| it["kind"] == *kind))
        .count();
    let mut left = vec![];
    for (api, kind) in DELETED {
        let list = get(client, &format!("{api}/{}s", kind.to_lowercase())).await?;
        let all = list["items"].as_array().into_iter().flatten().map(|it| &it["metadata"]);
        left.extend(
            all.filter(|it| it["deletionTimestamp"].is_null()).map(|it| it["namespace"].clone()),
        );
    }
    Ok((0..TARGETS)
        .filter(|site| left.iter().filter(|it| **it == name(*site)).count() < complete)
        .count())
}

pub async fn overhead(binary: &Path) -> Result<()> {
    let (sandbox, _operator) = &start(binary, 1, super::common::fleet::OBJECTS).await?;
    arm(&sandbox.admin()).await?;
    latency(&sandbox.admin()).await?;
    idle_cost(sandbox).await
}

/// Uses dry runs, so that the variance of etcd does not hide the difference.
async fn latency(client: &Client) -> Result<()> {
    let binding =
        "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/reprieve-freeze";
    let mut times = [vec![], vec![]];
    for turn in [0, 1].repeat(3) {
        let matches = (turn == 0)
            .then(|| json!({"namespaceSelector": {"matchLabels": {"matches": "nothing"}}}));
        patch(client, binding.to_owned(), json!({"spec": {"matchResources": matches}})).await?;
        sleep(SETTLE).await;
        for _ in 0..500 {
            let (started, path) = (
                Instant::now(),
                format!("/api/v1/namespaces/{}/secrets/secret-0?dryRun=All", name(0)),
            );
            client.request_text(http::Request::delete(path).body(vec![])?).await?;
            times[turn].push(started.elapsed().as_secs_f64() * 1000.0);
        }
    }
    let [without, with] = times.map(median);
    println!("median DELETE: {without:.2} ms without the freeze policy, {with:.2} ms with it");
    Ok(())
}

/// The Site uses every CRD, so the journal watches them all.
async fn idle_cost(sandbox: &Sandbox) -> Result<()> {
    let (client, crds) =
        (&sandbox.admin(), "/apis/apiextensions.k8s.io/v1/customresourcedefinitions");
    let on = get(client, &policy()).await?["spec"].take();
    patch(
        client,
        policy(),
        json!({"spec": {"breaker": {"mode": "Off"}, "recycleBin": {"keepSeconds": 0}, "protectCrds": false}}),
    )
    .await?;
    in_parallel((0..CRDS).map(async |n| {
        let (kind, plural) = (format!("Thing{n}"), format!("thing{n}s"));
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]});
        post(client, crds.to_owned(), json!({"metadata": {"name": format!("{plural}.example.com")}, "spec": spec})).await?;
        status_when(client, &format!("{crds}/{plural}.example.com"), |it| it["conditions"][1]["status"] == "True").await?;
        sleep(SETTLE).await;
        post(client, format!("/apis/example.com/v1/namespaces/{}/{plural}", name(0)), json!({"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "a"}})).await
    }))
    .await?;
    for (state, spec) in [("off", json!({})), ("on", on)] {
        patch(client, policy(), json!({"spec": spec})).await?;
        sleep(IDLE).await;
        let before = api_server_cpu(sandbox);
        sleep(IDLE).await;
        let millicores = (api_server_cpu(sandbox) - before).div_duration_f64(IDLE) * 1000.0;
        let protected =
            get(client, &format!("{crds}?labelSelector=reprieve.dev/in-use")).await?["items"]
                .as_array()
                .map_or(0, Vec::len);
        println!(
            "protection {state}: the idle API server uses {millicores:.0} millicores; {protected} of {CRDS} CRDs are protected"
        );
    }
    Ok(())
}
