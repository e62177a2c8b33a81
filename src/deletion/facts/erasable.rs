//! The target of a request with the action `Erase`: a Site that was purged and has not returned. Pure.

use super::planned::bare;
use super::{Facts, count};
use crate::kinds::{PlanEntity, Reason, names};
use crate::store::erasure::PurgedSite;

impl Facts {
    /// Returns the purged Site with this ID, or why its backups must be kept.
    pub(crate) fn erasable(&self, id: &str) -> Result<&PurgedSite, (Reason, String)> {
        let kept = |why: &str| {
            (Reason::NotPurged, format!("the backups of {id:?} cannot be erased: {why}"))
        };
        let purged = self.purged.get(id);
        if let Some(hold) = purged.and_then(|site| site.legal_hold.clone()) {
            return Err((Reason::LegalHold, hold));
        }
        if let Some(holder) = self.holders.get(id).and_then(|all| all.first()) {
            return Err(kept(&format!("it is the ID of {}, which exists", holder.describe())));
        }
        let purged = purged
            .ok_or_else(|| kept("the backup store records no purge of a Site with this ID"))?;
        purged.doubt.as_deref().map_or(Ok(purged), |doubt| Err(kept(doubt)))
    }
}

pub(crate) fn planned(site: &PurgedSite) -> PlanEntity {
    let purge = &site.purge;
    PlanEntity {
        backups: count(site.backups),
        ..bare(&purge.id, &purge.name, &purge.uid, &site.tenant)
    }
}

/// Returns the name of the policy that the Site was purged under.
pub(crate) fn policy_name(site: &PurgedSite) -> &str {
    site.purge.details.policy.as_deref().unwrap_or(names::DEFAULT_POLICY)
}
