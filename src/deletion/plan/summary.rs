//! One-line summaries of a plan for approvers. They name the tenants, because a count does not
//! reveal a wrong ID. Pure.

use crate::deletion::facts::count;
use crate::deletion::plan::{NAMES_SHOWN, totals};
use crate::kinds::format::{counted, duration, listed, quoted};
use crate::kinds::{DeletionRequestSpec, Plan, PlanEntity, RequestAction, TargetKind};

/// The maximum length of a tenant name in a message, in characters.
const MAX_NAME_CHARS: usize = 40;

/// Lists the first few entities with their tenants: `South Gate Ltd (south)`.
pub(crate) fn names(entities: &[PlanEntity]) -> String {
    let name = |e: &PlanEntity| {
        let tenant = quoted(&e.tenant, MAX_NAME_CHARS);
        match e.kind {
            TargetKind::Site if tenant == e.name => tenant,
            TargetKind::Site => format!("{tenant} ({})", e.name),
            TargetKind::App => format!("{tenant} ({e})"),
        }
    };
    listed(&entities.iter().map(name).collect::<Vec<_>>(), NAMES_SHOWN)
}

/// Describes which tenants an approval affects and how long the request can be cancelled.
pub(crate) fn tenants_and_retention(plan: &Plan) -> String {
    let head = plan.head.as_ref();
    let (names, window) =
        (names(&plan.entities), duration(head.map_or(0, |it| it.retention_seconds)));
    let terms = match head.and_then(|head| head.action).unwrap_or_default() {
        RequestAction::Delete => format!("held for {window} once approved"),
        RequestAction::Release => "released from Reprieve once approved".to_owned(),
        RequestAction::Erase => format!("backups erased {window} after the approval"),
    };
    let mut text = format!("{names}, {terms}");
    text.extend(head.and_then(|it| it.not_before_time).map(|date| format!(", not before {date}")));
    text.extend(
        plan.last_purge_time
            .map(|it| format!(", the last one not before {it} because of the rolling limit")),
    );
    text
}

/// Describes what a request does: `delete 2 Sites with 2 namespaces, 1 App and 9 objects`.
pub(crate) fn effect(spec: &DeletionRequestSpec, entities: &[PlanEntity]) -> String {
    let (totals, sites) = (totals(entities), counted(entities.len(), "Site"));
    match (spec.action(), &spec.namespaces) {
        (RequestAction::Delete, _) => format!("delete {}", size(spec.target.kind, entities)),
        (RequestAction::Release, Some(some)) => {
            format!("release the namespaces {}", some.join(", "))
        }
        (RequestAction::Release, None) => {
            format!("release {sites} with {}", counted(totals.namespaces, "namespace"))
        }
        (RequestAction::Erase, _) => {
            let backups: i64 = entities.iter().map(|entity| entity.backups).sum();
            format!("erase {} of {sites}", counted(backups, "backup"))
        }
    }
}

fn size(kind: TargetKind, entities: &[PlanEntity]) -> String {
    let totals = totals(entities);
    // Zero means that the Site was not counted, because the Site object itself counts as one.
    let unknown = entities.iter().any(|e| e.kind == TargetKind::Site && e.objects == 0);
    let objects = if unknown {
        "an unknown number of objects".to_owned()
    } else {
        counted(totals.objects, "object")
    };
    let inside = match kind {
        TargetKind::Site => {
            format!(
                "{}, {} and ",
                counted(totals.namespaces, "namespace"),
                counted(totals.apps, "App")
            )
        }
        TargetKind::App => String::new(),
    };
    let outside = match external_count(entities) {
        0 => String::new(),
        all => format!(" ({})", counted(all, "external resource")),
    };
    format!("{} with {inside}{objects}{outside}", counted(totals.entities, kind))
}

fn external_count(entities: &[PlanEntity]) -> i64 {
    entities.iter().map(|entity| entity.external_count).sum()
}

/// The listed external resources whose data is retained, or those whose data is not.
fn external(entities: &[PlanEntity], retainable: bool) -> Vec<String> {
    let all = entities.iter().flat_map(|entity| &entity.external);
    all.filter(|listed| listed.retainable == retainable)
        .map(|listed| listed.object.clone())
        .collect()
}

/// The data that a purge has left outside the cluster, as a part of the final message.
pub(crate) fn left_outside(entities: &[PlanEntity]) -> String {
    match external(entities, true).as_slice() {
        [] => String::new(),
        all => format!("; the data of {} still exists outside the cluster", listed(all, 1)),
    }
}

/// Lists the side effects of the hold and the purge that approvers should know about.
pub(crate) fn warnings(entities: &[PlanEntity]) -> Vec<String> {
    let more = |all: usize| match all.saturating_sub(1) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let mut warnings = Vec::from_iter(PlanEntity::describe_damage(entities));
    let lost = external(entities, false);
    if !lost.is_empty() {
        warnings.push(format!(
            "the purge permanently destroys data outside the cluster, and no backup contains it ({}; see external in the plan)",
            listed(&lost, 1)
        ));
    }
    if external_count(entities) > count(lost.len()) {
        let example = external(entities, true).into_iter().next().map(|first| first + "; ");
        warnings.push(format!(
            "the hold marks external resources to be retained, so their data stays outside the cluster until you delete it there ({}see external in the plan)",
            example.unwrap_or_default()
        ));
    }
    let refused: Vec<_> = entities.iter().flat_map(|e| &e.serves).filter(|s| s.refused).collect();
    if let Some(first) = refused.first() {
        warnings.push(format!(
            "without the targets, the API server will refuse {} ({}{}; see serves in the plan)",
            first.requests,
            first.name,
            more(refused.len())
        ));
    }
    let referrers: Vec<&String> = entities.iter().flat_map(|e| &e.referenced_by).collect();
    if let Some(first) = referrers.first() {
        warnings.push(format!(
            "objects outside the targets refer to them and remain after the purge ({first}{}; see referencedBy in the plan)",
            more(referrers.len())
        ));
    }
    warnings.extend(PlanEntity::describe_remains(entities));
    let finalizers: Vec<&String> = entities.iter().flat_map(|e| &e.finalizers).collect();
    if let Some(first) = finalizers.first() {
        warnings.push(format!(
            "the purge waits for third-party finalizers, which can delete data even on a retained volume, \
             and the hold may stop the controller that removes them ({first}{})",
            more(finalizers.len())
        ));
    }
    warnings
}
