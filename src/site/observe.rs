//! Gathers the state for a Site decision: the Site, its namespaces and their contents.

use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::decision::why_paused;
use super::facts::{Facts, HookCheck, Loss, NamespaceFacts, StoreLookup};
use super::failed_restores::FailedRestores;
use super::owners;
use crate::cluster::{Context, During, Result, escape_selector_value};
use crate::fleet::inventory::{Inventories, Size};
use crate::fleet::{Fleet, read_namespace};
use crate::guard::Mode;
use crate::kinds::{Backup, NamespaceRef, Site, names};

/// Gathers the facts from the caches. A namespace that appears lost is read live, so that a stale
/// cache cannot cause a false alarm.
pub async fn observe(
    ctx: &Context,
    fleet: &Fleet,
    inventories: &Inventories,
    failed_restores: &FailedRestores,
    site: Site,
) -> Result<Facts> {
    let mut facts = gather(fleet, inventories, site, ctx);
    // A paused Site needs no further facts.
    if why_paused(&facts.site).is_some() {
        return Ok(facts);
    }
    let recorded = facts.site.status.as_ref().map(|s| s.namespaces.clone()).unwrap_or_default();
    let mut lost = false;
    for namespace in &mut facts.namespaces {
        if is_lost(&recorded, namespace) {
            namespace.live = read_namespace(ctx, &namespace.name).await?;
            let terminating = namespace.live.as_ref().is_some_and(|live| live.terminating);
            lost |= terminating || is_lost(&recorded, namespace);
        }
        if let Some(live) = &namespace.live {
            namespace.deleted_owner = owners::describe_deleted(ctx, &live.owners).await;
        }
    }
    facts.terminating = super::terminating::observe(ctx, fleet, &facts).await?;
    if lost {
        let backup = newest_backup(ctx, &facts.site).await?;
        let (failed, restoring) = failed_restores.last(ctx, &facts.site).await?;
        facts.loss = Some(Loss { backup, store: StoreLookup::Skipped, failed, restoring });
    }
    Ok(facts)
}

fn gather(fleet: &Fleet, inventories: &Inventories, site: Site, ctx: &Context) -> Facts {
    let rows = fleet.rows();
    let namespaces: Vec<NamespaceFacts> = site
        .namespace_names()
        .into_iter()
        .map(|name| NamespaceFacts {
            live: rows.namespaces.get(&name).cloned(),
            account: rows.account(&name),
            deleted_owner: None,
            name,
        })
        .collect();
    let policy = &site.spec.policy_ref.name;
    let count = inventories.poll(&site, Size::watched(&site, &rows), ctx.now());
    Facts {
        holders: rows.holders(&site.spec.id),
        policy_exists: policy == names::DEFAULT_POLICY || rows.policies.get(policy).is_some(),
        max_backup_age: rows
            .policies
            .get(policy)
            .and_then(|it| it.as_ref()?.backup.max_age_seconds),
        retirement_seconds: rows.bin_seconds(policy).filter(|_| ctx.guard_mode == Mode::Warn),
        role_exists: rows.roles.get(names::APP_ACCOUNT).is_some(),
        loss: None,
        history: None,
        store_lookup: StoreLookup::Skipped,
        hooks: HookCheck::NotDue,
        count,
        repaired: vec![],
        terminating: vec![],
        unprotected: rows.unprotected.get(&site.name_any()).cloned(),
        scheduled: rows
            .scheduled
            .as_ref()
            .map(|all| site.metadata.name.as_ref().and_then(|name| all.get(name)).cloned()),
        // A lost namespace has its own advice.
        binned: namespaces
            .iter()
            .filter(|it| it.live.as_ref().is_some_and(|live| !live.terminating))
            .flat_map(|it| rows.bin_volumes(&it.name, &site))
            .filter(|it| it.released.is_some())
            .cloned()
            .collect(),
        namespaces,
        site,
    }
}

/// Returns whether a recorded namespace is missing, replaced or terminating.
fn is_lost(recorded: &[NamespaceRef], namespace: &NamespaceFacts) -> bool {
    let before = recorded.iter().find(|n| n.name == namespace.name);
    before.is_some_and(|before| {
        namespace.live.as_ref().is_none_or(|live| live.uid != before.uid || live.terminating)
    })
}

async fn newest_backup(ctx: &Context, site: &Site) -> Result<Option<String>> {
    let id = &site.spec.id;
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let selector =
        ListParams::default().fields(&format!("status.site.id={}", escape_selector_value(id)));
    let all = api.list(&selector).await.during("list the Site's Backups")?;
    // The lookup in the store decides on the backups of earlier Site objects.
    let is_own = |backup: &Backup| {
        backup.status.as_ref().is_some_and(|status| {
            status.site.as_ref().is_some_and(|of| of.uid == site.metadata.uid)
                && status.completion_time.is_some_and(|time| site.history().owns(time))
        })
    };
    let newest =
        all.into_iter().filter(|it| it.is_verified() && !it.is_safety() && is_own(it)).max_by_key(
            |backup| (backup.status.as_ref().and_then(|s| s.completion_time), backup.name_any()),
        );
    Ok(newest.map(|backup| backup.name_any()))
}
