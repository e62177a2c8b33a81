//! Removes the objects that the undone events have added. An object is deleted only while a
//! verified backup has its content.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use serde_json::Value;

use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use crate::cluster::ObjectVersion;
use crate::cluster::client::impersonate::{Deletion, delete_in_site};
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::routine::changes::{Content, fingerprint};
use crate::kinds::{Reason, RestoreFailure, Site};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, failure};
use crate::restore::removal::{Neighbour, is_removable, obstacles};

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);
const CHANGED: &str = "it has changed during the undo";

pub enum Verdict {
    Remove,
    Gone,
    /// The undo is complete without it.
    Keep(String),
    Refuse(Reason, String),
}

/// The contents in the safety backup, or why there is none.
pub type SavedAdditions = Result<HashMap<ObjectKey, Content>, String>;

impl RestoreContext {
    /// Decides from live reads, for an undo and for its dry run.
    pub async fn judge_additions(
        &self,
        job: &Job,
    ) -> Result<BTreeMap<ObjectKey, Verdict>, Interrupted> {
        let mut verdicts = BTreeMap::new();
        let mut wanted = BTreeSet::new();
        for key in job.follow_up.removals.keys() {
            match self.cluster.read_object(key).await?.filter(|(_, live)| !is_deleting(live)) {
                None => _ = verdicts.insert(key.clone(), Verdict::Gone),
                Some((_, live)) if is_planned(job, key, &live) => _ = wanted.insert(key.clone()),
                Some(_) => {
                    _ = verdicts
                        .insert(key.clone(), Verdict::Refuse(Reason::Conflict, CHANGED.to_owned()))
                }
            }
        }
        if wanted.is_empty() {
            return Ok(verdicts);
        }

        let neighbours = self.neighbours(job, &wanted).await;
        let staying = match self.ban_on_removals(job).await? {
            Some(ban) => Err(ban),
            None => neighbours.map(|all| obstacles(&wanted, &all)),
        };
        for key in wanted {
            let verdict = match &staying {
                Ok(staying) => staying.get(&key).cloned().map_or(Verdict::Remove, Verdict::Keep),
                Err((reason, why)) => Verdict::Refuse(*reason, why.clone()),
            };
            verdicts.insert(key, verdict);
        }
        Ok(verdicts)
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
        job: &Job,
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
        // A real undo has reverted these by now, to versions from before the additions.
        all.iter_mut()
            .filter(|it| self.is_dry_run && job.overwrites.contains_key(&it.key))
            .for_each(|it| it.uses.clear());
        Ok(all)
    }

    /// Waits for the safety backup. Its failure stops only the removals.
    pub async fn save_additions(
        &self,
        job: &Job,
        plan: &Plan,
        site: &Site,
    ) -> Result<SavedAdditions, Interrupted> {
        if job.follow_up.removals.is_empty() {
            return Ok(Ok(HashMap::new()));
        }
        match self.saved_contents(job, plan, site).await {
            Err(Interrupted::Failed(failures)) => {
                Ok(Err(failures.into_iter().map(|it| it.message).collect()))
            }
            saved => saved.map(Ok),
        }
    }

    pub async fn remove_additions(
        &self,
        job: &Job,
        saved: &SavedAdditions,
        created: &mut Created,
    ) -> Result<(), Interrupted> {
        // A workload goes before what it uses, which stays if that fails.
        let mut verdicts = Vec::from_iter(self.judge_additions(job).await?);
        verdicts.sort_by_key(|(key, _)| key.group.is_empty());
        let mut refused = None;

        for (key, mut verdict) in verdicts {
            if let Verdict::Remove = verdict {
                verdict = match refused.as_ref().filter(|_| key.group.is_empty()) {
                    Some(user) => {
                        Verdict::Refuse(Reason::Conflict, format!("{user} stays, and may use it"))
                    }
                    None => self.remove(job, &key, saved).await?,
                };
                if matches!(verdict, Verdict::Refuse(..)) && !key.group.is_empty() {
                    refused = Some(key.clone());
                }
            }

            let report =
                |reason, what: &str| failure(&job.name, None, reason, format!("{key} {what}"));
            match verdict {
                Verdict::Remove | Verdict::Gone => {
                    created.notices.push(report(Reason::Removed, "was saved and removed"));
                    created.removed.push(key);
                }
                Verdict::Keep(why) => created.notices.push(report(
                    Reason::ChangesNotUndone,
                    &format!("was not removed, because {why}"),
                )),
                Verdict::Refuse(reason, why) => {
                    created.refused.push(report(reason, &format!("was not removed, because {why}")))
                }
            }
        }
        Ok(())
    }

    async fn remove(
        &self,
        job: &Job,
        key: &ObjectKey,
        saved: &SavedAdditions,
    ) -> Result<Verdict, Interrupted> {
        let Some((kind, live)) = self.cluster.read_object(key).await? else {
            return Ok(Verdict::Gone);
        };
        let is_saved = match saved {
            Ok(all) => all.get(key).is_some_and(|it| !Content::of(&live).differs_from(it, true)),
            Err(why) => {
                return Ok(Verdict::Refuse(
                    Reason::NoSafetyBackup,
                    format!("it is not saved: {why}"),
                ));
            }
        };
        if !is_saved || !is_planned(job, key, &live) {
            return Ok(Verdict::Refuse(Reason::Conflict, CHANGED.to_owned()));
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
        match self
            .cluster
            .journal
            .remove(&uid, delete_in_site(&self.cluster.client, deletion))
            .await
        {
            Ok(()) => Ok(Verdict::Remove),
            Err(error) if error.is_conflict() => Err(error.into()),
            Err(error) => {
                Ok(Verdict::Refuse(Reason::Conflict, format!("the request has failed: {error}")))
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

fn is_deleting(live: &Value) -> bool {
    live["metadata"]["deletionTimestamp"].is_string()
}

fn is_planned(job: &Job, key: &ObjectKey, live: &Value) -> bool {
    is_removable(key, live) && job.follow_up.removals.get(key) == Some(&fingerprint(live, true))
}
