//! What became of a site while it was read: a second look at everything, by its metadata alone.

use std::time::Instant;

use futures::stream::{self, StreamExt, TryStreamExt};
use kube::Client;

use crate::api::{ChangedObjects, NamespaceRef, ReadVersions};
use crate::cluster::client::error::is_not_found;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Listed, get};
use crate::cluster::objects::site_objects::collected::Collected;
use crate::cluster::objects::site_objects::survey::{Checksum, Survey};
use crate::cluster::objects::site_objects::versions::{Glimpse, Look, look, note};
use crate::cluster::objects::site_objects::walk::{Seen, Walk, get_namespace, get_site};

pub(super) const AT_ONCE: usize = 16;
/// How many objects with another resourceVersion are read again, to tell what concerns a backup
/// from a new status. Any more count as changed.
pub(super) const READ_AGAIN: usize = 100;
/// How many that changed are named.
const NAMED: usize = 10;

impl Walk {
    /// Looks at everything a second time, once all of it was given: what is not told to have
    /// changed was as it was given during all of the time in between, so that the whole is the
    /// site at one moment but for that. Where it was given as an `earlier` survey saw it, those were the two looks,
    /// and the Site and its namespaces were read between them.
    pub async fn changes(
        mut self,
        earlier: Option<&Survey>,
    ) -> Result<(ReadVersions, ChangedObjects), CollectError> {
        let sums = earlier.and_then(|survey| self.surveyed_and_read(survey));
        // With a namespace that goes meanwhile, something would be missing.
        let mut changed = match sums {
            Some((surveyed, read)) if surveyed == read => vec![],
            _ => self.changed_around().await?,
        };
        if changed.is_empty() && sums.is_some_and(|(surveyed, read)| surveyed.own == read.own) {
            return Ok((self.versions, ChangedObjects::default()));
        }
        let mut again = vec![];
        let lists: Vec<Listed> = std::mem::take(&mut self.listed);
        let ways = self.lists.since(Instant::now());
        let mut lists =
            stream::iter(lists).map(|listed| look(ways.clone(), listed)).buffered(AT_ONCE);
        while let Some(Look { listed, versions, found }) = lists.try_next().await? {
            versions.iter().for_each(|version| note(&mut self.versions, &listed, version));
            for Glimpse { key, version, derived, .. } in found {
                match self.seen.remove(&key.to_string()) {
                    Some(Seen { version: old, .. }) if old == version => {}
                    Some(Seen { digest: None, .. }) => {}
                    None if derived => {}
                    seen => again.push((listed.clone(), key, seen.and_then(|seen| seen.digest))),
                }
            }
        }
        drop(lists);
        for (at, (listed, key, digest)) in again.into_iter().enumerate() {
            if at >= READ_AGAIN
                || read_again(ways.client(), &listed, &key).await?.map(|now| now.digest) != digest
            {
                changed.push(key.to_string());
            }
        }
        // What is left was not there any more.
        let gone = self.seen.into_iter().filter(|(_, seen)| seen.digest.is_some());
        changed.extend(gone.map(|(key, _)| key));
        changed.sort();
        let count = changed.len().try_into().unwrap_or(i64::MAX);
        changed.truncate(NAMED);
        Ok((self.versions, ChangedObjects { count, first: changed }))
    }

    fn surveyed_and_read(&self, survey: &Survey) -> Option<(Checksum, Checksum)> {
        let read = self
            .seen
            .iter()
            .filter(|(key, _)| !self.around.contains(key))
            .map(|(key, seen)| Checksum::of(key, &seen.version, seen.digest.is_none()));
        let surveyed: Option<Checksum> =
            self.listed.iter().map(|listed| survey.checksum(listed, &self.site)).sum();
        Some((surveyed?, read.sum()))
    }

    async fn changed_around(&mut self) -> Result<Vec<String>, CollectError> {
        let mut around = vec![get_site(self.lists.client(), &self.site).await?];
        for NamespaceRef { name, uid } in &self.namespaces {
            let live = get_namespace(self.lists.client(), name).await?;
            // What was listed last may have been empty for that.
            if !live["metadata"]["deletionTimestamp"].is_null() || live["metadata"]["uid"] != **uid
            {
                return Err(CollectError::NamespaceDeletedMeanwhile(name.clone()));
            }
            around.push(live);
        }
        let mut changed = vec![];
        for live in around {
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

/// An object with another resourceVersion, as a backup would have it now. None: it is gone, or derived.
pub(super) async fn read_again(
    client: &Client,
    listed: &Listed,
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
