//! The store of another cluster, from which Sites move here. This process only reads it.

use std::sync::Arc;

use super::backend::Store;
use super::backend::access::OtherCluster;
use super::backend::options::Options;
use super::error::StoreError;

/// A variable with this prefix replaces one of the store's, such as `AWS_ENDPOINT`, for the source.
const PREFIX: &str = "SOURCE_";

impl Options {
    /// Returns the options for the source store with this URL. It is opened like the store, apart from its variables.
    pub fn for_source(self, url: &str) -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.to_str()?.strip_prefix(PREFIX)?;
            super::setting_key(name).and(Some((name.to_owned(), value.into_string().ok()?)))
        });
        Self { url: url.to_owned(), settings: variables.collect(), ..self }
    }
}

impl Store {
    /// Adds a source. It sends no request, so that another cluster's outage cannot stop this one.
    pub fn with_source(self, options: Options) -> Result<Self, StoreError> {
        let source = Self::connect_read_only(options)?;
        source.access.set_other_cluster(OtherCluster::Running);
        Ok(Self { source: Some(Arc::new(source)), ..self })
    }

    pub fn source(&self) -> Option<&Self> {
        self.source.as_deref()
    }
}
