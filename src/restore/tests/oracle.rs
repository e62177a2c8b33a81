//! Replays what the users have done to one name, without the undone actions. It uses none of the
//! operator's code.

use super::cluster::Data;

#[derive(Clone, Debug)]
enum Act {
    Create(Data),
    Set(usize, u64),
    Delete,
}

#[derive(Clone, Debug)]
struct Done {
    position: u64,
    act: Act,
    is_undone: bool,
}

impl Done {
    fn value(&self, field: usize) -> Option<u64> {
        match self.act {
            Act::Create(data) => Some(data[field]),
            Act::Set(own, value) if own == field => Some(value),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    actions: Vec<Done>,
    /// The positions of the reverts to a backup.
    pub reverts: Vec<u64>,
    /// Set once the users' actions no longer say what the object should be.
    pub is_ambiguous: bool,
}

impl Oracle {
    pub fn record(&mut self, position: u64, before: Option<Data>, after: Option<Data>) {
        let acts = match (before, after) {
            (_, None) => vec![Act::Delete],
            (None, Some(data)) => vec![Act::Create(data)],
            (Some(old), Some(new)) => (0..new.len())
                .filter(|at| old[*at] != new[*at])
                .map(|at| Act::Set(at, new[at]))
                .collect(),
        };
        self.actions.extend(acts.into_iter().map(|act| Done { position, act, is_undone: false }));
    }

    pub fn replay(&self) -> Option<Data> {
        let mut state: Option<Data> = None;
        for done in &self.actions {
            match done.act {
                _ if done.is_undone => {}
                // A stand-in would have found its name taken.
                Act::Create(data) => state = state.or(Some(data)),
                Act::Set(field, value) => {
                    state.iter_mut().for_each(|it| it[field] = value);
                }
                Act::Delete => state = None,
            }
        }
        state
    }

    pub fn undo(&mut self, positions: &[u64]) {
        let state = self.replay();
        let selected = Vec::from_iter(
            (0..self.actions.len()).filter(|at| positions.contains(&self.actions[*at].position)),
        );

        for &at in &selected {
            let has_existed =
                Self { actions: self.actions[..at].to_vec(), ..Self::default() }.replay().is_some();
            let (earlier, later) = self.actions.split_at_mut(at + 1);
            let done = &mut earlier[at];
            // A revert that returns to this value may be later work, or only take back what lay between.
            let is_repeat = |it: &Done| {
                self.reverts.contains(&it.position)
                    && (0..2).any(|field| {
                        it.value(field).is_some() && it.value(field) == done.value(field)
                    })
            };
            self.is_ambiguous |= later.iter().any(is_repeat);

            let is_new = !done.is_undone;
            done.is_undone |= match done.act {
                // An object stays while later work builds on it.
                Act::Create(data) => at == selected[0] && state.is_none_or(|it| it == data),
                _ => true,
            };

            // The edits of a removed object go with it.
            if is_new && done.is_undone && matches!(done.act, Act::Create(_)) && state.is_some() {
                let edits = later.iter_mut().take_while(|it| matches!(it.act, Act::Set(..)));
                edits.for_each(|it| it.is_undone = true);
            }

            let mut is_returning = has_existed && matches!(done.act, Act::Delete);

            for other in later {
                match other.act {
                    // To delete again repeats the mistake.
                    Act::Delete if is_returning => {
                        other.is_undone |= state.is_none();
                        is_returning = other.is_undone;
                    }
                    Act::Create(_) if is_returning => {
                        other.is_undone = true;
                    }
                    _ => {}
                }
            }
        }
    }

    /// Whether a later action has returned to an earlier value, or has depended on an object's existence.
    pub fn builds_on(&self, position: u64, is_about_existence: bool) -> bool {
        let mut later = self.actions.iter().filter(|it| it.position > position);
        later.any(|done| is_about_existence || matches!(done.act, Act::Set(field, value) if self.actions.iter().any(|it| it.position < done.position && it.value(field) == Some(value))))
    }

    /// Puts the actions back in force that were so in an earlier oracle.
    pub fn take_back(&mut self, earlier: &Self) {
        self.actions[..earlier.actions.len()].clone_from_slice(&earlier.actions);
    }
}
