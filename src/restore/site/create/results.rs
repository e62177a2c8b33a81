//! Collects the outcomes of a site's writes, and reports whether the site may continue.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use serde_json::Value;

use super::inputs::Inputs;
use super::policy::{Policy, Verdict, is_namespace};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Command, OnConflict, Reason, RestoreFailure};
use crate::restore::archive::transform::{self, owner_keys};
use crate::restore::archive::{Item, Plan};
use crate::restore::objects::{LiveObject, Written};
use crate::restore::site::attempt::{Created, Interrupted};
use crate::restore::site::namespaces::adopted::describe_foreign;

/// The current UIDs of owners, and the objects that the owner pass must complete.
pub struct Owners {
    /// The objects that an owner reference in the plan may point to.
    referenced: HashSet<ObjectKey>,
    uids: HashMap<ObjectKey, String>,
    /// The objects that still lack their owner references or `managedFields`.
    incomplete: HashMap<ObjectKey, LiveObject>,
}

impl Owners {
    fn new(plan: &Plan) -> Self {
        let owners = |(key, item): (&ObjectKey, &Item)| {
            let keys = |owner: &Value| owner_keys(key.namespace.as_deref(), owner);
            item.owners.iter().flat_map(keys).flatten().collect::<Vec<_>>()
        };
        let referenced = plan.items().flat_map(owners).collect();
        Self { referenced, uids: plan.owner_uids.clone(), incomplete: HashMap::new() }
    }

    pub fn is_referenced(&self, key: &ObjectKey) -> bool {
        self.referenced.contains(key)
    }

    pub fn set_uid(&mut self, key: &ObjectKey, uid: String) {
        self.uids.insert(key.clone(), uid);
    }

    /// The owner references of an object, with current UIDs. `None` if it has no owners, or if one does
    /// not exist yet.
    pub fn references(&self, key: &ObjectKey, item: &Item) -> Option<Vec<Value>> {
        transform::owner_references(key, &item.owners, &self.uids)
    }
}

pub struct Results<'a> {
    inputs: Inputs<'a>,
    policy: Policy<'a>,
    /// The number of objects that exist, for progress reports.
    done: &'a AtomicI64,
    pub created: Created,
    failures: Vec<RestoreFailure>,
    /// Namespaces that could not be created or belong to another owner. Their objects are skipped.
    unusable_namespaces: HashSet<String>,
    /// The first [`Verdict::Blocked`].
    blocked: Option<(Reason, String)>,
    /// The first [`Verdict::Deferred`].
    deferred: Option<(Reason, String)>,
    pub owners: Owners,
    /// Set during the owner pass, whose objects have already been counted and reported.
    in_owner_pass: bool,
}

impl<'a> Results<'a> {
    pub fn new(inputs: Inputs<'a>, done: &'a AtomicI64, wait_expired: bool) -> Self {
        let Inputs { context, job, plan, seen, .. } = inputs;
        // An earlier attempt of this Restore may have created some of them.
        let existed = seen
            .into_iter()
            .flatten()
            .filter(|(key, it)| {
                (plan.is_in_running_part(key) || plan.is_redeployed(key)) && !it.is_ours
            })
            .map(|(key, _)| key);
        // The Site already exists.
        done.store(1, Ordering::Relaxed);
        Self {
            inputs,
            policy: Policy {
                on_conflict: context.rules.on_conflict,
                site: &job.site.name,
                is_site: job.is_site(),
                listed: seen.is_some(),
                wait_expired,
                halted: false,
            },
            done,
            created: Created {
                existed: existed.cloned().collect(),
                refused: plan.index.unreadable.clone(),
                ..Created::default()
            },
            failures: vec![],
            unusable_namespaces: HashSet::new(),
            blocked: None,
            deferred: None,
            owners: Owners::new(plan),
            in_owner_pass: false,
        }
    }

