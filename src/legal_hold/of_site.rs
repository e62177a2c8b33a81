//! Records, enforces and reports the legal holds of one Site.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::decide::{Preserved, Step, decide, in_force};
use crate::cluster::objects::activity::not_active;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::legal_holds::condition;
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Result, create_if_absent,
    patch_if_unchanged, write_status,
};
use crate::fleet::Fleet;
use crate::kinds::format::quoted;
use crate::kinds::legal_hold::GRACE_SECONDS;
use crate::kinds::{
    Backup, BackupPurpose, BackupSpec, ConditionStatus, ConditionType, Conditions, LegalHoldStatus,
    Reason, Site, SiteRef, names,
};
use crate::recycle_bin::retain;
use crate::store::legal_holds::HoldRecord;
use crate::store::{CatalogueEntry, Safety, Store};

pub struct Holds {
    pub ctx: Context,
    pub store: Store,
    pub fleet: Fleet,
    /// The last record of each ID.
    pub records: HashMap<String, HoldRecord>,
    /// The first backup of each ID under its hold.
    pub backups: HashMap<String, CatalogueEntry>,
}

pub fn failed(error: impl ToString) -> Error {
    Error::other("record a legal hold", error)
}

impl Holds {
    pub async fn load(&mut self) -> Result<()> {
        let all = self.store.legal_holds().await;
        let all = all.map_err(|error| Error::other("read the legal holds", error))?;
        self.records.extend(all.good.into_iter().map(|it| (it.id.clone(), it)));
        Ok(())
    }

    pub async fn record(&mut self, record: HoldRecord) -> Result<HoldRecord> {
        if self.store.record_legal_hold(&record).await.map_err(failed)? != record {
            return Err(failed("another record was added at the same time"));
        }
        self.backups.remove(&record.id);
        self.records.insert(record.id.clone(), record.clone());
        Ok(record)
    }

    /// Returns false while it waits for something that does not change the Site.
    pub async fn reconcile(&mut self, name: &str) -> Result<bool> {
        let sites: Api<Site> = Api::all(self.ctx.client.clone());
        let Some(site) = sites.get_opt(name).await.during(format!("read Site {name}"))? else {
            return Ok(true);
        };
        // The guard enforces a new hold even while the store is unavailable.
        if site.spec.legal_hold.is_some() {
            self.mark_namespaces(name, true).await?;
        }
        let last = self.store.last_hold_record(&site.spec.id).await.map_err(failed)?;
        let last = match decide(&site, last.as_ref(), self.ctx.now()) {
            Step::Wait => return Ok(true),
            Step::Report => last,
            Step::Record(record) => Some(self.record(record).await?),
            Step::Reinstate(reason) => {
                patch_if_unchanged(
                    &sites,
                    &ObjectVersion::of(&site),
                    json!({ "spec": { "legalHold": { "reason": reason } } }),
                )
                .await?;
                let text = format!(
                    "put back a legal hold that nobody has lifted; the holds are {}",
                    quoted(&reason, 200)
                );
                self.ctx.record_event(&site, &EventRecord::warning(Reason::LegalHold, text)).await;
                return Ok(true);
            }
        };
        if site.spec.legal_hold.is_none() {
            self.mark_namespaces(name, false).await?;
        }
        self.report(&site, last.filter(|it| it.preserves(self.ctx.now()))).await
    }

