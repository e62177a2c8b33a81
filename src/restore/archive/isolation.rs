//! The NetworkPolicy of a drill with data, whose Pods have the site's Secrets. Pure.

use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::json;

use crate::cluster::objects::dns;
use crate::kinds::names;

/// Allows traffic among these scratch namespaces, to the ports of DNS, and to the gateway for dumps.
/// Policies add up, so the drill must leave out those of the site.
pub fn policy(namespaces: &[String]) -> NetworkPolicy {
    let named = |names: &[&str]| {
        let name =
            json!({ "key": "kubernetes.io/metadata.name", "operator": "In", "values": names });
        json!({ "matchExpressions": [name] })
    };
    let own = json!([{ "namespaceSelector": named(&namespaces.iter().map(String::as_str).collect::<Vec<_>>()) }]);
    let gateway = json!({ "to": [{
        "namespaceSelector": named(&[names::OPERATOR_NAMESPACE]),
        "podSelector": { "matchLabels": { "app.kubernetes.io/name": names::GATEWAY } },
    }] });
    let spec = json!({
        "podSelector": {}, "policyTypes": ["Ingress", "Egress"],
        "ingress": [{ "from": own }], "egress": [{ "to": own }, dns::egress_rule(), gateway],
    });
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": { "name": "reprieve-drill" }, "spec": spec,
    });
    serde_json::from_value(policy).expect("the policy has the fields of a NetworkPolicy")
}
