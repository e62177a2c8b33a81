//! Gathers the deletions of one Site, and writes the archive that reverses them.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::changes::reads::{self, Scope};
use super::changes::recorded::{self, Recorded};
use super::databases::{self, LiveMember};
use super::decide::{Facts, Selected, backups_for, select};
use super::deletions::Deletions;
use super::fleet::{Undo, unavailable};
use super::namespaces::State;
use super::notices::{self, Remedy, SiteGaps};
use super::replayed::Uncertain;

use super::{changes, failures, observe, other_entries};
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Evidence, Routine, classify};
use crate::journal::archives::Archives;
use crate::journal::facts::{Instance, Origin, Version};
use crate::journal::read::{Journal, Query};
use crate::kinds::{HealthState, Reason, RestoreFailure, Site, Time, names};
use crate::restore::ending::Ending;
use crate::restore::job::{Earlier, FollowUp, Overwrites, failure};
use crate::restore::plan::value::acts_by_itself;
use crate::restore::source::selection::{Choice, Chosen, SiteReversal, SourceError, store_error};
use crate::restore::tenants::Verdicts;
use crate::store::{CatalogueEntry, Identity};

/// A deletion this long before the period may be the real start of the accident.
const LEAD_SECONDS: i64 = 300;
/// So many files or objects are read to name some of the deletions that an undo does not cover.
const MAX_SAMPLED: usize = 10;

pub struct SiteUndo<'a> {
    undo: &'a Undo<'a>,
    site: Site,
    identity: Identity,
    since: Time,
    now: Time,
    lost_namespaces: HashMap<String, State>,
    journal: Journal,
    /// The journal of earlier Site objects with the same ID.
    foreign: Journal,
    archives: Archives,
    /// It also gets the versions from volumes and backups.
    deletions: Deletions,
    backups: Vec<CatalogueEntry>,
    /// The time of the oldest backup that was read for the gaps.
    backed_up: Option<Time>,
    /// The deletions between the backups and `since`.
    earlier: Vec<Version>,
    /// The removals by earlier undos, which stay.
    spared: Vec<Version>,
    uncertain: Uncertain,
}

/// What the cluster says about the deleted objects. See [`Facts`].
struct Observed {
    live: HashMap<ObjectKey, Instance>,
    apps: HashMap<String, Option<Time>>,
    members: Vec<LiveMember>,
    retired: HashSet<String>,
    gone_owners: HashSet<String>,
}

/// One Site's part of an undo.
pub struct Part {
    pub choice: Choice,
    /// The start of its period.
    pub since: Time,
    pub gaps: SiteGaps,
    pub restored: Vec<ObjectKey>,
    pub routine: Vec<(ObjectKey, Routine)>,
    /// The deletions shortly before the period, and after it.
    pub outside: Vec<(ObjectKey, Time)>,
    /// Whether the period has changes.
    pub has_changes: bool,
    /// Whether its tenant is not flagged, and may get more than missing data back.
    pub may_need_consent: bool,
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

/// Returns some deletions for a message, so the gaps do not matter.
async fn sample(
    journal: &Journal,
    query: Query,
    is_wanted: impl Fn(&ObjectKey) -> bool,
) -> Result<Vec<Version>, SourceError> {
    let entries = journal.read(&mut Archives::default(), query, is_wanted).await;
    Ok(entries.map_err(|it| store_error(&it))?.versions)
}

impl<'a> SiteUndo<'a> {
    pub async fn open(undo: &'a Undo<'a>, site: Site) -> Result<Self, SourceError> {
        let journals = undo.journals_of(&site).await?;
        Ok(Self::new(undo, site, journals))
    }

    pub fn new(undo: &'a Undo<'a>, site: Site, (journal, foreign): (Journal, Journal)) -> Self {
        Self {
            uncertain: Uncertain::default(),
            identity: Identity::of(&site),
            since: Undo::own_since(&site, &journal, undo.source.since_time),
            now: undo.ctx.now(),
            lost_namespaces: undo.namespaces.lost_by(&site),
            archives: Archives::new(undo.source.changes),
            deletions: Deletions::default(),
            backups: vec![],
            backed_up: None,
            earlier: vec![],
            spared: vec![],
            journal,
            foreign,
            undo,
            site,
        }
    }

