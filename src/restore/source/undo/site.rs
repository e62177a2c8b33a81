//! Gathers the deletions of one Site, and writes the archive that reverses them.

use tokio::time::Instant;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::bursts::Deletion;
use super::changes::recorded::{self, Recorded, has_changes};
use super::changes::{self, Planned};
use super::databases::{self, LiveMember};
use super::decide::{Facts, Selected, backups_for, select};
use super::fleet::{Undo, unavailable};
use super::namespaces::State;
use super::notices::{self, Remedy, SiteGaps};
use super::{failures, observe};
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Evidence, Routine, classify};
use crate::journal::archives::Archives;
use crate::journal::facts::{Instance, Origin, Version};
use crate::journal::read;
use crate::kinds::{Reason, RestoreFailure, Site, Time, names};
use crate::restore::job::{Earlier, Overwrites, failure};
use crate::restore::source::selection::{Choice, Chosen, SourceError, store_error};
use crate::store::journal::{BinFile, JOURNAL, REPAIRS};
use crate::store::{CatalogueEntry, Expected, Identity, StoreError, layout};

/// Later deletions in one Site are left for another undo, which bounds the memory.
const MAX_DELETIONS: usize = 20_000;
/// The list of bursts reads only so many of a Site's newest files.
const MAX_LISTED_FILES: usize = 1000;
/// A deletion this long before the period may be the real start of the accident.
const LEAD_SECONDS: i64 = 300;
/// So many files are read to name some of the deletions that an undo does not cover.
const MAX_SAMPLED_FILES: usize = 10;

pub struct SiteUndo<'a> {
    undo: &'a Undo<'a>,
    site: Site,
    identity: Identity,
    since: Time,
    now: Time,
    lost_namespaces: HashMap<String, State>,
    gaps: Vec<Gap>,
    archives: Archives,
    change_files: Vec<BinFile>,
    /// The files of the journal beyond [`MAX_DELETIONS`].
    unread: Vec<BinFile>,
    backups: Vec<CatalogueEntry>,
    /// The time of the oldest backup that was read for the gaps.
    backed_up: Option<Time>,
    /// The deletions between the backups and `since`.
    earlier: Vec<Version>,
    failures: Vec<RestoreFailure>,
}

/// What the cluster says about the deleted objects. See [`Facts`].
struct Observed {
    live: HashMap<ObjectKey, Instance>,
    apps: HashMap<String, Option<Time>>,
    members: Vec<LiveMember>,
    gone_owners: HashSet<String>,
}

/// One Site's part of an undo.
pub struct Part {
    pub choice: Choice,
    pub gaps: SiteGaps,
    pub restored: Vec<ObjectKey>,
    pub routine: Vec<(ObjectKey, Routine)>,
    /// The deletions shortly before the period, and after it.
    pub outside: Vec<(ObjectKey, Time)>,
    /// Whether the period has changes.
    pub has_changes: bool,
}

/// What may be an accident in one Site.
pub struct Suspects {
    pub deletions: Vec<Deletion>,
    pub gaps: SiteGaps,
    pub changes: Vec<Deletion>,
    pub has_all_changes: bool,
}

fn is_app(key: &ObjectKey) -> bool {
    key.is(names::GROUP, "App")
}

fn is_namespace(key: &ObjectKey) -> bool {
    key.is("", "Namespace")
}

fn is_inside(namespaces: &[String], key: &ObjectKey) -> bool {
    key.namespace.as_ref().is_none_or(|it| namespaces.contains(it))
}

impl<'a> SiteUndo<'a> {
    pub fn new(undo: &'a Undo<'a>, site: Site) -> Self {
        let identity = Identity::of(&site);
        let since = undo.since(&site);
        let now = undo.ctx.now();
        let mut gaps =
            undo.coverage.gaps_of(&identity.name, &site.spec.policy_ref.name, since, now);
        gaps.retain(|gap| undo.source.until_time.is_none_or(|until| gap.from <= until));

        Self {
            gaps,
            lost_namespaces: undo.namespaces.lost_by(&site),
            archives: Archives::new(undo.source.changes && !undo.source.list_bursts),
            change_files: vec![],
            unread: vec![],
            backups: vec![],
            backed_up: None,
            earlier: vec![],
            failures: vec![],
            undo,
            site,
            identity,
            since,
            now,
        }
    }

