//! Selects the backups of a Restore from the catalogue. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use crate::journal::reversals::Reversal;
use crate::kinds::format::listed;
use crate::kinds::{
    DeletionRequest, EntityPhase, PlanBackup, PlanEntity, Reason, RestoreFailure, TargetKind, Time,
};
use crate::restore::job::{Earlier, FollowUp, Overwrites, failure};
use crate::store::{
    CatalogueEntry, CataloguedApp, CataloguedKind, Identity, Listing, Purge, Safety, StoreError,
    layout,
};

const MAX_NAMED: usize = 50;

/// The backups of a Restore. The choice is saved and never changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Choice {
    pub chosen: Vec<Chosen>,
    pub failures: Vec<RestoreFailure>,
    pub notices: Vec<RestoreFailure>,
    /// For an undo of entries, the token that limits another one to the same events.
    #[serde(skip)]
    pub confirm: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reversals: Vec<SiteReversal>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteReversal {
    pub site: Identity,
    pub keep_seconds: i64,
    pub reversal: Reversal,
}

/// A site, or one App of a site, and the backup to restore it from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Chosen {
    pub site: Identity,
    pub backup: PlanBackup,
    pub time: Time,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<CataloguedApp>,
    /// Older backups that supply the objects that `backup` lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Earlier>,
    /// Whether this is an undo that creates a lost namespace again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recreates_namespace: bool,
    #[serde(default, skip_serializing_if = "Overwrites::is_empty")]
    pub overwrites: Overwrites,
    #[serde(default, skip_serializing_if = "FollowUp::is_empty")]
    pub follow_up: FollowUp,
}

impl Chosen {
    pub fn of(entry: &CatalogueEntry, app: Option<&CataloguedApp>) -> Self {
        Self {
            site: entry.site.clone(),
            backup: entry.as_backup(),
            earlier: vec![],
            time: entry.time,
            app: app.cloned(),
            recreates_namespace: false,
            overwrites: Overwrites::new(),
            follow_up: FollowUp::default(),
        }
    }

    /// Returns the Site's name, or `namespace/name` for an App.
    pub fn name(&self) -> String {
        match &self.app {
            Some(app) => format!("{}/{}", app.namespace, app.name),
            None => self.site.name.clone(),
        }
    }

    fn id(&self) -> &str {
        self.app.as_ref().map_or(&self.site.id, |app| &app.id)
    }
}

/// Returns a failure about an ID. The Site controller matches the object text `id <ID>`.
pub fn id_failure(site: &str, id: &str, reason: Reason, message: String) -> RestoreFailure {
    failure(site, Some(format!("id {id}")), reason, message)
}

/// Returns one failure for each unreadable catalogue entry, because it may hide a backup.
pub fn refused(errors: &[StoreError]) -> Vec<RestoreFailure> {
    let to_failure = |error: &StoreError| {
        let path = match error {
            StoreError::Entry { location, .. } | StoreError::Document { location, .. } => {
                Some(location.clone())
            }
            _ => None,
        };
        failure("", path, Reason::CatalogueEntryRefused, error.to_string())
    };
    errors.iter().map(to_failure).collect()
}

fn by_id(listing: &Listing) -> BTreeMap<&str, Vec<&CatalogueEntry>> {
    let mut all: BTreeMap<&str, Vec<&CatalogueEntry>> = BTreeMap::new();
    for entry in &listing.entries {
        all.entry(&entry.site.id).or_default().push(entry);
    }
    all
}

/// Returns the newest entry that is not later than `at`, or a message that names the oldest.
fn newest<'a>(
    entries: &[&'a CatalogueEntry],
    at: Option<Time>,
) -> Result<&'a CatalogueEntry, String> {
    let oldest = entries.first().map_or_else(String::new, |oldest| {
        format!("the oldest backup is from {} ({})", oldest.time, oldest.backup)
    });
    CatalogueEntry::newest(entries.iter().copied(), at).ok_or(oldest)
}

/// Chooses backups for the sites with these IDs. `actual` describes the IDs that belong to other
/// kinds.
pub fn sites(
    ids: &[String],
    at: Option<Time>,
    listing: &Listing,
    actual: &HashMap<String, String>,
) -> Choice {
    let known = by_id(listing);
    let mut choice = Choice { failures: refused(&listing.refused), ..Choice::default() };
    for id in ids {
        let Some(entries) = known.get(id.as_str()) else {
            let (reason, message) = unknown(id, actual, "a Site");
            choice.failures.push(id_failure("", id, reason, message));
            continue;
        };
        choice.choose_newest(id, entries, at, None);
    }
    choice.resolve_name_conflicts();
    choice
}

