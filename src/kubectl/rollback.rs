//! The `rollback` command: creates a Restore with `spec.rollback`, shows its plan and confirms it.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};
use serde_json::{Value, json};

use super::outcome::{conclude, describe_result, report_result};
use super::output::{print, say, show};
use super::restore::DataArgs;
use super::restore_object::create;
use super::session::{Session, with_operation};
use super::view::reader::Reader;
use super::{Exit, Interrupted, kinds};
use crate::cli::terminal::{Interrupt, confirm, is_interactive};
use crate::cli::times;
use crate::kinds::format::quoted;
use crate::kinds::{
    Backup, ClaimSource, Consistency, Restore, RestoreStatus, RollbackStage, RollbackStatus,
    RollbackVolume, TargetKind, Time, names,
};

const PLAN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID of the Site.
    #[arg(value_name = "ID", required_unless_present = "undo")]
    id: Option<String>,
    /// Use the newest backup taken at or before this time: `2026-11-20T06:00:00Z`, or `2026-11-20
    /// 07:00` in your local time zone. Default: the newest backup.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// Use this Backup.
    #[arg(long, value_name = "NAME", conflicts_with = "at", value_parser = kinds::name::<Backup>)]
    backup: Option<String>,
    /// Roll back only this PVC. Can be repeated. Default: every PVC that has a snapshot or a copy.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = claim)]
    claim: Vec<String>,
    #[command(flatten)]
    data: DataArgs,
    /// If a copy in the backup store is damaged, use its intact files. A named PVC whose disk is lost, and
    /// that has no other source, gets an empty volume.
    #[arg(long)]
    accept_data_loss: bool,
    /// Bind the volumes that this earlier rollback has kept.
    #[arg(long, value_name = "RESTORE", conflicts_with_all = ["id", "at", "backup", "claim", "from", "storage_class"])]
    undo: Option<String>,
    #[command(flatten)]
    review: Review,
}

/// The flags of a command that shows a plan first.
#[derive(Debug, clap::Args)]
pub struct Review {
    /// Also use the backups and volumes of an earlier Site with this ID. They may be another tenant's.
    #[arg(long)]
    pub include_purged: bool,
    /// Replace the named PVCs without saving the other volumes of their workloads first.
    #[arg(long)]
    skip_safety_backup: bool,
    /// Print the plan and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short, conflicts_with = "dry_run")]
    yes: bool,
    /// Do not wait for the rollback to finish.
    #[arg(long)]
    no_wait: bool,
}

pub fn claim(text: &str) -> Result<String> {
    match text.split_once('/') {
        Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => bail!("expected NAMESPACE/NAME, such as acme/data-db-0"),
    }
}

pub async fn rollback(session: &Session, args: &Args) -> Result<Exit> {
    let spec = match &args.undo {
        Some(earlier) => undo_spec(session, earlier).await?,
        None => spec(session, args).await?,
    };
    run(session, spec, json!({}), &args.review).await
}

