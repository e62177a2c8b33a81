//! Streams a site's objects in restore order.

use std::collections::{HashMap, VecDeque};

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use kube::Client;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::cluster::objects::apply_order::rank;
use crate::cluster::objects::discovery::{Kind, Kinds};
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{
    CollectError, Freshness, ListScope, Lists, Page, Reader, get,
};
use crate::cluster::objects::site_objects::collected::{Collected, FullObject};
use crate::cluster::objects::site_objects::versions::{record_version, version_of};
use crate::kinds::{NamespaceRef, ReadVersions, names};

/// Objects per page. The number is low, because an object can be 1.5 MB and pages of several kinds
/// are in memory.
const PAGE: u32 = 20;
/// The number of upcoming lists whose first page is prefetched.
const PREFETCH: usize = 16;
/// A site is large if one of its pages exceeds this size.
const SMALL_PAGE_BYTES: usize = 256 * 1024;
/// A site is also large if its pages together exceed this size.
const SMALL_SITE_BYTES: usize = 4 * 1024 * 1024;
/// Limits how many large sites are read concurrently. The backup of each takes about 30 MiB,
/// including its upload.
static LARGE_SITES: Semaphore = Semaphore::const_new(3);

/// A site that is being read.
///
/// Objects are ordered by [`rank`], then by kind and namespace, then as the API server lists them.
/// A walk needs memory for a few pages, plus about 300 bytes per listed object.
pub struct Walk {
    pub(super) lists: Lists,
    pub(super) site: String,
    pub(super) namespaces: Vec<NamespaceRef>,
    /// The keys of the Site and its namespaces, which are read individually.
    pub(super) root_keys: Vec<String>,
    pub(super) listed: Vec<ListScope>,
    pub(super) seen: HashMap<String, Seen>,
    pub(super) versions: ReadVersions,
    ahead: BoxStream<'static, Result<(Reader, Option<Page>), CollectError>>,
    current: Option<Reader>,
    ready: VecDeque<Value>,
    /// The total size of the pages read so far.
    bytes: usize,
    /// Acquired as soon as the site turns out to be large.
    permit: Option<SemaphorePermit<'static>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub version: String,
    /// `None` for a derived object, which is excluded from the digest.
    pub digest: Option<String>,
}

impl Walk {
    /// Reads the Site and its namespaces. Then starts listing their contents and the cluster-scoped
    /// objects with the Site label.
    pub async fn begin(
        client: &Client,
        kinds: &Kinds,
        site: &str,
        namespaces: &[String],
        freshness: Freshness,
    ) -> Result<Self, CollectError> {
        let site = get_site(client, site).await?;
        Self::from_site(&client.into(), kinds, site, namespaces, freshness).await
    }

