//! The `bin` commands, for the volumes that have outlived their PVCs.

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt as _;
use serde_json::json;

use super::output::{print_value, say, show};
use super::session::{Session, with_operation};
use super::view::bin::{Kept, is_named, only, table};
use super::{Exit, kinds, rollback};
use crate::cluster::Pages;
use crate::kinds::format::quoted;
use crate::kinds::{Site, names};

const PAGE: u32 = 500;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the volumes, why each is kept, and until when.
    #[command(alias = "list")]
    Ls {
        /// ID or name of a Site. Default: all Sites.
        #[arg(value_name = "SITE")]
        site: Option<String>,
    },
    /// Give volumes back to their PVCs, after a preview and confirmation. This needs no backup.
    ///
    /// A missing PVC is created. An existing one is replaced, and its current volume is kept. Without --claim and --volume,
    /// this restores every volume of the Site that no rollback or restore has replaced.
    Restore {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        review: rollback::Review,
    },
}

#[derive(Debug, clap::Args)]
pub struct Selection {
    /// ID or name of the Site.
    #[arg(value_name = "SITE")]
    site: String,
    /// Select the volume of this PVC. Can be repeated.
    #[arg(long, value_name = "[NAMESPACE/]NAME")]
    claim: Vec<String>,
    /// Select this PersistentVolume. Can be repeated.
    #[arg(long, value_name = "NAME")]
    volume: Vec<String>,
}

pub async fn run(session: &Session, command: &Command) -> Result<Exit> {
    match command {
        Command::Ls { site } => ls(session, site.as_deref()).await,
        Command::Restore { selection, review } => restore(session, selection, review).await,
    }
}

/// Lists the volumes of all Sites.
pub async fn list(session: &Session) -> Result<Vec<Kept>> {
    let (mut pages, mut all) = (Pages::of(PAGE).labels(names::LABEL_KEPT), vec![]);
    while let Some(params) = pages.next() {
        let page = with_operation(
            session.all::<PersistentVolume>().list(params).await,
            "list the PersistentVolumes",
        )?;
        pages.advance(&page.metadata);
        all.extend(page.iter().filter_map(|it| Kept::of(&json!(it))));
    }
    all.sort_by_cached_key(|it| (it.site.clone(), it.claim.clone(), it.deleted_time));
    Ok(all)
}

/// Returns a Site, unless it is gone, and its volumes.
async fn of_site(session: &Session, text: &str) -> Result<(Option<Site>, Vec<Kept>)> {
    let (site, mut all) = (kinds::site(session, text).await?, list(session).await?);
    all.retain(|it| match &site {
        Some(site) => it.is_of(&site.name_any(), &site.spec.id),
        None => it.site == text || it.is_of(text, text),
    });
    if site.is_none() && all.is_empty() {
        kinds::existing_site(session, text).await?;
    }
    Ok((site, all))
}

async fn ls(session: &Session, site: Option<&str>) -> Result<Exit> {
    let all = match site {
        Some(site) => of_site(session, site).await?.1,
        None => list(session).await?,
    };
    match (print_value(&all)?, all.is_empty()) {
        (true, _) => {}
        (false, true) => say!("The recycle bin is empty."),
        (false, false) => show!("{}", table(&all, &session.reader)),
    }
    Ok(Exit::Success)
}

impl Selection {
    /// Returns the named volumes. The operator checks that they belong to the Site, whose volumes are `own`.
    async fn resolve(&self, session: &Session, own: &[Kept]) -> Result<Vec<Kept>> {
        let mut chosen = vec![];
        for name in &self.volume {
            // A volume that its StorageClass retains is in no list.
            let live = with_operation(
                session.all::<PersistentVolume>().get_opt(name).await,
                "read the PersistentVolume",
            )?;
            let live = live.with_context(|| format!("the volume {} does not exist. To list the volumes, run `kubectl reprieve bin ls`", quoted(name, 80)))?;
            let kept = Kept::of(&json!(live)).with_context(|| format!("the volume {name} is not in the recycle bin, because it is bound or names no PVC"))?;
            if !self.claim.is_empty() && !self.claim.iter().any(|claim| is_named(&kept, claim)) {
                bail!(
                    "the volume {name} belongs to PVC {}, which --claim does not name",
                    kept.claim
                );
            }
            chosen.push(kept);
        }
        for claim in &self.claim {
            if !chosen.iter().any(|it| is_named(it, claim)) {
                chosen.push(only(own, claim, &session.reader)?.clone());
            }
        }
        Ok(chosen)
    }
}

async fn restore(
    session: &Session,
    selection: &Selection,
    review: &rollback::Review,
) -> Result<Exit> {
    let (site, own) = of_site(session, &selection.site).await?;
    let Some(site) = site else {
        bail!(
            "Site {} does not exist. Restore it with `kubectl reprieve restore site`, which also binds its volumes",
            selection.site
        );
    };
    let mut chosen = selection.resolve(session, &own).await?;
    if chosen.is_empty() {
        let current = own.iter().filter(|it| !it.replaced);
        chosen = current
            .map(|it| only(&own, &it.claim, &session.reader).cloned())
            .collect::<Result<_>>()?;
    }
    if chosen.is_empty() {
        bail!(
            "Site {0} has no deleted PVC in the recycle bin. To list replaced volumes, run `kubectl reprieve bin ls {0}`",
            site.name_any()
        );
    }
    let claims: Vec<_> =
        chosen.iter().map(|it| json!({ "claim": it.claim, "volume": it.volume })).collect();
    let spec = json!({ "source": { "sites": { "ids": [site.spec.id] } }, "rollback": { "claims": claims } });
    rollback::run(session, spec, review).await
}
