//! Collects the contents of a catalogue entry: the Apps in the archive, and the kinds and cluster-scoped
//! objects that a cluster must have to restore it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::references::to_cluster_scoped;
use crate::kinds::names;
use crate::store::{CataloguedApp, CataloguedKind, CataloguedReference, Contents};

/// The maximum number of named objects, and of bindings, in one entry.
pub const MAX_REFERENCES: usize = 200;

#[derive(Default)]
pub struct Inventory {
    apps: Vec<CataloguedApp>,
    kinds: BTreeSet<CataloguedKind>,
    /// Each cluster-scoped object that is named, and the first object that names it.
    references: BTreeMap<ObjectKey, String>,
}

impl Inventory {
    pub fn add(&mut self, key: &ObjectKey, form: &Value, kinds: &Kinds) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        if key.is(names::GROUP, "App") {
            self.apps.push(CataloguedApp {
                id: text(&form["spec"]["id"]),
                namespace: key.namespace.clone().unwrap_or_default(),
                name: key.name.clone(),
            });
        }
        let group_of_kind = |kind: &str, group: Option<&str>| {
            Some(kinds.find_cluster_scoped(kind, group)?.resource.group.clone())
        };
        for named in to_cluster_scoped(form, group_of_kind) {
            self.references.entry(named).or_insert_with(|| key.to_string());
        }
        // Every cluster serves the core group and groups without a domain, such as `apps`.
        if !key.group.contains('.') || key.group == names::GROUP {
            return;
        }
        let (api_version, kind) = (text(&form["apiVersion"]), text(&form["kind"]));
        if let Some(served) = kinds.find(&api_version, &kind) {
            let crd = format!("{}.{}", served.resource.plural, served.resource.group);
            self.kinds.insert(CataloguedKind { api_version, kind, crd, saved: None });
        }
    }

    pub fn finish(self) -> Contents {
        let references = self.references.into_iter().take(MAX_REFERENCES);
        let references = references.map(|(key, by)| CataloguedReference {
            object: key.to_string(),
            by,
            ..Default::default()
        });
        Contents {
            apps: self.apps,
            kinds: self.kinds.into_iter().collect(),
            references: references.collect(),
        }
    }
}
