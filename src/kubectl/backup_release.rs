//! The `backup release` command.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::fleet::Fleet;
use super::output::{print, say};
use super::session::Session;
use super::{Exit, kinds};
use crate::kinds::format::{counted, quoted};
use crate::kinds::{Backup, HeldBackup, Site, names};

/// How long to wait for the operator to process another release.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the held backup, as shown in the Site's LossDetected condition.
    #[arg(value_parser = kinds::name::<Backup>, required_unless_present = "fleet", conflicts_with = "fleet")]
    name: Option<String>,
    #[command(flatten)]
    fleet: Fleet,
    /// Release the held backups of the selected Sites, instead of only listing them.
    #[arg(short, long)]
    yes: bool,
}

fn held(site: &Site) -> &[HeldBackup] {
    site.status.as_ref().map_or(&[], |status| &status.held_backups)
}

impl Args {
    fn backups_of<'a>(&self, site: &'a Site) -> Vec<&'a str> {
        let names = held(site).iter().map(|it| it.name.as_str());
        names.filter(|name| self.name.as_ref().is_none_or(|wanted| wanted == name)).collect()
    }
}

pub async fn release(session: &Session, args: &Args) -> Result<Exit> {
    let mut sites = args.fleet.sites(session).await?;
    sites.retain(|site| !args.backups_of(site).is_empty());
    confirm(args, &sites)?;

    // Find every Backup first, so that a missing one releases nothing.
    let backups: Vec<Backup> = session.list(Backup::has_ended).await?;
    let carriers: Result<Vec<_>> = sites.iter().map(|site| carrier(args, site, &backups)).collect();
    for (site, carrier) in sites.iter().zip(carriers?) {
        let annotations = json!({ names::ANNOTATION_RELEASE: args.backups_of(site).join(",") });
        let change = json!({ "metadata": { "annotations": annotations } });
        session.patch::<Backup>(&carrier, &change, "release the backup").await?;
    }

    wait(session, args, &sites).await
}

/// An accident can hide among intended removals, so a release for many Sites first shows each loss.
fn confirm(args: &Args, sites: &[Site]) -> Result<()> {
    match &args.name {
        Some(name) if sites.len() != 1 => bail!(
            "expected exactly one Site with a held backup named {}, but found {}. To list held \
             backups, run `kubectl reprieve backup ls`",
            quoted(name, 80),
            sites.len()
        ),
        None if sites.is_empty() => say!("No selected Site has a held backup."),
        None if !args.yes => {
            for backup in sites.iter().flat_map(held) {
                say!("backup/{} is held, because {}", backup.name, backup.message);
            }
            bail!(
                "nothing was released. If these losses in {} are intended, add --yes",
                counted(sites.len(), "Site")
            );
        }
        _ => {}
    }
    Ok(())
}

/// Returns the name of the Backup to annotate. Any of the Site will do, because the held one does
/// not exist in a rebuilt cluster.
fn carrier(args: &Args, site: &Site, backups: &[Backup]) -> Result<String> {
    let of_site = backups.iter().filter(|backup| {
        let site_ref = backup.status.as_ref().and_then(|status| status.site.as_ref());
        site_ref.is_some_and(|site_ref| site_ref.id.as_ref() == Some(&site.spec.id))
    });
    match of_site.max_by_key(|it| (it.metadata.name == args.name, it.creation_timestamp())) {
        Some(backup) => Ok(backup.name_any()),
        None => bail!(
            "Site {} has no Backup to record the release on. Create one with `kubectl reprieve \
             backup ID`",
            site.name_any()
        ),
    }
}

async fn wait(session: &Session, args: &Args, sites: &[Site]) -> Result<Exit> {
    let mut exit = Exit::Success;
    let mut progress = Instant::now();
    let mut all = vec![];
    for site in sites {
        let names = args.backups_of(site);
        let is_done = |live: &Site| held(live).iter().all(|it| !names.contains(&&*it.name));
        let timeout = TIMEOUT.saturating_sub(progress.elapsed());
        let live: Site = session.wait_until(&site.name_any(), timeout, is_done).await?;

        if is_done(&live) {
            progress = Instant::now();
            for name in &names {
                say!("backup/{name} released. It will expire normally.");
            }
            if !args.backups_of(&live).is_empty() {
                say!("Site {} has more held backups. Run the command again.", site.name_any());
                exit = Exit::Unsuccessful;
            }
        } else {
            say!(
                "The release of {} is recorded, but the operator has not processed it yet. Check \
                 `kubectl reprieve doctor`.",
                names.join(", ")
            );
            exit = Exit::Unsuccessful;
        }
        all.push(live);
    }

    print(&all)?;
    Ok(exit)
}
