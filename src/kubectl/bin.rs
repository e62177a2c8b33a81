//! The `bin` commands, for the volumes that have outlived their PVCs.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt as _;
use serde_json::json;

use super::output::{print_value, say, show};
use super::session::{Session, with_operation};
use super::view::bin::{Kept, is_named, only, table};
use super::{Exit, kinds, rollback};
use crate::cli::permissions::require;
use crate::cli::terminal::{Interrupt, confirm, is_interactive};
use crate::cluster::Pages;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::format::{ID_PREFIX, quoted};
use crate::kinds::{DeletionPolicy, Site, names};

const PAGE: u32 = 500;
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(60);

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
    /// Let volumes expire now. This deletes their data, unless their own reclaim policy is Retain or another
    /// PersistentVolume names the same disk.
    ///
    /// It needs the verb `weaken` on the Site's DeletionPolicy, which the role reprieve-policy-admin has.
    #[command(group = clap::ArgGroup::new("volumes").args(["claim", "volume"]).required(true).multiple(true))]
    Empty {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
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
        Command::Empty { selection, yes } => empty(session, selection, *yes).await,
        Command::Ls { site } => ls(session, site.as_deref()).await,
        Command::Restore { selection, review } => restore(session, selection, review).await,
    }
}

/// Lists the volumes of all Sites.
pub async fn list(session: &Session) -> Result<Vec<Kept>> {
    let api = session.all::<PersistentVolume>();
    let pages = Pages::of(PAGE).labels(names::LABEL_KEPT);
    let listed = pages.filter_map(&api, |it| Kept::of(&json!(it))).await;
    let mut all = with_operation(listed, "list the PersistentVolumes")?;
    all.sort_by_cached_key(|it| (it.site.clone(), it.claim.clone(), it.deleted_time));
    Ok(all)
}

/// Returns a Site, unless it is gone, and its volumes.
async fn of_site(session: &Session, text: &str) -> Result<(Option<Site>, Vec<Kept>)> {
    let (site, mut all) = (kinds::site(session, text).await?, list(session).await?);
    let word = kinds::bare(text);
    all.retain(|it| match &site {
        Some(site) => it.is_of(&site.name_any(), &site.spec.id),
        None if text.starts_with(ID_PREFIX) => it.site_id.as_deref() == Some(word),
        None => it.site == word || it.is_of(word, word),
    });
    if let Some(site) = &site {
        all.iter_mut().for_each(|it| it.check_history(site.history()));
    }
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
            let kept = Kept::of(&json!(live)).with_context(|| {
                format!("the volume {name} is not in the recycle bin, because it is bound")
            })?;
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
    let (site, mut own) = of_site(session, &selection.site).await?;
    let Some(site) = site else {
        bail!(
            "Site {} does not exist. Restore it with `kubectl reprieve restore site`, which also binds its volumes",
            selection.site
        );
    };
    own.retain(|it| !it.is_foreign || review.include_purged);
    let mut chosen = selection.resolve(session, &own).await?;
    if let Some(Kept { volume, .. }) = chosen.iter().find(|it| !it.is_restorable) {
        bail!(
            "the volume {volume} names no PVC of a Site. To use it, create a PVC with that spec.volumeName"
        );
    }
    // These PVCs are the plugin's choice, which is no consent to leave newer ones beside them.
    let annotations = if chosen.is_empty() {
        json!({ (crate::kinds::names::ANNOTATION_CONSENT): "{}" })
    } else {
        json!({})
    };
    if chosen.is_empty() {
        let current = own.iter().filter(|it| it.is_restorable && !it.replaced);
        chosen = current
            .map(|it| only(&own, &it.claim, &session.reader).cloned())
            .collect::<Result<_>>()?;
    }
    if chosen.is_empty() {
        bail!(
            "Site {0} has no deleted PVC in the recycle bin. To list replaced volumes, run `kubectl reprieve bin ls site/{0}`",
            site.name_any()
        );
    }
    let claims: Vec<_> =
        chosen.iter().map(|it| json!({ "claim": it.claim, "volume": it.volume })).collect();
    let spec = json!({ "source": { "sites": { "ids": [site.spec.id] } }, "rollback": { "claims": claims } });
    rollback::run(session, spec, annotations, review).await
}

