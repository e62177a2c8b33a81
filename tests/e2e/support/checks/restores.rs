//! The input of check 3: the Sites that a Restore reports as verified, and their archives.

use std::path::Path;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::Value;

use super::archive::{Archive, document};
use super::keys::Keys;
use super::objects::RestoredSite;
use super::{elements, name, text, time, uid};

/// The maximum number of Sites that are checked for one Restore.
pub const MAX_SITES: usize = 20;

/// The places that record which archive a Restore used.
pub struct Sources<'a> {
    pub sites: &'a [Value],
    /// Lists one of Reprieve's kinds.
    pub own: &'a dyn Fn(&str) -> Result<Vec<Value>, String>,
    pub store: &'a Path,
    pub keys: &'a Keys,
}

pub fn why_not_checked(restore: &Value, now: DateTime<Utc>, max_age: Duration) -> Option<String> {
    if !restore["spec"]["source"]["drill"].is_null() {
        return Some("it is a drill, whose namespaces are deleted when it ends".to_owned());
    }
    let age = (now - time(&restore["status"]["completionTime"])?).to_std().ok()?;
    (age > max_age).then(|| format!("it ended {} s ago, and the test has moved on", age.as_secs()))
}

/// Samples the Sites that the Restore has returned to service, with or without all of their
/// objects.
///
/// # Errors
/// The Restore counts a Site that nothing confirms, or the archive of a Site cannot be found or
/// read.
pub fn verified_sites(restore: &Value, sources: &Sources<'_>) -> Result<Vec<RestoredSite>, String> {
    // These return data and no objects.
    if ["rollback", "volume"].iter().any(|field| restore["spec"][field].is_object()) {
        return Ok(vec![]);
    }
    let context = |why: String| format!("Restore {}: {why}", name(restore));
    let mut all: Vec<(&str, &Value)> = vec![];
    for site in sources.sites {
        let last = &site["status"]["lastRestore"];
        if last["restoreUid"] == uid(restore) {
            all.push((name(site), last));
        }
    }
    for entry in elements(&restore["status"]["verifiedSites"]) {
        if all.iter().all(|(known, _)| entry["name"] != *known) {
            all.push((text(&entry["name"]), entry));
        }
    }
    let counted = restore["status"]["sites"]["verified"].as_u64().unwrap_or(0);
    if (all.len() as u64) < counted {
        return Err(context(format!(
            "it counts {counted} verified Sites, but status.lastRestore of the Sites and its \
             status.verifiedSites name only {}",
            all.len()
        )));
    }
    // A Restore of whole Sites also counts those that an earlier one has brought back.
    if restore["spec"]["include"].is_null() && restore["spec"]["source"]["recycleBin"].is_null() {
        let by_other = |site: &&Value| {
            site["status"]["lastRestore"]["restoreUid"]
                .as_str()
                .is_some_and(|it| it != uid(restore))
        };
        all.retain(|(target, _)| {
            sources.sites.iter().filter(by_other).all(|it| name(it) != *target)
        });
    }
    let mut restored = vec![];
    for (target, result) in sample(&all) {
        let location = match result["backup"]["location"].as_str() {
            Some(location) => location.to_owned(),
            None => location_of(restore, target, sources).map_err(context)?,
        };
        let archive = Archive::read(sources.store, &location, sources.keys)
            .map_err(|error| context(format!("{target} is verified, but {error}")))?;
        let incomplete = result["leftOut"].as_u64().is_some_and(|count| count > 0);
        restored.push(RestoredSite::new(restore, target, incomplete, archive));
    }
    Ok(restored)
}

/// At most [`MAX_SITES`] elements, evenly spread.
pub fn sample<T: Copy>(all: &[T]) -> Vec<T> {
    all.iter().copied().step_by(all.len().div_ceil(MAX_SITES).max(1)).collect()
}

/// Finds the archive of a Site, or of an App that is given as `namespace/name`.
fn location_of(restore: &Value, target: &str, sources: &Sources<'_>) -> Result<String, String> {
    let choice = format!("restores/{}.json", uid(restore));
    let choice = document(sources.store, &choice, sources.keys)?;
    let is_target = |chosen: &&Value| match &chosen["app"] {
        Value::Null => chosen["site"]["name"] == target,
        app => format!("{}/{}", text(&app["namespace"]), text(&app["name"])) == target,
    };
    let source = &restore["spec"]["source"];
    let location = if let Some(chosen) = elements(&choice["chosen"]).iter().find(is_target) {
        Some(chosen["backup"]["location"].clone())
    } else if let Some(request) = source["deletionRequestRef"]["name"].as_str() {
        let requests = (sources.own)("DeletionRequest")?;
        let named = requests.iter().filter(|one| name(one) == request);
        let mut entities = named.flat_map(|one| elements(&one["status"]["plan"]["entities"]));
        entities.find(|one| one["name"] == target).map(|one| one["backup"]["location"].clone())
    } else {
        let backups = (sources.own)("Backup")?;
        let is_named =
            |one: &&Value| elements(&source["backupRefs"]).iter().any(|of| of["name"] == name(one));
        let mut named = backups.iter().filter(is_named);
        let backup = named.find(|one| one["spec"]["siteRef"]["name"] == target);
        backup.map(|one| one["status"]["location"].clone())
    };
    match location {
        Some(Value::String(location)) => Ok(location),
        _ => Err(format!("{target} is verified, but no archive is recorded for it")),
    }
}
