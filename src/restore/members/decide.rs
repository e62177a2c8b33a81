//! Chooses the member whose data stays, among those that may disagree. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::objects::disks::members::is_labelled_primary;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::cluster::objects::readiness::readiness;
use crate::kinds::format::listed;
use crate::kinds::{ClaimResult, ClaimSource, Command, Reason, RestoreFailure, Time};

use crate::restore::gate::facts::{Tenant, are_members};
use crate::restore::job::failure;

const MAX_NAMED: usize = 5;

pub struct Facts {
    pub site: String,
    pub tenant: Tenant,
    pub disks: BTreeMap<ObjectKey, Disk>,
    pub pods: BTreeMap<ObjectKey, Pod>,
    /// Whether the user has chosen the PVCs, and so knows that the others keep newer data.
    pub names_claims: bool,
}

pub struct Disk {
    created: Option<Time>,
    /// What this recovery, or one that it may repeat, has given it.
    result: Option<ClaimResult>,
    is_own: bool,
}

impl Disk {
    /// The data that was saved in use counts from `earliest` on, and other data from `start` on.
    pub fn of(live: &Value, start: Time, earliest: Time) -> Self {
        let created = serde_json::from_value(live["metadata"]["creationTimestamp"].clone()).ok();
        let is_own = created >= Some(start);
        let result = ClaimResult::recorded_on(live).map(|it| it.1);
        Self {
            created,
            result: result.filter(|it| is_own || it.in_use && created >= Some(earliest)),
            is_own,
        }
    }

    pub fn saved(&self) -> Option<&ClaimResult> {
        self.result.as_ref().filter(|it| it.source.is_saved())
    }

    /// A PVC that is younger than the backup may have started empty.
    fn is_newer_than(&self, backup: Option<Time>) -> bool {
        match &self.result {
            Some(it) => it.newer && !it.source.is_saved() && it.source != ClaimSource::Existing,
            None => self.created < backup,
        }
    }
}

#[derive(Clone, Copy, Default)]
pub struct Pod {
    is_primary: bool,
    is_ready: bool,
}

impl Pod {
    pub fn of(live: &Value) -> Self {
        Self { is_primary: is_labelled_primary(live), is_ready: readiness(live).is_ready() }
    }
}

struct Member<'a> {
    workload: &'a Outline,
    key: ObjectKey,
    ordinal: Option<i64>,
    pod: Pod,
    /// The PVCs that no other workload uses.
    disks: Vec<(&'a ObjectKey, &'a Disk)>,
}

impl Member<'_> {
    fn saved(&self) -> Option<&ClaimResult> {
        self.disks.iter().find_map(|it| it.1.saved())
    }

    fn mounts(&self, claim: &ObjectKey) -> bool {
        let owner = self.workload.ordinal_of(claim);
        self.workload.runs_on(claim) && (owner.is_none() || owner == self.ordinal)
    }

    /// Reports a member whose PVCs, such as its data and its log, were saved one after another while it wrote.
    fn torn(&self, facts: &Facts) -> Option<RestoreFailure> {
        let in_use = facts.disks.iter().filter(|it| it.1.saved().is_some_and(|it| it.in_use));
        let in_use = in_use.filter(|it| self.mounts(it.0));
        let names = Vec::from_iter(in_use.map(|it| it.0.name.clone()));
        if names.len() < 2 {
            return None;
        }

        let why = format!(
            "has the PVCs {}, which were saved in use and one after another, so they may not fit each other. \
             Check its data. If they need not fit, add --accept-data-loss the next time",
            listed(&names, MAX_NAMED)
        );
        Some(failure(&facts.site, Some(self.key.to_string()), Reason::SavedSeparately, why))
    }

    /// The Pods of a Deployment share their PVCs, so none of them can be rebuilt from another.
    fn is_fellow_of(&self, other: &Self) -> bool {
        [self, other].iter().all(|it| it.key.is("", "Pod"))
            && are_members(self.workload, other.workload)
            && self.workload.image == other.workload.image
    }
}

