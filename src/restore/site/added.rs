//! Removes the objects that the undone events have added. An object is deleted only while a
//! verified backup has its content.

use std::collections::BTreeSet;
use std::time::Duration;

use super::attempt::{Created, Interrupted, Saved};
use super::context::RestoreContext;
use super::permit::require;
use crate::cluster::ObjectVersion;
use crate::cluster::client::impersonate::{Deletion, delete_in_site};
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{Reason, RestoreFailure, Site};
use crate::restore::action::Action;
use crate::restore::action::decide::{decide, is_deleting};
use crate::restore::action::facts::Subject;
use crate::restore::archive::Plan;
use crate::restore::gate::decide::Permit;
use crate::restore::gate::facts::Proposal;
use crate::restore::job::{Job, failure};
use crate::restore::removal::{Neighbour, obstacles};

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);
const CHANGED: &str = "it has changed during the undo";

/// Whether the changed objects have got their versions from before the additions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reverts {
    Pending,
    Done,
}

/// Returns the part of a proposal that removes objects.
pub fn of_removals(job: &Job, plan: &Plan, actions: &[(ObjectKey, Action)]) -> Proposal {
    let keys = || plan.items().map(|(key, _)| key.clone());
    Proposal {
        removals: actions
            .iter()
            .filter(|it| it.1 == Action::Remove)
            .map(|it| it.0.clone())
            .collect(),
        built_on: job.follow_up.built_on.clone(),
        earlier: keys().filter(|it| it.group == "apps").collect(),
        ..Proposal::default()
    }
}

impl RestoreContext {
    /// Decides from live reads, for an undo and for its dry run.
    pub async fn plan_removals(
        &self,
        job: &Job,
        reverts: Reverts,
    ) -> Result<Vec<(ObjectKey, Action)>, Interrupted> {
        let mut all = vec![];
        for (key, fingerprint) in &job.follow_up.removals {
            let live = self.cluster.read_object(key).await?;
            let live = live.as_ref().map(|(_, live)| live);
            all.push((
                key.clone(),
                decide(&self.rules, key, Subject::Added { live, fingerprint, need: Ok(None) }),
            ));
        }
        let wanted: BTreeSet<_> = all
            .iter()
            .filter(|(_, it)| *it == Action::Remove)
            .map(|(key, _)| key.clone())
            .collect();
        if wanted.is_empty() {
            return Ok(all);
        }

        let mut neighbours = self.neighbours(&wanted).await;
        for it in neighbours
            .iter_mut()
            .flatten()
            .filter(|it| reverts == Reverts::Pending && job.overwrites.contains_key(&it.key))
        {
            it.uses.clear();
        }
        let staying = match self.ban_on_removals(job).await? {
            Some(ban) => Err(ban),
            None => neighbours.map(|all| obstacles(&wanted, &all)),
        };
        for (key, action) in &mut all {
            let need = staying.as_ref().map(|it| it.get(key));
            if wanted.contains(key) && need != Ok(None) {
                let live = self.cluster.read_object(key).await?;
                let live = live.as_ref().map(|(_, live)| live);
                *action = decide(
                    &self.rules,
                    key,
                    Subject::Added { live, fingerprint: &job.follow_up.removals[key], need },
                );
            }
        }
        Ok(all)
    }

    /// The admission policies exempt the operator from both of these.
    async fn ban_on_removals(&self, job: &Job) -> Result<Option<(Reason, String)>, Interrupted> {
        if self.live(job).await?.as_ref().is_none_or(shows_hold) {
            return Ok(Some((Reason::LegalHold, "the Site is under a legal hold".to_owned())));
        }
        let why =
            "deletions are frozen. Run `kubectl reprieve unfreeze --reason TEXT`, and undo again";
        Ok(is_frozen(&self.cluster.client).await?.then(|| (Reason::Frozen, why.to_owned())))
    }

    async fn neighbours(
        &self,
        wanted: &BTreeSet<ObjectKey>,
    ) -> Result<Vec<Neighbour>, (Reason, String)> {
        let unknown = |error: String| {
            (Reason::DiscoveryFailed, format!("its dependents are unknown: {error}"))
        };
        let namespaces: BTreeSet<_> = wanted.iter().filter_map(|it| it.namespace.clone()).collect();
        let served =
            self.cluster.kinds(KINDS_MAX_AGE).await.map_err(|it| unknown(it.to_string()))?;

        let mut all = vec![];
        for kind in Vec::from_iter(served.namespaced_data()) {
            let listed =
                in_namespaces(&self.cluster.client, kind, &namespaces, |live| Neighbour::of(&live))
                    .await;
            all.extend(listed.map_err(|it| unknown(it.to_string()))?.into_iter().flatten());
        }

        Ok(all)
    }

