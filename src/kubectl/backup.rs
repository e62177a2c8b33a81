//! The `backup` command.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::Exit;
use super::output::{self, Format, print};
use super::session::{Session, with_advice, with_operation};
use super::view::reasons::reasons;
use crate::api::format::quoted;
use crate::api::format::size;
use crate::api::{
    Backup, ConditionType, Conditions as _, CopyContent, DataCopy, Site, TargetKind, names,
};
use crate::cluster::{EntityRef, find_by_id, list_where};

/// How long to wait for a backup or a drill to finish.
pub const COMPLETION_TIMEOUT: Duration = Duration::from_secs(3600);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BackupArgs {
    /// IDs of the Sites to back up.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    /// Do not wait for the backups to be verified.
    #[arg(long)]
    no_wait: bool,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum BackupCommand {
    /// List Backup objects.
    ///
    /// Older archives that exist only in the backup store are not listed, but they can still be
    /// restored.
    Ls {
        /// List only the Backups of the Site with this ID.
        #[arg(value_name = "ID")]
        id: Option<String>,
        #[command(flatten)]
        output: output::Args,
    },
    /// Show a Backup's problems, snapshots, stored data and unprotected volumes.
    Show {
        /// Name of the Backup.
        name: String,
    },
    /// Allow a held backup to expire.
    ///
    /// A backup is held when a later backup lacks much of it.
    Release {
        /// Name of the held backup, as shown in the Site's LossDetected condition.
        name: String,
    },
}

pub async fn backup(session: &Session, args: &BackupArgs) -> Result<Exit> {
    match &args.command {
        Some(BackupCommand::Ls { id, output }) => list(session, id.as_deref(), output.format).await,
        Some(BackupCommand::Show { name }) => show(session, name).await,
        Some(BackupCommand::Release { name }) => release(session, name).await,
        None => create_backups(session, &args.ids, !args.no_wait).await,
    }
}

async fn create_backups(session: &Session, ids: &[String], wait: bool) -> Result<Exit> {
    // Resolve every ID first, so that a wrong ID creates no Backups.
    let mut sites: Vec<(&String, EntityRef)> = vec![];
    for id in ids {
        let holders = with_advice(find_by_id(&session.client, id).await)?;
        let site = holders.into_iter().find(|holder| holder.kind == TargetKind::Site);
        sites.push((
            id,
            site.ok_or_else(|| {
                anyhow!(
                    "no Site has the ID {}. To look up IDs, run `kubectl get sites`",
                    quoted(id, 60)
                )
            })?,
        ));
    }
    let mut created_names = vec![];
    for (id, site) in sites {
        let backup: Backup = serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "Backup",
            "metadata": { "generateName": format!("{}-", site.name) },
            "spec": { "siteRef": { "name": site.name, "uid": site.uid, "id": id } },
        }))?;
        let created = session.create(&backup, "create a Backup").await?;
        println!("backup/{} created", created.name_any());
        created_names.push(created.name_any());
    }
    let mut exit = Exit::Success;
    for name in created_names.iter().filter(|_| wait) {
        let live: Backup = session.wait_until(name, COMPLETION_TIMEOUT, Backup::has_ended).await?;
        if !live.is_verified() {
            exit = Exit::Unsuccessful;
        }
        let status = live.status.unwrap_or_default();
        let shown = [ConditionType::Stalled, ConditionType::Verified, ConditionType::Succeeded];
        let latest = shown.into_iter().find_map(|type_| status.conditions.get(type_));
        println!(
            "backup/{name}: {}",
            latest.map_or("not processed by the operator yet", |condition| &condition.message)
        );
        if let Some(loss) = status.conditions.get(ConditionType::LossDetected) {
            println!("Warning: {}", loss.message);
        }
    }
    Ok(exit)
}

fn has_held_backup(site: &Site, backup: &str) -> bool {
    site.status.iter().flat_map(|status| &status.held_backups).any(|held| held.name == backup)
}

