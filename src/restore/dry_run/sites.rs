//! Sums up the plan of each Site, and joins the Sites whose plans are alike. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::displayed;
use crate::kinds::{ClaimResult, ClaimSource, ObjectOutcome, PlannedObjects, PlannedSites};

/// The Sites with any further plans share one row, which has the sum of their objects.
const MAX_PLANS: usize = 50;
const MAX_NAMED: usize = 20;
const MAX_NAME_BYTES: usize = 63;

/// The number of objects by outcome and kind, with the name of a single one.
type Objects = BTreeMap<(ObjectOutcome, String), (i64, Option<String>)>;
type Likeness = (Vec<(ObjectOutcome, String, i64)>, BTreeSet<ClaimSource>, Option<u32>);

#[derive(Default)]
pub struct SitePlans {
    current: Objects,
    plans: BTreeMap<Option<Likeness>, (PlannedSites, Objects)>,
}

impl SitePlans {
    pub fn add(&mut self, key: &ObjectKey, outcome: ObjectOutcome) {
        use ObjectOutcome::{Create, Refuse, Remove, Restart, Revert};
        if [Create, Refuse, Remove, Restart, Revert].contains(&outcome) {
            let (count, name) = self.current.entry((outcome, key.qualified_kind())).or_default();
            *count += 1;
            *name = (*count == 1).then(|| displayed(&key.name, MAX_NAME_BYTES));
        }
    }

    /// The objects since the last call were those of this Site.
    pub fn end_site(&mut self, name: &str, volumes: &[ClaimResult], given_up_seconds: Option<i64>) {
        let objects = std::mem::take(&mut self.current);
        let sources = BTreeSet::from_iter(volumes.iter().map(|it| it.source));
        let counts = objects.iter().map(|((outcome, kind), it)| (*outcome, kind.clone(), it.0));
        // A tenant that gives up a week must not hide among those that give up a night.
        let magnitude = given_up_seconds.map(|it| (it / 3600).checked_ilog2().unwrap_or(0));
        let likeness = Some((counts.collect(), sources.clone(), magnitude));
        let likeness = likeness.filter(|it| {
            self.plans.len() < MAX_PLANS || self.plans.contains_key(&Some(it.clone()))
        });
        let is_rest = likeness.is_none();

        let (plan, known) = self.plans.entry(likeness).or_default();
        for (key, (count, name)) in objects {
            let (total, shared) = known.entry(key).or_insert((0, name.clone()));
            *total = if is_rest { *total + count } else { count };
            shared.take_if(|it| name.as_ref() != Some(it));
        }
        plan.site_count += 1;
        plan.sites.extend((plan.sites.len() < MAX_NAMED).then(|| name.to_owned()));
        plan.sources = Vec::from_iter(&sources | &plan.sources.iter().copied().collect());
        let saved = volumes.iter().filter(|it| it.source.is_saved()).filter_map(|it| it.time);
        plan.data_time = saved.chain(plan.data_time).min();
        plan.given_up_seconds = plan.given_up_seconds.max(given_up_seconds);
    }

    pub fn finish(self) -> Vec<PlannedSites> {
        let describe =
            |((outcome, kind), (count, name))| PlannedObjects { outcome, kind, count, name };
        let plans = self.plans.into_values();
        plans
            .map(|(it, all)| PlannedSites {
                objects: all.into_iter().map(describe).collect(),
                ..it
            })
            .collect()
    }
}
