//! Checks whether a site still matches an archive. Unchanged objects are compared by metadata only.

use std::collections::HashMap;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::Value;

use super::changes::{MAX_IN_FLIGHT, MAX_REREADS, read_again};
use super::collected::Collected;
use super::shared_metadata::{Checksum, SharedMetadata};
use super::versions::{MetadataScan, ObjectStamp, record_version, scan_metadata, version_of};
use super::walk::{get_namespace, list_key, lists_in_restore_order};
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::exclusions::{has_volatile_status, is_derived, is_ephemeral};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Lists};
use crate::kinds::ReadVersions;

/// The versions of an archive's objects, for comparison with the live site.
#[derive(Default)]
pub struct Archived {
    objects: HashMap<ObjectKey, ArchivedVersion>,
    /// The checksum of each list, keyed by an object key with an empty name.
    checksums: HashMap<ObjectKey, Checksum>,
    /// Whether an object has no resourceVersion, because of an older archive format or an API
    /// without versions.
    unversioned: bool,
}

struct ArchivedVersion {
    version: String,
    /// Set for objects whose status changes are irrelevant to a restore, so that they can be
    /// compared by content.
    content: Option<Box<Collected>>,
}

/// Drops the body of an object, because its digest is enough for a comparison.
fn content(object: Collected) -> Box<Collected> {
    Box::new(Collected { form: Value::Null, ..object })
}

fn list_of(key: &ObjectKey) -> ObjectKey {
    ObjectKey { name: String::new(), ..key.clone() }
}

impl Archived {
    pub fn add(&mut self, key: &ObjectKey, live: Option<&JsonText>) {
        let live = live.and_then(JsonText::read::<Value>);
        let Some(live) = live.filter(|live| live["metadata"]["resourceVersion"].is_string()) else {
            self.unversioned = true;
            return;
        };
        if is_ephemeral(&live) {
            return;
        }
        let version = version_of(&live);
        let sum = self.checksums.entry(list_of(key)).or_default();
        *sum = *sum + Checksum::of(&key.to_string(), &version, is_derived(&live));
        let volatile = has_volatile_status(&key.group, &key.kind).then_some(live);
        let content = volatile.and_then(|live| Collected::of(live).ok()).map(content);
        self.objects.insert(key.clone(), ArchivedVersion { version, content });
    }

    /// Returns the range of resourceVersions in which the site matched the archive, or `None` if it
    /// differs or the result is unknown. Lists that match in the shared metadata are not read
    /// again.
    pub async fn matches_live(
        mut self,
        lists: &Lists,
        shared: Option<&SharedMetadata>,
        kinds: &Kinds,
        site: &Value,
        namespaces: &[String],
    ) -> Result<Option<ReadVersions>, CollectError> {
        if self.unversioned || !self.roots_match(lists, site, namespaces).await? {
            return Ok(None);
        }
        let site = site["metadata"]["name"].as_str().unwrap_or_default();
        let (mut open, mut versions) =
            (lists_in_restore_order(kinds, site, namespaces), ReadVersions::default());
        if let Some(shared) = shared {
            versions.clone_from(&shared.versions);
            open.retain(|listed| {
                let list = list_key(&listed.kind, listed.namespace.as_deref());
                let archived = self.checksums.get(&list).copied().unwrap_or_default();
                let is_same = shared.checksum(listed, site) == Some(archived);
                if is_same {
                    self.checksums.remove(&list);
                }
                !is_same
            });
            self.objects.retain(|key, _| self.checksums.contains_key(&list_of(key)));
        }
        let mut to_reread = vec![];
        let mut scans = stream::iter(open)
            .map(|listed| scan_metadata(lists.clone(), listed))
            .buffered(MAX_IN_FLIGHT);
        while let Some(MetadataScan { listed, versions: pages, found }) = scans.try_next().await? {
            pages.iter().for_each(|version| record_version(&mut versions, &listed, version));
            for ObjectStamp { key, version, .. } in found.into_iter().filter(|it| !it.ephemeral) {
                match self.objects.remove(&key) {
                    Some(known) if known.version == version => {}
                    Some(ArchivedVersion { content: Some(before), .. })
                        if to_reread.len() < MAX_REREADS =>
                    {
                        to_reread.push((listed.clone(), before));
                    }
                    _ => return Ok(None),
                }
            }
        }
        // The remaining objects have been deleted.
        if !self.objects.is_empty() {
            return Ok(None);
        }
        for (listed, before) in to_reread {
            let now = read_again(lists.client(), &listed, &before.key).await?;
            if now.map(content) != Some(before) {
                return Ok(None);
            }
        }
        Ok(Some(versions))
    }

    /// Whether the Site and its namespaces match the archive and are not being deleted.
    async fn roots_match(
        &mut self,
        lists: &Lists,
        site: &Value,
        namespaces: &[String],
    ) -> Result<bool, CollectError> {
        let mut roots = vec![site.clone()];
        for name in namespaces {
            roots.push(get_namespace(lists.client(), name).await?);
        }
        for live in roots {
            let is_deleting = !live["metadata"]["deletionTimestamp"].is_null();
            let now = content(Collected::of(live)?);
            if is_deleting || self.objects.remove(&now.key).and_then(|it| it.content) != Some(now) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
