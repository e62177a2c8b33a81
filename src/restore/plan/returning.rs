//! Reads what surrounds the missing PVCs of a namespace that was not lost: other members, and recorded state.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::live::Live;
use super::reads::{Answer, Reads};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::{ClaimSource, RollbackStateObject, Site};
use crate::restore::rollback::state;
use crate::restore::site::attempt::Seen;
use crate::restore::undo::changes::state::{Workload, closest, may_be_recorded};

impl Live<'_> {
    pub(super) fn missing_with_data(&self, seen: &HashMap<ObjectKey, Seen>) -> BTreeSet<ObjectKey> {
        let with_data = self.plan.items().filter(|it| it.1.data_name().is_some()).map(|it| it.0);
        let is_missing =
            |key: &&ObjectKey| !seen.contains_key(key) && self.plan.is_in_running_part(key);
        with_data.filter(is_missing).cloned().collect()
    }

    /// Returns the PVCs beside the missing ones. One list spares the gate its reads for a tenant that has lost them all.
    pub(super) async fn other_claims(
        &self,
        missing: &BTreeSet<ObjectKey>,
        seen: &HashMap<ObjectKey, Seen>,
    ) -> Answer<Vec<ObjectKey>> {
        if missing.is_empty() {
            return Ok(vec![]);
        }

        let namespaces = missing.iter().filter_map(|it| it.namespace.clone()).collect();
        let kind = api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
        let live = in_namespaces(self.writer.client, &kind, &namespaces, |it| ObjectKey::of(&it));
        let live = live.await?.into_iter().flatten();
        Ok(live.filter(|key| seen.get(key).is_none_or(|it| !it.is_ours)).collect())
    }

    /// Returns the objects whose workloads get the backup's data on all their PVCs.
    pub(super) async fn state_of(
        &self,
        site: &Site,
        (missing, others): (&BTreeSet<ObjectKey>, &[ObjectKey]),
        seen: &HashMap<ObjectKey, Seen>,
    ) -> Answer<BTreeMap<ObjectKey, RollbackStateObject>> {
        let Self { context, job, plan, .. } = *self;
        let mut all = BTreeMap::new();
        if missing.is_empty() || !context.rules.has_backup() {
            return Ok(all);
        }

        let may_have_state = |key: &ObjectKey| key.is("", "ConfigMap") || key.is("", "Endpoints");
        for (key, _) in seen.iter().filter(|(key, it)| !it.same && may_have_state(key)) {
            let Some(live) = self.live(key).await?.filter(may_be_recorded) else { continue };
            let tied = self.workloads_of(key, &live).await?;
            let closest = closest(&tied, key, &live);
            let saved = plan.index.items.iter().filter(|it| it.1.data_name().is_some());
            let claims = saved
                .map(|it| it.0)
                .chain(others)
                .filter(|key| closest.iter().any(|it| it.has_claim(key)));
            let claims = BTreeSet::from_iter(claims.cloned());

            if !claims.is_empty()
                && claims.is_subset(missing)
                && self.get_saved_data(&claims).await?
            {
                let location = &job.backup.location;
                let planned = state::of_backup(context, site, location, (key, live), &tied).await?;
                all.extend(planned.map(|it| (key.clone(), it)));
            }
        }
        Ok(all)
    }

    async fn workloads_of(&self, key: &ObjectKey, live: &Value) -> Answer<Vec<&Workload>> {
        let is_tied =
            |it: &&Workload| it.key.namespace == key.namespace && it.tie_to(key, live).is_some();
        Ok(self.workloads_with_data().await?.iter().filter(is_tied).collect())
    }

    async fn get_saved_data(&self, claims: &BTreeSet<ObjectKey>) -> Answer<bool> {
        let mut entries = self.entries().await?;
        while let Some(entry) = entries.next().await? {
            if !claims.contains(&entry.key) {
                continue;
            }
            let source = self.source(entry).await?.map(|it| it.result.source);
            if !source.is_ok_and(|it| it.is_saved() || it == ClaimSource::Primary) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
