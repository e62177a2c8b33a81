//! Exhaustively checks the invariants I1 to I8, I12 and I13 against the pure deletion logic, in small
//! scopes. See docs/internals/model.md.

mod actions;
mod apps;
mod checker;
mod convergence;
mod invariants;
mod mutants;
mod objects;
mod pool;
mod reconcile;
mod scopes;
mod server;
mod state;
mod world;
