//! Turns the deletions inside Sites into one archive for each Site, which is then restored like a backup.

mod archives;
pub mod databases;
mod decide;
pub mod facts;
pub mod history;
mod notices;
mod observe;
mod routine;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use futures::{StreamExt, stream};
use kube::{Api, ResourceExt};

use self::archives::Archives;
use self::decide::{Facts, backups_for, select};
use self::facts::{Origin, Version};
use self::notices::{SiteGaps, Skipped};
use self::observe::Disks;
use super::selection::{Choice, Chosen, SourceError, id_failure, store_error};
use crate::cluster::objects::gaps::{Coverage, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::Routine;
use crate::cluster::{Context, Error, list_where};
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure, RestoreSpec, Site, Time, UndoSource};
use crate::restore::archive::plan::matches;
use crate::restore::job::{Earlier, failure};
use crate::store::{CatalogueEntry, Expected, Identity, Store, StoreError, bin, emptied, layout};

const MAX_IN_FLIGHT: usize = 8;
/// Later deletions in one Site count as a gap, which bounds the memory.
const MAX_DELETIONS: usize = 20_000;

struct Undo<'a> {
    ctx: &'a Context,
    store: &'a Store,
    spec: &'a RestoreSpec,
    source: &'a UndoSource,
    disks: Disks,
    coverage: Coverage,
    broken_kinds: HashSet<String>,
}

fn unavailable(error: Error) -> SourceError {
    SourceError::Waiting(Reason::Progressing, error.to_string())
}

pub async fn choose(
    ctx: &Context,
    store: &Store,
    spec: &RestoreSpec,
    source: &UndoSource,
) -> Result<Choice, SourceError> {
    if let Err(error) = store.check_available().await.and(store.check_writable()) {
        return Err(SourceError::Waiting(
            Reason::StoreUnavailable,
            format!("{error}; `kubectl reprieve bin restore` needs no store"),
        ));
    }
    let Some(mut coverage) = ctx.journal.settled().await else {
        let why = "the latest deletions are not in the backup store yet; see the operator's log";
        return Err(SourceError::Waiting(Reason::StoreUnavailable, why.to_owned()));
    };
    if let Some(time) = emptied::observe(ctx, store).await.map_err(unavailable)? {
        coverage.add(emptied::gap(time));
    }
    let is_wanted = |site: &Site| source.ids.as_ref().is_none_or(|ids| ids.contains(&site.spec.id));
    let sites = list_where(&Api::all(ctx.client.clone()), "list Sites", is_wanted)
        .await
        .map_err(unavailable)?;
    let disks = Disks::read(ctx, source.since_time).await.map_err(unavailable)?;
    let broken_kinds = observe::broken_kinds(ctx, &coverage).await.map_err(unavailable)?;
    let undo = &Undo { ctx, store, spec, source, disks, coverage, broken_kinds };

    let (mut choice, mut gaps) = (Choice::default(), vec![]);
    for id in source.ids.iter().flatten().filter(|id| sites.iter().all(|it| it.spec.id != **id)) {
        let why = "no existing Site has this ID. For a Site that is gone, use source.sites.ids";
        choice.failures.push(id_failure("", id, Reason::UnknownId, why.to_owned()));
    }
    let (sites, others): (Vec<_>, Vec<_>) = sites.into_iter().partition(|it| undo.covers(it));
    let mut all = stream::iter(sites).map(|site| undo.site(site)).buffered(MAX_IN_FLIGHT);
    let mut skipped = Skipped::default();
    while let Some((mut part, of_site, routine)) = all.next().await.transpose()? {
        choice.chosen.append(&mut part.chosen);
        choice.failures.append(&mut part.failures);
        choice.notices.append(&mut part.notices);
        gaps.push(of_site);
        skipped.add(routine);
    }
    choice.notices.splice(..0, notices::of_gaps(&gaps).into_iter().chain(skipped.notices()));
    if !others.is_empty() {
        let names = listed(&Vec::from_iter(others.iter().map(Site::name_any)), 5);
        let why = format!(
            "not checked, because they have no recycle bin or are being deleted: {names}. To check one, name it in source.recycleBin.ids"
        );
        choice.notices.insert(0, failure("", None, Reason::Excluded, why));
    }
    if choice.chosen.is_empty() && choice.failures.is_empty() {
        let (list, what) = match spec.include {
            Some(_) => {
                (&mut choice.failures, "none of the selected objects is known to have been deleted")
            }
            None => (&mut choice.notices, "found nothing to undo"),
        };
        let kinds = Vec::from_iter(undo.coverage.kinds.keys().cloned());
        let watched = if kinds.is_empty() { "nothing".to_owned() } else { listed(&kinds, 100) };
        list.push(failure(
            "",
            None,
            Reason::NothingToRestore,
            format!("{what} since {}. The journal watches {watched}", source.since_time),
        ));
    }
    Ok(choice)
}

