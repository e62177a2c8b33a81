//! Finds out which PVCs of an archive were in use, and which of them a third-party controller manages. Pure.

use std::collections::{HashMap, HashSet};

use super::derived::ancestors;
use crate::cluster::objects::disks::users::mounted_by;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimUse {
    /// Whether a Pod used the PVC at the time of the backup.
    pub was_in_use: bool,
    /// The custom resource that owns the PVC, or a workload that mounts it.
    pub controller: Option<ObjectKey>,
    /// The objects whose creation would start a Pod on the PVC, or create the PVC empty.
    pub workloads: HashSet<ObjectKey>,
}

#[derive(Default)]
pub struct ClaimUsers {
    /// The Pods and workloads that mount each PVC.
    users: HashMap<ObjectKey, Vec<ObjectKey>>,
    in_use: HashSet<ObjectKey>,
}

impl ClaimUsers {
    /// `is_current` is false for an object that only an earlier backup has.
    pub fn record(&mut self, entry: &RawEntry, is_current: bool) {
        let (key, is_pod) = (&entry.key, entry.key.is("", "Pod"));
        if !(is_pod || matches!(&*key.group, "apps" | "batch"))
            || !entry.object.get().contains("\"claimName\"")
        {
            return;
        }
        let object = entry.object();
        for name in mounted_by(&object) {
            let claim = ObjectKey::new("", "PersistentVolumeClaim", key.namespace.as_deref(), name);
            if is_pod && is_current && entry.state != ObjectState::Finished {
                self.in_use.insert(claim.clone());
            }
            self.users.entry(claim).or_default().push(key.clone());
        }
    }

    /// `sets` are the StatefulSets that would create the PVC.
    pub fn of<'a>(
        &'a self,
        claim: &'a ObjectKey,
        sets: impl Iterator<Item = &'a ObjectKey>,
        owner_of: impl Fn(&ObjectKey) -> Option<ObjectKey>,
    ) -> ClaimUse {
        // An old revision may mount a PVC that its workload no longer has.
        let users = self
            .users
            .get(claim)
            .into_iter()
            .flatten()
            .filter(|it| it.kind != "ReplicaSet" || owner_of(it).is_none());
        let users: Vec<_> = users.chain(sets).collect();
        let owners = || {
            [claim].into_iter().chain(users.iter().copied()).flat_map(|it| ancestors(it, &owner_of))
        };
        let controllers = owners()
            .filter(|it| it.namespace.is_some() && !it.group.is_empty() && it.kind != "Site");
        ClaimUse {
            was_in_use: self.in_use.contains(claim),
            controller: owners().find(|owner| can_be_marked(&owner.group)),
            workloads: users.iter().copied().cloned().chain(controllers).collect(),
        }
    }
}
