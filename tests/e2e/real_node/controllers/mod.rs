//! Recoveries beside the real CloudNativePG, Patroni, prometheus-operator, Redis, etcd, MariaDB, Flux and Helm.

mod cloudnative_pg;
mod deleted_cluster;
mod flux;
mod from_git;
mod helm;
mod primaries;
mod pruned;
mod replicated;
mod routine;
mod script;
mod seeded;
mod tenant;
mod unknown;
