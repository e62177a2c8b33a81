//! Tests for which Sites and Apps a change requeues.

use serde_json::json;

use super::*;
use crate::fleet::table::WatchEvent;

fn site(name: &str, id: &str, namespaces: &[&str]) -> SiteRow {
    let site = serde_json::from_value(json!({
        "metadata": { "name": name, "uid": format!("u-{name}") },
        "spec": { "id": id, "tenant": { "name": "T" }, "namespaces": namespaces },
    }));
    SiteRow::of(&site.unwrap())
}

fn app(namespace: &str, name: &str, id: &str) -> AppRow {
    let app = serde_json::from_value(json!({
        "metadata": { "name": name, "namespace": namespace, "uid": format!("u-{name}") },
        "spec": { "id": id, "product": "p", "manifests": [] },
    }));
    AppRow::of(&app.unwrap())
}

fn set_site(rows: &mut Rows, name: &str, id: &str, namespaces: &[&str]) -> Requeue {
    let changes = rows.sites.set(name.to_owned(), site(name, id, namespaces));
    rows.site_changed(&changes[0])
}

fn set_app(rows: &mut Rows, namespace: &str, name: &str, id: &str) -> Requeue {
    let changes = rows.apps.set(format!("{namespace}/{name}"), app(namespace, name, id));
    rows.app_changed(&changes[0])
}

#[test]
fn requeues_all_holders_of_an_id_when_one_is_added_or_removed() {
    let mut rows = Rows::default();
    assert_eq!(set_site(&mut rows, "a", "1", &["a"]), Requeue::default());
    let requeue = set_site(&mut rows, "b", "1", &["b"]);
    assert_eq!(requeue.sites, BTreeSet::from(["a".to_owned()]));
    let requeue = set_app(&mut rows, "x", "shop", "1");
    assert_eq!(requeue.sites, BTreeSet::from(["a".to_owned(), "b".to_owned()]));
    assert_eq!(rows.holders("1").len(), 3);
    let requeue = set_app(&mut rows, "x", "wiki", "1");
    assert!(requeue.apps.contains(&("x".to_owned(), "shop".to_owned())), "{requeue:?}");
    let gone = rows.sites.apply(WatchEvent::Gone("a".to_owned()));
    let requeue = rows.site_changed(&gone[0]);
    assert_eq!(requeue.sites, BTreeSet::from(["b".to_owned()]));
    assert_eq!(requeue.apps.len(), 2);
    assert_eq!(rows.holders("2"), []);
}

#[test]
fn a_namespace_change_requeues_its_sites_and_apps() {
    let mut rows = Rows::default();
    set_app(&mut rows, "shared", "shop", "9");
    let requeue = set_site(&mut rows, "a", "1", &["shared"]);
    assert_eq!(requeue.apps, BTreeSet::from([("shared".to_owned(), "shop".to_owned())]));
    let requeue = set_site(&mut rows, "b", "2", &["shared", "b"]);
    assert_eq!(requeue.sites, BTreeSet::from(["a".to_owned()]));
    let row = NamespaceRow::of(&serde_json::from_value(json!({ "uid": "n" })).unwrap());
    let changes = rows.namespaces.set("shared".to_owned(), row);
    let requeue = rows.namespace_changed(&changes[0]);
    assert_eq!(requeue.sites.len(), 2);
    assert_eq!(requeue.apps.len(), 1);
}

#[test]
fn derives_the_service_account_state_from_its_binding() {
    let mut rows = Rows::default();
    let binding = |wrong: Option<&str>, binds_account| BindingRow {
        wrong_role: wrong.map(str::to_owned),
        binds_account,
        created: None,
    };
    assert_eq!(rows.account("a"), Account::Missing);
    rows.bindings.set("a".into(), binding(None, true));
    assert_eq!(rows.account("a"), Account::Missing);
    rows.accounts.set("a".into(), "u".into());
    assert_eq!(rows.account("a"), Account::Ready(None));
    rows.bindings.set("a".into(), binding(None, false));
    assert_eq!(rows.account("a"), Account::Unbound);
    rows.bindings.set("a".into(), binding(Some("Role x"), true));
    assert_eq!(rows.account("a"), Account::WrongRole("Role x".into()));
}
