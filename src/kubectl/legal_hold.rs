//! The `legal-hold` command: lists, places and lifts legal holds.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::output::{print, say, show};
use super::session::Session;
use super::{Exit, kinds};
use crate::cli::permissions::require;
use crate::cli::text::printable;
use crate::kinds::{Site, names};

const ROLE: &str = "reprieve-legal";
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of the Site. Without it, the command lists all holds.
    #[arg(value_name = "SITE")]
    site: Option<String>,
    /// Place a hold with this reason. Tenants never see it.
    #[arg(short, long, value_name = "TEXT", requires = "site")]
    reason: Option<String>,
    /// Lift the hold. Backups that are past their time then expire.
    #[arg(long, requires = "site", conflicts_with = "reason")]
    lift: bool,
}

pub async fn legal_hold(session: &Session, args: &Args) -> Result<Exit> {
    let Some(site) = &args.site else {
        return list(session, &session.list(|site: &Site| site.spec.legal_hold.is_some()).await?);
    };
    let site = kinds::existing_site(session, site).await?;
    let name = site.name_any();
    if args.reason.is_none() && !args.lift {
        return list(session, &Vec::from_iter(site.spec.legal_hold.is_some().then_some(site)));
    }
    require::<Site>(
        &session.client,
        if args.lift { names::VERB_LIFT_HOLD } else { "patch" },
        &name,
        ROLE,
    )
    .await?;
    let hold = args.reason.as_ref().map(|reason| json!({ "reason": reason }));
    let change = json!({ "metadata": { "uid": site.uid() }, "spec": { "legalHold": hold } });
    let changed: Site = session.patch(&name, &change, "change the legal hold").await?;
    if changed.spec.legal_hold.is_some() == args.lift {
        bail!("the Site CRD in this cluster is too old for legal holds. Upgrade Reprieve");
    }
    let is_recorded = |site: &Site| {
        let hold = site.status.as_ref().and_then(|status| status.legal_hold.as_ref());
        hold.map(|hold| &hold.reason) == args.reason.as_ref()
    };
    let live = session.wait_until(&name, OPERATOR_TIMEOUT, is_recorded).await?;
    print(std::slice::from_ref(&live))?;
    if !is_recorded(&live) {
        let why = session.operator_down().await;
        let why = why.unwrap_or_else(|| "Check `kubectl reprieve doctor`".to_owned());
        say!(
            "site/{name} was changed, but the operator has not recorded that in the backup store yet. {why}"
        );
        return Ok(Exit::Unsuccessful);
    }
    match args.lift {
        true => say!("The legal hold of site/{name} is lifted."),
        false => say!(
            "site/{name} is under a legal hold. It cannot be deleted, and its backups do not expire."
        ),
    }
    Ok(Exit::Success)
}

fn list(session: &Session, sites: &[Site]) -> Result<Exit> {
    let row = |site: &Site| {
        let recorded = site.status.as_ref().and_then(|status| status.legal_hold.as_ref());
        vec![
            site.spec.id.clone(),
            site.name_any(),
            printable(&site.spec.tenant.name),
            recorded.map_or_else(
                || "not recorded yet".to_owned(),
                |hold| session.reader.time(hold.time),
            ),
            site.spec.legal_hold.as_ref().map(|hold| printable(&hold.reason)).unwrap_or_default(),
        ]
    };
    match (print(sites)?, sites.is_empty()) {
        (true, _) => {}
        (false, true) => say!("No legal holds found."),
        (false, false) => {
            show!(
                "{}",
                session.reader.table(
                    &["ID", "SITE", "TENANT", "SINCE", "REASON"],
                    sites.iter().map(row).collect()
                )
            );
        }
    }
    Ok(Exit::Success)
}
