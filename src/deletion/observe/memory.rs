//! In-memory state that the controller keeps between reconciles. Losing it is safe.

use std::collections::HashMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::backup_diff::Changes;
use super::cache::Cache;
use super::referrers::References;
use crate::alerts::query::Sources;
use crate::deletion::facts::api_backends::ApiBackend;
use crate::deletion::facts::finalizers::WithFinalizers;
use crate::kinds::Inventory;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub sources: Sources,
    pub changes: Changes,
    /// The requests that were recently observed in full, by UID.
    pub(super) full_reads: Cache<()>,
    /// Objects with third-party finalizers, by namespace UID.
    pub(super) finalizers: Cache<Vec<WithFinalizers>>,
    /// The API backends of the whole cluster, under a single key.
    pub(super) api_backends: Cache<Vec<ApiBackend>>,
    /// The references into namespaces in the whole cluster, under a single key.
    pub(super) references: Cache<References>,
    /// The controller of each owner of a Pod, by the owner's UID.
    pub(super) controllers: Cache<Option<OwnerReference>>,
    /// Object counts, by Site UID.
    pub(super) counted: Cache<Inventory>,
    /// The entities for which this process has sent a DELETE, by UID.
    pub(super) deleted: Cache<()>,
    /// Why a dry run of the marks on an external resource failed, by UID of request and object.
    pub(super) mark_refusals: Cache<Option<String>>,
    /// The records on external resources, by UID of the request and key of the object.
    pub(super) mark_records: Cache<HashMap<String, RecordHistory>>,
}

/// Whether an object had the record of a hold when it was last read, and how often it has lost it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordHistory {
    pub present: bool,
    pub lost: u32,
}

impl Memory {
    pub(crate) fn record_delete(&self, entity_uid: &str) {
        self.deleted.put(entity_uid, ());
    }
}
