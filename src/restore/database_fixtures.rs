//! A CloudNativePG Cluster `acme/db` and its PVCs, for tests.

use serde_json::{Value, json};

use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::{Body, Origin, Version};
use crate::kinds::Time;

pub fn at(seconds: i64) -> Time {
    Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
}

/// The first instance is the primary.
pub fn cluster(uid: &str, instances: &[&str]) -> Value {
    json!({
        "apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster",
        "metadata": {"name": "db", "namespace": "acme", "uid": uid},
        "spec": {"instances": instances.len()},
        "status": {"currentPrimary": instances[0], "targetPrimary": instances[0], "instanceNames": instances},
    })
}

pub fn claim(name: &str, volume: &str, owner_uid: &str) -> Value {
    let owner = json!({
        "apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "db", "uid": owner_uid,
        "controller": true,
    });
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"volumeName": volume},
        "metadata": {
            "name": name, "namespace": "acme", "uid": format!("{volume}-of-{owner_uid}"),
            "labels": {"cnpg.io/instanceName": name}, "ownerReferences": [owner],
        },
    })
}

pub fn labelled_primary(mut claim: Value) -> Value {
    claim["metadata"]["labels"]["cnpg.io/instanceRole"] = json!("primary");
    claim
}

/// Returns the journal of these deletions, which are a second apart.
pub fn deleted(objects: &[Value]) -> Vec<Version> {
    let version = |(live, second)| {
        Version::of(
            ObjectKey::of(live).unwrap(),
            live,
            Origin::Deletion,
            at(second),
            Body::Stored(0),
        )
    };
    objects.iter().zip(1..).map(version).collect()
}