    /// Applies the policy to the outcome of a write.
    pub fn record(&mut self, key: ObjectKey, written: Written) {
        let Inputs { plan, seen, .. } = self.inputs;
        let app_id = plan.item(&key).and_then(|item| item.id.as_deref());
        // Git has the newer manifests, and would write them again.
        let mut policy = self.policy;
        if plan.is_redeployed(&key) && seen.is_some_and(|seen| seen.contains_key(&key)) {
            policy.on_conflict = OnConflict::Skip;
        }
        match policy.decide(&key, app_id, written) {
            Verdict::Restored(live) => {
                // For a running site, the user wants to know which objects were missing.
                let was_missing = seen.is_some_and(|seen| !seen.contains_key(&key))
                    && self.inputs.context.rules.has_backup();
                let is_new = seen.is_none_or(|seen| seen.get(&key).is_none_or(|it| it.is_ours));
                if is_new && !self.in_owner_pass && plan.item(&key).is_some_and(|item| item.runs) {
                    let why = "had not finished at the time of the backup, and runs again";
                    self.add_notice(&key, Reason::RunsAgain, why.to_owned());
                } else if was_missing && plan.is_in_running_part(&key) && !self.in_owner_pass {
                    let why = "was missing and has been restored".to_owned();
                    self.add_notice(&key, Reason::Restored, why);
                }
                self.count(&key, &live);
                self.queue_for_owner_pass(key, live);
            }
            Verdict::Altered(live, reason, why) => {
                self.add_notice(&key, reason, why);
                self.count(&key, &live);
                self.queue_for_owner_pass(key, live);
            }
            Verdict::Kept(live, reason, why) => {
                self.add_notice(&key, reason, why);
                self.count(&key, &live);
                if self.is_orphan(&key) {
                    self.queue_for_owner_pass(
                        key.clone(),
                        LiveObject { lacks_fields: false, ..live },
                    );
                }
                self.created.kept.insert(key);
            }
            // Unlike a restore, an undo has been asked for this very object.
            Verdict::LeftOut(reason @ Reason::SnapshotMissing, why)
                if !self.inputs.context.rules.has_backup() =>
            {
                self.refuse(&key, reason, why)
            }
            Verdict::LeftOut(reason, why) => self.leave_out(&key, reason, why),
            Verdict::Refused(reason, why) => self.refuse(&key, reason, why),
            Verdict::Conflict(why) => {
                let why = self.explain_conflict(&key, &why);
                self.fail(&key, Reason::Conflict, why);
            }
            Verdict::Failed(reason, why) => self.fail(&key, reason, why),
            Verdict::Halt(reason, why) => {
                self.policy.halted = true;
                self.fail(&key, reason, why);
            }
            Verdict::Blocked(reason, why) => {
                self.blocked.get_or_insert((reason, why));
            }
            Verdict::Deferred(reason, why) => {
                self.deferred.get_or_insert((reason, why));
            }
        }
    }

    /// Records an object that is deliberately not restored.
    pub fn leave_out(&mut self, key: &ObjectKey, reason: Reason, why: String) {
        self.created.left_out.insert(key.clone());
        self.add_notice(key, reason, why);
    }

    /// Records an object that should be restored but cannot be.
    pub fn refuse(&mut self, key: &ObjectKey, reason: Reason, why: String) {
        self.created.left_out.insert(key.clone());
        self.created.refused.push(self.inputs.plan.notice(key, reason, why));
    }

    pub fn add_notices(&mut self, notices: impl IntoIterator<Item = RestoreFailure>) {
        self.created.notices.extend(notices);
    }

    fn add_notice(&mut self, key: &ObjectKey, reason: Reason, why: String) {
        self.created.notices.push(self.inputs.plan.notice(key, reason, why));
    }

    fn fail(&mut self, key: &ObjectKey, reason: Reason, why: String) {
        if is_namespace(key) {
            self.unusable_namespaces.insert(key.name.clone());
        }
        self.failures.push(self.inputs.plan.notice(key, reason, why));
    }

