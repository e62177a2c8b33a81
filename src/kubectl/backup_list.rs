//! The `backup ls` command.

use anyhow::Result;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::output::{is_for_programs, is_wide, print, print_value, say, show};
use super::session::Session;
use super::view::report;
use super::{Exit, Interrupted, dry_run, kinds};
use crate::cli::permissions::require;
use crate::cli::times;
use crate::kinds::format::quoted;
use crate::kinds::{Backup, ConditionType, Conditions as _, DryRunReport, Restore, Site, Time};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of a Site, which may be purged.
    #[arg(value_name = "SITE")]
    site: Option<String>,
    /// List the backup store in every output format, and fail if that is not possible.
    #[arg(long)]
    store: bool,
    /// The number of backups in the table, at most 1000.
    #[arg(long, value_name = "NUMBER", default_value_t = 50, requires = "site")]
    limit: usize,
    /// List only the backups before this time: `2026-11-20 07:00`, `2026-11-20` or `7d` ago.
    #[arg(long, value_name = "TIME", value_parser = times::since, requires = "site")]
    before: Option<Time>,
}

pub async fn list(session: &Session, args: &Args) -> Result<Exit> {
    let Some(site) = &args.site else { return list_all(session, args.store).await };
    let id = kinds::site_id(session, site).await?;
    let needs_store = args.store || args.before.is_some();
    if !needs_store && (is_for_programs() || is_wide()) {
        return list_objects(session, Some(&id)).await;
    }
    let until = args.before.map(|time| time.plus_seconds(-1));
    let spec = json!({ "source": { "sites": { "ids": [id], "atTime": until } }, "report": { "type": "Backups" } });
    match read_store(session, spec).await {
        Ok(report) if print_value(&report)? => {}
        Ok(report) => {
            show!("{}", report::backups(&report, args.limit, &session.reader));
            print_holds(session, Some(&id)).await?;
        }
        Err(error) if needs_store || error.is::<Interrupted>() => return Err(error),
        Err(error) => {
            eprintln!(
                "warning: listing only the Backup objects in the cluster, not the backup store: {error:#}"
            );
            return list_objects(session, Some(&id)).await;
        }
    }
    Ok(Exit::Success)
}

/// Only the store knows the sizes, and the Sites of an earlier cluster.
async fn list_all(session: &Session, only_store: bool) -> Result<Exit> {
    let mut known = vec![];
    if !only_store {
        known = print_objects(session, None).await?;
        if is_for_programs() {
            return Ok(Exit::Success);
        }
    }

    let spec = json!({ "source": { "store": "All" }, "report": { "type": "Backups" } });
    let report = match read_store(session, spec).await {
        Ok(report) => report,
        Err(error) if only_store || error.is::<Interrupted>() => return Err(error),
        Err(error) => {
            eprintln!("warning: the backup store was not listed: {error:#}");
            return Ok(Exit::Success);
        }
    };
    if print_value(&report)? {
        return Ok(Exit::Success);
    }

    if !report.backups.is_empty() {
        show!("In the backup store:\n{}", report::newest_backups(&report.backups, &session.reader));
    } else if known.is_empty() {
        say!("No Backups found in the backup store.");
    }
    if report.older_backups > 0 {
        say!("The store has {} more Sites. To see one, name it.", report.older_backups);
    }
    Ok(Exit::Success)
}

async fn read_store(session: &Session, spec: Value) -> Result<DryRunReport> {
    require::<Restore>(&session.client, "create", "", "reprieve-restorer").await?;
    dry_run::report(session, spec).await
}

fn site_id(backup: &Backup) -> Option<&str> {
    let site = backup.status.as_ref().and_then(|status| status.site.as_ref());
    site.unwrap_or(&backup.spec.site_ref).id.as_deref()
}

async fn print_holds(session: &Session, id: Option<&str>) -> Result<()> {
    let has_holds = |site: &Site| {
        id.is_none_or(|id| site.spec.id == id)
            && site.status.as_ref().is_some_and(|it| !it.held_backups.is_empty())
    };
    for site in session.list(has_holds).await? {
        for held in site.status.iter().flat_map(|status| &status.held_backups) {
            say!("Held: {}", site.describe_held(held));
        }
    }
    Ok(())
}

async fn list_objects(session: &Session, id: Option<&str>) -> Result<Exit> {
    print_objects(session, id).await.map(|_| Exit::Success)
}

async fn print_objects(session: &Session, id: Option<&str>) -> Result<Vec<Backup>> {
    let mut all = session.list(|it: &Backup| id.is_none() || site_id(it) == id).await?;
    let done = |backup: &Backup| backup.status.as_ref().and_then(|status| status.completion_time);
    all.sort_by_key(|backup| (backup.spec.site_ref.name.clone(), std::cmp::Reverse(done(backup))));
    if print(&all)? {
        return Ok(all);
    }
    if all.is_empty() {
        match id {
            Some(id) => say!(
                "This cluster has no Backup objects for the ID {}. Check the ID with `kubectl get \
                 sites`. The store may still have archives, which `kubectl reprieve restore` finds.",
                quoted(id, 60)
            ),
            None => say!("This cluster has no Backup objects."),
        }
        return Ok(all);
    }
    let wide = is_wide();
    let row = |backup: &Backup| {
        let status = backup.status.clone().unwrap_or_default();
        let verified = match (backup.is_verified(), status.completion_time) {
            (true, Some(time)) => session.reader.ago(time),
            _ if backup.damage().is_some() => "no, DAMAGED".to_owned(),
            _ if backup.is_partial() => "no, partial".to_owned(),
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
    show!("{}", session.reader.table(&head, all.iter().map(row).collect()));
    eprintln!("A tier or a hold can keep a backup longer. See `kubectl reprieve backup ls SITE`.");
    print_holds(session, id).await?;
    Ok(all)
}