    pub async fn choose(mut self) -> Result<Part, SourceError> {
        let undo = self.undo;
        let (files, foreign) = self.list_journal().await?;
        self.read_journal(&files).await?;
        self.read_backups(&files).await?;
        self.leave_unread().await?;
        // An undo of named objects asks for no others.
        if undo.include.is_empty() {
            self.check_coverage(foreign).await?;
        }

        let observed = self.observe().await.map_err(unavailable)?;
        if let Some(claim) =
            databases::awaiting_collection(&self.archives.versions, &observed.members, self.now)
        {
            let why =
                format!("waiting for the garbage collector to reach {claim}, whose owner is gone");
            return Err(SourceError::Waiting(Reason::Progressing, why));
        }

        let mut recorded = Recorded::default();
        if undo.source.changes {
            recorded =
                Recorded::read(undo, &self.site, &self.change_files, &mut self.archives).await?;
        }

        let mut choice =
            Choice { failures: std::mem::take(&mut self.failures), ..Choice::default() };
        let mut selected = self.select(&observed, BTreeSet::new());
        let mut planned = Planned::default();
        if undo.source.changes {
            planned = changes::plan(undo, &self.site, &recorded, &self.archives, &mut selected)
                .await
                .map_err(unavailable)?;
        }
        if !planned.needed.is_empty() {
            let wider = self.select(&observed, planned.needed.clone());
            planned.add_needed(&mut selected, wider);
        }
        choice.notices = planned.notices(&self.identity.name);
        choice.failures.extend(planned.failures);

        self.leave_lost_namespaces(&mut selected, &mut choice);

        // The archive has unselected objects too, because a selected workload brings its PVCs.
        let has_work = selected.restored.iter().any(|it| undo.is_selected(&it.key));
        if has_work {
            let restored =
                selected.restored.iter().map(|it| planned.adjusted.get(&it.key).unwrap_or(it));
            let restored = Vec::from_iter(restored);
            choice.chosen.push(self.write(&restored, planned.overwrites).await?);
        }

        let mut outside = vec![];
        if has_work || undo.source.ids.is_some() {
            outside = self.outside(&files, &selected).await?;
        }

        selected.restored.retain(|it| undo.is_selected(&it.key));
        selected.deleted_earlier.retain(|key| undo.is_selected(key));
        selected.routine.retain(|(key, _)| undo.is_selected(key));
        choice.notices.extend(notices::of_site(&self.identity, &selected));
        let period = self.since..=undo.source.until_time.unwrap_or(self.now);
        Ok(Part {
            has_changes: self
                .change_files
                .iter()
                .any(|it| it.content != REPAIRS && period.contains(&it.time)),
            outside,
            choice,
            restored: selected.restored.iter().map(|it| it.key.clone()).collect(),
            routine: selected.routine.iter().map(|(key, class)| ((*key).clone(), *class)).collect(),
            gaps: SiteGaps {
                site: self.identity,
                gaps: self.gaps,
                remedy: self.backed_up.map_or(Remedy::OnlyVolumes, |_| Remedy::Backups),
            },
        })
    }

    /// Writes nothing, and reads no changes after the deadline.
    pub async fn suspects(mut self, deadline: Instant) -> Result<Suspects, SourceError> {
        let (files, _) = self.list_journal().await?;
        let until = self.undo.source.until_time.unwrap_or(self.now);
        let in_period = files.iter().filter(|it| (self.since..=until).contains(&it.time));
        if let Some(unread) = in_period.rev().nth(MAX_LISTED_FILES) {
            let cause = "the Site has too many; to list earlier ones, set untilTime";
            self.gaps.push(Gap::new(self.since, unread.time, cause));
            self.since = unread.time;
        }
        self.read_journal(&files).await?;
        if let Some(first) = self.unread.first().filter(|it| it.time <= until) {
            let cause = "the Site has too many; to list later ones, raise sinceTime";
            self.gaps.push(Gap::new(first.time, until, cause));
        }

        let observed = self.observe().await.map_err(unavailable)?;
        let site = Arc::new(self.identity.clone());
        let deletion = |it: &Version| Deletion {
            site: site.clone(),
            time: it.seen,
            kind: it.key.qualified_kind(),
            object: it.key.displayed(),
        };
        let deletions =
            self.select(&observed, BTreeSet::new()).suspect.into_iter().map(deletion).collect();

        self.gaps.retain(Gap::needs_backup);
        let (changes, has_all_changes) = match self.undo.source.changes {
            true => recorded::suspects(self.undo, &self.site, &self.change_files, deadline).await,
            false => (vec![], true),
        };
        let gaps = SiteGaps { site: self.identity, gaps: self.gaps, remedy: Remedy::NotListed };
        Ok(Suspects { deletions, gaps, changes, has_all_changes })
    }