/// Returns the entities that an ended request has deleted, completely or in part.
pub fn purged(request: &DeletionRequest) -> Vec<&PlanEntity> {
    let status = request.status.as_ref().filter(|it| it.has_ended() && request.spec.deletes());
    let entities = status.and_then(|it| it.plan.as_ref()).into_iter().flat_map(|it| &it.entities);
    entities.filter(|it| it.phase == EntityPhase::Purged || it.purged_time.is_some()).collect()
}

/// Chooses the backups that a request has recorded for its Sites, which needs no catalogue.
pub fn purged_sites(purged: &[&PlanEntity]) -> Choice {
    let mut choice = Choice::default();
    for entity in purged.iter().filter(|it| it.kind == TargetKind::Site) {
        let Some(backup) = entity.backup.clone() else {
            let why = "the DeletionRequest recorded no backup for this Site".to_owned();
            choice.failures.push(id_failure(&entity.name, &entity.id, Reason::BackupNotFound, why));
            continue;
        };
        let site =
            Identity { name: entity.name.clone(), uid: entity.uid.clone(), id: entity.id.clone() };
        choice.chosen.push(Chosen {
            earlier: Earlier::of_hold(entity, &site),
            site,
            backup,
            time: entity.purged_time.unwrap_or(chrono::DateTime::UNIX_EPOCH.into()),
            app: None,
            recreates_namespace: false,
            overwrites: Overwrites::new(),
            follow_up: FollowUp::default(),
        });
    }
    choice
}

pub fn apps(
    ids: &[String],
    at: Option<Time>,
    listing: &Listing,
    actual: &HashMap<String, String>,
) -> Choice {
    let mut by_app: HashMap<&str, Vec<(&CatalogueEntry, &CataloguedApp)>> = HashMap::new();
    for entry in &listing.entries {
        for app in entry.contents.iter().flat_map(|contents| &contents.apps) {
            by_app.entry(&app.id).or_default().push((entry, app));
        }
    }
    let known = by_id(listing);
    let mut choice = Choice::default();
    for id in ids {
        let Some(found) = by_app.get(id.as_str()) else {
            let (reason, message) = match known.get(id.as_str()).and_then(|all| all.last()) {
                Some(entry) => (
                    Reason::EntityTypeMismatch,
                    format!(
                        "this is the ID of Site {}; to restore the Site, use source.sites.ids (`kubectl reprieve restore site ID`)",
                        entry.site.name
                    ),
                ),
                None => unknown(id, actual, "an App"),
            };
            choice.failures.push(id_failure("", id, reason, message));
            continue;
        };
        let entries: Vec<&CatalogueEntry> = found.iter().map(|(entry, _)| *entry).collect();
        let app = |of: &CatalogueEntry| {
            found.iter().find(|(entry, _)| entry.location == of.location).map(|(_, app)| *app)
        };
        choice.choose_newest(id, &entries, at, Some(&app));
    }
    // Report only the unreadable entries that may hide a backup of one of these Apps.
    let all = choice.chosen.len() < ids.len();
    let directories: Vec<String> =
        choice.chosen.iter().map(|c| format!("{}/", layout::site_directory(&c.site.id))).collect();
    let concerns = |failure: &RestoreFailure| {
        let path = failure.object.as_deref().unwrap_or_default();
        all || directories.iter().any(|directory| path.starts_with(directory))
    };
    choice.failures.extend(refused(&listing.refused).into_iter().filter(concerns));
    choice.resolve_name_conflicts();
    choice
}

