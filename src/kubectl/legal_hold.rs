//! The `legal-hold` command: lists, places and lifts legal holds.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::output::{print, print_value, say, show};
use super::session::Session;
use super::{Exit, kinds};
use crate::cli::permissions::require;
use crate::cli::text::printable;
use crate::cluster::ObjectVersion;
use crate::cluster::objects::legal_holds::{
    LIST, ORDER_PREFIX, Order, condition, config_map, shows_hold,
};
use crate::cluster::objects::untyped;
use crate::kinds::legal_hold::{Change, holds};
use crate::kinds::{ConditionStatus, Reason, Site, names};
use crate::store::layout::segment;
use crate::store::legal_holds::HoldRecord;

const ROLE: &str = "reprieve-legal";
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(20);
const BACKUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of the Site, or the ID of a purged one. Without it, the command lists all holds.
    #[arg(value_name = "SITE")]
    site: Option<String>,
    /// Add a hold with this reason, or select the one to lift. Tenants never see it.
    #[arg(short, long, value_name = "TEXT", requires = "site")]
    reason: Option<String>,
    /// Lift a hold. After the last one, backups that are past their time expire.
    #[arg(long, requires = "site")]
    lift: bool,
}

pub async fn legal_hold(session: &Session, args: &Args) -> Result<Exit> {
    let Some(text) = &args.site else {
        return list(session, session.list(shows_hold).await?, without_site(session).await);
    };
    let change = if args.lift {
        Some(Change::Lift(args.reason.clone()))
    } else {
        args.reason.clone().map(Change::Place)
    };
    let site = kinds::site(session, text).await?;
    let Some(change) = change else {
        let others: Vec<_> = without_site(session)
            .await
            .into_iter()
            .filter(|it| it.id == kinds::bare(text))
            .collect();
        let site = if site.is_none() && others.is_empty() {
            Some(kinds::existing_site(session, text).await?)
        } else {
            site
        };
        return list(session, site.into_iter().filter(shows_hold).collect(), others);
    };
    let verb = if args.lift { names::VERB_LIFT_HOLD } else { "patch" };
    require::<Site>(
        &session.client,
        verb,
        &site.as_ref().map(Site::name_any).unwrap_or_default(),
        ROLE,
    )
    .await?;
    match site {
        Some(site) => follow(session, &write(session, site, &change).await?).await,
        None => order(session, kinds::bare(text), change).await,
    }
}

fn wanted(site: &Site) -> Option<&str> {
    site.spec.legal_hold.as_ref().map(|it| &*it.reason)
}

/// Repeats on a conflict, so that a hold that someone adds at the same time stays.
async fn write(session: &Session, mut site: Site, change: &Change) -> Result<Site> {
    let (api, name, uid) = (session.all::<Site>(), site.name_any(), site.uid());
    while site.uid() == uid {
        let reason = change
            .apply(wanted(&site))
            .map_err(|why| anyhow!("site/{name} is unchanged: {why}"))?;
        let hold = reason.as_ref().map(|reason| json!({ "reason": reason }));
        let mut patch = json!({ "metadata": ObjectVersion::of(&site).metadata(), "spec": { "legalHold": hold } });
        let recorded = site.status.as_ref().and_then(|it| Some(it.legal_hold.as_ref()?.time));
        if let (Change::Lift(_), Some(time)) =
            (change, recorded.or(condition(&site).map(|it| it.last_transition_time)))
        {
            patch["metadata"]["annotations"] = json!({ (names::ANNOTATION_LIFT_HOLD): time });
        }
        match session.patch::<Site>(&name, &patch, "change the legal hold").await {
            Ok(changed) => return Ok(changed),
            Err(error) => {
                let newer = api
                    .get(&name)
                    .await
                    .ok()
                    .filter(|it| it.resource_version() != site.resource_version());
                site = newer.ok_or(error)?;
            }
        }
    }
    bail!("site/{name} was replaced. Run the command again")
}

async fn not_recorded(session: &Session, what: &str) -> Result<Exit> {
    let why = session
        .operator_down()
        .await
        .unwrap_or_else(|| "Check `kubectl reprieve doctor`".to_owned());
    say!("{what}, but the operator has not recorded that in the backup store yet. {why}");
    Ok(Exit::Unsuccessful)
}

