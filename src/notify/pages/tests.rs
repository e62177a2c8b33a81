//! Tests the state and the HTML of tenant pages.

use std::sync::Arc;

use serde_json::{Value, json};

use super::html::html;
use super::state::{Page, PageState, pages};
use super::*;
use crate::kinds::{DeletionPolicySpec, Provider};
use crate::notify::facts::{Facts, SiteRow};
use crate::notify::fixtures::parsed;

fn at(minute: i64) -> Time {
    chrono::DateTime::from_timestamp(1_766_000_000 + minute * 60, 0).unwrap().into()
}

fn site(restore: Value) -> SiteRow {
    let site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": { "name": "acme", "uid": "s" },
        "spec": { "id": "site-1", "tenant": { "name": "Acme" } }, "status": { "restore": restore },
    });
    SiteRow::new(&serde_json::from_value(site).unwrap())
}

fn facts(site: Option<SiteRow>, phase: Option<&str>, state: &str) -> Facts {
    let request = phase.map(|phase| {
        parsed(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": { "name": "r", "uid": "r" },
            "spec": { "target": { "kind": "Site", "ids": ["site-1"] }, "reason": "x" },
            "status": {
                "state": state, "retention": { "startTime": at(0), "endTime": at(60) },
                "plan": { "entities": [{
                    "kind": "Site", "id": "site-1", "name": "acme", "uid": "s", "tenant": "Acme", "phase": phase,
                    "backup": { "name": "b", "location": "l", "digest": "d", "objects": 1, "keepUntilTime": at(99) },
                }] },
            },
        }))
    });
    Facts {
        requests: request.into_iter().collect(),
        sites: Arc::new(site.into_iter().map(|row| ("acme".to_owned(), row)).collect()),
        ..Facts::default()
    }
}

fn page_state(
    facts: &Facts,
    existing: &HashMap<String, Page>,
) -> Option<(PageState, Option<Time>)> {
    pages(facts, existing, at(70)).get("site-1").map(|page| (page.state, page.until))
}

#[test]
fn the_page_shows_the_state_of_the_site() {
    let no_pages = HashMap::new();
    let live = || Some(site(Value::Null));
    let restore = |stage: &str| {
        Some(site(json!({
            "restoreRef": { "name": "b" }, "stage": stage, "objectsDone": 0, "objectsTotal": 1,
        })))
    };
    for (facts, expected) in [
        (facts(live(), None, ""), Some((PageState::InService, None))),
        (facts(live(), Some("Held"), "Held"), Some((PageState::Scheduled, Some(at(60))))),
        (facts(live(), Some("Purging"), "Purging"), Some((PageState::Deleting, None))),
        (facts(None, Some("Purged"), "Completed"), Some((PageState::Deleted, Some(at(99))))),
        (facts(live(), Some("Released"), "Cancelled"), Some((PageState::InService, None))),
        // The site was restored after the purge.
        (facts(live(), Some("Purged"), "Completed"), Some((PageState::InService, None))),
        (
            facts(restore("Creating"), Some("Purged"), "Completed"),
            Some((PageState::Restoring, None)),
        ),
        (facts(restore("Stopped"), None, ""), Some((PageState::Interrupted, None))),
        (facts(None, None, ""), None),
    ] {
        assert_eq!(page_state(&facts, &no_pages), expected, "{facts:?}");
    }
}

#[test]
fn a_site_that_disappears_without_a_purge_is_missing() {
    let live = pages(&facts(Some(site(Value::Null)), None, ""), &HashMap::new(), at(0));
    let existing: HashMap<String, Page> = live.into_iter().collect();
    assert_eq!(page_state(&facts(None, None, ""), &existing), Some((PageState::Missing, None)));
    let purged = pages(&facts(None, Some("Purged"), "Completed"), &existing, at(70));
    let existing: HashMap<String, Page> = purged.into_iter().collect();
    // The page stays Deleted after the request is removed.
    assert_eq!(
        page_state(&facts(None, None, ""), &existing),
        Some((PageState::Deleted, Some(at(99))))
    );
    assert_eq!(pages(&facts(None, Some("Purged"), "Completed"), &HashMap::new(), at(100)).len(), 0);
}

#[test]
fn escapes_tenant_and_provider_names() {
    let page = Page {
        site: "acme".to_owned(),
        id: "site-1".to_owned(),
        tenant: "<script>alert(1)</script>\" \u{202e}שלום".to_owned(),
        state: PageState::Restoring,
        until: None,
        place: Some((3, 400)),
        expected: Some(at(5)),
        latest: None,
        suspended: false,
        provider: Some(Provider {
            name: Some("<script>alert(2)</script>".to_owned()),
            support_email: Some("\"><script>@example.com".to_owned()),
        }),
        apps: vec![],
        layout: 0,
    };
    let html = html(&page, at(0));
    for n in [1, 2] {
        assert!(html.contains(&format!("&lt;script&gt;alert({n})&lt;")), "{html}");
    }
    assert!(!html.contains('\u{202e}'), "{html}");
    assert_eq!(html.matches("<script>").count(), 1, "only the page's own script");
    assert!(html.contains("<dd>3 of 400</dd>") && !html.contains("{{"), "{html}");
    assert_eq!(html.matches("<time ").count(), 2, "an unset estimate has no row: {html}");
}

