//! Reads the facts about the existing objects of a Site, and asks for their actions. A dry run, the
//! writing stage and the final check all use this.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;
use tokio::sync::OnceCell;

use super::attempt::Seen;
use super::volumes::claim_key;
use super::{replacements, swapped};
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers;
use crate::cluster::objects::routine::PULL_SECRET;
use crate::cluster::{describe, is_conflict};
use crate::journal::facts::Instance;
use crate::journal::timeline::event::STAND_IN_SECONDS;
use crate::kinds::{Reason, Restore, RollbackClaim, VolumeSource};
use crate::restore::action::Action;
use crate::restore::action::decide::{decide, target};
use crate::restore::action::facts::{Disk, Existing, Place, Reverted, Subject};
use crate::restore::action::rules::Differing;
use crate::restore::archive::plan::{Plan, is_named};
use crate::restore::archive::transform;
use crate::restore::job::{Job, Overwrite};
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::outcome::is_transient;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::{RestoreContext, RollbackPreview};
use crate::restore::undo::changes::state::Workload;
use crate::restore::undo::changes::{state, workloads};
use crate::store::RawEntry;

pub struct Planner<'a> {
    pub context: &'a RestoreContext,
    pub writer: &'a ObjectWriter<'a>,
    pub job: &'a Job,
    pub plan: &'a Plan,
    pub seen: &'a HashMap<ObjectKey, Seen>,
    /// The rollbacks that have ended.
    pub swaps: &'a [Restore],
    next_swap: OnceCell<RollbackPreview>,
    workloads: OnceCell<Vec<Workload>>,
}

/// The action for an existing object, with what is needed to apply it.
pub struct Step<'a> {
    pub action: Action,
    pub kind: &'a Kind,
    pub live: Value,
    pub target: Value,
    pub is_autoscaled: bool,
    pub disk: Disk,
}

impl<'a> Planner<'a> {
    pub fn new(
        context: &'a RestoreContext,
        writer: &'a ObjectWriter<'a>,
        job: &'a Job,
        plan: &'a Plan,
        seen: &'a HashMap<ObjectKey, Seen>,
        swaps: &'a [Restore],
    ) -> Self {
        Self {
            context,
            writer,
            job,
            plan,
            seen,
            swaps,
            next_swap: OnceCell::new(),
            workloads: OnceCell::new(),
        }
    }

    /// Whether the action can be anything but to keep the object. This saves a read of all others.
    pub fn may_act_on(&self, key: &ObjectKey) -> bool {
        let may_overwrite = match self.context.rules.differing {
            Differing::Keep => false,
            Differing::OverwriteNewcomer => {
                matches!(self.plan.place(key), Place::Redeployed | Place::Retried)
            }
            _ => true,
        };
        self.seen.get(key).is_some_and(|it| it.is_deleting || !it.same && may_overwrite)
    }

    /// Returns nothing if the object does not exist.
    pub async fn step(
        &self,
        entry: &RawEntry,
        written: Option<&Reverted>,
    ) -> Result<Option<Step<'a>>, Interrupted> {
        let Self { context, writer, job, plan, .. } = *self;
        let key = &entry.key;
        context.check_entry(job, plan, entry)?;
        let Some(item) = plan.archived(key) else { return Ok(None) };
        let Ok(kind) = writer.kind(&item.api_version, key) else { return Ok(None) };
        let Some(live) = writer.read(kind, key).await? else { return Ok(None) };

        let wanted = transform::expected(entry, &plan.name, &item.owners);
        let planned = job.overwrites.get(key);
        let mut object = Existing {
            place: plan.place(key),
            is_named: is_named(&context.selection.include, key),
            disk: Box::pin(self.disk(key, &wanted, &live)).await?,
            obstacle: planned.and_then(|it| self.lost_need(it)),
            is_state: planned.is_none() && Box::pin(self.is_state(key, &live)).await?,
            written,
            ..Existing::new(&wanted, &live, planned)
        };
        let replicas = live["spec"]["replicas"].as_i64();
        if planned.is_none() && replicas != wanted["spec"]["replicas"].as_i64() {
            object.is_autoscaled = is_autoscaled(writer.client, key, replicas).await?;
        }