    pub async fn choose(mut self) -> Result<Part, SourceError> {
        let undo = self.undo;
        self.read_deletions().await?;
        self.read_backups().await?;
        // An undo of named objects or entries asks for no others.
        if undo.include.is_empty() && !undo.source.has_entries() {
            self.check_coverage().await?;
        }

        let observed = self.observe().await.map_err(unavailable)?;
        if let Some(claim) =
            databases::awaiting_collection(&self.deletions.versions, &observed.members, self.now)
        {
            let why =
                format!("waiting for the garbage collector to reach {claim}, whose owner is gone");
            return Err(SourceError::Waiting(Reason::Progressing, why));
        }

        let recorded =
            if undo.source.changes { self.read_changes().await? } else { Recorded::default() };
        let mut uncertain = std::mem::take(&mut self.uncertain);

        let mut choice =
            Choice { failures: std::mem::take(&mut self.deletions.failures), ..Choice::default() };
        let described = undo.described_in(&self.site).await.map_err(unavailable)?;
        let scope = Scope {
            site: &self.identity,
            request: undo.source,
            since: self.since,
            include: undo.include,
            exclude: undo.exclude,
            volumes: &undo.disks.volumes,
            lost_namespaces: self.lost_namespaces.keys().collect(),
            described: &described,
            reads: &reads::Cluster { undo, archives: &self.archives },
        };
        let planned = Box::pin(changes::plan(&scope, &recorded, self.facts(&observed))).await;
        let (mut selected, mut planned) = planned.map_err(unavailable)?;
        choice.notices = planned.notices(&self.identity.name);
        choice.failures.extend(planned.failures(&self.identity.name));
        choice.failures.extend(planned.repetitions(&self.identity));
        uncertain.left.retain(|key| {
            undo.is_selected(key)
                && selected.restored.iter().all(|it| it.key != *key || it.is_change())
        });
        uncertain.undone.retain(|key| undo.is_selected(key));
        choice.failures.extend(uncertain.failure(&self.identity.name));
        choice.notices.extend(uncertain.notice(&self.identity.name));

        self.leave_lost_namespaces(&mut selected, &mut choice);

        let window = undo.coverage.policies.get(&self.site.spec.policy_ref.name);
        choice.reversals.extend(planned.reversal(self.since).zip(window).map(
            |(reversal, window)| SiteReversal {
                site: self.identity.clone(),
                keep_seconds: window.seconds,
                reversal,
            },
        ));
        let events =
            Vec::from_iter(recorded.versions.values().flatten().chain(&self.deletions.versions));
        let missing = Box::pin(other_entries::find(
            undo,
            &self.site,
            &self.journal,
            &self.archives,
            &events,
            &selected.restored,
        ))
        .await
        .map_err(unavailable)?;
        planned.follow_up.stays_down = missing.is_some();
        choice.failures.extend(missing);

        // The archive has unselected objects too, because a selected workload brings its PVCs.
        let has_work = planned.follow_up.has_writes()
            || selected.restored.iter().any(|it| undo.is_selected(&it.key));
        let is_sensitive =
            |it: &&Version| acts_by_itself(&it.key) || it.key.is_rbac() || it.key.is_pvc();
        let may_change = undo.source.revert
            || planned.follow_up.has_writes()
            || !planned.overwrites.is_empty()
            || selected.restored.iter().any(is_sensitive);
        if has_work {
            planned.follow_up.reversal =
                choice.reversals.pop().map(|it| (it.reversal, it.keep_seconds));

            let claims = selected.restored.iter().filter(|it| it.key.is_pvc());
            planned.follow_up.claims_deleted =
                claims.map(|it| it.details.earliest.unwrap_or(it.seen)).min();
            planned.follow_up.state =
                described.iter().flat_map(|it| it.state()).map(|(key, _)| key).collect();

            let overwrites = std::mem::take(&mut planned.overwrites);
            let follow_up = std::mem::take(&mut planned.follow_up);
            choice
                .chosen
                .push(self.write(&planned.archive(&selected), overwrites, follow_up).await?);
        }

        let is_down = self.site.serving().is_some_and(|it| it.state == HealthState::Down);
        let is_concerned = undo.source.ids.is_some() || is_down && !selected.suspect.is_empty();
        if !has_work && is_concerned && undo.include.is_empty() && undo.exclude.is_empty() {
            choice.failures.extend(self.outages().await.map_err(unavailable)?);
        }
        let mut outside = vec![];
        if !undo.source.has_entries() && (has_work || undo.source.ids.is_some()) {
            outside = self.outside(&selected).await?;
        }

        selected.restored.retain(|it| undo.is_selected(&it.key));
        selected.deleted_earlier.retain(|key| undo.is_selected(key));
        selected.routine.retain(|(key, _)| undo.is_selected(key));
        choice.failures.extend(notices::doubtful_volumes(&self.identity, &selected));
        choice.failures.extend(notices::doubtful_keys(&self.identity, &selected));
        choice.notices.extend(notices::of_site(&self.identity, &selected));
        let period = self.since..=undo.source.until_time.unwrap_or(self.now);
        Ok(Part {
            has_changes: self.journal.has(Origin::Change, &period),
            since: self.since,
            may_need_consent: has_work && may_change && !self.site.is_flagged(),
            outside,
            choice,
            restored: selected.restored.iter().map(|it| it.key.clone()).collect(),
            routine: selected.routine.iter().map(|(key, class)| ((*key).clone(), *class)).collect(),
            gaps: SiteGaps {
                site: self.identity,
                // The gaps that are near an entry were named when it was looked up.
                gaps: if undo.source.has_entries() { vec![] } else { self.deletions.gaps },
                remedy: self.backed_up.map_or(Remedy::OnlyVolumes, |_| Remedy::Backups),
            },
        })
    }