#[test]
fn the_page_mentions_a_suspension_only_if_the_policy_scales_down() {
    for (quarantine, suspended) in [("ScaleDown", true), ("None", false)] {
        let mut facts = facts(Some(site(Value::Null)), Some("Held"), "Held");
        let mut request = json!(*facts.requests[0]);
        let mut policy = json!(DeletionPolicySpec::built_in());
        policy["quarantine"] = json!(quarantine);
        request["status"]["plan"]["head"] = json!({
            "requestUid": "r", "retentionSeconds": 3600, "maxEntities": 1,
            "policyName": "default", "guard": "g", "policy": policy,
        });
        facts.requests = vec![parsed(request)];
        let html = html(&pages(&facts, &HashMap::new(), at(1))["site-1"], at(1));
        assert_eq!(html.contains("suspended"), suspended, "{quarantine}: {html}");
    }
}

#[test]
fn the_page_of_a_purged_site_does_not_offer_a_restore() {
    let all = pages(&facts(None, Some("Purged"), "Completed"), &HashMap::new(), at(70));
    let html = html(&all["site-1"], at(70));
    assert!(!html.contains("restore"), "{html}");
    assert_eq!(html.matches("<time ").count(), 1, "only the time of the last update: {html}");
}

#[test]
fn the_provider_comes_from_the_first_tenants_notifier_and_survives_a_lost_cluster() {
    let page_with = |notifiers: &[(&str, &str, bool)], existing: &HashMap<String, Page>| {
        let notifier = |&(name, audience, has_provider): &(&str, &str, bool)| {
            let provider = json!({ "name": name, "supportEmail": format!("{name}@example.com") });
            parsed(json!({
                "apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier", "metadata": { "name": name },
                "spec": { "audience": audience, "provider": has_provider.then_some(provider) },
            }))
        };
        let notifiers = notifiers.iter().map(notifier).collect();
        let facts = Facts { notifiers, ..facts(Some(site(Value::Null)), None, "") };
        pages(&facts, existing, at(0))["site-1"].clone()
    };
    let notifiers = [
        ("d", "Tenants", true),
        ("a", "Operators", true),
        ("b", "Tenants", false),
        ("c", "Tenants", true),
    ];
    let page = page_with(&notifiers, &HashMap::new());
    let html = html(&page, at(0));
    assert!(html.contains("<bdi>c</bdi>") && html.contains("mailto:c@example.com"), "{html}");
    let existing = HashMap::from([("site-1".to_owned(), page.clone())]);
    assert_eq!(page_with(&[], &existing).provider, page.provider);
    assert_eq!(page_with(&[("b", "Tenants", false)], &existing).provider, None);
}

#[test]
fn a_page_of_an_older_version_is_rewritten() {
    let old = json!({ "site": "acme", "id": "site-1", "tenant": "Acme", "state": "Deleted" });
    let old: Page = serde_json::from_value(old).unwrap();
    let existing = HashMap::from([("site-1".to_owned(), old.clone())]);
    let all = pages(&Facts::default(), &existing, at(0));
    assert_eq!(all["site-1"].state, PageState::Deleted);
    assert_ne!(all["site-1"], old);
}

#[test]
fn the_page_lists_held_apps_until_their_request_ends() {
    let page_while = |state: &str, phase: &str| {
        let app = json!({
            "kind": "App", "id": "app-1", "name": "wiki", "uid": "a", "tenant": "Acme", "phase": phase,
            "site": { "name": "acme", "uid": "s" },
        });
        let request = parsed(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": { "name": "r" },
            "spec": { "target": { "kind": "App", "ids": ["app-1"] }, "reason": "x" },
            "status": { "state": state, "retention": { "startTime": at(0), "endTime": at(60) }, "plan": { "entities": [app] } },
        }));
        let facts = Facts { requests: vec![request], ..facts(Some(site(Value::Null)), None, "") };
        pages(&facts, &HashMap::new(), at(1)).remove("site-1").unwrap()
    };
    let held = page_while("Held", "Held");
    assert_eq!(
        (held.state, &held.apps),
        (PageState::InService, &vec![("wiki".to_owned(), at(60))])
    );
    assert!(html(&held, at(1)).contains("App wiki"));
    for (state, phase) in [("Cancelled", "Released"), ("Purging", "Purged")] {
        assert_eq!(page_while(state, phase).apps, []);
    }
}
