//! Kinds of custom resources whose controller can stop their Pods, and the setting that asks for it. Pure.
//!
//! Add a kind only if its documentation says that the setting keeps all data and can be reverted.
//! Percona's MongoDB operator is left out, because it can delete the PVCs of Pods that have stopped.

use serde_json::{Value, json};

use super::external::{Mechanism, annotation, field};

/// Returns the setting that stops the Pods of an object of this kind.
pub fn pause_setting(group: &str, kind: &str) -> Option<Mechanism> {
    let yes = Value::Bool(true);
    Some(match (group, kind) {
        ("argoproj.io", "CronWorkflow") => field("spec.suspend", yes),
        ("argoproj.io", "Rollout") => field("spec.replicas", json!(0)),
        ("cassandra.datastax.com", "CassandraDatacenter") => field("spec.stopped", yes),
        ("clickhouse.altinity.com", "ClickHouseInstallation") => field("spec.stop", json!("yes")),
        ("keda.sh", "ScaledJob") => annotation("autoscaling.keda.sh/paused", &["true"]),
        ("keda.sh", "ScaledObject") => annotation("autoscaling.keda.sh/paused-replicas", &["0"]),
        ("pgv2.percona.com", "PerconaPGCluster") | ("pxc.percona.com", "PerconaXtraDBCluster") => {
            field("spec.pause", yes)
        }
        ("postgres-operator.crunchydata.com", "PostgresCluster") => field("spec.shutdown", yes),
        ("postgresql.cnpg.io", "Cluster") => annotation("cnpg.io/hibernation", &["on"]),
        _ => return None,
    })
}
