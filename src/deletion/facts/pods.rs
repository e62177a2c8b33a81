//! Running Pods, grouped by their controller. Pure.

use crate::cluster::objects::disks::users::ClaimUser;

/// The running Pods of one controller, or one Pod without a controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodGroup {
    /// The top owner, as `Kind/namespace/name`.
    pub top_owner: String,
    /// The UIDs of the owners, the top owner last.
    pub owners: Vec<String>,
    /// Each PVC, as `namespace/name`, with a Pod that mounts it.
    pub users: Vec<(String, ClaimUser)>,
}

impl PodGroup {
    pub(crate) fn is_of(&self, uid: &str) -> bool {
        self.owners.iter().any(|owner| owner == uid)
    }
}
