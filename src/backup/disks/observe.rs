//! Reads the entries of a Site ID, and the objects that this cluster has for them.

use std::collections::{HashMap, HashSet};

use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DynamicObject, ListParams};
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::facts::{Facts, Live, State, Tenant, affinity_of};
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::index::visit_all;
use crate::cluster::objects::disks::nodes::ReadyNodes;
use crate::cluster::objects::disks::snapshot_lists::content_kind;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::runtime::own_lists::PAGE;
use crate::cluster::{Context, During, Error, Pages, Result, is_not_found};
use crate::kinds::{Site, SiteState};
use crate::snapshots::api;
use crate::store::disks::{Disk, DiskFile};
use crate::store::layout::segment;
use crate::store::pins::Pins;
use crate::store::{CatalogueEntry, Documents, Store, StoreError};

pub fn failed(error: StoreError) -> Error {
    Error::other("use the disk ledger", error)
}

pub struct Cluster {
    live: Live,
    successor: OnceCell<Successor>,
}

/// What only the entries of another cluster need.
struct Successor {
    /// The Sites, by the path segment of their ID.
    sites: HashMap<String, Site>,
    /// The IDs of the purged Sites, by their path segment.
    purged: HashMap<String, String>,
    pins: Pins,
    nodes: ReadyNodes,
    provisioners: HashSet<String>,
    snapshot_classes: Vec<Value>,
}

impl Cluster {
    pub async fn read(ctx: &Context, store: &Store) -> Result<Self> {
        Ok(Self { live: live(ctx, store).await?, successor: OnceCell::new() })
    }
}

pub async fn live(ctx: &Context, store: &Store) -> Result<Live> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let mut sources = HashSet::new();
    let mut volumes = HashMap::new();
    let mut disks = Disks::of([]);
    let note_volume = |live: &Value| {
        let volume = Volume::of(live);
        volumes.insert(volume.name.clone(), volume);
        sources.extend(text(&live["spec"]["csi"]["volumeHandle"]));
        disks.add(live);
    };
    visit_all(&ctx.client, note_volume).await?;

    let mut snapshots = HashSet::new();
    let note_content = |live: DynamicObject| {
        snapshots.extend(Content::of(&json!(live)).handle);
        sources.extend(text(&live.data["spec"]["source"]["volumeHandle"]));
    };
    let contents = Api::all_with(ctx.client.clone(), &content_kind().resource);
    match Pages::of(PAGE).visit(&contents, note_content).await {
        Err(error) if is_not_found(&error) => {}
        listed => listed.during("list VolumeSnapshotContents")?,
    }

    let cluster = ctx.cluster_id().await?;
    Ok(Live { cluster, store: store.url_digest(), volumes, disks, snapshots, sources })
}

impl Successor {
    async fn read(ctx: &Context, store: &Store) -> Result<Self> {
        let client = &ctx.client;
        let by_segment =
            |it: DeserializeGuard<Site>| it.0.ok().map(|it| (segment(&it.spec.id), it));
        let sites = Pages::of(PAGE).filter_map(&Api::all(client.clone()), by_segment).await;
        let purges = store.purges().await.map_err(failed)?.good;
        let classes = Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await;
        let classes = classes.during("list StorageClasses")?;

        Ok(Self {
            sites: sites.during("list Sites")?.into_iter().collect(),
            purged: purges.into_iter().map(|it| (segment(&it.id), it.id)).collect(),
            pins: Pins::read(ctx, store).await?,
            nodes: ReadyNodes::list(client).await?,
            provisioners: classes.into_iter().map(|it| it.provisioner).collect(),
            snapshot_classes: api::classes(client).await?.unwrap_or_default(),
        })
    }

    /// Only a CSI handle means the same disk in every cluster.
    fn reaches(&self, disk: &Disk) -> bool {
        let has_driver = match disk {
            Disk::Requested { .. } => false,
            Disk::Snapshot(it) => {
                self.snapshot_classes.iter().any(|class| class["driver"] == *it.driver)
            }
            Disk::Copy(manifest) | Disk::Volume { manifest, .. } => {
                Volume::of(manifest).driver.is_some_and(|it| self.provisioners.contains(&it))
            }
        };
        has_driver && affinity_of(disk).is_none_or(|required| self.nodes.satisfy(&required))
    }

    async fn tenant(&self, store: &Store, file: &DiskFile) -> Result<Option<Tenant>> {
        if self.pins.on(&file.catalogue_directory()).is_some() {
            return Ok(None);
        }
        if let Some(site) = self.sites.get(&file.site) {
            let is_active = site.status.iter().any(|it| it.state == Some(SiteState::Active));
            return Ok(is_active.then(|| Tenant {
                name: site.name_any(),
                id: site.spec.id.clone(),
                history: site.history().clone(),
                state: State::Active,
            }));
        }

        let Some(id) = self.purged.get(&file.site) else { return Ok(None) };
        let purged = store.purged_site(id).await.map_err(failed)?;
        let Some(purged) = purged.filter(|it| it.doubt.is_none()) else { return Ok(None) };
        let purge = purged.purge;
        let is_gone = purged.backups == 0 && !purge.details.released;
        Ok(Some(Tenant {
            history: store.lineage(id, None).await.map_err(failed)?.of(purge.time),
            state: if is_gone { State::Gone(purge.time) } else { State::Ended },
            name: purge.name,
            id: purge.id,
        }))
    }
}

/// Reads the facts for files of one Site ID. Fails if anything about it is unreadable.
pub async fn site<'a>(
    ctx: &Context,
    store: &Store,
    cluster: &'a Cluster,
    files: Vec<DiskFile>,
) -> Result<Facts<'a>> {
    let live = &cluster.live;
    let entries = store.disk_entries(files).await.and_then(Documents::complete).map_err(failed)?;
    let mut facts = Facts { live, entries, catalogued: vec![], tenant: None, reachable: vec![] };
    let Some((file, _)) = facts.entries.first() else { return Ok(facts) };

    let foreign = facts.entries.iter().filter(|(_, entry)| live.is_foreign(entry));
    let foreign = Vec::from_iter(foreign.flat_map(|(_, entry)| &entry.disks));
    if !foreign.is_empty() {
        let successor = cluster.successor.get_or_try_init(|| Successor::read(ctx, store)).await?;
        let mut listing = store.listing(&file.catalogue_directory()).await.map_err(failed)?;
        if let Some(error) = listing.refused.pop() {
            return Err(failed(error));
        }

        facts.catalogued =
            listing.entries.iter().flat_map(CatalogueEntry::own_snapshots).cloned().collect();
        facts.tenant = successor.tenant(store, file).await?;
        facts.reachable = foreign.into_iter().filter(|it| successor.reaches(it)).cloned().collect();
    }
    Ok(facts)
}