/// Creates the Restore with this spec, confirms its plan and follows it.
pub async fn run(
    session: &Session,
    mut spec: Value,
    annotations: Value,
    args: &Review,
) -> Result<Exit> {
    spec["includePurged"] = json!(args.include_purged);
    if args.skip_safety_backup {
        spec["data"]["skipSafetyBackup"] = json!(true);
    }

    if !args.yes && !args.dry_run && !is_interactive() {
        bail!(
            "cannot ask for confirmation without a terminal. Review the plan with --dry-run, then pass --yes"
        );
    }
    let interrupt = Interrupt::catch();
    let metadata = json!({ "generateName": "rollback-", "annotations": annotations });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    let created = create(session, manifest).await?;
    let name = created.name_any();
    let reviewed = tokio::select! {
        biased;
        () = interrupt.wait() => Err(Interrupted.into()),
        reviewed = review(session, &name, args) => reviewed,
    };
    if !matches!(reviewed, Ok(None)) {
        // An unconfirmed plan would keep backups from expiring for an hour.
        let preconditions = Some(Preconditions { uid: created.uid(), resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        if let Err(error) = session.all::<Restore>().delete(&name, &params).await {
            eprintln!("warning: cannot delete restore/{name}, which expires in an hour: {error}");
        }
    }
    drop(interrupt);
    if let Some(exit) = reviewed? {
        return Ok(exit);
    }
    say!("restore/{name} confirmed");
    conclude(session, &name, args.no_wait).await
}

/// Returns the `spec.source` for one backup of a Site.
pub async fn source(
    session: &Session,
    id: &str,
    backup: Option<&String>,
    at: Option<Time>,
) -> Result<Value> {
    let id = &kinds::id(session, TargetKind::Site, id).await?;
    Ok(match backup {
        None => json!({ "sites": { "ids": [id], "atTime": at } }),
        Some(name) => {
            let Some(backup) =
                with_operation(session.all::<Backup>().get_opt(name).await, "read the Backup")?
            else {
                bail!(
                    "Backup {} does not exist. To use an older backup from the store, pass its time with --at",
                    quoted(name, 80)
                );
            };
            let of = backup.status.and_then(|status| status.site?.id);
            if of.as_ref().is_some_and(|of| of != id) {
                bail!(
                    "Backup {name} is of the Site with ID {}, not {}",
                    of.unwrap_or_default(),
                    quoted(id, 60)
                );
            }
            json!({ "backupRefs": [{ "name": name }] })
        }
    })
}

async fn spec(session: &Session, args: &Args) -> Result<Value> {
    let source =
        source(session, args.id.as_deref().unwrap_or_default(), args.backup.as_ref(), args.at)
            .await?;
    let claims: Vec<Value> = args.claim.iter().map(|claim| json!({ "claim": claim })).collect();
    Ok(
        json!({ "source": source, "data": args.data.spec()?, "acceptDataLoss": args.accept_data_loss, "rollback": { "claims": claims } }),
    )
}

async fn undo_spec(session: &Session, name: &str) -> Result<Value> {
    let name = kinds::named::<Restore>(name).unwrap_or(name);
    let earlier: Restore = with_operation(session.all().get(name).await, "read the Restore")?;
    let Some(plan) = earlier.status.and_then(|status| status.rollback) else {
        bail!("Restore {name} is not a rollback. To list Restores, run `kubectl get restores`");
    };
    let kept = |it: &RollbackVolume| {
        Some(json!({ "claim": it.claim, "volume": it.kept_volume.as_ref()? }))
    };
    let claims: Vec<Value> = plan.volumes.iter().filter_map(kept).collect();
    if claims.is_empty() {
        bail!("Restore {name} has kept no volume, because its PVCs had none");
    }
    Ok(
        json!({ "source": { "sites": { "ids": [plan.site_id] } }, "rollback": { "claims": claims } }),
    )
}

/// Shows the plan and confirms it. Returns the result if the rollback does not start.
async fn review(session: &Session, name: &str, args: &Review) -> Result<Option<Exit>> {
    let plan_of = |live: &Restore| live.status.as_ref()?.rollback.clone();
    let live = session
        .wait_until(name, PLAN_TIMEOUT, |live: &Restore| {
            live.has_ended() || plan_of(live).is_some()
        })
        .await?;
    if live.has_ended() {
        return Ok(Some(report_result(session, &live).await?));
    }
    let Some(plan) = plan_of(&live) else {
        bail!("timed out waiting for the plan. Check `kubectl reprieve doctor`");
    };
    let notices = RestoreStatus { conditions: vec![], ..live.status.clone().unwrap_or_default() };
    show!("{}{}", describe(&plan, &session.reader), describe_result(&notices));
    if args.dry_run {
        print(&[live])?;
        return Ok(Some(Exit::Success));
    }
    let question = format!("Roll back Site {}?", plan.site);
    if !args.yes && !tokio::task::spawn_blocking(move || confirm(&question)).await?? {
        say!("Nothing was changed.");
        return Ok(Some(Exit::Unsuccessful));
    }
    let change = json!({ "spec": { "rollback": { "confirm": plan.digest } } });
    let generation =
        session.patch::<Restore>(name, &change, "confirm the rollback").await?.metadata.generation;
    let is_seen = |live: &Restore| {
        live.has_ended()
            || live.status.as_ref().is_some_and(|it| it.observed_generation >= generation)
    };
    let live = session.wait_until(name, PLAN_TIMEOUT, is_seen).await?;
    if plan_of(&live)
        .is_some_and(|now| now.stage == RollbackStage::Planned && now.digest != plan.digest)
    {
        say!(
            "The Site changed while you were reading the plan. Nothing was changed. Run the command again."
        );
        return Ok(Some(Exit::Unsuccessful));
    }
    Ok(None)
}

fn describe(plan: &RollbackStatus, reader: &Reader) -> String {
    let row = |it: &RollbackVolume| {
        let state = match it.consistency {
            Some(Consistency::Stopped) => " (workloads stopped)",
            Some(Consistency::Quiesced) => " (quiesced)",
            Some(Consistency::Snapshot) => " (crash-consistent)",
            Some(Consistency::Live) => " (read while in use)",
            None => "",
        };
        let time = it.data.as_ref().and_then(|data| data.time).or(it.snapshot_time);
        let taken = time.map(|time| format!(", {}", reader.time(time))).unwrap_or_default();
        let gets = match (&it.volume, it.data.as_ref().map(|data| data.source)) {
            (Some(volume), _) => format!("volume {volume}{taken}"),
            (None, Some(ClaimSource::Store)) => {
                format!("copy of backup {}{taken}{state}", plan.backup)
            }
            (None, Some(ClaimSource::Primary)) => {
                "an empty volume, filled by its primary".to_owned()
            }
            (None, Some(ClaimSource::Empty)) => "an empty volume".to_owned(),
            (None, _) => format!("snapshot of backup {}{taken}{state}", plan.backup),
        };
        vec![it.claim.clone(), gets, it.kept_volume.clone().unwrap_or_else(|| "none".to_owned())]
    };
    let table =
        reader.table(&["PVC", "GETS", "KEPT VOLUME"], plan.volumes.iter().map(row).collect());
    let note = |it: &RollbackVolume| Some(format!("{}: {}\n", it.claim, it.data.as_ref()?.message));
    let primaries = plan
        .primaries
        .iter()
        .map(|it| format!("{}: {} becomes the primary\n", it.database, it.instance));
    let state = plan
        .state_objects()
        .into_iter()
        .map(|it| format!("{it}: its recorded state is saved, and goes back with the volumes\n"));
    let notes: String =
        plan.volumes.iter().filter_map(note).chain(primaries).chain(state).collect();
    let stopped =
        if plan.workloads.is_empty() { "none".to_owned() } else { plan.workloads.join(", ") };
    let undo = match plan.volumes.iter().any(|it| it.kept_volume.is_some()) {
        true => "The current data stays on the kept volumes, so the rollback can be undone.\n",
        false => "",
    };
    format!(
        "{}Rollback of Site {} (ID {})\n\n{table}\n{notes}\nWorkloads that stop and start again: {stopped}\n{undo}",
        super::view::recovery_plan::impact(plan.interrupts.into(), 0),
        plan.site,
        quoted(&plan.site_id, 60)
    )
}
