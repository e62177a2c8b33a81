//! Why an undo of changes leaves an object, or some of its fields. Pure.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Kind,
    LastState,
    Controlled,
    Later,
    Newer,
    Deleted,
    Busy,
    Unknown,
    Added,
    Password,
    State,
    Suspension,
    MissedRun,
    NewVolume,
    OnlyNewVolumes,
    NotRemoved,
    Irremovable,
    Adopted,
    Successor,
    StandIn,
}

impl Cause {
    /// Whether the object may still be damaged, which fails the undo.
    pub fn is_remainder(self) -> bool {
        matches!(
            self,
            Self::Kind
                | Self::Later
                | Self::Busy
                | Self::Unknown
                | Self::StandIn
                | Self::Password
                | Self::MissedRun
                | Self::LastState
                | Self::OnlyNewVolumes
        )
    }

    pub fn outcome(self) -> &'static str {
        match self {
            Self::NotRemoved
            | Self::Irremovable
            | Self::Adopted
            | Self::Successor
            | Self::StandIn => "added, but not removed",
            _ => "not changed back",
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Kind => "an undo overwrites no PVC or namespace (edit them yourself)",
            Self::Added => {
                "their creation is undone too (to restore one anyway, name it with --object)"
            }
            Self::Password => {
                "they open volumes that stay (first run `kubectl reprieve rollback --undo` for those, then name them with --object)"
            }
            Self::State => {
                "stateful software has recorded these values about its data, which is newer"
            }
            Self::Suspension => "they were suspended, which stays so until you resume them",
            Self::MissedRun => {
                "resuming them can start a run at once (to resume one anyway, name it with --object)"
            }
            Self::NewVolume | Self::OnlyNewVolumes => {
                "their replicas have started again on new volumes (to swap an earlier volume in, name its PVC with --object)"
            }
            Self::LastState => {
                "a deleted database or App needs its last state (edit them yourself)"
            }
            Self::Controlled => {
                "they follow their App or controller, which would overwrite them again (to undo one anyway, name it with --object)"
            }
            Self::Later => {
                "the journal lacks the result of their change, and has a gap after it (undo a period without untilTime or --until)"
            }
            Self::NotRemoved => "that needs source.recycleBin.removeAdded (--remove-added)",
            Self::Irremovable => "their deletion could destroy data, or a controller manages them",
            Self::Successor | Self::StandIn => {
                "they have replaced deleted objects (to get those back, undo both entries together)"
            }

            Self::Adopted => "they were changed or created again later",
            Self::Newer => "they did not exist at sinceTime (choose a later --since)",
            Self::Deleted => {
                "they were deleted afterwards (the undo of that entry brings them back without this change)"
            }
            Self::Busy => {
                "they change too often (name one with --object in an undo of a period, or with --exclude)"
            }
            Self::Unknown => {
                "they changed too often for their state at the start of the period to be recorded (to skip one, add --exclude)"
            }
        }
    }
}
