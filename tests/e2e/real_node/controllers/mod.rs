//! Recoveries beside the real CloudNativePG, Flux and Helm.

mod cloudnative_pg;
mod deleted_cluster;
mod flux;
mod primaries;
mod pruned;
mod script;
mod tenant;
