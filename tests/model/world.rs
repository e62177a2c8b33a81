//! Defines `Model`, which holds the interned values and performs the operators' reconciles and
//! writes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use reprieve::deletion::decide::decision::Effect;
use reprieve::deletion::decide::step::Step;
use reprieve::deletion::facts::SiteFacts;
use reprieve::deletion::facts::purge_ledger::Entry;
use reprieve::kinds::{DeletionRequest, RequestState};

use crate::apps::applied;
use crate::objects::{Policy, request, site};
use crate::pool::{Id, Pool};
use crate::reconcile::Observation;
use crate::state::{
    Env, Ghost, LEDGER_BIT, NEVER, Operator, Phase, Scope, State, Work, Write, request_bit,
    without_operator_state,
};

pub type Votes = BTreeSet<(&'static str, String)>;

/// The values that states refer to by ID, and caches of computed results.
pub struct Model {
    pub scope: Scope,
    /// The last tick.
    pub last_tick: Cell<u8>,
    requests: RefCell<Pool<DeletionRequest>>,
    sites: RefCell<Pool<SiteFacts>>,
    ledgers: RefCell<Pool<Vec<Entry>>>,
    envs: RefCell<Pool<(Env, i64)>>,
    votes: RefCell<Pool<Votes>>,
    pub works: RefCell<Pool<Work>>,
    pub decided: RefCell<HashMap<Observation, Id>>,
    /// Caches of the violations at a state's end, of each run's result, and of normalized Sites.
    pub ends: RefCell<HashMap<State, u16>>,
    pub runs: RefCell<HashMap<State, (State, bool)>>,
    pub normalized_sites: RefCell<HashMap<Id, Id>>,
}

impl Model {
    pub fn new(scope: Scope) -> Self {
        Self {
            last_tick: Cell::new(scope.ticks),
            scope,
            requests: RefCell::default(),
            sites: RefCell::default(),
            ledgers: RefCell::default(),
            envs: RefCell::default(),
            votes: RefCell::default(),
            works: RefCell::default(),
            decided: RefCell::default(),
            ends: RefCell::default(),
            runs: RefCell::default(),
            normalized_sites: RefCell::default(),
        }
    }

    pub fn request(&self, id: Id) -> Rc<DeletionRequest> {
        self.requests.borrow().get(id)
    }

    pub fn put_request(&self, request: DeletionRequest) -> Id {
        self.requests.borrow_mut().put(request)
    }

    pub fn site(&self, id: Id) -> Rc<SiteFacts> {
        self.sites.borrow().get(id)
    }

    pub fn put_site(&self, site: SiteFacts) -> Id {
        self.sites.borrow_mut().put(site)
    }

    pub fn ledger(&self, id: Id) -> Rc<Vec<Entry>> {
        self.ledgers.borrow().get(id)
    }

    pub fn put_ledger(&self, entries: Vec<Entry>) -> Id {
        self.ledgers.borrow_mut().put(entries)
    }

    pub fn votes(&self, id: Id) -> Rc<Votes> {
        self.votes.borrow().get(id)
    }

    pub fn put_votes(&self, votes: Votes) -> Id {
        self.votes.borrow_mut().put(votes)
    }

    pub fn get_work(&self, id: Id) -> Rc<Work> {
        self.works.borrow().get(id)
    }

    pub fn initial_state(&self) -> State {
        let mut requests = [None; 2];
        let mut sites = [None; 2];
        let mut wanted = [0; 2];
        for (index, targets) in self.scope.requests.iter().enumerate() {
            let object = request(index, targets, self.scope.apps);
            requests[index] = Some(self.put_request(object));
            for of in targets {
                let new = self.new_site(*of, 0);
                wanted[*of] = self.put_site(without_operator_state(&new));
                sites[*of] = Some(self.put_site(new));
            }
        }
        let (store, source) = self.scope.initial;
        let mut state = State {
            requests,
            sites,
            env: Env {
                time: 0,
                skew: 0,
                source,
                guard: true,
                generation: 0,
                policy: Policy::Base,
                store,
                content: [0; 2],
                ledger: None,
            },
            operators: [Operator { at: Phase::Idle, skew: 0 }; 2],
            faults: self.scope.faults,
            ghost: Ghost {
                votes: self.put_votes(Votes::new()),
                held: [NEVER; 2],
                first_delete: [NEVER; 2],
                age: [0; 2],
                wanted,
                broken: 0,
            },
        };
        if self.scope.late {
            self.until_purging(&mut state);
        }
        self.last_tick.set(state.env.time + self.scope.ticks);
        state
    }

    pub fn new_site(&self, index: usize, age: u8) -> SiteFacts {
        let new = site(index, age);
        if self.scope.apps { applied(new) } else { new }
    }

    /// Returns the request's `status.state`, or `None` if the request was deleted.
    pub fn state_of(&self, state: &State, of: usize) -> Option<RequestState> {
        let request = self.request(state.requests[of]?);
        let state = request.status.as_ref().and_then(|s| s.state);
        Some(state.unwrap_or(RequestState::Planning))
    }

    /// Advances an operator's reconcile. It performs all three reads, or only the next one if the
    /// scope has torn reads.
    pub fn reconcile(&self, state: &mut State, i: usize, of: usize) {
        let operator = state.operators[i];
        let now = state.env.seconds() + i64::from(operator.skew);
        let torn = self.scope.torn;
        state.operators[i].at = match operator.at {
            Phase::Idle => {
                let Some(request) = state.requests[of] else { return };
                let at = Phase::Objects { of: of as u8, request, sites: state.sites, written: 0 };
                if !torn {
                    state.operators[i].at = at;
                    return self.reconcile(state, i, of);
                }
                at
            }
            Phase::Objects { of: of_, request, sites, written } => {
                let asked = i32::try_from(now).expect("the time fits in i32");
                let env = self.envs.borrow_mut().put((state.env, state.env.seconds()));
                let at = Phase::Gates { of: of_, request, sites, written, env, asked };
                if !torn {
                    state.operators[i].at = at;
                    return self.reconcile(state, i, of);
                }
                at
            }
            Phase::Gates { of: of_, request, sites, written, env, asked } => {
                let (env, asked_at) = *self.envs.borrow().get(env);
                let observation = Observation {
                    request_index: of,
                    request,
                    sites,
                    others: state.requests,
                    env,
                    queried: i64::from(asked),
                    queried_at: asked_at,
                    api_time: state.env.seconds() + i64::from(state.env.skew),
                    ledger: state.env.ledger,
                    now,
                };
                let work = self.work(observation);
                let decided = self.get_work(work);
                if decided.writes.is_empty() {
                    Phase::Idle
                } else {
                    let bad = if decided.deletes {
                        self.first_delete_violations(state, of, &observation, &decided)
                    } else {
                        0
                    };
                    let written = written & !LEDGER_BIT;
                    Phase::Work { of: of_, work, next: 0, written, bad, age: 0 }
                }
            }
            work @ Phase::Work { .. } => work,
        };
    }

    /// Delivers an operator's next write to the API server or the store.
    pub fn write(&self, state: &mut State, i: usize) {
        let Phase::Work { of, work: id, next, written, bad, .. } = state.operators[i].at else {
            return;
        };
        let work = self.get_work(id);
        let write = &work.writes[usize::from(next)];
        let of_ = usize::from(of);
        let mut continues = true;
        match self.apply_write(state, of_, next, &work, written, bad) {
            WriteResult::Done(bits) => self.touched(state, bits),
            WriteResult::Unchanged => {}
            WriteResult::Refused => continues = is_standalone(write),
        }
        let Phase::Work { next, written, .. } = &mut state.operators[i].at else { return };
        // The operator's own finalizer write does not make its copy of the request stale.
        if matches!(write, Write::Effect(Effect::AddFinalizer)) {
            *written &= !request_bit(of_);
        }
        *next += 1;
        if !continues || usize::from(*next) == work.writes.len() {
            state.operators[i].at = Phase::Idle;
        }
    }

    pub fn next_write(&self, state: &State, i: usize) -> String {
        let Phase::Work { work, next, .. } = state.operators[i].at else { return String::new() };
        let work = self.get_work(work);
        let text = match &work.writes[usize::from(next)] {
            Write::Status => {
                let status = &work.decision.status;
                let plan = status.plan.iter().flat_map(|p| &p.entities);
                let phases: Vec<_> = plan.map(|e| e.phase).collect();
                format!("Status {:?} {phases:?}", status.state)
            }
            write => format!("{write:?}"),
        };
        text.chars().take(120).collect()
    }

    /// Marks these objects as written since each operator read them.
    pub fn touched(&self, state: &mut State, bits: u32) {
        for operator in &mut state.operators {
            match &mut operator.at {
                Phase::Objects { written, .. }
                | Phase::Gates { written, .. }
                | Phase::Work { written, .. } => *written |= bits,
                Phase::Idle => {}
            }
        }
    }

    /// Updates the ground truth, and sorts the interchangeable operators so that equivalent states
    /// are equal.
    pub fn settle_ghosts(&self, state: &mut State) {
        for of in 0..self.scope.requests.len() {
            if state.ghost.held[of] == NEVER && self.all_held(state, of) {
                state.ghost.held[of] = state.env.time;
            }
        }
        state.operators[..self.scope.operators].sort_unstable();
    }

    fn all_held(&self, state: &State, of: usize) -> bool {
        let Some(request) = state.requests[of].map(|id| self.request(id)) else { return false };
        let plan = request.status.as_ref().and_then(|s| s.plan.as_ref());
        let entities = plan.map_or(&[][..], |plan| &plan.entities);
        let uid = request.metadata.uid.clone().unwrap_or_default();
        !entities.is_empty()
            && entities.iter().all(|entity| {
                let live = state.sites[crate::reconcile::index(&entity.name)];
                live.map(|id| self.site(id)).is_some_and(|live| {
                    let app =
                        live.apps.iter().find(|a| a.metadata.uid.as_ref() == Some(&entity.uid));
                    let mark = match app {
                        Some(app) => app.status.as_ref().and_then(|s| s.deletion.as_ref()),
                        None => live.deletion().filter(|_| live.uid() == entity.uid),
                    };
                    let verified = |b: &reprieve::kinds::Backup| b.is_verified();
                    mark.is_some_and(|mark| mark.request_uid == uid)
                        && live.backups.last().is_some_and(verified)
                })
            })
    }
}

/// The result of a write.
pub enum WriteResult {
    /// The write succeeded and changed the objects in this bit mask.
    Done(u32),
    Unchanged,
    /// The write was refused because of a conflict or a missing object.
    Refused,
}

/// Whether the remaining writes continue if this one is refused. Mirrors `act::collect_refusal`.
pub fn is_standalone(write: &Write) -> bool {
    matches!(write, Write::Effect(Effect::Edit(_) | Effect::Purge(_, Step::DeleteObject(..))))
}
