//! The cluster-scoped objects that Sites refer to. Each version is stored once, for all backups that need it.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::objects::digest::digest_of;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{SHARED, segment};

const FORMAT: &str = "reprieve.dev/shared-object/v1";

#[derive(Serialize, Deserialize)]
struct SharedObject {
    format: String,
    manifest: Value,
}

fn location(name: &str) -> String {
    format!("{SHARED}/{}.json", segment(name))
}

impl Store {
    /// Returns the name under which a manifest is stored. It covers the keys, so that no new backup needs an old one.
    pub fn shared_name(&self, manifest: &Value) -> String {
        let digest = digest_of(format!("{}\n{manifest}", self.keys_digest()).as_bytes());
        digest.trim_start_matches("sha256:").to_owned()
    }

    pub async fn shared_names(&self) -> Result<HashSet<String>, StoreError> {
        let files = self.list(SHARED).await?;
        let names = files.iter().filter_map(|it| it.location.filename()?.strip_suffix(".json"));
        Ok(names.map(str::to_owned).collect())
    }

    pub async fn save_shared(&self, manifest: Value) -> Result<(), StoreError> {
        let location = location(&self.shared_name(&manifest));
        self.put_once(&location, &SharedObject { format: FORMAT.to_owned(), manifest }).await?;
        Ok(())
    }

    pub async fn shared_manifest(&self, name: &str) -> Result<Option<Value>, StoreError> {
        Ok(self.document::<SharedObject>(&location(name)).await?.map(|it| it.manifest))
    }
}
