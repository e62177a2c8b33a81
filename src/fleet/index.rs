//! Indexes the watched fleet, and computes which Sites and Apps to requeue after a change. Pure
//! functions.

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use super::rows::ClaimRow;
use super::rows::{Account, AppRow, BindingRow, NamespaceRow, SiteRow};
use super::table::{Change, Table};
use crate::cluster::EntityRef;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::names::DEFAULT_POLICY;
use crate::kinds::{DeletionPolicySpec, Site};

#[derive(Debug, Default)]
pub struct Rows {
    pub sites: Table<SiteRow>,
    /// Keyed by `namespace/name`.
    pub apps: Table<AppRow>,
    pub namespaces: Table<NamespaceRow>,
    /// Counts all changes of namespaces, including those of labels that no row has.
    pub namespace_events: u64,
    /// The UID of the default ServiceAccount for Apps, by namespace.
    pub accounts: Table<String>,
    /// The RoleBinding of that ServiceAccount, by namespace.
    pub bindings: Table<BindingRow>,
    pub roles: Table<()>,
    /// The spec of each policy, unless it cannot be parsed.
    pub policies: Table<Option<DeletionPolicySpec>>,
    pub volumes: Table<Volume>,
    /// Keyed by `namespace/name`.
    pub pvcs: Table<ClaimRow>,
    /// The PVCs that are being deleted, by `namespace/name`.
    pub terminating: Table<()>,
    /// The condition `DeletionScheduled` by Site, once the requests have been read.
    pub scheduled: Option<HashMap<String, (crate::kinds::Reason, String)>>,
    /// The reason and the message of `Protected=False`, by Site.
    pub unprotected: HashMap<String, (crate::kinds::Reason, String)>,
    ids: HashMap<String, BTreeSet<EntityRef>>,
    claims: HashMap<String, BTreeSet<String>>,
    apps_in: HashMap<String, BTreeSet<String>>,
    /// The volumes that the recycle bin holds, by the namespace of their PVC.
    bin_volumes: HashMap<String, BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requeue {
    pub sites: BTreeSet<String>,
    pub apps: BTreeSet<(String, String)>,
    /// Sites to requeue after a short delay, because similar changes are likely to follow.
    pub sites_later: BTreeSet<String>,
}

impl Rows {
    pub fn is_complete(&self) -> bool {
        self.sites.is_complete()
            && self.apps.is_complete()
            && self.namespaces.is_complete()
            && self.accounts.is_complete()
            && self.bindings.is_complete()
            && self.roles.is_complete()
            && self.policies.is_complete()
            && self.volumes.is_complete()
    }

    /// Returns the policy with this name. The built-in one applies while `default` does not exist.
    pub fn policy(&self, name: &str) -> Option<&DeletionPolicySpec> {
        static BUILT_IN: LazyLock<DeletionPolicySpec> = LazyLock::new(DeletionPolicySpec::built_in);
        match self.policies.get(name) {
            None if name == DEFAULT_POLICY && self.policies.is_complete() => Some(&BUILT_IN),
            live => live?.as_ref(),
        }
    }

    /// Returns every policy that can apply, with its name.
    pub fn policies_in_force(&self) -> impl Iterator<Item = (&str, &DeletionPolicySpec)> {
        let others = self.policies.iter().map(|(name, _)| name.as_str());
        let all = others.filter(|name| *name != DEFAULT_POLICY).chain([DEFAULT_POLICY]);
        all.filter_map(|name| Some((name, self.policy(name)?)))
    }

    /// Returns the window of a policy's recycle bin, if that is on.
    pub fn bin_seconds(&self, policy: &str) -> Option<i64> {
        Some(self.policy(policy)?.bin()?.keep_seconds)
    }

    pub fn holders(&self, id: &str) -> Vec<EntityRef> {
        self.ids.get(id).into_iter().flatten().cloned().collect()
    }

    /// Returns each ID with one Site or App that has it.
    pub fn ids(&self) -> impl Iterator<Item = (&String, &EntityRef)> {
        self.ids.iter().filter_map(|(id, holders)| Some((id, holders.first()?)))
    }

    pub fn apps_in(&self, namespace: &str) -> impl Iterator<Item = &AppRow> {
        let names = self.apps_in.get(namespace).into_iter().flatten();
        names.filter_map(move |name| self.apps.get(&format!("{namespace}/{name}")))
    }

    /// Whether the spec of any Site lists the namespace.
    pub fn is_listed(&self, namespace: &str) -> bool {
        self.claims.contains_key(namespace)
    }

    /// Returns the Sites whose spec lists the namespace.
    pub fn listing(&self, namespace: &str) -> impl Iterator<Item = &String> {
        self.claims.get(namespace).into_iter().flatten()
    }

    pub fn awaiting(&self, namespace: &str) -> Option<String> {
        self.listing(namespace)
            .find(|name| self.sites.get(name).is_some_and(|site| site.awaiting))
            .cloned()
    }

    pub fn account(&self, namespace: &str) -> Account {
        match (self.accounts.get(namespace), self.bindings.get(namespace)) {
            (Some(_), Some(binding)) => match &binding.wrong_role {
                Some(role) => Account::WrongRole(role.clone()),
                None if binding.binds_account => Account::Ready(binding.created),
                None => Account::Unbound,
            },
            _ => Account::Missing,
        }
    }

