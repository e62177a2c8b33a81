//! Reads the version of each object in a list from its metadata.

use serde_json::Value;

use crate::cluster::objects::exclusions::{is_derived, is_ephemeral};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Freshness, ListScope, Lists, Reader};
use crate::kinds::ReadVersions;

/// The maximum number of objects per page. The reader requests fewer if their annotations are
/// large.
const PAGE: u32 = 250;

/// The result of a metadata-only list.
pub(super) struct MetadataScan<T> {
    pub listed: ListScope,
    /// The resourceVersions of its pages.
    pub versions: Vec<String>,
    pub found: T,
}

/// The identity and version of an object, from its metadata.
pub(super) struct ObjectStamp {
    pub key: ObjectKey,
    pub version: String,
    pub derived: bool,
    pub ephemeral: bool,
}

pub(super) async fn scan_metadata(
    lists: Lists,
    listed: ListScope,
) -> Result<MetadataScan<Vec<ObjectStamp>>, CollectError> {
    fold(lists, listed, |all: &mut Vec<_>, object, _| all.push(object)).await
}

/// Reads the live metadata of a list and folds each object into the result with `add`.
pub(super) async fn fold<T: Default>(
    lists: Lists,
    listed: ListScope,
    add: fn(&mut T, ObjectStamp, &Value),
) -> Result<MetadataScan<T>, CollectError> {
    let mut pages = Reader::of(listed, &lists, Freshness::Live, PAGE);
    pages.metadata_only = true;
    let (mut versions, mut found) = (vec![], T::default());
    while let Some(page) = pages.next().await? {
        if page.is_first {
            found = T::default();
        }
        for item in pages.listed.objects(&page) {
            let item = item?;
            let Some(key) = ObjectKey::of(&item) else {
                return Err(CollectError::Nameless(item["kind"].to_string()));
            };
            let object = ObjectStamp {
                key,
                version: version_of(&item),
                derived: is_derived(&item),
                ephemeral: is_ephemeral(&item),
            };
            add(&mut found, object, &item["metadata"]);
        }
        versions.push(page.metadata.resource_version);
    }
    Ok(MetadataScan { listed: pages.listed, versions, found })
}

/// Returns a string that changes with every write of an object. It includes the UID and the latest
/// write time, because resourceVersions repeat after an etcd rollback. It also includes the API
/// version.
pub(super) fn version_of(live: &Value) -> String {
    let metadata = &live["metadata"];
    let writes = metadata["managedFields"].as_array().into_iter().flatten();
    let newest = writes.filter_map(|write| write["time"].as_str()).max();
    let version = metadata["resourceVersion"].as_str();
    let all = [live["apiVersion"].as_str(), metadata["uid"].as_str(), version, newest];
    all.map(Option::unwrap_or_default).join(" ")
}

/// Extends the range with the resourceVersion of a list. Only the core group is used, because other
/// API servers have separate counters.
pub(super) fn record_version(versions: &mut ReadVersions, listed: &ListScope, version: &str) {
    let number = |text: &str| text.parse::<u64>().ok();
    let Some(new) = number(version).filter(|_| listed.kind.resource.group.is_empty()) else {
        return;
    };
    if number(&versions.first).is_none_or(|first| new < first) {
        version.clone_into(&mut versions.first);
    }
    if number(&versions.last).is_none_or(|last| new > last) {
        version.clone_into(&mut versions.last);
    }
}
