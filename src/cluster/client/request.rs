//! Requests by path, for objects of any kind.

use http::header::CONTENT_TYPE;
use http::request::{Builder, Request};
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::client::error::is_not_found;

/// What is at this path.
pub async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> kube::Result<T> {
    let request = Request::get(path).body(vec![]).map_err(kube::Error::HttpError)?;
    client.request(request).await
}

/// The same of something large, by serde_json's own parser, which is optimized in every build.
pub async fn read_value(client: &Client, path: &str) -> kube::Result<Value> {
    let request = Request::get(path).body(vec![]).map_err(kube::Error::HttpError)?;
    client.request_text(request).await?.parse().map_err(kube::Error::SerdeError)
}

/// What is at this path, if anything is.
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> kube::Result<Option<T>> {
    match read(client, path).await {
        Err(error) if is_not_found(&error) => Ok(None),
        read => read.map(Some),
    }
}

/// Sends a write. `request` has its method and path, and as whom it is sent.
pub async fn send<T: DeserializeOwned>(
    client: &Client,
    request: Builder,
    content_type: &str,
    body: impl Into<Vec<u8>>,
) -> kube::Result<T> {
    let request = request.header(CONTENT_TYPE, content_type).body(body.into());
    client.request(request.map_err(kube::Error::HttpError)?).await
}
