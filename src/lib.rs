//! Reprieve is a Kubernetes operator that protects tenant Sites from accidental deletion and
//! restores them from backups.
//!
//! The supported Rust API consists of two modules:
//!
//! - [`api`] defines the custom resources.
//! - `sandbox` starts a local test cluster. It requires the feature `sandbox`.
//!
//! The other modules are public only for the binaries and the tests. Any Rust type can change in a release.
//! Each module may import only those above it in this list, which `tests/structure.rs` enforces:
//!
//! 1. `kinds`: the custom resources, without I/O.
//! 2. `guard`: the admission policies and RBAC rules, as data. `api`: the public name of `kinds`.
//! 3. `cluster`: the Kubernetes client and the controller runtime.
//! 4. `hold`: stopping workloads and retaining volumes. `hooks`: the Jobs that run around a backup,
//!    restore or drill. `alerts`: the client of Alertmanager.
//! 5. `store`: the archive format and the backup store.
//! 6. `snapshots`: the CSI snapshots that the operator creates and deletes.
//! 7. `data`: the gateway and the Jobs that move volume data to and from the store.
//! 8. `fleet`: the watch cache of Sites, Apps, namespaces and volumes.
//! 9. `recycle_bin`, `breaker` and `adoption`, then `journal` and `legal_hold`: the protections.
//! 10. `site`, `deletion`, `backup`, `restore`, `drill` and `check`: the controllers, which do not import
//!     each other. Most have the phases `observe` (reads), `decide` (pure) and `act` (writes).
//! 11. `diagnosis`: the timeline and the verdicts on tenants. `notify`: notifications and tenant status pages.
//! 12. `cli`: the operator's commands. `cli/run/tasks.rs` starts every controller and loop.
//! 13. `kubectl`: the plugin `kubectl reprieve`.
//! 14. `sandbox`: the local test cluster and the demo.

pub(crate) mod adoption;
#[doc(hidden)]
pub mod alerts;
pub mod api;
#[doc(hidden)]
pub mod backup;
pub(crate) mod breaker;
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod data;
#[doc(hidden)]
pub mod deletion;
#[doc(hidden)]
pub mod diagnosis;
#[doc(hidden)]
pub mod drill;
pub(crate) mod fleet;
#[doc(hidden)]
pub mod guard;
#[doc(hidden)]
pub mod hold;
pub(crate) mod hooks;
pub(crate) mod journal;
#[doc(hidden)]
pub mod kinds;
#[doc(hidden)]
pub mod kubectl;
pub(crate) mod legal_hold;
pub(crate) mod notify;
pub(crate) mod recycle_bin;
#[doc(hidden)]
pub mod restore;
#[cfg(feature = "sandbox")]
pub mod sandbox;
#[doc(hidden)]
pub mod site;
pub(crate) mod snapshots;
#[doc(hidden)]
pub mod store;
