//! The `history` command: lists the deletions, restores, drills and legal holds that the cluster records.

use std::collections::{BTreeSet, HashMap};

use anyhow::Result;
use kube::ResourceExt as _;

use super::Exit;
use super::session::Session;
use crate::cli::history::Query;
use crate::cli::history::rows::{Records, Row};
use crate::kinds::{Backup, DeletionRequest, DrillOutcome, Restore, RestoreDrill, Site};
use crate::store::history::{RequestRecord, RestoreRecord};

pub const PARTIAL: &str = "This answer is partial: it lacks lifted holds, older drills, deleted requests and Restores, and what happened in \
    earlier clusters. For the full history, run `reprieve history --store-url URL`.";

pub async fn history(session: &Session, query: &Query) -> Result<Exit> {
    query.print(records(session).await?)?;
    eprintln!("{PARTIAL}");
    Ok(Exit::Success)
}

pub async fn records(session: &Session) -> Result<Records> {
    let requests = session.list(|it: &DeletionRequest| !it.is_inert()).await?;
    let mut records = Records {
        requests: requests.iter().map(RequestRecord::of).collect(),
        ..Records::default()
    };
    for erased in requests.iter().flat_map(|it| &it.status).flat_map(|status| &status.erased) {
        records.rows.push(Row::new("Erasure", &erased.id, "Recorded", Some(erased.time)));
    }
    let all = session.list(|_: &Site| true).await?;
    let site_ids: HashMap<_, _> =
        all.iter().map(|it| (it.name_any(), it.spec.id.clone())).collect();
    records.names = site_ids.iter().map(|(name, id)| (id.clone(), name.clone())).collect();
    records.holds = super::legal_hold::without_site(session).await;
    records.holds.retain(|it| !records.names.contains_key(&it.id));
    let drills = session.list(|_: &RestoreDrill| true).await?;
    records.rows.extend(all.iter().filter_map(|site| last_drill(site, &drills)));
    for site in all.into_iter().filter(|it| it.spec.legal_hold.is_some()) {
        let time = site.status.as_ref().and_then(|it| Some(it.legal_hold.as_ref()?.time));
        records.rows.push(Row {
            name: Some(site.name_any()),
            tenant: Some(site.spec.tenant.name),
            reason: site.spec.legal_hold.map(|hold| hold.reason),
            ..Row::new("LegalHold", &site.spec.id, "Placed", time)
        });
    }
    let restores =
        session.list(|it: &Restore| it.spec.source.drill.is_none() && !it.spec.dry_run).await?;
    let named = |restore: &Restore| -> Vec<String> {
        restore.spec.source.backup_refs.iter().flatten().map(|it| it.name.clone()).collect()
    };
    let mut sites: HashMap<String, Option<String>> =
        restores.iter().flat_map(named).map(|it| (it, None)).collect();
    if !sites.is_empty() {
        for backup in session.list(|it: &Backup| sites.contains_key(&it.name_any())).await? {
            sites.insert(backup.name_any(), backup.status.and_then(|status| status.site?.id));
        }
    }
    for restore in &restores {
        let site = |name: String| sites[&name].clone().unwrap_or_else(|| format!("backup/{name}"));
        let mut ids: Vec<String> = named(restore).into_iter().map(site).collect();
        let request = restore.spec.source.deletion_request_ref.as_ref().map(|it| &it.name);
        let targets = records
            .requests
            .iter()
            .filter(|it| Some(&it.name) == request)
            .flat_map(|it| &it.targets);
        ids.extend(targets.filter(|it| it.is_done).map(|it| it.id.clone()));
        ids.extend(request.filter(|_| ids.is_empty()).map(|name| format!("dreq/{name}")));
        if let Some(status) =
            restore.status.as_ref().filter(|_| restore.spec.source.recycle_bin.is_some())
        {
            let names = status
                .verified_sites
                .iter()
                .map(|it| &it.name)
                .chain(status.failures.iter().map(|it| &it.site));
            let names: BTreeSet<_> = names.filter(|it| !it.is_empty()).collect();
            ids.extend(
                names
                    .into_iter()
                    .map(|it| site_ids.get(it).cloned().unwrap_or_else(|| format!("site/{it}"))),
            );
        }
        records.restores.extend(RestoreRecord::of(restore, ids));
    }
    Ok(records)
}

fn last_drill(site: &Site, drills: &[RestoreDrill]) -> Option<Row> {
    let last = site.status.as_ref()?.last_drill.as_ref()?;
    let drill = drills.iter().find(|it| it.name_any() == last.name);
    let is_inspection = drill.is_some_and(|it| it.spec.keep_seconds.is_some());
    let requester = drill.and_then(|drill| {
        drill
            .requester_of(drill.status.as_ref()?.runs.iter().find(|it| it.start_time <= last.time)?)
    });

    let is_verified = last.outcome == DrillOutcome::Succeeded;
    let row = Row::of_drill(&last.name, is_inspection, &site.spec.id, is_verified, last.time);
    Some(Row { name: Some(site.name_any()), requester, ..row })
}
