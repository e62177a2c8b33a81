//! Plans the step of an existing object.

use serde_json::{Value, json};

use super::planner::Planner;
use super::reads::{Answer, Trial};
use super::value::{Found, State, Step};
use super::wording::{changed_fields, describe_change, way_past_immutable};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::PULL_SECRET;
use crate::cluster::objects::routine::changes::Content;
use crate::journal::facts::Instance;
use crate::journal::timeline::event::STAND_IN_SECONDS;
use crate::kinds::{Reason, VolumeSource};
use crate::restore::action::Action;
use crate::restore::action::decide::{CHANGED_AGAIN, decide, target};
use crate::restore::action::facts::{Disk, Existing, Place, Reverted, Subject};
use crate::restore::action::rules::Differing;
use crate::restore::archive::plan::is_named;
use crate::restore::archive::transform;
use crate::restore::job::Overwrite;
use crate::restore::site::swapped::has_swapped;
use crate::store::RawEntry;

/// The step of an existing object, with the contents that it was decided from.
pub struct Compared {
    pub step: Step,
    pub live: Value,
    pub target: Value,
}

impl Planner<'_> {
    /// Whether the action can be anything but to keep the object. This saves a read of all others.
    pub fn may_act_on(&self, key: &ObjectKey) -> bool {
        let may_overwrite = match self.rules.differing {
            Differing::Keep => false,
            Differing::OverwriteNewcomer => {
                matches!(self.plan.place(key), Place::Redeployed | Place::Retried)
            }
            _ => true,
        };
        self.observed.seen.get(key).is_some_and(|it| it.is_deleting || !it.same && may_overwrite)
    }

    pub(super) fn saved_content(&self, key: &ObjectKey) -> Option<&Content> {
        self.observed.saved.as_ref()?.as_ref().ok()?.get(key)
    }

    /// Returns the content that an overwrite writes.
    pub fn target(&self, entry: &RawEntry, live: &Value, is_autoscaled: bool) -> Value {
        let wanted = self.wanted(entry);
        let object = Existing { is_autoscaled, ..self.existing(&entry.key, &wanted, live) };
        target(self.rules, &entry.key, &object)
    }

    fn wanted(&self, entry: &RawEntry) -> Value {
        let owners = self.plan.item(&entry.key).map_or(&[][..], |it| &it.owners);
        transform::expected(entry, &self.plan.name, owners)
    }

    fn existing<'a>(&'a self, key: &ObjectKey, wanted: &'a Value, live: &'a Value) -> Existing<'a> {
        Existing {
            place: self.plan.place(key),
            is_named: is_named(self.include, key),
            ..Existing::new(wanted, live, self.job.overwrites.get(key))
        }
    }

    /// Returns nothing if the object does not exist.
    pub async fn compare(
        &self,
        entry: &RawEntry,
        written: Option<&Reverted>,
    ) -> Answer<Option<Compared>> {
        let key = &entry.key;
        let Some(live) = self.reads.live(key).await? else { return Ok(None) };

        let wanted = self.wanted(entry);
        let planned = self.job.overwrites.get(key);
        let mut object = Existing {
            disk: self.disk(key, &wanted, &live).await?,
            obstacle: planned.and_then(|it| self.lost_need(it)),
            is_state: planned.is_none() && self.reads.is_state(key, &live).await?,
            written,
            ..self.existing(key, &wanted, &live)
        };
        let replicas = live["spec"]["replicas"].as_i64();
        if planned.is_none() && replicas != wanted["spec"]["replicas"].as_i64() {
            object.is_autoscaled = self.reads.is_autoscaled(key, replicas).await?;
        }

        let action = decide(self.rules, key, Subject::Existing(&object));
        let target = target(self.rules, key, &object);
        let Existing { is_autoscaled, disk, .. } = object;

        let note = match planned {
            _ if action == Action::Nothing => String::new(),
            Some(_) => describe_change(entry, &live, is_autoscaled),
            None => {
                let mut now = canonical_form(live.clone());
                now["apiVersion"] = json!(wanted["apiVersion"]);
                changed_fields(&wanted, &now)
            }
        };
        let found = Found { content: Content::of(&live), is_autoscaled, disk, was_written: false };
        let step = Step { note, ..Step::new(action, State::Existing(Box::new(found))) };
        Ok(Some(Compared { step, live, target }))
    }

    /// Like [`Self::compare`], but refuses an overwrite that the safety backup or the API server would not allow.
    pub(super) async fn overwrite(&self, entry: &RawEntry) -> Answer<Option<Compared>> {
        let key = &entry.key;
        let saved = self.saved_content(key);
        if !self.may_act_on(key) && saved == Some(&Content::of(&entry.object())) {
            return Ok(None);
        }
        let Some(mut compared) = self.compare(entry, self.written.get(key)).await? else {
            return Ok(None);
        };

        let Compared { step, live, target } = &mut compared;
        let State::Existing(found) = &mut step.state else { return Ok(None) };
        let is_saved = saved.map(|it| !found.content.differs_from(it, found.is_autoscaled));
        // An earlier attempt has overwritten it, and may have stopped right after that.
        found.was_written =
            step.action == Action::Nothing && created_by_us(live, "") && is_saved == Some(false);
        if step.action != Action::Overwrite {
            return Ok(Some(compared));
        }

        match &self.observed.saved {
            Some(Err((reason, why))) => {
                let why = format!("nothing was overwritten, because {why}");
                step.action = Action::Refuse(*reason, why);
            }
            Some(Ok(_)) if is_saved != Some(true) => {
                step.action = Action::Refuse(Reason::Conflict, CHANGED_AGAIN.to_owned());
            }
            _ => {
                if let Some(refusal) =
                    self.reads.refusal(key, Trial::Overwrite { target, live }).await?
                {
                    let mut why = format!("cannot be changed back: {}", refusal.why);
                    if let Some((how, command)) = way_past_immutable(key, live, &refusal) {
                        why += how;
                        step.command = Some(command);
                    }
                    step.action = Action::Refuse(Reason::Conflict, why);
                }
            }
        }
        Ok(Some(compared))
    }

    async fn disk(&self, key: &ObjectKey, wanted: &Value, live: &Value) -> Answer<Disk> {
        let planned = self.job.overwrites.get(key);
        let is_rotation = Instance::of(live).created.map(|it| it.plus_seconds(STAND_IN_SECONDS))
            < self.job.follow_up.claims_deleted;
        let is_password = key.is("", "Secret")
            && live["type"] != PULL_SECRET
            && wanted["data"] != live["data"]
            && !is_rotation;
        let claims = match planned.filter(|it| !it.volumes.is_empty()) {
            Some(state) => state.volumes.clone(),
            None if is_password => self.reads.opened_by(key, wanted).await?,
            None => vec![],
        };
        if claims.iter().any(|claim| has_swapped(self.swaps, claim)) {
            return Ok(Disk::HasReturned);
        }

        let swap = &self.observed.swap;
        let mut returning = vec![];
        for claim in claims {
            let stays = |why: &str| Ok(Disk::Stays(claim.clone(), why.to_owned()));
            let seen = self.observed.seen.get(&claim);
            match swap.claims.get(&claim) {
                _ if self.plan.item(&claim).is_none() => return stays("this undo leaves it out"),
                _ if planned.is_some_and(|it| it.is_only_state) && swap.state.contains(key) => {
                    return Ok(Disk::ReturnsWithState);
                }
                // A terminating PVC keeps its volume, which may have got the new password.
                _ if is_password && seen.is_some_and(|it| it.is_deleting) => {}
                Some(Err(why)) => return stays(why),
                None if seen.is_some_and(|it| !it.is_ours) && self.plan.is_second_try => {
                    return stays("the backup has no copy of it");
                }
                None if seen.is_some_and(|it| !it.is_ours) => {}
                _ => returning.push(claim),
            }
        }
        Ok(if returning.is_empty() { Disk::Unaffected } else { Disk::Returns(returning) })
    }

    /// Returns why an object must not go back, because it would start on an empty PVC.
    fn lost_need(&self, planned: &Overwrite) -> Option<String> {
        let claim = planned.needs.iter().find(|need| {
            need.is_pvc()
                && self.plan.item(need).is_none()
                && self.plan.claims.lacks_data(&need.claim_name(), VolumeSource::Empty)
        })?;
        Some(format!(
            "not changed back, because it needs {claim}, which this undo does not restore. Restore \
             that PVC first, or set acceptDataLoss (--accept-data-loss)"
        ))
    }
}
