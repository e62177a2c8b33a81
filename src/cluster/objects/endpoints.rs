//! Remembers when each Service last had a ready endpoint. Pure.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;

use super::key::ObjectKey;
use crate::kinds::Time;

const KEEP_SECONDS: i64 = 30 * 86_400;
const PRUNE_SECONDS: i64 = 3600;

pub fn service_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    let name = slice.labels().get("kubernetes.io/service-name")?;
    Some(ObjectKey::new("", "Service", slice.metadata.namespace.as_deref(), name))
}

/// With `publishNotReadyAddresses`, the condition `ready` is always true, so `serving` comes first.
pub fn ready_endpoints(slice: &EndpointSlice) -> impl Iterator<Item = &Endpoint> {
    slice.endpoints.iter().flatten().filter(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        conditions
            .is_none_or(|it| it.serving.or(it.ready) != Some(false) && it.terminating != Some(true))
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LastReady {
    At(Time),
    Now,
}

/// It is kept only in memory, at some dozen bytes for each EndpointSlice.
#[derive(Debug, Default)]
pub struct EndpointHistory {
    /// By the hashes of the Service and of the slice.
    slices: BTreeMap<(u64, u64), LastReady>,
    hasher: RandomState,
    pruned: Option<Time>,
    /// The namespaces in which a slice has got its first endpoint, or lost its last one.
    disturbed: HashSet<String>,
}

impl EndpointHistory {
    pub fn was_ready_since(&self, service: &ObjectKey, since: Time) -> bool {
        let hash = self.hasher.hash_one(service);
        self.slices
            .range((hash, 0)..=(hash, u64::MAX))
            .any(|(_, last)| *last >= LastReady::At(since))
    }

    pub fn take_disturbed(&mut self) -> HashSet<String> {
        std::mem::take(&mut self.disturbed)
    }

    /// A new list follows, which lacks the slices that were deleted in between.
    pub fn interrupted(&mut self, now: Time) {
        self.slices.values_mut().for_each(|last| *last = LastReady::At(now).min(*last));
    }

    /// An unready slice that was changed before the list has probably lost its endpoints in that change.
    pub fn listed(&mut self, slice: &EndpointSlice, now: Time) {
        let written =
            slice.managed_fields().iter().filter_map(|it| it.time.as_ref()).map(Time::from).max();
        if let Some((key, time)) =
            self.key_of(slice).zip(written).filter(|_| slice.metadata.generation > Some(1))
        {
            self.slices.entry(key).or_insert(LastReady::At(time));
        }
        self.written(slice, now);
    }

    pub fn written(&mut self, slice: &EndpointSlice, now: Time) {
        match self.key_of(slice).filter(|_| ready_endpoints(slice).next().is_some()) {
            Some(key) => {
                if self.slices.insert(key, LastReady::Now) != Some(LastReady::Now) {
                    self.disturbed.extend(slice.namespace());
                }
            }
            None => self.lost(slice, now),
        }
    }

    pub fn lost(&mut self, slice: &EndpointSlice, now: Time) {
        if let Some(last) = self.key_of(slice).and_then(|key| self.slices.get_mut(&key)) {
            self.disturbed.extend(slice.namespace().filter(|_| *last == LastReady::Now));
            *last = LastReady::At(now).min(*last);
        }

        if self.pruned.is_none_or(|time| now.seconds_since(time) >= PRUNE_SECONDS) {
            self.pruned = Some(now);
            self.slices.retain(|_, last| *last >= LastReady::At(now.plus_seconds(-KEEP_SECONDS)));
        }
    }

    fn key_of(&self, slice: &EndpointSlice) -> Option<(u64, u64)> {
        Some((self.hasher.hash_one(service_of(slice)?), self.hasher.hash_one(&slice.metadata.name)))
    }
}
