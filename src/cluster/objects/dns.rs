//! The rule that lets the Pods under a NetworkPolicy resolve names. Pure.

use serde_json::{Value, json};

/// Returns an egress rule. It names no peer, because a cluster's DNS server can be a process on each node.
pub fn egress_rule() -> Value {
    // OpenShift serves DNS on port 5353.
    let ports = [("UDP", 53), ("TCP", 53), ("UDP", 5353)]
        .map(|(protocol, port)| json!({ "protocol": protocol, "port": port }));
    json!({ "ports": ports })
}