async fn release(session: &Session, name: &str) -> Result<Exit> {
    let sites = with_advice(
        list_where(&session.all(), "list the Sites", |site| has_held_backup(site, name)).await,
    )?;
    let [site] = &sites[..] else {
        bail!(
            "expected exactly one Site with a held backup named {}, but found {}. To list held \
             backups, run `kubectl reprieve backup ls`",
            quoted(name, 80),
            sites.len()
        );
    };
    // The held Backup object does not exist in a rebuilt cluster. Any Backup of the Site can carry
    // the annotation.
    let is_of_site = |backup: &Backup| {
        let site_ref = backup.status.as_ref().and_then(|status| status.site.as_ref());
        backup.has_ended()
            && site_ref.is_some_and(|site_ref| site_ref.id.as_ref() == Some(&site.spec.id))
    };
    let backups = with_advice(list_where(&session.all(), "list the Backups", is_of_site).await)?;
    let Some(backup) =
        backups.iter().max_by_key(|it| (it.name_any() == name, it.creation_timestamp()))
    else {
        bail!(
            "Site {} has no Backup to record the release on. Create one with `kubectl reprieve \
             backup ID`",
            site.name_any()
        );
    };
    let change = json!({ "metadata": { "annotations": { names::ANNOTATION_RELEASE: name } } });
    session.patch::<Backup>(&backup.name_any(), &change, "release the backup").await?;
    let live: Site = session
        .wait_until(&site.name_any(), RELEASE_TIMEOUT, |site| !has_held_backup(site, name))
        .await?;
    if has_held_backup(&live, name) {
        println!(
            "The release of {name} is recorded, but the operator has not processed it yet. Check \
             `kubectl reprieve doctor`."
        );
        return Ok(Exit::Unsuccessful);
    }
    println!("backup/{name} released. It will expire normally.");
    Ok(Exit::Success)
}

async fn list(session: &Session, id: Option<&str>, format: Option<Format>) -> Result<Exit> {
    let matches_id = |backup: &Backup| {
        let site = backup.status.as_ref().and_then(|status| status.site.as_ref());
        let site = site.unwrap_or(&backup.spec.site_ref);
        id.is_none_or(|id| site.id.as_deref() == Some(id))
    };
    let mut all = with_advice(list_where(&session.all(), "list the Backups", matches_id).await)?;
    let done = |backup: &Backup| backup.status.as_ref().and_then(|status| status.completion_time);
    all.sort_by_key(|backup| (backup.spec.site_ref.name.clone(), std::cmp::Reverse(done(backup))));
    if print(&all, format)? {
        return Ok(Exit::Success);
    }
    if all.is_empty() {
        match id {
            Some(id) => println!(
                "This cluster has no Backup objects for the ID {}. Check the ID with `kubectl get \
                 sites`. The store may still have archives, which `kubectl reprieve restore` finds.",
                quoted(id, 60)
            ),
            None => println!("No Backups found."),
        }
        return Ok(Exit::Success);
    }
    let wide = format == Some(Format::Wide);
    let has_holds = |site: &Site| {
        id.is_none_or(|id| site.spec.id == id)
            && site.status.as_ref().is_some_and(|it| !it.held_backups.is_empty())
    };
    let holding = with_advice(list_where(&session.all(), "list the Sites", has_holds).await)?;
    let row = |backup: &Backup| {
        let status = backup.status.clone().unwrap_or_default();
        let verified = match (backup.is_verified(), status.completion_time) {
            (true, Some(time)) => session.reader.ago(time),
            _ => "no".to_owned(),
        };
        let kept = backup.spec.keep_until_time.map(|time| session.reader.time(time));
        let mut row = vec![
            backup.name_any(),
            backup.spec.site_ref.name.clone(),
            verified,
            status.drilled_time.map_or_else(|| "no".to_owned(), |time| session.reader.ago(time)),
            status.objects.map(|objects| objects.to_string()).unwrap_or_default(),
            kept.unwrap_or_default(),
        ];
        if wide {
            let yes = |is: bool| if is { "yes" } else { "no" }.to_owned();
            row.push(yes(status.conditions.is_true(ConditionType::Encrypted)));
            row.push(yes(status.signed_by.is_some()));
            row.push(status.digest.unwrap_or_default());
        }
        row
    };
    let mut head = vec!["NAME", "SITE", "VERIFIED", "DRILLED", "OBJECTS", "KEPT UNTIL"];
    if wide {
        head.extend(["ENCRYPTED", "SIGNED", "DIGEST"]);
    }
    print!("{}", session.reader.table(&head, all.iter().map(row).collect()));
    for site in &holding {
        for held in site.status.iter().flat_map(|status| &status.held_backups) {
            println!("Held: {}", held.describe(&site.spec.id));
        }
    }
    Ok(Exit::Success)
}

async fn show(session: &Session, name: &str) -> Result<Exit> {
    let backup: Backup = with_operation(session.all().get(name).await, "read the Backup")?;
    print!("{}", reasons("Backup", name, &serde_json::to_value(&backup)?, &session.reader));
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
        print!("{}", session.reader.table(&["PVC", "SNAPSHOT", "CONSISTENCY", "HANDLE"], rows));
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
        print!("{}", session.reader.table(&head, rows));
    }
    let volumes = backup.status.iter().flat_map(|status| &status.volumes);
    for volume in volumes.filter(|volume| volume.is_unprotected()) {
        println!(
            "The volume of PVC {} is not protected. Its data is lost if the PVC is deleted.",
            volume.claim
        );
    }
    Ok(if backup.is_verified() { Exit::Success } else { Exit::Unsuccessful })
}
