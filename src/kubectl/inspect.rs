//! The `inspect` command: restores an earlier state of a Site beside it, as a drill that stays.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::Exit;
use super::kinds;
use super::output::{print, say};
use super::session::Session;
use crate::cli::times;
use crate::kinds::format::{counted, quoted};
use crate::kinds::{DrillOutcome, RestoreDrill, Time, names};

/// The longest time that a drill may take.
const TIMEOUT_SECONDS: u64 = 86_400;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of the Site.
    #[arg(value_name = "SITE_ID")]
    id: String,
    /// Use the newest backup taken at or before this time: `2026-11-20T06:00:00Z`, or `2026-11-20
    /// 07:00` in your local time zone.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// How long to keep the copy, such as 30m, 8h or 2d. At most 30d.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = seconds)]
    keep: i64,
    /// Name of the RestoreDrill. Default: a generated name that starts with `inspect-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

fn seconds(text: &str) -> Result<i64> {
    let parsed = times::seconds(text).ok();
    let parsed = parsed.filter(|seconds| (1..=30 * 86_400).contains(seconds));
    parsed.ok_or_else(|| anyhow!("expected a duration of at most 30 days, such as 30m, 8h or 2d"))
}

pub async fn inspect(session: &Session, args: &Args) -> Result<Exit> {
    let mut drill: RestoreDrill = serde_json::from_value(json!({
        "apiVersion": names::API_VERSION, "kind": "RestoreDrill",
        "metadata": { "name": args.name, "generateName": "inspect-" },
        "spec": {
            "sample": { "ids": [kinds::site_id(session, &args.id).await?], "atTime": args.at },
            "keepSeconds": args.keep, "timeoutSeconds": TIMEOUT_SECONDS,
        },
    }))?;
    super::restore_object::name_requester(session, &mut drill).await;
    let name = session.create(&drill, "create a RestoreDrill").await?.name_any();
    say!("restoredrill/{name} created. Restoring the Site into scratch namespaces");
    let has_run =
        |drill: &RestoreDrill| drill.status.as_ref().is_some_and(|it| !it.runs.is_empty());
    let live = session.wait_until(&name, Duration::from_secs(TIMEOUT_SECONDS), has_run).await?;
    print(std::slice::from_ref(&live))?;
    let status = live.status.unwrap_or_default();
    let Some(run) = status.runs.first() else {
        bail!("restoredrill/{name} has no result. Check `kubectl reprieve explain drill/{name}`")
    };
    say!("{}", quoted(run.message.as_deref().unwrap_or_default(), 2000));
    for gap in run.not_proved.iter().filter(|it| it.what == "PersistentVolumeClaim") {
        say!("! {}: {}", counted(gap.objects, "PVC"), gap.why);
    }
    if let Some(until) = status.keep_until_time {
        for namespace in &status.scratch_namespaces {
            say!("namespace/{}", namespace.name);
        }
        say!(
            "The workloads are scaled to zero. Their isolation has not been tested, so a Pod that you start \
             may reach\nproduction. First check that your network plugin enforces NetworkPolicies.\n\
             The copy is deleted at {until}. To delete it now: kubectl delete drill {name}"
        );
    }
    Ok(if run.outcome == Some(DrillOutcome::Succeeded) {
        Exit::Success
    } else {
        Exit::Unsuccessful
    })
}
