//! References to Sites and Apps, grouped by ID. Pure.

use std::collections::HashMap;

use crate::kinds::TargetKind;

/// A Site or App that an ID resolves to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntityRef {
    pub kind: TargetKind,
    pub name: String,
    pub namespace: Option<String>,
    pub uid: String,
}

impl EntityRef {
    /// Formats the entity for messages, for example `Site acme` or `App acme/wiki`.
    pub fn describe(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{} {namespace}/{}", self.kind, self.name),
            None => format!("{} {}", self.kind, self.name),
        }
    }
}

/// An entity as a row of a Table list, which has metadata but no spec or status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityRow {
    pub id: String,
    pub holder: EntityRef,
    pub terminating: bool,
}

/// Groups the rows' entities by ID.
pub fn by_id(rows: impl IntoIterator<Item = EntityRow>) -> HashMap<String, Vec<EntityRef>> {
    let mut found: HashMap<String, Vec<EntityRef>> = HashMap::new();
    for row in rows {
        found.entry(row.id).or_default().push(row.holder);
    }
    for holders in found.values_mut() {
        holders.sort();
    }
    found
}
