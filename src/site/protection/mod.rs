//! Reports Sites whose data is at risk: conditions on each Site, and metrics for the fleet.

pub mod decide;
mod in_force;
pub mod monitor;

use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::kinds::{ConditionType, Conditions, HealthState, Reason, Site};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BySite {
    /// An alert with the label `site` would block that Site's deletion.
    name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByState {
    state: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTenant {
    site: String,
    evidence: &'static str,
}

metrics! {
    pub struct ProtectionMetrics {
        /// Tenants by state: Serving, Down, AtRisk, Held, Asleep or Unknown
        tenants: Family<ByState, Gauge> = "tenants",
        /// The start of the outage, for each tenant that is down. The evidence is `objects` or `alert`
        down_since: Family<ByTenant, Gauge> = "tenant_down_since_timestamp_seconds",
        /// The time of the oldest copy or snapshot in the newest verified backup, for each Site that has one
        saved_files: Family<BySite, Gauge> = "site_saved_files_timestamp_seconds",
        /// PVCs whose files are not in the newest verified backup of their Site
        unsaved_claims: Gauge = "unsaved_claims",
        /// Sites without a current backup, by reason: BackupOverdue or NoSchedule
        not_current: Family<ByReason, Gauge> = "sites_without_current_backup",
        /// Sites with a backup that is held because a later backup lacks many of its objects or a
        /// volume
        loss_detected: Gauge = "sites_with_held_backups",
        /// Sites with a PVC whose data was not restored
        missing_data: Gauge = "sites_missing_data",
        /// Sites whose scheduled DeletionRequest was lost with an earlier cluster
        lost_requests: Gauge = "sites_with_lost_request",
        /// Sites whose legal hold was removed without an explicit lift
        omitted_holds: Gauge = "sites_with_omitted_legal_hold",
        /// Sites for which the recycle bin does not work, by reason: VolumeNotRetained or JournalStalled
        unprotected: Family<ByReason, Gauge> = "sites_unprotected",
    } {
        sites: Mutex<Option<Store<DeserializeGuard<Site>>>>,
    }
}

impl ProtectionMetrics {
    /// Sets the Sites that are counted at each scrape.
    pub(super) fn watch(&self, sites: Option<Store<DeserializeGuard<Site>>>) {
        *self.sites.lock() = sites;
    }

    fn count_tenants(&self, sites: &Store<DeserializeGuard<Site>>) {
        use HealthState::{Asleep, AtRisk, Down, Held, Serving, Unknown};

        let sites = sites.state();
        let verdicts = sites.iter().flat_map(|it| &it.0).filter_map(|it| Some((it, it.serving()?)));
        for state in [Down, AtRisk, Held, Unknown, Asleep, Serving] {
            let count = verdicts.clone().filter(|it| it.1.state == state).count();
            self.tenants.get_or_create(&ByState { state: format!("{state:?}") }).set(count as i64);
        }

        self.down_since.clear();
        for (site, verdict) in verdicts.filter(|it| it.1.state == Down) {
            let labels = ByTenant {
                site: site.metadata.name.clone().unwrap_or_default(),
                evidence: if verdict.alert.is_some() { "alert" } else { "objects" },
            };
            self.down_since.get_or_create(&labels).set(verdict.since.utc().timestamp());
        }
    }
}

impl ControllerMetrics for ProtectionMetrics {
    fn refresh(&self) {
        let sites = self.sites.lock().clone();
        if let Some(sites) = &sites {
            self.saved_files.clear();
            self.count_tenants(sites);
        }
        let sites = sites.map(|sites| sites.state()).unwrap_or_default();
        let count = |type_: ConditionType, reason: Option<Reason>| {
            let conditions = sites
                .iter()
                .filter_map(|site| site.0.as_ref().ok()?.status.as_ref()?.conditions.get(type_));
            let matching =
                conditions.filter(|it| reason.is_none_or(|reason| it.reason == reason.as_str()));
            i64::try_from(matching.count()).unwrap_or(i64::MAX)
        };
        for reason in [Reason::BackupOverdue, Reason::NoSchedule] {
            let sites = count(ConditionType::BackupCurrent, Some(reason));
            self.not_current.get_or_create(&ByReason { reason: reason.as_str() }).set(sites);
        }
        for reason in [Reason::VolumeNotRetained, Reason::JournalStalled] {
            let sites = count(ConditionType::Protected, Some(reason));
            self.unprotected.get_or_create(&ByReason { reason: reason.as_str() }).set(sites);
        }
        self.omitted_holds
            .set(count(ConditionType::LegalHoldInForce, Some(Reason::LegalHoldOmitted)));
        self.lost_requests
            .set(count(ConditionType::DeletionScheduled, Some(Reason::ScheduledRequestLost)));
        self.loss_detected.set(count(ConditionType::LossDetected, None));
        self.missing_data.set(count(ConditionType::DataRestored, None));

        let mut unsaved = 0;
        for site in sites.iter().flat_map(|site| &site.0) {
            let Some(files) = site.status.as_ref().and_then(|it| it.saved_files) else { continue };
            unsaved += files.unsaved_claims;
            if let Some((time, name)) = files.time.zip(site.metadata.name.clone()) {
                self.saved_files.get_or_create(&BySite { name }).set(time.utc().timestamp());
            }
        }
        self.unsaved_claims.set(unsaved);
    }

    fn clear(&self) {
        self.watch(None);
        self.tenants.clear();
        self.down_since.clear();
        self.saved_files.clear();
    }
}
