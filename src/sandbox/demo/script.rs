//! Demo step 7: a script deletes objects inside Sites, and one command reverses that.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;

use super::show::{Polled, seconds};
use super::stage::Scenario;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::untyped;
use crate::kinds::Time;
use crate::sandbox::manifests::documents;

const SCRIPT: &str = "delete sts,secret,pvc --all";

pub(super) async fn undo(stage: &mut Scenario<'_>) -> Result<()> {
    stage.show.step(7, "Undo a script that deletes five databases, which have no backup");
    let mut objects = vec![];
    for site in &stage.five {
        objects.extend(documents(&include_str!("database.yaml").replace("TENANT", site))?);
    }
    for object in &objects {
        untyped::create(&stage.admin, object).await?;
    }
    let before = when_ready(stage, &objects).await?;

    let since = format!("--since={}", Time::from(chrono::Utc::now()));
    stage.show.command("admin", &format!("kubectl {SCRIPT} -n $site   # for each of them"));
    for site in &stage.five {
        let mut kubectl =
            stage.sandbox.command(stage.sandbox.kubectl(), &stage.sandbox.admin_kubeconfig());
        kubectl.args(SCRIPT.split(' ')).args(["-n", site]);
        let output = tokio::process::Command::from(kubectl).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    let started = Instant::now();
    for line in stage.run_plugin("carol", &["undo", &since, "--yes"]).await?.lines() {
        stage.show.line(format!("     {line}"));
    }
    let after = when_ready(stage, &objects).await?;
    let is_back = |(old, new): &(&Value, &Value)| {
        let is_same = old["metadata"]["uid"] == new["metadata"]["uid"];
        match old["kind"] == "PersistentVolume" {
            true => is_same,
            false => !is_same && canonical_form((*old).clone()) == canonical_form((*new).clone()),
        }
    };
    let back = before.iter().zip(&after).filter(is_back).count();
    let claim = format!(
        "The databases run on the same disks with the same passwords after {}",
        seconds(started.elapsed())
    );
    stage.show.check(back == objects.len(), claim, objects.len(), back)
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
    stage.show.wait("objects ready", Duration::from_secs(120), poll).await
}