/// Chooses backups for all sites, except those that a DeletionRequest purged.
pub fn all(listing: &Listing, purges: &[Purge], at: Option<Time>) -> Choice {
    let mut choice = Choice { failures: refused(&listing.refused), ..Choice::default() };
    let mut purged: HashMap<&str, &Purge> = HashMap::new();
    for purge in purges.iter().filter(|purge| purge.kind == TargetKind::Site) {
        let last = purged.entry(&purge.id).or_insert(purge);
        if purge.time > last.time {
            *last = purge;
        }
    }
    let mut left_out = vec![];
    for (id, entries) in by_id(listing) {
        // A site that was recreated after the purge has newer backups. Compare the UID too, because
        // clocks may differ.
        let applies = |purge: &&&Purge| {
            let last = entries.last();
            last.is_some_and(|last| last.site.uid == purge.uid || last.time <= purge.time)
        };
        match purged.get(id).filter(applies) {
            Some(purge) => left_out.push(*purge),
            None => choice.choose_newest(id, &entries, at, None),
        }
    }
    if !left_out.is_empty() {
        choice.notices.push(skipped_sites_notice(&left_out));
    }
    choice.resolve_name_conflicts();
    choice.notices.extend(purged_apps_notice(&choice.chosen, listing, purges));
    choice
}

/// Reports Apps that were purged after the last backup of their site, and are therefore restored
/// with it.
fn purged_apps_notice(
    chosen: &[Chosen],
    listing: &Listing,
    purges: &[Purge],
) -> Option<RestoreFailure> {
    let archives: HashMap<&str, Time> =
        chosen.iter().map(|c| (c.backup.location.as_str(), c.time)).collect();
    let mut by_app: HashMap<&str, Time> = HashMap::new();
    for entry in &listing.entries {
        let Some(time) = archives.get(entry.location.as_str()) else { continue };
        let apps = entry.contents.iter().flat_map(|contents| &contents.apps);
        by_app.extend(apps.map(|app| (app.id.as_str(), *time)));
    }
    let is_restored = |p: &&Purge| {
        let archived = by_app.get(p.id.as_str());
        p.kind == TargetKind::App && archived.is_some_and(|archived| *archived < p.time)
    };
    let restored: Vec<&Purge> = purges.iter().filter(is_restored).collect();
    let message = format!(
        "these purged Apps are restored, because the last backup of their site predates the \
         purge: {}. Request their deletion again",
        list_purges(&restored)
    );
    (!restored.is_empty()).then(|| failure("", None, Reason::PurgedOnPurpose, message))
}

fn list_purges(purges: &[&Purge]) -> String {
    let named: Vec<String> = purges
        .iter()
        .take(MAX_NAMED)
        .map(|p| format!("{} (ID {}, {} at {})", p.name, p.id, p.request, p.time))
        .collect();
    let more = match purges.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        more => format!(", and {more} more (see ledger/purged in the backup store)"),
    };
    format!("{}{more}", named.join(", "))
}

fn skipped_sites_notice(left_out: &[&Purge]) -> RestoreFailure {
    let message = format!(
        "skipped sites that a DeletionRequest purged: {}. To restore one, name it in \
         source.sites.ids and set includePurged (`kubectl reprieve restore site ID --include-purged`)",
        list_purges(left_out)
    );
    failure("", None, Reason::PurgedOnPurpose, message)
}

fn unknown(id: &str, actual: &HashMap<String, String>, wanted: &str) -> (Reason, String) {
    match actual.get(id) {
        Some(what) => {
            (Reason::EntityTypeMismatch, format!("this is not the ID of {wanted}: {what}"))
        }
        None => (
            Reason::UnknownId,
            format!("the backup store has no verified backup of {wanted} with this ID"),
        ),
    }
}

/// Reports that the chosen backup is partial, or that a newer safety backup was passed over.
fn remarks(
    chosen: &CatalogueEntry,
    all: &[&CatalogueEntry],
    at: Option<Time>,
) -> Vec<RestoreFailure> {
    let notice = |reason, message| id_failure(&chosen.site.name, &chosen.site.id, reason, message);
    let partial = (!chosen.failed.is_empty()).then(|| {
        let message = format!(
            "backup {} is partial, because it could not save the data of {}; that data is older or missing",
            chosen.backup,
            listed(&chosen.failed, 5)
        );
        notice(Reason::PartialBackup, message)
    });
    let is_passed = |it: &&&CatalogueEntry| {
        it.safety == Some(Safety::Site)
            && it.time > chosen.time
            && at.is_none_or(|at| it.time <= at)
    };
    let passed = all.iter().rfind(is_passed).map(|it| {
        let message = format!(
            "this Restore uses backup {}. The newer backup {} was taken during a repair, and may have damage. \
             To use it anyway, add --at {}",
            chosen.backup, it.backup, it.time
        );
        notice(Reason::FromEarlierBackup, message)
    });
    partial.into_iter().chain(passed).collect()
}

