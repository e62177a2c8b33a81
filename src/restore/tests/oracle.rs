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
    /// Whether it is undone because the object that it had replaced is back.
    is_stand_in: bool,
    /// The index of the undone action whose value it has written again.
    repeats: Option<usize>,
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
        self.actions.extend(acts.into_iter().map(|act| Done {
            position,
            act,
            is_undone: false,
            is_stand_in: false,
            repeats: None,
        }));
    }

    pub fn replay(&self) -> Option<Data> {
        let mut states: Vec<Option<Data>> = vec![];
        let mut state: Option<Data> = None;
        for done in &self.actions {
            match done.act {
                _ if done.is_undone => {}
                // A stand-in would have found its name taken.
                Act::Create(data) => state = state.or(Some(data)),
                Act::Set(field, value) => {
                    let value =
                        done.repeats.and_then(|at| states[at]).map_or(value, |it| it[field]);
                    state.iter_mut().for_each(|it| it[field] = value);
                }
                Act::Delete => state = None,
            }
            states.push(state);
        }
        state
    }

    pub fn undo(&mut self, positions: &[u64]) {
        let state = self.replay();
        let selected = Vec::from_iter(
            (0..self.actions.len()).filter(|at| positions.contains(&self.actions[*at].position)),
        );

        for &at in &selected {
            let has_existed = Self { actions: self.actions[..at].to_vec(), is_ambiguous: false }
                .replay()
                .is_some();
            let (earlier, later) = self.actions.split_at_mut(at + 1);
            let done = &mut earlier[at];
            done.is_undone |= match done.act {
                // An object stays while later work builds on it.
                Act::Create(data) => at == selected[0] && state.is_none_or(|it| it == data),
                _ => true,
            };

            // The values of a stand-in are the mistake that follows from a deletion.
            let mut mistakes =
                Vec::from_iter(matches!(done.act, Act::Set(..)).then(|| done.clone()));
            let mut is_returning = has_existed && matches!(done.act, Act::Delete);

            for other in later {
                match other.act {
                    // To write the same value again, or to delete again, repeats the mistake.
                    Act::Set(field, value)
                        if mistakes.iter().any(|it| it.value(field) == Some(value)) =>
                    {
                        other.repeats = other.repeats.max(Some(at))
                    }
                    Act::Delete if is_returning => {
                        other.is_undone |= state.is_none();
                        is_returning = other.is_undone;
                    }
                    Act::Create(_) if is_returning => {
                        other.is_stand_in |= !other.is_undone;
                        // The values of a removed object are no mistake in a later one.
                        mistakes.retain(|it| it.is_stand_in || !other.is_stand_in);
                        let is_first = mistakes.is_empty()
                            || other.is_stand_in && mistakes.iter().all(|it| !it.is_stand_in);
                        mistakes.extend((is_first || !other.is_undone).then(|| other.clone()));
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
