//! The `rollback` command: creates a Restore with `spec.rollback`, shows its plan and confirms it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};
use serde_json::{Value, json};

use super::ids::{Selection, Table};
use super::outcome::{conclude, describe_result, report_result};
use super::output::{is_for_programs, print, say, show};
use super::restore::DataArgs;
use super::restore_object::create;
use super::session::{Session, with_operation};
use super::view::reader::Reader;
use super::{Exit, Interrupted, dry_run, kinds, restore};
use crate::cli::terminal::{Interrupt, confirm, is_interactive, prompt};
use crate::cli::times;
use crate::kinds::format::{counted, quoted};
use crate::kinds::{
    Backup, ClaimSource, Consistency, Restore, RestoreStatus, RollbackStage, RollbackStatus,
    RollbackVolume, TargetKind, Time, names,
};

const PLAN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// IDs of the Sites.
    #[arg(value_name = "ID", required_unless_present_any = ["undo", "file", "selector"])]
    ids: Vec<String>,
    /// File with one ID per line, or a table (CSV, TSV, .xlsx). Use - for standard input.
    #[arg(short, long, value_name = "FILE", conflicts_with = "ids")]
    file: Option<PathBuf>,
    #[command(flatten)]
    table: Table,
    /// Label selector for the Sites.
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with_all = ["ids", "file"])]
    selector: Option<String>,
    /// Use the newest backup taken at or before this time: `2026-11-20T06:00:00Z`, or `2026-11-20
    /// 07:00` in your local time zone. Several Sites need it. Default: the newest backup.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// Use this Backup.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["at", "file", "selector", "confirm"], value_parser = kinds::name::<Backup>)]
    backup: Option<String>,
    /// Roll back only this PVC. Without a namespace, it applies to every Site, and `*` matches any characters.
    /// Can be repeated. Default: every PVC that has a snapshot or a copy.
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_parser = pattern)]
    claim: Vec<String>,
    #[command(flatten)]
    data: DataArgs,
    /// If a copy in the backup store is damaged, use its intact files. A named PVC whose disk is lost, and
    /// that has no other source, gets an empty volume.
    #[arg(long)]
    accept_data_loss: bool,
    /// Bind the volumes that this earlier rollback has kept, in all its Sites or in those that you name.
    #[arg(long, value_name = "RESTORE", conflicts_with_all = ["at", "backup", "claim", "from", "storage_class"])]
    undo: Option<String>,
    /// Do not ask, and carry out only the plan with this digest from --dry-run. Several Sites need it instead of --yes.
    #[arg(long, value_name = "DIGEST", conflicts_with = "dry_run")]
    confirm: Option<String>,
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

fn pattern(text: &str) -> Result<String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        ref parts @ ([_] | [_, _]) if !parts.contains(&"") => Ok(text.to_owned()),
        _ => {
            bail!("expected NAME or NAMESPACE/NAME, such as data-db-0, 'data-*' or acme/data-db-0")
        }
    }
}

pub async fn rollback(session: &Session, args: &Args) -> Result<Exit> {
    let (file, selector) = (args.file.clone(), args.selector.clone());
    let is_listed = file.is_none() && selector.is_none();
    let selection = Selection { ids: args.ids.clone(), file, selector };
    let ids = match is_listed && args.ids.is_empty() {
        true => vec![],
        false => selection.ids(session, TargetKind::Site, &args.table).await?,
    };

    // A script must work in the same way however many Sites its file or its selector has.
    let is_single = is_listed && args.confirm.is_none();
    match &args.undo {
        Some(name) => {
            let name = kinds::named::<Restore>(name).unwrap_or(name);
            let earlier: Restore =
                with_operation(session.all().get(name).await, "read the Restore")?;
            match is_single && ids.is_empty() && !earlier.leads_rollbacks() {
                true => run(session, undo_spec(&earlier)?, json!({}), &args.review).await,
                false => run_for_several(session, way_back_spec(&earlier, ids)?, args).await,
            }
        }
        None if is_single && ids.len() == 1 => {
            run(session, spec(session, args, &ids).await?, json!({}), &args.review).await
        }
        None => run_for_several(session, spec(session, args, &ids).await?, args).await,
    }
}

