//! The rules that keep a tenant's workloads and Services. Pure.

use super::Outlook;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::restore::gate::facts::Tenant;
use crate::restore::gate::harm::Harm;

/// Returns how many labels of a selector the template lacks, unless it cannot match. Software adds
/// labels such as its role to its own Pods.
fn distance(service: &Outline, workload: &Outline) -> Option<usize> {
    let fits = service.key.namespace == workload.key.namespace
        && service
            .labels
            .iter()
            .all(|(name, value)| workload.labels.get(name).is_none_or(|it| it == value));
    let lacking = service.labels.keys().filter(|it| !workload.labels.contains_key(*it)).count();
    (fits && lacking < service.labels.len()).then_some(lacking)
}

fn closest(tenant: &Tenant, service: &Outline) -> Option<usize> {
    tenant.all(Role::Workload).filter_map(|it| distance(service, it)).min()
}

pub fn selects(tenant: &Tenant, service: &Outline, workload: &Outline) -> bool {
    distance(service, workload).is_some_and(|it| it == 0 || Some(it) == closest(tenant, service))
}

/// How clients reach a workload.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exposure {
    None,
    Service,
    Route,
}

fn has_route(tenant: &Tenant, service: &ObjectKey) -> bool {
    tenant.all(Role::Route).any(|it| it.uses.contains(service))
}

fn exposure(tenant: &Tenant, workload: &Outline) -> Exposure {
    let services = tenant.all(Role::Service).filter(|it| selects(tenant, it, workload));
    let each = services
        .map(|it| if has_route(tenant, &it.key) { Exposure::Route } else { Exposure::Service });
    each.max().unwrap_or(Exposure::None)
}

impl Outlook<'_> {
    /// Whether a Service exists afterwards, and selects a running workload at least as closely as now.
    fn stays_backed(&self, old: &Outline) -> bool {
        let Some(new) = self.after.0.get(&old.key) else { return false };
        let limit = closest(self.before, old).unwrap_or(0);
        // The undo of an edit may add a label that only the Pods have.
        let limit = limit + new.labels.keys().filter(|it| !old.labels.contains_key(*it)).count();

        let mut running = self.after.all(Role::Workload).filter(|it| it.replicas > 0);
        new.labels.is_empty() || running.any(|it| distance(new, it).is_some_and(|it| it <= limit))
    }

    /// A stray workload has come after one that stays. If it alone is behind a Service or on a PVC, it must be a
    /// copy of that one, because a cache or a database does not replace the application in front of it.
    fn is_stray(&self, workload: &Outline) -> bool {
        let Self { before, after, proposal } = self;
        let mut services = before.all(Role::Service).filter(|it| selects(before, it, workload));
        let mut claims = before.all(Role::Claim).filter(|it| workload.has_claim(&it.key));
        let is_alone = services.any(|it| !self.stays_backed(it));
        let has_data = claims.any(|claim| {
            !after.all(Role::Workload).any(|it| it.replicas > 0 && it.has_claim(&claim.key))
        });

        let mut others = after.all(Role::Workload).filter(|it| {
            it.key.namespace == workload.key.namespace
                && (it.replicas > 0 || !workload.has_ready_pod)
                && (it.key.group == "apps" || it.owner.is_some())
        });
        others.any(|other| {
            let is_earlier = proposal.earlier.contains(&other.key);
            let is_returning = !before.0.contains_key(&other.key)
                || is_earlier && other.is_restored && other.created > workload.created;
            // A restored workload is older than its timestamp.
            let is_older = is_earlier || other.created < workload.created && !workload.is_restored;
            // One image often serves two databases, or a web server and its worker.
            let is_copy = other.key.kind == workload.key.kind
                && other.image == workload.image
                && (!has_data || workload.key.name.starts_with(&other.key.name))
                && exposure(after, other) >= exposure(before, workload);

            match is_alone || has_data {
                true => is_returning || is_older && is_copy,
                false => is_earlier || other.created < workload.created || other.is_restored,
            }
        })
    }

    /// A tenant that is down or scaled to zero keeps its workloads too.
    pub(super) fn lost_workload(&self) -> Option<Harm> {
        let ends = |old: &&Outline| {
            self.after
                .0
                .get(&old.key)
                .is_none_or(|new| new.replicas == 0 && old.replicas > 0 && old.has_ready_pod)
        };
        let lost = self.before.all(Role::Workload).filter(ends).find(|it| !self.is_stray(it))?;
        Some(Harm::LosesWorkload(lost.key.clone()))
    }

    pub(super) fn lost_service(&self) -> Option<Harm> {
        let Self { before, after, proposal } = self;
        before.all(Role::Service).find_map(|service| {
            let key = service.key.clone();
            let mut backends = before.all(Role::Workload).filter(|it| selects(before, service, it));
            if proposal.removals.contains(&key) {
                // Members find each other through the Service of their StatefulSet, and clients use another.
                let is_cut_off = |workload: &Outline| {
                    let is_governing = |it: &Outline| {
                        workload.set.as_ref().is_some_and(|set| set.service == it.key.name)
                    };
                    is_governing(service)
                        || !after
                            .all(Role::Service)
                            .any(|it| selects(after, it, workload) && !is_governing(it))
                };
                return backends
                    .filter_map(|it| after.0.get(&it.key))
                    .any(is_cut_off)
                    .then_some(Harm::LosesAccess(key));
            }

            backends.find(|it| it.has_ready_pod && it.replicas > 0)?;
            if !self.stays_backed(service) {
                return Some(Harm::LosesEndpoints(key));
            }
            let route = before
                .all(Role::Route)
                .find(|it| it.uses.contains(&key) && proposal.removals.contains(&it.key))?;
            (!has_route(after, &key)).then(|| Harm::LosesAccess(route.key.clone()))
        })
    }

    /// What was added together with a workload is one release.
    pub(super) fn later_work(&self) -> Option<Harm> {
        self.proposal.built_on.iter().find_map(|kept| {
            let removed = self.proposal.removals.iter().find(|it| {
                it.namespace == kept.namespace && (it.group == "apps" || kept.group == "apps")
            })?;
            Some(Harm::LaterWork { removed: removed.clone(), kept: kept.clone() })
        })
    }
}
