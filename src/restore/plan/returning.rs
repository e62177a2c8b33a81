//! Reads what surrounds the missing PVCs of a namespace that was not lost: other members, and recorded state.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::live::Live;
use super::reads::{Answer, Reads, ReturningState};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::last_write;
use crate::cluster::objects::outline::Role;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::transient::has_recorded_changes;
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::{ClaimSource, Site};
use crate::restore::rollback::state::{self, Moment};
use crate::restore::site::attempt::Seen;
use crate::restore::undo::changes::state::{Workload, closest, is_anothers, may_be_recorded};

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

    /// Returns the objects whose workloads get the data of one earlier moment on all their PVCs.
    pub(super) async fn state_of(
        &self,
        site: &Site,
        (missing, others): (&BTreeSet<ObjectKey>, &[ObjectKey]),
        seen: &HashMap<ObjectKey, Seen>,
    ) -> Answer<BTreeMap<ObjectKey, ReturningState>> {
        let Self { context, job, plan, .. } = *self;
        let mut all = BTreeMap::new();
        for (key, live) in self.records_beside(missing).await? {
            if seen.get(&key).is_some_and(|it| it.same) || job.overwrites.contains_key(&key) {
                continue;
            }
            let tied = self.workloads_of(&key, &live).await?;
            let closest = closest(&tied, &key, &live);
            let saved = plan.index.items.iter().filter(|it| it.1.data_name().is_some());
            let claims = saved
                .map(|it| it.0)
                .chain(others)
                .filter(|key| closest.iter().any(|it| it.has_claim(key)));
            let claims = BTreeSet::from_iter(claims.cloned());
            if claims.is_empty() || !claims.is_subset(missing) {
                continue;
            }

            let is_outdated = |moment: &Moment| match moment {
                Moment::Backup(_) => seen.contains_key(&key),
                // Only a replacement writes after the volumes were last in use.
                Moment::Journal(time) => last_write(&live) > Some(*time),
            };
            let Some(moment) = self.moment_of(&claims).await?.filter(is_outdated) else { continue };
            let tenant = self.tenant(&[]).await?;
            let neighbours =
                tenant.all(Role::Workload).filter(|it| it.key.namespace == key.namespace);
            if !is_anothers(&key, &live, &closest, neighbours.map(|it| &it.key.name)) {
                let planned =
                    state::of_missing(context, site, &moment, (&key, live), &tied).await?;
                all.extend(planned.map(|object| (key, ReturningState { object, claims })));
            }
        }
        Ok(all)
    }

    /// Returns the objects in the namespaces of these PVCs that a program may have written.
    async fn records_beside(
        &self,
        claims: &BTreeSet<ObjectKey>,
    ) -> Answer<Vec<(ObjectKey, Value)>> {
        let namespaces = BTreeSet::from_iter(claims.iter().filter_map(|it| it.namespace.clone()));
        let record = |live: Value| {
            let key = ObjectKey::of(&live)?;
            (may_be_recorded(&live) && has_recorded_changes(&key, &live)).then_some((key, live))
        };

        let mut all = vec![];
        for (kind, plural) in [("ConfigMap", "configmaps"), ("Endpoints", "endpoints")] {
            let kind = api_kind("v1", kind, plural, true);
            all.extend(in_namespaces(self.writer.client, &kind, &namespaces, record).await?);
        }
        Ok(all.into_iter().flatten().collect())
    }

    async fn workloads_of(&self, key: &ObjectKey, live: &Value) -> Answer<Vec<&Workload>> {
        let is_tied =
            |it: &&Workload| it.key.namespace == key.namespace && it.tie_to(key, live).is_some();
        Ok(self.workloads_with_data().await?.iter().filter(is_tied).collect())
    }

    /// Returns the one moment to which all of these PVCs go back.
    async fn moment_of(&self, claims: &BTreeSet<ObjectKey>) -> Answer<Option<Moment>> {
        let mut results = vec![];
        let mut entries = self.entries().await?;
        while let Some(entry) = entries.next().await? {
            if claims.contains(&entry.key) {
                let Ok(found) = self.source(entry).await? else { return Ok(None) };
                results.push(found.result);
            }
        }
        results.retain(|it| it.source != ClaimSource::Primary);

        Ok(if results.iter().all(|it| it.source.is_saved()) {
            self.context
                .rules
                .has_backup()
                .then(|| Moment::Backup(self.job.backup.location.clone()))
        } else if results.iter().all(|it| it.source == ClaimSource::Volume) {
            results.iter().filter_map(|it| it.time).max().map(Moment::Journal)
        } else {
            None
        })
    }
}