    /// Returns the UIDs of those deleted objects that may have been lost by accident.
    pub async fn suspects(
        mut self,
        deleted: Vec<Version>,
    ) -> crate::cluster::Result<HashSet<String>> {
        self.deletions.versions = deleted;
        let observed = self.observe().await?;
        Ok(select(&self.facts(&observed))
            .suspect
            .iter()
            .map(|it| it.instance.uid.clone())
            .collect())
    }

    async fn read_changes(&mut self) -> Result<Recorded, SourceError> {
        let Undo { source, include, .. } = self.undo;
        let is_wanted = recorded::wanted_by(self.undo, &self.site);
        let changes =
            self.journal.read(&mut self.archives, Query::changes(self.since), &is_wanted).await;
        let mut changes = changes.map_err(|it| store_error(&it))?;
        self.uncertain.sort_out(source, include, &mut changes.versions);

        let query = Query::creations(self.since);
        let creations = self
            .journal
            .read(&mut self.archives, query, &is_wanted)
            .await
            .map_err(|it| store_error(&it))?;
        changes.versions.extend(creations.versions);
        changes.versions.append(&mut self.spared);
        changes.gaps.extend(creations.gaps.into_iter().filter(|_| source.remove_added));
        let mut recorded = Recorded::of(changes, self.since);
        recorded
            .add_undone(&self.journal, &mut self.archives, self.since, &self.deletions.versions)
            .await
            .map_err(|it| store_error(&it))?;
        Ok(recorded)
    }

    /// Judges a Site that has nothing to undo. It is not waited for, because nothing has been repaired.
    async fn outages(&self) -> crate::cluster::Result<Vec<RestoreFailure>> {
        let name = &self.identity.name;
        let verdicts = Verdicts::of_untouched(self.undo.ctx, name).await?;
        Ok(match verdicts.ending(name, &[]) {
            Ending::Failed(failures) => failures,
            Ending::Verified | Ending::Waiting(_) => vec![],
        })
    }

    async fn outside(
        &self,
        selected: &Selected<'_>,
    ) -> Result<Vec<(ObjectKey, Time)>, SourceError> {
        let until = self.since.plus_seconds(-1);
        let query = Query {
            until: Some(until),
            last_files: Some((MAX_SAMPLED, until)),
            ..Query::deletions(self.since.plus_seconds(-LEAD_SECONDS))
        };
        let restored: HashSet<_> = selected.restored.iter().map(|it| &it.key).collect();
        let mut before = sample(&self.journal, query, |key| !restored.contains(key)).await?;
        before.retain(|it| classify(it.lifetime, Evidence::usual(it.lifetime)).is_none());

        let all = before.iter().chain(selected.after.iter().copied());
        Ok(all
            .filter(|it| self.undo.is_selected(&it.key))
            .map(|it| (it.key.clone(), it.seen))
            .collect())
    }

    async fn read_deletions(&mut self) -> Result<(), SourceError> {
        let Undo { source, include, .. } = self.undo;
        let since = self.since.plus_seconds(-source.lead_seconds());
        let query = Query::deletions(Undo::own_since(&self.site, &self.journal, since));
        let namespaces = self.site.namespace_names();
        let is_own = |key: &ObjectKey| is_inside(&namespaces, key);
        let entries = self.journal.read(&mut self.archives, query, is_own).await;
        let mut entries = entries.map_err(|it| store_error(&it))?;

        self.spared = source.take_spared(include, &mut entries.versions);
        self.uncertain.sort_out(source, include, &mut entries.versions);
        self.deletions = Deletions::of(&self.identity, entries, self.undo.source.until_time);
        self.deletions.versions.extend(self.undo.claims_of(&self.site, self.since));
        Ok(())
    }

