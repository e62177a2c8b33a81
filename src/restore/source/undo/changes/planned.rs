//! The result of planning the changes of one Site. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::decide::Cause;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::deploying_tool;
use crate::cluster::objects::routine::changes::fingerprint;
use crate::journal::facts::Version;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::job::{Overwrite, Overwrites, failure};
use crate::restore::source::undo::decide::Selected;
use crate::restore::source::undo::notices::named;

#[derive(Default)]
pub struct Planned {
    pub overwrites: Overwrites,
    pub failures: Vec<RestoreFailure>,
    /// The chosen versions that keep some later values.
    pub adjusted: BTreeMap<ObjectKey, Version>,
    /// The missing objects that the chosen versions need.
    pub needed: BTreeSet<ObjectKey>,
    left: BTreeMap<Cause, Vec<ObjectKey>>,
    /// The overwritten objects, by the tool that deploys them.
    deployed: BTreeMap<String, Vec<ObjectKey>>,
}

impl Planned {
    pub(super) fn leave(&mut self, key: &ObjectKey, cause: Cause) {
        self.left.entry(cause).or_default().push(key.clone());
    }

    pub(super) fn overwrite(
        &mut self,
        key: &ObjectKey,
        live: &Value,
        is_autoscaled: bool,
        needs: Vec<ObjectKey>,
        volumes: Vec<ObjectKey>,
        is_only_state: bool,
    ) {
        let fingerprint = fingerprint(live, is_autoscaled);
        self.overwrites.insert(
            key.clone(),
            Overwrite { fingerprint, is_autoscaled, needs, volumes, is_only_state },
        );
        if let Some(tool) = deploying_tool(live) {
            self.deployed.entry(tool.to_owned()).or_default().push(key.clone());
        }
    }

    /// Adds the needed objects to `selected`. `wider` is a selection that has asked for them.
    pub fn add_needed<'a>(&mut self, selected: &mut Selected<'a>, wider: Selected<'a>) {
        let known: BTreeSet<_> = selected.restored.iter().map(|it| &it.key).collect();
        let mut added = wider.restored;
        added.retain(|it| self.needed.contains(&it.key) && !known.contains(&it.key));

        let is_added = |key: &ObjectKey| added.iter().any(|it| it.key == *key);
        selected.routine.retain(|(key, _)| !is_added(key));
        selected.after.retain(|it| !is_added(&it.key));
        self.left.values_mut().for_each(|keys| keys.retain(|key| !is_added(key)));
        selected.restored.extend(added);
    }

    pub fn notices(&self, site: &str) -> Vec<RestoreFailure> {
        let left = self.left.iter().filter_map(|(cause, keys)| {
            let why =
                format!("not changed back, because {}: {}", cause.describe(), named(keys.iter())?);
            Some(failure(site, None, Reason::ChangesNotUndone, why))
        });
        let deployed = self.deployed.iter().filter_map(|(tool, keys)| {
            let why = format!(
                "{tool} may apply the change again, so fix its source and suspend it until then: {}",
                named(keys.iter())?
            );
            Some(failure(site, None, Reason::MayBeAppliedAgain, why))
        });
        left.chain(deployed).collect()
    }
}