    pub async fn remove_additions(
        &self,
        job: &Job,
        site: &Site,
        plan: &Plan,
        saved: &Saved,
        created: &mut Created,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut failures = vec![];

        // The gate has counted on the other writes, and one of them may have failed.
        let mut actions = self.plan_removals(job, Reverts::Done).await?;
        let permit = match self.admit(job, site, &of_removals(job, plan, &actions)).await {
            Err(Interrupted::Failed(refusal)) => return Ok(refusal),
            verdict => verdict?,
        };

        // A workload goes before what it uses, which stays if that fails.
        actions.sort_by_key(|(key, _)| key.group.is_empty());
        let mut refused = None;

        for (key, mut action) in actions {
            if let Action::Remove = action {
                action = match refused.as_ref().filter(|_| key.group.is_empty()) {
                    Some(user) => {
                        Action::Refuse(Reason::Conflict, format!("{user} stays, and may use it"))
                    }
                    None => self.remove(&permit, job, &key, saved).await?,
                };
                if matches!(action, Action::Refuse(..)) && !key.group.is_empty() {
                    refused = Some(key.clone());
                }
            }

            let report =
                |reason, what: &str| failure(&job.name, None, reason, format!("{key} {what}"));
            match action {
                Action::Keep(reason, why) => {
                    created.notices.push(report(reason, &format!("was not removed, because {why}")))
                }
                Action::Refuse(reason, why) => {
                    failures.push(report(reason, &format!("was not removed, because {why}")))
                }
                _ => {
                    created.notices.push(report(Reason::Removed, "was saved and removed"));
                    created.removed.push(key);
                }
            }
        }
        Ok(failures)
    }

    async fn remove(
        &self,
        permit: &Permit,
        job: &Job,
        key: &ObjectKey,
        saved: &Saved,
    ) -> Result<Action, Interrupted> {
        require(permit, key)?;
        let Some((kind, live)) = self.cluster.read_object(key).await? else {
            return Ok(Action::Nothing);
        };
        let is_saved = match saved {
            Ok(all) => all.get(key).is_some_and(|it| !Content::of(&live).differs_from(it, true)),
            Err((_, why)) => {
                return Ok(Action::Refuse(
                    Reason::NoSafetyBackup,
                    format!("it is not saved: {why}"),
                ));
            }
        };
        let subject = Subject::Added {
            live: Some(&live),
            fingerprint: &job.follow_up.removals[key],
            need: Ok(None),
        };
        if !is_saved || decide(&self.rules, key, subject) != Action::Remove {
            return Ok(Action::Refuse(Reason::Conflict, CHANGED.to_owned()));
        }

        // A workload stays until its Pods are gone, so that the undo can wait for that.
        let propagation = if key.group == "apps" { "Foreground" } else { "Background" };
        let uid = live["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let object: kube::api::DynamicObject =
            serde_json::from_value(live).map_err(kube::Error::SerdeError)?;
        let deletion = Deletion {
            namespace: key.namespace.as_deref().unwrap_or_default(),
            collection: &kind.path(key.namespace.as_deref()),
            object: &ObjectVersion::of(&object),
            propagation,
            dry_run: false,
        };
        self.attribute(job, key);
        match self
            .cluster
            .journal
            .remove(&uid, delete_in_site(&self.cluster.client, deletion))
            .await
        {
            Ok(()) => Ok(Action::Remove),
            Err(error) if error.is_conflict() => Err(error.into()),
            Err(error) => {
                Ok(Action::Refuse(Reason::Conflict, format!("the request has failed: {error}")))
            }
        }
    }

    /// Waits until the removed objects are gone. Returns a failure for each that is not.
    pub(super) async fn check_removed(
        &self,
        site: &str,
        created: &Created,
        wait_expired: bool,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut failures = vec![];
        for key in &created.removed {
            let Some((_, live)) = self.cluster.read_object(key).await? else { continue };
            let (reason, why) = match is_deleting(&live) {
                true => (Reason::WaitingForReady, format!("{key} is still being deleted")),
                false => (
                    Reason::Conflict,
                    format!("{key} was added again; stop whatever applies it, and undo that entry"),
                ),
            };
            if is_deleting(&live) && !wait_expired {
                return Err(Interrupted::Waiting(reason, why));
            }
            failures.push(failure(site, None, reason, why));
        }
        Ok(failures)
    }
}
