//! What a Restore may do, derived once from its spec. Pure.

use crate::kinds::{OnConflict, RestoreSpec};

#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    pub archive: Archive,
    pub sites: Sites,
    pub differing: Differing,
    /// Applies to a differing object in a namespace that was lost.
    pub on_conflict: OnConflict,
    pub accepts_loss: bool,
}

/// What the archive of a job contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Archive {
    /// The whole Site at one time. It has a catalogue entry, which may have volume data.
    #[default]
    Backup,
    /// Only the objects of some events, as they would be without those. Each PVC names its volume.
    Events,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sites {
    /// The user or the journal has named them, so they are repaired even if they are in service.
    #[default]
    Named,
    /// Those that the cluster has lost.
    Lost,
}

/// What happens to an existing object that differs, unless an undo of changes has planned its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Differing {
    #[default]
    Keep,
    /// It is overwritten if the user has given its name.
    OverwriteNamed,
    /// It has taken the name of a deleted object, and fails the recovery.
    RefuseStandIn,
    OverwriteStandIn,
    /// It is overwritten if a deployment or an earlier try has put it into a lost Site.
    OverwriteNewcomer,
}

impl Rules {
    pub fn of(spec: &RestoreSpec) -> Self {
        let (archive, differing) = match (&spec.source.recycle_bin, spec.revert) {
            (Some(_), true) => (Archive::Events, Differing::OverwriteStandIn),
            (Some(_), false) => (Archive::Events, Differing::RefuseStandIn),
            (None, true) => (Archive::Backup, Differing::OverwriteNamed),
            (None, false) if spec.replace => (Archive::Backup, Differing::OverwriteNewcomer),
            (None, false) => (Archive::Backup, Differing::Keep),
        };
        let sites = if spec.source.store.is_some() { Sites::Lost } else { Sites::Named };

        Self {
            archive,
            sites,
            differing,
            on_conflict: spec.on_conflict,
            accepts_loss: spec.accept_data_loss,
        }
    }

    pub fn has_backup(&self) -> bool {
        self.archive == Archive::Backup
    }

    pub fn overwrites_newcomers(&self) -> bool {
        self.differing == Differing::OverwriteNewcomer
    }
}
