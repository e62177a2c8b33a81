//! Plans the removal of the objects that the undone events have added.

use std::collections::{BTreeMap, BTreeSet};

use super::planner::Planner;
use super::reads::{Answer, Trial};
use super::value::{State, Step};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::action::decide::decide;
use crate::restore::action::facts::Subject;
use crate::restore::removal::obstacles;

impl Planner<'_> {
    /// The `overwritten` objects are about to get their versions from before the additions.
    pub async fn removals(&self, overwritten: &[ObjectKey]) -> Answer<BTreeMap<ObjectKey, Step>> {
        let Self { rules, job, reads, .. } = *self;
        let mut actions = BTreeMap::new();
        for (key, fingerprint) in &job.follow_up.removals {
            let live = reads.live(key).await?;
            let subject = Subject::Added { live: live.as_ref(), fingerprint };
            let mut action = decide(rules, key, subject);
            if let (Action::Remove, Some(live)) = (&action, &live)
                && let Some(refusal) = reads.refusal(key, Trial::Remove { live }).await?
            {
                action = Action::Refuse(Reason::Conflict, refusal.why);
            }
            actions.insert(key, action);
        }

        let wanted = actions.iter().filter(|(_, it)| **it == Action::Remove);
        let wanted = BTreeSet::from_iter(wanted.map(|(key, _)| (*key).clone()));
        if !wanted.is_empty() {
            actions.extend(self.needed(&wanted, overwritten).await?);
        }

        let step = |action| {
            let because = |why| format!("is not removed, because {why}");
            let action = match action {
                Action::Keep(reason, why) => Action::Keep(reason, because(why)),
                Action::Refuse(reason, why) => Action::Refuse(reason, because(why)),
                other => other,
            };
            Step {
                note: "was added, and is saved first".to_owned(),
                ..Step::new(action, State::Added)
            }
        };
        Ok(actions.into_iter().map(|(key, action)| (key.clone(), step(action))).collect())
    }

    /// Returns the actions of those that must stay.
    async fn needed<'a>(
        &self,
        wanted: &'a BTreeSet<ObjectKey>,
        overwritten: &[ObjectKey],
    ) -> Answer<Vec<(&'a ObjectKey, Action)>> {
        let neighbours = match &self.observed.saved {
            Some(Err((_, why))) => Err((Reason::NoSafetyBackup, format!("it is not saved: {why}"))),
            _ => self.reads.neighbours(wanted).await?,
        };
        let mut neighbours = match neighbours {
            Ok(all) => all,
            Err((reason, why)) => {
                return Ok(wanted
                    .iter()
                    .map(|key| (key, Action::Refuse(reason, why.clone())))
                    .collect());
            }
        };

        for neighbour in neighbours.iter_mut().filter(|it| overwritten.contains(&it.key)) {
            neighbour.uses.clear();
        }
        let mut staying = obstacles(wanted, &neighbours);
        let keep = |key| Some((key, Action::Keep(Reason::ChangesNotUndone, staying.remove(key)?)));
        Ok(wanted.iter().filter_map(keep).collect())
    }
}
