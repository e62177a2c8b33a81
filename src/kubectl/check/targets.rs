//! Chooses the tests of `check` from the volumes and the settings that Sites have.

use std::collections::{BTreeSet, HashMap};

use kube::ResourceExt as _;

use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::check::Test;
use crate::kinds::{DeletionPolicy, DeletionPolicySpec, Site, SiteData, WithoutSnapshot, names};
use crate::kubectl::view::volumes::Storage;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub class: String,
    pub policy: String,
    pub test: Test,
    /// Whether a copy may read a volume in use that has no snapshot.
    pub reads_live: bool,
}

impl Target {
    /// The `spec.data` of the scratch Site.
    pub fn data(&self) -> SiteData {
        SiteData {
            snapshots: self.test == Test::Snapshot,
            store: self.test == Test::Copy,
            without_snapshot: self.reads_live.then_some(WithoutSnapshot::Live),
            ..SiteData::default()
        }
    }
}

pub struct Cluster {
    pub sites: Vec<Site>,
    pub policies: Vec<DeletionPolicy>,
    pub storage: Storage,
    pub has_movers: bool,
}

/// Whether backups copy the files of a volume to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copies {
    On,
    Off,
    Excluded,
    NoMovers,
    NoSnapshots,
    RawBlock,
}

/// The protections of one volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setup {
    pub class: String,
    pub policy: String,
    pub copies: Copies,
    pub takes_snapshots: bool,
    pub reads_live: bool,
    pub has_bin: bool,
    /// Whether its Site is backed up without a request.
    pub has_backups: bool,
}

impl Setup {
    /// Returns nothing for a protection that is off.
    pub fn target(&self, test: Test) -> Option<Target> {
        let is_on = match test {
            Test::Undo => self.copies != Copies::Excluded,
            Test::Snapshot => self.takes_snapshots,
            Test::Copy => self.copies == Copies::On,
        };
        is_on.then(|| Target {
            class: self.class.clone(),
            policy: self.policy.clone(),
            test,
            reads_live: test == Test::Copy && self.reads_live,
        })
    }
}

/// A volume of a Site, or the one that a class without any would provision.
pub struct Protected<'a> {
    pub setup: Setup,
    pub site: Option<&'a Site>,
    pub volume: Volume,
}

/// Returns the tests for these volumes, sorted by class.
pub fn choose(volumes: &[Protected<'_>]) -> Vec<Target> {
    let tests = [Test::Undo, Test::Snapshot, Test::Copy];
    let all = volumes.iter().flat_map(|it| tests.map(|test| it.setup.target(test)));
    Vec::from_iter(BTreeSet::from_iter(all.flatten()))
}

impl Cluster {
    pub fn policy(&self, name: &str) -> DeletionPolicySpec {
        let live = self.policies.iter().find(|it| it.name_any() == name);
        live.map_or_else(DeletionPolicySpec::built_in, |it| it.spec.clone())
    }

    /// If `named` has classes, only their volumes are returned.
    pub fn volumes(&self, named: &[String]) -> Vec<Protected<'_>> {
        let mut owners = HashMap::new();
        for site in &self.sites {
            owners.extend(site.namespace_names().into_iter().map(|namespace| (namespace, site)));
        }

        let mut all = vec![];
        for (claim, volume) in &self.storage.volumes {
            let Some(site) = owners.get(split_claim(claim).0) else { continue };
            if (named.is_empty() || named.contains(&volume.class)) && !site.spec.is_scratch(claim) {
                all.push(self.protected(Some(site), volume.clone()));
            }
        }

        for class in self.storage.classes.iter().filter(|it| named.contains(&it.name)) {
            let is_tested = |it: &Setup| it.class == class.name && it.copies != Copies::Excluded;
            if !all.iter().any(|it| is_tested(&it.setup)) {
                let driver = Some(class.provisioner.clone());
                let volume = Volume { class: class.name.clone(), driver, ..Volume::default() };
                all.push(self.protected(None, volume));
            }
        }
        all
    }

    fn protected<'a>(&self, site: Option<&'a Site>, volume: Volume) -> Protected<'a> {
        let name = site.map_or(names::DEFAULT_POLICY, |it| &it.spec.policy_ref.name);
        let policy = self.policy(name);
        let data = site.and_then(|it| it.spec.data.clone()).unwrap_or_default();
        let reads_live = match data.without_snapshot {
            Some(choice) => choice == WithoutSnapshot::Live,
            None => self.storage.is_read_live(&volume),
        };
        let is_excluded = volume.claim.as_ref().is_some_and(|claim| data.excludes(claim));

        let copies = match () {
            () if is_excluded => Copies::Excluded,
            () if volume.is_block => Copies::RawBlock,
            () if data.store || policy.backup.store_data => Copies::On,
            () if !policy.copy_volumes => Copies::Off,
            () if !self.has_movers => Copies::NoMovers,
            () if reads_live || self.storage.can_clone(&volume) => Copies::On,
            () => Copies::NoSnapshots,
        };
        let setup = Setup {
            class: volume.class.clone(),
            policy: name.to_owned(),
            copies,
            takes_snapshots: !is_excluded && (data.snapshots || policy.backup.snapshots),
            reads_live,
            has_bin: policy.bin().is_some(),
            has_backups: site.is_none_or(|it| it.spec.schedule().is_some_and(|it| !it.suspend)),
        };
        Protected { setup, site, volume }
    }
}
