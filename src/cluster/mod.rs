//! Kubernetes support for all controllers: API access, object handling and the controller runtime.
//!
//! This module makes no decisions about tenant data and must not import the controllers that do.
//! Its submodules are layered as `client < objects < runtime`, and none imports a later one.
#![allow(missing_docs, reason = "internal module")]

pub(crate) mod client;
pub mod objects;
pub(crate) mod runtime;

pub(crate) use client::clock::{api_server_time, clock_skew};
pub use client::entity::EntityRef;
pub(crate) use client::entity::{EntityRow, by_id};
pub use client::error::Error;
pub(crate) use client::error::{During, Result, chain, describe, is_conflict, is_not_found};
pub(crate) use client::id_lookup::{
    FEW_IDS, escape_selector_value, find_by_id, list_entities, lookup,
};
pub(crate) use client::last_written::LastWritten;
pub(crate) use client::list::{Pages, by_name, count, get_cached, list_filter_map, list_where};
pub use client::object_version::ObjectVersion;
pub(crate) use client::owned::owned_namespaces;
pub use client::write::{create_if_absent, delete_if_unchanged, patch_if_unchanged};
pub(crate) use client::write::{
    merge_diff, orphan_if_unchanged, patch_site_status, patch_status_if_unchanged,
    request_verification, set_finalizer, write_status,
};
pub(crate) use runtime::background::{Loop, repeat};
pub use runtime::context::Context;
pub(crate) use runtime::context::DEFAULT_CONCURRENCY;
pub(crate) use runtime::controller::{controller, drive, events};
pub(crate) use runtime::event_record::EventRecord;
#[cfg(feature = "sandbox")]
pub(crate) use runtime::guard::resource_of as guard_resource;
pub(crate) use runtime::guard::{ProbeTargets, observe_guard};
pub use runtime::guard_state::GuardState;
pub(crate) use runtime::guard_watch::watch_guard;
pub(crate) use runtime::metrics::Metrics;
pub use runtime::shutdown::{Shutdown, shutdown};
pub(crate) use runtime::tasks::spawn_all;
