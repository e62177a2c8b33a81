//! Gate 1 after planning: the live entities still match the plan. Pure.

use super::input::{GateInput, Verdict, pending_entities};
use crate::deletion::facts::request::requester;
use crate::deletion::facts::warn_mode::retires;
use crate::deletion::facts::{Facts, PriorPurge, count};
use crate::deletion::plan::digest::leaf_digest;
use crate::kinds::format::counted;
use crate::kinds::{PlanEntity, Reason, RequestAction, names};

pub(super) fn scope_valid(input: &GateInput<'_>) -> Verdict {
    match &input.facts.prior_purge {
        PriorPurge::Yes(why) => return Verdict::closed(Reason::PurgedBefore, why.clone()),
        PriorPurge::LegalHold(why) => return Verdict::closed(Reason::LegalHold, why.clone()),
        PriorPurge::No | PriorPurge::Unknown(_) => {}
    }
    let request = &input.facts.request;
    for (entity, live) in pending_entities(input) {
        if request.spec.action() == RequestAction::Erase {
            match check_erasable(input.facts, entity) {
                Ok(()) => continue,
                Err((reason, why)) => return Verdict::closed(reason, why),
            }
        }
        let Some(live) = live else {
            let message = format!("the planned {entity} (UID {}) no longer exists", entity.uid);
            return Verdict::closed(Reason::PlanChanged, message);
        };
        let planned = live.planned_for(&request.spec);
        if leaf_digest(&planned) != leaf_digest(entity) {
            let what = difference(entity, &planned);
            let message = format!("{entity} differs from the plan: {what}");
            return Verdict::closed(Reason::PlanChanged, message);
        }
        let is_retirement =
            !request.spec.deletes() && requester(input.facts) == Some(names::OPERATOR_USER);
        if is_retirement && !retires(input.facts, live) {
            return Verdict::closed(Reason::PlanChanged, format!("{entity} no longer retires"));
        }
        if let Some((reason, why)) = live.blocker(request) {
            return Verdict::closed(reason, format!("{entity} {why}"));
        }
    }
    let message = format!("{}, as planned", counted(input.plan.entities.len(), "entity"));
    Verdict::open(Reason::ScopeValid, message)
}

/// Checks that the planned purge is still the last thing that happened to the entity's ID.
pub(crate) fn check_erasable(facts: &Facts, entity: &PlanEntity) -> Result<(), (Reason, String)> {
    match facts.erasable(&entity.id)?.purge.uid == entity.uid {
        true => Ok(()),
        false => Err((Reason::PlanChanged, format!("{entity} was restored and purged again"))),
    }
}

/// Describes the first field covered by the digest that differs.
fn difference(planned: &PlanEntity, live: &PlanEntity) -> String {
    let text = |what: &str, field: fn(&PlanEntity) -> &str| {
        format!("its {what} is {:?}, but the plan has {:?}", field(live), field(planned))
    };
    let number = |what: &str, count: fn(&PlanEntity) -> i64| {
        let (live, planned) = (count(live), count(planned));
        format!("the number or UIDs of its {what}s changed (live: {live}, planned: {planned})")
    };
    if planned.id != live.id {
        text("ID", |e| &e.id)
    } else if planned.tenant != live.tenant {
        text("tenant", |e| &e.tenant)
    } else if planned.namespaces != live.namespaces {
        let names = |e: &PlanEntity| {
            e.namespaces.iter().map(|n| n.name.as_str()).collect::<Vec<_>>().join(", ")
        };
        let (live, planned) = (names(live), names(planned));
        format!("the names or UIDs of its namespaces changed (live: {live}; planned: {planned})")
    } else if planned.site != live.site {
        "it belongs to a different Site".to_owned()
    } else if planned.applied != live.applied {
        number("object", |e| e.applied.as_ref().map_or(0, |a| a.count))
    } else {
        number("App", |e| count(e.apps.len()))
    }
}