/// Waits until the operator has recorded a change, and then for a while until the holds are in force.
async fn follow(session: &Session, changed: &Site) -> Result<Exit> {
    let (name, all) = (changed.name_any(), holds(wanted(changed)));
    let is_recorded = |site: &Site| {
        let recorded =
            holds(site.status.as_ref().and_then(|it| Some(&*it.legal_hold.as_ref()?.reason)));
        if all.is_empty() {
            !shows_hold(site)
        } else {
            recorded == holds(wanted(site)) && recorded.is_superset(&all)
        }
    };
    let live = session.wait_until(&name, OPERATOR_TIMEOUT, is_recorded).await?;
    if !is_recorded(&live) {
        print(&[live])?;
        return not_recorded(session, &format!("site/{name} was changed")).await;
    }
    match wanted(&live) {
        None => say!("The legal hold of site/{name} is lifted."),
        Some(why) => say!(
            "site/{name} is under a legal hold ({}). It cannot be deleted, and its backups do not expire.",
            printable(why)
        ),
    }
    let is_settled = |site: &Site| {
        condition(site).map_or(all.is_empty(), |it| {
            it.reason != Reason::Progressing.as_str()
                && it.observed_generation == site.metadata.generation
        })
    };
    let live = if all.is_empty() {
        live
    } else {
        session.wait_until(&name, BACKUP_TIMEOUT, is_settled).await?
    };
    match condition(&live) {
        Some(it) if it.status == ConditionStatus::True => {
            say!("In force: {}.", printable(&it.message))
        }
        Some(it) => say!(
            "Not in force yet: {}. To wait: kubectl wait site/{name} --for=condition=LegalHoldInForce",
            printable(&it.message)
        ),
        None => {}
    }
    print(&[live]).map(|_| Exit::Success)
}

async fn order(session: &Session, id: &str, change: Change) -> Result<Exit> {
    let key = format!("{ORDER_PREFIX}{}.{}", segment(id), chrono::Utc::now().timestamp_micros());
    let write = async |text: Option<String>| {
        untyped::patch(&session.client, &config_map(), json!({ "data": { (&key): text } })).await
    };
    let order = json!(Order { id: id.to_owned(), change, refused: None }).to_string();
    write(Some(order)).await.with_context(|| {
        format!(
            "no Site has the ID or name {id:?}, and the hold of a purged ID needs the role {ROLE}"
        )
    })?;
    let start = Instant::now();
    while start.elapsed() < OPERATOR_TIMEOUT {
        tokio::time::sleep(POLL).await;
        let live = untyped::read(&session.client, &config_map())
            .await?
            .context("the ConfigMap of the holds was deleted")?;
        let Some(text) = live["data"][&key].as_str() else {
            let record = records(&live).into_iter().find(|it| it.id == id);
            print_value(&record)?;
            match record.and_then(|it| it.reason) {
                Some(why) => say!(
                    "The ID {id} is under a legal hold ({}). What remains of it is neither expired nor erased.",
                    printable(&why)
                ),
                None => say!("The ID {id} has no legal hold now."),
            }
            return Ok(Exit::Success);
        };
        if let Order { refused: Some(why), .. } = serde_json::from_str(text)? {
            write(None).await?;
            bail!("cannot change the legal hold of {id:?}: {}", printable(&why));
        }
    }
    not_recorded(session, "The change was ordered").await
}

fn records(config_map: &Value) -> Vec<HoldRecord> {
    serde_json::from_str(config_map["data"][LIST].as_str().unwrap_or_default()).unwrap_or_default()
}

/// Returns the holds of IDs that have no Site. A custom role may not read them.
pub async fn without_site(session: &Session) -> Vec<HoldRecord> {
    let live = untyped::read(&session.client, &config_map()).await;
    records(
        &live
            .inspect_err(|error| eprintln!("The holds of purged IDs are left out: {error}"))
            .ok()
            .flatten()
            .unwrap_or_default(),
    )
}

fn list(session: &Session, mut sites: Vec<Site>, mut others: Vec<HoldRecord>) -> Result<Exit> {
    others.retain(|other| sites.iter().all(|it| it.spec.id != other.id));
    let mut rows = vec![];
    for site in &sites {
        let since = site
            .status
            .as_ref()
            .and_then(|it| Some(session.reader.time(it.legal_hold.as_ref()?.time)));
        let since =
            since.or(wanted(site).map(|_| "not recorded yet".to_owned())).unwrap_or_default();
        let state = condition(site).map_or("", |it| {
            if it.status == ConditionStatus::True { "InForce" } else { &it.reason }
        });
        rows.push(
            [
                &site.spec.id,
                &site.name_any(),
                &site.spec.tenant.name,
                &since,
                wanted(site).unwrap_or_default(),
                state,
            ]
            .map(printable)
            .into(),
        );
    }
    for it in &others {
        let (reason, state) = it
            .reason
            .as_deref()
            .map_or(("", Reason::LegalHoldOmitted.as_str()), |it| (it, "NoSite"));
        rows.push(
            [&it.id, &it.site, "", &session.reader.time(it.time), reason, state]
                .map(printable)
                .into(),
        );
    }
    sites.retain(|it| wanted(it).is_some());
    match (print(&sites)? && sites.len() == rows.len(), rows.is_empty()) {
        (true, _) => {}
        (false, true) => say!("No legal holds found."),
        (false, false) => show!(
            "{}",
            session.reader.table(&["ID", "SITE", "TENANT", "SINCE", "REASON", "STATE"], rows)
        ),
    }
    Ok(Exit::Success)
}
