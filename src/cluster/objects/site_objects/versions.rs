//! Which version of each object a list has, by its metadata alone.

use serde_json::Value;

use crate::api::ReadVersions;
use crate::cluster::objects::exclusions::{comes_and_goes, is_derived};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Freshness, Listed, Lists, Reader};

/// Objects per page at most. The reader requests fewer if their annotations are large.
const PAGE: u32 = 250;

/// What the metadata of a list tell.
pub(super) struct Look<T> {
    pub listed: Listed,
    /// Of its pages.
    pub versions: Vec<String>,
    pub found: T,
}

/// What an object's metadata tell.
pub(super) struct Glimpse {
    pub key: ObjectKey,
    pub version: String,
    pub derived: bool,
    pub comes_and_goes: bool,
}

pub(super) async fn look(lists: Lists, listed: Listed) -> Result<Look<Vec<Glimpse>>, CollectError> {
    fold(lists, listed, |all: &mut Vec<_>, object, _| all.push(object)).await
}

/// Reads the metadata of a list, live, and keeps what `add` makes of each object.
pub(super) async fn fold<T: Default>(
    lists: Lists,
    listed: Listed,
    add: fn(&mut T, Glimpse, &Value),
) -> Result<Look<T>, CollectError> {
    let mut pages = Reader::of(listed, &lists, Freshness::Live, PAGE);
    pages.metadata_alone = true;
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
            let object = Glimpse {
                key,
                version: version_of(&item),
                derived: is_derived(&item),
                comes_and_goes: comes_and_goes(&item),
            };
            add(&mut found, object, &item["metadata"]);
        }
        versions.push(page.metadata.resource_version);
    }
    Ok(Look { listed: pages.listed, versions, found })
}

/// Tells each write of an object from every other: also where the cluster's storage was set back, and counts its
/// resourceVersions a second time; and the API version in which it is read.
pub(super) fn version_of(live: &Value) -> String {
    let metadata = &live["metadata"];
    let writes = metadata["managedFields"].as_array().into_iter().flatten();
    let newest = writes.filter_map(|write| write["time"].as_str()).max();
    let version = metadata["resourceVersion"].as_str();
    let all = [live["apiVersion"].as_str(), metadata["uid"].as_str(), version, newest];
    all.map(Option::unwrap_or_default).join(" ")
}

/// Takes the version of a list in. Other API servers than the core's count in their own way.
pub(super) fn note(versions: &mut ReadVersions, listed: &Listed, version: &str) {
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
