//! The plan of a DeletionRequest, as somebody reads it who is to answer for it.

use super::reader::Reader;
use crate::api::words::{counted, listed, quoted};
use crate::api::{DeletionRequest, DrillOutcome, PlanEntity, PlanTotals, TargetKind};

/// How much of a tenant's name stands in the table.
const TENANT: usize = 40;
/// How many names stand in a warning.
const NAMED: usize = 3;
/// How many external resources are named, of those that are retained and of those that are not.
const MAX_EXTERNAL: usize = 20;

/// What would be deleted, or why nothing can be.
pub fn plan(request: &DeletionRequest, reader: &Reader, wide: bool) -> String {
    let plan = request.status.as_ref().and_then(|status| status.plan.clone()).unwrap_or_default();
    let mut text = String::new();
    if !plan.refusals.is_empty() {
        let row = |refusal: &crate::api::Refusal| vec![refusal.id.clone(), refusal.message.clone()];
        text += &reader.table(&["ID", "REFUSED BECAUSE"], plan.refusals.iter().map(row).collect());
        let all: i64 = plan.refusal_counts.iter().map(|of| of.count).sum();
        let more = all - plan.refusals.len() as i64;
        if more > 0 {
            text += &format!("and {more} more\n");
        }
    }
    if !plan.entities.is_empty() {
        let (entity, of) = match request.spec.target.kind {
            TargetKind::Site => ("SITE", "APPS"),
            TargetKind::App => ("APP", "SITE"),
        };
        let mut head = vec!["ID", "TENANT", entity, of, "OBJECTS", "DISKS", "LAST BACKUP"];
        let mut rows: Vec<_> = plan.entities.iter().map(|entity| row(entity, reader)).collect();
        if wide {
            head.extend(["RESTORE TRIED", "NAMESPACES"]);
            for (row, entity) in rows.iter_mut().zip(&plan.entities) {
                row.extend(more(entity, reader));
            }
        }
        text += &reader.table(&head, rows);
        text += &format!("{}\n", sum(&plan.totals.unwrap_or_default(), request.spec.target.kind));
        for warning in warnings(&plan.entities).into_iter().chain(external(&plan.entities)) {
            text += &format!("! {warning}\n");
        }
    }
    text
}

fn row(entity: &PlanEntity, reader: &Reader) -> Vec<String> {
    let disks = match (entity.claims, entity.unprotected) {
        (0, _) => "none".to_owned(),
        (all, 0) => format!("{all} kept"),
        (all, lost) => format!("{lost} of {all} lost"),
    };
    let backup = entity.last_backup.as_ref();
    let backup = backup.map_or_else(|| "none".to_owned(), |last| reader.ago(last.verified_time));
    let of = entity.site.as_ref().map_or_else(|| entity.apps.len().to_string(), |s| s.name.clone());
    vec![
        entity.id.clone(),
        quoted(&entity.tenant, TENANT),
        entity.name.clone(),
        of,
        entity.objects.to_string(),
        disks,
        backup,
    ]
}

/// What else is of interest, where there is room.
fn more(entity: &PlanEntity, reader: &Reader) -> [String; 2] {
    let tried = entity.last_drill.as_ref().map(|drill| match drill.outcome {
        DrillOutcome::Succeeded => reader.ago(drill.time),
        _ => format!("failed {}", reader.ago(drill.time)),
    });
    let namespaces: Vec<&str> = entity.namespaces.iter().map(|n| n.name.as_str()).collect();
    [tried.unwrap_or_else(|| "never".to_owned()), namespaces.join(",")]
}

/// `2 Sites with 3 Apps and 71 objects, in 2 namespaces`.
fn sum(totals: &PlanTotals, kind: TargetKind) -> String {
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

/// What whoever approves should know besides.
fn warnings(entities: &[PlanEntity]) -> Vec<String> {
    let mut all = vec![];
    let mut warn = |what: &str, names: Vec<String>| {
        if !names.is_empty() {
            all.push(format!("{what}: {}", listed(&names, NAMED)));
        }
    };
    let of = |part: fn(&PlanEntity) -> &[String]| {
        entities.iter().flat_map(|entity| part(entity).iter().cloned()).collect::<Vec<_>>()
    };
    let lost = entities.iter().filter(|entity| entity.unprotected > 0);
    warn("Disks that nothing protects are lost for good", lost.map(|e| e.id.clone()).collect());
    let served = entities.iter().flat_map(|entity| &entity.serves).filter(|server| server.refused);
    warn(
        "The whole cluster needs a server that goes, and is refused without it",
        served.map(|server| format!("{} ({})", server.requests, server.name)).collect(),
    );
    warn("Runs on while it is held", of(|entity| &entity.runs_on));
    warn("Loses its scratch volumes as soon as it is held", of(|entity| &entity.scratch));
    warn("Stays until somebody takes off its finalizers", of(|entity| &entity.finalizers));
    all
}

/// Describes the custom resources that own data outside the cluster.
fn external(entities: &[PlanEntity]) -> Vec<String> {
    let resources = || entities.iter().flat_map(|entity| &entity.external);
    let mut lines = vec![];
    for (retainable, what) in [
        (false, "External data may be deleted for good, which needs an override"),
        (true, "External data stays, because the hold marks its resource to be retained"),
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
    fn a_plan_names_tenants_disks_and_what_to_beware_of() {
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
        let reader = Reader::of_test("2026-12-21T12:00:00Z", None);
        let expected = "\
ID      TENANT            SITE      APPS  OBJECTS  DISKS        LAST BACKUP
site-1  Acme Corp         s-site-1  1     17       2 kept       3 hours ago
site-2  \"Globex\\u{202e}\"  s-site-2  1     17       1 of 3 lost  none
2 Sites with 2 Apps and 34 objects, in 2 namespaces
! Disks that nothing protects are lost for good: site-2
! Runs on while it is held: DaemonSet/n/agent
";
        let request = request("Site", plan);
        assert_eq!(super::plan(&request, &reader, false), expected);
        let wide = super::plan(&request, &reader, true);
        assert!(wide.contains("3 hours ago  never          one,two\n"), "{wide}");
    }

    #[test]
    fn external_resources_are_listed_by_what_happens_to_their_data() {
        let site = json!({
            "kind": "Site", "id": "site-1", "name": "acme", "uid": "u", "tenant": "Acme", "externalCount": 5,
            "external": [
                {"object": "Bucket/acme/media", "retainable": true},
                {"object": "Topic/acme/orders", "retainable": false},
            ],
        });
        let request = request("Site", json!({"entities": [site]}));
        let text = plan(&request, &Reader::of_test("2026-12-21T12:00:00Z", None), false);
        for words in [
            "override: Topic/acme/orders\n",
            "retained: Bucket/acme/media\n",
            "3 external resources",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }

    #[test]
    fn a_refusal_says_what_the_id_is() {
        let refusal = json!({"id": "site-1", "reason": "EntityTypeMismatch", "message": "\"site-1\" is no App, it is the id of Site acme"});
        let counts = json!([{"reason": "EntityTypeMismatch", "count": 40}]);
        let request = request("App", json!({"refusals": [refusal], "refusalCounts": counts}));
        let text = plan(&request, &Reader::of_test("2026-12-21T12:00:00Z", None), false);
        assert!(
            text.contains("site-1  \"site-1\" is no App, it is the id of Site acme\n"),
            "{text}"
        );
        assert!(text.ends_with("and 39 more\n"), "{text}");
    }
}
