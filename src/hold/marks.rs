//! Sets annotations and fields of a custom resource for a holder, and reverts them. Pure.

use serde_json::{Value, json};

use super::read::version_of;
use super::workload::{Edit, EditWithEvent, changed_while_held};
use crate::cluster::objects::hold_record::{Mark, OriginalState, merge};
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;

#[derive(Clone, Copy)]
pub struct Marked<'a> {
    /// The URL path of its kind in its namespace.
    pub collection: &'a str,
    pub live: &'a Value,
}

impl Marked<'_> {
    /// Returns the edit that sets these marks, and records the values that they replace.
    pub(crate) fn set(self, missing: Vec<Mark>, were_reverted: bool, holder: &Holder) -> Edit {
        let mut record = OriginalState::of(self.live).unwrap_or_default();
        record.uid = version_of(&self.live["metadata"]).uid;
        record.again = record.again.saturating_add(u32::from(were_reverted));
        record.holders.retain(|other| other != holder);
        record.holders.push(holder.clone());

        let mut fields = json!({});
        for mark in missing {
            merge(&mut fields, mark.patch(&mark.set));
            record.marks.retain(|old| old.path != mark.path);
            record.marks.push(mark);
        }
        self.edit(fields, Some(&record))
    }

    /// Returns the edit that removes a holder. The last one reverts the marks, but only those with
    /// these paths, because tenants can write the record.
    pub(crate) fn release(self, paths: &[Vec<String>], holder: &Holder) -> Option<EditWithEvent> {
        let mut record = OriginalState::of(self.live).filter(|it| it.holders.contains(holder))?;
        record.holders.retain(|other| other != holder);
        if !record.holders.is_empty() {
            return Some((self.edit(json!({}), Some(&record)), None));
        }

        let marks = record.marks.into_iter().filter(|mark| paths.contains(&mark.path)).collect();
        let reverted = OriginalState { marks, ..OriginalState::default() }.revert(self.live);
        let event = changed_while_held(&ObjectKey::of(self.live)?.to_string(), &reverted.changed);
        Some((self.edit(reverted.fields, None), event))
    }

    /// Returns the edit that reverts one mark. The holders stay as long as there are others.
    pub(crate) fn unset(self, path: &[String]) -> Option<Edit> {
        let mut record = OriginalState::of(self.live)?;
        let mark = record.marks.extract_if(.., |mark| mark.path == path).next()?;
        let reverted =
            OriginalState { marks: vec![mark], ..OriginalState::default() }.revert(self.live);
        Some(self.edit(reverted.fields, Some(&record).filter(|it| !it.marks.is_empty())))
    }

    fn edit(self, fields: Value, record: Option<&OriginalState>) -> Edit {
        Edit::new(self.collection.to_owned(), &version_of(&self.live["metadata"]), fields, record)
    }
}
