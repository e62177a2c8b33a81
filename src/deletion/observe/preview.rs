//! Reads the facts for a request that is not in the cluster yet, with only the permissions of `reprieve-viewer`.
//!
//! That role cannot read a tenant's objects or the backup store, so the status of Sites and Backups stands in for them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::api::{Api, ObjectMeta};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::workloads::{Sites, owners};
use super::{read_policies, scope, sites};
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::cluster::{During, ObjectVersion, Pages, Result, api_server_time, by_name, lookup};
use crate::deletion::facts::{AppFacts, Facts, SiteFacts};
use crate::deletion::ledger::rate_limit;
use crate::hold::read::parse_workload;
use crate::hold::workload::{Claim, Disk, HeldKind};
use crate::kinds::{Backup, DeletionRequest, NamespaceRef, RequestAction, Site, TargetKind, names};
use crate::store::Purge;
use crate::store::erasure::PurgedSite;

const PAGE: u32 = 500;

pub(crate) async fn preview(client: &Client, request: DeletionRequest) -> Result<Facts> {
    let mut facts = Facts::of(request, api_server_time(client).await?);
    let ids = facts.request.spec.target.ids.clone();
    facts.holders = lookup(client, &ids).await?;
    facts.names_for_ids = scope::names_for_ids(client, &ids, &facts.holders).await?;
    facts.others = scope::other_requests(client, &facts.request).await?;

    let holders = || facts.holders.values().flatten();
    let of_sites = holders().filter(|it| it.kind == TargetKind::Site).map(|it| it.name.clone());
    let of_apps: BTreeSet<_> = holders().filter_map(|it| it.namespace.clone()).collect();
    facts.sites = read_sites(client, &of_sites.collect(), &of_apps).await?;
    for (name, site) in &facts.sites {
        for app in &site.apps {
            let key = (app.namespace().unwrap_or_default(), app.name_any());
            facts.apps.insert(key, AppFacts::of(app.clone(), name.clone()));
        }
    }

    let erases = facts.request.spec.action() == RequestAction::Erase;
    if erases {
        facts.purged = read_purged(client, &ids, &facts).await?;
    }
    let fallback = erases.then(|| names::DEFAULT_POLICY.to_owned());
    facts.policies = read_policies(client, facts.sites.values(), fallback).await?;
    let kind = facts.request.spec.target.kind;
    facts.rolling = rate_limit::observe(client, kind, facts.api_time).await?;
    Ok(facts)
}

/// Reads the Sites with these names, and those that own these namespaces.
async fn read_sites(
    client: &Client,
    names: &BTreeSet<String>,
    namespaces: &BTreeSet<String>,
) -> Result<Sites> {
    let api = Api::<Site>::all(client.clone());
    let mut all = by_name(&api, names, "Sites").await?;
    if !namespaces.is_empty() {
        let owns = |site: &Site| site.namespace_names().iter().any(|it| namespaces.contains(it));
        let found = Pages::of(PAGE).filter_map(&api, |it: Site| owns(&it).then_some(it)).await;
        all.extend(found.during("list the Sites")?);
    }

    let mut all: Sites = all.into_iter().map(|it| (it.name_any(), site_facts(it))).collect();
    sites::read_apps(client, &mut all).await?;
    read_claims(client, &mut all).await?;
    Ok(all)
}

fn site_facts(site: Site) -> SiteFacts {
    let namespace = |it: &NamespaceRef| Namespace {
        metadata: ObjectMeta {
            name: Some(it.name.clone()),
            uid: Some(it.uid.clone()),
            labels: Some([(names::LABEL_SITE.to_owned(), site.name_any())].into()),
            ..ObjectMeta::default()
        },
        ..Namespace::default()
    };
    let namespaces = site.status.iter().flat_map(|it| &it.namespaces).map(namespace).collect();
    // This keeps an override from counting as needless.
    let external_read_error = Some("a preview does not read the tenant's objects".to_owned());
    SiteFacts { external_read_error, ..SiteFacts::of(site, namespaces) }
}

/// Finds the bound PVCs through their volumes.
async fn read_claims(client: &Client, sites: &mut Sites) -> Result<()> {
    let owners = owners(sites);
    let claim = |volume: PersistentVolume| {
        let reference = volume.spec.as_ref()?.claim_ref.clone()?;
        let (namespace, name) = (reference.namespace?, reference.name?);
        let site = owners.get(&namespace)?.first()?.clone();
        let is_bound = volume.status.as_ref()?.phase.as_deref() == Some("Bound");
        let held = parse_workload(HeldKind::Volume, "PersistentVolume", &json!(volume));
        let claim = Claim {
            name: format!("{namespace}/{name}"),
            precondition: ObjectVersion {
                name,
                uid: reference.uid?,
                resource_version: String::new(),
            },
            owners: vec![],
            disk: Disk::Volume(Box::new(held)),
            snapshot: ClaimSnapshot::None,
            is_block: false,
        };
        is_bound.then_some((site, claim))
    };

    let claims = Pages::of(PAGE).filter_map(&Api::all(client.clone()), claim).await;
    for (site, claim) in claims.during("list the PersistentVolumes")? {
        sites.entry(site).and_modify(|it| it.claims.push(claim));
    }
    Ok(())
}

/// Takes each ID that has Backups for a purged Site. The plan refuses those whose Site exists.
async fn read_purged(
    client: &Client,
    ids: &[String],
    facts: &Facts,
) -> Result<BTreeMap<String, PurgedSite>> {
    let site = |backup: Backup| {
        let site = backup.status?.site?;
        Some((site.id.filter(|id| ids.contains(id))?, site.name, site.uid?))
    };
    let backups = Pages::of(PAGE).filter_map(&Api::all(client.clone()), site).await;

    let mut all = BTreeMap::new();
    for (id, name, uid) in backups.during("list the Backups")? {
        let site = all.entry(id.clone()).or_insert_with(|| PurgedSite {
            tenant: name.clone(),
            purge: Purge {
                format: String::new(),
                kind: TargetKind::Site,
                id,
                name,
                uid,
                time: facts.api_time,
                request: String::new(),
                request_uid: String::new(),
                digest: String::new(),
                requested_by: String::new(),
                approved_by: vec![],
                backup: None,
                site: None,
                external: vec![],
                external_count: None,
                details: Default::default(),
            },
            doubt: None,
            legal_hold: None,
            backups: 0,
            earlier: Default::default(),
            files: 0,
            order: None,
            erasure: None,
        });
        site.backups += 1;
    }
    Ok(all)
}
