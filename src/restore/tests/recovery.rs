//! Gets the plan of one Site from the real planner, and says what carrying it out would write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::reads::Simulated;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ObjectSelector, Reason, names};
use crate::restore::action::Action;
use crate::restore::action::decide::reverted;
use crate::restore::action::rules::Rules;
use crate::restore::archive::{IndexBuilder, Plan};
use crate::restore::gate::decide::judge;
use crate::restore::gate::facts::{Proposal, Swap};
use crate::restore::job::Job;
use crate::restore::plan::planner::Planner;
use crate::restore::plan::reads::Observed;
use crate::restore::site::attempt::{Created, Interrupted, Overwritten};
use crate::restore::site::verify::seen_of;
use crate::restore::waves::decide::watch_seconds;
use crate::restore::{fixtures, plan};
use crate::store::{RawEntry, journal};

/// The content of each written object. A removed one has none.
pub type Writes = BTreeMap<ObjectKey, Option<Value>>;

pub struct Recovery {
    pub rules: Rules,
    pub include: Vec<ObjectSelector>,
    pub job: Job,
    pub plan: Plan,
    pub overwritten: Overwritten,
}

#[derive(Default)]
pub struct Outcome {
    pub writes: Writes,
    pub has_failed: bool,
    /// What the gate has said, if it has refused a write.
    pub refusal: Option<String>,
    pub needs_consent: bool,
    /// Whether the tenant would be watched, and get its values back after an outage.
    pub is_watched: bool,
}

impl Recovery {
    /// Starts with a Site whose namespace is running.
    pub fn new(site: &str, rules: Rules, archive: impl IntoIterator<Item = Value>) -> Self {
        let own =
            json!({"apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": site}});
        let entry = |object| RawEntry::from(&journal::entry_of(object).unwrap());
        let entries = Vec::from_iter([own].into_iter().chain(archive).map(entry));

        let mut builder = IndexBuilder::new(site);
        entries.iter().for_each(|it| builder.add(it));
        let mut index = builder.finish().unwrap();
        index.entries = Some(entries);

        let mut plan = Plan::new(site, Arc::new(index));
        plan.leave_out(&plan.index.site_key.clone());
        plan.surviving_namespaces = Some(BTreeSet::from([site.to_owned()]));
        Self {
            rules,
            include: vec![],
            job: fixtures::job(site),
            plan,
            overwritten: Overwritten::new(),
        }
    }

    /// An existing PVC that differs from the archive gets a swap.
    fn observe(&self, cluster: &Cluster) -> Observed {
        let mut observed = Observed::default();
        for (key, _) in self.plan.items() {
            let Some(live) = cluster.objects.get(key) else { continue };
            let seen = seen_of(&self.plan, key, live.clone(), "").unwrap();
            if key.is_pvc() && !seen.same && !self.rules.has_backup() {
                observed.swap.claims.insert(key.clone(), Ok(String::new()));
            }
            observed.seen.insert(key.clone(), seen);
        }
        observed
    }

    fn with_planner<T>(&self, cluster: &Cluster, run: impl FnOnce(Planner<'_>) -> T) -> T {
        let Self { rules, include, job, plan, overwritten: written } = self;
        let observed = &self.observe(cluster);
        let reads = &Simulated { cluster, job, plan };
        run(Planner { rules, include, job, plan, observed, written, swaps: &[], reads })
    }

    pub fn run(&mut self, cluster: &Cluster) -> Outcome {
        let outcome = self.with_planner(cluster, |it| outcome(cluster, it));
        for (key, target) in &outcome.writes {
            let both = target.as_ref().zip(cluster.objects.get(key));
            self.overwritten
                .extend(both.map(|(target, live)| (key.clone(), reverted(target, live))));
        }
        outcome
    }

    /// Returns the objects in which the final plan finds something left to do.
    pub fn remainder(&self, cluster: &Cluster) -> usize {
        self.with_planner(cluster, |planner| {
            planner.remainder(&Created::default()).now_or_never().unwrap().ok().unwrap().len()
        })
    }
}

fn outcome(cluster: &Cluster, planner: Planner<'_>) -> Outcome {
    let refused = |why| Outcome { refusal: Some(why), has_failed: true, ..Outcome::default() };
    let planned = match plan::site(&planner).now_or_never().unwrap() {
        Ok(planned) => planned,
        Err(Interrupted::Failed(all)) => return refused(all[0].message.clone()),
        Err(Interrupted::Waiting(_, why)) => panic!("a simulated plan waits: {why}"),
    };

    let mut outcome = Outcome {
        needs_consent: planned.needs_consent.is_some(),
        is_watched: watch_seconds(&planned, planner.plan).is_some(),
        ..Outcome::default()
    };
    let mut swaps = Proposal::default();
    for (key, step) in &planned.steps {
        let entry =
            || planner.plan.index.entries.iter().flatten().find(|it| it.key == *key).unwrap();
        let content = match (&step.action, step.found()) {
            (Action::Overwrite, Some(found)) => {
                Some(planner.target(entry(), &cluster.objects[key], found.is_autoscaled))
            }
            (Action::Create, _) => Some(entry().object()),
            (Action::Swap(_), _) => {
                swaps.swaps.insert(key.clone(), Swap::Replace(None));
                Some(entry().object())
            }
            (Action::Remove, _) => None,
            (action, _) => {
                outcome.has_failed |= matches!(action, Action::Refuse(..));
                if let Action::Refuse(Reason::WouldHarmTenant, why) = action {
                    outcome.refusal = Some(why.clone());
                }
                continue;
            }
        };
        outcome.writes.insert(key.clone(), content);
    }

    // A rollback puts its own swaps before the gate.
    if !swaps.swaps.is_empty()
        && let Err(harm) = judge(&cluster.tenant(&planner.job.name), &swaps)
    {
        return refused(format!("{harm:?}"));
    }
    outcome
}
