//! Groups the plan of an undo, so that a fleet's objects fit into one status. Pure.

use std::collections::BTreeMap;

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::{MAX_NAME_BYTES, displayed};
use crate::kinds::{ObjectGroup, ObjectOutcome, ReportedObject, UndoReport};

const MAX_BYTES: usize = 600_000;
/// This part is left for refusals and warnings.
const RESERVED_BYTES: usize = 200_000;
/// The size of a group's field names and punctuation in JSON.
const GROUP_BYTES: usize = 90;

#[derive(Default)]
pub struct Groups {
    pub report: UndoReport,
    namespaces: BTreeMap<ObjectGroup, Vec<String>>,
    bytes: usize,
}

impl Groups {
    pub fn add(&mut self, key: &ObjectKey, object: ReportedObject) {
        let ReportedObject { outcome, message, warning, .. } = object;
        let group = ObjectGroup {
            kind: key.qualified_kind(),
            name: displayed(&key.name, MAX_NAME_BYTES),
            namespaces: vec![],
            outcome,
            message,
            warning,
        };
        let mut bytes = key.namespace.as_ref().map_or(0, |it| it.len() + r#""","#.len());
        if !self.namespaces.contains_key(&group) {
            bytes += GROUP_BYTES + group.kind.len() + group.name.len() + group.message.len();
        }

        let reserved = if warning || outcome == ObjectOutcome::Refuse { 0 } else { RESERVED_BYTES };
        if self.bytes + bytes + reserved > MAX_BYTES {
            self.report.omitted += 1;
            return;
        }
        self.bytes += bytes;
        self.namespaces.entry(group).or_default().extend(key.namespace.clone());
    }

    pub fn finish(self) -> UndoReport {
        let groups = self
            .namespaces
            .into_iter()
            .map(|(group, namespaces)| ObjectGroup { namespaces, ..group });
        UndoReport { groups: groups.collect(), ..self.report }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_every_object_of_400_sites_and_every_warning_of_a_larger_fleet() {
        for sites in [400, 10_000] {
            let mut groups = Groups::default();
            for number in 0..sites * 20 {
                let namespace = format!("tenant-{}", number / 20);
                let key =
                    ObjectKey::new("", "Secret", Some(&namespace), &(number % 20).to_string());
                let object = ReportedObject {
                    object: key.to_string(),
                    outcome: ObjectOutcome::Create,
                    message: String::new(),
                    warning: key.name == "0",
                };
                groups.add(&key, object);
            }

            let report = groups.finish();
            assert_eq!(
                (report.groups[0].namespaces.len(), report.omitted == 0),
                (sites, sites == 400)
            );
            assert!(serde_json::to_string(&report).unwrap().len() <= MAX_BYTES);
        }
    }
}
