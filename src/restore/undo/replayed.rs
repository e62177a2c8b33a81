//! Handles the replayed events that may lie inside or outside the period of an undo. Pure.

use std::collections::{HashMap, HashSet};

use super::notices::named;
use super::request::Request;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::Lifetime;
use crate::journal::facts::{Origin, Version};
use crate::journal::timeline::event::event_hash;
use crate::kinds::{ObjectSelector, Reason, RestoreFailure, Timeline};
use crate::restore::archive::plan::is_named;
use crate::restore::job::failure;

#[derive(Default)]
pub struct Uncertain {
    pub left: Vec<ObjectKey>,
    pub undone: Vec<ObjectKey>,
}

impl Uncertain {
    /// An event that may precede the period is undone, unless that would grant access.
    pub fn sort_out(
        &mut self,
        request: &Request,
        include: &[ObjectSelector],
        versions: &mut Vec<Version>,
    ) {
        if request.has_entries() || versions.iter().all(|it| it.details.earliest.is_none()) {
            return;
        }

        let exact: HashSet<_> =
            versions.iter().filter(|it| it.details.earliest.is_none()).map(event_hash).collect();

        let namespaces = versions
            .iter()
            .filter(|it| it.key.is("", "Namespace") && it.origin == Origin::Deletion);
        let namespaces: HashMap<_, _> = namespaces
            .rev()
            .map(|it| (it.key.name.clone(), it.details.earliest.unwrap_or(it.seen)))
            .collect();

        versions.retain(|it| {
            let matters = it.lifetime == Lifetime::Lasting && !exact.contains(&event_hash(it));
            let Some(earliest) = it.details.earliest.filter(|_| matters) else { return true };

            // A namespace comes back with everything that may have been deleted with it. Resource versions
            // cannot tell which of two kinds was first, so the notice names the access.
            let namespace = it.key.namespace.as_ref().and_then(|name| namespaces.get(name));
            if namespace.is_some_and(|deleted| *deleted <= it.seen) {
                if earliest < request.since_time && it.key.is_rbac() {
                    self.undone.push(it.key.clone());
                }
            } else if request.until_time.is_some_and(|until| (earliest..it.seen).contains(&until)) {
                self.left.push(it.key.clone());
            } else if earliest < request.since_time
                && it.key.is_rbac()
                && !is_named(include, &it.key)
            {
                self.left.push(it.key.clone());
                return false;
            } else if earliest < request.since_time {
                self.undone.push(it.key.clone());
            }
            true
        });
    }

    pub fn failure(&self, site: &str) -> Option<RestoreFailure> {
        let why = format!(
            "not undone, because the operator saw them late, and they may lie outside the period: {}. Choose their entry in `{} site/{site}`",
            named(self.left.iter())?,
            Timeline::COMMAND
        );
        Some(failure(site, None, Reason::JournalGap, why))
    }

    pub fn notice(&self, site: &str) -> Option<RestoreFailure> {
        let why = format!(
            "the operator saw these events late, so they may precede the period: {}",
            named(self.undone.iter())?
        );
        Some(failure(site, None, Reason::JournalGap, why))
    }
}
