//! Streams the archive and creates its objects stage by stage.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::inputs::Inputs;
use super::pool::Pool;
use super::results::Results;
use super::write::write_object;
use crate::cluster::objects::apply_order::{APPS, CLAIMS, REVISIONS, rank, stage};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::archive::{DesiredObject, Item};
use crate::restore::memory_budget;
use crate::restore::objects::WriteError;
use crate::restore::objects::revisions::{self, Orphans};
use crate::restore::site::attempt::Interrupted;
use crate::store::RawEntry;

/// How many copies of an object in flight are in memory: archive entry, request and response.
const COPIES: usize = 3;

struct ObjectPass<'a, 'r> {
    inputs: Inputs<'a>,
    pool: Pool<'a>,
    results: &'r mut Results<'a>,
    /// The Pod templates that two-phase workloads start with, by ControllerRevision.
    templates: HashMap<ObjectKey, Value>,
    orphans: Orphans,
    /// Whether the volumes that are newer than the backup are saved.
    are_saved: bool,
}

pub async fn run<'a>(inputs: Inputs<'a>, results: &mut Results<'a>) -> Result<(), Interrupted> {
    let plan = inputs.plan;
    let mut pass = ObjectPass {
        inputs,
        pool: Pool::default(),
        results,
        templates: HashMap::new(),
        orphans: Orphans::default(),
        are_saved: false,
    };
    if plan.index.ordered {
        pass.read_archive(None).await?;
    } else {
        // An archive that was written in a different order is read once per rank.
        let ranks: BTreeSet<u8> = plan.items().map(|(key, _)| rank(key)).collect();
        for only_rank in ranks {
            pass.read_archive(Some(only_rank)).await?;
        }
    }
    pass.results.check_halted()?;
    pass.save_newer_volumes().await?;
    for (_, entry) in plan.late() {
        pass.start_write(entry.clone()).await;
    }
    pass.pool.drain(pass.results).await?;
    pass.results.check_deferred()
}

impl ObjectPass<'_, '_> {
    /// Reads the archive once, and creates all of its objects or those of one rank.
    async fn read_archive(&mut self, only_rank: Option<u8>) -> Result<(), Interrupted> {
        let Inputs { context, writer, job, plan, .. } = self.inputs;
        let mut reader = context.open(job, plan).await?;
        let mut current_stage = None;
        // Deployments whose selector also matches the ReplicaSets of another Deployment.
        let mut postponed = vec![];
        while let Some(entry) = self.pool.drive(self.results, reader.next()).await? {
            self.keep_template(&entry);
            let rank = rank(&entry.key);
            if plan.archived(&entry.key).is_none()
                || entry.key == plan.index.site_key
                || only_rank.is_some_and(|only| only != rank)
            {
                continue;
            }
            let stage = stage(rank);
            if current_stage != Some(stage) {
                self.wait_for_earlier_stages(stage).await?;
                current_stage = Some(stage);
            }
            if self.orphans.is_rival(&entry) {
                postponed.push(entry);
            } else {
                self.start_write(entry).await;
            }
        }
        self.pool.drain(self.results).await?;
        // Create the most specific selector first, and wait for adoption before each Deployment.
        postponed.sort_by_key(|entry| std::cmp::Reverse(revisions::selector_size(entry)));
        for entry in postponed {
            self.orphans.wait_until_adopted(writer).await;
            self.start_write(entry).await;
            self.pool.drain(self.results).await?;
        }
        Ok(())
    }

    async fn wait_for_earlier_stages(&mut self, stage: u8) -> Result<(), Interrupted> {
        self.pool.drain(self.results).await?;
        self.results.check_halted()?;
        if stage > CLAIMS {
            self.save_newer_volumes().await?;
        }
        if stage >= APPS {
            self.results.check_deferred()?;
        }
        if stage > REVISIONS {
            self.orphans.wait_until_observed(self.inputs.writer).await;
        }
        Ok(())
    }

    async fn save_newer_volumes(&mut self) -> Result<(), Interrupted> {
        let Inputs { context, job, plan, seen, .. } = self.inputs;
        if !std::mem::replace(&mut self.are_saved, true) {
            self.results.add_notices(Box::pin(context.save_newer_volumes(job, plan, seen)).await?);
        }
        Ok(())
    }

    /// Adds the write for one object to the pool, once a slot and enough memory are free.
    async fn start_write(&mut self, entry: RawEntry) {
        let Inputs { writer, plan, seen, .. } = self.inputs;
        let key = entry.key.clone();
        let Some(item) = plan.item(&key) else { return };
        if self.results.is_in_unusable_namespace(&key) {
            return;
        }
        self.pool.wait_for_slot(self.results).await;
        let permit = self.pool.drive(self.results, memory_budget::take(item.size * COPIES)).await;
        let seen = seen.and_then(|seen| seen.get(&key));
        if seen.is_none() && self.skip_missing(&entry) {
            return;
        }
        if seen.is_none() {
            self.inputs.context.attribute(self.inputs.job, &key);
        }
        self.orphans.record(&entry);
        let mut desired = DesiredObject::new(item, entry, &plan.name);
        desired.owners = self.results.owners.references(&key, item);
        desired.primary = self.results.created.primaries.get(&key).cloned();
        let first = item.initial_revision.as_ref();
        desired.template = first.and_then(|first| self.templates.get(&first.revision).cloned());
        self.pool.push(async move {
            let written = write_object(writer, plan, &desired, seen).await;
            drop(permit);
            (desired.entry.key, written)
        });
    }

    /// Returns whether a missing object must not be created, and if so records why.
    fn skip_missing(&mut self, entry: &RawEntry) -> bool {
        let Inputs { plan, missing, .. } = self.inputs;
        let key = &entry.key;
        let lacking = plan.lacking_claim(key, self.results.created.left_out.iter());

        match (missing.get(key), lacking) {
            (Some(Action::Keep(reason, why)), _) => {
                self.results.leave_out(key, *reason, why.clone())
            }
            (Some(Action::Refuse(reason, why)), _) if !key.is_pvc() => {
                self.results.refuse(key, *reason, why.clone())
            }
            (Some(Action::Refuse(reason, why)), _) => {
                self.results.record(key.clone(), Err(WriteError::Failed(*reason, why.clone())));
            }
            // The cluster has just rejected its PVC.
            (_, Some(why)) => self.results.refuse(key, Reason::DiskMissing, why),
            _ => return false,
        }
        true
    }

    /// Keeps the Pod template of a ControllerRevision that a two-phase workload starts with.
    fn keep_template(&mut self, entry: &RawEntry) {
        let starts_with_it = |(_, item): (&ObjectKey, &Item)| {
            item.initial_revision.as_ref().is_some_and(|first| first.revision == entry.key)
        };
        if entry.key.is("apps", "ControllerRevision")
            && self.inputs.plan.items().any(starts_with_it)
        {
            let mut template = entry.object()["data"]["spec"]["template"].take();
            if let Some(fields) = template.as_object_mut() {
                fields.remove("$patch");
            }
            self.templates.insert(entry.key.clone(), template);
        }
    }
}
