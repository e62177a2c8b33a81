//! Reads all objects of a site in their archived form. They are streamed page by page in restore
//! order, so only a few pages are in memory at a time.

mod archived;
mod changes;
mod collected;
mod content;
mod count;
mod shared_metadata;
mod versions;
mod walk;

use kube::Client;

use crate::cluster::objects::digest::RootDigest;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::pages::{CollectError, Freshness};

pub use archived::Archived;
pub use collected::{Collected, Collection, FullObject};
pub use content::SiteContent;
pub use count::{Count, count};
pub use shared_metadata::SharedMetadata;
pub use walk::Walk;

/// Collects all objects of a [`Walk`] in memory.
pub async fn collect(
    client: &Client,
    kinds: &Kinds,
    site: &str,
    namespaces: &[String],
    freshness: Freshness,
) -> Result<Collection, CollectError> {
    let mut walk = Walk::begin(client, kinds, site, namespaces, freshness).await?;
    let mut objects = vec![];
    while let Some(object) = walk.next().await? {
        objects.push(object);
    }
    objects.sort_by_cached_key(|o: &Collected| o.key.to_string());
    Ok(Collection { objects })
}

/// Returns the digests of a site's live objects, as a backup would compute them.
pub(crate) async fn live_digests(
    client: &Client,
    kinds: &Kinds,
    site: &str,
    namespaces: &[String],
) -> Result<RootDigest, CollectError> {
    let mut walk = Walk::begin(client, kinds, site, namespaces, Freshness::Live).await?;
    let mut root = RootDigest::default();
    while let Some(object) = walk.next().await? {
        root.add(&object.key, &object.digest);
    }
    Ok(root)
}
