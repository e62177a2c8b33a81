//! The `backup` command.

use std::time::Duration;

use anyhow::Result;
use kube::ResourceExt as _;
use serde_json::json;

use super::fleet::Fleet;
use super::output::{print, say, show};
use super::session::{Session, with_operation};
use super::view::reasons::reasons;
use super::{Exit, backup_files, backup_list, backup_release, kinds};
use crate::kinds::format::quoted;
use crate::kinds::format::size;
use crate::kinds::{
    Backup, ConditionType, Conditions as _, CopyContent, DataCopy, Reason, Site, names,
};

/// How long to wait for a backup or a drill to finish.
pub const COMPLETION_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BackupArgs {
    /// IDs or names of the Sites to back up.
    #[arg(value_name = "ID", required_unless_present = "fleet", conflicts_with = "fleet")]
    ids: Vec<String>,
    #[command(flatten)]
    fleet: Fleet,
    /// Do not wait for the backups to be verified.
    #[arg(long)]
    no_wait: bool,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum BackupCommand {
    /// List all backups of a Site in the backup store, or the Backup objects of all Sites.
    ///
    /// The cluster keeps only the last few Backup objects of a Site. With -o, the command lists those,
    /// unless you add --store.
    #[command(visible_aliases = ["list", "get"])]
    Ls(backup_list::Args),
    /// Show a Backup's problems, snapshots, stored data and unprotected volumes.
    Show {
        /// Name of the Backup.
        #[arg(value_parser = kinds::name::<Backup>)]
        name: String,
    },
    /// List a directory of a backup, or find a file in all backups of a Site.
    ///
    /// It looks into the copies in the backup store. The result is encrypted on its way to you, but a viewer can see
    /// your directory or pattern while the search runs.
    Files(backup_files::Args),
    /// Allow held backups to expire.
    ///
    /// A backup is held when a later backup lacks much of it.
    Release(backup_release::Args),
}

pub async fn backup(session: &Session, args: &BackupArgs) -> Result<Exit> {
    match &args.command {
        Some(BackupCommand::Ls(args)) => backup_list::list(session, args).await,
        Some(BackupCommand::Show { name }) => show(session, name).await,
        Some(BackupCommand::Files(args)) => backup_files::files(session, args).await,
        Some(BackupCommand::Release(args)) => backup_release::release(session, args).await,
        None => create_backups(session, chosen_sites(session, args).await?, !args.no_wait).await,
    }
}

/// Resolves every ID first, so that a wrong ID creates no Backups.
async fn chosen_sites(session: &Session, args: &BackupArgs) -> Result<Vec<Site>> {
    let mut sites = vec![];
    for id in &args.ids {
        sites.push(kinds::existing_site(session, id).await?);
    }

    if args.ids.is_empty() {
        for site in args.fleet.sites(session).await? {
            match site.status.iter().any(|status| status.deletion.is_some()) {
                true => say!("site/{} skipped, because it is being deleted", site.name_any()),
                false => sites.push(site),
            }
        }
    }
    Ok(sites)
}

async fn create_backups(session: &Session, sites: Vec<Site>, wait: bool) -> Result<Exit> {
    let mut all = vec![];
    for site in sites {
        let backup: Backup = serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "Backup",
            "metadata": { "generateName": format!("{}-", site.name_any()) },
            "spec": { "siteRef": { "name": site.name_any(), "uid": site.uid(), "id": site.spec.id } },
        }))?;
        let created = session.create(&backup, "create a Backup").await?;
        say!("backup/{} created", created.name_any());
        all.push(created);
    }
    let (mut exit, mut has_warned) = (Exit::Success, false);
    for live in all.iter_mut().filter(|_| wait) {
        let name = live.name_any();
        let has_ended = |backup: &Backup| {
            if let Some(why) = store_problem(backup).filter(|_| !has_warned) {
                has_warned = true;
                say!("backup/{name} is waiting: {why}");
            }
            backup.has_ended()
        };
        *live = session.wait_until(&name, COMPLETION_TIMEOUT, has_ended).await?;
        if !live.is_verified() {
            exit = Exit::Unsuccessful;
        }
        let status = live.status.clone().unwrap_or_default();
        let shown = [ConditionType::Stalled, ConditionType::Verified, ConditionType::Succeeded];
        let latest = shown.into_iter().find_map(|type_| status.conditions.get(type_));
        say!(
            "backup/{name}: {}",
            latest.map_or("not processed by the operator yet", |condition| &condition.message)
        );
        if let Some(loss) = status.conditions.get(ConditionType::LossDetected) {
            say!("Warning: {}", loss.message);
        }
    }
    print(&all)?;
    Ok(exit)
}

/// Returns why the store holds up a Backup.
fn store_problem(backup: &Backup) -> Option<&str> {
    let condition = backup.status.as_ref()?.conditions.get(ConditionType::Reconciling)?;
    (condition.reason == Reason::StoreUnavailable.as_str()).then_some(&condition.message)
}

async fn show(session: &Session, name: &str) -> Result<Exit> {
    let backup: Backup = with_operation(session.all().get(name).await, "read the Backup")?;
    let exit = if backup.is_verified() { Exit::Success } else { Exit::Unsuccessful };
    if print(std::slice::from_ref(&backup))? {
        return Ok(exit);
    }
    if let Some(status) = backup.status.as_ref().filter(|_| backup.is_verified()) {
        let time = status.completion_time.map(|time| session.reader.time(time)).unwrap_or_default();
        say!(
            "Verified at {time}: {} objects of Site {}.",
            status.objects.unwrap_or(0),
            backup.spec.site_ref.name
        );
    }
    show!("{}", reasons("Backup", name, &serde_json::to_value(&backup)?, false, &session.reader));
    let snapshots = backup.status.iter().flat_map(|status| &status.snapshots);
    let rows: Vec<Vec<String>> = snapshots
        .map(|it| {
            let consistency = it.consistency.map(|it| format!("{it:?}")).unwrap_or_default();
            vec![
                it.claim.clone(),
                format!("{:?}", it.state),
                consistency,
                quoted(it.handle.as_deref().unwrap_or("-"), 200),
            ]
        })
        .collect();
    if !rows.is_empty() {
        show!("{}", session.reader.table(&["PVC", "SNAPSHOT", "CONSISTENCY", "HANDLE"], rows));
    }
    let copies = backup.status.iter().flat_map(|status| &status.data).flat_map(|data| &data.copies);
    let row = |copy: &DataCopy| {
        let content =
            |show: fn(&CopyContent) -> String| copy.content.as_ref().map(show).unwrap_or_default();
        vec![
            copy.describe(),
            format!("{:?}", copy.state),
            copy.consistency.map(|it| format!("{it:?}")).unwrap_or_default(),
            content(|it| size(it.bytes)),
            content(|it| it.files.to_string()),
            content(|it| size(it.uploaded_bytes)),
        ]
    };
    let rows: Vec<_> = copies.map(row).collect();
    if !rows.is_empty() {
        let head = ["DATA", "COPY", "CONSISTENCY", "SIZE", "FILES", "UPLOADED"];
        show!("{}", session.reader.table(&head, rows));
    }
    if backup.status.as_ref().is_some_and(|status| !status.volumes.is_empty()) {
        let storage = super::storage::read(session).await;
        show!("{}", super::view::volumes::describe(&storage, &backup, &session.reader));
    }
    Ok(exit)
}
