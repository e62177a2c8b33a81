//! Finds out which PVCs of an archive were in use, and which of them a third-party controller manages. Pure.

use std::collections::{HashMap, HashSet};

use crate::cluster::objects::disks::users::claims_in;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

/// The longest owner chain to follow. The limit also breaks cycles.
const MAX_DEPTH: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimUse {
    /// Whether a Pod used the PVC at the time of the backup.
    pub was_in_use: bool,
    /// The custom resource that owns the PVC, or a workload that mounts it.
    pub controller: Option<ObjectKey>,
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
        if !(is_pod || key.group == "apps") || !entry.object.get().contains("\"claimName\"") {
            return;
        }
        let object = entry.object();
        let spec = if is_pod { &object["spec"] } else { &object["spec"]["template"]["spec"] };
        for name in claims_in(spec) {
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
        let mut starts =
            [claim].into_iter().chain(self.users.get(claim).into_iter().flatten()).chain(sets);
        let controller = starts.find_map(|start| {
            std::iter::successors(owner_of(start), &owner_of)
                .take(MAX_DEPTH)
                .find(|owner| can_be_marked(&owner.group))
        });
        ClaimUse { was_in_use: self.in_use.contains(claim), controller }
    }
}