impl Undo<'_> {
    fn covers(&self, site: &Site) -> bool {
        let has_bin = self.coverage.policies.contains_key(&site.spec.policy_ref.name)
            || !self.claims_of(site).is_empty();
        self.source.ids.is_some()
            || has_bin && site.status.as_ref().is_none_or(|it| it.deletion.is_none())
    }

    /// What was deleted before the Site existed may have been another tenant's.
    fn since(&self, site: &Site) -> Time {
        site.metadata
            .creation_timestamp
            .iter()
            .map(Time::from)
            .fold(self.source.since_time, Time::max)
    }

    fn claims_of(&self, site: &Site) -> Vec<Version> {
        let is_own = |it: &&Version| {
            let volume = it.volume.as_ref().and_then(|name| self.disks.volumes.get(name));
            it.seen >= self.since(site)
                && volume.and_then(|it| it.site_id.as_ref()).is_none_or(|id| *id == site.spec.id)
        };
        let namespaces = site.status.iter().flat_map(|it| &it.namespaces);
        namespaces
            .filter_map(|it| self.disks.claims.get(&it.name))
            .flatten()
            .filter(is_own)
            .cloned()
            .collect()
    }

    async fn backups_of(&self, site: &Site) -> Result<Vec<CatalogueEntry>, SourceError> {
        let restored =
            site.status.as_ref().and_then(|it| it.last_restore.as_ref()?.backup.as_ref());
        let mut all = self.store.backups_of(&site.spec.id).await.map_err(|it| store_error(&it))?;
        all.retain(|it| {
            site.metadata.uid.as_ref() == Some(&it.site.uid)
                || restored.is_some_and(|of| of.location == it.location)
        });
        Ok(all)
    }

    fn is_selected(&self, key: &ObjectKey) -> bool {
        self.spec.include.as_ref().is_none_or(|all| all.iter().any(|it| matches(it, key)))
            && !self.spec.exclude.iter().flatten().any(|it| matches(it, key))
    }

    /// Whether a PVC needs a backup for its data.
    fn has_lost_volume(&self, version: &Version) -> bool {
        version
            .volume
            .as_ref()
            .is_some_and(|name| self.disks.volumes.get(name).is_none_or(|it| !it.is_retained))
    }

    /// Removes the versions that can be neither checked nor created, so that they block nothing else.
    fn without_broken_kinds(
        &self,
        site: &Identity,
        versions: &mut Vec<Version>,
    ) -> Option<RestoreFailure> {
        let removed =
            versions.extract_if(.., |it| self.broken_kinds.contains(&it.key.qualified_kind()));
        let keys: HashSet<_> =
            removed.map(|it| it.key).filter(|key| self.is_selected(key)).collect();
        notices::unreadable(site, keys.iter())
    }

    async fn site(
        &self,
        site: Site,
    ) -> Result<(Choice, SiteGaps, Vec<(ObjectKey, Routine)>), SourceError> {
        let (identity, since, now) = (Identity::of(&site), self.since(&site), self.ctx.now());
        let (mut archives, mut choice, namespaces) =
            (Archives::default(), Choice::default(), site.namespace_names());
        let is_own =
            |key: &ObjectKey| key.namespace.as_ref().is_none_or(|it| namespaces.contains(it));
        let mut check = |read: Result<(), StoreError>| match read {
            Err(error) if error.is_transient() => Err(store_error(&error)),
            read => {
                choice.failures.extend(read.as_ref().err().map(|it| {
                    failure(&identity.name, None, Reason::ArchiveInvalid, it.to_string())
                }));
                Ok(read.is_ok())
            }
        };
        let mut gaps =
            self.coverage.gaps_of(&identity.name, &site.spec.policy_ref.name, since, now);
        let mut files = self
            .store
            .bin_files(&layout::site_directory(&identity.id))
            .await
            .map_err(|it| store_error(&it))?;
        files.retain(|it| it.content == bin::JOURNAL && it.site_uid == identity.uid);
        for file in files.iter().filter(|it| it.time >= since) {
            if archives.versions.len() > MAX_DELETIONS {
                gaps.push(Gap::new(file.time, now, format!("one undo reads only {MAX_DELETIONS} deletions of a Site; undo again from that time")));
                break;
            }
            let expected = Expected { site: identity.clone(), digest: None };
            if !check(
                archives.read(self.store, &file.location, expected, Origin::Deletion, is_own).await,
            )? {
                gaps.push(Gap::new(file.time, file.time, "a file of the journal is invalid"));
            }
        }
        // The time in a file's name is not signed.
        archives.versions.retain(|it| it.seen >= since);
        archives.versions.extend(self.claims_of(&site));

        let period = gaps.iter().map(|it| it.from).min().zip(gaps.iter().map(|it| it.to).max());
        let needs_backups =
            period.is_some() || archives.versions.iter().any(|it| self.has_lost_volume(it));
        let backups = if needs_backups { self.backups_of(&site).await? } else { vec![] };
        let mut has_backup = false;
        let is_in_gap = |key: &ObjectKey| is_own(key) && gaps.iter().any(|it| it.concerns(key));
        for entry in period.map(|(from, to)| backups_for(&backups, from, to)).unwrap_or_default() {
            let expected =
                Expected { site: entry.site.clone(), digest: Some(entry.digest.clone()) };
            has_backup |= check(
                archives
                    .read(self.store, &entry.location, expected, Origin::Backup, is_in_gap)
                    .await,
            )?;
        }

        let (earlier, invalid) =
            history::deleted_before(self.store, &identity, &files, &archives.versions, since)
                .await
                .map_err(|it| store_error(&it))?;
        for error in invalid {
            check(Err(error))?;
        }
        choice.failures.extend(self.without_broken_kinds(&identity, &mut archives.versions));

        // An undo of named objects asks for no others.
        if !has_backup
            && self.spec.include.is_none()
            && let Some(gap) = self.coverage.fault_of(&identity.name, since, now)
        {
            choice.failures.push(notices::uncovered(&identity, &gap));
        }

        observe::without_reinstalled(self.ctx, &mut archives.versions)
            .await
            .map_err(unavailable)?;
        let versions = &archives.versions;
        let live = &observe::live(self.ctx, versions).await.map_err(unavailable)?;
        let apps = &observe::apps(self.ctx, versions).await.map_err(unavailable)?;
        let members = namespaces.iter().filter_map(|name| self.disks.members.get(name));
        let members = &members.flatten().cloned().collect::<Vec<_>>();
        if let Some(claim) = databases::awaiting_collection(versions, members, now) {
            let why =
                format!("waiting for the garbage collector to reach {claim}, whose owner is gone");
            return Err(SourceError::Waiting(Reason::Progressing, why));
        }
        let would_be_recorded = |key: &ObjectKey| {
            let watch = self.coverage.kinds.get(&key.qualified_kind());
            watch.is_some_and(|it| it.since <= since) && !is_in_gap(key)
        };
        let gone_owners = &observe::gone_owners(self.ctx, versions, would_be_recorded)
            .await
            .map_err(unavailable)?;
        let include = self.spec.include.as_deref().unwrap_or_default();
        let mut selected = select(&Facts {
            since,
            gone_owners,
            include,
            earlier: &earlier,
            versions,
            live,
            apps,
            members,
            volumes: &self.disks.volumes,
        });
        // The archive has unselected objects too, because a selected workload brings its PVCs.
        if selected.restored.iter().any(|it| self.is_selected(&it.key)) {
            let backup = archives
                .write(self.store, &site, &selected.restored, since, now)
                .await
                .map_err(|it| store_error(&it))?;
            let uses_backups = selected
                .restored
                .iter()
                .any(|it| it.origin == Origin::Backup || self.has_lost_volume(it));
            let earlier =
                backups_for(&backups, since, now).into_iter().rev().filter(|_| uses_backups);
            let earlier = earlier
                .map(|it| Earlier { site: it.site.clone(), backup: it.as_backup() })
                .collect();
            choice.chosen.push(Chosen {
                site: identity.clone(),
                backup,
                time: since,
                app: None,
                earlier,
            });
        }
        selected.restored.retain(|it| self.is_selected(&it.key));
        selected.deleted_earlier.retain(|key| self.is_selected(key));
        choice.notices = notices::of_site(&identity, &selected);
        let routine = selected.routine.into_iter().filter(|(key, _)| self.is_selected(key));
        let routine = routine.map(|(key, class)| (key.clone(), class)).collect();
        Ok((choice, SiteGaps { site: identity.name, gaps, has_backup }, routine))
    }
}
