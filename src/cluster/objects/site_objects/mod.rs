//! Everything that a site holds, listed live, in its archived form: page by page in the order of a
//! restore, so that what it takes of the memory does not grow with the site.

mod archived;
mod changes;
mod collected;
mod count;
mod survey;
mod versions;
mod walk;

use kube::Client;

use crate::cluster::objects::digest::RootDigest;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::pages::{CollectError, Freshness};

pub use archived::Archived;
pub use collected::{Collected, Collection, Whole};
pub use count::{Count, count};
pub use survey::Survey;
pub use walk::Walk;

/// All that [`Walk`] gives, in memory.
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

/// The digests of everything that a site holds now, as a backup of it would have them.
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
