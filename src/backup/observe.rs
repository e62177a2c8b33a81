//! Reads the live state for a Backup decision.

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};
use serde::Deserialize;
use serde_json::Value;

use super::facts::Facts;
use super::turn;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::owned_namespaces;
use crate::cluster::{Context, During, Error, Result, get_cached};
use crate::data::{Movers, Urgency};
use crate::kinds::{App, Backup, Deletion, DeletionPolicy, KeepBackups, Site, names};

/// Reads the Backup and its Site. Returns `None` if the Backup does not exist. The other facts
/// come from an `earlier` reconcile, if that has written the archive.
pub async fn observe(
    ctx: &Context,
    name: &str,
    movers: Option<&Movers>,
    earlier: Option<Facts>,
) -> Result<Option<Facts>> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    let operation = format!("read Backup {name}");
    let Some(backup) = backups.get_opt(name).await.during(operation)? else {
        return Ok(None);
    };
    let (site, site_object) = read_site(ctx, &backup.spec.site_ref.name).await?.unzip();
    let site_uid = site.as_ref().and_then(ResourceExt::uid);
    let is_same = |it: &Facts| {
        it.backup.uid() == backup.uid() && it.site.as_ref().and_then(ResourceExt::uid) == site_uid
    };
    if let Some(earlier) = earlier.filter(is_same) {
        return Ok(Some(Facts {
            saved_status: backup.status.clone(),
            backup,
            site,
            api_time: None,
            ..earlier
        }));
    }

    let hooked = site.as_ref().filter(|site| site.hooks().run_in_backups());
    let (follows, held_apps) = match hooked {
        Some(site) => (has_earlier_backup(&backups, &backup).await?, apps_held(ctx, site).await?),
        None => (false, vec![]),
    };
    let last = match &site {
        Some(site) if !backup.has_ended() => last_verified(&backups, site).await?,
        _ => None,
    };
    let owned = match &site {
        Some(site) if !backup.has_ended() && backup.safety_of().is_some() => {
            living_namespaces(ctx, site).await?
        }
        Some(site) if !backup.has_ended() => owned_namespaces(&ctx.client, site).await?,
        _ => vec![],
    };
    let policy = match &site {
        Some(site) if !backup.has_ended() => read_policy(ctx, site).await?,
        _ => Value::Null,
    };
    let (takes_snapshots, stores_data) = match &site {
        Some(site) if !backup.has_ended() => data_options(&policy, site, &backup),
        _ => (false, false),
    };
    let copies_volumes = !backup.has_ended()
        && policy["spec"]["copyVolumes"] != false
        && movers.is_some()
        && backup.safety_of().is_none();
    let api_time = match backup.has_ended() {
        true => None,
        false => Some(ctx.recent_api_time().await?),
    };
    let (site_object, attempt) = (site_object.unwrap_or_default().into(), attempt()?);
    Ok(Some(Facts {
        // No copy follows the backup of a deletion, a check or a replaced volume.
        keeps_base: movers.is_some_and(Movers::keep_last_snapshot)
            && turn::rank(&backup, site.as_ref()).urgency == Urgency::Routine,
        saved_status: backup.status.clone(),
        backup,
        site,
        site_object,
        takes_snapshots,
        stores_data: stores_data || copies_volumes,
        saves_changes: policy["spec"]["backupOnChange"]["intervalSeconds"] != 0,
        keep_backups: KeepBackups::deserialize(&policy["spec"]["keepBackups"]).unwrap_or_default(),
        has_earlier_backup: follows,
        owned,
        held_apps,
        last,
        attempt,
        api_time,
    }))
}

async fn read_site(ctx: &Context, name: &str) -> Result<Option<(Site, Value)>> {
    let operation = format!("read Site {name}");
    let path = object_path(&Site::url_path(&(), None), name);
    let object: Option<Value> = request::get(&ctx.client, &path).await.during(&operation)?;
    let Some(object) = object else { return Ok(None) };
    let site = Site::deserialize(&object).map_err(kube::Error::SerdeError).during(operation)?;
    Ok(Some((site, object)))
}