    async fn report(&mut self, site: &Site, record: Option<HoldRecord>) -> Result<bool> {
        let (mut status, generation) =
            (site.status.clone().unwrap_or_default(), site.metadata.generation);
        status.legal_hold = record
            .clone()
            .and_then(|it| Some(LegalHoldStatus { reason: it.reason?, time: it.time }));
        let (type_, mut is_settled) = (ConditionType::LegalHoldInForce, true);
        let event = match &record {
            Some(record @ HoldRecord { reason: Some(why), .. }) => {
                let (reason, message) = in_force(site, &self.preserve(site, record).await?);
                let value = if reason == Reason::LegalHold {
                    ConditionStatus::True
                } else {
                    ConditionStatus::False
                };
                status.conditions.set(type_, value, reason, message, generation, self.ctx.now());
                is_settled = reason != Reason::Progressing;
                EventRecord::normal(
                    Reason::LegalHold,
                    format!("placed under a legal hold: {}", quoted(why, 200)),
                )
            }
            Some(HoldRecord { keep_until: Some(until), time, .. }) => {
                let text = format!(
                    "spec.legalHold was removed without a lift, so backups and volumes stay until {until}; place the hold \
                     again, or confirm with `kubectl reprieve legal-hold site/{} --lift`",
                    site.name_any()
                );
                // A confirmation names the record by the time of this condition.
                if condition(site).is_some_and(|it| it.last_transition_time != *time) {
                    status.conditions.unset(type_);
                }
                status.conditions.set(
                    type_,
                    ConditionStatus::False,
                    Reason::LegalHoldOmitted,
                    &text,
                    generation,
                    *time,
                );
                EventRecord::warning(Reason::LegalHoldLifted, text)
            }
            _ => {
                status.conditions.unset(type_);
                EventRecord::normal(Reason::LegalHoldLifted, "the legal hold was lifted")
            }
        };
        write_status(&Api::all(self.ctx.client.clone()), site, site.status.as_ref(), &status, true)
            .await?;
        if site.status.as_ref().and_then(|it| it.legal_hold.as_ref()) != status.legal_hold.as_ref()
        {
            self.ctx.record_event(site, &event).await;
        }
        Ok(is_settled)
    }

    /// Starts a Backup unless the Site has one since `record`.
    async fn preserve(&mut self, site: &Site, record: &HoldRecord) -> Result<Preserved> {
        let (id, name) =
            (&record.id, format!("{}-hold-{}", site.name_any(), record.time.utc().timestamp()));
        let api = Api::<Backup>::all(self.ctx.client.clone());
        let mut done = Preserved { entry: self.backups.get(id).cloned(), ..Preserved::default() };
        if done.entry.is_none() {
            done.backup = api.get_opt(&name).await.during(format!("read Backup {name}"))?;
        }
        if done.entry.is_none() && done.backup.as_ref().is_none_or(Backup::has_ended) {
            let counts = |it: &CatalogueEntry| {
                it.backup == name || it.time > record.time && it.safety != Some(Safety::Volumes)
            };
            done.entry = self.store.backups_of(id).await.map_err(failed)?.into_iter().find(counts);
            self.backups.extend(done.entry.clone().map(|it| (id.clone(), it)));
        }
        if done.entry.is_none() && done.backup.is_none() && not_active(site).is_none() {
            let site_ref = SiteRef { name: site.name_any(), uid: site.uid(), id: Some(id.clone()) };
            let keep_until_time = Some(self.ctx.now().plus_seconds(GRACE_SECONDS));
            create_if_absent(
                &api,
                &Backup::new(
                    &name,
                    BackupSpec { site_ref, purpose: BackupPurpose::Manual, keep_until_time },
                ),
            )
            .await?;
        }
        let namespaces = site.namespace_names();
        let is_own = |volume: &&Volume| {
            volume.is_bound
                && volume
                    .claim
                    .as_ref()
                    .and_then(|it| it.split_once('/'))
                    .is_some_and(|it| namespaces.iter().any(|own| own == it.0))
        };
        done.pending = retain::outdated(&self.fleet);
        done.volumes =
            self.fleet.rows().volumes.iter().map(|it| it.1).filter(is_own).cloned().collect();
        done.pending.retain(|name| done.volumes.iter().any(|it| it.name == *name));
        Ok(done)
    }

    async fn mark_namespaces(&self, site: &str, is_held: bool) -> Result<()> {
        let api: Api<Namespace> = Api::all(self.ctx.client.clone());
        let params = ListParams::default().labels(&format!("{}={site}", names::LABEL_SITE));
        for namespace in
            api.list(&params).await.during(format!("list the namespaces of Site {site}"))?
        {
            if namespace.annotations().contains_key(names::ANNOTATION_LEGAL_HOLD) != is_held {
                let mark = json!({ (names::ANNOTATION_LEGAL_HOLD): is_held.then_some("true") });
                patch_if_unchanged(
                    &api,
                    &ObjectVersion::of(&namespace),
                    json!({ "metadata": { "annotations": mark } }),
                )
                .await?;
            }
        }
        Ok(())
    }
}
