//! Tests invariant I10: an existing object is compared and left unchanged.

use http::Method;
use serde_json::{Value, json};

use super::outcome::is_transient;
use super::*;
use crate::cluster::objects::discovery::discover;
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::fixtures::{Server, entry, indexing, item};

fn object(kind: &str, name: &str, rest: Value) -> Value {
    let mut object = json!({
        "apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "acme"},
    });
    let fields = rest.as_object().cloned().unwrap_or_default();
    object.as_object_mut().unwrap().extend(fields);
    object
}

/// Restores `archived` while `live` exists. Returns the outcome and the writes other than creates.
async fn restore_over(archived: &Value, live: &Value, own: bool) -> (&'static str, Vec<Value>) {
    restore_over_in(archived, live, own, false).await
}

/// Like the function above. `created` means that the restore created the namespace.
async fn restore_over_in(
    archived: &Value,
    live: &Value,
    own: bool,
    created: bool,
) -> (&'static str, Vec<Value>) {
    let mut live = live.clone();
    live["metadata"]["uid"] = json!("u");
    live["metadata"]["resourceVersion"] = json!("7");
    live["metadata"]["creationTimestamp"] = json!("2026-11-22T17:00:05Z");
    let server = Server { objects: vec![live], page: 9, ..Server::default() };
    let client = server.client();
    let kinds = discover(&client).await.unwrap();
    let since = "2026-11-22T17:00:00Z";
    let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", since);
    if own {
        writer.record_new_namespace("acme");
    }
    if created {
        writer.record_created_namespace("acme");
    }
    let entry = entry(archived);
    let item = item(&entry);
    let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}});
    let plan = Plan::new("acme", indexing(&[site]).finish().unwrap().into());
    let outcome = match writer.create(&DesiredObject::new(&item, entry, "acme"), &plan).await {
        Ok(WriteOutcome::Matches(_)) => "there",
        Ok(WriteOutcome::Conflict(..)) => "conflict",
        other => panic!("{other:?}"),
    };
    let writes = server.writes.lock().unwrap();
    let overwrites = writes.iter().filter(|(method, ..)| *method != Method::POST);
    (outcome, overwrites.map(|(.., sent)| sent.clone()).collect())
}

#[tokio::test]
async fn overwrites_only_an_empty_default_service_account_in_a_new_namespace() {
    let secrets = json!({"imagePullSecrets": [{"name": "registry"}]});
    let account = |name: &str| object("ServiceAccount", name, secrets.clone());
    let bare = |name: &str| object("ServiceAccount", name, json!({}));
    let mut labelled = bare("default");
    labelled["metadata"]["labels"] = json!({"team": "a"});
    let map = |text: &str| object("ConfigMap", "notes", json!({"data": {"text": text}}));
    let rows = [
        ("equal", map("a"), map("a"), true, "there"),
        ("different", map("a"), map("b"), true, "conflict"),
        ("in an existing namespace", account("default"), bare("default"), false, "conflict"),
        ("with labels", account("default"), labelled, true, "conflict"),
        ("another ServiceAccount", account("builder"), bare("builder"), true, "conflict"),
    ];
    for (what, archived, live, own, expected) in rows {
        assert_eq!(restore_over(&archived, &live, own).await, (expected, vec![]), "{what}");
    }
    let (outcome, writes) = restore_over(&account("default"), &bare("default"), true).await;
    assert_eq!((outcome, writes.len()), ("there", 1));
    let add =
        json!({"op": "add", "path": "/imagePullSecrets", "value": secrets["imagePullSecrets"]});
    assert_eq!(changes(&writes[0]), [add]);
}

/// Returns the operations of a JSON patch, after checking its preconditions.
fn changes(patch: &Value) -> &[Value] {
    let (changes, preconditions) = patch.as_array().unwrap().split_last_chunk::<2>().unwrap();
    let expected = [("uid", "u"), ("resourceVersion", "7")];
    assert_eq!(*preconditions, expected.map(|(field, value)| json!({"op": "add", "path": format!("/metadata/{field}"), "value": value})));
    changes
}

/// A GitOps tool recreates a Site from the same manifest that the archive holds.
#[tokio::test]
async fn an_equal_object_created_by_another_client_is_not_ours() {
    let mut map = object("ConfigMap", "notes", json!({"data": {"a": "b"}}));
    map["metadata"]["uid"] = json!("u");
    map["metadata"]["resourceVersion"] = json!("7");
    for existing in [vec![], vec![map.clone()]] {
        let first = existing.is_empty();
        let server = Server { objects: existing, page: 9, ..Server::default() };
        let client = server.client();
        let kinds = discover(&client).await.unwrap();
        let writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
        let entry = entry(&map);
        let item = item(&entry);
        let created = writer.create_root(&DesiredObject::new(&item, entry, "acme")).await;
        assert_eq!(created.unwrap(), first);
    }
}

#[tokio::test]
async fn replaces_objects_that_controllers_created_in_a_restored_namespace() {
    let map = |text: &str, manager: &str| {
        let mut map = object("ConfigMap", "ca", json!({"data": {"root": text}}));
        map["metadata"]["managedFields"] = json!([{"manager": manager, "operation": "Update"}]);
        map
    };
    let archived = object("ConfigMap", "ca", json!({"data": {"root": "old"}}));
    let mut live = map("new", "pilot-discovery");
    live["data"]["more"] = json!("1");
    let (outcome, writes) = restore_over_in(&archived, &live, true, true).await;
    assert_eq!((outcome, writes.len()), ("there", 1));
    let replace = json!({"op": "replace", "path": "/data/root", "value": "old"});
    assert_eq!(changes(&writes[0]), [replace, json!({"op": "remove", "path": "/data/more"})]);
    for (manager, created) in [("pilot-discovery", false), ("kubectl-create", true), ("helm", true)]
    {
        let result = restore_over_in(&archived, &map("new", manager), true, created).await;
        assert_eq!(result, ("conflict", vec![]), "{manager}");
    }
}

#[test]
fn classifies_transient_and_permanent_errors() {
    let rows = [
        (500, "etcdserver: request is too large", false),
        (500, "etcdserver: request timed out", true),
        (403, "configmaps \"a\" is forbidden: exceeded quota: small, requested: …", false),
        (403, "configmaps \"a\" is forbidden: status unknown for quota: small, resources: …", true),
        (403, "secrets is forbidden: User \"x\" cannot create resource \"secrets\" …", true),
        (422, "ConfigMap \"a\" is invalid", false),
    ];
    for (code, message, transient) in rows {
        let status = json!({"status": "Failure", "code": code, "message": message, "reason": ""});
        let status: kube::core::Status = serde_json::from_value(status).unwrap();
        assert_eq!(
            is_transient(&kube::Error::Api(Box::new(status))),
            transient,
            "{code} {message}"
        );
    }
}
