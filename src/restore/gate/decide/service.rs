//! Finds what a tenant would no longer offer. That can be taken back, so it needs consent instead of a refusal. Pure.

use super::Outlook;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::restore::gate::facts::Tenant;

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

/// Names what customers can reach, and the data that is in use.
fn offers(tenant: &Tenant) -> Vec<String> {
    let running = || tenant.all(Role::Workload).filter(|it| tenant.runs(it));
    let is_backed = |service: &Outline| running().any(|it| selects(tenant, service, it));
    let mut all = vec![];

    for route in tenant.all(Role::Route) {
        let mut services = route.uses.iter().filter(|it| it.is("", "Service"));
        if services.all(|key| tenant.0.get(key).is_some_and(is_backed)) {
            all.push(format!("the Pods behind {}", route.key));
        }
        all.extend(route.addresses.iter().map(|it| format!("the address {it}")));
    }

    let public = tenant.all(Role::Service).filter(|it| it.is_public && is_backed(it));
    all.extend(public.map(|it| format!("the Pods behind {}", it.key)));
    let used = tenant.all(Role::Claim).filter(|claim| running().any(|it| it.runs_on(&claim.key)));
    all.extend(used.map(|it| format!("the Pods on PVC {}", it.key.claim_name())));

    all.extend(
        tenant.all(Role::Service).any(is_backed).then(|| "its last Service with Pods".to_owned()),
    );
    all.extend(running().next().map(|_| "its last running workload".to_owned()));
    all.extend(tenant.all(Role::Workload).next().map(|_| "its last workload".to_owned()));
    all
}

/// Returns the Services at which requests arrive. Without a route, any Service may be one, but hardly a database's.
fn entrances(tenant: &Tenant) -> Vec<&Outline> {
    let behind = |service: &Outline| {
        let running = tenant.all(Role::Workload).filter(|it| tenant.runs(it));
        Vec::from_iter(running.filter(|it| selects(tenant, service, it)))
    };
    let is_exposed = |service: &Outline| {
        service.is_public || tenant.all(Role::Route).any(|it| it.uses.contains(&service.key))
    };
    let rank = |service: &Outline| {
        let is_stateless = behind(service).iter().any(|it| it.set.is_none() && it.owner.is_none());
        if is_exposed(service) { 2 } else { u8::from(is_stateless) }
    };

    let backed = || tenant.all(Role::Service).filter(|it| !behind(it).is_empty());
    let best = backed().map(rank).max();
    backed().filter(|it| Some(rank(it)) == best).collect()
}

impl Outlook<'_> {
    /// A tenant served before an addition only if an older entrance remains.
    pub(super) fn lost_entrances(&self) -> Vec<ObjectKey> {
        let Some(added) = self.proposal.services_added else { return vec![] };
        let is_older =
            |it: &&Outline| it.created <= Some(added) || !self.before.0.contains_key(&it.key);
        if entrances(&self.after).iter().any(is_older) {
            return vec![];
        }

        let keys = self.before.all(Role::Service).map(|it| &it.key);
        keys.filter(|it| self.proposal.removals.contains(it)).cloned().collect()
    }
    pub(super) fn lost_offer(&self) -> Option<String> {
        let kept = offers(&self.after);
        offers(self.before).into_iter().find(|it| !kept.contains(it))
    }
}
