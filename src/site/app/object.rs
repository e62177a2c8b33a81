//! Inspects a live object: which App owns it, whether the App's fields have changed, and who
//! changed them. Pure functions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde_json::{Value, json};

use crate::cluster::objects::canonical::{canonical_form, differing_fields};
use crate::cluster::objects::digest::digest_of;
use crate::kinds::{AppliedObject, Time, names};
use crate::site::decision::first_few;

const MAX_NAMED: usize = 5;

/// The cached state of a live object that has an App's label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedObject {
    pub app: String,
    pub uid: String,
    /// The resourceVersion as a number.
    pub version: u64,
    /// The digest of the fields that the App owns.
    pub fields: String,
    pub waiting_for: Option<String>,
    pub deleting: bool,
}

impl CachedObject {
    pub fn of(metadata: &ObjectMeta, waiting_for: Option<String>) -> Self {
        Self {
            app: label(metadata).unwrap_or_default().to_owned(),
            uid: metadata.uid.clone().unwrap_or_default(),
            version: version(metadata),
            fields: fields(metadata),
            waiting_for,
            deleting: metadata.deletion_timestamp.is_some(),
        }
    }
}

/// Returns the resourceVersion as a number, or 0 if it is missing or not numeric.
pub fn version(metadata: &ObjectMeta) -> u64 {
    metadata.resource_version.as_deref().and_then(|v| v.parse().ok()).unwrap_or(0)
}

fn label(metadata: &ObjectMeta) -> Option<&str> {
    metadata.labels.as_ref()?.get(names::LABEL_APP).map(String::as_str)
}

fn entries(metadata: &ObjectMeta) -> impl Iterator<Item = &ManagedFieldsEntry> {
    metadata.managed_fields.iter().flatten()
}

fn is_app_entry(entry: &ManagedFieldsEntry) -> bool {
    entry.manager.as_deref() == Some(names::APP_MANAGER) && entry.subresource.is_none()
}

/// Returns a digest of the App's managedFields entries. It changes when another client modifies or
/// removes one of the App's fields, but not when it adds fields or writes the status.
fn fields(metadata: &ObjectMeta) -> String {
    let own: Vec<Value> = entries(metadata)
        .filter(|entry| is_app_entry(entry))
        .map(|entry| json!([entry.operation, entry.time, entry.fields_v1]))
        .collect();
    short_digest(&json!(own))
}

pub fn short_digest(value: &Value) -> String {
    digest_of(value.to_string().as_bytes()).chars().skip("sha256:".len()).take(16).collect()
}

/// Returns the field manager that wrote the object last, ignoring the App and status writers.
pub fn last_writer(metadata: &ObjectMeta) -> Option<String> {
    entries(metadata)
        .filter(|entry| {
            entry.manager.as_deref() != Some(names::APP_MANAGER)
                && entry.subresource.as_deref() != Some("status")
        })
        .max_by_key(|entry| entry.time.as_ref().map(Time::from))
        .and_then(|entry| entry.manager.clone())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    Own,
    /// The App does not own the object. Contains the owner and the fix.
    Foreign(String),
    Terminating,
}

/// Determines whether the App owns a live object. Any of these is sufficient:
///
/// - The status has recorded the object's UID.
/// - The object has the App's label and the operator has written it. This covers a lost status and
///   a restored object.
/// - The object opts in with the adopt annotation.
///
/// A label that another client has set is not sufficient.
pub fn ownership(metadata: &ObjectMeta, app: &str, record: Option<&AppliedObject>) -> Ownership {
    if metadata.deletion_timestamp.is_some() {
        return Ownership::Terminating;
    }
    let adopt = metadata.annotations.as_ref().and_then(|a| a.get(names::ANNOTATION_ADOPT));
    let ours = |manager: &str| manager == names::APP_MANAGER || manager == names::FIELD_MANAGER;
    let by_us = entries(metadata).any(|e| e.manager.as_deref().is_some_and(ours));
    match label(metadata) {
        Some(other) if other != app => {
            return Ownership::Foreign(format!(
                "the object belongs to App {other}; use a different name"
            ));
        }
        Some(_) if by_us => return Ownership::Own,
        _ => {}
    }
    let known = record.is_some_and(|record| Some(&record.uid) == metadata.uid.as_ref());
    if known || adopt.is_some_and(|name| name == app) {
        return Ownership::Own;
    }
    let writer = last_writer(metadata).unwrap_or_else(|| "an unknown client".to_owned());
    Ownership::Foreign(format!(
        "the object already exists and is managed by {writer}, not by this App; use a different \
         name, or let the App adopt it with the annotation {}: {app}",
        names::ANNOTATION_ADOPT
    ))
}

/// Converts the App's `Update` entry in managedFields, left by the create, to `Apply`. A field that
/// is later removed from the manifest is then removed from the object too. Returns `None` if there
/// is nothing to convert.
pub fn as_applied(metadata: &ObjectMeta) -> Option<Vec<ManagedFieldsEntry>> {
    let mut all = metadata.managed_fields.clone()?;
    let applied = all.iter().any(|e| is_app_entry(e) && e.operation.as_deref() == Some("Apply"));
    let created =
        all.iter_mut().find(|e| is_app_entry(e) && e.operation.as_deref() == Some("Update"))?;
    created.operation = Some("Apply".to_owned());
    if applied {
        all.retain(|e| !(is_app_entry(e) && e.operation.as_deref() == Some("Update")));
    }
    Some(all)
}

pub fn differing(before: Value, after: Value) -> Option<String> {
    let (before, after) = (canonical_form(before), canonical_form(after));
    let found = differing_fields(&before, &after);
    first_few(found.iter().map(|path| path.join(".")).collect(), MAX_NAMED)
}

#[cfg(test)]
#[path = "object_tests.rs"]
mod tests;