impl Review {
    fn add_to(&self, spec: &mut Value) {
        spec["includePurged"] = json!(self.include_purged);
        if self.skip_safety_backup {
            spec["data"]["skipSafetyBackup"] = json!(true);
        }
    }
}

/// Shows one plan for all Sites, asks for their number, and follows the Restore.
async fn run_for_several(session: &Session, mut spec: Value, args: &Args) -> Result<Exit> {
    let Review { dry_run: is_dry_run, yes, no_wait, .. } = args.review;
    args.review.add_to(&mut spec);

    spec["confirmPlan"] = json!(args.confirm);
    if args.confirm.is_none() {
        let plan = dry_run::plan(session, spec.clone(), true).await?;
        let count = dry_run::consent_count(&plan);
        let Some(digest) = plan.report.and_then(|it| it.digest) else {
            say!("Nothing was changed.");
            return Ok(Exit::Unsuccessful);
        };
        if is_dry_run {
            say!(
                "Nothing was changed. To carry out this plan, replace --dry-run with --confirm {digest}"
            );
            return Ok(Exit::Success);
        }

        let is_one = spec["source"]["sites"]["ids"][1].is_null();
        if count > 0 && !(yes && is_one) {
            if yes || !is_interactive() || is_for_programs() {
                bail!(
                    "a rollback of several Sites needs the digest of its plan. To carry it out, add --confirm {digest}"
                );
            }
            say!("{} would give up all that was written since.", counted(count, "tenant"));
            let question = "To roll them back, type their number:";
            if tokio::task::spawn_blocking(|| prompt(question)).await?? != count.to_string() {
                say!("Nothing was changed.");
                return Ok(Exit::Unsuccessful);
            }
        }
        spec["confirmPlan"] = json!(digest);
    }

    let metadata = json!({ "generateName": "rollback-" });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    restore::start(session, manifest, no_wait).await
}

/// Creates the Restore with this spec, confirms its plan and follows it.
pub async fn run(
    session: &Session,
    mut spec: Value,
    annotations: Value,
    args: &Review,
) -> Result<Exit> {
    args.add_to(&mut spec);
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

async fn spec(session: &Session, args: &Args, ids: &[String]) -> Result<Value> {
    let source = match (ids, args.at) {
        ([id], at) => source(session, id, args.backup.as_ref(), at).await?,
        (_, Some(at)) => json!({ "sites": { "ids": ids, "atTime": at } }),
        _ => bail!(
            "a rollback of {} needs --at with a time before the damage, because their newest backups may have it",
            counted(ids.len(), "Site")
        ),
    };
    let claims: Vec<Value> = args.claim.iter().map(|claim| json!({ "claim": claim })).collect();
    Ok(
        json!({ "source": source, "data": args.data.spec()?, "acceptDataLoss": args.accept_data_loss, "rollback": { "claims": claims } }),
    )
}

fn not_a_rollback(earlier: &Restore) -> anyhow::Error {
    anyhow!(
        "Restore {} is not a rollback. To list Restores, run `kubectl get restores`",
        earlier.name_any()
    )
}

/// It needs no backup store.
fn undo_spec(earlier: &Restore) -> Result<Value> {
    let plan = earlier.status.as_ref().and_then(|status| status.rollback.as_ref());
    let plan = plan.ok_or_else(|| not_a_rollback(earlier))?;
    let claims = plan.kept_claims();
    if claims.is_empty() {
        bail!("Restore {} has kept no volume, because its PVCs had none", earlier.name_any());
    }
    Ok(
        json!({ "source": { "sites": { "ids": [plan.site_id] } }, "rollback": { "claims": claims } }),
    )
}

/// Without `ids`, it covers all Sites of the earlier rollback.
fn way_back_spec(earlier: &Restore, mut ids: Vec<String>) -> Result<Value> {
    if ids.is_empty() {
        let single =
            earlier.status.iter().flat_map(|it| &it.rollback).map(|it| vec![it.site_id.clone()]);
        let named = earlier.spec.source.sites.iter().map(|it| it.ids.clone());
        ids = named.chain(single).next().unwrap_or_default();
    }
    if earlier.spec.rollback.is_none() || ids.is_empty() {
        return Err(not_a_rollback(earlier));
    }
    Ok(json!({ "source": { "sites": { "ids": ids } }, "rollback": { "undo": earlier.name_any() } }))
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