/// Returns the Pods of StatefulSets and of operators, and the other workloads that have a PVC.
fn members(facts: &Facts) -> Vec<Member<'_>> {
    let mut all: BTreeMap<ObjectKey, Member<'_>> = BTreeMap::new();
    for (claim, disk) in facts.disks.iter().filter(|it| facts.tenant.0.contains_key(it.0)) {
        let users = Vec::from_iter(facts.tenant.all(Role::Workload).filter(|it| it.runs_on(claim)));
        for &workload in &users {
            let ordinal = workload.ordinal_of(claim);
            let key = match ordinal {
                Some(ordinal) => {
                    let name = format!("{}-{ordinal}", workload.key.name);
                    ObjectKey::new("", "Pod", claim.namespace.as_deref(), &name)
                }
                None => workload.key.clone(),
            };

            let pod = facts.pods.get(&key).copied().unwrap_or_default();
            let member = Member { workload, key: key.clone(), ordinal, pod, disks: vec![] };
            let member = all.entry(key).or_insert(member);
            if users.len() == 1 {
                member.disks.push((claim, disk));
            }
        }
    }
    all.into_values().collect()
}

pub fn to_rebuild(facts: &Facts) -> Vec<RestoreFailure> {
    let mut left = members(facts);
    let mut failures = vec![];
    while !left.is_empty() {
        let first = left.remove(0);
        let mut group = Vec::from_iter(left.extract_if(.., |it| it.is_fellow_of(&first)));
        group.insert(0, first);
        let rebuilds = of_group(facts, &group);
        let stays = |it: &&Member<'_>| {
            rebuilds.iter().all(|of| of.command.is_none() || of.object != Some(it.key.to_string()))
        };
        let torn = Vec::from_iter(group.iter().filter(stays).filter_map(|it| it.torn(facts)));
        failures.extend(rebuilds.into_iter().chain(torn));
    }

    let why = "was written to while it was copied, so a database in it can start and still lack rows. Check its data. \
        If its files need not fit each other, add --accept-data-loss the next time";
    for (claim, _) in facts.disks.iter().filter(|it| it.1.saved().is_some_and(|it| it.torn)) {
        failures.push(failure(&facts.site, Some(claim.to_string()), Reason::SavedSeparately, why));
    }
    failures
}

fn of_group(facts: &Facts, group: &[Member<'_>]) -> Vec<RestoreFailure> {
    let saved = || group.iter().filter_map(Member::saved);
    let backup = saved().filter_map(|it| it.time).min();
    let is_newer = |it: &Member<'_>| {
        backup.is_some()
            && it.saved().is_none()
            && it.disks.iter().any(|it| it.1.is_newer_than(backup))
    };
    let is_written =
        group.iter().flat_map(|it| &it.disks).any(|it| it.1.is_own && it.1.saved().is_some());
    let is_mixed = is_written && !facts.names_claims && group.iter().any(is_newer);
    if !is_mixed && saved().filter(|it| it.in_use).count() < 2 {
        return vec![];
    }

    let with_data = || group.iter().filter(|it| it.saved().is_some() || is_newer(it));
    let best =
        with_data().rev().max_by_key(|it| (is_newer(it), it.pod.is_primary, it.pod.is_ready));
    let Some(keeper) = best else { return vec![] };

    if !is_newer(keeper) && !keeper.pod.is_primary && !keeper.pod.is_ready {
        let why = "and its fellow members have data from different moments, and none is ready. Once the primary is, delete the PVC and the Pod of each replica";
        return vec![failure(
            &facts.site,
            Some(keeper.key.to_string()),
            Reason::ReplicasMayDiverge,
            why,
        )];
    }

    // A member that cannot start goes first, so that no quorum is lost.
    let mut others =
        Vec::from_iter(with_data().filter(|it| it.key != keeper.key && it.saved().is_some()));
    others.sort_by_key(|it| it.pod.is_ready);
    let why = format!(
        "has data from another moment than {}, so replicas may disagree. Shards need no rebuild, but a check. \
         Rebuild one replica at a time, while all others are ready:",
        keeper.key.name
    );
    let fail = |it: &Member<'_>| {
        let command = Command::Rebuild {
            namespace: it.key.namespace.as_deref().unwrap_or_default(),
            pod: &it.key.name,
            claims: it.disks.iter().map(|it| it.0.name.clone()).collect(),
        };
        failure(&facts.site, Some(it.key.to_string()), Reason::ReplicasMayDiverge, &why)
            .with_command(Some(command))
    };
    others.into_iter().map(fail).collect()
}
