//! Renders the plan of a DeletionRequest for the requester and the approvers.

use super::reader::Reader;
use crate::kinds::format::{counted, listed, quoted};
use crate::kinds::{
    DeletionRequest, DrillOutcome, PlanEntity, PlanTotals, RequestAction, TargetKind,
};

/// The maximum width of a tenant name in the table.
const MAX_TENANT_WIDTH: usize = 40;
/// The maximum number of names in a warning.
const MAX_LISTED: usize = 3;
/// The maximum number of external resources to list, separately for retained and unretained ones.
const MAX_EXTERNAL: usize = 20;

/// Renders the entities to delete, or the refused IDs.
pub fn plan(request: &DeletionRequest, reader: &Reader, wide: bool) -> String {
    let plan = request.status.as_ref().and_then(|status| status.plan.clone()).unwrap_or_default();
    let mut text = String::new();
    if !plan.refusals.is_empty() {
        let row =
            |refusal: &crate::kinds::Refusal| vec![refusal.id.clone(), refusal.message.clone()];
        text += &reader.table(&["ID", "REFUSED BECAUSE"], plan.refusals.iter().map(row).collect());
        let all: i64 = plan.refusal_counts.iter().map(|entry| entry.count).sum();
        let more = all - plan.refusals.len() as i64;
        if more > 0 {
            text += &format!("and {more} more\n");
        }
    }
    let action =
        plan.head.as_ref().and_then(|head| head.action).filter(|it| *it != RequestAction::Delete);
    if let Some(action) = action {
        let is_release = action == RequestAction::Release;
        let row = |it: &PlanEntity| {
            let namespaces: Vec<&str> = it.namespaces.iter().map(|n| n.name.as_str()).collect();
            let what = if is_release { namespaces.join(",") } else { it.backups.to_string() };
            vec![it.id.clone(), quoted(&it.tenant, MAX_TENANT_WIDTH), it.name.clone(), what]
        };
        let head = [
            "ID",
            "TENANT",
            "SITE",
            if is_release { "NAMESPACES TO RELEASE" } else { "BACKUPS TO ERASE" },
        ];
        text += &reader.table(&head, plan.entities.iter().map(row).collect());
        if is_release {
            text += "Existing backups stay until they expire or are erased. One without keepUntilTime never expires.\n";
        }
    } else if !plan.entities.is_empty() {
        let (entity, of) = match request.spec.target.kind {
            TargetKind::Site => ("SITE", "APPS"),
            TargetKind::App => ("APP", "SITE"),
        };
        let mut head = vec!["ID", "TENANT", entity, of, "OBJECTS", "DISKS", "LAST BACKUP"];
        let mut rows: Vec<_> = plan.entities.iter().map(|entity| row(entity, reader)).collect();
        if wide {
            head.extend(["RESTORE TRIED", "NAMESPACES"]);
            for (row, entity) in rows.iter_mut().zip(&plan.entities) {
                row.extend(wide_columns(entity, reader));
            }
        }
        text += &reader.table(&head, rows);
        text +=
            &format!("{}\n", summarize(&plan.totals.unwrap_or_default(), request.spec.target.kind));
        if let Some(data) = PlanEntity::describe_data(&plan.entities) {
            text += &format!("Volume data: {data}\n");
        }
        if !plan.synced_workloads.is_empty() {
            text += &format!(
                "! A sync will start these workloads again during the hold, and those without a PVC keep \
                 running. Suspend the sync first: {}\n",
                listed(&plan.synced_workloads, MAX_LISTED)
            );
        }
        for warning in warnings(&plan.entities).into_iter().chain(external(&plan.entities)) {
            text += &format!("! {warning}\n");
        }
    }
    text
}

fn row(entity: &PlanEntity, reader: &Reader) -> Vec<String> {
    let disks = match (entity.claims, entity.unprotected) {
        (0, _) => "none".to_owned(),
        (all, 0) => format!("{all} retained"),
        (all, lost) => format!("{lost} of {all} unprotected"),
    };
    let backup = entity.last_backup.as_ref();
    let backup = backup.map_or_else(|| "none".to_owned(), |last| reader.ago(last.verified_time));
    let of = entity.site.as_ref().map_or_else(|| entity.apps.len().to_string(), |s| s.name.clone());
    vec![
        entity.id.clone(),
        quoted(&entity.tenant, MAX_TENANT_WIDTH),
        entity.name.clone(),
        of,
        entity.objects.to_string(),
        disks,
        backup,
    ]
}

