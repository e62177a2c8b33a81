//! Recoveries beside the real CloudNativePG, Patroni, prometheus-operator, Flux and Helm.

mod cloudnative_pg;
mod deleted_cluster;
mod flux;
mod helm;
mod primaries;
mod pruned;
mod routine;
mod script;
mod seeded;
mod tenant;
mod unknown;