    /// Counts an object that exists, and keeps its UID if it is an owner.
    fn count(&mut self, key: &ObjectKey, live: &LiveObject) {
        if self.in_owner_pass {
            return;
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        if live.unfinished {
            self.created.unfinished.insert(key.clone());
        }
        if self.owners.is_referenced(key) {
            self.owners.set_uid(key, live.uid.clone());
        }
    }

    /// Whether an existing object has no owner, and this Restore creates the object or its owner.
    fn is_orphan(&self, key: &ObjectKey) -> bool {
        let Inputs { plan, seen: Some(seen), .. } = self.inputs else { return false };
        let is_created = |key: &ObjectKey| {
            plan.item(key).is_some() && seen.get(key).is_none_or(|existing| existing.is_ours)
        };
        seen.get(key).is_some_and(|existing| !existing.has_owners)
            && plan.is_in_running_part(key)
            && (is_created(key) || plan.index.owner_of(key).is_some_and(|owner| is_created(&owner)))
    }

    /// Queues an object that lacks owner references or `managedFields`, unless it must stay untouched.
    fn queue_for_owner_pass(&mut self, key: ObjectKey, live: LiveObject) {
        let plan = self.inputs.plan;
        let untouched = self.created.existed.contains(&key) && !self.is_orphan(&key);
        if self.in_owner_pass || untouched {
            return;
        }
        let Some(item) = plan.item(&key) else { return };
        let lacks_owners = live.lacks_owners && !item.owners.is_empty();
        // A two-phase object gets its `managedFields` in the second phase.
        let lacks_fields = live.lacks_fields && !live.unfinished && item.fields.is_some();
        if lacks_owners || lacks_fields {
            self.owners.incomplete.insert(key, LiveObject { lacks_fields, ..live });
        }
    }

    /// Adds to a conflict how the user can resolve it.
    fn explain_conflict(&self, key: &ObjectKey, why: &str) -> String {
        if is_namespace(key) {
            describe_foreign(self.inputs.plan, &key.name)
        } else if key.is_pvc() {
            let (id, claims) = (&self.inputs.job.site.id, vec![key.claim_name()]);
            let at = self.inputs.plan.index.time.unwrap_or(self.inputs.context.created);
            let rollback = Command::Rollback { id, at, claims };
            format!(
                "{why}. To get the data of the backup and keep the current volume, run `{rollback}`. \
                 To keep the PVC as it is, create a Restore with onConflict: Skip. Deleting \
                 the PVC can destroy its volume"
            )
        } else {
            format!(
                "{why}. To restore it from the backup, delete it and create a new Restore. To \
                 keep it, create a Restore with onConflict: Skip"
            )
        }
    }

    pub fn is_in_unusable_namespace(&self, key: &ObjectKey) -> bool {
        key.namespace.as_ref().is_some_and(|name| self.unusable_namespaces.contains(name))
    }

    /// Interrupts the attempt after a [`Verdict::Blocked`].
    pub fn check_blocked(&mut self) -> Result<(), Interrupted> {
        // Filling other volumes can take hours, and the site would fail afterwards anyway.
        if self.blocked.as_ref().is_some_and(|(reason, _)| *reason == Reason::FillingVolumes) {
            self.check_halted()?;
        }
        self.blocked.take().map_or(Ok(()), |(reason, why)| Err(Interrupted::Waiting(reason, why)))
    }

    /// Fails the attempt after a [`Verdict::Halt`].
    pub fn check_halted(&mut self) -> Result<(), Interrupted> {
        if self.policy.halted {
            return Err(Interrupted::Failed(std::mem::take(&mut self.failures)));
        }
        Ok(())
    }

    /// Interrupts the attempt after a [`Verdict::Deferred`].
    pub fn check_deferred(&mut self) -> Result<(), Interrupted> {
        let Some((reason, mut why)) = self.deferred.take() else { return Ok(()) };
        // The wait can last minutes, so mention a permanent failure right away.
        if let Some(failure) = self.failures.first() {
            let object = failure.object.as_deref().unwrap_or_default();
            why = format!("{why}; in addition, {object} was not restored: {}", failure.message);
        }
        Err(Interrupted::Waiting(reason, why))
    }

    /// Ends the object pass, and returns the objects that the owner pass must complete.
    pub fn start_owner_pass(&mut self) -> HashMap<ObjectKey, LiveObject> {
        self.in_owner_pass = true;
        std::mem::take(&mut self.owners.incomplete)
    }

    pub fn finish(mut self) -> Result<Created, Interrupted> {
        if self.failures.is_empty() {
            return Ok(Created { at: Some(Instant::now()), ..self.created });
        }
        self.failures.extend(self.created.refused);
        Err(Interrupted::Failed(self.failures))
    }
}