    async fn outside(
        &self,
        files: &[BinFile],
        selected: &Selected<'_>,
    ) -> Result<Vec<(ObjectKey, Time)>, SourceError> {
        let end = files.partition_point(|it| it.time < self.since);
        let last_files = &files[end.saturating_sub(MAX_SAMPLED_FILES)..end];
        let is_recent = |file: &BinFile| self.since.seconds_since(file.time) <= LEAD_SECONDS;
        let restored: HashSet<_> = selected.restored.iter().map(|it| &it.key).collect();
        let (mut before, _) =
            read::read(self.undo.store, &self.identity, last_files, is_recent, |key| {
                !restored.contains(key)
            })
            .await
            .map_err(|it| store_error(&it))?;
        before.retain(|it| classify(it.lifetime, Evidence::usual(it.lifetime)).is_none());

        let all = before.iter().chain(selected.after.iter().copied());
        Ok(all
            .filter(|it| self.undo.is_selected(&it.key))
            .map(|it| (it.key.clone(), it.seen))
            .collect())
    }

    /// Returns the files with deletions of this Site object, and those of earlier ones with its ID.
    async fn list_journal(&mut self) -> Result<(Vec<BinFile>, Vec<BinFile>), SourceError> {
        let directory = layout::site_directory(&self.identity.id);
        let mut files =
            self.undo.store.bin_files(&directory).await.map_err(|it| store_error(&it))?;
        files.retain(|it| self.site.history().owns(it.time));
        self.change_files = files
            .extract_if(.., |it| has_changes(it) && it.site_uid == self.identity.uid)
            .collect();
        let journal = files.into_iter().filter(|it| it.content == JOURNAL);
        Ok(journal.partition(|it| it.site_uid == self.identity.uid))
    }

    /// Records a permanent error as a failure, and returns one that is worth a retry.
    fn record(&mut self, error: &StoreError) -> Result<(), SourceError> {
        if error.is_transient() {
            return Err(store_error(error));
        }
        self.failures.push(failure(
            &self.identity.name,
            None,
            Reason::ArchiveInvalid,
            error.to_string(),
        ));
        Ok(())
    }

    async fn read_journal(&mut self, files: &[BinFile]) -> Result<(), SourceError> {
        let namespaces = self.site.namespace_names();
        let is_own = |key: &ObjectKey| is_inside(&namespaces, key);
        let files = &files[files.partition_point(|it| it.time < self.since)..];
        for (index, file) in files.iter().enumerate() {
            if self.archives.versions.len() > MAX_DELETIONS {
                self.unread = files[index..].to_vec();
                break;
            }
            let expected = Expected { site: self.identity.clone(), digest: None };
            let read = self.archives.read(
                self.undo.store,
                &file.location,
                expected,
                Origin::Deletion,
                is_own,
            );
            if let Err(error) = read.await {
                self.record(&error)?;
                self.gaps.push(Gap::new(file.time, file.time, "a file of the journal is invalid"));
            }
        }

        // The time in a file's name is not signed.
        self.archives.versions.retain(|it| it.seen >= self.since);
        self.archives.versions.extend(self.undo.claims_of(&self.site));
        Ok(())
    }

