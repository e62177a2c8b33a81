//! The `--worst-day` scenario. It stops the operator, removes the guard, deletes the whole fleet,
//! and recovers it with one Restore.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use chrono::Utc;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::acts;
use super::board::{Board, Sample as Seen, clock};
use super::ending;
use super::fleet::{self, Uids};
use super::show::{Polled, number, seconds};
use super::stage::Scenario;
use crate::kinds::{App, Backup, ConditionType, Conditions as _, Restore, Site, names};
use crate::sandbox::Operator;

/// The number of concurrent deletions.
const IN_FLIGHT: usize = 32;
/// The longest customer outage in the April 2022 incident.
const APRIL_2022_OUTAGE: &str = "14 days";

/// Runs the scenario and returns its summary.
pub(super) async fn run(
    stage: &mut Scenario<'_>,
    operator: &mut Operator,
    record: Option<&Path>,
) -> Result<String> {
    let total = stage.tenants.len();
    acts::fleet(stage).await?;
    back_up(stage).await?;
    // Stop the operator, so that it cannot react to the deletions.
    operator.process_mut().stop(Duration::from_secs(20))?;
    let lost = delete_fleet(stage).await?;
    stage.sandbox.install().await?;
    stage.sandbox.keep_backups_for_a_year().await?;
    *operator = stage.sandbox.start_operator(&[]).await?;
    let (took, seen) = restore(stage).await?;
    let end = format!(
        "{total} sites were deleted in {}, then restored and verified in {} min. In the April \
         2022 outage, the last customer waited {APRIL_2022_OUTAGE}.",
        seconds(lost),
        clock(took)
    );
    if let Some(file) = record {
        std::fs::write(file, seen.markdown(&end))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(end)
}

async fn back_up(stage: &mut Scenario<'_>) -> Result<()> {
    let total = stage.tenants.len();
    stage.show.step(2, "Back up every Site");
    stage.show.command("admin", "kubectl create -f backups.yaml   # one for each site");
    let started = Instant::now();
    let backups: Api<Backup> = Api::all(stage.admin.clone());
    for tenant in &stage.tenants {
        let backup: Backup = serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": { "name": tenant.site },
            "spec": { "siteRef": { "name": tenant.site } },
        }))?;
        backups.create(&PostParams::default(), &backup).await?;
    }
    let verified = stage
        .show
        .wait("backups verified", async || {
            let all = backups.list(&ListParams::default().match_any()).await?;
            let done = all.iter().filter(|backup| backup.is_verified()).count();
            Ok(if done == total {
                Polled::Done(done)
            } else {
                Polled::Pending(done, total, format!("{done} verified"))
            })
        })
        .await?;
    let claim = format!("Backed up and verified {total} sites in {}", seconds(started.elapsed()));
    stage.show.check(verified == total, claim, total, verified)
}

/// Deletes the fleet as a cluster admin could.
async fn delete_fleet(stage: &mut Scenario<'_>) -> Result<Duration> {
    let total = stage.tenants.len();
    stage.show.step(3, "Stop the operator, remove the guard and delete every Site");
    let ours = "app.kubernetes.io/part-of=reprieve";
    stage.show.command(
        "admin",
        &format!("kubectl delete validatingadmissionpolicybindings -l {ours}; ./delete-all-sites"),
    );
    let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(stage.admin.clone());
    let ours = ListParams::default().labels(ours);
    bindings.delete_collection(&DeleteParams::default(), &ours).await?;
    // Wait for the API server to unload the bindings.
    tokio::time::sleep(Duration::from_secs(3)).await;

    let started = Instant::now();
    let sites: Api<Site> = Api::all(stage.admin.clone());
    let namespaces: Api<Namespace> = Api::all(stage.admin.clone());
    let remove_finalizers = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
    let all = stage.tenants.iter().map(|tenant| {
        let (sites, namespaces, remove_finalizers, site) =
            (&sites, &namespaces, &remove_finalizers, &tenant.site);
        let apps: Api<App> = Api::namespaced(stage.admin.clone(), site);
        async move {
            for app in apps.list_metadata(&ListParams::default()).await? {
                apps.patch(&app.name_any(), &PatchParams::default(), remove_finalizers).await?;
            }
            sites.patch(site, &PatchParams::default(), remove_finalizers).await?;
            sites.delete(site, &DeleteParams::default()).await?;
            namespaces.delete(site, &DeleteParams::background()).await?;
            anyhow::Ok(())
        }
    });
    stream::iter(all).buffer_unordered(IN_FLIGHT).try_collect::<()>().await?;
    let names = stage.sites();
    let admin = &stage.admin;
    stage
        .show
        .wait("sites deleted", async || {
            let left = fleet::survivors(admin, &names).await?;
            Ok(match left.first() {
                None => Polled::Done(()),
                Some(first) => Polled::Pending(
                    total - left.len().min(total),
                    total,
                    format!("{first} still exists"),
                ),
            })
        })
        .await?;
    let took = started.elapsed();
    let claim = format!(
        "Deleted all {total} sites ({} objects) in {}",
        number(stage.before.objects()),
        seconds(took)
    );
    stage.show.check(true, claim, "", "")?;
    Ok(took)
}

async fn restore(stage: &mut Scenario<'_>) -> Result<(Duration, Board)> {
    let (name, total) = ("everybody", stage.tenants.len());
    stage.show.step(4, "Recover the fleet from the backup store with one Restore");
    let started = Instant::now();
    stage.run_plugin("carol", &["restore", "all", &format!("--name={name}"), "--no-wait"]).await?;
    let restores: Api<Restore> = Api::all(stage.people.carol.clone());
    let sites: Api<Site> = Api::all(stage.people.carol.clone());
    let mut board = Board::new(
        Utc::now().into(),
        stage.tenants.iter().map(|tenant| tenant.site.clone()).collect(),
    );
    let in_place = std::io::stdout().is_terminal();
    let mut shown = 0;
    let status = loop {
        let status = restores.get(name).await?.status.unwrap_or_default();
        let live = sites.list(&ListParams::default().match_any()).await?;
        let live =
            live.into_iter().filter_map(|site| Some((site.name_any(), site.status?.restore)));
        let text =
            board.record(Seen { at: started.elapsed(), status: &status, sites: live.collect() });
        if in_place {
            let mut out = std::io::stdout();
            let up = if shown > 0 { format!("\x1b[{shown}A\x1b[J") } else { String::new() };
            let _ = write!(out, "{up}{text}");
            let _ = out.flush();
            shown = text.lines().count();
        }
        if status.completion_time.is_some() {
            break status;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    let took = started.elapsed();
    if !in_place {
        stage.show.line(board.table().trim_end());
    }
    let counts = status.sites.clone().unwrap_or_default();
    stage.show.check(
        status.conditions.is_true(ConditionType::Succeeded)
            && usize::try_from(counts.verified) == Ok(total),
        format!("Restored and verified {total} of {total} sites in {} min", clock(took)),
        format!("{total} sites verified"),
        ending::describe_restore(name, &status),
    )?;
    stage.ready("apps ready", &stage.sites()).await?;
    let now = stage.snapshot().await?;
    let claim =
        format!("All {} objects have their original content and a new UID", number(now.objects()));
    stage.show.no_difference(stage.before.difference(&now, Uids::New), claim)?;
    Ok((took, board))
}
