//! A disposable local cluster with a real control plane, and the demo that runs on it.
//!
//! The tests, the demo and the benchmarks share this library. The operator must not depend on it.
//!
//! ```no_run
//! # async fn example() -> anyhow::Result<()> {
//! use reprieve::sandbox::{Options, Sandbox};
//!
//! let mut sandbox = Sandbox::start(Options::new("target/debug/reprieve")).await?;
//! sandbox.install().await?;
//! let operator = sandbox.start_operator(&[]).await?;
//! let alice = sandbox.user("alice", &["approvers"])?;
//! let client = sandbox.client_for(&alice).await?;
//! # Ok(()) }
//! ```
//!
//! When a [`Sandbox`] is dropped, or its owning process exits for any reason, all its processes are
//! killed and its directory is removed. All components listen on free loopback ports and connect
//! only to loopback.
//!
//! The nodes are simulated. For Pods that run and volumes that hold data, use
//! [`Sandbox::start_with_real_node`].

mod admission;
mod apply;
pub mod audit;
pub mod binaries;
pub mod certs;
pub mod cli;
mod cluster;
mod components;
pub mod demo;
mod install;
mod kubeconfig;
mod layout;
mod lifecycle;
pub mod manifests;
mod node;
mod ports;
pub mod process;
mod progress;
pub mod proxy;
mod shared;
mod start;
mod state;
mod wait;

pub use self::audit::{AuditLog, AuditRecord};
pub use self::binaries::{Binaries, Program};
pub use self::cluster::{Options, Sandbox};
pub use self::components::api_server::ApiServer;
pub use self::components::operator::Operator;
pub use self::node::ids;
pub use self::node::options::RealNode;
pub use self::ports::free_address;
pub use self::process::Process;
pub use self::progress::{Progress, skipped};
pub use self::proxy::Proxy;
pub use self::wait::WAIT_TIMEOUT;
