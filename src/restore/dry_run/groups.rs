//! Groups the objects of a plan, so that a fleet's objects fit into one status. Pure.

use std::collections::BTreeMap;

use crate::kinds::{ObjectGroup, ObjectOutcome, UndoReport};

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
    pub fn add(&mut self, group: ObjectGroup, namespace: Option<String>) {
        let mut bytes = namespace.as_ref().map_or(0, |it| it.len() + r#""","#.len());
        if !self.namespaces.contains_key(&group) {
            bytes += GROUP_BYTES + group.kind.len() + group.name.len() + group.message.len();
            bytes += group.command.as_ref().map_or(0, String::len);
        }

        let reserved = if group.warning || group.outcome == ObjectOutcome::Refuse {
            0
        } else {
            RESERVED_BYTES
        };
        if self.bytes + bytes + reserved > MAX_BYTES {
            self.report.omitted += 1;
            return;
        }
        self.bytes += bytes;
        self.namespaces.entry(group).or_default().extend(namespace);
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
                let group = ObjectGroup {
                    outcome: ObjectOutcome::Create,
                    kind: "Secret".to_owned(),
                    name: (number % 20).to_string(),
                    message: String::new(),
                    command: None,
                    warning: number % 20 == 0,
                    namespaces: vec![],
                };
                groups.add(group, Some(namespace));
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
