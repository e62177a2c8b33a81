//! Computes the plan digest that approvals refer to. Pure.
//!
//! The form is canonical, so that a script can recompute the digest from `status.plan`.
//! `docs/reference/digest.md` has the format and such a script. Volatile values, such as timestamps and
//! inventory counts, are excluded.

use serde_json::{Value, json};

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{PlanEntity, PlanHead, TargetKind};

/// Returns the digest of the head and the entities as `sha256:<hexadecimal>`.
pub fn digest(head: &PlanHead, entities: &[PlanEntity]) -> String {
    let mut leaves: Vec<String> = entities.iter().map(leaf_digest).collect();
    leaves.sort();
    let mut text = line_digest(&json!(head));
    text.push('\n');
    for leaf in leaves {
        text.push_str(&leaf);
        text.push('\n');
    }
    digest_of(text.as_bytes())
}

/// Returns the digest of the entity fields that must not change between plan and purge.
pub(crate) fn leaf_digest(entity: &PlanEntity) -> String {
    line_digest(&leaf(entity))
}

/// Selects the covered fields: the entity's identity and everything that is deleted with it.
fn leaf(entity: &PlanEntity) -> Value {
    // List every field, so that adding one forces a decision about whether the digest covers it.
    let PlanEntity {
        kind,
        id,
        name,
        uid,
        tenant,
        priority: _,
        outage: _,
        loss: _,
        namespaces,
        apps,
        site,
        applied,
        objects: _,
        bytes: _,
        claims: _,
        unprotected: _,
        stored_claims: _,
        stored_bytes: _,
        backups: _,
        disks: _,
        external: _,
        external_count: _,
        paused: _,
        runs_on: _,
        scratch: _,
        finalizers: _,
        serves: _,
        referenced_by: _,
        remaining_claims: _,
        last_backup: _,
        last_drill: _,
        phase: _,
        wave: _,
        backup: _,
        initial_backup: _,
        purged_time: _,
        approved_digest: _,
    } = entity;
    let mut leaf = json!({
        "kind": kind,
        "id": id,
        "name": name,
        "uid": uid,
        "tenant": tenant,
        "namespaces": namespaces,
        "apps": apps,
    });
    if *kind == TargetKind::App {
        leaf["site"] = json!(site);
        leaf["applied"] = json!(applied);
    }
    leaf
}

/// `serde_json` sorts the keys of its maps, which makes the line canonical.
fn line_digest(value: &Value) -> String {
    digest_of(value.to_string().as_bytes())
}

#[cfg(test)]
#[path = "digest_tests.rs"]
mod tests;
