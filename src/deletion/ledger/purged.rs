//! Records purges in the ledger of the backup store. With these records, the store alone can
//! distinguish lost entities from deliberately deleted ones.

use kube::ResourceExt;

use crate::cluster::{Context, Error, Result};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::first_requester;
use crate::deletion::facts::{Facts, PriorPurge, count};
use crate::kinds::{EntityPhase, PlanEntity};
use crate::store::ledger::PurgeDetails;
use crate::store::{Identity, Purge, Store, ledger};

/// Whether the purge of an entity has started and must be finished regardless of the ledger. The
/// record is written before the last DELETE, which may have failed.
pub(crate) fn purge_started(entity: &PlanEntity, live: LiveEntity<'_>) -> bool {
    live.has_started(entity) || (entity.phase == EntityPhase::Purging && live.is_empty())
}

/// Checks whether the ledger shows that this request already purged this intact entity. After an
/// etcd restore, an executed request appears pending. It must not purge the restored entity again.
/// Such a restore can also remove a legal hold from the Site, so this reads the store's record of it.
pub(crate) async fn find_prior_purge(
    store: &Store,
    request_uid: &str,
    entity: &PlanEntity,
    site_id: &str,
) -> PriorPurge {
    // Only the owner of the store can record a purge, so no other cluster may begin one.
    if let Err(error) = store.check_writable() {
        return PriorPurge::Unknown(error.to_string());
    }
    let found = match tokio::try_join!(store.purges_of(&entity.id), store.legal_hold(site_id)) {
        Ok((_, Some(hold))) => return PriorPurge::LegalHold(hold),
        Ok((found, None)) => found,
        Err(error) => return PriorPurge::Unknown(error.to_string()),
    };
    let own = |purge: &&Purge| purge.uid == entity.uid && purge.request_uid == request_uid;
    if let Some(purge) = found.good.iter().find(own) {
        return PriorPurge::Yes(format!(
            "the ledger in the backup store shows that this request purged {entity} (UID {}) at \
             {}, but it still exists, so the cluster was rolled back; it is not purged again; to \
             delete it, create a new DeletionRequest",
            entity.uid, purge.time
        ));
    }
    match found.refused.first() {
        Some(error) => PriorPurge::Unknown(error.to_string()),
        None => PriorPurge::No,
    }
}

/// Records the purge of this entity once. Call it before the last DELETE, so that the entity stays
/// if the store is unavailable.
pub(crate) async fn record_purge(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    uid: &str,
) -> Result<()> {
    let request = &facts.request;
    let status = request.status.clone().unwrap_or_default();
    let plan = status.plan.unwrap_or_default();
    let Some(entity) = plan.entities.iter().find(|entity| entity.uid == uid) else {
        let what = "the entity is not in the plan";
        return Err(Error::other(format!("record the purge of {uid}"), what));
    };
    let purge = Purge {
        format: ledger::FORMAT.to_owned(),
        kind: entity.kind,
        id: entity.id.clone(),
        name: entity.name.clone(),
        uid: entity.uid.clone(),
        time: ctx.now(),
        request: request.name_any(),
        request_uid: facts.request_uid(),
        digest: plan.digest.clone().unwrap_or_default(),
        requested_by: first_requester(facts).unwrap_or_default(),
        approved_by: status.approvals.iter().map(|approval| approval.user.clone()).collect(),
        backup: entity.backup.as_ref().map(|backup| backup.name.clone()),
        site: entity.site.as_ref().and_then(|site| {
            let live = facts.sites.get(&site.name).filter(|live| live.uid() == site.uid)?;
            let (name, uid) = (site.name.clone(), site.uid.clone());
            Some(Identity { name, uid, id: live.site.spec.id.clone() })
        }),
        external: entity.external.clone(),
        external_count: Some(entity.external_count).filter(|n| *n > count(entity.external.len())),
        details: PurgeDetails {
            released: !request.spec.deletes(),
            tenant: Some(entity.tenant.clone()),
            reason: Some(request.spec.reason.clone()),
            ticket: request.spec.ticket.clone(),
            policy: plan.head.as_ref().map(|head| head.policy_name.clone()),
            namespaces: entity.namespaces.iter().map(|it| it.name.clone()).collect(),
        },
    };
    let recorded = store.record_purge(&purge).await;
    recorded.map_err(|error| Error::other(format!("record the purge of {}", entity.name), error))
}
