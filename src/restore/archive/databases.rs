//! Collects the replicated databases of an archive, each with its PVCs. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use super::rules::Live;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Member, Roles, rules_of};
use crate::store::RawEntry;

#[derive(Debug, Default)]
pub struct Database {
    pub roles: Roles,
    pub claims: Vec<InstanceClaim>,
}

#[derive(Debug)]
pub struct InstanceClaim {
    pub key: ObjectKey,
    pub instance: String,
    pub manifest: Value,
}

pub fn record(all: &mut BTreeMap<ObjectKey, Database>, entry: &RawEntry) {
    let key = &entry.key;
    if key.is_pvc() {
        let manifest = entry.object();
        if let Some(Member { owner, instance, .. }) = Member::of(&manifest) {
            let claim = InstanceClaim { key: key.clone(), instance, manifest };
            all.entry(owner.key).or_default().claims.push(claim);
        }
    } else if rules_of(key).replication.is_some()
        && let Some(roles) = Live::of(entry).and_then(|live| Roles::of(key, &live.status))
    {
        all.entry(key.clone()).or_default().roles = roles;
    }
}
