//! Derives from the events of an entry what its undo would propose in one Site. Planning every entry
//! would read the whole journal, so the simulation in `restore/tests` holds this against the real plan. Pure.

use std::collections::HashMap;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::journal::timeline::event::Event;
use crate::journal::timeline::parts::Part;
use crate::kinds::TimelineAction as Action;
use crate::restore::gate::facts::{Proposal, Swap, Tenant};

/// The events of one Site by their objects.
pub struct History<'a>(HashMap<&'a ObjectKey, Vec<&'a Event>>);

/// Whether the undo of an event can be refused.
pub fn may_harm(event: &Event) -> bool {
    !event.is_undone
        && match event.action {
            Action::Added => false,
            Action::Changed => event.outline.is_some(),
            Action::Deleted => {
                event.key.is_pvc() || event.outline.iter().any(|it| it.role == Role::Autoscaler)
            }
        }
}

impl<'a> History<'a> {
    pub fn of(parts: impl Iterator<Item = &'a Part>) -> Self {
        let mut all: HashMap<_, Vec<_>> = HashMap::new();
        for event in parts.flat_map(|it| &it.events) {
            all.entry(&event.key).or_default().push(event);
        }
        Self(all)
    }

    fn since(&self, event: &Event) -> impl Iterator<Item = &&'a Event> {
        self.0.get(&event.key).into_iter().flatten().filter(move |it| it.position >= event.position)
    }

    pub fn has_open_deletion(&self, key: &ObjectKey) -> bool {
        self.0
            .get(key)
            .into_iter()
            .flatten()
            .any(|it| it.action == Action::Deleted && !it.is_undone && !it.writer.is_reprieve())
    }

    pub fn proposal(&self, part: &Part, tenant: &Tenant) -> Proposal {
        let mut proposal = Proposal::default();
        for event in part.events.iter().filter(|it| !it.is_undone && !it.is_routine) {
            let key = event.key.clone();
            let live = tenant.0.get(&key);
            match event.action {
                Action::Added => {}
                Action::Deleted if key.is_pvc() => {
                    let swap = match live {
                        None => Swap::Return,
                        Some(it) if it.is_deleting => Swap::Rescue,
                        Some(_) => Swap::Replace(None),
                    };
                    proposal.swaps.extend((!event.writer.is_reprieve()).then_some((key, swap)));
                }
                Action::Deleted | Action::Changed => {
                    proposal.writes.insert(key, self.target(event, live, tenant));
                }
            }
        }

        proposal
    }

    /// A field goes back only while it has the value that the event gave it.
    fn target(&self, event: &Event, live: Option<&Outline>, tenant: &Tenant) -> Option<Outline> {
        let earlier = event.outline.as_deref()?;
        if event.action == Action::Deleted {
            return Some(earlier.clone());
        }

        let mut target = live?.clone();
        let is_autoscaled =
            target.replicas > 0 && tenant.all(Role::Autoscaler).any(|it| it.scales(&event.key));
        for field in event.fields.iter().filter(|it| !is_autoscaled || it.path != "spec.replicas") {
            let writes = self.since(event).filter_map(|it| {
                Some((it.position, it.fields.iter().find(|other| other.path == field.path)?.after))
            });
            if writes.max().is_none_or(|(_, value)| value == field.after) {
                target.take_field(&field.path, earlier);
            }
        }
        Some(target)
    }
}