    /// Adds the objects that may have been deleted during the gaps.
    async fn read_backups(&mut self) -> Result<(), SourceError> {
        let store = self.undo.store;
        let period = self
            .deletions
            .gaps
            .iter()
            .map(|it| it.from)
            .min()
            .zip(self.deletions.gaps.iter().map(|it| it.to).max())
            .filter(|_| !self.undo.source.has_entries());
        if period.is_some()
            || self.deletions.versions.iter().any(|it| self.undo.has_lost_volume(it))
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
                && self.deletions.gaps.iter().any(|it| it.concerns(key))
        };
        for entry in backups_for(&self.backups, from, to) {
            match self.archives.read_backup(store, entry, is_wanted).await {
                Ok(versions) => {
                    self.deletions.versions.extend(versions);
                    self.backed_up = self.backed_up.or(Some(entry.time));
                }
                Err(error) if error.is_transient() => return Err(store_error(&error)),
                Err(error) => {
                    let why = error.to_string();
                    let invalid = failure(&self.identity.name, None, Reason::ArchiveInvalid, why);
                    self.deletions.failures.push(invalid);
                }
            }
        }

        let Self { deletions, journal, identity, .. } = self;
        let earlier = deletions.before(journal, identity, self.since).await;
        self.earlier = earlier.map_err(|it| store_error(&it))?;
        deletions.leave_unread(journal, identity).await.map_err(|it| store_error(&it))
    }

    /// Fails the Site if it may have lost something that this undo cannot bring back.
    async fn check_coverage(&mut self) -> Result<(), SourceError> {
        let unusable = self.deletions.gaps.iter().filter(|gap| gap.object.is_some());
        self.deletions.failures.extend(unusable.map(|gap| failures::unusable(&self.identity, gap)));

        let is_uncovered = |gap: &&Gap| {
            gap.object.is_none()
                && gap.needs_backup()
                && self.backed_up.is_none_or(|time| time > gap.to)
        };
        if !self.undo.has_bin(&self.site) {
            self.deletions.failures.push(failures::bin_off(&self.site));
        } else if let Some(gap) =
            self.deletions.gaps.iter().filter(is_uncovered).max_by_key(|it| it.to)
        {
            self.deletions.failures.push(failures::uncovered(&self.identity, gap));
        }

        let source = self.undo.source;
        let period = source.since_time..=source.until_time.unwrap_or(self.now);
        if !self.foreign.has(Origin::Deletion, &period) {
            return Ok(());
        }
        let lineage = self.undo.store.lineage(&self.identity.id, Some(&self.site)).await;
        let history = lineage.map_err(|it| store_error(&it))?.current();
        let foreign = self.foreign.clone().of_history(&history).with_limit(MAX_SAMPLED);
        let query = Query { until: source.until_time, ..Query::deletions(source.since_time) };
        let deleted = sample(&foreign, query, |_| true).await?;
        self.deletions.failures.extend(failures::before_creation(
            &self.identity,
            self.since,
            &deleted,
        ));
        Ok(())
    }

    /// Also removes the versions that cannot come back, so that they block nothing else.
    async fn observe(&mut self) -> crate::cluster::Result<Observed> {
        let Undo { ctx, coverage, disks, broken_kinds, .. } = self.undo;
        let versions = &mut self.deletions.versions;

        let broken: Vec<_> =
            versions.extract_if(.., |it| broken_kinds.contains(&it.key.qualified_kind())).collect();
        self.deletions.failures.extend(failures::unreadable(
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
                && self.deletions.unread_since.is_none()
                && !self.deletions.gaps.iter().any(|it| it.concerns(key))
        };
        let gone_owners = observe::gone_owners(ctx, versions, would_be_recorded).await?;
        let live = observe::live(ctx, versions).await?;
        let namespaces = self.site.namespace_names();
        let members = namespaces.iter().filter_map(|name| disks.members.get(name)).flatten();
        let members = members.cloned().collect();
        let mut retired = HashSet::new();
        if versions.iter().any(|it| it.key.is_pvc()) {
            retired = databases::retired_replicas(
                &self.undo.described_in(&self.site).await?,
                versions,
                &disks.volumes,
            );
        }
        Ok(Observed { live, retired, apps, members, gone_owners })
    }

    fn facts<'b>(&'b self, observed: &'b Observed) -> Facts<'b> {
        let Observed { live, apps, members, retired, gone_owners } = observed;
        Facts {
            events: self.undo.source.events.as_ref(),
            undoes_all_changes: self.undo.source.changes && !self.undo.source.has_entries(),
            retired,
            since: self.since,
            until: self.undo.source.until_time,
            include: self.undo.include,
            needed: BTreeSet::new(),
            earlier: &self.earlier,
            versions: &self.deletions.versions,
            volumes: &self.undo.disks.volumes,
            requested: &self.undo.disks.requested,
            live,
            apps,
            members,
            gone_owners,
        }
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
            let may_be_accident = has_lost_all || self.deletions.gaps.iter().any(Gap::needs_backup);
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
            "the journal lacks its deletion in this period. Choose an earlier sinceTime (--since)"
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
        follow_up: FollowUp,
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
            follow_up,
            recreates_namespace: restored.iter().any(|it| is_namespace(&it.key)),
        })
    }
}