    /// Adds the objects that may have been deleted during the gaps.
    async fn read_backups(&mut self, journal: &[BinFile]) -> Result<(), SourceError> {
        let store = self.undo.store;
        let period =
            self.gaps.iter().map(|it| it.from).min().zip(self.gaps.iter().map(|it| it.to).max());
        if period.is_some() || self.archives.versions.iter().any(|it| self.undo.has_lost_volume(it))
        {
            self.backups = self.undo.backups_of(&self.site).await?;
        }
        let Some((from, to)) = period else { return Ok(()) };

        // Only the journal proves that no DeletionRequest has removed an App or a namespace.
        let namespaces = self.site.namespace_names();
        let is_wanted = |key: &ObjectKey| {
            is_inside(&namespaces, key)
                && !is_app(key)
                && !is_namespace(key)
                && self.gaps.iter().any(|it| it.concerns(key))
        };
        let mut errors = vec![];
        for entry in backups_for(&self.backups, from, to) {
            let expected =
                Expected { site: entry.site.clone(), digest: Some(entry.digest.clone()) };
            match self
                .archives
                .read(store, &entry.location, expected, Origin::Backup, is_wanted)
                .await
            {
                Ok(()) => self.backed_up = self.backed_up.or(Some(entry.time)),
                Err(error) => errors.push(error),
            }
        }

        let (earlier, invalid) = read::deleted_before(
            store,
            &self.identity,
            journal,
            &self.archives.versions,
            self.since,
        )
        .await
        .map_err(|it| store_error(&it))?;
        self.earlier = earlier;
        errors.iter().chain(&invalid).try_for_each(|error| self.record(error))
    }

    /// Leaves the unread deletions to the next undo. That one overwrites nothing, so their objects
    /// must not come back from an older backup now.
    async fn leave_unread(&mut self) -> Result<(), SourceError> {
        let Some(first) = self.unread.first() else { return Ok(()) };
        if self.undo.source.until_time.is_none_or(|until| first.time <= until) {
            self.failures.push(failures::too_many(&self.identity, MAX_DELETIONS, first.time));
        }

        let versions = &mut self.archives.versions;
        let invalid =
            read::remove_outdated(self.undo.store, &self.identity, &self.unread, versions)
                .await
                .map_err(|it| store_error(&it))?;
        invalid.iter().try_for_each(|error| self.record(error))
    }

    /// Fails the Site if it may have lost something that this undo cannot bring back.
    async fn check_coverage(&mut self, mut foreign: Vec<BinFile>) -> Result<(), SourceError> {
        let unusable = self.gaps.iter().filter(|gap| gap.object.is_some());
        self.failures.extend(unusable.map(|gap| failures::unusable(&self.identity, gap)));

        let is_uncovered = |gap: &&Gap| {
            gap.object.is_none()
                && gap.needs_backup()
                && self.backed_up.is_none_or(|time| time > gap.to)
        };
        if !self.undo.has_bin(&self.site) {
            self.failures.push(failures::bin_off(&self.site));
        } else if let Some(gap) = self.gaps.iter().filter(is_uncovered).max_by_key(|it| it.to) {
            self.failures.push(failures::uncovered(&self.identity, gap));
        }

        let source = self.undo.source;
        let period = source.since_time..=source.until_time.unwrap_or(self.now);
        foreign.retain(|it| period.contains(&it.time));
        if !foreign.is_empty() {
            let lineage = self.undo.store.lineage(&self.identity.id, Some(&self.site)).await;
            let history = lineage.map_err(|it| store_error(&it))?.current();
            foreign.retain(|it| history.owns(it.time));
        }
        foreign.truncate(MAX_SAMPLED_FILES);
        let (deleted, _) =
            read::read(self.undo.store, &self.identity, &foreign, |_| true, |_| true)
                .await
                .map_err(|it| store_error(&it))?;
        self.failures.extend(failures::before_creation(&self.identity, self.since, &deleted));
        Ok(())
    }

