//! Tests crashes, network faults and control plane failures, with the fault proxy between the
//! operator and a real API server.
//!
//! The oracle is the live cluster state and the API server's audit log, not the operator's own
//! reports.

mod cancel_and_denial;
mod cluster;
mod crash;
pub mod etcd;
mod leaders;
mod matrix;
mod network;
mod rollback;
mod store;