    /// Like [`Walk::begin`], for a Site that was just read.
    pub async fn from_site(
        lists: &Lists,
        kinds: &Kinds,
        live: Value,
        namespaces: &[String],
        freshness: Freshness,
    ) -> Result<Self, CollectError> {
        let client = lists.client();
        let site = live["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let mut ready = VecDeque::from([live]);
        let mut sorted = namespaces.to_vec();
        sorted.sort();
        let mut namespace_refs = vec![];
        for name in &sorted {
            let live = get_namespace(client, name).await?;
            if !live["metadata"]["deletionTimestamp"].is_null() {
                return Err(CollectError::NamespaceTerminating(name.clone()));
            }
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
            namespace_refs.push(NamespaceRef { name: name.clone(), uid });
            ready.push_back(live);
        }
        let listed = lists_in_restore_order(kinds, &site, &sorted);
        let pool = lists.clone();
        let ahead = stream::iter(listed.clone()).map(move |listed| {
            let mut pages = Reader::of(listed, &pool, freshness, PAGE);
            async move {
                let first = pages.next_within(SMALL_PAGE_BYTES).await?;
                Ok::<_, CollectError>((pages, first))
            }
        });
        Ok(Self {
            site,
            root_keys: ready.iter().filter_map(ObjectKey::of).map(|key| key.to_string()).collect(),
            namespaces: namespace_refs,
            listed,
            seen: HashMap::new(),
            versions: ReadVersions::default(),
            ahead: ahead.buffered(PREFETCH).boxed(),
            lists: lists.clone(),
            current: None,
            ready,
            bytes: 0,
            permit: None,
        })
    }

    pub fn namespaces(&self) -> &[NamespaceRef] {
        &self.namespaces
    }

    /// The resourceVersion of the Site, which is read before all other objects.
    pub fn start_version(&self) -> Option<&str> {
        self.ready.front()?["metadata"]["resourceVersion"].as_str()
    }

    /// Returns the next object, or `None` at the end. Skips the derived objects that
    /// `exclusions.rs` defines.
    pub async fn next(&mut self) -> Result<Option<Collected>, CollectError> {
        while let Some((key, version, live)) = self.next_live().await? {
            let object = if is_derived(&live) { None } else { Some(Collected::of(live)?) };
            let digest = object.as_ref().map(|object| object.digest.clone());
            self.seen.insert(key, Seen { version, digest });
            if object.is_some() {
                return Ok(object);
            }
        }
        Ok(None)
    }

    /// Returns the next object, including derived ones, in both its archived and its live form.
    pub async fn next_full(&mut self) -> Result<Option<FullObject>, CollectError> {
        let Some((key, version, live)) = self.next_live().await? else { return Ok(None) };
        let derived = is_derived(&live);
        let whole = FullObject::of(live, derived)?;
        let digest = (!derived).then(|| whole.object.digest.clone());
        self.seen.insert(key, Seen { version, digest });
        Ok(Some(whole))
    }

    /// Returns the key, the version and the live form of the next object.
    async fn next_live(&mut self) -> Result<Option<(String, String, Value)>, CollectError> {
        loop {
            while let Some(live) = self.ready.pop_front() {
                let Some(key) = ObjectKey::of(&live) else {
                    return Err(CollectError::Nameless(live["kind"].to_string()));
                };
                let key = key.to_string();
                // A restarted list repeats objects.
                if !self.seen.contains_key(&key) {
                    let version = version_of(&live);
                    return Ok(Some((key, version, live)));
                }
            }
            if !self.read_page().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the next page of any list. Returns false if all lists are finished.
    async fn read_page(&mut self) -> Result<bool, CollectError> {
        let (mut pages, mut page) = match self.current.take() {
            Some(pages) if pages.is_done() => return Ok(true),
            Some(pages) if self.permit.is_some() => (pages, None),
            Some(mut pages) => {
                let page = pages.next_within(SMALL_PAGE_BYTES).await?;
                (pages, page)
            }
            None => match self.ahead.try_next().await? {
                Some(first) => first,
                None => return Ok(false),
            },
        };
        if self.permit.is_none() && (page.is_none() || self.bytes > SMALL_SITE_BYTES) {
            self.permit = LARGE_SITES.acquire().await.ok();
        }
        if page.is_none() {
            page = pages.next().await?;
        }
        if let Some(page) = page {
            self.bytes += page.bytes;
            record_version(&mut self.versions, &pages.listed, &page.metadata.resource_version);
            for live in pages.listed.objects(&page) {
                self.ready.push_back(live?);
            }
            self.current = Some(pages);
        }
        Ok(true)
    }
}

/// Returns the lists of every kind in every namespace, in restore order.
pub(super) fn lists_in_restore_order(
    kinds: &Kinds,
    site: &str,
    namespaces: &[String],
) -> Vec<ListScope> {
    let inside = kinds.namespaced_data().flat_map(|kind| {
        namespaces.iter().map(move |namespace| ListScope {
            kind: kind.clone(),
            namespace: Some(namespace.clone()),
            labels: None,
        })
    });
    let outside = kinds.cluster_scoped_data().map(|kind| ListScope {
        kind: kind.clone(),
        namespace: None,
        labels: Some(format!("{}={site}", names::LABEL_SITE)),
    });
    let mut all: Vec<ListScope> = inside.chain(outside).collect();
    all.sort_by_cached_key(|listed| {
        let key = list_key(&listed.kind, listed.namespace.as_deref());
        (rank(&key), key.to_string())
    });
    all
}

pub(super) fn list_key(kind: &Kind, namespace: Option<&str>) -> ObjectKey {
    ObjectKey {
        group: kind.resource.group.clone(),
        kind: kind.resource.kind.clone(),
        namespace: namespace.map(str::to_owned),
        name: String::new(),
    }
}

pub(super) async fn get_site(client: &Client, site: &str) -> Result<Value, CollectError> {
    get(client, "Site", site, &format!("/apis/{}/sites/{site}", names::API_VERSION)).await
}

pub(super) async fn get_namespace(client: &Client, name: &str) -> Result<Value, CollectError> {
    get(client, "Namespace", name, &format!("/api/v1/namespaces/{name}")).await
}