/// Returns the additional columns of `-o wide`.
fn wide_columns(entity: &PlanEntity, reader: &Reader) -> [String; 2] {
    let drilled = entity.last_drill.as_ref().map(|drill| match drill.outcome {
        DrillOutcome::Succeeded => reader.ago(drill.time),
        _ => format!("failed {}", reader.ago(drill.time)),
    });
    let namespaces: Vec<&str> = entity.namespaces.iter().map(|n| n.name.as_str()).collect();
    [drilled.unwrap_or_else(|| "never".to_owned()), namespaces.join(",")]
}

/// Summarizes the totals: `2 Sites with 3 Apps and 71 objects, in 2 namespaces`.
fn summarize(totals: &PlanTotals, kind: TargetKind) -> String {
    let entities = counted(totals.entities, kind);
    let objects = counted(totals.objects, "object");
    match kind {
        TargetKind::App => format!("{entities} with {objects}"),
        TargetKind::Site => format!(
            "{entities} with {} and {objects}, in {}",
            counted(totals.apps, "App"),
            counted(totals.namespaces, "namespace"),
        ),
    }
}

/// Returns the risks that an approver should know about.
fn warnings(entities: &[PlanEntity]) -> Vec<String> {
    let mut all = vec![];
    let mut warn = |what: &str, names: Vec<String>| {
        if !names.is_empty() {
            all.push(format!("{what}: {}", listed(&names, MAX_LISTED)));
        }
    };
    let damage = PlanEntity::describe_damage(entities);
    warn(
        "Earlier damage",
        damage.iter().map(|it| crate::cli::text::printable(it).to_string()).collect(),
    );
    let collect = |part: fn(&PlanEntity) -> &[String]| {
        entities.iter().flat_map(|entity| part(entity).iter().cloned()).collect::<Vec<_>>()
    };
    let lost = entities.iter().filter(|entity| entity.unprotected > 0);
    warn("Unprotected volumes will be permanently deleted", lost.map(|e| e.id.clone()).collect());
    let served = entities.iter().flat_map(|entity| &entity.serves).filter(|server| server.refused);
    warn(
        "These API requests will fail cluster-wide, because a server or parameter that they need will be \
         deleted",
        served.map(|server| format!("{} ({})", server.requests, server.name)).collect(),
    );
    warn(
        "These objects refer to the targets and remain after the purge",
        collect(|entity| &entity.referenced_by),
    );
    warn("Data remains", Vec::from_iter(PlanEntity::describe_remains(entities)));
    warn("These workloads keep running during the hold", collect(|entity| &entity.runs_on));
    warn(
        "These workloads lose their scratch volumes when the hold starts",
        collect(|entity| &entity.scratch),
    );
    warn(
        "The purge runs and waits for these finalizers, which can delete data even on a retained volume",
        collect(|entity| &entity.finalizers),
    );
    all
}