type AppOf<'a> = &'a dyn Fn(&CatalogueEntry) -> Option<&'a CataloguedApp>;

impl Choice {
    fn choose_newest(
        &mut self,
        id: &str,
        entries: &[&CatalogueEntry],
        at: Option<Time>,
        app: Option<AppOf<'_>>,
    ) {
        match newest(entries, at) {
            Ok(entry) => {
                let chosen = Chosen::of(entry, app.and_then(|app| app(entry)));
                let others: BTreeSet<&str> = entries
                    .iter()
                    .map(|e| e.site.name.as_str())
                    .filter(|name| *name != entry.site.name)
                    .collect();
                if !others.is_empty() {
                    let others: Vec<&str> = others.into_iter().collect();
                    let message = format!(
                        "this ID also has backups under other site names ({}); using the newest \
                         backup, {}",
                        others.join(", "),
                        entry.backup
                    );
                    let site = &entry.site.name;
                    self.notices.push(id_failure(site, id, Reason::AmbiguousId, message));
                }
                self.notices.extend(remarks(entry, entries, at));
                self.chosen.push(chosen);
            }
            Err(oldest) => {
                let site = entries.first().map_or("", |entry| &entry.site.name);
                let at = at.map_or_else(String::new, |at| format!(" from {at} or earlier"));
                let message = format!("there is no backup{at}; {oldest}");
                self.failures.push(id_failure(site, id, Reason::NoBackupSoEarly, message));
            }
        }
    }

    /// Keeps only the newer backup if two IDs have the same name, because both would be restored
    /// into the same objects.
    fn resolve_name_conflicts(&mut self) {
        let mut best: HashMap<String, (Time, String)> = HashMap::new();
        for chosen in &self.chosen {
            let this = (chosen.time, chosen.id().to_owned());
            let old = best.entry(chosen.name()).or_insert_with(|| this.clone());
            if *old < this {
                *old = this;
            }
        }
        let (kept, taken): (Vec<_>, Vec<_>) = std::mem::take(&mut self.chosen)
            .into_iter()
            .partition(|c| best.get(&c.name()).is_some_and(|(_, id)| id == c.id()));
        self.chosen = kept;
        for other in taken {
            let (_, winner) = &best[&other.name()];
            let message = format!(
                "not restored, because the ID {winner} has a newer backup under the same name {}; \
                 the newest backup of this ID is {} from {}",
                other.name(),
                other.backup.name,
                other.time
            );
            self.failures.push(id_failure(
                &other.site.name,
                other.id(),
                Reason::NameTaken,
                message,
            ));
        }
    }

    pub fn report_missing_kinds(&mut self, listing: &Listing, serves: impl Fn(&str, &str) -> bool) {
        let chosen: BTreeSet<&str> =
            self.chosen.iter().map(|c| c.backup.location.as_str()).collect();
        let mut missing = BTreeMap::new();
        for entry in listing.entries.iter().filter(|e| chosen.contains(e.location.as_str())) {
            for kind in entry.contents.iter().flat_map(|contents| &contents.kinds) {
                if !serves(&kind.api_version, &kind.kind) {
                    let kind = CataloguedKind { saved: None, ..kind.clone() };
                    *missing.entry(kind).or_insert(0_usize) += 1;
                }
            }
        }
        let notices = missing.into_iter().map(|(kind, sites)| {
            let message = format!(
                "this cluster does not serve this kind, which is used in {sites} of the archives. \
                 Its objects fail, and the rest is restored. Install the CustomResourceDefinition \
                 {}, then create a new Restore",
                kind.crd
            );
            let object = format!("{} {}", kind.api_version, kind.kind);
            failure("", Some(object), Reason::KindMissing, message)
        });
        self.notices.splice(0..0, notices);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceError {
    Refused(Reason, String),
    Waiting(Reason, String),
}

pub fn store_error(error: &StoreError) -> SourceError {
    if error.is_transient() {
        SourceError::Waiting(Reason::StoreUnavailable, error.to_string())
    } else {
        SourceError::Refused(Reason::ArchiveInvalid, error.to_string())
    }
}

#[cfg(test)]
#[path = "selection_tests.rs"]
mod tests;
