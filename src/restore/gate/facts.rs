//! The live state of a tenant, and what a recovery proposes to do with it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::kinds::{SiteSpec, Time};

const RELEASE_LABEL: &str = "app.kubernetes.io/instance";

/// Whether two workloads are members of one system. Charts give a primary and its replicas one governing
/// Service, or else the same image within one release.
pub fn are_members(one: &Outline, other: &Outline) -> bool {
    let [own_release, other_release] = [one, other].map(|it| it.labels.get(RELEASE_LABEL));
    let is_one_program =
        own_release.is_some() && own_release == other_release && one.image == other.image;
    let sets = one.set.as_ref().zip(other.set.as_ref());
    let is_one_system = sets
        .is_some_and(|(a, b)| is_one_program || !a.service.is_empty() && a.service == b.service);

    one.key == other.key
        || one.owner.is_some() && one.owner == other.owner
        || one.key.namespace == other.key.namespace && is_one_system
}

#[derive(Clone, Debug, Default)]
pub struct Tenant(pub BTreeMap<ObjectKey, Outline>);

impl Tenant {
    pub fn of(objects: impl IntoIterator<Item = Outline>) -> Self {
        Self(objects.into_iter().map(|it| (it.key.clone(), it)).collect())
    }

    /// Leaves out the PVCs whose data the Site does not want saved.
    pub fn without_scratch(mut self, site: &SiteSpec) -> Self {
        self.0.retain(|key, it| {
            !key.is_pvc()
                || it.is_deleting
                || !site.is_scratch(&key.claim_name()) && !site.excludes(&key.claim_name())
        });
        self
    }

    /// Whether a workload should have Pods.
    pub fn runs(&self, workload: &Outline) -> bool {
        let owner = workload.owner.as_ref().and_then(|it| self.0.get(it));
        workload.replicas > 0 && owner.is_none_or(|it| !it.is_stopped)
    }

    pub fn all(&self, role: Role) -> impl Iterator<Item = &Outline> + Clone {
        self.0
            .values()
            .filter(move |it| it.role == role && (!it.is_deleting || role == Role::Claim))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Proposal {
    /// The objects that are created or overwritten, as they will be.
    pub writes: BTreeMap<ObjectKey, Option<Outline>>,
    pub removals: BTreeSet<ObjectKey>,
    /// When the first of the removed Services was added.
    pub services_added: Option<Time>,
    pub restarts: BTreeSet<ObjectKey>,
    /// The PVCs whose workloads stop.
    pub swaps: BTreeMap<ObjectKey, Swap>,
    /// The missing PVCs that get earlier data.
    pub missing: BTreeSet<ObjectKey>,
    /// Those of them for which an operator creates the workload.
    pub operated: BTreeSet<ObjectKey>,
    /// Whether they may get it beside members that have gone on.
    pub accepts_outdated: bool,
    /// The PVCs that another step of the same recovery takes back.
    pub returning: BTreeSet<ObjectKey>,
    pub consent: Consent,
    pub stuck_pods: Vec<StuckPod>,
    pub dead_disks: Vec<DeadDisk>,
    pub foreign_addresses: Vec<ForeignAddress>,
}

impl Proposal {
    /// Whether the verdict can depend on the tenant. Most restores only create objects, and need not read it.
    pub fn needs_tenant(&self) -> bool {
        !self.removals.is_empty()
            || !self.restarts.is_empty()
            || !self.missing.is_empty()
            || self.writes.values().any(Option::is_some)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap {
    /// A missing PVC gets a volume.
    Return,
    /// A terminating PVC keeps the volume that it has.
    Rescue,
    /// A PVC gives its volume up. If it gets an earlier one, this is when that was last used.
    Replace(Option<Time>),
}

/// What the user has said about the volumes that stay beside a replaced one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Consent {
    #[default]
    None,
    /// The user has named each replaced PVC.
    Named,
    /// The namespace was lost, so no other volume has data that is newer than its loss.
    Redeployed,
}

/// A Pod that would not stop, or would not come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckPod {
    pub name: String,
    pub claims: Vec<ObjectKey>,
    pub cause: Stuck,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stuck {
    OnNode(String),
    Overdue,
    Unmanaged,
}

/// A host and a path that a route would get, although a route outside the Site has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignAddress {
    pub route: ObjectKey,
    pub address: String,
    pub holder: ObjectKey,
}

/// A volume on which a workload could not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadDisk {
    pub claim: ObjectKey,
    pub volume: String,
    pub why: String,
    /// The command that uses a backup of that volume instead.
    pub rollback: Option<String>,
}

/// What a Restore or the plugin tells a rollback for which it has chosen the PVCs.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Mandate {
    pub consent: Consent,
    /// See [`Proposal::returning`].
    pub returning: BTreeSet<ObjectKey>,
}
