//! Finds the Services that had a ready endpoint in a backup. Pure.
//!
//! It judges by the Pods, because only those of the first backup of a hold are still known.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::store::RawEntry;

#[derive(Default)]
pub struct Services {
    selectors: Vec<(ObjectKey, Value)>,
    /// The namespace and the labels of the ready Pods that run for ever.
    pods: HashSet<(Option<String>, Value)>,
    /// The Services without a selector whose Endpoints name a Pod.
    written: BTreeSet<ObjectKey>,
}

impl Services {
    pub fn record(&mut self, entry: &RawEntry) {
        let key = &entry.key;
        if key.is("", "Service") {
            self.selectors.push((key.clone(), entry.object()["spec"]["selector"].take()));
        } else if key.is("", "Pod") && entry.state == ObjectState::Ready {
            let mut pod = entry.object();
            if pod["spec"]["restartPolicy"] == "Always" {
                self.pods.insert((key.namespace.clone(), pod["metadata"]["labels"].take()));
            }
        } else if key.is("", "Endpoints")
            && !entry.derived
            && entry.object()["subsets"][0]["addresses"][0]["targetRef"]["kind"] == "Pod"
        {
            self.written.insert(ObjectKey { kind: "Service".to_owned(), ..key.clone() });
        }
    }

    pub fn served(&self) -> BTreeSet<ObjectKey> {
        let has_served = |(key, selector): &&(ObjectKey, Value)| match selector.as_object() {
            Some(selector) => self.pods.iter().any(|(namespace, labels)| {
                *namespace == key.namespace
                    && selector.iter().all(|(name, value)| labels[name] == *value)
            }),
            None => self.written.contains(key),
        };
        self.selectors.iter().filter(has_served).map(|(key, _)| key.clone()).collect()
    }
}
