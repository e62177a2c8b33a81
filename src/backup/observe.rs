//! What is read, live, before a backup is decided on.

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use super::facts::Facts;
use crate::api::{App, Backup, BackupPurpose, Deletion, Site, names};
use crate::cluster::{Context, During, Error, Result, api_server_time};

/// Reads the Backup and its Site. None: the Backup is gone.
pub async fn observe(ctx: &Context, name: &str) -> Result<Option<Facts>> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    let doing = format!("read the Backup {name}");
    let Some(backup) = backups.get_opt(name).await.during(doing)? else {
        return Ok(None);
    };
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = &backup.spec.site_ref.name;
    let site = sites.get_opt(site).await.during(format!("read the Site {site}"))?;
    let hooked = site.as_ref().filter(|site| !site.hooks().before_backup.is_empty());
    let (follows, held_apps) = match hooked {
        Some(site) => (follows(&backups, &backup).await?, apps_held(ctx, site).await?),
        None => (false, vec![]),
    };
    let last = match &site {
        Some(site) if backup.spec.purpose == BackupPurpose::Scheduled && !backup.has_ended() => {
            last_verified(&backups, site).await?
        }
        _ => None,
    };
    let api_time = match backup.has_ended() {
        true => None,
        false => Some(api_server_time(&ctx.client).await?),
    };
    Ok(Some(Facts { backup, site, follows, held_apps, last, attempt: attempt()?, api_time }))
}

async fn last_verified(backups: &Api<Backup>, site: &Site) -> Result<Option<Backup>> {
    let Some(last) = site.status.as_ref().and_then(|status| status.last_backup.as_ref()) else {
        return Ok(None);
    };
    let backup = backups.get_opt(&last.name).await;
    let backup = backup.during(format!("read the Backup {}", last.name))?;
    Ok(backup.filter(Backup::is_verified))
}

async fn apps_held(ctx: &Context, site: &Site) -> Result<Vec<Deletion>> {
    let mut held = vec![];
    for namespace in site.namespace_names() {
        let apps: Api<DeserializeGuard<App>> = Api::namespaced(ctx.client.clone(), &namespace);
        let all = apps.list(&ListParams::default()).await;
        let all = all.during(format!("list the Apps in {namespace}"))?;
        let readable = all.into_iter().filter_map(|app| app.0.ok());
        held.extend(readable.filter_map(|app| app.status?.deletion));
    }
    Ok(held)
}

async fn follows(backups: &Api<Backup>, backup: &Backup) -> Result<bool> {
    let Some(request) = backup.labels().get(names::LABEL_REQUEST_UID) else { return Ok(false) };
    let ours = ListParams::default().labels(&format!("{}={request}", names::LABEL_REQUEST_UID));
    let all = backups.list(&ours).await.during("list the Backups of a DeletionRequest")?;
    let site = |of: &Backup| of.spec.site_ref.uid.clone();
    let made = |of: &Backup| (of.creation_timestamp(), of.name_any());
    Ok(all.iter().any(|other| site(other) == site(backup) && made(other) < made(backup)))
}

fn attempt() -> Result<String> {
    let mut word = [0; 6];
    let drawn = SystemRandom::new().fill(&mut word);
    drawn.map_err(|_| Error::answer("draw a random number", "the system gives none"))?;
    Ok(word.iter().map(|byte| format!("{byte:02x}")).collect())
}
