//! Detects the changes to a site while it was being read, with a second, metadata-only pass.

use std::time::Instant;

use futures::stream::{self, StreamExt, TryStreamExt};
use kube::Client;

use crate::cluster::client::error::is_not_found;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, ListScope, get};
use crate::cluster::objects::site_objects::collected::Collected;
use crate::cluster::objects::site_objects::shared_metadata::{Checksum, SharedMetadata};
use crate::cluster::objects::site_objects::versions::{
    MetadataScan, ObjectStamp, record_version, scan_metadata,
};
use crate::cluster::objects::site_objects::walk::{Seen, Walk, get_namespace, get_site};
use crate::kinds::{ChangedObjects, NamespaceRef, ReadVersions};

pub(super) const MAX_IN_FLIGHT: usize = 16;
/// The maximum number of objects with a new resourceVersion that are read again, to distinguish
/// content changes from status updates. Any further objects are reported as changed.
pub(super) const MAX_REREADS: usize = 100;
/// The maximum number of changed objects that are reported by name.
const MAX_NAMED: usize = 10;

impl Walk {
    /// Checks all objects again after the walk has finished. Every object that is not reported was
    /// unchanged between the two passes, so the other objects form a consistent snapshot.
    ///
    /// If the walk matches the `earlier` shared metadata, those were the two passes and no further
    /// list is needed. The Site and its namespaces were read between them.
    pub async fn changes(
        mut self,
        earlier: Option<&SharedMetadata>,
    ) -> Result<(ReadVersions, ChangedObjects), CollectError> {
        let sums = earlier.and_then(|shared| self.shared_and_read_checksums(shared));
        // A namespace that is deleted during the walk would make the result incomplete.
        let mut changed = match sums {
            Some((shared_sum, read)) if shared_sum == read => vec![],
            _ => self.changed_roots().await?,
        };
        if changed.is_empty() && sums.is_some_and(|(shared_sum, read)| shared_sum.own == read.own) {
            return Ok((self.versions, ChangedObjects::default()));
        }
        let mut to_reread = vec![];
        let lists: Vec<ListScope> = std::mem::take(&mut self.listed);
        let fresh_lists = self.lists.since(Instant::now());
        let mut lists = stream::iter(lists)
            .map(|listed| scan_metadata(fresh_lists.clone(), listed))
            .buffered(MAX_IN_FLIGHT);
        while let Some(MetadataScan { listed, versions, found }) = lists.try_next().await? {
            versions
                .iter()
                .for_each(|version| record_version(&mut self.versions, &listed, version));
            for ObjectStamp { key, version, derived, .. } in found {
                match self.seen.remove(&key.to_string()) {
                    Some(Seen { version: old, .. }) if old == version => {}
                    Some(Seen { digest: None, .. }) => {}
                    None if derived => {}
                    seen => {
                        to_reread.push((listed.clone(), key, seen.and_then(|seen| seen.digest)))
                    }
                }
            }
        }
        drop(lists);
        for (at, (listed, key, digest)) in to_reread.into_iter().enumerate() {
            if at >= MAX_REREADS
                || read_again(fresh_lists.client(), &listed, &key).await?.map(|now| now.digest)
                    != digest
            {
                changed.push(key.to_string());
            }
        }
        // The remaining objects have been deleted.
        let gone = self.seen.into_iter().filter(|(_, seen)| seen.digest.is_some());
        changed.extend(gone.map(|(key, _)| key));
        changed.sort();
        let count = changed.len().try_into().unwrap_or(i64::MAX);
        changed.truncate(MAX_NAMED);
        Ok((self.versions, ChangedObjects { count, first: changed }))
    }

    fn shared_and_read_checksums(&self, shared: &SharedMetadata) -> Option<(Checksum, Checksum)> {
        let read = self
            .seen
            .iter()
            .filter(|(key, _)| !self.root_keys.contains(key))
            .map(|(key, seen)| Checksum::of(key, &seen.version, seen.digest.is_none()));
        let shared_sum: Option<Checksum> =
            self.listed.iter().map(|listed| shared.checksum(listed, &self.site)).sum();
        Some((shared_sum?, read.sum()))
    }

    async fn changed_roots(&mut self) -> Result<Vec<String>, CollectError> {
        let mut roots = vec![get_site(self.lists.client(), &self.site).await?];
        for NamespaceRef { name, uid } in &self.namespaces {
            let live = get_namespace(self.lists.client(), name).await?;
            // The last lists may have been empty only because the namespace was being deleted.
            if !live["metadata"]["deletionTimestamp"].is_null() || live["metadata"]["uid"] != **uid
            {
                return Err(CollectError::NamespaceDeletedDuringRead(name.clone()));
            }
            roots.push(live);
        }
        let mut changed = vec![];
        for live in roots {
            let object = Collected::of(live)?;
            let key = object.key.to_string();
            let before = self.seen.remove(&key).and_then(|seen| seen.digest);
            if before.as_ref() != Some(&object.digest) {
                changed.push(key);
            }
        }
        Ok(changed)
    }
}

/// Reads an object with a new resourceVersion in its archived form. Returns `None` if it was
/// deleted or is derived.
pub(super) async fn read_again(
    client: &Client,
    listed: &ListScope,
    key: &ObjectKey,
) -> Result<Option<Collected>, CollectError> {
    let path = object_path(&listed.kind.path(key.namespace.as_deref()), &key.name);
    let mut live = match get(client, &key.kind, &key.name, &path).await {
        Ok(live) => live,
        Err(CollectError::Get { source, .. }) if is_not_found(&source) => return Ok(None),
        Err(error) => return Err(error),
    };
    live["apiVersion"] = listed.kind.resource.api_version.clone().into();
    live["kind"] = listed.kind.resource.kind.clone().into();
    if is_derived(&live) {
        return Ok(None);
    }
    Collected::of(live).map(Some)
}