/// Leaves out the lost namespaces, which must not stop the repair of the others.
async fn living_namespaces(ctx: &Context, site: &Site) -> Result<Vec<String>> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let mut living = vec![];
    for name in site.namespace_names() {
        let live = api.get_metadata_opt(&name).await.during(format!("read namespace {name}"))?;
        let is_living = live.is_some_and(|it| {
            it.metadata.deletion_timestamp.is_none()
                && it.labels().get(names::LABEL_SITE) == site.metadata.name.as_ref()
        });
        living.extend(is_living.then_some(name));
    }
    Ok(living)
}

/// Whether a namespace of the Backup is gone or is being deleted.
pub async fn is_losing_a_namespace(ctx: &Context, facts: &Facts) -> Result<bool> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    for name in &facts.owned {
        let live = api.get_metadata_opt(name).await.during(format!("read namespace {name}"))?;
        if live.is_none_or(|live| live.metadata.deletion_timestamp.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the policy untyped, so that a mistake elsewhere in it does not stop backups.
async fn read_policy(ctx: &Context, site: &Site) -> Result<Value> {
    let name = &site.spec.policy_ref.name;
    let path = object_path(&DeletionPolicy::url_path(&(), None), name);
    let policy: Option<Value> =
        request::get(&ctx.client, &path).await.during(format!("read DeletionPolicy {name}"))?;
    Ok(policy.unwrap_or_default())
}

/// Returns whether the Backup keeps snapshots, and whether it copies volume data to the store.
fn data_options(policy: &Value, site: &Site, backup: &Backup) -> (bool, bool) {
    let requires = |field: &str| policy["spec"]["backup"][field] == true;
    let own = site.spec.data.clone().unwrap_or_default();
    let is_asked =
        backup.labels().get(names::LABEL_DATA_ASKED).is_some_and(|value| value == "true");
    if let Some(claims) = backup.safety_of() {
        return (!is_asked && !claims.is_empty(), is_asked);
    }
    (own.snapshots || requires("snapshots"), own.store || requires("storeData") || is_asked)
}

async fn last_verified(backups: &Api<Backup>, site: &Site) -> Result<Option<Backup>> {
    let Some(last) = site.status.as_ref().and_then(|status| status.last_backup.as_ref()) else {
        return Ok(None);
    };
    // A cached read is enough, because the archive is verified before it is reused.
    Ok(get_cached(backups, &last.name).await?.filter(Backup::is_verified))
}

async fn apps_held(ctx: &Context, site: &Site) -> Result<Vec<Deletion>> {
    let mut held = vec![];
    for namespace in site.namespace_names() {
        let apps: Api<DeserializeGuard<App>> = Api::namespaced(ctx.client.clone(), &namespace);
        let all = apps.list(&ListParams::default()).await;
        let all = all.during(format!("list Apps in namespace {namespace}"))?;
        let readable = all.into_iter().filter_map(|app| app.0.ok());
        held.extend(readable.filter_map(|app| app.status?.deletion));
    }
    Ok(held)
}

async fn has_earlier_backup(backups: &Api<Backup>, backup: &Backup) -> Result<bool> {
    let Some(request) = backup.labels().get(names::LABEL_REQUEST_UID) else { return Ok(false) };
    let ours = ListParams::default().labels(&format!("{}={request}", names::LABEL_REQUEST_UID));
    let all = backups.list(&ours).await.during("list the Backups of a DeletionRequest")?;
    let site = |it: &Backup| it.spec.site_ref.uid.clone();
    let order = |it: &Backup| (it.creation_timestamp(), it.name_any());
    // A Backup can fail before its hooks, because its snapshots are impossible. One that fails while
    // it copies data loses its dumps, so they must be written again.
    let runs_hooks = |it: &Backup| {
        !it.has_ended()
            || it.is_verified()
            || it.status.as_ref().is_some_and(|it| !it.hooks.is_empty() && it.data.is_none())
    };
    Ok(all.iter().any(|it| site(it) == site(backup) && order(it) < order(backup) && runs_hooks(it)))
}

fn attempt() -> Result<String> {
    let mut token = [0; 6];
    let filled = SystemRandom::new().fill(&mut token);
    filled.map_err(|_| {
        Error::other("generate a random attempt ID", "the system's random number generator failed")
    })?;
    Ok(token.iter().map(|byte| format!("{byte:02x}")).collect())
}