        let action = decide(&context.rules, key, Subject::Existing(&object));
        let target = target(&context.rules, key, &object);
        let Existing { is_autoscaled, disk, .. } = object;
        Ok(Some(Step { action, kind, live, target, is_autoscaled, disk }))
    }

    /// Like [`Self::step`], but refuses an overwrite that the API server would refuse.
    pub async fn checked_step(
        &self,
        entry: &RawEntry,
        written: Option<&Reverted>,
    ) -> Result<Option<Step<'a>>, Interrupted> {
        let mut step = self.step(entry, written).await?;
        if let Some(step) = step.as_mut().filter(|it| it.action == Action::Overwrite) {
            let tried =
                self.writer.overwrite(step.kind, &entry.key, &step.target, &step.live, true).await;
            // The real write reads the object again.
            if let Some(error) = tried.err().filter(|it| !is_conflict(it)) {
                step.action = refusal(error)?;
            }
        }
        Ok(step)
    }

    /// Plans the rollback that the Site still needs.
    pub async fn next_swap(&self) -> Result<&RollbackPreview, Interrupted> {
        let Self { context, writer, job, plan, seen, swaps, .. } = *self;
        let preview = || async {
            if job.is_site() && context.rules.has_backup() {
                let mut all =
                    Box::pin(replacements::preview(writer.provider(), plan, swaps, &mut vec![]))
                        .await?;
                // The rollback of a lost Site can be planned only once that exists.
                let running = all
                    .iter()
                    .filter(|(claim, it)| it.is_ok() && plan.is_in_running_part(&claim_key(claim)));
                let claims = Vec::from_iter(
                    running.map(|(claim, _)| RollbackClaim { claim: claim.clone(), volume: None }),
                );
                if context.is_dry_run && !claims.is_empty() {
                    let next = context.replacement(job, plan, claims, swaps).await?;
                    all.extend(
                        (context.preview_rollback)(context, next)
                            .await?
                            .into_iter()
                            .filter(|it| it.1.is_err()),
                    );
                }
                return Ok(all);
            }
            match context.next_swap(job, plan, seen, swaps.len()).await? {
                Some(next) => Ok((context.preview_rollback)(context, next).await?),
                None => Ok(RollbackPreview::new()),
            }
        };
        self.next_swap.get_or_try_init(preview).await
    }

    async fn disk(
        &self,
        key: &ObjectKey,
        wanted: &Value,
        live: &Value,
    ) -> Result<Disk, Interrupted> {
        let planned = self.job.overwrites.get(key);
        let is_rotation = Instance::of(live).created.map(|it| it.plus_seconds(STAND_IN_SECONDS))
            < self.job.follow_up.claims_deleted;
        let is_password = key.is("", "Secret")
            && live["type"] != PULL_SECRET
            && wanted["data"] != live["data"]
            && !is_rotation;
        let claims = match planned.filter(|it| !it.volumes.is_empty()) {
            Some(state) => state.volumes.clone(),
            None if is_password => self.opened_by(key, wanted).await?,
            None => vec![],
        };
        if claims.iter().any(|claim| swapped::has_swapped(self.swaps, claim)) {
            return Ok(Disk::HasReturned);
        }

        let mut returning = vec![];
        for claim in claims {
            let next = self.next_swap().await?;
            let stays = |why: &str| Ok(Disk::Stays(claim.clone(), why.to_owned()));
            let seen = self.seen.get(&claim);
            match next.get(&claim.claim_name()) {
                _ if self.plan.item(&claim).is_none() => return stays("this undo leaves it out"),
                _ if planned.is_some_and(|it| it.is_only_state)
                    && next.contains_key(&key.to_string()) =>
                {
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

    /// Whether stateful software maintains an object, so that only a rollback may write it.
    async fn is_state(&self, key: &ObjectKey, live: &Value) -> Result<bool, Interrupted> {
        let is_declared = self.job.follow_up.state.contains(key);
        let may_be = key.is("", "ConfigMap")
            && managers::entries(live).any(|it| managers::program(it).is_some());
        let Some(namespace) = key.namespace.as_ref().filter(|_| may_be && !is_declared) else {
            return Ok(is_declared);
        };

        let all = workloads::list(&self.context.cluster, namespace).await?;
        let its = Vec::from_iter(all.iter().filter(|it| it.tie_to(key, live).is_some()));
        let is_writable = workloads::may_write(&self.context.cluster, &its, key).await?;
        Ok(!state::Facts { key, earlier: live, current: live, workloads: &its, is_writable }
            .recorders()
            .is_empty())
    }

    /// Returns the PVCs of the plan whose workloads have this password.
    async fn opened_by(
        &self,
        key: &ObjectKey,
        secret: &Value,
    ) -> Result<Vec<ObjectKey>, Interrupted> {
        let Self { context, job, plan, .. } = *self;
        let with_data = plan.items().filter(|(_, item)| item.data_name().is_some());
        let mut claims = Vec::from_iter(with_data.map(|(key, _)| key.clone()));
        if claims.is_empty() {
            return Ok(claims);
        }

        let read = || async {
            let mut all = vec![];
            for namespace in BTreeSet::from_iter(claims.iter().flat_map(|it| &it.namespace)) {
                all.extend(workloads::list(&context.cluster, namespace).await?);
            }
            let mut reader = context.open(job, plan).await?;
            while let Some(entry) = reader.next().await? {
                all.extend(
                    (entry.key.group == "apps").then(|| Workload::of(&entry.object())).flatten(),
                );
            }
            Ok::<_, Interrupted>(all)
        };
        let all = self.workloads.get_or_try_init(read).await?;
        claims.retain(|claim| {
            all.iter().any(|it| it.has_claim(claim) && it.has_password(key, secret))
        });
        Ok(claims)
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
             that PVC first, or set acceptDataLoss"
        ))
    }
}

/// Turns the error of an overwrite into a refusal, unless a retry can help.
pub fn refusal(error: kube::Error) -> Result<Action, Interrupted> {
    // The webhook may be among the deleted objects, which come back only after this step.
    let is_webhook_down =
        matches!(&error, kube::Error::Api(it) if it.message.contains("failed calling webhook"));
    if is_transient(&error) && !is_webhook_down {
        return Err(error.into());
    }
    Ok(Action::Refuse(Reason::Conflict, format!("cannot be changed back: {}", describe(&error))))
}
