//! Which external resources a purge of an entity could destroy. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::object::ExternalObject;
use crate::deletion::facts::count;
use crate::deletion::facts::disks::is_custom;
use crate::deletion::facts::entity::LiveEntity;
use crate::kinds::{AppliedObject, ExternalResource, PlanEntity};

impl<'a> LiveEntity<'a> {
    /// The external resources that its hold marks. For an App, these are its own and those that may
    /// be deleted with it: owner chains are not followed, and operators also delete objects they do
    /// not own.
    pub(crate) fn external(self) -> Vec<&'a ExternalObject> {
        let mut all = self.external_nearby();
        all.retain(|object| !object.mechanisms.is_empty());
        let Self::App(app, _) = self else { return all };
        if all.is_empty() {
            return all;
        }
        let others = self.other_apps_uids();
        let is_external =
            |applied: &AppliedObject| all.iter().any(|o| o.precondition.uid == applied.uid);
        let has_operator = app.applied().any(|applied| is_custom(applied) && !is_external(applied));
        let may_be_deleted = |object: &&ExternalObject| {
            let of_another = others.contains(object.precondition.uid.as_str())
                || object.owners().any(|uid| others.contains(uid));
            let in_doubt = !of_another && (has_operator || object.owners().next().is_some());
            in_doubt || self.owns(object)
        };
        all.into_iter().filter(may_be_deleted).collect()
    }

    /// The custom resources that its hold pauses. An object that another one controls is left to that one.
    pub(crate) fn pausable(self) -> Vec<&'a ExternalObject> {
        let mut all = self.external_nearby();
        // The hold cannot change a StatefulSet that an operator controls.
        let would_delete_claims = |uid: &String| {
            self.site().held.iter().any(|held| held.owners.contains(uid) && !held.keeps_claims())
        };
        all.retain(|it| {
            it.can_pause() && self.owns(it) && !would_delete_claims(&it.precondition.uid)
        });
        let uids: BTreeSet<&str> =
            all.iter().map(|object| object.precondition.uid.as_str()).collect();
        all.into_iter()
            .filter(|object| !object.owners().any(|owner| uids.contains(owner)))
            .collect()
    }

    /// The external resources whose marks its release reverts. After another App in the namespace
    /// was purged, these are only its own, because the others may still be deleted.
    pub(crate) fn external_to_release(self, other_purged: bool) -> Vec<&'a ExternalObject> {
        let mut all = self.external_nearby();
        all.retain(|object| !other_purged || self.owns(object));
        all
    }

    /// The first external resource whose data cannot be retained, and why.
    pub(crate) fn first_unretainable(self) -> Option<(&'a ExternalObject, String)> {
        self.external().into_iter().find_map(|object| Some((object, object.obstacle()?)))
    }

    /// Adds its external resources to the plan. Deleted objects stay listed, because the data of a
    /// marked object still exists.
    pub(crate) fn record_external(self, entity: &mut PlanEntity) {
        let mut all: BTreeMap<String, bool> =
            entity.external.drain(..).map(|listed| (listed.object, listed.retainable)).collect();
        for object in self.external() {
            all.insert(object.key.to_string(), object.obstacle().is_none());
        }
        entity.paused = entity.paused.max(count(self.pausable().len()));
        entity.external_count = entity.external_count.max(count(all.len()));
        let listed = |(object, retainable)| ExternalResource { object, retainable };
        entity.external = all.into_iter().map(listed).collect();
        entity.external.sort_by_key(|listed| listed.retainable);
    }

    /// All external resources of a Site, or those in an App's namespace.
    fn external_nearby(self) -> Vec<&'a ExternalObject> {
        let namespace = self.namespace();
        let all = self.site().external.iter();
        all.filter(|object| namespace.is_none() || object.key.namespace == namespace).collect()
    }

    fn owns(self, object: &ExternalObject) -> bool {
        let Self::App(app, _) = self else { return true };
        let is_own = |uid: &str| uid == self.uid() || app.applied().any(|own| own.uid == uid);
        is_own(&object.precondition.uid) || object.owners().any(is_own)
    }
}