    pub fn site_changed(&mut self, change: &Change<SiteRow>) -> Requeue {
        let mut requeue = Requeue::default();
        let name = &change.key;
        if let Some(old) = &change.old {
            self.remove_id(&old.id, &old.holder(name), &mut requeue);
            for namespace in &old.namespaces {
                remove(&mut self.claims, namespace, name);
            }
        }
        if let Some(new) = &change.new {
            self.add_id(&new.id, new.holder(name), &mut requeue);
            for namespace in &new.namespaces {
                self.claims.entry(namespace.clone()).or_default().insert(name.clone());
            }
        }
        // Requeue the Sites that want these namespaces, which may be free now, and the Apps in
        // them.
        let rows = change.old.iter().chain(&change.new);
        for namespace in rows.flat_map(|row| &row.namespaces) {
            requeue.sites.extend(self.claims.get(namespace).into_iter().flatten().cloned());
            self.apps_of(namespace, &mut requeue);
        }
        requeue.sites.remove(name);
        requeue
    }

    pub fn app_changed(&mut self, change: &Change<AppRow>) -> Requeue {
        let mut requeue = Requeue::default();
        if let Some(old) = &change.old {
            self.remove_id(&old.id, &old.holder(), &mut requeue);
            remove(&mut self.apps_in, &old.namespace, &old.name);
        }
        if let Some(new) = &change.new {
            self.add_id(&new.id, new.holder(), &mut requeue);
            self.apps_in.entry(new.namespace.clone()).or_default().insert(new.name.clone());
        }
        if let Some(row) = change.new.as_ref().or(change.old.as_ref()) {
            requeue.apps.remove(&(row.namespace.clone(), row.name.clone()));
            let owner = self.namespaces.get(&row.namespace).and_then(|n| n.site.clone());
            requeue.sites_later.extend(owner);
        }
        requeue
    }

    pub fn namespace_changed(&self, change: &Change<NamespaceRow>) -> Requeue {
        let mut requeue = Requeue::default();
        requeue.sites.extend(self.claims.get(&change.key).into_iter().flatten().cloned());
        self.apps_of(&change.key, &mut requeue);
        requeue
    }

    pub fn account_changed(&self, namespace: &str) -> Requeue {
        let mut requeue = Requeue::default();
        requeue.sites.extend(self.namespaces.get(namespace).and_then(|n| n.site.clone()));
        self.apps_of(namespace, &mut requeue);
        requeue
    }

    pub fn claim_changed(&self, claim: &str) -> Requeue {
        let namespace = self.namespaces.get(claim.split('/').next().unwrap_or_default());
        let site = namespace.filter(|it| !it.terminating).and_then(|it| it.site.clone());
        Requeue { sites: site.into_iter().collect(), ..Requeue::default() }
    }

    pub fn volume_changed(&mut self, change: &Change<Volume>) -> Requeue {
        let mut requeue = Requeue::default();
        for (volume, is_new) in [(&change.old, false), (&change.new, true)] {
            let Some(volume) = volume.as_ref().filter(|it| it.bin_seconds().is_some()) else {
                continue;
            };
            let namespace = split_claim(volume.claim.as_deref().unwrap_or_default()).0;
            match is_new {
                true => drop(
                    self.bin_volumes
                        .entry(namespace.to_owned())
                        .or_default()
                        .insert(change.key.clone()),
                ),
                false => remove(&mut self.bin_volumes, namespace, &change.key),
            }
            if !volume.is_bound {
                requeue
                    .sites_later
                    .extend(self.namespaces.get(namespace).and_then(|it| it.site.clone()));
                self.apps_of(namespace, &mut requeue);
            }
        }
        requeue
    }

    /// Returns the volumes that the recycle bin holds for a Site in this namespace, and that no Restore has replaced. They may
    /// still be bound.
    pub fn bin_volumes<'a>(
        &'a self,
        namespace: &str,
        site: &'a Site,
    ) -> impl Iterator<Item = &'a Volume> {
        let all = self
            .bin_volumes
            .get(namespace)
            .into_iter()
            .flatten()
            .filter_map(|name| self.volumes.get(name));
        all.filter(|it| {
            it.may_be_kept_for(&site.spec.id) && it.is_of_history(site.history()) && !it.is_replaced
        })
    }

    pub fn policy_changed(&self, policy: &str) -> Requeue {
        let named = self.sites.iter().filter(|(_, site)| site.policy == policy);
        Requeue { sites: named.map(|(name, _)| name.clone()).collect(), ..Requeue::default() }
    }

    pub fn role_changed(&self) -> Requeue {
        let sites = self.sites.iter().map(|(name, _)| name.clone()).collect();
        Requeue { sites, ..Requeue::default() }
    }

    fn apps_of(&self, namespace: &str, requeue: &mut Requeue) {
        for name in self.apps_in.get(namespace).into_iter().flatten() {
            requeue.apps.insert((namespace.to_owned(), name.clone()));
        }
    }

    fn remove_id(&mut self, id: &str, holder: &EntityRef, requeue: &mut Requeue) {
        if let Some(holders) = self.ids.get_mut(id) {
            holders.remove(holder);
            requeue.holders(holders);
            if holders.is_empty() {
                self.ids.remove(id);
            }
        }
    }

    fn add_id(&mut self, id: &str, holder: EntityRef, requeue: &mut Requeue) {
        let holders = self.ids.entry(id.to_owned()).or_default();
        requeue.holders(holders);
        holders.insert(holder);
    }
}

impl Requeue {
    fn holders(&mut self, holders: &BTreeSet<EntityRef>) {
        for holder in holders {
            match &holder.namespace {
                Some(namespace) => {
                    self.apps.insert((namespace.clone(), holder.name.clone()));
                }
                None => {
                    self.sites.insert(holder.name.clone());
                }
            }
        }
    }
}

fn remove(all: &mut HashMap<String, BTreeSet<String>>, key: &str, item: &str) {
    if let Some(items) = all.get_mut(key) {
        items.remove(item);
        if items.is_empty() {
            all.remove(key);
        }
    }
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
