//! Recoveries beside the real CloudNativePG, Patroni, Flux and Helm.

mod cloudnative_pg;
mod deleted_cluster;
mod flux;
mod helm;
mod patroni;
mod primaries;
mod pruned;
mod routine;
mod script;
mod seeded;
mod tenant;
