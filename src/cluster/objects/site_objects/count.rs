//! Counts the objects of sites. One site needs a list of every kind in each of its namespaces, so
//! many sites are counted together with one cluster-wide list per kind.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::Client;
use serde_json::Value;

use super::collected::FullObject;
use super::content::SiteContent;
use super::walk::{Walk, list_key};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::digest::{RootDigest, ShortDigest, SortedDigest, digest_of};
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Freshness, for_each};
use crate::kinds::names;

/// Up to this many sites are counted individually.
const FEW: usize = 2;

/// The number and total size of a site's objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub objects: i64,
    pub bytes: i64,
    /// Whether one of them is a workload or a PVC.
    pub has_workloads: bool,
    /// The digest that a backup of these objects would have.
    pub digest: Option<ShortDigest>,
    /// The digest that ignores routine changes. Only a live count has it.
    pub content: ShortDigest,
}

impl Count {
    fn add(&mut self, key: &ObjectKey, form: &str, used: &mut BTreeSet<String>) {
        used.insert(key.qualified_kind());
        self.has_workloads |= key.runs_or_stores();
        self.objects += 1;
        self.bytes += i64::try_from(form.len()).unwrap_or(i64::MAX);
    }
}

/// Counts the objects of these sites, given their namespaces. A site that is being deleted can be
/// missing from the result. The kinds of the objects are added to `used`.
pub async fn count(
    client: &Client,
    kinds: &Kinds,
    sites: &BTreeMap<String, Vec<String>>,
    freshness: Freshness,
    used: &mut BTreeSet<String>,
) -> Result<BTreeMap<String, Count>, CollectError> {
    if sites.len() > FEW {
        return count_together(client, kinds, sites, freshness, used).await;
    }
    let mut counts = BTreeMap::new();
    for (site, namespaces) in sites {
        match count_one(client, kinds, site, namespaces, freshness, used).await {
            Ok(count) => drop(counts.insert(site.clone(), count)),
            Err(CollectError::NamespaceTerminating(_) | CollectError::Get { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(counts)
}

async fn count_one(
    client: &Client,
    kinds: &Kinds,
    site: &str,
    namespaces: &[String],
    freshness: Freshness,
    used: &mut BTreeSet<String>,
) -> Result<Count, CollectError> {
    let mut walk = Walk::begin(client, kinds, site, namespaces, freshness).await?;
    let mut count = Count::default();
    let mut root = RootDigest::default();
    let mut content = SiteContent::default();
    while let Some(FullObject { object, live, derived }) = walk.next_full().await? {
        if derived {
            continue;
        }
        if freshness == Freshness::Live {
            content.add(&object.key, &live.read().unwrap_or_default());
        }
        count.add(&object.key, &object.form.to_string(), used);
        root.add(&object.key, &object.digest);
    }
    Ok(Count { digest: ShortDigest::parse(&root.finish()), content: content.finish(), ..count })
}

async fn count_together(
    client: &Client,
    kinds: &Kinds,
    sites: &BTreeMap<String, Vec<String>>,
    freshness: Freshness,
    used: &mut BTreeSet<String>,
) -> Result<BTreeMap<String, Count>, CollectError> {
    let mut counts: HashMap<&str, (Count, SortedDigest, SiteContent)> =
        sites.keys().map(|site| (site.as_str(), Default::default())).collect();
    let owned = sites.iter().flat_map(|(site, all)| all.iter().map(move |n| (n.as_str(), site)));
    let owners: HashMap<&str, &String> = owned.collect();
    let roots = [(names::API_VERSION, "Site"), ("v1", "Namespace")];
    let roots = roots.into_iter().filter_map(|(version, kind)| kinds.find(version, kind));
    let inside = roots.chain(kinds.namespaced_data()).map(|kind| (kind, None));
    let cluster_scoped = kinds.cluster_scoped_data().map(|kind| (kind, Some(names::LABEL_SITE)));

    // The API server sorts each list by key. An API that does not makes its Sites look changed.
    let mut lists: Vec<_> = inside.chain(cluster_scoped).collect();
    lists.sort_by_cached_key(|(kind, _)| list_key(kind, None).to_string());
    for (kind, label) in lists {
        let mut add = |live: Value| {
            let metadata = &live["metadata"];
            let name = metadata["name"].as_str().unwrap_or_default();
            let owner = |namespace: &str| owners.get(namespace).map(|site| site.as_str());
            let site = match (metadata["namespace"].as_str(), kind.resource.kind.as_str()) {
                (Some(namespace), _) => owner(namespace),
                (None, "Site") if label.is_none() => Some(name),
                (None, _) if label.is_some() => metadata["labels"][names::LABEL_SITE].as_str(),
                (None, _) => owner(name),
            };
            if let Some((count, root, content)) = site.and_then(|site| counts.get_mut(site))
                && !is_derived(&live)
                && let Some(key) = ObjectKey::of(&live)
            {
                if freshness == Freshness::Live {
                    content.add(&key, &live);
                }
                let form = canonical_form(live).to_string();
                count.add(&key, &form, used);
                root.add(&key, &digest_of(form.as_bytes()));
            }
        };
        for_each(client, kind, label, Freshness::Live, &mut add).await?;
    }

    let finished = counts.into_iter().map(|(site, (count, root, content))| {
        (
            site.to_owned(),
            Count {
                content: content.finish(),
                digest: ShortDigest::parse(&root.finish()),
                ..count
            },
        )
    });
    Ok(finished.collect())
}
