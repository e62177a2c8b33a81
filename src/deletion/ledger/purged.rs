//! What is written into the store's ledger when an entity was purged, so that the store alone tells
//! what was lost from what people wanted to go.

use kube::ResourceExt;

use crate::api::{EntityPhase, PlanEntity};
use crate::cluster::{Context, Error, Result};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::first_requester;
use crate::deletion::facts::{Executed, Facts, count};
use crate::store::{Identity, Purge, Store, ledger};

/// Whether the purge of an entity has begun, so that it is finished whatever the ledger has: the note comes
/// before the last DELETE, which may have failed.
pub(crate) fn is_begun(entity: &PlanEntity, live: LiveEntity<'_>) -> bool {
    live.has_started(entity) || (entity.phase == EntityPhase::Purging && live.is_empty())
}

/// Whether the ledger has it that this request has purged this entity, of which nothing is gone.
/// After a restore of etcd an executed request looks as if it were pending, and must not purge a
/// second time what somebody has just brought back.
pub(crate) async fn executed(store: &Store, request_uid: &str, entity: &PlanEntity) -> Executed {
    // Only the owner of the store can record a purge, so no other cluster may begin one.
    if let Err(error) = store.check_writable() {
        return Executed::Unknown(error.to_string());
    }
    let found = match store.purges_of(&entity.id).await {
        Ok(found) => found,
        Err(error) => return Executed::Unknown(error.to_string()),
    };
    let own = |purge: &&Purge| purge.uid == entity.uid && purge.request_uid == request_uid;
    if let Some(purge) = found.good.iter().find(own) {
        return Executed::Yes(format!(
            "the ledger in the store has it that this request purged {entity} (UID {}) at {}, and it lives: the cluster was set back to an earlier state, and nothing is purged a second time. If it is to go, ask anew",
            entity.uid, purge.time
        ));
    }
    match found.refused.first() {
        Some(error) => Executed::Unknown(error.to_string()),
        None => Executed::No,
    }
}

/// Notes the purge of this entity, once. Before the last of it goes: a store that does not answer
/// keeps the entity where it is.
pub(crate) async fn note(ctx: &Context, store: &Store, facts: &Facts, uid: &str) -> Result<()> {
    let request = &facts.request;
    let status = request.status.clone().unwrap_or_default();
    let plan = status.plan.unwrap_or_default();
    let Some(entity) = plan.entities.iter().find(|entity| entity.uid == uid) else {
        let what = "it is in no plan";
        return Err(Error::answer(format!("note the purge of {uid}"), what));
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
    };
    let noted = store.note_purge(&purge).await;
    noted.map_err(|error| Error::answer(format!("note the purge of {}", entity.name), error))
}
