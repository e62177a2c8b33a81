//! The record of namespaces that a DeletionRequest has released from a Site. Earlier backups still contain them.

use serde::{Deserialize, Serialize};

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Site, Time, names};
use crate::store::archive::format::RawEntry;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{RELEASED_NAMESPACES, SITES, of_purge, segment};

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    format: String,
    time: Time,
    namespaces: Vec<String>,
}

/// The namespaces that were released from one ID, each with its time.
#[derive(Clone, Debug, Default)]
pub struct Released(Vec<(String, Time)>);

impl Released {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn any_since(&self, time: Time) -> bool {
        self.0.iter().any(|it| it.1 >= time)
    }

    /// Forgets the namespaces that the Site has adopted again.
    pub fn except_those_of(&mut self, site: &Site) {
        self.0.retain(|it| !site.namespace_names().contains(&it.0));
    }

    /// Returns an entry of a backup from `time` as if the Site had never had the namespaces that were released since.
    pub fn filter(&self, entry: RawEntry, time: Time) -> Option<RawEntry> {
        let is_released = |name: &str| self.0.iter().any(|it| it.0 == name && it.1 >= time);
        if entry.key.is(names::GROUP, "Site") && self.any_since(time) {
            return Some(entry.edited(|site| {
                if let Some(all) =
                    site.pointer_mut("/spec/namespaces").and_then(|it| it.as_array_mut())
                {
                    all.retain(|it| !it.as_str().is_some_and(is_released));
                }
            }));
        }
        let ObjectKey { name, namespace, .. } = &entry.key;
        let namespace = if entry.key.is("", "Namespace") { Some(name) } else { namespace.as_ref() };
        (!namespace.is_some_and(|it| is_released(it))).then_some(entry)
    }
}

impl Store {
    pub async fn record_released(
        &self,
        id: &str,
        request_uid: &str,
        namespaces: &[String],
        time: Time,
    ) -> Result<(), StoreError> {
        let record = Record {
            format: "reprieve.dev/released-namespaces/v1".into(),
            time,
            namespaces: namespaces.into(),
        };
        self.put_once(&of_purge(RELEASED_NAMESPACES, id, request_uid), &record).await.map(drop)
    }

    /// An unreadable record is left out, so that it cannot stop a backup or a restore.
    pub async fn released(&self, id: &str) -> Result<Released, StoreError> {
        self.released_in(&format!("{RELEASED_NAMESPACES}/{}", segment(id))).await
    }

    /// Returns the namespaces that were released from any ID, each with its time.
    pub(in crate::store) async fn all_released(&self) -> Result<Vec<(String, Time)>, StoreError> {
        Ok(self.released_in(RELEASED_NAMESPACES).await?.0)
    }

    /// Returns the directories of the IDs from which one of these namespaces was released.
    pub async fn directories_that_released(
        &self,
        namespaces: &[String],
    ) -> Result<Vec<String>, StoreError> {
        let mut found = vec![];
        for directory in self.list_directory(RELEASED_NAMESPACES).await?.common_prefixes {
            let released = self.released_in(directory.as_ref()).await?;
            if released.0.iter().any(|(name, _)| namespaces.contains(name)) {
                found.extend(directory.filename().map(|id| format!("{SITES}/{id}")));
            }
        }
        Ok(found)
    }

    async fn released_in(&self, directory: &str) -> Result<Released, StoreError> {
        let files = self.list(directory).await?;
        let locations =
            files.iter().map(|it| it.location.to_string()).filter(|it| it.ends_with(".json"));
        let records = self.documents_at::<Record>(locations.collect()).await?.good;
        Ok(Released(
            records
                .iter()
                .flat_map(|it| it.namespaces.iter().map(|name| (name.clone(), it.time)))
                .collect(),
        ))
    }
}
