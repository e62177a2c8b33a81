//! Moves volume data between PVCs and the backup store.
//!
//! Stock restic moves the bytes, in Jobs called movers. A mover has the password of one repository and
//! a [`ticket`] for it, and reaches the store only through the [`gateway`]. The program in its Pod is
//! [`mover`]. The operator starts movers through [`Movers`], and [`cleanup`] removes what they leave.

pub mod capacity;
pub mod cleanup;
pub mod disposal;
pub mod dumps;
pub mod gateway;
pub mod generations;
mod give_back;
pub mod handover;
mod job;
mod ledger;
pub mod metrics;
mod mount_results;
pub mod mover;
mod movers;
mod new_repository;
mod pull_secrets;
pub mod queue;
pub mod refusal;
pub mod report;
mod roster;
pub mod search;
mod searches;
pub mod supply;
pub mod ticket;
pub mod volumes;
pub mod watch;

pub use job::{CAPABILITIES, Direction, MoverSettings, Transfer};
pub use movers::{Movers, Progress};
pub use new_repository::NewRepository;
pub use queue::{Queue, Rank, Urgency};
