//! Chooses the tests of `check` from the volumes and the settings that Sites have.

use std::collections::{BTreeSet, HashMap};

use kube::ResourceExt as _;

use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::check::Test;
use crate::kinds::{DeletionPolicy, Site, SiteData, WithoutSnapshot, names};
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

/// Returns the targets, sorted by class. If `named` has classes, only those are tested.
pub fn choose(
    sites: &[Site],
    policies: &[DeletionPolicy],
    storage: &Storage,
    named: &[String],
) -> Vec<Target> {
    let mut owners = HashMap::new();
    for site in sites {
        owners.extend(site.namespace_names().into_iter().map(|namespace| (namespace, site)));
    }

    let mut all = BTreeSet::new();
    for (claim, volume) in &storage.volumes {
        let Some(Site { spec, .. }) = owners.get(split_claim(claim).0) else { continue };
        let is_wanted = named.is_empty() || named.contains(&volume.class);
        if is_wanted && !spec.is_scratch(claim) && !spec.excludes(claim) {
            let data = spec.data.clone().unwrap_or_default();
            all.extend(tests(&volume.class, &spec.policy_ref.name, &data, policies));
        }
    }

    for class in named {
        if all.iter().all(|it| it.class != *class) {
            all.extend(tests(class, names::DEFAULT_POLICY, &SiteData::default(), policies));
        }
    }
    all.into_iter().collect()
}

fn tests(class: &str, policy: &str, data: &SiteData, policies: &[DeletionPolicy]) -> Vec<Target> {
    let required = policies.iter().find(|it| it.name_any() == policy).map(|it| &it.spec.backup);
    let is_on = |test: &Test| match test {
        Test::Undo => true,
        Test::Snapshot => data.snapshots || required.is_some_and(|it| it.snapshots),
        Test::Copy => data.store || required.is_some_and(|it| it.store_data),
    };

    let target = |test| Target {
        class: class.to_owned(),
        policy: policy.to_owned(),
        test,
        reads_live: test == Test::Copy && data.without_snapshot == Some(WithoutSnapshot::Live),
    };
    [Test::Undo, Test::Snapshot, Test::Copy].into_iter().filter(is_on).map(target).collect()
}
