//! Demo step 7: a script deletes objects inside Sites, the circuit breaker stops it, and the timeline has the command that reverses that.

use std::process::Output;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kube::api::{Api, Patch};
use serde_json::{Value, json};

use super::show::{Polled, seconds};
use super::stage::Scenario;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::untyped;
use crate::guard::is_denied_by;
use crate::guard::policy::FREEZE;
use crate::kinds::{Breaker, DeletionPolicy, Time, Timeline, TimelineAction, names};
use crate::sandbox::manifests::documents;

const SCRIPT: &str = "delete sts,secret,pvc --all";

pub(super) async fn undo(stage: &mut Scenario<'_>) -> Result<()> {
    stage.show.step(7, "Stop and undo a script that deletes databases without a backup");
    let mut objects = vec![];
    for site in &stage.five {
        objects.extend(documents(&include_str!("database.yaml").replace("TENANT", site))?);
    }
    for object in &objects {
        untyped::create(&stage.admin, object).await?;
    }
    stage.show.command("admin", "kubectl edit deletionpolicy default   # breaker: {sites: 3}");
    set_breaker(stage, json!({ "sites": 3 })).await?;
    let before = when_ready(stage, &objects).await?;

    let since = format!("--since={}", Time::from(chrono::Utc::now()));
    stage.show.command("admin", &format!("kubectl {SCRIPT} -n $site   # for five Sites"));
    let mut refusals = vec![];
    for site in &stage.five {
        let output = kubectl(stage, SCRIPT, site).await?;
        refusals.extend(
            String::from_utf8_lossy(&output.stderr)
                .lines()
                .find(|it| is_denied_by(it, FREEZE))
                .map(str::to_owned),
        );
    }
    let claim = format!(
        "The circuit breaker froze deletions, and refused the script in {} of the five Sites:",
        refusals.len()
    );
    stage.show.check(!refusals.is_empty(), claim, "a refusal", "none")?;
    stage.show.quote(&refusals[0]);

    let started = Instant::now();
    let timeline = show_timeline(stage, &since).await?;
    let commands = Vec::from_iter(timeline.accidents.iter().map(|it| &it.command));
    run_printed(stage, "The timeline has one command for the whole script", &commands).await?;
    let after = when_ready(stage, &objects).await?;
    let is_back = |(old, new): &(&Value, &Value)| match old["kind"] == "PersistentVolume" {
        true => old["metadata"]["uid"] == new["metadata"]["uid"],
        false => canonical_form((*old).clone()) == canonical_form((*new).clone()),
    };
    let back = before.iter().zip(&after).filter(is_back).count();
    let claim = format!(
        "The databases run on the same disks with the same passwords after {}",
        seconds(started.elapsed())
    );
    stage.show.check(back == objects.len(), claim, objects.len(), back)?;
    stage.run_plugin("olga", &["unfreeze", "--reason=the script is stopped"]).await?;
    set_breaker(stage, json!(Breaker::default())).await?;
    undo_overwrite(stage, after).await
}

async fn undo_overwrite(stage: &mut Scenario<'_>, mut secrets: Vec<Value>) -> Result<()> {
    secrets.retain(|it| it["kind"] == "Secret");
    // The timeline begins at a whole second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let since = format!("--since={}", Time::from(chrono::Utc::now()));

    stage
        .show
        .command("admin", "kubectl patch secret db -n $site   # a wrong password, for five Sites");
    // The sandbox's own client has the operator's field manager, so its writes would count as repairs.
    for site in &stage.five {
        let patch = r#"patch secret db -p {"stringData":{"password":"wrong"}}"#;
        let output = kubectl(stage, patch, site).await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let timeline = show_timeline(stage, &since).await?;
    let entries = timeline.entries.iter().filter(|it| it.restore.is_none());
    let patches =
        entries.filter(|it| it.objects.iter().any(|of| of.action == TimelineAction::Changed));
    let commands = Vec::from_iter(patches.map(|it| &it.command));
    run_printed(stage, "The five patches are one entry", &commands).await?;

    let after = when_ready(stage, &secrets).await?;
    let back = secrets.iter().zip(&after).filter(|(old, new)| old["data"] == new["data"]).count();
    stage.show.check(
        back == secrets.len(),
        "The overwritten passwords are back",
        secrets.len(),
        back,
    )
}

async fn show_timeline(stage: &mut Scenario<'_>, since: &str) -> Result<Timeline> {
    for line in stage.run_plugin("carol", &["timeline", since]).await?.lines() {
        stage.show.line(format!("     {line}"));
    }
    Ok(serde_json::from_str(&stage.ask_plugin("carol", &["timeline", since, "-ojson"]).await?)?)
}

/// Runs the only one of these commands.
async fn run_printed(stage: &mut Scenario<'_>, claim: &str, commands: &[&String]) -> Result<()> {
    stage.show.check(commands.len() == 1, claim, 1, commands.len())?;

    let args = Vec::from_iter(commands[0].split(' ').skip(2).chain(["--yes"]));
    for line in stage.run_plugin("carol", &args).await?.lines() {
        stage.show.line(format!("     {line}"));
    }
    Ok(())
}

async fn kubectl(stage: &Scenario<'_>, args: &str, namespace: &str) -> Result<Output> {
    let sandbox = &stage.sandbox;
    let mut kubectl = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
    kubectl.args(args.split(' ')).args(["-n", namespace]);
    Ok(tokio::process::Command::from(kubectl).output().await?)
}

async fn set_breaker(stage: &Scenario<'_>, settings: Value) -> Result<()> {
    let patch = Patch::Merge(json!({ "spec": { "breaker": settings } }));
    Api::<DeletionPolicy>::all(stage.admin.clone())
        .patch(names::DEFAULT_POLICY, &Default::default(), &patch)
        .await?;
    Ok(())
}

/// Reads the objects once they are ready, and the recycle bin holds the volumes.
async fn when_ready(stage: &Scenario<'_>, objects: &[Value]) -> Result<Vec<Value>> {
    let poll = async || {
        let mut all = vec![];
        for object in objects {
            match untyped::read(&stage.admin, object).await? {
                Some(live)
                    if readiness(&live).is_ready()
                        && live["spec"]["persistentVolumeReclaimPolicy"] != "Delete" =>
                {
                    all.push(live)
                }
                _ => {
                    return Ok(Polled::Pending(
                        all.len(),
                        objects.len(),
                        object["metadata"].to_string(),
                    ));
                }
            }
        }
        Ok(Polled::Done(all))
    };
    stage.show.wait("objects ready", poll).await
}