/// Describes the custom resources that own data outside the cluster.
fn external(entities: &[PlanEntity]) -> Vec<String> {
    let resources = || entities.iter().flat_map(|entity| &entity.external);
    let mut lines = vec![];
    for (retainable, what) in [
        (false, "External data may be permanently deleted, which requires --override"),
        (true, "External data is kept, because the hold marks these resources to be retained"),
    ] {
        let matching = resources().filter(|resource| resource.retainable == retainable);
        let names: Vec<String> = matching.map(|r| r.object.escape_debug().to_string()).collect();
        if !names.is_empty() {
            lines.push(format!("{what}: {}", listed(&names, MAX_EXTERNAL)));
        }
    }
    let total: i64 = entities.iter().map(|entity| entity.external_count).sum();
    let unlisted = total - resources().count() as i64;
    if unlisted > 0 {
        lines.push(format!(
            "The plan is too large to list {}",
            counted(unlisted, "external resource")
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn request(kind: &str, plan: Value) -> DeletionRequest {
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "one"},
            "spec": {"target": {"kind": kind, "ids": ["site-1"]}, "reason": "contract ended"},
            "status": {"plan": plan},
        }))
        .expect("a request")
    }

    #[test]
    fn shows_tenants_volumes_and_warnings() {
        let site = |id: &str, tenant: &str, more: Value| {
            let mut site = json!({
                "kind": "Site", "id": id, "name": format!("s-{id}"), "uid": "u", "tenant": tenant,
                "namespaces": [{"name": "one", "uid": "m"}, {"name": "two", "uid": "n"}],
                "apps": [{"id": "a", "namespace": "n", "name": "shop", "uid": "v"}], "objects": 17,
            });
            let fields = more.as_object().expect("fields").clone();
            site.as_object_mut().expect("a site").extend(fields);
            site
        };
        let backup = json!({"name": "b", "verifiedTime": "2026-12-21T09:00:00Z", "objects": 17});
        let plan = json!({
            "entities": [
                site("site-1", "Acme Corp", json!({"claims": 2, "lastBackup": backup})),
                site("site-2", "Globex\u{202e}", json!({"claims": 3, "unprotected": 1, "runsOn": ["DaemonSet/n/agent"]})),
            ],
            "totals": {"entities": 2, "namespaces": 2, "apps": 2, "objects": 34, "bytes": 1},
        });
        let reader = Reader::for_test("2026-12-21T12:00:00Z", None);
        let request = request("Site", plan);
        let text = super::plan(&request, &reader, false);
        let expected: [&[&str]; 7] = [
            &["ID", "TENANT", "SITE", "APPS", "OBJECTS", "DISKS", "LAST BACKUP"],
            &["site-1", "Acme Corp", "s-site-1", " 17 ", "2 retained", "3 hours"],
            &["site-2", r#""Globex\u{202e}""#, "s-site-2", "1 of 3 unprotected", "none"],
            &["2 Sites", "2 Apps", "34 objects", "2 namespaces"],
            &["5 PVCs", "not in the backup store"],
            &["! ", "volumes", ": site-2"],
            &["! ", ": DaemonSet/n/agent"],
        ];
        assert_eq!(text.lines().count(), expected.len(), "{text}");
        for (line, facts) in text.lines().zip(expected) {
            assert!(facts.iter().all(|fact| line.contains(fact)), "{facts:?}: {line}");
        }
        let wide = super::plan(&request, &reader, true);
        assert!(wide.contains("never") && wide.contains("one,two\n"), "{wide}");
    }

    #[test]
    fn separates_retained_from_unretained_external_resources() {
        let site = json!({
            "kind": "Site", "id": "site-1", "name": "acme", "uid": "u", "tenant": "Acme", "externalCount": 5,
            "external": [
                {"object": "Bucket/acme/media", "retainable": true},
                {"object": "Topic/acme/orders", "retainable": false},
            ],
        });
        let request = request("Site", json!({"entities": [site]}));
        let text = plan(&request, &Reader::for_test("2026-12-21T12:00:00Z", None), false);
        let line = |object: &str| text.lines().find(|line| line.contains(object)).unwrap();
        assert!(line("Topic/acme/orders").contains("--override"), "{text}");
        assert!(line("Bucket/acme/media").contains("retained"), "{text}");
        assert!(!line("Bucket/acme/media").contains("--override"), "{text}");
        assert!(text.contains("3 external"), "{text}");
    }

    #[test]
    fn shows_refusals_and_counts_the_unlisted_ones() {
        let refusal = json!({"id": "site-1", "reason": "EntityTypeMismatch", "message": "\"site-1\" is the ID of Site acme"});
        let counts = json!([{"reason": "EntityTypeMismatch", "count": 40}]);
        let request = request("App", json!({"refusals": [refusal], "refusalCounts": counts}));
        let text = plan(&request, &Reader::for_test("2026-12-21T12:00:00Z", None), false);
        assert!(text.contains("site-1  \"site-1\" is the ID of Site acme\n"), "{text}");
        assert!(text.lines().last().unwrap().contains("39"), "{text}");
    }
}