async fn empty(session: &Session, selection: &Selection, yes: bool) -> Result<Exit> {
    let (site, mut own) = of_site(session, &selection.site).await?;
    // The name of a PVC never selects the volume of an earlier Site.
    own.retain(|it| !it.is_foreign || selection.volume.contains(&it.volume));
    let policy = site.as_ref().map_or(names::DEFAULT_POLICY, |it| &it.spec.policy_ref.name);
    require::<DeletionPolicy>(&session.client, names::VERB_WEAKEN, policy, "reprieve-policy-admin")
        .await?;
    let chosen = selection.resolve(session, &own).await?;
    if let Some(other) = chosen.iter().find(|it| own.iter().all(|own| own.volume != it.volume)) {
        bail!(
            "the volume {} of PVC {} is not kept for Site {}",
            other.volume,
            other.claim,
            selection.site
        );
    }
    if with_operation(
        session.all::<DeletionPolicy>().get_opt(policy).await,
        "read the DeletionPolicy",
    )?
    .is_none()
    {
        bail!(
            "DeletionPolicy {policy} does not exist, and this command works through it. Create it from deploy/samples/policy.yaml"
        );
    }
    show!("{}", table(&chosen, &session.reader));
    if !yes && !is_interactive() {
        bail!(
            "cannot ask for confirmation without a terminal. To delete this data permanently, pass --yes"
        );
    }
    if !yes && !tokio::task::spawn_blocking(|| confirm("Delete this data permanently?")).await?? {
        say!("Nothing was changed.");
        return Ok(Exit::Unsuccessful);
    }
    order_release(session, policy, &chosen).await?;
    let mut exit = Exit::Success;
    for Kept { volume, original_policy, .. } in &chosen {
        let live = with_operation(
            session.all::<PersistentVolume>().get_opt(volume).await,
            "read the PersistentVolume",
        )?;
        let after = live.as_ref().map(|it| Volume::of(&json!(it)));
        if let Some(live) = live.filter(|it| it.labels().contains_key(names::LABEL_KEPT)) {
            match Kept::of(&json!(live)).and_then(|it| it.blocker) {
                Some(why) => {
                    say!("{volume} is kept, because {}", crate::cli::text::printable(&why))
                }
                None => say!(
                    "{volume} is kept, because it has changed or the operator could not check it. Run `kubectl reprieve doctor`"
                ),
            }
            exit = Exit::Unsuccessful;
        } else if original_policy.as_deref() == Some("Retain") {
            say!(
                "{volume} has expired. Its own reclaim policy is Retain, so delete it and its disk yourself."
            );
        } else if after.as_ref().is_some_and(|it| it.is_retained) {
            say!(
                "{volume} has expired, but keeps the policy Retain, because another volume may use its disk. \
                 To remove only this PersistentVolume, run: kubectl delete pv {volume}"
            );
        } else if after.is_some_and(|it| it.claim_uid.is_none()) {
            say!(
                "{volume} has expired, and stays available. To remove it, run: kubectl delete pv {volume}"
            );
        } else {
            say!("{volume} has expired, and Kubernetes deletes it.");
        }
    }
    print_value(&chosen)?;
    Ok(exit)
}

/// Waits until the operator has handled the orders. Otherwise it withdraws them.
async fn order_release(session: &Session, policy: &str, volumes: &[Kept]) -> Result<()> {
    let write = async |is_set: bool| {
        let orders =
            volumes.iter().map(|it| (it.order.0.clone(), json!(is_set.then_some(&it.order.1))));
        let patch = json!({ "metadata": { "annotations": serde_json::Map::from_iter(orders) } });
        session
            .patch::<DeletionPolicy>(policy, &patch, "annotate the DeletionPolicy")
            .await
            .map(drop)
    };
    let interrupt = Interrupt::catch();
    write(true).await?;
    let is_handled = |live: &DeletionPolicy| {
        volumes.iter().all(|it| !live.annotations().contains_key(&it.order.0))
    };
    let waited = tokio::select! {
        () = interrupt.wait() => Err(super::Interrupted.into()),
        waited = session.wait_until(policy, OPERATOR_TIMEOUT, is_handled) => waited,
    };
    write(false).await.and(waited.map(drop))
}
