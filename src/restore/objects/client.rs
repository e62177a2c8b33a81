//! Sends the API requests that restore objects.

use std::collections::HashMap;
use std::sync::Mutex;

use http::{Method, Request};
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::outcome::{WriteError, WriteResponse};
use super::snapshot_contents::Contents;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, Kinds, object_path};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reason, names};
use crate::restore::volume::Provider;
use crate::restore::volume::fills::Fills;

pub struct ObjectWriter<'a> {
    pub client: &'a Client,
    pub kinds: &'a Kinds,
    pub restore: &'a str,
    pub site_id: &'a str,
    /// Objects that the operator created at or after this time belong to this restore.
    pub since: &'a str,
    /// The namespaces whose entire content was created after the loss. The value is true if this
    /// restore created the namespace.
    new_namespaces: Mutex<HashMap<String, bool>>,
    pub contents: Contents,
    /// Gives PVCs their data.
    pub provider: Option<Provider<'a>>,
}

impl<'a> ObjectWriter<'a> {
    pub fn new(
        client: &'a Client,
        kinds: &'a Kinds,
        restore: &'a str,
        site_id: &'a str,
        since: &'a str,
    ) -> Self {
        let (own, contents) = (Mutex::default(), Contents::default());
        Self {
            client,
            kinds,
            restore,
            site_id,
            since,
            new_namespaces: own,
            contents,
            provider: None,
        }
    }

    /// Makes the writer record the volumes that it fills, for the site's later attempts.
    pub fn with_fills(mut self, fills: &Fills) -> Self {
        self.provider.iter_mut().for_each(|provider| provider.fills = fills.clone());
        self
    }
}

impl ObjectWriter<'_> {
    /// Resolves the kind of an object, falling back to another version if the archived one is not
    /// served. Fails if the cluster does not serve the kind.
    pub fn kind(&self, api_version: &str, key: &ObjectKey) -> Result<&Kind, WriteError> {
        self.kinds.find_in_any_version(api_version, &key.kind).ok_or_else(|| {
            let kind = format!("{api_version} {}", key.kind);
            if self.kinds.is_stale(api_version) {
                let why = format!("the API server for {api_version} is unavailable");
                return WriteError::Retry(Reason::CreateFailed, why);
            }
            WriteError::Failed(Reason::KindMissing, format!("this cluster does not serve {kind}"))
        })
    }

    /// Sends a write request. All object writes use this, except updates to the Site and to
    /// PersistentVolumes.
    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> kube::Result<T> {
        let patch = method == Method::PATCH;
        let type_ = if patch { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path);
        request::send(self.client, request, type_, body).await
    }

    pub fn path(&self, kind: &Kind, key: &ObjectKey) -> String {
        let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);
        format!("{path}?fieldManager={}", names::FIELD_MANAGER)
    }

    pub async fn post(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        body: Vec<u8>,
    ) -> kube::Result<WriteResponse> {
        let path = kind.path(key.namespace.as_deref());
        let path = format!("{path}?fieldManager={}", names::FIELD_MANAGER);
        self.send(Method::POST, &path, body).await
    }

    /// Returns the object as the cluster would create it, without storing it.
    pub async fn dry_run_create(
        &self,
        kind: &Kind,
        namespace: Option<&str>,
        body: &Value,
    ) -> kube::Result<Value> {
        let path =
            format!("{}?dryRun=All&fieldManager={}", kind.path(namespace), names::FIELD_MANAGER);
        self.send(Method::POST, &path, body.to_string().into_bytes()).await
    }

    pub async fn read(&self, kind: &Kind, key: &ObjectKey) -> kube::Result<Option<Value>> {
        let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);
        request::get(self.client, &path).await
    }

    /// Records that everything in this namespace was created after the loss.
    pub fn record_new_namespace(&self, namespace: &str) {
        self.record_namespace(namespace, false);
    }

    pub fn record_created_namespace(&self, namespace: &str) {
        self.record_namespace(namespace, true);
    }

    fn record_namespace(&self, namespace: &str, created: bool) {
        if let Ok(mut own) = self.new_namespaces.lock() {
            *own.entry(namespace.to_owned()).or_default() |= created;
        }
    }

    /// Whether this restore created the namespace. Returns `None` if the namespace may predate the
    /// loss.
    pub fn created_namespace(&self, namespace: &str) -> Option<bool> {
        self.new_namespaces.lock().ok()?.get(namespace).copied()
    }
}
