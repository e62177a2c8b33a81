//! The `restore` command: creates a Restore and shows its progress.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::dry_run::Consent;
use super::ids::{Selection, Table};
use super::outcome::conclude;
use super::output::{is_for_programs, say};
use super::restore_object::{create, selectors};
use super::session::Session;
use super::{Exit, dry_run, kinds};
use crate::cli::terminal::is_interactive;
use crate::cli::times;
use crate::kinds::{Backup, DeletionRequest, OnConflict, Site, SiteState, TargetKind, Time, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Source {
    /// Sites by ID, each from its newest backup.
    #[value(alias = "sites")]
    Site,
    /// Apps by ID.
    #[value(alias = "apps")]
    App,
    /// Everything that a DeletionRequest purged.
    #[value(alias = "dreq", alias = "deletionrequest")]
    Request,
    /// The Sites in the named Backups.
    #[value(alias = "backups", alias = "bkp")]
    Backup,
    /// Every Site in the backup store, to recover from the loss of a cluster.
    All,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// What to restore.
    #[arg(value_enum, value_name = "SOURCE", ignore_case = true)]
    source: Source,
    /// IDs of Sites or Apps, names of Backups, or the name of a DeletionRequest.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// File with one ID per line, or a table (CSV, TSV, .xlsx). Use - for standard input.
    #[arg(short, long, value_name = "FILE", conflicts_with = "names")]
    file: Option<PathBuf>,
    #[command(flatten)]
    table: Table,
    /// Label selector for the Sites or Apps that exist now.
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with_all = ["names", "file"])]
    selector: Option<String>,
    /// Use the newest backup taken at or before this time: `2026-11-20T06:00:00Z`, `2026-11-20 07:00` or
    /// `2026-11-20` in your local time zone, or `24h` ago.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// Restore only this object into an existing Site, from the newest backup that has it. Use
    /// KIND/NAME, such as secret/payment, KIND/NAMESPACE/NAME or KIND. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
    /// Leave this object out. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    exclude: Vec<String>,
    /// With `skip`, an existing object that differs from the backup is only reported.
    #[arg(long, value_name = "ACTION", value_parser = ["fail", "skip"], default_value = "fail")]
    on_conflict: String,
    /// Overwrite the objects that --object names with their versions in the backup. The Site is backed up
    /// first.
    #[arg(long, requires = "object")]
    revert: bool,
    /// If a lost tenant was deployed again first, give its PVCs the data of the backup, and its Secrets
    /// their values. The replaced volumes and values are kept. `restore all` asks for this instead. With
    /// --at, also replace a lost Site that has just come back from a later backup.
    #[arg(long, conflicts_with = "object")]
    replace: bool,
    /// Move the Site here from the cluster whose store is the chart value `store.sourceUrl`. It waits until
    /// `request site ID --move` has stopped the Site there.
    #[arg(long = "move", conflicts_with_all = ["at", "object", "replace", "attach_disks", "selector"])]
    moves: bool,
    /// Show what would be created, skipped or refused, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not show a preview and ask before writing into a Site that is in service. Without a terminal, the
    /// command never asks. With `restore all`, it implies --replace.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Also use backups from before a purge, a release or an empty start. They may be another tenant's.
    #[arg(long)]
    include_purged: bool,
    /// Restore even if the data of a PVC is lost. A damaged copy gives its intact files, and a PVC without
    /// a source that --from allows is created empty.
    #[arg(long)]
    accept_data_loss: bool,
    /// Let a third-party controller have a volume that is newer than the backup without saving it first. The
    /// controller may overwrite the newer data.
    #[arg(long)]
    skip_safety_backup: bool,
    /// In a new cluster, attach the disks of the lost one, which have the newest files. No Pod of that cluster
    /// may run any more.
    #[arg(long)]
    attach_disks: bool,
    /// Whether to run the `afterRestore` hooks. By default they run unless --object is given.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    run_hooks: Option<bool>,
    /// Run the `afterRestore` hooks that load a dump. They can overwrite an external database.
    #[arg(long)]
    load_dumps: bool,
    #[command(flatten)]
    data: DataArgs,
    /// Name of the Restore. Default: a generated name that starts with `restore-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not wait for the restore to finish.
    #[arg(long)]
    no_wait: bool,
}

/// The flags for `spec.data` of a Restore.
#[derive(Debug, clap::Args)]
pub struct DataArgs {
    /// Take the data of PVCs only from this source. By default, the best one is used.
    #[arg(long, value_enum, value_name = "SOURCE")]
    from: Option<DataFrom>,
    /// Use the StorageClass NEW wherever the backup has OLD. Can be repeated.
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    storage_class: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum, serde::Serialize)]
enum DataFrom {
    /// The existing volumes, as they are. No other cluster may be using them.
    Volume,
    /// The CSI snapshots of the backup.
    Snapshot,
    /// The copies in the backup store. Use this if the storage system is lost.
    Store,
}

impl DataArgs {
    pub fn spec(&self) -> Result<Option<serde_json::Value>> {
        let classes: BTreeMap<&String, &String> =
            self.storage_class.iter().map(|(old, new)| (old, new)).collect();
        if classes.len() < self.storage_class.len() {
            bail!("--storage-class names the same old class twice");
        }
        let is_set = self.from.is_some() || !classes.is_empty();
        Ok(is_set.then(|| json!({ "from": self.from, "storageClasses": classes })))
    }
}

