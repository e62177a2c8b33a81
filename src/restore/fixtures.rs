//! Provides a minimal API server for the restore unit tests, with two kinds, paginated lists and a
//! log of writes. The end-to-end tests use a real cluster.

use std::sync::{Arc, Mutex};

use http::{Method, Request, Response};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tower::BoxError;

use super::archive::{IndexBuilder, Item};
use super::job::{Job, JobScope};
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{PlanBackup, VerifiedSite};
use crate::store::{Identity, RawEntry};

/// The stored objects, and the method, path and body of every write except dry runs.
#[derive(Clone, Default)]
pub struct Server {
    pub objects: Vec<Value>,
    pub page: usize,
    pub writes: Arc<Mutex<Vec<(Method, String, Value)>>>,
    /// The number of continued lists to answer with 410 Gone.
    pub expired_lists: Arc<Mutex<usize>>,
}

impl Server {
    pub fn client(&self) -> Client {
        let server = self.clone();
        let answer = move |request: Request<Body>| {
            let server = server.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await.map_err(BoxError::from)?;
                let (code, body) = server.answer(&head, &body);
                let response = Response::builder().status(code);
                Ok::<_, BoxError>(response.body(Body::from(body.to_string().into_bytes()))?)
            }
        };
        Client::new(tower::service_fn(answer), "default")
    }

    fn answer(&self, head: &http::request::Parts, body: &[u8]) -> (u16, Value) {
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let object = self.objects.iter().find(|object| path_of(object) == path);
        match head.method {
            Method::GET if path == "/api" || path == "/apis" => (200, discovery()),
            Method::GET if query.contains("limit=") => self.list(path, query),
            Method::GET => object.map_or_else(|| failure(404), |object| (200, object.clone())),
            _ => {
                let sent: Value = serde_json::from_slice(body).unwrap_or_default();
                if !query.contains("dryRun") {
                    let write = (head.method.clone(), path.to_owned(), sent.clone());
                    self.writes.lock().unwrap().push(write);
                }
                let same_name = |o: &Value| o["metadata"]["name"] == sent["metadata"]["name"];
                match head.method {
                    Method::POST if self.objects.iter().any(same_name) => failure(409),
                    _ => (200, object.cloned().unwrap_or(sent)),
                }
            }
        }
    }

    fn list(&self, path: &str, query: &str) -> (u16, Value) {
        let of = |object: &&Value| path_of(object).rsplit_once('/').is_some_and(|(p, _)| p == path);
        let from = query.split_once("continue=").and_then(|(_, token)| token.parse::<usize>().ok());
        let mut forgets = self.expired_lists.lock().unwrap();
        if from.is_some() && *forgets > 0 {
            *forgets -= 1;
            return failure(410);
        }
        let (from, all) = (from.unwrap_or(0), self.objects.iter().filter(of).count());
        let items = self.objects.iter().filter(of).skip(from).take(self.page);
        // List items of built-in kinds have no `apiVersion` or `kind`.
        let items: Vec<Value> = items
            .map(|item| json!({ "metadata": item["metadata"], "data": item["data"] }))
            .collect();
        let next = from + items.len();
        let token = if next < all { next.to_string() } else { String::new() };
        (200, json!({ "metadata": { "continue": token }, "items": items }))
    }
}

fn path_of(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (kind, metadata) = (text(&object["kind"]).to_lowercase(), &object["metadata"]);
    let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
    format!("/api/v1/namespaces/{namespace}/{kind}s/{name}")
}

fn failure(code: u16) -> (u16, Value) {
    (code, json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code}))
}

fn discovery() -> Value {
    let kind = |kind: &str| {
        json!({
            "resource": format!("{}s", kind.to_lowercase()), "responseKind": {"kind": kind},
            "scope": "Namespaced", "verbs": ["list", "get", "create"],
        })
    };
    let resources = json!([kind("ConfigMap"), kind("ServiceAccount")]);
    json!({"items": [{"metadata": {}, "versions": [{"version": "v1", "resources": resources}]}]})
}

/// Returns an object as an archive entry.
pub fn entry(object: &Value) -> RawEntry {
    let line = json!({
        "key": ObjectKey::of(object).unwrap(), "digest": object_digest(object),
        "state": "Ready", "object": object,
    });
    serde_json::from_str(&line.to_string()).unwrap()
}

/// Returns the index item for an entry.
pub fn item(entry: &RawEntry) -> Item {
    let mut item = Item::of(entry, "acme", &[]);
    item.api_version = entry.api_version().into();
    item
}

/// Starts an index for the Site `acme` with these objects.
pub fn indexing(objects: &[Value]) -> IndexBuilder {
    let mut indexing = IndexBuilder::new("acme");
    objects.iter().for_each(|object| indexing.add(&entry(object)));
    indexing
}

/// Returns a job for a whole site. Its archive does not exist.
pub fn job(name: &str) -> Job {
    let site = Identity { name: name.to_owned(), uid: "old".to_owned(), id: "site-1".to_owned() };
    let backup = PlanBackup {
        name: "b".to_owned(),
        location: "none".to_owned(),
        digest: String::new(),
        objects: 10,
        keep_until_time: None,
    };
    Job::new(name.to_owned(), site, backup, JobScope::Site)
}

pub fn verified(name: &str, objects: i64) -> VerifiedSite {
    let (name, uid) = (name.to_owned(), "n".to_owned());
    VerifiedSite { name, uid, namespaces: vec![], objects, left_out: 0, unchecked: 0, drill: None }
}
