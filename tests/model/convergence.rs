//! Checks that every state converges (I7, I8). It kills all operators, clears all faults, and runs
//! one operator until nothing changes.

use reprieve::kinds::RequestState;

use crate::actions::USERS;
use crate::invariants::I8;
use crate::objects::{AlertState, Policy, SITES};
use crate::state::{NEVER, Operator, Phase, State, values};
use crate::world::Model;

/// Rounds before the users give up and cancel. The same limit applies again after the cancellation.
const ROUNDS: usize = 40;

impl Model {
    /// Returns a bit mask of the invariants that are violated when this state runs to its end.
    pub fn end_of(&self, state: &State) -> u16 {
        let initial = self.clear_faults(state);
        if let Some(broken) = self.ends.borrow().get(&initial) {
            return *broken;
        }
        let (mut state, mut finished) = self.run(initial);
        if !finished {
            for id in state.requests.iter_mut().flatten() {
                let mut request = (*self.request(*id)).clone();
                request.spec.cancel = true;
                *id = self.put_request(request);
            }
            (state, finished) = self.run(state);
        }
        let broken = self.final_violations(&initial, &state) | if finished { 0 } else { I8 };
        self.ends.borrow_mut().insert(initial, broken);
        broken
    }

    /// Resets the operators and clears all faults.
    fn clear_faults(&self, state: &State) -> State {
        let mut state = *state;
        state.operators = [Operator { at: Phase::Idle, skew: 0 }; 2];
        state.faults = 0;
        // History does not affect the final state, and clearing it improves caching.
        state.ghost.votes = self.put_votes(Default::default());
        state.ghost.held = [0; 2];
        state.ghost.first_delete =
            state.ghost.first_delete.map(|t| if t == NEVER { NEVER } else { 0 });
        state.ghost.broken = 0;
        let env = &mut state.env;
        if !env.guard {
            env.guard = true;
            env.generation += 1;
        }
        (env.skew, env.store, env.source) = (0, true, AlertState::Clear);
        if env.policy != Policy::Stricter {
            env.policy = Policy::Base;
        }
        for site in &mut state.sites {
            let held = site.map(|id| self.site(id)).filter(|it| it.site.spec.legal_hold.is_some());
            if let Some(mut live) = held.map(|live| (*live).clone()) {
                live.site.spec.legal_hold = None;
                *site = Some(self.put_site(live));
            }
        }
        // Users undo changes that block a purge in progress, because the request reports them.
        for site in 0..SITES.len() {
            let Some(id) = state.sites[site] else { continue };
            if state.ghost.first_delete[site] != NEVER {
                let mut live = (*self.site(id)).clone();
                let late = |a: &reprieve::kinds::App| a.spec.product == "late";
                live.apps.retain(|a| !late(a) || self.scope.apps);
                for value in values(&mut live).filter(|v| v["kind"] == "PersistentVolume") {
                    value["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
                }
                state.sites[site] = Some(self.put_site(live));
            }
        }
        state
    }

    /// Runs one operator with cooperating users and controllers. Returns the last state and whether
    /// it is final and stable.
    fn run(&self, initial: State) -> (State, bool) {
        let mut state = initial;
        let mut visited = vec![];
        let mut end = None;
        while end.is_none() {
            if let Some(known) = self.runs.borrow().get(&state) {
                end = Some(*known);
                break;
            }
            visited.push(state);
            let before = state;
            self.round(&mut state);
            let finished = |of: usize| self.state_of(&state, of).is_none_or(RequestState::is_final);
            if before == state && (0..self.scope.requests.len()).all(finished) {
                end = Some((state, true));
            } else if visited.len() == ROUNDS {
                end = Some((state, false));
            }
            state.env.time += 1;
        }
        let end = end.expect("a last state");
        // Do not cache a run that hit the limit, because its later states might converge with more
        // rounds.
        if end.1 {
            self.runs.borrow_mut().extend(visited.into_iter().map(|state| (state, end)));
        }
        end
    }

    /// Runs one operator until every request is `Purging`, but nothing is deleted yet.
    pub fn until_purging(&self, state: &mut State) {
        let purging = Some(RequestState::Purging);
        let all = 0..self.scope.requests.len();
        while !all.clone().all(|of| self.state_of(state, of) == purging) {
            let before = *state;
            self.round(state);
            if *state == before {
                state.env.time += 1;
            }
        }
    }

    fn round(&self, state: &mut State) {
        for of in 0..self.scope.requests.len() {
            self.reconcile(state, 0, of);
            while !matches!(state.operators[0].at, Phase::Idle) {
                if matches!(state.operators[0].at, Phase::Work { .. }) {
                    self.write(state, 0);
                } else {
                    self.reconcile(state, 0, of);
                }
            }
            for user in USERS {
                self.vote(state, of, user);
            }
        }
        for site in 0..SITES.len() {
            self.backed_up(state, site);
            self.emptied(state, site);
            self.unmarked(state, site);
        }
        self.settle_ghosts(state);
    }
}