fn class_pair(text: &str) -> Result<(String, String)> {
    match text.split_once('=') {
        Some((old, new)) if !new.trim().is_empty() => {
            Ok((old.trim().to_owned(), new.trim().to_owned()))
        }
        _ => bail!("expected OLD=NEW, such as gp2=standard"),
    }
}

pub async fn restore(session: &Session, args: &Args) -> Result<Exit> {
    let names = args.resolved(session).await?;
    let refs = || names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
    let ids = json!({ "ids": names, "atTime": args.at });
    let source = match (args.source, &names[..]) {
        (Source::All, []) => json!({ "store": "All", "atTime": args.at }),
        (Source::All, _) => {
            bail!("`restore all` restores every Site in the backup store and takes no names")
        }
        (_, []) => bail!("specify at least one ID or name to restore"),
        (Source::Site, _) => json!({ "sites": ids }),
        (Source::App, _) => json!({ "apps": ids }),
        (Source::Backup, _) => json!({ "backupRefs": refs() }),
        (Source::Request, [name]) => json!({ "deletionRequestRef": { "name": name } }),
        (Source::Request, _) => bail!("`restore request` takes exactly one DeletionRequest"),
    };
    if args.at.is_some() && !matches!(args.source, Source::Site | Source::App | Source::All) {
        bail!("--at can be used only with `restore site`, `restore app` and `restore all`");
    }
    let mut restore = json!({
        "apiVersion": names::API_VERSION, "kind": "Restore",
        "metadata": { "name": args.name, "generateName": "restore-" },
        "spec": {
        "source": source,
        "move": args.moves,
        "includePurged": args.include_purged,
        "acceptDataLoss": args.accept_data_loss,
        "runHooks": args.run_hooks,
        "data": args.data.spec()?,
    },
    });
    if args.attach_disks {
        restore["spec"]["data"]["attachDisks"] = json!(true);
    }
    if args.load_dumps {
        restore["spec"]["data"]["loadDumps"] = json!(true);
    }
    if args.skip_safety_backup {
        restore["spec"]["data"]["skipSafetyBackup"] = json!(true);
    }
    if !args.object.is_empty() {
        restore["spec"]["include"] = json!(selectors(&args.object)?);
        restore["spec"]["revert"] = json!(args.revert);
    }
    if !args.exclude.is_empty() {
        restore["spec"]["exclude"] = json!(selectors(&args.exclude)?);
    }
    if args.on_conflict == "skip" {
        restore["spec"]["onConflict"] = json!(OnConflict::Skip);
    }
    let asks = !args.yes && is_interactive() && !is_for_programs();
    let is_fleet = args.source == Source::All;
    restore["spec"]["replace"] =
        json!(args.replace || is_fleet && (args.yes || args.dry_run || asks));
    if is_fleet && asks && !args.dry_run {
        match dry_run::review_fleet(session, restore["spec"].clone()).await? {
            Consent::Given => {}
            Consent::NotNeeded => restore["spec"]["replace"] = json!(args.replace),
            Consent::Refused => return Ok(Exit::Unsuccessful),
        }
    } else if args.dry_run
        || asks && (args.replace || is_in_service(session, args.source, &names).await?)
    {
        let plan = dry_run::plan(session, restore["spec"].clone(), args.dry_run).await?;
        restore["spec"]["confirmPlan"] = dry_run::digest(&plan);
        let exit = dry_run::conclude(&plan, args.dry_run).await?;
        if args.dry_run || exit == Exit::Unsuccessful {
            return Ok(exit);
        }
    }
    start(session, restore, args.no_wait).await
}

/// Creates a Restore, and shows its progress unless `no_wait` is set.
pub async fn start(session: &Session, restore: serde_json::Value, no_wait: bool) -> Result<Exit> {
    let created = create(session, restore).await?;
    let name = created.name_any();
    say!("restore/{name} created");
    conclude(session, &name, no_wait).await
}

impl Args {
    /// Returns the IDs or the object names that the source needs.
    async fn resolved(&self, session: &Session) -> Result<Vec<String>> {
        let (file, selector) = (self.file.clone(), self.selector.clone());
        let selection = Selection { ids: self.names.clone(), file, selector };
        let is_listed = selection.file.is_none() && selection.selector.is_none();
        match self.source {
            _ if is_listed && self.names.is_empty() => Ok(vec![]),
            Source::Site => selection.ids(session, TargetKind::Site, &self.table).await,
            Source::App => selection.ids(session, TargetKind::App, &self.table).await,
            _ if !is_listed => bail!(
                "--file and --selector can be used only with `restore site` and `restore app`"
            ),
            Source::Backup => self.names.iter().map(|it| kinds::name::<Backup>(it)).collect(),
            _ => self.names.iter().map(|it| kinds::name::<DeletionRequest>(it)).collect(),
        }
    }
}

/// Whether the restore would write into a Site that is in service.
async fn is_in_service(session: &Session, source: Source, names: &[String]) -> Result<bool> {
    let of_backups: Vec<String> = match source {
        Source::App => return Ok(true),
        Source::Request | Source::All => return Ok(false),
        Source::Site => vec![],
        Source::Backup => {
            let named = session.list(|it: &Backup| names.contains(&it.name_any())).await?;
            named.into_iter().map(|it| it.spec.site_ref.name).collect()
        }
    };
    let is_target = |site: &Site| {
        let state = site.status.as_ref().and_then(|status| status.state);
        matches!(state, Some(SiteState::Active | SiteState::Degraded))
            && (names.contains(&site.spec.id) || of_backups.contains(&site.name_any()))
    };
    Ok(!session.list(is_target).await?.is_empty())
}
