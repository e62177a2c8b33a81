//! Recognizes the members of a database, by their PVCs and their labels. Pure.

use serde_json::Value;

/// Whether a Pod has a label such as `role: primary`, as Patroni, most operators and most charts set it.
pub fn is_labelled_primary(pod: &Value) -> bool {
    pod["metadata"]["labels"].as_object().into_iter().flatten().any(|(name, value)| {
        let name = name.to_ascii_lowercase();
        (name.ends_with("role") || name.ends_with("component"))
            && matches!(value.as_str(), Some("primary" | "master" | "leader"))
    })
}

/// Returns what precedes and follows the last number between hyphens.
pub fn without_ordinal(claim: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = claim.split('-').collect();
    let first_of_name = parts.iter().position(|part| part.contains('/')).unwrap_or_default();
    if let Some(ordinal) = parts[first_of_name..].iter_mut().rfind(|it| it.parse::<u32>().is_ok()) {
        *ordinal = "";
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::without_ordinal;

    #[test]
    fn only_the_same_volume_of_another_instance_is_a_replica() {
        for (one, other, are_peers) in [
            ("acme/data-db-0", "acme/data-db-10", true),
            ("acme/db-1-wal", "acme/db-2-wal", true),
            ("acme/data-db-0", "acme/wal-db-1", false),
            ("acme/data-shard-1-0", "acme/data-shard-2-0", false),
            ("shop-1-eu/data", "shop-2-eu/data", false),
        ] {
            assert_eq!(without_ordinal(one) == without_ordinal(other), are_peers, "{one} {other}");
        }
    }
}