    /// Also removes the versions that cannot come back, so that they block nothing else.
    async fn observe(&mut self) -> crate::cluster::Result<Observed> {
        let Undo { ctx, coverage, disks, broken_kinds, .. } = self.undo;
        let versions = &mut self.archives.versions;

        let broken: Vec<_> =
            versions.extract_if(.., |it| broken_kinds.contains(&it.key.qualified_kind())).collect();
        self.failures.extend(failures::unreadable(
            &self.identity,
            broken.iter().map(|it| &it.key).filter(|key| self.undo.is_selected(key)),
        ));
        observe::without_reinstalled(ctx, versions).await?;

        // An App in the journal was not purged. It comes back only with its namespace.
        let is_lost = |key: &ObjectKey| {
            self.lost_namespaces.contains_key(key.namespace.as_ref().unwrap_or(&key.name))
        };
        let mut apps = observe::apps(ctx, versions).await?;
        for app in versions.iter().rev().filter(|it| is_app(&it.key)) {
            let name = app.key.claim_name();
            if is_lost(&app.key) || apps.contains_key(&name) {
                apps.insert(name, app.instance.created);
            }
        }
        versions.retain(|it| !is_app(&it.key) && !is_namespace(&it.key) || is_lost(&it.key));

        let would_be_recorded = |key: &ObjectKey| {
            let watch = coverage.kinds.get(&key.qualified_kind());
            watch.is_some_and(|it| !it.is_unused)
                && !coverage
                    .excluded_by(&self.site.spec.policy_ref.name)
                    .contains(&key.qualified_kind())
                && !is_app(key)
                && self.unread.is_empty()
                && !self.gaps.iter().any(|it| it.concerns(key))
        };
        let gone_owners = observe::gone_owners(ctx, versions, would_be_recorded).await?;
        let live = observe::live(ctx, versions).await?;
        let namespaces = self.site.namespace_names();
        let members = namespaces.iter().filter_map(|name| disks.members.get(name)).flatten();
        Ok(Observed { live, apps, members: members.cloned().collect(), gone_owners })
    }

    fn select<'b>(&'b self, observed: &'b Observed, needed: BTreeSet<ObjectKey>) -> Selected<'b> {
        let Observed { live, apps, members, gone_owners } = observed;
        select(&Facts {
            since: self.since,
            until: self.undo.source.until_time,
            include: self.undo.include,
            needed,
            earlier: &self.earlier,
            versions: &self.archives.versions,
            volumes: &self.undo.disks.volumes,
            live,
            apps,
            members,
            gone_owners,
        })
    }

    /// Takes the objects of each lost namespace that cannot come back out of the undo.
    fn leave_lost_namespaces(&self, selected: &mut Selected<'_>, choice: &mut Choice) {
        let has_lost_all = self.lost_namespaces.len() == self.site.namespace_names().len();
        for (name, state) in &self.lost_namespaces {
            let Some(problem) = self.check_namespace(name, state, selected) else { continue };

            let left: Vec<_> =
                selected.restored.extract_if(.., |it| it.key.home() == Some(name)).collect();
            let is_wanted = left.iter().any(|it| self.undo.is_selected(&it.key));
            // A gap may hide the namespace's deletion.
            let may_be_accident = has_lost_all || self.gaps.iter().any(Gap::needs_backup);
            match is_wanted || may_be_accident && self.undo.include.is_empty() {
                true => choice.failures.push(problem),
                false => choice.notices.push(problem),
            }
        }
    }

    /// Returns why a lost namespace cannot come back with its content.
    fn check_namespace(
        &self,
        name: &str,
        state: &State,
        selected: &Selected<'_>,
    ) -> Option<RestoreFailure> {
        let key = ObjectKey::new("", "Namespace", None, name);
        if *state == State::Replaced {
            return Some(failures::replaced_namespace(&self.identity, name));
        }
        let why = if *state != State::Emptied {
            "Kubernetes has not emptied it yet. Undo again later"
        } else if selected.restored.iter().all(|it| it.key != key) {
            "the journal lacks its deletion in this period. Choose an earlier sinceTime"
        } else if !self.undo.include.is_empty() || !self.undo.is_selected(&key) {
            "it comes back only as a whole. Undo without selecting objects"
        } else {
            return None;
        };
        Some(failures::lost_namespace(&self.identity, name, why))
    }

    async fn write(
        &self,
        restored: &[&Version],
        overwrites: Overwrites,
    ) -> Result<Chosen, SourceError> {
        let written =
            self.archives.write(self.undo.store, &self.site, restored, self.since, self.now);
        let backup = written.await.map_err(|it| store_error(&it))?;

        let uses_backups =
            restored.iter().any(|it| it.origin == Origin::Backup || self.undo.has_lost_volume(it));
        let earlier = backups_for(&self.backups, self.since, self.now)
            .into_iter()
            .rev()
            .filter(|_| uses_backups);
        Ok(Chosen {
            site: self.identity.clone(),
            backup,
            time: self.since,
            app: None,
            earlier: earlier
                .map(|it| Earlier { site: it.site.clone(), backup: it.as_backup() })
                .collect(),
            overwrites,
            recreates_namespace: restored.iter().any(|it| is_namespace(&it.key)),
        })
    }
}
